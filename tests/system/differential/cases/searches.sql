-- What only real tables can do, in statements whose rows are brought to one server: MATCH, PARTITION and FOR SYSTEM_TIME.
#!loosely
#!origins
CREATE TABLE se_text (id INT NOT NULL PRIMARY KEY, who INT, title VARCHAR(40), body TEXT, FULLTEXT (title, body), FULLTEXT (title)) /*!999999 SHARD BY HASH (id) */;
CREATE TABLE se_who (id INT NOT NULL PRIMARY KEY, title VARCHAR(40)) /*!999999 SHARD BY HASH (id) */ PARTITION BY HASH (id) PARTITIONS 2;
CREATE TABLE se_all (id INT NOT NULL PRIMARY KEY) /*!999999 BROADCAST */ PARTITION BY HASH (id) PARTITIONS 2;
INSERT INTO se_text VALUES (1,2,'apple pie','sweet'),(2,3,'apple tart','sour'),(3,1,'pear','sweet apple'),(4,1,'plum',NULL),(5,5,'fig','sour'),(6,2,NULL,'apples');
INSERT INTO se_who VALUES (1,'one'),(2,'two'),(3,'three'),(4,'four'),(5,'five');
INSERT INTO se_all VALUES (1),(2),(3);
SELECT * FROM se_text t JOIN se_who w ON w.id = t.who WHERE MATCH (t.title, body) AGAINST ('apple') ORDER BY 1;
SELECT w.id, t.id, MATCH (t.title) AGAINST ('+apple -tart' IN BOOLEAN MODE) > 0 FROM se_who w LEFT JOIN se_text t ON w.id = t.who ORDER BY 1, 2;
SELECT title FROM se_who WHERE id IN (SELECT who FROM se_text WHERE MATCH (title) AGAINST ('pear fig') OR id = 2) ORDER BY 1;
SELECT a.id, b.id FROM se_text a JOIN se_text b USING (who) WHERE MATCH (a.title) AGAINST ('pear') AND NOT MATCH (b.title, b.body) AGAINST ('sweet') ORDER BY 1, 2;
SELECT GROUP_CONCAT(id ORDER BY id) FROM se_text WHERE MATCH (title, body) AGAINST (CONCAT('app', '*') IN BOOLEAN MODE);
SELECT SQL_CALC_FOUND_ROWS id FROM se_text WHERE MATCH (title, body) AGAINST ('sour') ORDER BY id LIMIT 1;
SELECT FOUND_ROWS();
PREPARE se FROM 'SELECT t.id FROM se_text t JOIN se_who w ON w.id = t.who WHERE MATCH (t.title) AGAINST (?) AND w.id > ? ORDER BY 1';
SET @word = 'apple', @id = 2;
EXECUTE se USING @word, @id;
#! error 1191
SELECT GROUP_CONCAT(id) FROM se_text WHERE MATCH (body) AGAINST ('sour');
UPDATE se_text SET who = 4 WHERE MATCH (title) AGAINST ('apple') ORDER BY id LIMIT 1;
SELECT id, who FROM se_text ORDER BY id;
SELECT a.id, se_who.id, c.id FROM se_who c, se_who PARTITION (p0) a JOIN se_who PARTITION (p1) ON a.id < se_who.id WHERE c.id = a.id + 1 ORDER BY 1, 2;
SELECT a.id, t.id FROM se_all PARTITION (p1) a LEFT JOIN se_text t ON t.who = a.id ORDER BY 1, 2;
#! mariadb
CREATE TABLE se_past (id INT NOT NULL PRIMARY KEY, who INT, n INT WITHOUT SYSTEM VERSIONING) WITH SYSTEM VERSIONING /*!999999 SHARD BY HASH (id) */;
#! mariadb
CREATE TABLE se_told (id INT NOT NULL PRIMARY KEY, who INT, a TIMESTAMP(6) AS ROW START, z TIMESTAMP(6) AS ROW END, PERIOD FOR SYSTEM_TIME (a, z)) WITH SYSTEM VERSIONING /*!999999 SHARD BY HASH (id) */;
#! mariadb
SET timestamp = UNIX_TIMESTAMP('2020-01-01');
#! mariadb
INSERT INTO se_past VALUES (1,2,0);
#! mariadb
INSERT INTO se_past VALUES (2,3,0);
#! mariadb
INSERT INTO se_past VALUES (4,1,0);
#! mariadb
INSERT INTO se_told (id, who) VALUES (1,2);
#! mariadb
SET timestamp = UNIX_TIMESTAMP('2021-01-01');
#! mariadb
UPDATE se_past SET who = 5 WHERE id = 1;
#! mariadb
DELETE FROM se_past WHERE id = 4;
#! mariadb
UPDATE se_told SET who = 3 WHERE id = 1;
#! mariadb
SET timestamp = DEFAULT;
#! mariadb
SELECT id, who FROM se_past FOR SYSTEM_TIME ALL WHERE id = 1 ORDER BY who;
#! mariadb
SELECT *, row_end FROM se_past FOR SYSTEM_TIME ALL ORDER BY id, row_start;
#! mariadb
SELECT who, COUNT(*) FROM se_past FOR SYSTEM_TIME FROM '2020-02-01' TO NOW() - INTERVAL 1 DAY GROUP BY who HAVING COUNT(*) > 0 ORDER BY 1;
#! mariadb
SELECT p.*, row_start, row_end, title FROM se_past FOR SYSTEM_TIME ALL p JOIN se_who w ON w.id = p.who ORDER BY 1, 2;
#! mariadb
SELECT old.id, old.who, new.who FROM se_past FOR SYSTEM_TIME AS OF TIMESTAMP '2020-06-01 00:00:00' old LEFT JOIN se_past new ON new.who >= old.who ORDER BY 1, 3;
#! mariadb
SELECT * FROM se_told FOR SYSTEM_TIME BETWEEN '2019-01-01' AND (NOW()) AS t JOIN se_who w ON w.id = t.who ORDER BY a;
#! mariadb
SELECT * FROM se_told t JOIN se_who w ON w.id = t.who;
#! mariadb
INSERT INTO se_who SELECT id + 10, who FROM se_past FOR SYSTEM_TIME AS OF '2020-06-01';
#! mariadb
SELECT * FROM se_who ORDER BY id;
