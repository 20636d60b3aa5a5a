-- What triggers, definitions and subqueries in SET do to the session's transaction and tables.
#! loosely
#! origins
CREATE DATABASE program_context;
USE program_context;
CREATE TABLE account (id INT PRIMARY KEY, name VARCHAR(9), n INT) /*!999999 SHARD BY HASH (id) */;
CREATE TABLE log (id INT PRIMARY KEY) /*!999999 SHARD BY HASH (id) COLOCATE WITH account */;
CREATE TRIGGER logging AFTER INSERT ON account FOR EACH ROW INSERT INTO log (id) VALUES (NEW.id);

-- A trigger writes the temporary table, whether or not that hides another.
CREATE TEMPORARY TABLE log (id INT PRIMARY KEY);
INSERT INTO account VALUES (1, 'a', 1), (2, 'b', 2), (3, 'c', 3), (4, 'd', 4), (5, 'e', 5), (6, 'f', 6);
SELECT * FROM log ORDER BY id;
DROP TEMPORARY TABLE log;
SELECT * FROM log ORDER BY id;
CREATE TRIGGER noting AFTER UPDATE ON account FOR EACH ROW INSERT INTO noted VALUES (NEW.id);
CREATE TEMPORARY TABLE noted (id INT);
UPDATE account SET n = n + 1;
SELECT * FROM noted ORDER BY id;
DROP TEMPORARY TABLE noted;
DROP TRIGGER noting;

-- A definition that cannot be parsed commits nothing.
BEGIN;
UPDATE account SET n = 0;
#! error 1064
ALTER TABLE account ADD COLUMN x INT NOT NUL;
#! error 1064
CREATE TABLE broken (id INT,);
#! error 1064
CREATE VIEW broken AS SELECT FROM account;
#! error 1064
CREATE TRIGGER broken BEFORE INSERT ON account FOR EACH ROW SET NEW.n = 1 +;
#! error 1064
CREATE TABLE broken SELECT 1 +;
#! error 1064
ANALYZE TABLE account account;
#! error 1320
CREATE FUNCTION broken() RETURNS INT DETERMINISTIC BEGIN END;
ROLLBACK;
SELECT * FROM account ORDER BY id;
BEGIN;
UPDATE account SET n = n + 1;
#! error 1060
ALTER TABLE account ADD COLUMN n INT;
BEGIN;
UPDATE account SET n = n + 1;
CREATE TABLE made AS SELECT * FROM account;
BEGIN;
UPDATE account SET n = n + 1;
CREATE PROCEDURE made() SELECT 1;
BEGIN;
UPDATE account SET n = n + 1;
CREATE VIEW totals AS SELECT n % 2 AS odd, SUM(n) AS total FROM account GROUP BY 1;
ROLLBACK;
SELECT * FROM account ORDER BY id;

-- Every form of query can be a locking read.
BEGIN;
SET @a = (SELECT n FROM account WHERE id = 1 UNION SELECT n FROM account WHERE id = 2 ORDER BY 1 DESC LIMIT 1);
SET @b = (WITH RECURSIVE r AS (SELECT id FROM account WHERE id = 1 UNION ALL SELECT a.id FROM r JOIN account a ON a.id = r.id + 1) SELECT SUM(id) FROM r);
SET @c = (SELECT COUNT(*) FROM information_schema.tables WHERE table_schema = DATABASE());
SET @d = (SELECT MAX(total) FROM totals), @e = 7 IN (SELECT n FROM account), @f = (SELECT 1 FROM DUAL);
SET @g = (SELECT SUM(n) OVER w FROM account WINDOW w AS (ORDER BY id) ORDER BY id LIMIT 2, 1);
SET @h = (SELECT SUM(x) FROM JSON_TABLE('[1, 2]', '$[*]' COLUMNS (x INT PATH '$')) AS j JOIN account AS a ON a.id = x JOIN made USING (id));
SET @i = EXISTS (SELECT 1 FROM account a WHERE n > (SELECT AVG(n) FROM made WHERE id <> a.id));
START TRANSACTION READ ONLY;
SET @j = (SELECT SUM(n) FROM account);
COMMIT;
SELECT CAST(CONCAT_WS(',', @a, @b, @c, @d, @e, @f, @g, @h, @i, @j) AS CHAR(99)) AS found;

-- A function may set a variable wherever it is called.
CREATE FUNCTION hour_east(n INT) RETURNS INT DETERMINISTIC BEGIN DECLARE zone VARCHAR(9) DEFAULT @@time_zone; SET time_zone = '+03:00'; SET n = HOUR(FROM_UNIXTIME(n * 3600)); SET time_zone = zone; RETURN n; END;
SELECT MAX(hour_east(id)) AS latest FROM account WHERE hour_east(id) > 5;
UPDATE account SET n = hour_east(id) WHERE hour_east(id) > 5;
SELECT * FROM account ORDER BY hour_east(id) DESC;

-- A quotient is rounded once, by its variable.
CREATE PROCEDURE divides() BEGIN DECLARE whole INT; SELECT SUM(id) / 11 INTO @a FROM account FOR UPDATE; SELECT id / 3 INTO @b FROM account WHERE id = 1; SET whole = 4999999 / 10000000; SET @c = whole; END;
CALL divides();
SELECT CAST(CONCAT_WS(',', @a, @b, @c) AS CHAR(99)) AS found;

-- A trigger may quote the name of its row.
CREATE TRIGGER moving BEFORE INSERT ON log FOR EACH ROW SET `NEW`.`id` = `NEW`.`id` + 100;
INSERT INTO log VALUES (1), (2), (3), (4);
SELECT * FROM log WHERE id = 101;
SELECT * FROM log WHERE id = 102;
SELECT * FROM log WHERE id = 103;

-- Strict mode applies to a DELETE that runs row by row.
CREATE TRIGGER deleting AFTER DELETE ON account FOR EACH ROW SET @deleted = OLD.id;
DELETE FROM account WHERE id = 1 AND name = 0;
SELECT * FROM account ORDER BY id;
DROP DATABASE program_context;
