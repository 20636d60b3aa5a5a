-- Shard keys whose values the proxy does not compare itself: long strings, floats, BIT and SET.
#! loosely
#! origins
CREATE DATABASE key_types;
USE key_types;
CREATE TABLE page (url TEXT NOT NULL, hits INT NOT NULL DEFAULT 0, PRIMARY KEY (url(8))) CHARSET utf8mb4 COLLATE utf8mb4_general_ci /*!999999 SHARD BY HASH (url) */;
INSERT INTO page (url) VALUES ('a'), ('b'), ('c'), ('d'), ('example.org/1'), (REPEAT('long', 9000));
#! error 1062
INSERT INTO page (url) VALUES ('A ');
#! error 1062
INSERT INTO page (url) VALUES ('example.org/2');
#! error 1062
INSERT INTO page (url) VALUES ('longlong!');
INSERT INTO page (url) VALUES ('EXAMPLE.net') ON DUPLICATE KEY UPDATE hits = hits + 1;
SELECT hits FROM page WHERE url = 'Example.org/1';
UPDATE page SET hits = hits + 5 WHERE url = REPEAT('long', 9000);
UPDATE page SET url = CONCAT(url, 'x') WHERE url IN ('a', 'b', 'example.org/1');
REPLACE INTO page VALUES ('example.com', 7);
DELETE FROM page WHERE url = 'C';
SELECT LEFT(url, 20), LENGTH(url), hits FROM page ORDER BY 1;
#! cluster
ALTER TABLE page MODIFY url MEDIUMTEXT NOT NULL;
#! plain
ALTER TABLE page MODIFY url MEDIUMTEXT NOT NULL;
SELECT hits FROM page WHERE url = 'example.com';

-- The limit of a TEXT type is in bytes. A truncated value is on the shard of what is left of it.
CREATE TABLE label (id INT PRIMARY KEY, name TINYTEXT) CHARSET utf8mb4 COLLATE utf8mb4_unicode_ci /*!999999 SHARD BY HASH (name) */;
INSERT INTO label VALUES (1, 'é'), (2, NULL), (3, 'ß'), (4, REPEAT('x', 255));
INSERT IGNORE INTO label VALUES (5, 'éééééééééééééééééééééééééééééééééééééééééééééééééééééééééééééééééééééééééééééééééééééééééééééééééééééééééééééééééééééééééééééééééé');
SELECT id FROM label WHERE name = 'ss';
SELECT id FROM label WHERE name = 'eeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeee';
SELECT id, LENGTH(name) FROM label WHERE id > 3 ORDER BY id;

CREATE TABLE file (path BLOB NOT NULL, size INT, tag VARCHAR(9), PRIMARY KEY (path(255)), UNIQUE KEY tag (tag)) /*!999999 SHARD BY HASH (path) */;
INSERT INTO file VALUES ('a', 1, 'a'), ('A', 2, 'b'), (x'ff00', 3, 'c'), ('a ', 4, NULL);
#! error 1062
INSERT INTO file VALUES (x'ff00', 5, NULL);
#! error 1062
INSERT INTO file VALUES ('z', 5, 'c');
UPDATE file SET path = 'moved', size = 9 WHERE tag = 'c';
SELECT size FROM file WHERE path = 'moved';
SELECT HEX(path), size FROM file ORDER BY size;

CREATE TABLE reading (at DOUBLE NOT NULL, level FLOAT NOT NULL, n INT, code INT, PRIMARY KEY (at, level), UNIQUE KEY code (code)) /*!999999 SHARD BY HASH (at, level) */;
INSERT INTO reading VALUES (1.5, 0.1, 1, 1), (-1.5, 16777217, 2, 2), (1e300, -1e30, 3, 3), (0, 0, 4, 4), (7, 0.99999999, 5, 5), (8, 2.5, 6, NULL);
#! error 1062
INSERT INTO reading VALUES (7, 1, 7, NULL);
#! error 1062
INSERT INTO reading VALUES (-1.5, 16777216, 7, NULL);
#! error 1062
INSERT INTO reading VALUES (-1e-400, -1e-300, 7, NULL);
INSERT INTO reading VALUES (1.5, 0.1, 0, NULL) ON DUPLICATE KEY UPDATE n = n + 10;
UPDATE reading SET at = at + 3 WHERE n IN (2, 11);
UPDATE reading SET n = 50 WHERE code = 5;
UPDATE reading SET code = 9 WHERE code = 1;
DELETE FROM reading WHERE at = 8 AND level = 2.5;
SELECT * FROM reading ORDER BY n;
SELECT n FROM reading WHERE code = 9;

CREATE TABLE signed_zero (id INT, f FLOAT, g FLOAT, code INT, PRIMARY KEY (id, f), UNIQUE KEY code (code)) /*!999999 SHARD BY HASH (id) */;
INSERT INTO signed_zero VALUES (1, -1e-300, -1e-300, 1), (2, 0, 0, 2), (3, -1e-300, 0, 3);
INSERT INTO signed_zero SELECT id + 10, f, g, code + 10 FROM signed_zero;
UPDATE signed_zero SET id = id + 100 WHERE id IN (1, 2, 13);
UPDATE signed_zero SET code = code + 50 ORDER BY code LIMIT 3;
DELETE FROM signed_zero ORDER BY code DESC LIMIT 1;
INSERT INTO signed_zero VALUES (7, 1, 1, 13) ON DUPLICATE KEY UPDATE id = id + 1;
SELECT id, code, ATAN2(f, -1), ATAN2(g, -1) FROM signed_zero ORDER BY id;
SELECT a.id, ATAN2(b.g, -1) FROM signed_zero a JOIN signed_zero b ON b.code = a.id ORDER BY 1;

CREATE TABLE price (amount DECIMAL(65,30) PRIMARY KEY) /*!999999 SHARD BY RANGE (amount) (VALUES LESS THAN (0) ON s1, VALUES LESS THAN (10) ON s2, VALUES LESS THAN (MAXVALUE) ON s3) */;
INSERT INTO price VALUES (-0.5), (0), (9.999999999999999999999999), (10), (1e30);
#! error 1062
INSERT INTO price VALUES ('10.0');
SELECT amount FROM price WHERE amount < 10 ORDER BY amount;

CREATE TABLE flag (bits BIT(10) NOT NULL DEFAULT b'11', rights SET('read', 'write', 'admin') NOT NULL, n INT, PRIMARY KEY (bits, rights)) /*!999999 SHARD BY HASH (bits, rights) */;
INSERT INTO flag VALUES (b'1', 'read', 1), ('1', 'write,read', 2), (1023, 7, 3), (0, '', 4);
INSERT INTO flag (rights, n) VALUES ('ADMIN', 5);
#! error 1062
INSERT INTO flag VALUES (49, 'read,write', 6);
UPDATE flag SET rights = 'write', bits = bits + 1 WHERE n IN (1, 4);
SELECT bits + 0, rights, n FROM flag ORDER BY n;
SELECT n FROM flag WHERE bits = 3 AND rights = 'admin';

-- A table with rows is sharded by such a key.
CREATE TABLE late (name TEXT NOT NULL, weight FLOAT NOT NULL, PRIMARY KEY (name(20), weight));
INSERT INTO late VALUES ('a', 0.1), ('a', 1.1), ('b', 2.1), ('c', 3.1), ('d', -4.1), ('e', 5.1);
#! cluster
ALTER TABLE late SHARD BY HASH (name, weight);
#! error 1062
INSERT INTO late VALUES ('D', -4.1);
DELETE FROM late WHERE name = 'a' AND weight > 1;
SELECT * FROM late ORDER BY name;
SET @mode = @@sql_mode, sql_mode = '';
CREATE TABLE blank (id INT PRIMARY KEY, k ENUM('z','10','a','2','')) /*!999999 SHARD BY HASH (k) */;
INSERT INTO blank VALUES (1, ''), (2, 'no member');
SET sql_mode = @mode;
SELECT id FROM blank WHERE k = '' ORDER BY id;
DROP DATABASE key_types;
