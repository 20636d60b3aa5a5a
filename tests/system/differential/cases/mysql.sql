-- What MySQL does in its own way.
#!loosely
CREATE TABLE my (s VARCHAR(9) NOT NULL DEFAULT '007' PRIMARY KEY, n INT NOT NULL, j JSON, CONSTRAINT positive CHECK (n > 0)) /*!999999 SHARD BY HASH (s) */;
INSERT INTO my (n) VALUES (1);
SELECT n FROM my WHERE s = '007';
INSERT INTO my VALUES ('a',1,'[10]'),('b',2,'[9]'),('c',2,'[100]'),('d',1,'[2.5]'),('e',1,'[30]');
SELECT MAX(JSON_EXTRACT(j, '$[0]')) FROM my;
SELECT s FROM my ORDER BY JSON_EXTRACT(j, '$[0]') LIMIT 3;
SELECT COUNT(*) FROM my a JOIN my b ON a.s < b.s;
SELECT /*+ SET_VAR(div_precision_increment = 8) */ AVG(n) FROM my;
#! mysql
INSERT INTO my (s, n) VALUES ROW('x', 1), ROW('y', 2);
#! mysql
TABLE my ORDER BY s;

-- SET_VAR hints apply to every step of a write. MariaDB ignores them.
CREATE TABLE hint_p (k INT PRIMARY KEY, v VARCHAR(20), t DATETIME) /*!999999 SHARD BY HASH (k) */;
CREATE TABLE hint_c (k INT PRIMARY KEY, p INT, FOREIGN KEY (p) REFERENCES hint_p (k) ON DELETE CASCADE) /*!999999 SHARD BY HASH (k) */;
INSERT INTO hint_p (k) VALUES (1), (2), (3), (4), (5), (6), (7), (8);
INSERT INTO hint_c SELECT k + 10, k FROM hint_p;
DELETE /*+ SET_VAR(foreign_key_checks = 0) */ FROM hint_p WHERE k = 1;
DELETE /*+ NO_ICP(hint_p) set_var(FOREIGN_KEY_CHECKS=OFF) SET_VAR(foreign_key_checks=ON) */ FROM hint_p WHERE k = 2;
DELETE FROM /*+ SET_VAR(foreign_key_checks = 0) */ hint_p WHERE k = 3;
DELETE /* first */ /*+ SET_VAR(foreign_key_checks = 0) */ FROM hint_p WHERE k = 4;
PREPARE hinted FROM 'DELETE /*+ SET_VAR(foreign_key_checks = 0) */ FROM hint_p WHERE k = ?';
SET @k = 5;
EXECUTE hinted USING @k;
#! mysql
INSERT INTO hint_c SELECT /*+ SET_VAR(foreign_key_checks = 0) */ k + 20, 99 FROM hint_p;
SELECT @@foreign_key_checks;
SET foreign_key_checks = 0;
DELETE /*+ SET_VAR(foreign_key_checks = 1) */ FROM hint_p WHERE k = 6;
SET foreign_key_checks = 1;
SELECT * FROM hint_c ORDER BY k;
#! mysql
INSERT /*+ SET_VAR(timestamp = 1000000) SET_VAR(time_zone = '+09:00') SET_VAR(sql_mode = 'NO_ENGINE_SUBSTITUTION') */ INTO hint_p SELECT k + 30, REPEAT('x', 30), NOW() FROM hint_c;
SELECT * FROM hint_p ORDER BY k;
DELETE /*+ SET_VAR(sql_mode = '') SET_VAR(foreign_key_checks = 0) */ FROM hint_p WHERE k = 7;
DELETE /*+ SET_VAR(unique_checks = 1), SET_VAR(foreign_key_checks = 0) */ FROM hint_p WHERE k = 8;
SELECT * FROM hint_c ORDER BY k;
CREATE TABLE hint_a (k INT AUTO_INCREMENT PRIMARY KEY) /*!999999 SHARD BY HASH (k) */;
/*M! SET STATEMENT sql_mode = 'NO_AUTO_VALUE_ON_ZERO' FOR */ INSERT /*+ SET_VAR(sql_mode = 'NO_AUTO_VALUE_ON_ZERO') */ INTO hint_a VALUES (0);
SELECT * FROM hint_a;

-- An unknown table keeps MySQL from dropping the others.
#! error 1051
DROP TABLE hint_a, nowhere;
SHOW TABLES LIKE 'hint_a';
