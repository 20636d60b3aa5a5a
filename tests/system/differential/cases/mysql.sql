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
