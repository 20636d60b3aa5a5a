-- Statements whose texts the proxy writes anew.
#!loosely
#!origins
CREATE TABLE rw (id INT NOT NULL PRIMARY KEY, n INT, s VARCHAR(40), l CHAR(2) CHARACTER SET latin1, FULLTEXT (s)) /*!999999 SHARD BY HASH (id) */;
INSERT INTO rw VALUES (1,4,'apple pie','a'),(2,0,'cherry pie, "warm"','b'),(3,9,'cherry tree','c'),(4,2,'warm socks','d'),(5,7,'plum','e'),(6,1,'apple crêpe','f'),(7,3,'crêpe','g');
-- Columns keep their names.
SELECT id, n > (SELECT AVG(n) FROM rw) FROM rw ORDER BY id;
SELECT * FROM (SELECT id, n = (SELECT MAX(n) FROM rw) FROM rw) d ORDER BY id;
SELECT * FROM (SELECT CONNECTION_ID() > 0) d;
PREPARE one FROM 'SELECT n + ?, ? + 1 AS named FROM rw ORDER BY id LIMIT ?';
SET @a = 2, @b = -1;
EXECUTE one USING @a, @a, @a;
#! mariadb error 1210
EXECUTE one USING @a, @a, @b;
PREPARE one FROM 'CREATE TABLE rw_copy (PRIMARY KEY (id)) SELECT id FROM rw; ';
EXECUTE one;
SELECT COUNT(*) FROM rw_copy;
-- The words of all shards' rows.
SELECT id FROM rw WHERE MATCH (s) AGAINST ('apple' WITH QUERY EXPANSION) ORDER BY id;
SELECT id, MATCH (s) AGAINST ('cherry' IN NATURAL LANGUAGE MODE WITH QUERY EXPANSION) > 0 FROM rw ORDER BY id;
SELECT id FROM rw WHERE id = 4 AND MATCH (s) AGAINST ('cherry' WITH QUERY EXPANSION);
SELECT a.id FROM rw a JOIN rw_copy b ON b.id = a.n WHERE MATCH (a.s) AGAINST ('socks plum' WITH QUERY EXPANSION) ORDER BY 1;
SELECT id FROM rw WHERE MATCH (s) AGAINST ('nothing' WITH QUERY EXPANSION);
UPDATE rw SET n = n * 2 WHERE MATCH (s) AGAINST ('tree' WITH QUERY EXPANSION);
#! mariadb
SELECT id, s FROM rw UNION SELECT 0, 'pie' ORDER BY MATCH (s) AGAINST ('+pie' IN BOOLEAN MODE), id;
-- Views.
CREATE VIEW rw_some AS SELECT id, 100 DIV (n + 1) AS part FROM rw WHERE id > 1;
CREATE VIEW rw_sum AS SELECT SUM(part) AS total FROM rw_some;
CREATE FUNCTION rw_total() RETURNS INT READS SQL DATA RETURN (SELECT total FROM rw_sum);
SELECT rw_total();
SELECT id FROM rw WHERE n * 30 < rw_total() ORDER BY id;
BEGIN;
UPDATE rw SET n = 1 WHERE id = 2;
UPDATE rw_copy SET id = rw_total() WHERE id = 1;
SELECT MAX(id), rw_total() FROM rw_copy;
ROLLBACK;
CREATE VIEW rw_turned AS SELECT n AS v, id FROM rw;
INSERT INTO rw_turned SELECT id, id + 10 FROM rw_some WHERE id = 2;
SELECT id, n FROM rw WHERE id > 6 ORDER BY id;
DELETE FROM rw WHERE id > 10;
#! mariadb
CREATE OR REPLACE FUNCTION rw_total() RETURNS INT READS SQL DATA RETURN (SELECT MAX(n) FROM rw);
SELECT rw_total();
CREATE VIEW rw_random AS SELECT id, RAND() r FROM rw;
SELECT COUNT(*) FROM rw_random WHERE r = r;
CREATE ALGORITHM = TEMPTABLE VIEW rw_fixed AS SELECT id, n FROM rw;
#! error 1288
UPDATE rw_fixed SET n = 0;
#! error 1471
INSERT INTO rw_fixed VALUES (20, 0);
CREATE VIEW rw_joined AS SELECT GROUP_CONCAT(l ORDER BY id SEPARATOR 'ß') AS v FROM rw;
SELECT * FROM rw_joined;
CREATE VIEW rw_broken AS SELECT id FROM rw_copy;
ALTER TABLE rw_copy CHANGE id other INT;
#! error 1356
SELECT * FROM rw_broken;
DROP TABLE rw_copy;
#! error 1356
SELECT * FROM rw_broken;
DROP VIEW rw_broken;
#! mariadb
CREATE TABLE rw_past (id INT NOT NULL PRIMARY KEY, n INT) WITH SYSTEM VERSIONING /*!999999 SHARD BY HASH (id) */;
#! mariadb
CREATE VIEW rw_then AS SELECT p.id, n FROM rw_past p;
#! mariadb
INSERT INTO rw_past VALUES (1,1);
#! mariadb
UPDATE rw_past SET n = 2 WHERE id = 1;
#! mariadb
SELECT * FROM rw_then FOR SYSTEM_TIME ALL v ORDER BY n;
-- A temporary table that hides what it is made of.
CREATE TEMPORARY TABLE rw SELECT id, n FROM rw WHERE id < 5;
SELECT * FROM rw ORDER BY id;
DROP TEMPORARY TABLE rw;
CREATE TABLE rw_ids (id TINYINT NOT NULL AUTO_INCREMENT PRIMARY KEY, at TIMESTAMP(6) NULL) /*!999999 SHARD BY HASH (id) */;
CREATE VIEW rw_shown AS SELECT id FROM rw_ids;
-- Generated numbers go on behind those that their statement gives, as far as the type does.
INSERT INTO rw_ids () VALUES (126, NULL), (2, NULL), (NULL, NULL);
SET sql_mode = '', time_zone = '+00:00';
#! mariadb error 167
INSERT INTO rw_ids () VALUES ();
INSERT INTO rw_ids SELECT 2, NULL ON DUPLICATE KEY UPDATE at = '1970-01-01 00:00:00.5';
SELECT * FROM rw_ids ORDER BY id;
CREATE TEMPORARY TABLE rw_ids (id INT);
SELECT * FROM rw_shown ORDER BY id;
SELECT COUNT(*) FROM rw_ids;
-- More warnings than a server keeps.
CREATE TABLE rw_many (id INT NOT NULL PRIMARY KEY, n TINYINT) /*!999999 SHARD BY HASH (id) */;
INSERT INTO rw_many SELECT a.id * 100 + b.id * 10 + c.id, 0 FROM rw a, rw b, rw c;
UPDATE rw_many SET n = 1000;
SHOW COUNT(*) WARNINGS;
-- Changes of a view within a join; its table has a column that it hides, and the other table has too.
CREATE TABLE rw_a (id INT NOT NULL PRIMARY KEY, n INT, m INT, d DOUBLE(30,20), e DOUBLE(30,0)) /*!999999 SHARD BY HASH (id) */;
CREATE TABLE rw_b (k INT NOT NULL PRIMARY KEY, a INT, m INT) /*!999999 SHARD BY HASH (k) */;
INSERT INTO rw_a VALUES (1,1,0,6.7,1.234567890123456e22),(2,2,1,0,0),(3,3,1,0,0),(4,4,1,0,0),(5,5,1,0,0);
INSERT INTO rw_b VALUES (1,5,10),(2,4,20),(3,1,30),(4,2,40);
SELECT SUM(d), SUM(e) FROM rw_a;
CREATE VIEW rw_part AS SELECT id AS i, n AS amount, n * 2 AS twice FROM rw_a WHERE m = 1;
UPDATE rw_b, rw_part SET amount = twice + m WHERE a = i OR FALSE;
UPDATE rw_part s JOIN rw_b ON k = s.i SET s.amount = s.amount + 1, m = 0;
SELECT id, n, m FROM rw_a ORDER BY id;
#! error 1348
UPDATE rw_part JOIN rw_b ON k = i SET twice = 1;
DELETE rw_part FROM rw_part JOIN rw_b ON a = i WHERE k > 2;
SELECT id, n FROM rw_a ORDER BY id;
SELECT * FROM rw_b ORDER BY k;
DROP VIEW rw_part;
DROP TABLE rw_a, rw_b;
