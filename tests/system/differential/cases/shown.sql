-- Conditions of SHOW, parameters in statements of the session, and the server's own tables.
#!loosely
#!origins
CREATE TABLE sh (id INT NOT NULL PRIMARY KEY, name VARCHAR(20) COLLATE utf8mb4_unicode_ci, mail VARCHAR(20), UNIQUE KEY mail (mail)) /*!999999 SHARD BY HASH (id) */;
CREATE TABLE sh_parts (id INT NOT NULL PRIMARY KEY) /*!999999 SHARD BY HASH (id) */ PARTITION BY RANGE (id) (PARTITION low VALUES LESS THAN (3), PARTITION high VALUES LESS THAN (100), PARTITION unused VALUES LESS THAN (200));
INSERT INTO sh VALUES (1,'sh','a'),(2,'sh_parts','b'),(3,'other','c'),(4,'id','d'),(5,NULL,'e'),(6,NULL,'f');
INSERT INTO sh_parts VALUES (1),(2),(3),(4),(5),(6),(7);
SHOW TABLES WHERE Tables_in_shop IN (SELECT name FROM sh);
SHOW TABLES WHERE Tables_in_shop LIKE 'sh%' AND (SELECT COUNT(*) FROM sh) = 6;
SHOW COLUMNS FROM sh WHERE Field IN (SELECT name FROM sh);
SHOW COLUMNS FROM sh WHERE `Key` = 'UNI';
#! shape
SHOW INDEX FROM sh WHERE Non_unique = 0;
#! shape
SHOW TABLE STATUS WHERE Name = 'sh' AND `Rows` > 4;
SHOW DATABASES WHERE `Database` IN ('shop', 'none', '_shardline');
#! shape
SHOW GLOBAL STATUS WHERE Variable_name IN ('Uptime', 'Threads_connected') OR Variable_name LIKE 'Com\_select';
#! shape
SHOW STATUS /*!50002 WHERE Value IS NULL */;
#! error 1054
SHOW STATUS WHERE nothing = 1;
PREPARE sh_one FROM 'SET @sh = ?, div_precision_increment = ?';
SET @sh_text = 'it''s', @sh_number = 5;
EXECUTE sh_one USING @sh_text, @sh_number;
SELECT @sh, 1 / 3;
PREPARE sh_one FROM 'SHOW COLUMNS FROM sh WHERE Field <> ?';
EXECUTE sh_one USING @sh_text;
#! mariadb
PREPARE sh_one FROM 'SET STATEMENT max_statement_time = 60 FOR SELECT id FROM sh WHERE id < ? ORDER BY id';
#! mariadb
EXECUTE sh_one USING @sh_number;
PREPARE sh_one FROM 'CREATE TABLE sh_copy AS SELECT id FROM sh WHERE id < ?';
EXECUTE sh_one USING @sh_number;
SELECT id FROM sh_copy ORDER BY id;
#! error 1064
SET @sh = ?;
SELECT db, info IS NULL FROM information_schema.processlist WHERE id = CONNECTION_ID();
#! mariadb
SELECT partition_name, table_rows FROM information_schema.partitions WHERE table_schema = 'shop' AND table_name = 'sh_parts' ORDER BY 1;
USE information_schema;
SELECT schema_name FROM schemata WHERE schema_name IN ('shop', '_shardline');
SELECT COUNT(*) AS tables FROM tables t, columns WHERE t.table_schema = '_shardline' AND columns.table_name = t.table_name;
SELECT column_name FROM columns WHERE table_schema = 'shop' AND table_name = 'sh' AND column_key = 'UNI';
USE shop;
DROP TABLE sh, sh_parts, sh_copy;
