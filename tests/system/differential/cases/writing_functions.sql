-- Writes whose expressions call a stored function that writes.
#! loosely
CREATE DATABASE writing_functions;
USE writing_functions;
CREATE TABLE account (id INT PRIMARY KEY, balance INT) /*!999999 SHARD BY HASH (id) */;
CREATE TABLE counter (id INT PRIMARY KEY, n INT, seen VARCHAR(40), ratio FLOAT, at DATETIME(6)) /*!999999 SHARD BY HASH (id) */;
CREATE TABLE posting (id INT PRIMARY KEY, account INT, amount INT, FOREIGN KEY (account) REFERENCES account (id)) /*!999999 SHARD BY HASH (id) */;
CREATE TRIGGER posted AFTER INSERT ON posting FOR EACH ROW UPDATE account SET balance = balance + NEW.amount WHERE id = NEW.account;
CREATE FUNCTION next_number() RETURNS INT DETERMINISTIC BEGIN UPDATE counter SET n = n + 1, at = NOW(6); RETURN (SELECT n FROM counter); END;
CREATE FUNCTION counted(v INT) RETURNS INT DETERMINISTIC BEGIN DO next_number(); RETURN v; END;
CREATE FUNCTION noted(v VARCHAR(40)) RETURNS VARCHAR(40) DETERMINISTIC BEGIN UPDATE counter SET seen = v; RETURN v; END;
CREATE FUNCTION same_float(v FLOAT) RETURNS FLOAT DETERMINISTIC BEGIN UPDATE counter SET ratio = v; RETURN v; END;
CREATE FUNCTION same_bits(v BIT(8)) RETURNS BIT(8) DETERMINISTIC BEGIN DO next_number(); RETURN v; END;
CREATE FUNCTION balance_of(wanted INT) RETURNS INT READS SQL DATA RETURN (SELECT balance FROM account WHERE id = wanted);
INSERT INTO account VALUES (1, 100);
INSERT INTO counter (id, n) VALUES (1, 100);

-- A write through a view has the triggers and foreign keys of its table.
CREATE VIEW postings AS SELECT * FROM posting;
INSERT INTO postings VALUES (next_number(), 1, 5), (next_number(), 1, 5);
#! error 1452
INSERT INTO postings VALUES (next_number(), 99, 5), (next_number(), 99, 5);
#! error 1452
INSERT INTO postings SELECT next_number(), 98, 5;
REPLACE INTO postings SELECT 101, 1, counted(7);
SELECT * FROM posting JOIN account ON account.id = account ORDER BY posting.id;

-- All rows, their defaults and their functions have the time of the statement.
CREATE TABLE stamped (id INT PRIMARY KEY, n INT, at DATETIME(6), changed DATETIME(6) DEFAULT NOW(6) ON UPDATE NOW(6), parent INT, FOREIGN KEY (parent) REFERENCES stamped (id)) /*!999999 SHARD BY HASH (id) */;
INSERT INTO stamped (id, n, at) VALUES (1, next_number(), NOW(6)), (2, next_number(), NOW(6)), (3, next_number(), NOW(6));
SELECT COUNT(DISTINCT at), SUM(at = changed), SUM(at = (SELECT at FROM counter)) FROM stamped;
UPDATE stamped SET n = next_number(), at = NOW(6);
SELECT COUNT(DISTINCT at), SUM(at = changed), SUM(at = (SELECT at FROM counter)) FROM stamped;
UPDATE stamped SET id = id + 10, at = NOW(6);
SELECT COUNT(DISTINCT at), SUM(at = changed) FROM stamped;
INSERT INTO stamped (id, n, at) VALUES (4, next_number(), NOW(6));
SELECT at = changed, at = (SELECT at FROM counter) FROM stamped WHERE id = 4;

-- Columns and results keep their types.
CREATE TABLE typed (id INT PRIMARY KEY, number INT(8) ZEROFILL, year YEAR, level ENUM('9', '5'), ratio FLOAT, flags BIT(8), text VARCHAR(40), n INT) /*!999999 SHARD BY HASH (id) */;
INSERT INTO typed VALUES (1, 7, 0, '5', 1.2345678, 49, NULL, NULL), (2, 8, 2020, '9', 16777216, 200, NULL, NULL), (3, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
UPDATE typed SET text = CONCAT(number, '-', year, '-', LEFT(number, counted(3))), n = level + counted(level) * 10;
UPDATE typed SET ratio = same_float(ratio), flags = same_bits(flags);
SELECT id, text, n, ratio * 1e0, flags + 0 FROM typed ORDER BY id;
UPDATE typed SET text = noted(number), n = IF(level = 2, counted(100), 0);
INSERT INTO typed (id, text) SELECT id + 10, CONCAT(number, '😀', noted('😀')) FROM typed;
SELECT id, text, n FROM typed ORDER BY id;
SELECT same_float(ratio) FROM typed WHERE id = 1;
SELECT ratio * 1e0 FROM counter;

-- A query may be in parentheses, and HAVING without groups is checked in each row's turn.
INSERT INTO stamped (id, n) (SELECT id + 100, counted(id) FROM typed ORDER BY id);
SELECT id, n FROM stamped WHERE id > 100 ORDER BY id;
INSERT INTO posting SELECT id + 200, 1, -balance_of(1 + 0 * id) DIV 2 AS half FROM typed WHERE id > 1 HAVING half < -20 ORDER BY id;
SELECT * FROM posting JOIN account ON account.id = account ORDER BY posting.id;

-- A handler sees that the statement has failed.
CREATE PROCEDURE failing() BEGIN DECLARE CONTINUE HANDLER FOR SQLEXCEPTION SET @rows = ROW_COUNT(); DO next_number(); UPDATE counter SET n = 0; INSERT INTO account VALUES (2, 0), (1, 0), (3, 0); END;
CALL failing();
SELECT @rows + 0;
