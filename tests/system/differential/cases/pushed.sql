-- Procedures whose statements all go to one shard. Each runs without a guard and then with one.
#! origins
CREATE DATABASE pushed;
USE pushed;
CREATE TABLE purse (id INT NOT NULL PRIMARY KEY, balance DECIMAL(5,2) NOT NULL) /*!999999 SHARD BY HASH (id) */;
CREATE TABLE line (purse INT NOT NULL, n INT NOT NULL, text VARCHAR(20), PRIMARY KEY (purse, n)) /*!999999 SHARD BY HASH (purse) COLOCATE WITH purse */;
INSERT INTO purse VALUES (1, 100);
INSERT INTO purse VALUES (3, 100);
CREATE PROCEDURE pay(k INT, amount DECIMAL(9,2), note VARCHAR(20), OUT rest DECIMAL(9,2)) BEGIN DECLARE last INT; DECLARE EXIT HANDLER FOR SQLEXCEPTION BEGIN ROLLBACK; RESIGNAL; END; START TRANSACTION; SELECT COUNT(*) INTO last FROM line WHERE purse = k; INSERT INTO line VALUES (k, last + 1, note); SELECT balance - amount INTO rest FROM purse WHERE id = k FOR UPDATE; IF rest < 0 THEN SIGNAL SQLSTATE '45000' SET MESSAGE_TEXT = note, MYSQL_ERRNO = 5001; END IF; UPDATE purse SET balance = rest WHERE id = k; COMMIT; END;
CREATE PROCEDURE unhandled(k INT, amount INT) BEGIN START TRANSACTION; UPDATE line SET text = 'touched' WHERE purse = k AND n = 1; UPDATE purse SET balance = balance + amount WHERE id = k; COMMIT; END;
CREATE PROCEDURE twice(k INT, amount INT) BEGIN UPDATE purse SET balance = balance + amount WHERE id = k; UPDATE purse SET balance = balance + amount WHERE id = k; END;
CREATE PROCEDURE opens(k INT) BEGIN START TRANSACTION; UPDATE purse SET balance = 0 WHERE id = k; END;
CREATE PROCEDURE shows(k INT) BEGIN SELECT * FROM purse WHERE id = k; SELECT n, text FROM line WHERE purse = k ORDER BY n; END;
CREATE PROCEDURE counts(k INT, INOUT total INT) BEGIN DECLARE i INT DEFAULT 0; WHILE i < 3 DO SET total = total + (SELECT COUNT(*) FROM line WHERE purse = k), i = i + 1; END WHILE; END;
CREATE PROCEDURE strays(k INT) BEGIN SET k = k + 2; SELECT balance FROM purse WHERE id = k; END;
CALL pay(1, 10.5, 'it''s; é', @rest);
SELECT @rest;
#! error 5001
CALL pay(1, 500, 'too much', @rest);
CALL shows(1);
CALL twice(1, 1);
#! error 1264
CALL twice(3, 500);
#! error 1264
CALL unhandled(1, 5000);
SELECT text FROM line WHERE purse = 1 AND n = 1;
ROLLBACK;
CALL opens(1);
ROLLBACK;
CALL shows(1);
CALL shows(3);
-- This transaction raises the guard.
CALL opens(1);
UPDATE purse SET balance = 100 WHERE id = 3;
COMMIT;
CALL twice(1, 50);
CALL pay(1, 10.5, 'again', @rest);
SELECT @rest;
#! error 5001
CALL pay(1, 500, 'too much', @rest);
#! error 1264
CALL unhandled(1, 5000);
SELECT text FROM line WHERE purse = 1 AND n = 1;
ROLLBACK;
CALL unhandled(1, 5);
ROLLBACK;
BEGIN;
CALL twice(1, 2);
#! error 1264
CALL twice(3, 500);
COMMIT;
BEGIN;
CALL twice(1, 2);
ROLLBACK;
SET @total = 0;
CALL counts(1, @total);
CALL counts(1, @total);
SELECT @total;
#! loose
CALL strays(1);
CALL shows(1);
CALL shows(3);
DROP PROCEDURE shows;
CREATE PROCEDURE shows(k INT) SELECT balance AS replaced FROM purse WHERE id = k;
CALL shows(1);
DROP DATABASE pushed;
