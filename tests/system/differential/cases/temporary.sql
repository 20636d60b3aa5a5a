-- Temporary tables, alone and with tables that are spread.
CREATE TABLE ty (id INT NOT NULL PRIMARY KEY, g INT, v VARCHAR(20)) /*!999999 SHARD BY HASH (id) */;
CREATE TABLE tz (id INT NOT NULL PRIMARY KEY, n INT) /*!999999 BROADCAST */;
CREATE TABLE tw (id INT NOT NULL AUTO_INCREMENT PRIMARY KEY, n INT) /*!999999 SINGLE ON s2 */;
INSERT INTO ty VALUES (1, 1, 'one'), (2, 1, 'two'), (3, 2, 'three'), (4, 2, NULL), (5, 3, 'five'), (6, 3, 'six');
#! loose
INSERT INTO tz VALUES (1, 100), (2, 200), (3, 300);
INSERT INTO tw (n) VALUES (7), (8);
CREATE TEMPORARY TABLE tt (id INT NOT NULL AUTO_INCREMENT PRIMARY KEY, n INT, w VARCHAR(10) NOT NULL DEFAULT 'x', UNIQUE KEY u (n));
INSERT INTO tt (n) VALUES (10), (20), (30);
SELECT LAST_INSERT_ID();
SELECT * FROM tt ORDER BY id;
INSERT INTO tt SET n = 40, w = 'y';
#! error 1062
INSERT INTO tt (n) VALUES (10);
INSERT INTO tt (n) VALUES (10) ON DUPLICATE KEY UPDATE w = 'again';
REPLACE INTO tt (id, n) VALUES (2, 21);
UPDATE tt SET n = n + 1 WHERE id = 3;
DELETE FROM tt WHERE id = 4;
SELECT id, n, w FROM tt ORDER BY id;
SELECT COUNT(*), SUM(n), MAX(w) FROM tt;
#! loosely
DESCRIBE tt;
SHOW COLUMNS FROM tt;
SHOW CREATE TABLE tt;
#! error 1050
CREATE TEMPORARY TABLE tt (a INT);
CREATE TEMPORARY TABLE IF NOT EXISTS tt (a INT);
SHOW WARNINGS;
-- Joined with tables of every kind.
SELECT ty.id, ty.v, tt.n FROM ty JOIN tt ON tt.id = ty.id ORDER BY ty.id;
SELECT tt.id, tz.n, tw.n FROM tt LEFT JOIN tz ON tz.id = tt.id LEFT JOIN tw ON tw.id = tt.id ORDER BY tt.id;
SELECT g, COUNT(*) FROM ty WHERE id IN (SELECT id FROM tt) GROUP BY g ORDER BY g;
SELECT (SELECT MAX(n) FROM tt WHERE tt.id = ty.id) AS m FROM ty ORDER BY id;
#! mariadb
SELECT v FROM ty WHERE EXISTS (SELECT 1 FROM tt WHERE tt.id = ty.id) UNION SELECT w FROM tt ORDER BY 1;
-- Filled by queries.
CREATE TEMPORARY TABLE tq AS SELECT g, COUNT(*) AS c, MAX(v) AS m FROM ty GROUP BY g;
SELECT * FROM tq ORDER BY g;
CREATE TEMPORARY TABLE tr (extra INT DEFAULT 5, KEY (id)) SELECT id, v FROM ty WHERE id < 4;
SELECT id, v, extra FROM tr ORDER BY id;
INSERT INTO tr (id, v) SELECT id + 10, v FROM ty WHERE g = 3;
INSERT INTO tr SELECT 1, id, w FROM tt;
SELECT id, v, extra FROM tr ORDER BY id, extra;
UPDATE tt JOIN ty ON ty.id = tt.id SET tt.w = CONCAT(ty.v, '!');
SELECT id, w FROM tt ORDER BY id;
UPDATE tr SET v = CONCAT(v, '?') WHERE id = 2;
DELETE FROM tr WHERE id = 3;
SELECT id, v, extra FROM tr ORDER BY id, extra;
INSERT INTO ty SELECT id + 100, extra, v FROM tr WHERE id > 10;
UPDATE ty JOIN tq ON tq.g = ty.g SET ty.v = tq.c WHERE ty.id < 3;
DELETE FROM ty WHERE id IN (SELECT id FROM tt WHERE n > 30);
SELECT * FROM ty ORDER BY id;
CREATE TABLE tn (id INT NOT NULL PRIMARY KEY, v VARCHAR(20)) SELECT id, MAX(v) AS v FROM tr GROUP BY id;
SELECT * FROM tn ORDER BY id;
-- In transactions.
START TRANSACTION;
INSERT INTO tt (n) VALUES (50);
INSERT INTO ty VALUES (50, 5, 'fifty');
SELECT tt.n, ty.v FROM tt, ty WHERE tt.n = ty.id;
SAVEPOINT a;
DELETE FROM tt;
SELECT COUNT(*) FROM tt;
ROLLBACK TO a;
SELECT COUNT(*) FROM tt;
CREATE TEMPORARY TABLE ti (a INT);
INSERT INTO ti VALUES (1);
ROLLBACK;
SELECT COUNT(*) FROM tt;
SELECT COUNT(*) FROM ti;
SELECT COUNT(*) FROM ty WHERE id = 50;
START TRANSACTION;
INSERT INTO tt (n) VALUES (60);
INSERT INTO ty VALUES (60, 5, 'sixty'), (61, 5, 'more');
COMMIT;
SELECT n FROM tt WHERE n = 60;
SELECT COUNT(*) FROM ty WHERE g = 5;
SET autocommit = 0;
INSERT INTO tt (n) VALUES (70);
ROLLBACK;
SET autocommit = 1;
SELECT COUNT(*) FROM tt WHERE n = 70;
-- Changed, renamed, hidden behind one another.
ALTER TABLE tt ADD COLUMN more INT DEFAULT 3, ADD KEY (more);
SELECT id, more FROM tt ORDER BY id;
ALTER TABLE tt RENAME TO tu;
#! error 1146
SELECT * FROM tt;
SELECT COUNT(*) FROM tu;
TRUNCATE TABLE tu;
SELECT COUNT(*) FROM tu;
CREATE TEMPORARY TABLE ty (id INT, g INT, v VARCHAR(20));
SELECT COUNT(*) FROM ty;
INSERT INTO ty VALUES (900, 9, 'only here');
SELECT * FROM ty;
DROP TABLE ty;
SELECT COUNT(*) FROM ty;
DROP TEMPORARY TABLE tu, ti;
#! error 1051
DROP TEMPORARY TABLE tu;
#! error 1051
DROP TEMPORARY TABLE ty;
DROP TEMPORARY TABLE IF EXISTS tu;
CREATE OR REPLACE TEMPORARY TABLE tq (only_one INT);
INSERT INTO tq VALUES (1);
SELECT * FROM tq;
SET @sum = (SELECT SUM(only_one) FROM tq);
SELECT @sum;
DROP TABLE tq, tn;
#! error 1146
SELECT * FROM tq;
#! error 1146
SELECT * FROM tn;
-- Another session has none of them.
#! session
#! error 1146
SELECT * FROM tr;
DROP TABLE ty, tz, tw;
CREATE TEMPORARY TABLE tset (a INT);
INSERT INTO tset VALUES (4);
SET @kept = 7;
#! error 1054
SET @kept = 8, @unset = (SELECT SUM(no_such_column) FROM tset);
SELECT a, @kept, @unset FROM tset;
DROP TEMPORARY TABLE tset;

-- MariaDB keeps the rows of CREATE TEMPORARY TABLE .. SELECT at a rollback, and MySQL does not.
CREATE TABLE numbers (n INT PRIMARY KEY) /*!999999 SHARD BY HASH (n) */;
INSERT INTO numbers VALUES (1), (2), (3);
BEGIN;
INSERT INTO numbers VALUES (4);
CREATE TEMPORARY TABLE filled (id INT AUTO_INCREMENT PRIMARY KEY, third DOUBLE) SELECT n, n / 3 AS third FROM numbers ORDER BY n;
INSERT INTO filled VALUES (99, 9, 3);
#! loose
ROLLBACK;
SELECT * FROM filled ORDER BY id;
#! loose
SHOW COLUMNS FROM filled;
SELECT COUNT(*) FROM numbers;
