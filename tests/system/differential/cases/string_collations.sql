-- A view's strings keep the collation of the session that created it. A parameter has the
-- connection's collation or, on MariaDB, its variable's. Both yield to the collation of a column.
#! loosely
#! origins
CREATE TABLE entry (id INT PRIMARY KEY, amount INT, ci VARCHAR(9) CHARACTER SET utf8mb4 COLLATE utf8mb4_general_ci, old VARCHAR(9) CHARACTER SET latin1, day DATE) /*!999999 SHARD BY HASH (id) */;
INSERT INTO entry VALUES (1, 5, 'c', 'é', '2020-01-01'), (2, -5, 'C', 'x', '2020-02-01'), (3, 7, 'x', 'X', NULL), (4, -1, NULL, NULL, '2021-01-01'), (5, 0, 'c ', 'c', NULL), (6, 2, 'ß', 'y', NULL);
SET NAMES utf8mb4 COLLATE utf8mb4_bin;
CREATE VIEW exact AS SELECT id, amount, IF(amount > 0, 'C', 'c') AS side, CASE ci WHEN 'c' THEN 'É' WHEN 'X' THEN 'é' ELSE '😀\\' END AS label, 'a' = 'A' AS same, CONCAT(old, IF(amount > 0, '+', '-')) AS signed, COALESCE(ci, 'C') AS filled, CONCAT('n', id) AS name, '' AS blank, DATE_FORMAT(day, '%Y') AS year FROM entry WHERE day IS NULL OR day >= '2020-01-01';
CREATE VIEW exact_sums AS SELECT IF(amount > 0, 'C', 'c') AS side, SUM(amount) AS total, GROUP_CONCAT(DISTINCT IF(id > 2, 'a', 'A') ORDER BY IF(id > 2, 'a', 'A') SEPARATOR '-') AS letters FROM entry WHERE ci LIKE 'c%' ESCAPE '!' OR old IN ('x', 'Y') GROUP BY 1;
CREATE VIEW exact_union AS SELECT 'a' AS word FROM entry UNION SELECT 'A' FROM entry;
CREATE VIEW exact_filter AS SELECT id FROM entry WHERE IF(amount > 0, 'C', 'c') IN ('c', 'x') AND LOCATE('A', 'a') = 0;
CREATE VIEW exact_escapes AS SELECT id, 'App\\Models' AS class, 'O''Neil' AS owner, '😀' AS face, JSON_OBJECT('n', 'Credit') AS document FROM entry;
SET NAMES utf8mb4 COLLATE utf8mb4_unicode_ci;
CREATE VIEW dated AS SELECT id, 'App\\Models' AS class FROM entry WHERE DATE_FORMAT(day, '%Y') = '2020';
SELECT id FROM dated WHERE class = 'app\\models' ORDER BY id;
SELECT id FROM dated WHERE class = 'app\\models' AND id = 1;
SET NAMES latin1;
CREATE VIEW western AS SELECT id, IF(amount > 0, 'C', 'c ') AS side, CHARSET('a') AS own FROM entry;
SET NAMES latin1 COLLATE latin1_general_cs;
CREATE VIEW western_cased AS SELECT id, IF(amount > 0, 'C', 'c') AS side FROM entry;
SET NAMES utf8mb3 COLLATE utf8mb3_bin;
CREATE VIEW narrow AS SELECT id, IF(amount > 0, 'C', 'c') AS side FROM entry;
SET NAMES utf8mb4;
SET collation_connection = latin1_german2_ci;
CREATE VIEW german AS SELECT id, IF(amount > 0, 'Süd', 'Nord') = 'Sued' AS is_south FROM entry;
SELECT * FROM german ORDER BY id;
SET NAMES utf8mb4;
SELECT * FROM german ORDER BY id;
SELECT id FROM narrow WHERE side = 'c' ORDER BY id;
SELECT id FROM western_cased WHERE side IN ('c', 'x') ORDER BY id;
SELECT side, COUNT(*) FROM narrow GROUP BY side ORDER BY side;
CREATE VIEW lenient AS SELECT id, IF(amount > 0, 'C', 'c') AS side, 'a' = 'A' AS same FROM entry;
CREATE VIEW nested AS SELECT id, side = 'C' AS is_credit, IF(side = 'c', 'd', 'D') AS other FROM exact;

SELECT * FROM exact ORDER BY id;
SELECT id, COLLATION(side), COLLATION(label), COLLATION(signed), COLLATION(filled), COLLATION(name), COLLATION(blank) FROM exact ORDER BY id;
SELECT id FROM exact WHERE side = 'c' ORDER BY id;
SELECT id FROM exact WHERE name = 'N1' OR filled = 'c' ORDER BY id;
SELECT side, SUM(amount) FROM exact GROUP BY side ORDER BY side;
SELECT DISTINCT label FROM exact ORDER BY label;
SELECT MIN(side), MAX(side), COUNT(DISTINCT side) FROM exact;
SELECT v.id, e.id FROM exact v JOIN entry e ON e.ci = v.side ORDER BY 1, 2;
SELECT id, COLLATION(class), COLLATION(owner), COLLATION(face), document LIKE '%credit%' FROM exact_escapes ORDER BY id;
CREATE FUNCTION described() RETURNS VARCHAR(99) READS SQL DATA RETURN (SELECT CONCAT(COLLATION(class), COLLATION(owner), COLLATION(face), class, HEX(face)) FROM exact_escapes WHERE id = 1);
SELECT described();
DROP FUNCTION described;
SELECT * FROM exact_sums ORDER BY side;
SELECT * FROM exact_union ORDER BY word;
SELECT * FROM exact_filter ORDER BY id;
SELECT *, COLLATION(side) FROM western ORDER BY id;
SELECT side, COUNT(*) FROM western_cased GROUP BY side ORDER BY side;
SELECT *, COLLATION(other) FROM nested ORDER BY id;
UPDATE exact SET amount = amount - 10 WHERE side = 'c';
SELECT id, amount FROM entry ORDER BY id;
PREPARE sides FROM 'SELECT id FROM exact WHERE side = ? ORDER BY id';
SET @side = 'c';
EXECUTE sides USING @side;

SET NAMES utf8mb4 COLLATE utf8mb4_bin;
SELECT * FROM exact ORDER BY id;
SELECT id FROM exact WHERE label = '😀\\' ORDER BY id;
SELECT COUNT(DISTINCT side), MAX(same) FROM lenient;
SELECT id FROM lenient WHERE side = 'c' ORDER BY id;

SET NAMES utf8mb4 COLLATE utf8mb4_unicode_ci;
SET @exact = 'c' COLLATE utf8mb4_bin, @usual = 'é', @western = _latin1 'c' COLLATE latin1_bin;
PREPARE compared FROM 'SELECT id, ? = ''C'' AS same, COLLATION(?) AS own FROM entry WHERE ci = ? OR id = 3 ORDER BY id';
EXECUTE compared USING @exact, @exact, @exact;
EXECUTE compared USING @usual, @usual, @usual;
EXECUTE compared USING @western, @western, @western;
PREPARE storing FROM 'INSERT INTO entry (id, ci, amount) VALUES (7, ?, ? = ''C'')';
EXECUTE storing USING @exact, @exact;
SELECT ci, amount FROM entry WHERE id = 7;
#! mariadb
CREATE PROCEDURE compares() BEGIN DECLARE v VARCHAR(9) CHARACTER SET utf8mb4 COLLATE utf8mb4_bin DEFAULT 'c'; EXECUTE IMMEDIATE 'UPDATE entry SET amount = 99 WHERE ? = ''C'' OR id = 2' USING v; END;
#! mariadb
CALL compares();
SELECT id, amount FROM entry ORDER BY id;
#! mariadb
DROP PROCEDURE compares;
#! mariadb
CREATE PROCEDURE passes() BEGIN DECLARE v FLOAT DEFAULT 1 / 3; EXECUTE IMMEDIATE 'SELECT ? + 0e0 AS third FROM entry WHERE id < 3' USING v; END;
#! mariadb
CALL passes();
#! mariadb
DROP PROCEDURE passes;
SET NAMES utf8mb4 COLLATE utf8mb4_bin;
CREATE VIEW unparsed AS SELECT id, IF(amount > 0, 'C', 'c') AS side, HEX(WEIGHT_STRING(ci AS CHAR(3))) AS weight, CHAR(65 USING utf8mb4) AS letter FROM entry WHERE ci <> 'q';
SET NAMES utf8mb4;
SELECT * FROM unparsed WHERE side = 'c' ORDER BY id;
DROP VIEW unparsed, german, narrow, dated, exact_escapes, nested, lenient, western_cased, western, exact_filter, exact_union, exact_sums, exact;
DROP TABLE entry;
