-- Views over tables on several shards: merged into the statement, or as derived tables.
CREATE TABLE va (id INT NOT NULL PRIMARY KEY, owner VARCHAR(20), balance DECIMAL(10,2), branch INT) /*!999999 SHARD BY HASH (id) */;
CREATE TABLE vt (id INT NOT NULL, account INT NOT NULL, amount DECIMAL(10,2), note VARCHAR(20), PRIMARY KEY (account, id)) /*!999999 SHARD BY HASH (account) COLOCATE (va) */;
CREATE TABLE vb (id INT NOT NULL PRIMARY KEY, name VARCHAR(20)) /*!999999 BROADCAST */;
CREATE TABLE vs (id INT NOT NULL PRIMARY KEY, word VARCHAR(20)) /*!999999 SINGLE ON s2 */;
INSERT INTO va VALUES (1, 'ann', 10.5, 1), (2, 'bob', 2000, 1), (3, 'cem', 3000, 2), (4, 'dan', NULL, 2), (5, 'eve', 5000, 3), (6, 'fay', 0, NULL), (7, 'ann', 1500, 3);
INSERT INTO vt VALUES (1, 1, 5, 'a'), (2, 1, -5, NULL), (1, 2, 7.25, 'b'), (1, 3, 8, 'c'), (2, 3, 9, 'd'), (1, 5, 1, 'e'), (1, 7, 2, 'it''s'), (2, 7, 3, 'a\\b');
#! loose
INSERT INTO vb VALUES (1, 'north'), (2, 'south'), (4, 'none');
INSERT INTO vs VALUES (1, 'one'), (3, 'three'), (5, 'five');
CREATE VIEW rich AS SELECT id, owner, balance FROM va WHERE balance > 1000;
CREATE VIEW renamed (number, twice, label) AS SELECT id, balance * 2, CONCAT(owner, '-', id) FROM va;
CREATE VIEW entries AS SELECT t.id, t.account, a.owner, t.amount, t.note FROM vt t JOIN va a ON a.id = t.account;
CREATE VIEW sums AS SELECT account, SUM(amount) AS total, COUNT(*) AS n FROM vt GROUP BY account;
CREATE VIEW latest AS SELECT id, owner FROM va ORDER BY id DESC LIMIT 3;
CREATE VIEW sorted AS SELECT id, owner FROM va ORDER BY owner, id;
CREATE VIEW places AS SELECT a.id, a.owner, b.name FROM va a LEFT JOIN vb b ON b.id = a.branch;
CREATE VIEW richest AS SELECT owner, MAX(balance) AS most FROM rich GROUP BY owner;
CREATE VIEW vwords AS SELECT * FROM vs;
CREATE VIEW notes AS SELECT account, note FROM vt WHERE note IN ('it''s', 'a\\b', 'é', 'c');
CREATE VIEW constant AS SELECT 1 AS one, 'x' AS x;
CREATE VIEW both_kinds AS SELECT id, 'a' AS kind FROM va UNION ALL SELECT id, 'b' FROM vb;
#!loosely
#!origins
SELECT * FROM rich ORDER BY id;
SELECT * FROM rich WHERE id = 5;
SELECT owner FROM rich r WHERE r.id IN (2, 3) ORDER BY owner;
SELECT COUNT(*), SUM(balance), MIN(owner) FROM rich;
SELECT owner, COUNT(*) c FROM rich GROUP BY owner HAVING c > 0 ORDER BY owner;
SELECT OWNER FROM rich WHERE id = 3;
SELECT rich.owner, rich.id + 1 FROM rich ORDER BY rich.id DESC LIMIT 2;
SELECT DISTINCT owner FROM rich ORDER BY owner;
SELECT id AS owner, owner AS id FROM rich ORDER BY owner;
#! error 1054
SELECT branch FROM rich;
#! error 1054
SELECT r.branch FROM rich r;
#! error 1052
SELECT id FROM rich JOIN vb ON vb.id = rich.id;
SELECT * FROM renamed ORDER BY number;
SELECT number, twice + 1, label FROM renamed WHERE number = 2;
SELECT twice FROM renamed WHERE twice > 10 ORDER BY twice DESC;
#! error 1054
SELECT balance FROM renamed;
SELECT * FROM entries ORDER BY account, id;
SELECT owner, SUM(amount) FROM entries GROUP BY owner ORDER BY owner;
SELECT * FROM entries WHERE account = 3 ORDER BY id;
SELECT e.*, b.name FROM entries e JOIN vb b ON b.id = e.account ORDER BY e.account, e.id;
SELECT * FROM sums ORDER BY account;
SELECT total FROM sums WHERE account = 7;
SELECT r.owner, s.total FROM rich r JOIN sums s ON s.account = r.id ORDER BY r.id;
SELECT a.id, r.balance FROM va a LEFT JOIN rich r ON r.id = a.id ORDER BY a.id;
SELECT a.id, n.label FROM vb a LEFT JOIN renamed n ON n.number = a.id ORDER BY a.id;
SELECT * FROM latest ORDER BY id;
SELECT * FROM sorted;
SELECT id FROM sorted WHERE id < 4 ORDER BY id;
SELECT * FROM places ORDER BY id;
SELECT * FROM places WHERE name IS NULL ORDER BY id;
SELECT * FROM richest ORDER BY owner;
SELECT * FROM vwords ORDER BY id;
SELECT w.word, r.owner FROM vwords w JOIN rich r ON r.id = w.id ORDER BY r.id;
SELECT * FROM notes ORDER BY account, note;
SELECT * FROM constant;
SELECT * FROM both_kinds ORDER BY id, kind;
SELECT kind, COUNT(*) FROM both_kinds GROUP BY kind ORDER BY kind;
SELECT id FROM va WHERE id IN (SELECT id FROM rich) ORDER BY id;
SELECT id, (SELECT total FROM sums WHERE account = va.id) FROM va ORDER BY id;
SELECT id FROM rich UNION SELECT id FROM vb ORDER BY 1;
SELECT x.id FROM (SELECT id FROM rich) x ORDER BY x.id;
SELECT a.id, b.id FROM rich a JOIN rich b ON a.id < b.id ORDER BY a.id, b.id;
WITH rich AS (SELECT 1 AS id) SELECT id FROM rich;
WITH r AS (SELECT id FROM rich) SELECT COUNT(*) FROM r;
SET sql_mode = 'ANSI_QUOTES,NO_BACKSLASH_ESCAPES,PIPES_AS_CONCAT';
SELECT "owner" || '!' FROM rich ORDER BY id;
SELECT * FROM notes ORDER BY account, note;
SET sql_mode = DEFAULT;
INSERT INTO vs SELECT id + 10, owner FROM rich;
#! mariadb
UPDATE va SET branch = 9 WHERE id IN (SELECT id FROM rich);
SELECT id, branch FROM va ORDER BY id;
SELECT * FROM vs ORDER BY id;
-- Changed through them.
UPDATE rich SET balance = balance + 1 WHERE id = 3;
UPDATE rich r SET r.owner = 'zoe', r.balance = r.balance + 1 WHERE r.balance > 2500 ORDER BY r.id;
UPDATE rich SET owner = 'poor' WHERE id = 6;
#! error 1348
#! mariadb
UPDATE renamed SET label = 'x' WHERE number = 0;
UPDATE sorted SET owner = CONCAT(owner, '!') WHERE id < 3;
SELECT * FROM va ORDER BY id;
INSERT INTO rich (id, owner) VALUES (8, 'gus'), (9, 'hal');
INSERT INTO rich VALUES (10, 'ida', 1234.5);
INSERT INTO rich SET id = 11, balance = 4321;
REPLACE INTO rich (id, balance) VALUES (10, 1111);
DELETE FROM rich WHERE owner IS NULL AND id = 11;
#! mariadb
DELETE FROM renamed WHERE twice > 9000 AND number > 100;
DELETE FROM rich;
SELECT * FROM va ORDER BY id;
#! error 1054
UPDATE rich SET branch = 1;
#! error 1288
UPDATE sums SET n = 1;
#! error 1471
INSERT INTO sums VALUES (1, 2, 3);
#! error 1395
DELETE FROM entries;
INSERT INTO renamed (number) VALUES (100);
#! error 1050
CREATE VIEW rich AS SELECT 1;
#! mariadb
CREATE VIEW IF NOT EXISTS rich AS SELECT 1 AS one;
CREATE OR REPLACE VIEW rich AS SELECT id, owner, branch FROM va WHERE balance > 2000;
SELECT * FROM rich ORDER BY id;
ALTER VIEW rich AS SELECT id FROM va WHERE id > 5;
SELECT * FROM rich ORDER BY id;
#! error 1146
ALTER VIEW missing AS SELECT 1;
#! error 1054
CREATE VIEW wrong AS SELECT nothing FROM va;
#! error 1146
CREATE VIEW wrong AS SELECT * FROM nowhere;
#! error 1347
CREATE OR REPLACE VIEW va AS SELECT 1;
#! error 4092
#! mariadb
DROP VIEW va;
#! error 1965
#! mariadb
DROP TABLE rich;
#! error 1146
TRUNCATE TABLE rich;
DESCRIBE renamed;
SHOW TABLES LIKE 'ric%';
SHOW FULL TABLES WHERE Table_type = 'VIEW';
SELECT table_name FROM information_schema.views WHERE table_schema = DATABASE() ORDER BY table_name;
DROP VIEW IF EXISTS missing;
#! error 4092
#! mariadb
DROP VIEW missing;
DROP VIEW rich, renamed;
#! error 1146
SELECT * FROM rich;
DROP VIEW entries, sums, latest, sorted, places, richest, vwords, notes, constant, both_kinds;
DROP TABLE vt, va, vb, vs;
-- Tables that queries define and fill.
CREATE TABLE qa (id INT NOT NULL PRIMARY KEY, g INT, v VARCHAR(20), d DECIMAL(8,2), t TIMESTAMP NULL, e ENUM('x','y') NOT NULL DEFAULT 'y') /*!999999 SHARD BY HASH (id) */;
INSERT INTO qa VALUES (1, 1, 'one', 1.5, '2020-01-02 03:04:05', 'x'), (2, 1, 'two', 2.5, NULL, 'y'), (3, 2, NULL, 3.25, NULL, 'x'), (4, 2, 'four', NULL, NULL, 'y');
#!loosely
CREATE TABLE qb (PRIMARY KEY (id)) /*!999999 SHARD BY HASH (id) */ AS SELECT * FROM qa;
SELECT * FROM qb ORDER BY id;
SHOW COLUMNS FROM qb;
CREATE TABLE qc SELECT g, COUNT(*) AS n, SUM(d) AS total FROM qa GROUP BY g;
SELECT * FROM qc ORDER BY g;
SHOW COLUMNS FROM qc;
CREATE TABLE qd (n BIGINT NOT NULL AUTO_INCREMENT PRIMARY KEY, v VARCHAR(30)) SELECT v, g + 1 AS more FROM qa WHERE v IS NOT NULL ORDER BY id;
SELECT v, more FROM qd ORDER BY v;
CREATE TABLE qe (id INT PRIMARY KEY) REPLACE SELECT g AS id, MAX(v) AS v FROM qa GROUP BY g UNION ALL SELECT 1, 'last';
SELECT * FROM qe ORDER BY id;
-- With keys that are there twice MariaDB 10.11 says that it kept the first rows, and keeps none.
CREATE TABLE qf (id INT PRIMARY KEY) IGNORE AS (SELECT DISTINCT g AS id FROM qa);
SELECT * FROM qf ORDER BY id;
#! error 1062
CREATE TABLE qg (id INT PRIMARY KEY) SELECT g AS id FROM qa;
#! error 1146
SELECT * FROM qg;
#! error 1050
CREATE TABLE qf SELECT 1 AS id;
CREATE TABLE IF NOT EXISTS qf SELECT 7 AS id;
SELECT * FROM qf ORDER BY id;
#! error 1054
CREATE TABLE qg SELECT nothing FROM qa;
CREATE TABLE qh WITH a AS (SELECT id FROM qa WHERE id < 3) SELECT id FROM a;
SELECT * FROM qh ORDER BY id;
ANALYZE TABLE qa, qb;
CHECK TABLE qa;
OPTIMIZE TABLE qc;
CHECKSUM TABLE qa, qc, qf;
#! error 1146
SELECT * FROM missing_table;
DROP TABLE qa, qb, qc, qd, qe, qf, qh;
-- What is left of a view whose table is gone does not stop others.
CREATE TABLE left1 (id INT NOT NULL PRIMARY KEY) /*!999999 SHARD BY HASH (id) */;
CREATE VIEW left2 AS SELECT id + 1 AS n FROM left1;
CREATE VIEW left3 AS SELECT * FROM left2;
DROP TABLE left1;
DROP VIEW left3;
DROP VIEW left2;
CREATE TABLE vs (id INT NOT NULL PRIMARY KEY, a INT, b VARCHAR(9)) /*!999999 SHARD BY HASH (id) */;
INSERT INTO vs VALUES (1, 1, 'x'), (2, 1, 'y'), (3, 2, 'z'), (4, 2, NULL);
CREATE VIEW vg AS SELECT a, GROUP_CONCAT(b ORDER BY b SEPARATOR 'ß') AS c, GROUP_CONCAT(DISTINCT a, id ORDER BY id SEPARATOR '\\') AS d FROM vs GROUP BY a;
SELECT * FROM vg ORDER BY a;
SELECT vg.c FROM vg WHERE vg.a = 1;
CREATE VIEW vb AS SELECT HEX(GROUP_CONCAT(BINARY b ORDER BY b SEPARATOR 'ß')) AS c, HEX(GROUP_CONCAT(BINARY b ORDER BY b SEPARATOR x'FF')) AS d FROM vs;
SELECT * FROM vb;
SELECT * FROM vs GROUP BY id, a, b HAVING a > 1 ORDER BY id;
SELECT * FROM vs GROUP BY id HAVING id IN (id IS NULL, 1) ORDER BY id;
SET @n = '2x', @u = CAST(1 AS UNSIGNED);
#! loose
PREPARE s FROM 'SELECT id FROM vs ORDER BY id LIMIT ? OFFSET ?';
#! mariadb
EXECUTE s USING @n, @u;
CREATE FUNCTION vf(x INT) RETURNS INT DETERMINISTIC RETURN (SELECT x + 1);
SELECT vf(id) FROM vs ORDER BY id;
DROP FUNCTION vf;
DROP VIEW vg;
DROP TABLE vs;
-- A view of some partitions reads and changes only those.
CREATE TABLE vp (id INT NOT NULL PRIMARY KEY, k INT, KEY kd (k)) PARTITION BY RANGE (id) (PARTITION p0 VALUES LESS THAN (10), PARTITION p1 VALUES LESS THAN MAXVALUE) /*!999999 SHARD BY HASH (id) */;
INSERT INTO vp VALUES (1, 1), (2, 2), (3, 3), (20, 1), (21, 2), (22, 3);
CREATE VIEW vp_named AS SELECT * FROM vp PARTITION (p0) FORCE INDEX (kd);
CREATE VIEW vp_aliased AS SELECT * FROM vp PARTITION (p0) x;
CREATE VIEW vp_joined AS SELECT a.id, b.id AS other FROM vp PARTITION (p0) a JOIN vp PARTITION (p1) b ON a.k = b.k;
#!loosely
SELECT * FROM vp_named ORDER BY id;
SELECT * FROM vp_aliased ORDER BY id;
SELECT * FROM vp_aliased WHERE id = 20;
SELECT * FROM vp_joined ORDER BY id;
UPDATE vp_aliased SET k = k + 10;
DELETE FROM vp_aliased WHERE k IN (1, 11);
INSERT INTO vp_aliased VALUES (4, 4);
SELECT * FROM vp ORDER BY id;
DROP VIEW vp_named, vp_aliased, vp_joined;
DROP TABLE vp;
