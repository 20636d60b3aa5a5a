-- What a session is told of earlier statements: warnings, the rows that they name, and how many rows were found.
CREATE TABLE cn (id INT NOT NULL PRIMARY KEY, v INT, w VARCHAR(3)) /*!999999 SHARD BY RANGE (id) (VALUES LESS THAN (5) ON s1, VALUES LESS THAN (10) ON s2, VALUES LESS THAN (MAXVALUE) ON s3) */;
CREATE TABLE cn_other (id INT NOT NULL PRIMARY KEY, v INT) /*!999999 SHARD BY HASH (id) */;
INSERT INTO cn VALUES (1,1,'a'),(2,2,'b'),(3,3,'a'),(7,1,'b'),(8,2,'c'),(12,3,'c');
INSERT INTO cn_other VALUES (1,1),(2,2),(3,3),(4,4);
-- A row that its shard gets alone sees its own columns.
INSERT INTO cn (id, v) VALUES (22, id * 2), (-1, id * 2);
#!loosely
#!origins
-- Rows have the numbers and the order of the whole statement.
INSERT IGNORE INTO cn VALUES (30,'x','long'),(-2,'y','b'),(9,1,'c'),(-3,1,'longer'),(31,'z','d');
SHOW WARNINGS;
#! error 1366
INSERT INTO cn VALUES (40,1,'a'),(41,'x','a'),(-4,1,'long');
SHOW ERRORS;
SET max_error_count = 2;
INSERT IGNORE INTO cn VALUES (50,'x','a'),(-5,'y','a'),(6,'z','a');
SHOW WARNINGS;
SHOW COUNT(*) WARNINGS;
SET max_error_count = DEFAULT;
-- Statements without tables leave them, on MariaDB.
BEGIN;
INSERT IGNORE INTO cn VALUES (60,'x','a'),(-6,'y','a');
SELECT 1 FROM DUAL;
SET @cn = 1;
COMMIT;
SHOW WARNINGS;
#! mariadb
SELECT @@warning_count, @@error_count;
SELECT 'a' + 0;
SHOW WARNINGS;
SELECT COUNT(*) FROM cn;
SHOW WARNINGS;
SET sql_notes = 0;
DROP TABLE IF EXISTS cn_missing;
SHOW WARNINGS;
SET sql_notes = 1;
SELECT MAX(id), MIN(w) INTO @cn, @cn_text FROM cn;
SHOW WARNINGS;
SET @cn = (SELECT SUM(v) FROM cn), @cn_text = (SELECT COUNT(*) FROM cn JOIN cn_other USING (v));
SHOW WARNINGS;
SELECT @cn, @cn_text;
-- What an OFFSET has passed over was found: merged, on one shard, and brought to one server.
SELECT id FROM cn ORDER BY id LIMIT 2, 3;
SELECT FOUND_ROWS();
SELECT id FROM cn ORDER BY id LIMIT 3 OFFSET 100;
SELECT FOUND_ROWS();
SELECT id FROM cn WHERE id < 5 ORDER BY id LIMIT 2, 3;
SELECT FOUND_ROWS();
SELECT id FROM cn WHERE id < 5 ORDER BY id LIMIT 100, 3;
SELECT FOUND_ROWS();
SELECT SQL_CALC_FOUND_ROWS id FROM cn WHERE id < 5 ORDER BY id LIMIT 100, 3;
SELECT FOUND_ROWS();
SELECT w, COUNT(*) + 1 FROM cn GROUP BY w ORDER BY w LIMIT 1, 2;
SELECT FOUND_ROWS();
SELECT cn.id FROM cn JOIN cn_other USING (v) ORDER BY 1 LIMIT 2, 3;
SELECT FOUND_ROWS();
SELECT cn.id FROM cn JOIN cn_other USING (v) ORDER BY 1 LIMIT 100, 3;
SELECT FOUND_ROWS();
DROP TABLE cn, cn_other;
