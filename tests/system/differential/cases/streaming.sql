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
