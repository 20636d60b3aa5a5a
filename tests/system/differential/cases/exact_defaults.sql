-- Defaults that information_schema does not print exactly, in rows that the proxy computes.
#!origins
SET NAMES utf8mb4;
SET time_zone = '+03:00';
CREATE TABLE xd (id INT NOT NULL PRIMARY KEY, n INT NOT NULL DEFAULT 4, vb VARBINARY(9) DEFAULT x'0080275c0a', fb BINARY(3) NOT NULL DEFAULT 'a', emoji VARCHAR(9) CHARACTER SET utf8mb4 DEFAULT 'a😀', jp VARCHAR(9) CHARACTER SET cp932 DEFAULT x'8790', l1 VARCHAR(9) CHARACTER SET latin1 DEFAULT 'é?', e ENUM('a', 'b😀', '😎') CHARACTER SET utf8mb4 DEFAULT '😎', f FLOAT DEFAULT 1.2345678, ts TIMESTAMP NULL DEFAULT '2020-01-01 01:00:00', called VARCHAR(20) DEFAULT 'uuid()', slash VARCHAR(9) DEFAULT 'a\\b''c', more INT DEFAULT (n + 11), bits BIT(3) DEFAULT b'101') /*!999999 SHARD BY HASH (id) */;
CREATE TABLE xd_log (id INT NOT NULL, what CHAR(1) NOT NULL, seen TEXT, PRIMARY KEY (id, what)) /*!999999 SHARD BY HASH (what) */;
CREATE TRIGGER xd_in BEFORE INSERT ON xd FOR EACH ROW INSERT INTO xd_log VALUES (NEW.id, 'i', CONCAT_WS(' ', HEX(NEW.vb), HEX(NEW.fb), HEX(NEW.emoji), HEX(NEW.jp), HEX(NEW.l1), HEX(NEW.e), NEW.f + 0e0, UNIX_TIMESTAMP(NEW.ts), NEW.called, HEX(NEW.slash), NEW.more, NEW.bits + 0));
CREATE TRIGGER xd_up BEFORE UPDATE ON xd FOR EACH ROW INSERT INTO xd_log VALUES (NEW.id, 'u', CONCAT_WS(' ', HEX(NEW.vb), HEX(NEW.fb), HEX(NEW.emoji), HEX(NEW.jp), HEX(NEW.l1), HEX(NEW.e), NEW.f + 0e0, UNIX_TIMESTAMP(NEW.ts), NEW.called, HEX(NEW.slash), NEW.more, NEW.bits + 0));
SET time_zone = '-05:00';
INSERT INTO xd (id) VALUES (1), (2);
-- With a trigger, MySQL computes an omitted `more` from the default of `n`, against its manual.
INSERT INTO xd (id, n, vb, emoji, f, more) VALUES (3, 5, DEFAULT, DEFAULT, DEFAULT, DEFAULT);
INSERT INTO xd VALUES (4, 1, '', '', '', '', '', 'a', 0, NULL, '', '', 0, 0);
UPDATE xd SET vb = DEFAULT, fb = DEFAULT, emoji = DEFAULT, jp = DEFAULT, l1 = DEFAULT, e = DEFAULT, f = DEFAULT, ts = DEFAULT, called = DEFAULT, slash = DEFAULT, more = DEFAULT, bits = DEFAULT WHERE id = 4;
LOCK TABLES xd WRITE;
INSERT INTO xd (id) VALUES (5);
UNLOCK TABLES;
SELECT id, HEX(vb), HEX(fb), HEX(emoji), HEX(jp), HEX(l1), e + 0, f + 0e0, UNIX_TIMESTAMP(ts), called, HEX(slash), more, bits + 0 FROM xd ORDER BY id;
SELECT * FROM xd_log ORDER BY id, what;
CREATE TABLE xd_key (k VARBINARY(4) NOT NULL DEFAULT x'80', n INT, KEY (k)) /*!999999 SHARD BY HASH (k) */;
#! refused
INSERT INTO xd_key (n) VALUES (1);
CREATE TABLE xd_time (k TIMESTAMP NOT NULL DEFAULT '2020-01-01 01:00:00', n INT, KEY (k)) /*!999999 SHARD BY HASH (k) */;
SET time_zone = '+07:00';
INSERT INTO xd_time (n) VALUES (1);
SET time_zone = '+08:00';
INSERT INTO xd_time (n) VALUES (2);
SET time_zone = '+00:00';
INSERT INTO xd_time (n) VALUES (3);
SET time_zone = '-02:00';
INSERT INTO xd_time (n) VALUES (4);
SET time_zone = '+07:00';
INSERT INTO xd_time (n) VALUES (5);
SELECT SUM(n) FROM xd_time WHERE k = '2020-01-01 13:00:00';
DROP TABLE xd, xd_log, xd_key, xd_time;
