-- Writes: affected rows, insert ids, warnings and what is read afterwards.
CREATE TABLE w (id INT NOT NULL, a INT DEFAULT 7, v VARCHAR(10) NOT NULL DEFAULT 'dft', ts TIMESTAMP NULL, g INT AS (a * 2) VIRTUAL, PRIMARY KEY (id)) /*!999999 SHARD BY HASH (id) */;
CREATE TABLE wu (id INT NOT NULL, a INT NOT NULL, b INT, PRIMARY KEY (id, a), UNIQUE KEY (b, id)) /*!999999 SHARD BY HASH (id) */;
CREATE TABLE auto1 (id BIGINT NOT NULL AUTO_INCREMENT PRIMARY KEY, v INT) /*!999999 SHARD BY HASH (id) */;
CREATE TABLE auto2 (id BIGINT NOT NULL AUTO_INCREMENT, k INT NOT NULL, v INT, PRIMARY KEY (id), KEY (k)) /*!999999 SHARD BY HASH (k) */;
CREATE TABLE auto3 (id INT NOT NULL AUTO_INCREMENT PRIMARY KEY, v INT) /*!999999 SINGLE ON s3 */;
CREATE TABLE wb (id INT NOT NULL PRIMARY KEY, v VARCHAR(10)) /*!999999 BROADCAST */;
INSERT INTO w (id) VALUES (1);
INSERT INTO w (id, v) VALUES (2, DEFAULT);
INSERT INTO w (id, a) VALUES (3, NULL);
INSERT INTO w SET id = 4, v = 'four';
INSERT INTO w (v, id) VALUES ('five', 5), ('six', 6), ('seven', 7);
INSERT w VALUES (8, 1, 'x', NULL, DEFAULT);
INSERT INTO shop.w (shop.w.id) VALUES (9);
INSERT INTO w (ID, `V`) VALUE (10, 'ten');
INSERT INTO w (id, a) VALUES ('11', '12');
INSERT INTO w (id, a) VALUES (-12, 1 + 2 * 3), (13, ABS(-4));
#! loose
SELECT ROW_COUNT();
#! error 1062
INSERT INTO w (id) VALUES (1);
#! loose
SELECT ROW_COUNT();
INSERT IGNORE INTO w (id) VALUES (1);
INSERT IGNORE INTO w (id, v) VALUES (1, 'a'), (14, 'b'), (5, 'c'), (15, 'd');
#! loose
SHOW COUNT(*) ERRORS;
REPLACE INTO w (id, v) VALUES (1, 'again');
REPLACE INTO w (id, v) VALUES (1, 'a'), (16, 'b'), (5, 'c');
REPLACE w SET id = 17;
INSERT INTO w (id, a) VALUES (1, 5) ON DUPLICATE KEY UPDATE a = a + 1;
INSERT INTO w (id, a) VALUES (1, 5) ON DUPLICATE KEY UPDATE a = a;
INSERT INTO w (id, a) VALUES (1, 5), (18, 6), (5, 7) ON DUPLICATE KEY UPDATE a = VALUES(a), v = CONCAT(v, '!');
INSERT INTO w (id, a) VALUES (1, 5), (18, 6), (5, 7) ON DUPLICATE KEY UPDATE a = VALUES(a);
SELECT id, a, v, ts, g FROM w ORDER BY id;
UPDATE w SET a = a + 1 WHERE id = 1;
UPDATE w SET a = a WHERE id = 1;
UPDATE w SET a = 100;
UPDATE w SET a = 100;
UPDATE w SET a = 1, v = a WHERE id > 3 AND id < 10;
UPDATE w SET v = DEFAULT WHERE id IN (2, 3, 4);
UPDATE w AS x SET x.a = x.id WHERE x.v LIKE 'd%';
UPDATE w SET a = 1 WHERE id = 999;
UPDATE w SET a = 1 WHERE FALSE;
#! loose
SELECT ROW_COUNT();
UPDATE w SET a = NULL WHERE id = 1 ORDER BY a LIMIT 1;
SELECT id, a, v, g FROM w ORDER BY id;
DELETE FROM w WHERE id = 1;
DELETE FROM w WHERE id IN (2, 3, 4, 999);
DELETE FROM w WHERE a > 5 AND id > 12;
#! loose
SELECT ROW_COUNT();
DELETE FROM w WHERE id = 5 LIMIT 1;
SELECT id, a, v, g FROM w ORDER BY id;
INSERT INTO wu VALUES (1, 1, 1), (1, 2, 2), (2, 1, 1), (3, 1, NULL), (3, 2, NULL);
#! error 1062
INSERT INTO wu VALUES (1, 3, 1);
REPLACE INTO wu VALUES (1, 3, 1);
INSERT IGNORE INTO wu VALUES (1, 3, 2), (2, 9, 1), (4, 1, 4);
SELECT * FROM wu ORDER BY id, a;
#! loose
INSERT INTO wb VALUES (1, 'a'), (2, 'b');
#! loose
UPDATE wb SET v = 'x' WHERE id = 2;
#! loose
REPLACE INTO wb VALUES (2, 'y'), (3, 'z');
#! loose
INSERT INTO wb VALUES (3, 'q') ON DUPLICATE KEY UPDATE v = VALUES(v);
#! loose
DELETE FROM wb WHERE id = 1;
SELECT * FROM wb ORDER BY id;
-- Insert ids.
INSERT INTO auto1 (v) VALUES (10);
#! loose
SELECT LAST_INSERT_ID();
INSERT INTO auto1 (v) VALUES (20), (30), (40);
#! loose
SELECT LAST_INSERT_ID(), LAST_INSERT_ID() + 1 AS next, @@last_insert_id, @@identity;
#! loose
SELECT v FROM auto1 WHERE id = LAST_INSERT_ID();
INSERT INTO auto1 VALUES (NULL, 50), (0, 60), (DEFAULT, 70);
SELECT * FROM auto1 ORDER BY id;
#! loose
SELECT v FROM auto1 WHERE id = LAST_INSERT_ID() + 2;
UPDATE auto1 SET v = 11 WHERE id = LAST_INSERT_ID();
#! loose
SELECT ROW_COUNT(), LAST_INSERT_ID();
SELECT LAST_INSERT_ID(77);
SELECT LAST_INSERT_ID(), ROW_COUNT();
SELECT LAST_INSERT_ID(id + 100), v FROM auto1 WHERE id = 1;
SELECT LAST_INSERT_ID();
SELECT LAST_INSERT_ID(id + 100) FROM auto1 WHERE id = -1;
SELECT LAST_INSERT_ID();
DO LAST_INSERT_ID(5);
SELECT LAST_INSERT_ID();
SELECT LAST_INSERT_ID(LAST_INSERT_ID() + 1) AS next;
SELECT LAST_INSERT_ID();
SELECT 1 + LAST_INSERT_ID(7);
INSERT INTO auto1 VALUES (1000, 1);
#! loose
SELECT LAST_INSERT_ID();
INSERT INTO auto1 (v) VALUES (2);
SELECT id > 1000 FROM auto1 WHERE v = 2;
INSERT INTO auto2 (k, v) VALUES (1, 1);
INSERT INTO auto2 (k, v) VALUES (1, 2), (2, 3), (3, 4);
#! loose
SELECT v FROM auto2 WHERE id = LAST_INSERT_ID();
SELECT k, v FROM auto2 ORDER BY id;
INSERT INTO auto3 (v) VALUES (1), (2), (3);
#! loose
SELECT LAST_INSERT_ID();
INSERT INTO auto3 (v) SELECT n FROM (SELECT 1 AS n UNION SELECT 2) x;
SELECT * FROM auto3 ORDER BY id;
UPDATE auto3 SET v = LAST_INSERT_ID(77) WHERE id = 1;
#! loose
SELECT LAST_INSERT_ID();
INSERT INTO w (id, a) VALUES (50, 1);
#! loose
SELECT LAST_INSERT_ID();
-- Transactions.
BEGIN;
INSERT INTO w (id, a) VALUES (60, 1);
SELECT a FROM w WHERE id = 60;
SELECT COUNT(*) FROM w WHERE id = 60 OR id = 61;
SAVEPOINT one;
UPDATE w SET a = 2 WHERE id = 60;
ROLLBACK TO one;
SELECT a FROM w WHERE id = 60;
ROLLBACK;
SELECT COUNT(*) FROM w WHERE id = 60;
SET autocommit = 0;
INSERT INTO w (id, a) VALUES (61, 1);
SELECT COUNT(*) FROM w WHERE id IN (60, 61, 62, 63);
COMMIT;
SET autocommit = 1;
SELECT COUNT(*) FROM w WHERE id IN (60, 61, 62, 63);
START TRANSACTION READ ONLY;
SELECT COUNT(*) FROM w WHERE id = 61;
#! error 1792
UPDATE w SET a = 5 WHERE id = 61;
COMMIT;
TRUNCATE TABLE w;
SELECT COUNT(*) FROM w;
INSERT INTO w (id) VALUES (1), (2), (3), (4);
DELETE FROM w;
SELECT COUNT(*) FROM w;
#! loose
ALTER TABLE w ADD COLUMN extra INT DEFAULT 3, DROP COLUMN ts;
INSERT INTO w (id, extra) VALUES (1, 1), (2, DEFAULT), (3, NULL);
SELECT * FROM w ORDER BY extra, id;
#! loose
CREATE INDEX on_v ON w (v);
#! loose
DROP INDEX on_v ON w;
RENAME TABLE w TO w2;
SELECT COUNT(*) FROM w2;
#! error 1146
SELECT COUNT(*) FROM w;
DROP TABLE w2;
-- An ENUM may have a value that is none of its own.
CREATE TABLE en (id INT NOT NULL PRIMARY KEY, e ENUM('a','b') NOT NULL, s SET('x','y')) /*!999999 SHARD BY HASH (id) */;
SET sql_mode = '';
INSERT INTO en VALUES (1, 'q', 'x'), (2, 'a', 'z'), (3, 'b', 'x,y'), (4, '', NULL);
SET sql_mode = DEFAULT;
DELETE FROM en WHERE id > 1 ORDER BY e, id LIMIT 1;
UPDATE en SET id = id + 10 WHERE id < 3;
SELECT id, e, e + 0, s FROM en ORDER BY id;
SELECT a.id, b.id, a.e FROM en a JOIN en b ON a.e = b.e AND a.id < b.id;
DROP TABLE en;
