-- Values that the proxy computes for a write's steps, and then stores.
#! loosely
CREATE DATABASE step_values;
USE step_values;
CREATE TABLE log (id INT, note TEXT) /*!999999 SHARD BY HASH (id) */;
CREATE TABLE source (id INT PRIMARY KEY, e ENUM('5', '1'), t TIME, d DATE, s VARCHAR(20), zero INT) /*!999999 SHARD BY HASH (id) */;
INSERT INTO source VALUES (1, '1', '22:13:20', '2024-02-29', 'abc', 0);
CREATE TABLE target (id INT PRIMARY KEY, y YEAR, b BIT(64), n BIGINT, s VARCHAR(30)) /*!999999 SHARD BY HASH (id) */;
CREATE TRIGGER logging BEFORE INSERT ON target FOR EACH ROW INSERT INTO log VALUES (NEW.id + 5, CONCAT_WS('|', NEW.y, NEW.n, NEW.s, NEW.s = JSON_UNQUOTE('"AB"'), COERCIBILITY(NEW.s)));

INSERT INTO target (id, y, s) SELECT 1, e, 'ab' FROM source;
INSERT INTO target (id, y, s) VALUES (2, 0x31, 'x');
INSERT INTO target (id, n, s) SELECT 3, d, 'x' FROM source;
#! error 1292
INSERT INTO target (id, y, s) SELECT 4, d, 'x' FROM source;
#! mariadb error 1292
INSERT INTO target (id, y) SELECT 5, t FROM source;
#! error 1406
INSERT INTO target (id, b, s) SELECT 6, d, 'x' FROM source;
SET timestamp = 1700000000.654321;
INSERT INTO target (id, s) VALUES (7, UNIX_TIMESTAMP(NOW(3)));
SET timestamp = DEFAULT;
-- MariaDB lets a CAST cut a string, but not a number.
INSERT INTO target (id, s) SELECT 8, CAST(s AS CHAR(2)) FROM source;
#! error 1292
INSERT INTO target (id, s) SELECT 9, CAST(zero + 12345 AS CHAR(2)) FROM source;
SELECT id, y, b + 0, n, s FROM target ORDER BY id;
SELECT * FROM log ORDER BY id;

-- IGNORE applies to the expressions too.
CREATE TABLE code (name VARCHAR(8) CHARACTER SET utf8mb3 PRIMARY KEY) /*!999999 SHARD BY HASH (name) */;
CREATE TABLE coded (id INT PRIMARY KEY, code VARCHAR(8) CHARACTER SET utf8mb3, s VARCHAR(30), FOREIGN KEY (code) REFERENCES code (name)) /*!999999 SHARD BY HASH (id) */;
INSERT INTO code VALUES ('e');
INSERT IGNORE INTO coded SELECT id, NULL, 1 / zero FROM source;
INSERT IGNORE INTO coded VALUES (2, 'e', 'x'), (3, 'a😀', 'x');
UPDATE IGNORE coded JOIN source ON coded.id = 2 SET code = NULL, coded.s = 1 / zero;
#! error 1365
INSERT INTO coded SELECT 4, NULL, 1 / zero FROM source;
SET sql_mode = '';
#! error 1452
INSERT INTO coded VALUES (5, 'a😀', 'x');
SET sql_mode = DEFAULT;
SELECT * FROM coded ORDER BY id;

#! mariadb
CREATE TABLE defaulted (id INT PRIMARY KEY, a INT, b VARCHAR(9) DEFAULT 'none', c INT DEFAULT (1 + 2)) /*!999999 SHARD BY HASH (id) */;
#! mariadb
CREATE TRIGGER resetting BEFORE INSERT ON defaulted FOR EACH ROW BEGIN SET NEW.a = DEFAULT, NEW.b = DEFAULT; SET NEW.c := DEFAULT; INSERT INTO log (id) VALUES (NEW.id + 5); END;
#! mariadb
INSERT INTO defaulted VALUES (1, 1, 'x', 1);
#! mariadb
SELECT * FROM defaulted;

-- An upsert from a query rejects NULL in every mode.
CREATE TABLE amount (id INT PRIMARY KEY, n DECIMAL(6,2), code VARCHAR(8) CHARACTER SET utf8mb3 NOT NULL DEFAULT 'e', FOREIGN KEY (code) REFERENCES code (name)) /*!999999 SHARD BY HASH (id) */;
INSERT INTO source (id, s, zero) VALUES (2, '12,5', 0);
SET sql_mode = '';
INSERT IGNORE INTO amount (id) VALUES (1), (2);
#! error 1048
INSERT INTO amount (id) SELECT id FROM source ON DUPLICATE KEY UPDATE code = NULLIF(s, s);
UPDATE source SET d = '2024-00-00' WHERE id = 2;
INSERT INTO target (id, y, b, s) SELECT 20, d, d, 'x' FROM source WHERE id = 2;
SET sql_mode = DEFAULT;
SELECT * FROM amount ORDER BY id;
SELECT y, b + 0 FROM target WHERE id = 20;

-- A handler catches the note for a rounded DECIMAL.
CREATE PROCEDURE rounding(OUT notes INT) BEGIN DECLARE v DECIMAL(6,2); DECLARE CONTINUE HANDLER FOR SQLWARNING SET notes = notes + 1; SET notes = 0; INSERT INTO amount (id, n) VALUES (60, 1.234); SET v = 1.230; SET notes = notes * 10; SET v = v / 7; SELECT n * 0.111 INTO v FROM amount WHERE id = 60; DROP TEMPORARY TABLE IF EXISTS absent; END;
CALL rounding(@notes);
SELECT @notes;
