-- The session's character set decides which text a string is. This file is in UTF-8, so that each letter beyond ASCII is
-- two or more characters of latin1.
CREATE TABLE h (k VARCHAR(20) CHARACTER SET utf8mb4 COLLATE utf8mb4_general_ci NOT NULL, n INT NOT NULL, b VARBINARY(20), PRIMARY KEY (k, n)) /*!999999 SHARD BY HASH (k) */;
CREATE TABLE l (k VARCHAR(20) CHARACTER SET utf8mb4 COLLATE utf8mb4_general_ci NOT NULL, n INT NOT NULL, b VARBINARY(20), PRIMARY KEY (k, n)) /*!999999 SHARD BY LIST (k) (VALUES IN ('a', 'b', 'é') ON s1, VALUES IN ('z', '') ON s2, DEFAULT ON s3) */;
CREATE TABLE r (k VARCHAR(20) CHARACTER SET latin1 COLLATE latin1_bin NOT NULL, n INT NOT NULL, b VARBINARY(20), PRIMARY KEY (k, n)) /*!999999 SHARD BY RANGE (k) (VALUES LESS THAN ('n') ON s1, VALUES LESS THAN ('ä') ON s2, VALUES LESS THAN (MAXVALUE) ON s3) */;
CREATE TABLE y (k VARBINARY(20) NOT NULL, n INT NOT NULL, PRIMARY KEY (k, n)) /*!999999 SHARD BY HASH (k) */;
INSERT INTO h VALUES ('é', 1, 'é'), ('ñ', 2, 'ñ'), ('b', 3, 'b'), ('ü', 4, 'ü'), ('ß', 5, 'ß'), ('Ã', 6, 'Ã');
INSERT INTO l SELECT * FROM h;
INSERT INTO r SELECT * FROM h;
INSERT INTO y VALUES ('é', 1), ('ñ', 2), ('b', 3), ('ü', 4);
SET NAMES latin1;
#! unordered
SELECT n FROM h WHERE k = 'é';
#! unordered
SELECT n FROM l WHERE k = 'é';
#! unordered
SELECT n FROM r WHERE k = 'é';
#! unordered
SELECT n FROM y WHERE k = 'é';
#! unordered
SELECT n FROM l WHERE k > 'ñ';
#! unordered
SELECT n FROM r WHERE k BETWEEN 'b' AND 'ñ';
#! unordered
SELECT n FROM h WHERE k IN ('é', 'b');
INSERT INTO h VALUES ('é', 11, 'é');
INSERT INTO l VALUES ('ñ', 12, 'ñ');
INSERT INTO r VALUES ('ß', 13, 'ß'), ('ü', 14, 'ü');
INSERT INTO y VALUES ('ñ', 15), ('é', 16);
UPDATE h SET b = 'ü' WHERE k = 'é';
UPDATE l SET b = 'ü' WHERE k = 'ñ';
DELETE FROM y WHERE k = 'é' AND n > 10;
#! unordered
SELECT HEX(k), n, HEX(b) FROM h WHERE k = 'é';
#! unordered
SELECT k, n, HEX(b) FROM r WHERE k = 'ü';
SET NAMES utf8mb4;
#! unordered
SELECT k, n, b FROM h;
#! unordered
SELECT k, n, b FROM l;
#! unordered
SELECT k, n, b FROM r;
#! unordered
SELECT k, n FROM y;
#! unordered
SELECT n FROM h WHERE k = 'Ã©';
#! unordered
SELECT n FROM l WHERE k = 'Ã±';
#! unordered
SELECT n FROM r WHERE k = 'Ã¼';
#! unordered
SELECT n FROM y WHERE k = 'ñ';
-- A string that the connection's character set lacks becomes question marks before it is compared.
SET character_set_connection = latin1;
INSERT INTO h VALUES ('日', 21, '日');
#! unordered
SELECT n FROM h WHERE k = '?';
#! unordered
SELECT n FROM h WHERE k = '日';
SET NAMES koi8r;
INSERT INTO h VALUES ('é', 31, 'é');
#! unordered
SELECT n FROM h WHERE k = 'é';
SET NAMES utf8mb4;
#! unordered
SELECT k, n, b FROM h;
SET sql_mode = '';
-- A NULL in one row of several is a value of its type and a warning, in a single row an error.
CREATE TABLE nn (id INT NOT NULL PRIMARY KEY, a INT NOT NULL, t VARCHAR(9) NOT NULL, d DATE NOT NULL) /*!999999 SHARD BY HASH (id) */;
INSERT INTO nn VALUES (1, NULL, NULL, NULL), (2, 1, 'b', '2026-01-02');
#! loose
SHOW WARNINGS;
INSERT INTO nn VALUES (3, NULL, NULL, '2026-01-03'), (7, 7, 'x', NULL);
INSERT INTO nn (d, a, t, id) VALUES (NULL, NULL, 'y', 8), ('2026-01-03', 7, UPPER(NULL), 9), (NULL, 1, NULL, 10);
#! error 1048
INSERT INTO nn VALUES (4, NULL, 'd', '2026-01-04');
REPLACE INTO nn (id, a, t, d) VALUES (5, 1, NULL, '2026-01-05'), (1, 2, 'c', '2026-01-06');
CREATE TABLE na (id INT NOT NULL AUTO_INCREMENT PRIMARY KEY, a INT NOT NULL) /*!999999 SHARD BY HASH (id) */;
INSERT INTO na (a) VALUES (NULL), (2), (NULL), (4);
INSERT INTO na VALUES (NULL, NULL), (NULL, 6);
#! unordered
SELECT a FROM na;
#! unordered
SELECT * FROM nn;
SET NAMES latin1;
CREATE PROCEDURE cs(x VARCHAR(20) CHARACTER SET utf8mb4) SELECT HEX(x), CHAR_LENGTH(x);
CALL cs('é');
DROP PROCEDURE cs;
DROP TABLE h, l, r, y, nn, na;
