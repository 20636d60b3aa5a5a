-- The string variables of programs that the proxy runs have the collation of their declaration or
-- database, and the coercibility of a column.
#! loosely
#! origins
SET NAMES utf8mb4 COLLATE utf8mb4_general_ci;

CREATE DATABASE variables_bin COLLATE utf8mb4_bin;
USE variables_bin;
CREATE TABLE variables_bin.word (ci VARCHAR(9) CHARACTER SET utf8mb4 COLLATE utf8mb4_general_ci NOT NULL, id INT NOT NULL, bin VARCHAR(9) CHARACTER SET utf8mb4 COLLATE utf8mb4_bin, old VARCHAR(9) CHARACTER SET latin1, raw VARBINARY(9), PRIMARY KEY (ci, id)) /*!999999 SHARD BY HASH (ci) */;
INSERT INTO variables_bin.word VALUES ('a', 1, 'a', 'a', x'e9'), ('A', 2, 'A', 'å', x'c3a9'), ('b', 3, 'b', 'b', x'c3a9'), ('ä', 4, 'ä', 'ä', NULL);
CREATE TABLE variables_bin.seen (id INT PRIMARY KEY, v VARBINARY(40)) /*!999999 SHARD BY HASH (id) */;
CREATE PROCEDURE variables_bin.p(p VARCHAR(9), OUT o VARCHAR(9)) BEGIN DECLARE x VARCHAR(9) DEFAULT 'a'; DECLARE l VARCHAR(9) CHARACTER SET latin1 DEFAULT 'ü'; DECLARE c VARCHAR(9) CHARACTER SET utf8mb4 COLLATE utf8mb4_general_ci DEFAULT 'A'; DECLARE b VARBINARY(9) DEFAULT 'A'; DECLARE n INT; DELETE FROM seen; IF x = 'A' THEN INSERT INTO seen VALUES (1, 'equal'); END IF; CASE x WHEN 'A' THEN SET n = 1; ELSE SET n = 2; END CASE; CASE CONCAT(x, 'b') WHEN 'AB' THEN SET n = n + 10; ELSE SET n = n + 20; END CASE; INSERT INTO seen VALUES (2, n), (3, p), (4, LENGTH(p)), (5, MD5(p)), (6, LOCATE('A', x)), (7, COLLATION(x)), (8, x IN ('A', 'B')), (9, x LIKE 'A'), (10, x = b), (11, l = 'y'), (12, c = 'a'), (13, x = 'A' COLLATE utf8mb4_general_ci), (14, l), (15, CONCAT(p, l)); INSERT INTO seen SELECT 20, COUNT(*) FROM word WHERE ci = x; INSERT INTO seen SELECT 21, COUNT(*) FROM word w WHERE w.bin = c; INSERT INTO seen SELECT 22, COUNT(*) FROM word WHERE ci IN (b, 'z'); INSERT INTO seen SELECT 23, COUNT(*) FROM word WHERE raw = p; INSERT INTO seen SELECT 24, COUNT(*) FROM word WHERE ci LIKE CONCAT(x, '%'); INSERT INTO seen SELECT 25, MAX(HEX(CONCAT(ci, p))) FROM word; INSERT INTO seen SELECT 26, COUNT(*) FROM (SELECT ci AS other FROM word) AS d WHERE other = x; SELECT COUNT(*) INTO n FROM word WHERE old = c; INSERT INTO seen VALUES (27, n); SET @kept = x; SET o = x; END;
CALL variables_bin.p('é', @out);
SELECT id, HEX(v) FROM variables_bin.seen ORDER BY id;
SELECT COLLATION(@kept), COLLATION(@out);
CREATE TRIGGER variables_bin.counting BEFORE INSERT ON variables_bin.word FOR EACH ROW BEGIN DECLARE x VARCHAR(9) DEFAULT 'a'; INSERT INTO seen SELECT 30, COUNT(*) FROM seen WHERE v = NEW.old; INSERT INTO seen VALUES (31, x = 'A'), (32, NEW.ci = NEW.bin), (33, CONCAT(NEW.old, NEW.ci)), (34, NEW.old); END;
INSERT INTO variables_bin.word VALUES ('q', 5, 'Q', 'é', NULL);
SELECT id, HEX(v) FROM variables_bin.seen WHERE id >= 30 ORDER BY id;

CREATE DATABASE variables_latin1 CHARACTER SET latin1;
USE variables_latin1;
CREATE TABLE variables_latin1.word (ci VARCHAR(9) CHARACTER SET utf8mb4 COLLATE utf8mb4_general_ci NOT NULL, id INT NOT NULL, bin VARCHAR(9) CHARACTER SET utf8mb4 COLLATE utf8mb4_bin, old VARCHAR(9) CHARACTER SET latin1, raw VARBINARY(9), PRIMARY KEY (ci, id)) /*!999999 SHARD BY HASH (ci) */;
INSERT INTO variables_latin1.word VALUES ('a', 1, 'a', 'a', x'e9'), ('A', 2, 'A', 'å', x'c3a9'), ('b', 3, 'b', 'b', x'c3a9'), ('ä', 4, 'ä', 'ä', NULL);
CREATE TABLE variables_latin1.seen (id INT PRIMARY KEY, v VARBINARY(40)) /*!999999 SHARD BY HASH (id) */;
CREATE PROCEDURE variables_latin1.p(p VARCHAR(9), OUT o VARCHAR(9)) BEGIN DECLARE x VARCHAR(9) DEFAULT 'a'; DECLARE l VARCHAR(9) CHARACTER SET latin1 DEFAULT 'ü'; DECLARE c VARCHAR(9) CHARACTER SET utf8mb4 COLLATE utf8mb4_general_ci DEFAULT 'A'; DECLARE b VARBINARY(9) DEFAULT 'A'; DECLARE n INT; DELETE FROM seen; IF x = 'A' THEN INSERT INTO seen VALUES (1, 'equal'); END IF; CASE x WHEN 'A' THEN SET n = 1; ELSE SET n = 2; END CASE; CASE CONCAT(x, 'b') WHEN 'AB' THEN SET n = n + 10; ELSE SET n = n + 20; END CASE; INSERT INTO seen VALUES (2, n), (3, p), (4, LENGTH(p)), (5, MD5(p)), (6, LOCATE('A', x)), (7, COLLATION(x)), (8, x IN ('A', 'B')), (9, x LIKE 'A'), (10, x = b), (11, l = 'y'), (12, c = 'a'), (13, x = 'A' COLLATE utf8mb4_general_ci), (14, l), (15, CONCAT(p, l)); INSERT INTO seen SELECT 20, COUNT(*) FROM word WHERE ci = x; INSERT INTO seen SELECT 21, COUNT(*) FROM word w WHERE w.bin = c; INSERT INTO seen SELECT 22, COUNT(*) FROM word WHERE ci IN (b, 'z'); INSERT INTO seen SELECT 23, COUNT(*) FROM word WHERE raw = p; INSERT INTO seen SELECT 24, COUNT(*) FROM word WHERE ci LIKE CONCAT(x, '%'); INSERT INTO seen SELECT 25, MAX(HEX(CONCAT(ci, p))) FROM word; INSERT INTO seen SELECT 26, COUNT(*) FROM (SELECT ci AS other FROM word) AS d WHERE other = x; SELECT COUNT(*) INTO n FROM word WHERE old = c; INSERT INTO seen VALUES (27, n); SET @kept = x; SET o = x; END;
CALL variables_latin1.p('é', @out);
SELECT id, HEX(v) FROM variables_latin1.seen ORDER BY id;
SELECT COLLATION(@kept), COLLATION(@out);
CREATE TRIGGER variables_latin1.counting BEFORE INSERT ON variables_latin1.word FOR EACH ROW BEGIN DECLARE x VARCHAR(9) DEFAULT 'a'; INSERT INTO seen SELECT 30, COUNT(*) FROM seen WHERE v = NEW.old; INSERT INTO seen VALUES (31, x = 'A'), (32, NEW.ci = NEW.bin), (33, CONCAT(NEW.old, NEW.ci)), (34, NEW.old); END;
INSERT INTO variables_latin1.word VALUES ('q', 5, 'Q', 'é', NULL);
SELECT id, HEX(v) FROM variables_latin1.seen WHERE id >= 30 ORDER BY id;

CREATE DATABASE variables_ci COLLATE utf8mb4_general_ci;
USE variables_ci;
CREATE TABLE variables_ci.word (ci VARCHAR(9) CHARACTER SET utf8mb4 COLLATE utf8mb4_general_ci NOT NULL, id INT NOT NULL, bin VARCHAR(9) CHARACTER SET utf8mb4 COLLATE utf8mb4_bin, old VARCHAR(9) CHARACTER SET latin1, raw VARBINARY(9), PRIMARY KEY (ci, id)) /*!999999 SHARD BY HASH (ci) */;
INSERT INTO variables_ci.word VALUES ('a', 1, 'a', 'a', x'e9'), ('A', 2, 'A', 'å', x'c3a9'), ('b', 3, 'b', 'b', x'c3a9'), ('ä', 4, 'ä', 'ä', NULL);
CREATE TABLE variables_ci.seen (id INT PRIMARY KEY, v VARBINARY(40)) /*!999999 SHARD BY HASH (id) */;
CREATE PROCEDURE variables_ci.p(p VARCHAR(9), OUT o VARCHAR(9)) BEGIN DECLARE x VARCHAR(9) DEFAULT 'a'; DECLARE l VARCHAR(9) CHARACTER SET latin1 DEFAULT 'ü'; DECLARE c VARCHAR(9) CHARACTER SET utf8mb4 COLLATE utf8mb4_general_ci DEFAULT 'A'; DECLARE b VARBINARY(9) DEFAULT 'A'; DECLARE n INT; DELETE FROM seen; IF x = 'A' THEN INSERT INTO seen VALUES (1, 'equal'); END IF; CASE x WHEN 'A' THEN SET n = 1; ELSE SET n = 2; END CASE; CASE CONCAT(x, 'b') WHEN 'AB' THEN SET n = n + 10; ELSE SET n = n + 20; END CASE; INSERT INTO seen VALUES (2, n), (3, p), (4, LENGTH(p)), (5, MD5(p)), (6, LOCATE('A', x)), (7, COLLATION(x)), (8, x IN ('A', 'B')), (9, x LIKE 'A'), (10, x = b), (11, l = 'y'), (12, c = 'a'), (13, x = 'A' COLLATE utf8mb4_general_ci), (14, l), (15, CONCAT(p, l)); INSERT INTO seen SELECT 20, COUNT(*) FROM word WHERE ci = x; INSERT INTO seen SELECT 21, COUNT(*) FROM word w WHERE w.bin = c; INSERT INTO seen SELECT 22, COUNT(*) FROM word WHERE ci IN (b, 'z'); INSERT INTO seen SELECT 23, COUNT(*) FROM word WHERE raw = p; INSERT INTO seen SELECT 24, COUNT(*) FROM word WHERE ci LIKE CONCAT(x, '%'); INSERT INTO seen SELECT 25, MAX(HEX(CONCAT(ci, p))) FROM word; INSERT INTO seen SELECT 26, COUNT(*) FROM (SELECT ci AS other FROM word) AS d WHERE other = x; SELECT COUNT(*) INTO n FROM word WHERE old = c; INSERT INTO seen VALUES (27, n); SET @kept = x; SET o = x; END;
CALL variables_ci.p('é', @out);
SELECT id, HEX(v) FROM variables_ci.seen ORDER BY id;
SELECT COLLATION(@kept), COLLATION(@out);
CREATE TRIGGER variables_ci.counting BEFORE INSERT ON variables_ci.word FOR EACH ROW BEGIN DECLARE x VARCHAR(9) DEFAULT 'a'; INSERT INTO seen SELECT 30, COUNT(*) FROM seen WHERE v = NEW.old; INSERT INTO seen VALUES (31, x = 'A'), (32, NEW.ci = NEW.bin), (33, CONCAT(NEW.old, NEW.ci)), (34, NEW.old); END;
INSERT INTO variables_ci.word VALUES ('q', 5, 'Q', 'é', NULL);
SELECT id, HEX(v) FROM variables_ci.seen WHERE id >= 30 ORDER BY id;
-- Records of cursors, JSON variables, and a binary database.
CREATE DATABASE variables_raw CHARACTER SET binary;
USE variables_raw;
CREATE TABLE seen (id INT PRIMARY KEY, v VARBINARY(40)) /*!999999 SHARD BY HASH (id) */;
CREATE TABLE item (id INT PRIMARY KEY, code VARCHAR(9) COLLATE utf8mb4_bin, old VARCHAR(9) CHARACTER SET latin1, f FLOAT, b BIT(8), ts TIMESTAMP(3) NULL, e ENUM('z', 'a') CHARACTER SET utf8mb4, z INT(5) ZEROFILL);
INSERT INTO item VALUES (1, 'a', 'é', 1.5, 65, '2020-01-01 00:00:00.5', 'a', 7);
CREATE PROCEDURE p(s VARCHAR(9), j JSON) INSERT INTO seen VALUES (1, s = 'A'), (2, j LIKE '%A%'), (3, UPPER(s));
CALL p('a', '["a"]');
#! mariadb
CREATE PROCEDURE looping() FOR r IN (SELECT item.*, CONCAT(code, 'b') AS joined, LEFT(old, 1) AS part FROM item) DO INSERT INTO seen VALUES (10, r.code = 'A'), (11, HEX(r.old)), (12, r.e + 0), (13, CONCAT(r.z)), (14, r.joined = 'AB'), (15, MD5(r.part)); SELECT r.e + 0 = 2 AS e, HEX(r.old) = 'E9' AS old, CONCAT(r.z) = '00007' AS z; END FOR;
#! mariadb
CALL looping();
SELECT id, HEX(v) FROM variables_raw.seen ORDER BY id;
#! mariadb
CREATE TRIGGER anchored BEFORE UPDATE ON item FOR EACH ROW BEGIN DECLARE v TYPE OF item.e DEFAULT 'a'; INSERT INTO seen VALUES (20, v + 0); END;
UPDATE item SET z = 8;
SELECT id, HEX(v) FROM variables_raw.seen WHERE id = 20;

-- All strings of a view have one collation.
SET NAMES utf8mb4 COLLATE utf8mb4_unicode_ci;
CREATE DATABASE variables_unicode COLLATE utf8mb4_unicode_ci;
USE variables_unicode;
CREATE TABLE entry (id INT PRIMARY KEY, s VARCHAR(9) COLLATE latin1_general_cs) /*!999999 SHARD BY HASH (id) */;
INSERT INTO entry VALUES (1, 'a'), (2, 'A'), (3, 'b');
CREATE VIEW kinds AS SELECT id, CASE WHEN id = 1 THEN 'Débit' ELSE 'Credit' END AS k, 'ß' = 'ss' AS same FROM entry;
CREATE VIEW names AS SELECT 'Débit' AS k UNION SELECT 'Credit';
SELECT id, same, COLLATION(k) FROM variables_unicode.kinds ORDER BY id;
SELECT id, same, COLLATION(k) FROM variables_unicode.kinds WHERE id = 2;
SELECT COUNT(*) FROM variables_unicode.names;
SET NAMES utf8mb4 COLLATE utf8mb4_general_ci;
CREATE PROCEDURE matching(v VARCHAR(9), OUT n INT) SELECT COUNT(*) INTO n FROM entry WHERE s LIKE v;
CALL matching('a', @n);
SELECT @n;
CREATE VIEW joined AS SELECT GROUP_CONCAT(CONCAT(id, '') ORDER BY id SEPARATOR '') AS ids, '' IS NULL AS missing FROM entry;
#! mariadb
SET sql_mode = 'EMPTY_STRING_IS_NULL';
SELECT LEFT(CAST(ids AS CHAR(9)), 9) = '123', missing + 0 = 0 FROM variables_unicode.joined;
SET sql_mode = DEFAULT;
DROP DATABASE variables_unicode;
DROP DATABASE variables_raw;
DROP DATABASE variables_bin;
DROP DATABASE variables_latin1;
DROP DATABASE variables_ci;

-- Other spellings of types, and a collation that MySQL has no function for.
CREATE DATABASE variables_padded COLLATE utf8mb4_unicode_ci;
USE variables_padded;
CREATE TABLE variables_padded.seen (id INT PRIMARY KEY, v VARBINARY(40), w VARCHAR(9) COLLATE utf8mb4_bin) /*!999999 SHARD BY HASH (id) */;
CREATE PROCEDURE variables_padded.p(a VARCHAR(9) BINARY, b NVARCHAR(9), c NATIONAL CHAR(3), d CHAR(3) ASCII, e LONG VARCHAR, f VARCHAR(9) CHARACTER SET latin1 BINARY, g INT8 UNSIGNED, h CHARACTER VARYING(3), i DOUBLE PRECISION(5,2)) BEGIN DECLARE x VARCHAR(9) DEFAULT 'ß'; INSERT INTO seen VALUES (1, a = 'A', 'ss'), (2, CHARSET(b), 'ß'), (3, CONCAT(c, '|'), NULL), (4, d, NULL), (5, COLLATION(e), NULL), (6, COLLATION(f), NULL), (7, g, NULL), (8, CONCAT(h, '|'), NULL), (9, i, NULL), (10, COLLATION(a), NULL); INSERT INTO seen SELECT 20, COUNT(*), NULL FROM seen WHERE id < 3 AND x = 'ss'; INSERT INTO seen SELECT 21, COUNT(*), NULL FROM seen WHERE w = CONCAT(x, ''); UPDATE seen SET v = 'equal' WHERE id = 9 AND x IN ('ss', 'y'); END;
CALL variables_padded.p('a', 'é', 'x ', 'é', 'e', 'f', 18446744073709551615, 'h ', 1.005);
SELECT id, HEX(v) FROM variables_padded.seen ORDER BY id;
CREATE TABLE variables_padded.western (id INT PRIMARY KEY, s VARCHAR(9) CHARACTER SET latin1) /*!999999 SHARD BY HASH (id) */;
INSERT INTO variables_padded.western VALUES (1, 'é');
CREATE PROCEDURE variables_padded.bytes() BEGIN DECLARE v VARCHAR(9) CHARSET binary; DECLARE c CHAR(2) BYTE; SELECT MAX(s), MAX(s) INTO v, c FROM western; SELECT HEX(v) AS v, HEX(c) AS c; END;
CALL variables_padded.bytes();
-- One shard runs this body. MariaDB reports an open cursor in the result that follows a FETCH.
CREATE PROCEDURE variables_padded.fetches() BEGIN DECLARE v VARCHAR(9); DECLARE c CURSOR FOR SELECT s FROM western WHERE id = 1; OPEN c; FETCH c INTO v; CLOSE c; SELECT v; END;
CALL variables_padded.fetches();
CREATE PROCEDURE variables_padded.older() SELECT CONCAT(@@collation_database) AS name, COUNT(*) AS n FROM western;
ALTER DATABASE variables_padded COLLATE latin1_bin;
CALL variables_padded.older();
DROP DATABASE variables_padded;
