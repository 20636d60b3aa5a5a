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
SELECT a.id, DEFAULT(a.f) + 0e0 FROM xd a JOIN xd_log b ON a.id = b.id AND b.what = 'i' ORDER BY a.id;
CREATE TABLE xd_members (id INT NOT NULL PRIMARY KEY, slash VARCHAR(5) CHARACTER SET sjis DEFAULT x'5c', e ENUM('a', 'b😀', 'c\\d') CHARACTER SET utf8mb4, s SET('a', 'b😀', 'c\\d') CHARACTER SET utf8mb4 /*M! , b ENUM(x'ff', x'41fe') CHARACTER SET binary DEFAULT x'41fe', u UUID DEFAULT '11223344-5566-1788-99aa-bbccddeeff00', i INET6 DEFAULT '::1' */) /*!999999 SHARD BY HASH (id) */;
CREATE TRIGGER xd_members_in BEFORE INSERT ON xd_members FOR EACH ROW INSERT INTO xd_log VALUES (NEW.id, 'm', CONCAT_WS(' ', HEX(NEW.slash), HEX(NEW.e), HEX(NEW.s) /*M! , HEX(NEW.b), HEX(NEW.u), NEW.u, HEX(CAST(NEW.u AS BINARY)), HEX(NEW.i), NEW.i */));
INSERT INTO xd_members (id, e, s /*M! , b */) VALUES (1, 2, 6 /*M! , 1 */), (2, 1 + 2, 0 /*M! , DEFAULT */);
SELECT id, HEX(slash), e + 0, s + 0 FROM xd_members ORDER BY id;
SELECT * FROM xd_log WHERE what = 'm' ORDER BY id;
CREATE TABLE xd_words (id INT NOT NULL PRIMARY KEY, a VARCHAR(9) DEFAULT (NULL), b VARCHAR(9) DEFAULT 'NULL', c VARCHAR(9) DEFAULT (TRUE), d VARCHAR(9) DEFAULT (1e2), e BLOB DEFAULT (0xff00fe), f INT DEFAULT (0x10), g INT DEFAULT -1, h VARCHAR(3) CHARACTER SET ujis DEFAULT x'8fa2b7', i DATE DEFAULT '2020-01-01', j INT(6) ZEROFILL DEFAULT 42, k BIT(16) DEFAULT 258, l YEAR DEFAULT 0, m VARCHAR(9) DEFAULT (CONCAT('xE9', 'a')), o VARCHAR(9) CHARACTER SET utf8mb4 /*M! DEFAULT (CONCAT('a', _utf8mb4'é')) */) /*!999999 SHARD BY HASH (id) */;
CREATE TRIGGER xd_words_in BEFORE INSERT ON xd_words FOR EACH ROW INSERT INTO xd_log VALUES (NEW.id, 'w', CONCAT_WS(' ', QUOTE(NEW.a), QUOTE(NEW.b), NEW.c, NEW.d, HEX(NEW.e), NEW.f, NEW.g, HEX(NEW.h), NEW.i, HEX(CAST(NEW.j AS BINARY)), HEX(CAST(NEW.k AS BINARY)), HEX(CAST(NEW.l AS BINARY)), NEW.m, HEX(NEW.o)));
INSERT INTO xd_words (id) VALUES (1), (2);
SELECT id, a, b, c, d, HEX(e), f, g, HEX(h), i, m, HEX(o) FROM xd_words ORDER BY id;
SELECT * FROM xd_log WHERE what = 'w' ORDER BY id;
-- Members that equal each other.
SET sql_mode = '';
CREATE TABLE xd_equal (id INT PRIMARY KEY, u INT, n INT, e ENUM('a', 'A'), UNIQUE (u)) /*!999999 SHARD BY HASH (id) */;
INSERT INTO xd_equal VALUES (1, 1, 0, 2), (2, 2, 0, 1), (3, 3, 0, 0);
UPDATE xd_equal a JOIN xd_equal b ON a.id = b.u SET a.u = a.u + 10;
CREATE TRIGGER xd_equal_up AFTER UPDATE ON xd_equal FOR EACH ROW INSERT INTO xd_log VALUES (NEW.id, 'e', NEW.u);
INSERT IGNORE INTO xd_equal (id, u) VALUES (1, 7), (3, 8);
SELECT id, u + 0, e + 0 FROM xd_equal ORDER BY id;
DROP TABLE xd_equal;
SET sql_mode = DEFAULT;
-- Binary strings in a view.
SET NAMES binary;
CREATE VIEW xd_binary AS SELECT HEX('é') AS h, HEX(CONCAT('😀', 1)) AS j;
SET NAMES utf8mb4;
SELECT CAST(h AS CHAR), CAST(j AS CHAR) FROM xd_binary;
DROP VIEW xd_binary;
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
DROP TABLE xd, xd_members, xd_words, xd_log, xd_key, xd_time;
