-- What a session has set for its own results must not change what the proxy asks for itself.
#!loosely
#!origins
SET sql_select_limit = 1, sql_quote_show_create = 0;
CREATE TABLE sg (id INT NOT NULL PRIMARY KEY, n INT, u INT, l VARCHAR(4) CHARACTER SET latin1, UNIQUE KEY (u)) /*!999999 SHARD BY HASH (id) */;
INSERT INTO sg VALUES (1,1,1,'é'),(2,2,2,'é'),(3,3,3,'a'),(4,4,4,'a'),(5,5,5,'a'),(6,6,6,'a'),(7,7,7,'a');
INSERT INTO sg (id, n) SELECT id + 10, n FROM sg;
UPDATE sg a JOIN sg b ON b.id = a.id + 10 SET a.n = a.n + 100;
UPDATE sg a JOIN sg b ON b.id = a.id + 10 SET b.n = a.n + 1;
UPDATE sg SET u = u + 20;
SELECT id FROM sg WHERE u IN (21, 22, 23, 24, 25, 26, 27) ORDER BY id LIMIT 20;
DELETE FROM sg WHERE id < 6;
INSERT INTO sg (id, u) VALUES (31,21),(32,22),(33,23),(34,24),(35,25);
SELECT id FROM sg WHERE n IN (SELECT n FROM sg GROUP BY n) ORDER BY id LIMIT 20;
#! error 1242
SELECT id FROM sg WHERE n = (SELECT n FROM sg);
CREATE TEMPORARY TABLE sg_own SELECT id, n FROM sg;
SELECT id FROM sg ORDER BY id;
SET sql_select_limit = DEFAULT, sql_mode = 'ANSI';
SELECT * FROM sg JOIN sg_own USING (id, n) ORDER BY id;
SET sql_mode = DEFAULT, character_set_results = NULL;
UPDATE sg SET l = 'é' WHERE id > 30;
SELECT l, COUNT(*) + 0 FROM sg GROUP BY l ORDER BY l;
#! session
-- The first call is in a transaction.
CREATE PROCEDURE sg_first(v DECIMAL(17,5)) SELECT v, COUNT(*) FROM sg;
BEGIN;
SELECT COUNT(*) FROM sg;
CALL sg_first(1);
COMMIT;
CREATE PROCEDURE sg_rate(v DECIMAL(10,2), r DECIMAL(10,6)) BEGIN DECLARE a, b DECIMAL(20,10); DECLARE c DOUBLE; SET a = v / 365; SELECT AVG(id) m, SUM(id) / 13 INTO b, c FROM sg WHERE id < 12; SELECT a, b, c, r; END;
CALL sg_rate(1000, 5 / 7);
CREATE PROCEDURE sg_found() BEGIN DECLARE v INT; DECLARE CONTINUE HANDLER FOR NOT FOUND BEGIN END; SELECT 1; SELECT id INTO v FROM sg WHERE id = 99; SELECT FOUND_ROWS(); END;
CALL sg_found();
SET NAMES utf8mb3;
SET @wide = _utf8mb4 x'F09F9880';
SET NAMES utf8mb4;
SELECT DISTINCT HEX(@wide) FROM sg;
SET @typed = CAST(NULL AS SIGNED);
SELECT id FROM sg ORDER BY @typed, id;
-- A statement stays in the database that it was prepared in.
PREPARE counted FROM 'SELECT COUNT(*) FROM sg';
USE information_schema;
EXECUTE counted;
