-- What a write sees of its own earlier rows, and what stays of them after an error.
#! loosely
CREATE DATABASE row_order;
USE row_order;

-- A handler in a trigger or a function keeps the rows before the failed one, and their triggers' changes.
CREATE TABLE job (id INT PRIMARY KEY) /*!999999 SHARD BY HASH (id) */;
CREATE TABLE seen (id INT PRIMARY KEY, n TINYINT, job INT, FOREIGN KEY (job) REFERENCES job (id)) /*!999999 SHARD BY HASH (id) */;
CREATE TABLE tried (id INT, turn INT) /*!999999 SHARD BY HASH (turn) */;
INSERT INTO seen VALUES (1, 0, NULL), (2, 0, NULL), (3, 127, NULL), (4, 0, NULL);
CREATE TRIGGER trying BEFORE INSERT ON seen FOR EACH ROW INSERT INTO tried VALUES (NEW.id, @turn := @turn + 1);
CREATE PROCEDURE raise_all() UPDATE seen SET n = n + 1 ORDER BY id;
CREATE TRIGGER started AFTER INSERT ON job FOR EACH ROW BEGIN DECLARE CONTINUE HANDLER FOR SQLEXCEPTION SET @errors = @errors + 1; INSERT INTO seen VALUES (NEW.id + 100, 0, NULL), (1, 0, NULL), (NEW.id + 200, 0, NULL); INSERT INTO seen VALUES (NEW.id + 300, 0, NEW.id), (NEW.id + 400, 0, 999); INSERT INTO seen VALUES (2, 0, NULL); CALL raise_all(); END;
CREATE FUNCTION copy_jobs() RETURNS INT DETERMINISTIC BEGIN DECLARE EXIT HANDLER FOR 1062 RETURN 0; INSERT INTO seen SELECT 6 - id, 0, id FROM job ORDER BY id; RETURN 1; END;
SET @turn = 0, @errors = 0;
INSERT INTO job VALUES (1), (2), (3);
SELECT copy_jobs();
SELECT * FROM seen ORDER BY id;
SELECT * FROM tried ORDER BY turn;
SELECT @turn, @errors;
-- In a procedure alone, the statement is rolled back.
CREATE PROCEDURE raise_quietly() BEGIN DECLARE CONTINUE HANDLER FOR SQLEXCEPTION DO 0; CALL raise_all(); END;
CALL raise_quietly();
SELECT * FROM seen ORDER BY id;

-- The source of INSERT .. SELECT loses or gains rows by a referential action.
CREATE TABLE parent (id INT PRIMARY KEY, v INT) /*!999999 SHARD BY HASH (id) */;
CREATE TABLE removed (id INT PRIMARY KEY, parent INT, FOREIGN KEY (parent) REFERENCES parent (id) ON DELETE CASCADE) /*!999999 SHARD BY HASH (id) */;
CREATE TABLE kept (id INT PRIMARY KEY, parent INT, v INT, FOREIGN KEY (parent) REFERENCES parent (id) ON DELETE SET NULL) /*!999999 SHARD BY HASH (id) */;
INSERT INTO parent VALUES (1, 0), (2, 0), (3, 0), (4, 0), (5, 0), (6, 0);
INSERT INTO removed VALUES (1, 5), (2, 1), (3, 2), (4, 3), (5, 6), (6, 6);
REPLACE INTO parent SELECT id, parent FROM removed r ORDER BY r.id LIMIT 3;
SELECT * FROM parent ORDER BY id;
SELECT * FROM removed ORDER BY id;
INSERT INTO kept VALUES (1, NULL, 1), (2, 1, 2), (3, 6, 3), (4, 2, 4), (5, 3, 5);
REPLACE INTO parent SELECT id, IFNULL(parent, -v) FROM kept WHERE v = 9 OR IFNULL(parent, 0) = 0;
SELECT * FROM parent ORDER BY id;
SELECT * FROM kept ORDER BY id;

-- DELETE reaches the rows that SET NULL has made match.
CREATE TABLE tree (id INT PRIMARY KEY, up INT, v INT, FOREIGN KEY (up) REFERENCES tree (id) ON DELETE SET NULL) /*!999999 SHARD BY HASH (id) */;
INSERT INTO tree VALUES (2, NULL, 1), (1, 2, 1), (3, 2, 1), (4, 3, 0), (5, 4, 1), (6, 3, 1), (7, 6, 1), (8, 7, 1);
DELETE FROM tree WHERE v = 1 AND COALESCE(up, 0) = 0 ORDER BY id LIMIT 4;
SELECT * FROM tree ORDER BY id;
-- One that sorts finds its rows first.
INSERT INTO tree VALUES (11, NULL, 2), (12, 11, 2), (13, 12, 2), (14, 13, 2), (15, 14, 2);
DELETE FROM tree WHERE up IS NULL AND v = 2 ORDER BY id LIMIT 3;
DELETE FROM tree WHERE COALESCE(up, 0) = 0 AND v = 2 ORDER BY id;
SELECT * FROM tree ORDER BY id;
DELETE FROM tree WHERE up IS NULL OR v = 7;
SELECT * FROM tree ORDER BY id;

-- IGNORE skips a row whose cascade is too deep.
CREATE TABLE chain (id INT PRIMARY KEY, up INT, FOREIGN KEY (up) REFERENCES chain (id) ON DELETE CASCADE) /*!999999 SHARD BY HASH (id) */;
INSERT INTO chain WITH RECURSIVE n (id) AS (SELECT 1 UNION ALL SELECT id + 1 FROM n WHERE id < 20) SELECT id, NULLIF(id - 1, 0) FROM n;
DELETE IGNORE FROM chain;
SELECT * FROM chain ORDER BY id;

-- A new primary key checks the row's parents again.
SET foreign_key_checks = 0;
INSERT INTO kept VALUES (10, 99, 0);
SET foreign_key_checks = 1;
UPDATE kept SET v = 1 WHERE id = 10;
#! error 1452
UPDATE kept SET id = 11 WHERE id = 10;
UPDATE IGNORE kept SET id = id + 100 ORDER BY id;
SELECT * FROM kept ORDER BY id;

-- A referential action ignores CHECK constraints.
#! mariadb
CREATE TABLE checked (id INT PRIMARY KEY, parent INT, CHECK (id < 3), FOREIGN KEY (parent) REFERENCES parent (id) ON DELETE SET NULL) /*!999999 SHARD BY HASH (id) */;
#! mariadb
SET STATEMENT check_constraint_checks = 0 FOR INSERT INTO checked VALUES (1, 1), (4, 1), (3, 2);
DELETE FROM parent WHERE id = 1;
#! mariadb
SELECT * FROM checked ORDER BY id;
#! mariadb error 4025
UPDATE checked SET parent = NULL WHERE id = 3;

-- An id is generated after all values of its row.
CREATE TABLE numbered (id INT AUTO_INCREMENT PRIMARY KEY, copy INT) /*!999999 SHARD BY HASH (id) */;
CREATE TABLE numbered_child (id INT AUTO_INCREMENT PRIMARY KEY, copy INT, parent INT, FOREIGN KEY (parent) REFERENCES parent (id)) /*!999999 SHARD BY HASH (id) */;
INSERT INTO numbered SET id = NULL, copy = id;
INSERT INTO numbered VALUES (0, id + 1), (DEFAULT, id + 2);
INSERT INTO numbered_child SET id = NULL, copy = id, parent = 2;
SELECT copy FROM numbered UNION ALL SELECT copy FROM numbered_child ORDER BY copy;

-- A sorted DELETE does not test a row again after SET NULL has changed it.
CREATE TABLE sorted (id INT PRIMARY KEY, ref INT, FOREIGN KEY (ref) REFERENCES sorted (id) ON DELETE SET NULL) /*!999999 SHARD BY HASH (id) */;
INSERT INTO sorted VALUES (1, NULL), (2, 1), (3, 2), (4, 3), (5, 1);
DELETE FROM sorted WHERE ref IS NOT NULL ORDER BY id;
SELECT * FROM sorted ORDER BY id;

-- A correlated subquery sees the cascades of earlier rows.
CREATE TABLE customer (id INT PRIMARY KEY, household INT, n INT) /*!999999 SHARD BY HASH (id) */;
CREATE TABLE holding (id INT PRIMARY KEY, customer INT, household INT, FOREIGN KEY (customer) REFERENCES customer (id) ON DELETE CASCADE ON UPDATE CASCADE) /*!999999 SHARD BY HASH (id) */;
INSERT INTO customer VALUES (1, 1, 0), (2, 1, 0), (3, 1, 0), (4, 2, 0), (5, 2, 7), (6, 3, 0);
INSERT INTO holding VALUES (11, 1, 1), (12, 2, 1), (13, 3, 1), (14, 4, 2), (15, 5, 2);
BEGIN;
DELETE FROM customer WHERE EXISTS (SELECT 1 FROM holding h WHERE h.household = customer.household AND h.customer <> customer.id);
SELECT id FROM customer ORDER BY id;
ROLLBACK;
BEGIN;
DELETE FROM customer WHERE id > 1 AND (SELECT COUNT(*) FROM holding WHERE household > n) > 2 LIMIT 3;
SELECT id FROM customer ORDER BY id;
ROLLBACK;
BEGIN;
DELETE FROM customer WHERE EXISTS (SELECT 1 FROM holding WHERE holding.customer = customer.id AND holding.id > 13);
SELECT id FROM customer ORDER BY id;
ROLLBACK;
UPDATE customer SET n = (SELECT MAX(h.customer) FROM holding h WHERE h.customer <> customer.id), id = id + 10;
SELECT id, n FROM customer ORDER BY id;
