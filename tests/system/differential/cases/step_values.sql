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
-- MySQL copies a DATE column into an integer as a DATETIME, which the proxy does not.
#! mariadb
INSERT INTO target (id, n, s) SELECT 3, d, 'x' FROM source;
#! mariadb error 1292
INSERT INTO target (id, y, s) SELECT 4, d, 'x' FROM source;
#! mariadb error 1292
INSERT INTO target (id, y) SELECT 5, t FROM source;
#! mariadb error 1406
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
#! mariadb
INSERT INTO target (id, y, b, s) SELECT 20, d, d, 'x' FROM source WHERE id = 2;
SET sql_mode = DEFAULT;
SELECT * FROM amount ORDER BY id;
SELECT y, b + 0 FROM target WHERE id = 20;

-- A handler catches the note for a rounded DECIMAL.
CREATE PROCEDURE rounding(OUT notes INT) BEGIN DECLARE v DECIMAL(6,2); DECLARE CONTINUE HANDLER FOR SQLWARNING SET notes = notes + 1; SET notes = 0; INSERT INTO amount (id, n) VALUES (60, 1.234); SET v = 1.230; SET notes = notes * 10; SET v = v / 7; SELECT n * 0.111 INTO v FROM amount WHERE id = 60; DROP TEMPORARY TABLE IF EXISTS absent; END;
CALL rounding(@notes);
SELECT @notes;

-- A BEFORE trigger sees and repairs a row before NOT NULL and CHECK apply to it.
CREATE TABLE raw (id INT PRIMARY KEY, v INT) /*!999999 SHARD BY HASH (id) */;
INSERT INTO raw VALUES (1, NULL), (2, 7), (3, -1);
CREATE TABLE repaired (id INT PRIMARY KEY, v INT NOT NULL, w INT, CHECK (v >= 0)) /*!999999 SHARD BY HASH (id) */;
CREATE TRIGGER repair_new BEFORE INSERT ON repaired FOR EACH ROW SET NEW.v = ABS(IFNULL(NEW.v, 5));
CREATE TRIGGER repair_old BEFORE UPDATE ON repaired FOR EACH ROW SET NEW.v = IFNULL(NEW.v, OLD.v);
INSERT INTO repaired (id, v) SELECT id + 10, v FROM raw;
UPDATE repaired SET v = NULL, w = id, id = id + 10 WHERE id = 11;
SELECT * FROM repaired ORDER BY id;

-- The first staged write of a table applies ON UPDATE and computed defaults.
CREATE TABLE stamped (id INT PRIMARY KEY, code VARCHAR(9) UNIQUE, v INT, changed DATETIME DEFAULT '2020-01-01' ON UPDATE CURRENT_TIMESTAMP, created DATETIME DEFAULT CURRENT_TIMESTAMP, CHECK (v >= 0)) /*!999999 SHARD BY HASH (id) */;
INSERT INTO stamped (id, code, v) VALUES (1, 'a', 1);
INSERT IGNORE INTO stamped (id, v) VALUES (1, 5), (2, 5) ON DUPLICATE KEY UPDATE v = VALUES(v);
SELECT id, v, changed > '2020-01-01', created IS NULL FROM stamped ORDER BY id;

-- A truncated value does not hide a failed check.
CREATE TABLE checked (id INT PRIMARY KEY, raw INT, memo VARCHAR(3), v INT, CHECK (v >= 0), FOREIGN KEY (raw) REFERENCES raw (id)) /*!999999 SHARD BY HASH (id) */;
INSERT INTO checked VALUES (1, 1, '', 100), (2, 1, '', 100);
INSERT IGNORE INTO checked SELECT id, 9, 'too long', -7 FROM raw ON DUPLICATE KEY UPDATE checked.v = checked.v + VALUES(v);
SELECT id, v FROM checked ORDER BY id;
