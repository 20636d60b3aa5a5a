-- Functions with side effects inside expressions, over several rows and under conditions.
#! loosely
#! origins
CREATE DATABASE side_effects;
USE side_effects;
CREATE TABLE item (id INT PRIMARY KEY, name VARCHAR(9), price DECIMAL(7,2)) /*!999999 SHARD BY HASH (id) */;
CREATE TABLE counter (name VARCHAR(9) PRIMARY KEY, n INT NOT NULL) /*!999999 SHARD BY HASH (name) */;
INSERT INTO item VALUES (1, 'one', 1.50), (2, 'Two', NULL), (3, NULL, 3.25), (4, 'été', 4.00);
INSERT INTO counter VALUES ('a', 0), ('b', 100), ('c', 200);
CREATE FUNCTION draw(which VARCHAR(9)) RETURNS INT READS SQL DATA BEGIN UPDATE counter SET n = n + 1 WHERE name = which; RETURN (SELECT n FROM counter WHERE name = which); END;
CREATE FUNCTION label(given VARCHAR(9)) RETURNS VARCHAR(20) READS SQL DATA RETURN CONCAT(draw('c'), '-', given);
SELECT id, draw('a') + id AS n, CONCAT(draw('b'), '#', name) AS text FROM item ORDER BY id;
SELECT id, draw('a') * price AS total, UPPER(label(name)) AS text FROM item ORDER BY id;
SELECT id, IF(id % 2 = 0, draw('a'), draw('b')) AS n FROM item ORDER BY id;
SELECT id, CASE WHEN price > 3 THEN draw('a') WHEN name = 'two' THEN draw('b') ELSE 0 END AS n FROM item ORDER BY id;
SELECT id, COALESCE(name, label('none')) AS text, IFNULL(price, draw('a')) AS n FROM item ORDER BY id;
SELECT id, id > 2 AND draw('a') > 0 AS both_, id > 2 OR draw('b') > 0 AS either FROM item ORDER BY id;
SELECT id, draw('a') + 1 AS n FROM item WHERE id = 3;
SELECT id, draw('a') AS n FROM item WHERE id > 9;
SELECT * FROM counter ORDER BY name;
SELECT IF(1 > 2, draw('a'), draw('b')) AS n, (SELECT draw('c')) AS m;
SET @n = CASE WHEN 1 THEN draw('a') ELSE draw('b') END;
INSERT INTO item (id, name) VALUES (IF(@n > 0, 1000 + draw('a'), draw('b')), label('new'));
UPDATE item SET price = IF(price IS NULL, draw('b'), price) ORDER BY id;
SELECT * FROM item ORDER BY id;
BEGIN;
SELECT id, draw('a') * 2 AS n FROM item ORDER BY id;
ROLLBACK;
SELECT * FROM counter ORDER BY name;

-- A trigger does not hide the value of LAST_INSERT_ID(expr).
CREATE TABLE lone (id INT PRIMARY KEY, n INT);
INSERT INTO lone VALUES (1, 5);
CREATE TRIGGER native AFTER UPDATE ON lone FOR EACH ROW SET @seen = NEW.n;
CREATE TRIGGER logged AFTER UPDATE ON counter FOR EACH ROW UPDATE lone SET n = n + 1;
CREATE FUNCTION next_id() RETURNS INT READS SQL DATA BEGIN UPDATE counter SET n = LAST_INSERT_ID(n + 1) WHERE name = 'b'; RETURN LAST_INSERT_ID(); END;
UPDATE lone SET n = LAST_INSERT_ID(n + 1) WHERE id = 1;
SELECT LAST_INSERT_ID() AS n;
UPDATE counter SET n = LAST_INSERT_ID(n + 1) WHERE name = 'c';
SELECT LAST_INSERT_ID() AS n;
SELECT next_id() AS n;
CREATE FUNCTION unmarked() RETURNS INT RETURN next_id();
SELECT unmarked() AS n;
CREATE FUNCTION labelled() RETURNS DECIMAL(7,1) again: LOOP IF next_id() % 3 > 0 THEN ITERATE again; END IF; RETURN 1.25; END LOOP;
SELECT labelled() AS n;

-- Safe update mode applies to writes whose triggers the proxy runs.
CREATE TRIGGER removed AFTER DELETE ON counter FOR EACH ROW UPDATE lone SET n = n + 1 WHERE id = 1;
DROP TRIGGER logged;
SET sql_safe_updates = 1;
#! error 1175
DELETE FROM counter;
#! error 1175
DELETE FROM counter WHERE n > 0;
DELETE FROM counter WHERE n < 0 LIMIT 1;
DELETE FROM counter WHERE name = 'c';
SET sql_safe_updates = 0;
SELECT * FROM counter ORDER BY name;
#! refused
SELECT SUM(draw('a')) AS n FROM item;

-- Functions and triggers have their own savepoints, and cannot end the transaction.
CREATE FUNCTION fails() RETURNS INT READS SQL DATA BEGIN UPDATE item SET price = 77; SAVEPOINT s; SIGNAL SQLSTATE '45000'; RETURN 1; END;
CREATE FUNCTION undoes() RETURNS INT READS SQL DATA BEGIN SAVEPOINT s; UPDATE item SET price = 78; ROLLBACK TO s; UPDATE item SET price = 79; SAVEPOINT own; RETURN 1; END;
CREATE FUNCTION undoes_and_fails() RETURNS INT READS SQL DATA RETURN undoes() + fails();
CREATE FUNCTION reaches_out() RETURNS INT READS SQL DATA BEGIN UPDATE item SET price = 80; ROLLBACK TO s; RETURN 1; END;
CREATE PROCEDURE rolls_back() ROLLBACK;
CREATE PROCEDURE begins() START TRANSACTION;
CREATE PROCEDURE truncates() TRUNCATE TABLE lone;
CREATE PROCEDURE autocommits() SET autocommit = 1;
CREATE FUNCTION finishes(how INT) RETURNS INT READS SQL DATA BEGIN CASE how WHEN 1 THEN CALL rolls_back(); WHEN 2 THEN CALL begins(); WHEN 3 THEN CALL truncates(); ELSE CALL autocommits(); END CASE; RETURN 1; END;
CREATE FUNCTION scratches() RETURNS INT READS SQL DATA BEGIN CREATE TEMPORARY TABLE scratch (n INT); DROP TEMPORARY TABLE scratch; RETURN 1; END;
CREATE TRIGGER ending AFTER DELETE ON item FOR EACH ROW CALL rolls_back();
SELECT scratches() AS n;
BEGIN;
UPDATE item SET price = 5;
SAVEPOINT s;
#! error 1644
SELECT fails() AS n;
#! error 1644
SELECT undoes_and_fails() AS n;
#! error 1305
SELECT reaches_out() AS n;
-- InnoDB does not undo what a failed function wrote before a savepoint; the proxy does.
ROLLBACK TO s;
SELECT id, price FROM item ORDER BY id;
SELECT undoes() AS n;
#! error 1305
ROLLBACK TO own;
SELECT id, price FROM item ORDER BY id;
ROLLBACK TO s;
#! error 1422
SELECT finishes(1) AS n;
#! error 1422
SELECT finishes(2) AS n;
#! error 1422
SELECT finishes(3) AS n;
#! error 1445
SELECT finishes(4) AS n;
#! error 1422
DELETE FROM item WHERE id = 1;
SELECT id, price FROM item ORDER BY id;
ROLLBACK;
SELECT id, price FROM item ORDER BY id;

-- A system variable that a function or trigger sets belongs to the session, on every shard.
CREATE FUNCTION moves_east() RETURNS INT READS SQL DATA BEGIN SET time_zone = '+03:00'; RETURN 1; END;
CREATE TRIGGER moving BEFORE UPDATE ON item FOR EACH ROW SET SESSION time_zone = '+05:00';
SELECT moves_east() AS n FROM item WHERE id = 1;
SELECT id, FROM_UNIXTIME(id) AS shown FROM item ORDER BY id;
UPDATE item SET price = 6 WHERE id = 1;
SELECT id, FROM_UNIXTIME(id) AS shown FROM item ORDER BY id;
CREATE TABLE stamped (id INT PRIMARY KEY, at TIMESTAMP(2) NULL, other TIMESTAMP NULL) /*!999999 SHARD BY HASH (id) */;
CREATE TRIGGER stamping BEFORE INSERT ON stamped FOR EACH ROW BEGIN DECLARE zone VARCHAR(9) DEFAULT @@time_zone; SET time_zone = '-02:00'; SET NEW.at = IFNULL(NEW.other, '2020-01-01 12:00:00.25'); SET time_zone = zone; END;
INSERT INTO stamped (id, other) VALUES (1, NULL);
SET time_zone = DEFAULT;
INSERT INTO stamped (id, other) VALUES (2, '2021-01-01'), (3, NULL);
CREATE TRIGGER leaving BEFORE INSERT ON stamped FOR EACH ROW SET time_zone = '+04:00';
INSERT INTO stamped (id, other) VALUES (4, '2021-01-01');
SELECT * FROM stamped ORDER BY id;
SET time_zone = DEFAULT;
CREATE PROCEDURE warned() BEGIN DECLARE found INT; DECLARE EXIT HANDLER FOR SQLWARNING SET @step = 1; SELECT id INTO found FROM item WHERE id < 0; SET @step = 2; END;
CALL warned();
SELECT @step + 0 AS n;
CREATE FUNCTION unchecks() RETURNS INT READS SQL DATA BEGIN SET foreign_key_checks = 0; UPDATE counter SET n = n; RETURN 1; END;
SELECT unchecks() AS n;
SELECT @@foreign_key_checks + 0 AS n;

-- A stored quotient has more digits than a selected one, and strict mode rejects a division by zero.
CREATE TABLE interest (id INT PRIMARY KEY, exact DECIMAL(30,10), cents DECIMAL(9,2), whole INT, text VARCHAR(30)) /*!999999 SHARD BY HASH (id) */;
CREATE TRIGGER accruing BEFORE INSERT ON interest FOR EACH ROW UPDATE lone SET n = n + ISNULL(NEW.exact + NEW.cents + NEW.whole) WHERE id = 1;
CREATE TRIGGER correcting BEFORE UPDATE ON interest FOR EACH ROW BEGIN UPDATE lone SET n = n + ISNULL(NEW.exact) WHERE id = 1; IF NEW.whole = 9 THEN SET NEW.cents = 1 / 0; END IF; END;
CREATE FUNCTION booked(rate DECIMAL(30,10)) RETURNS DECIMAL(30,10) READS SQL DATA BEGIN UPDATE counter SET n = n + 1; RETURN rate; END;
INSERT INTO interest (id, exact, cents, whole) SELECT id, id / 3, id / 201 AS c, 10000 / (20000 + id) FROM item;
INSERT INTO interest (id, exact, cents, whole) VALUES (50, 100 / 36500, 1 / 201, 10000 / 20001), (102 / 2, 1 / 3, 1, 1);
INSERT INTO interest (text, id, exact) SELECT c.*, 2 / 3 FROM (SELECT name, 60 FROM counter WHERE name = 'a') c;
SELECT * FROM interest ORDER BY id;
UPDATE interest SET exact = id / 7 WHERE id > 2;
UPDATE interest JOIN item USING (id) SET exact = id / 11 WHERE id = 1;
UPDATE interest SET exact = (SELECT SUM(id) / 13 FROM item) WHERE id = 2;
SELECT booked(1 / 3) AS rate;
SELECT id, booked(id / 3) AS rate FROM item ORDER BY id;
#! error 1365
UPDATE interest SET whole = 9 WHERE id = 1;
#! error 1365
UPDATE interest SET exact = id / 0;
#! error 1365
INSERT INTO interest (id, exact) SELECT id + 70, id / 0 FROM item;
#! error 1292
UPDATE interest SET exact = 0 WHERE text = 0;
#! error 1264
INSERT INTO interest (id, exact) SELECT id + 70, CAST(id * 100 AS DECIMAL(3,2)) FROM item;
INSERT IGNORE INTO interest (id, exact) VALUES (80, 1 / 0);
SELECT * FROM interest ORDER BY id;
DROP DATABASE side_effects;
