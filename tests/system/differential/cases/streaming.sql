-- Writes whose functions and variables see what their earlier rows have changed.
#! loosely
CREATE DATABASE streaming;
USE streaming;
CREATE TABLE account (id INT PRIMARY KEY, balance INT) /*!999999 SHARD BY HASH (id) */;
CREATE TABLE source (id INT PRIMARY KEY, amount INT, kind ENUM('low', 'high'), name VARCHAR(5)) /*!999999 SHARD BY HASH (id) */;
CREATE TABLE posting (id INT PRIMARY KEY, amount INT, seen VARCHAR(20)) /*!999999 SHARD BY HASH (id) */;
INSERT INTO account VALUES (1, 100);
INSERT INTO source VALUES (1, -60, 'low', 'a'), (2, -60, 'high', 'B'), (3, -30, 'high', 'c'), (4, -5, NULL, NULL);
CREATE FUNCTION balance() RETURNS INT READS SQL DATA RETURN (SELECT balance FROM account WHERE id = 1);
CREATE FUNCTION constant_balance() RETURNS INT DETERMINISTIC RETURN (SELECT balance FROM account WHERE id = 1);
CREATE FUNCTION balance_plus(n INT) RETURNS INT DETERMINISTIC RETURN balance() + n;
CREATE FUNCTION charge() RETURNS INT DETERMINISTIC BEGIN UPDATE account SET balance = balance - 1; RETURN balance(); END;
CREATE TRIGGER posted BEFORE INSERT ON posting FOR EACH ROW BEGIN UPDATE account SET balance = balance + NEW.amount; SET @balance = @balance + NEW.amount; END;
CREATE TRIGGER changed AFTER UPDATE ON posting FOR EACH ROW BEGIN UPDATE account SET balance = balance + NEW.amount; SET @balance = @balance + NEW.amount; END;
CREATE TRIGGER deleted AFTER DELETE ON posting FOR EACH ROW UPDATE account SET balance = balance + OLD.amount;
CREATE PROCEDURE show_and_reset() BEGIN SELECT id, seen, balance() FROM posting ORDER BY id; DELETE FROM posting; UPDATE account SET balance = 100; SET @balance = 100; END;
CREATE PROCEDURE fill() BEGIN INSERT INTO posting SELECT id, amount, 0 FROM source; UPDATE account SET balance = 100; SET @balance = 100; END;
SET @balance = 100;

-- Each row of an INSERT is evaluated in its turn.
INSERT INTO posting VALUES (1, -5, balance()), (2, -5, @balance), (3, -5, charge());
CALL show_and_reset();
INSERT INTO posting VALUES (1, -5, @balance);
CALL show_and_reset();
INSERT INTO posting SELECT id, amount, CONCAT_WS(' ', balance(), kind, name = 'b') FROM source;
CALL show_and_reset();
INSERT INTO posting SELECT id, amount, charge() FROM source;
CALL show_and_reset();
INSERT INTO posting SELECT id, amount, balance_plus(kind) FROM source WHERE balance() + amount >= 0 AND id BETWEEN 1 AND 9;
CALL show_and_reset();
INSERT INTO posting SELECT id, amount, balance() FROM source WHERE kind = 1 OR balance_plus(amount) >= 0 ORDER BY id DESC;
CALL show_and_reset();
INSERT INTO posting SELECT id, amount, balance() FROM source WHERE balance() + amount >= 0 LIMIT 1, 2;
CALL show_and_reset();
INSERT INTO posting SELECT id, amount, (SELECT COUNT(*) + balance() FROM source WHERE source.id < s.id) FROM source s;
CALL show_and_reset();
INSERT INTO posting SELECT a.id, b.amount, balance() FROM source a JOIN source b USING (id) WHERE balance() + b.amount >= 0;
CALL show_and_reset();
INSERT INTO posting SELECT id, amount, @balance FROM source WHERE @balance + amount >= 0;
CALL show_and_reset();
INSERT INTO posting SELECT id DIV 2, amount, 0 FROM source ORDER BY id ON DUPLICATE KEY UPDATE seen = (SELECT balance() + s.id FROM source s WHERE s.id = source.id);
CALL show_and_reset();

-- Constants are evaluated once. So are all rows, if the query sorts or buffers them.
INSERT INTO posting SELECT id, amount, 0 FROM source WHERE constant_balance() > 50;
CALL show_and_reset();
INSERT INTO posting SELECT id, amount, 0 FROM source WHERE @balance > 50 AND amount >= -@balance;
CALL show_and_reset();
INSERT INTO posting SELECT id, amount, 0 FROM source WHERE balance() + amount >= 0 ORDER BY amount, id;
CALL show_and_reset();
INSERT INTO posting SELECT id, amount, balance() FROM source WHERE NOT EXISTS (SELECT 1 FROM posting p WHERE p.id = source.id);
CALL show_and_reset();
INSERT INTO posting SELECT 1, 1, ROUND(STDDEV(amount) + balance()) FROM source;
CALL show_and_reset();

-- UPDATE and DELETE.
CALL fill();
UPDATE posting SET seen = balance() WHERE balance() + amount >= 0;
CALL show_and_reset();
CALL fill();
UPDATE posting p SET seen = balance() WHERE balance() + p.amount >= 0 LIMIT 2;
CALL show_and_reset();
CALL fill();
UPDATE posting SET seen = balance() WHERE balance() + amount >= 0 ORDER BY amount, id;
CALL show_and_reset();
CALL fill();
UPDATE posting SET seen = balance(), id = id + 10 WHERE balance() + amount >= 0;
CALL show_and_reset();
CALL fill();
UPDATE posting SET seen = balance() + (SELECT id FROM source WHERE source.id = posting.id);
CALL show_and_reset();
CALL fill();
DELETE FROM posting WHERE balance() + amount >= 0;
CALL show_and_reset();
CALL fill();
DELETE FROM posting WHERE balance() + amount >= 0 LIMIT 2;
CALL show_and_reset();

-- Without triggers, a function sees the earlier rows of the table itself.
CREATE TABLE invoice (id INT PRIMARY KEY, number INT) /*!999999 SHARD BY HASH (id) */;
CREATE FUNCTION next_number() RETURNS INT READS SQL DATA RETURN (SELECT IFNULL(MAX(number), 0) + 1 FROM invoice);
INSERT INTO invoice SELECT id, next_number() FROM source;
INSERT INTO invoice VALUES (5, next_number()), (6, next_number()), (5, 0) ON DUPLICATE KEY UPDATE number = next_number();
SELECT * FROM invoice ORDER BY id;
UPDATE invoice SET number = next_number() WHERE next_number() < 11;
DELETE FROM invoice WHERE next_number() > 10;
SELECT * FROM invoice ORDER BY id;

-- A function that writes leaves the other items exact and strict, and a reader beside it sees each call.
CREATE TABLE measured (id INT PRIMARY KEY, size FLOAT, code INT(6) ZEROFILL, parts INT, note JSON, name VARCHAR(5)) /*!999999 SHARD BY HASH (id) */;
CREATE TABLE copied (id INT PRIMARY KEY, size DECIMAL(12,2), seen VARCHAR(40), account INT DEFAULT 1, FOREIGN KEY (account) REFERENCES account (id)) /*!999999 SHARD BY HASH (id) */;
INSERT INTO measured VALUES (1, 12345.67, 42, 4, '{"a": 1}', 'x'), (2, 1234567, 7, 0, '[]', 'y');
INSERT INTO copied (id, size, seen) SELECT charge(), size, CONCAT(code, '-', balance()) FROM measured;
INSERT INTO copied (id, seen) VALUES (charge(), balance()), (charge(), balance());
#! error 1365
INSERT INTO copied (id, size) SELECT charge(), 100 / parts FROM measured;
INSERT INTO copied (id, size) SELECT id, 100 / parts FROM measured WHERE parts * (balance() + next_number()) > 0;
SELECT * FROM copied ORDER BY id;

-- A function may read through a procedure, and RETURNING follows the triggers.
CREATE PROCEDURE read_balance(OUT n INT) SELECT balance INTO n FROM account WHERE id = 1;
CREATE FUNCTION called_balance() RETURNS INT READS SQL DATA BEGIN DECLARE n INT; CALL read_balance(n); RETURN n; END;
INSERT INTO posting VALUES (1, -60, called_balance()), (2, -30, called_balance());
CREATE TRIGGER copying AFTER INSERT ON copied FOR EACH ROW UPDATE account SET balance = balance - 1;
#! mariadb
INSERT INTO copied (id) VALUES (2) RETURNING id, balance() AS seen;
INSERT INTO posting SELECT id + 10, 1 DIV parts, 0 FROM measured WHERE parts * balance() > 0;

-- One clause assigns a variable for the next.
SET @fee = 0;
INSERT INTO posting SELECT id, @fee := parts + 1, 0 FROM measured ON DUPLICATE KEY UPDATE seen = @fee;
SELECT * FROM posting ORDER BY id;
#! mariadb
UPDATE posting SET seen = @fee WHERE (@fee := amount * 2) < 0;
CALL show_and_reset();

-- A DELETE that sorts finds all its rows first.
CREATE TABLE node (id INT PRIMARY KEY, parent INT, FOREIGN KEY (parent) REFERENCES node (id)) /*!999999 SHARD BY HASH (id) */;
CREATE FUNCTION children(n INT) RETURNS INT READS SQL DATA RETURN (SELECT COUNT(*) FROM node WHERE parent = n);
INSERT INTO node VALUES (1, NULL), (2, 1), (3, 2), (4, 3), (5, 1);
#! mariadb
DELETE FROM node WHERE children(id) = 0 ORDER BY id DESC;
SELECT * FROM node ORDER BY id;

-- Strict mode applies to the arguments of a function that writes.
CREATE FUNCTION booked(n INT) RETURNS INT DETERMINISTIC BEGIN DO charge(); RETURN n; END;
#! error 1365
INSERT INTO node VALUES (11, booked(1 / 0)), (12, NULL);

-- A function that reads sees the calls before it, and not those after it.
UPDATE account SET balance = 100;
UPDATE source SET amount = balance() * 1000 + charge() + balance() * 1000000 WHERE id = 1;
SELECT amount FROM source WHERE id = 1;
SELECT balance(), charge(), balance() + charge() FROM source WHERE id < 3;
SELECT balance() * 1000 + charge();

-- A DELETE tests each row in its turn, after the referential actions of the earlier ones.
CREATE TABLE employee (id INT PRIMARY KEY, name CHAR(1), boss INT, FOREIGN KEY (boss) REFERENCES employee (id) ON DELETE SET NULL) /*!999999 SHARD BY HASH (id) */;
INSERT INTO employee (id, boss) VALUES (1, NULL), (2, 1), (3, 2), (4, 3), (5, 4), (6, 5);
DELETE FROM employee WHERE boss + 0 IN (1, 2);
DELETE FROM employee WHERE boss + 0 > 2 LIMIT 2;
SELECT id, boss FROM employee ORDER BY id;

-- Subqueries in VALUES read their own table before the first row is written.
#! mariadb
INSERT INTO posting VALUES ((SELECT IFNULL(MAX(id), 0) + 1 FROM posting p), 1, 0), ((SELECT IFNULL(MAX(id), 0) + 2 FROM posting p), 1, 0);
SELECT id FROM posting ORDER BY id;
