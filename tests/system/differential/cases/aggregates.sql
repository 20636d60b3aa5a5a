-- GROUP_CONCAT, STD and their kin, and sums of quotients, over groups that span shards.
#!loosely
CREATE TABLE ag (id INT NOT NULL PRIMARY KEY, g INT, n INT, x DECIMAL(14,2), f DOUBLE, s VARCHAR(20), l VARCHAR(9) CHARACTER SET latin1, e ENUM('z','a','m'), d DATE, b VARBINARY(4), t TEXT) /*!999999 SHARD BY HASH (id) */;
INSERT INTO ag VALUES (1,1,5,1000.01,0.1,'pear','é','z','2026-01-02',x'00','k'),(2,1,-3,1000.52,0.1,'Apple','z','a',NULL,x'ff','j'),(3,1,5,1003.03,0.1,'','a','m','2025-01-01',NULL,'i'),(4,1,NULL,NULL,0.1,NULL,NULL,NULL,'2026-01-02',x'41','h'),(5,2,10,7,2.5,'fig','ö','a','2020-02-02',x'','g'),(6,2,9,8,-1e9,'pear','b','a','2020-02-01',x'01','f'),(7,3,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL),(8,4,1,1,1,'ñu','c','z','2000-01-01',x'02','e'),(9,1,5,999,0.1,'pear','é','z','2026-01-03',x'03','d'),(10,1,100,1001,0.1,'Zoo','d','m','2026-01-04',x'04','c'),(11,NULL,2,2,2,'a b','f','m','2026-01-05',x'05','b'),(12,1,0,1002,0.1,'b','g','a','2026-01-06',x'06','a');
SELECT g, STD(n), STDDEV(x), STDDEV_POP(f), STDDEV_SAMP(n * 2), VARIANCE(x), VAR_POP(f), VAR_SAMP(n) FROM ag GROUP BY g ORDER BY g;
SELECT STD(n), VAR_SAMP(x), COUNT(DISTINCT s) FROM ag;
SELECT STD(n), GROUP_CONCAT(s ORDER BY s) FROM ag WHERE id > 100;
SELECT g, STD(x) FROM ag GROUP BY g ORDER BY 2 DESC, g LIMIT 3;
SELECT g FROM ag GROUP BY g ORDER BY VARIANCE(n), g;
SELECT g, STD(n) * 1000 FROM ag GROUP BY g HAVING STD(f) = 0 ORDER BY g;
SELECT id FROM ag WHERE n > (SELECT STD(n) FROM ag) ORDER BY id;
SELECT g, GROUP_CONCAT(s ORDER BY s), GROUP_CONCAT(n ORDER BY n DESC SEPARATOR ' '), COUNT(*), AVG(x) FROM ag GROUP BY g ORDER BY g;
SELECT GROUP_CONCAT(id, ':', s ORDER BY f DESC, id SEPARATOR ''), GROUP_CONCAT(l ORDER BY l SEPARATOR '\n'), GROUP_CONCAT(b ORDER BY b) FROM ag;
SELECT GROUP_CONCAT(DISTINCT e ORDER BY e), GROUP_CONCAT(DISTINCT s ORDER BY s DESC), GROUP_CONCAT(DISTINCT d ORDER BY d), COUNT(DISTINCT id) FROM ag;
SELECT GROUP_CONCAT(id ORDER BY n, id), GROUP_CONCAT(t ORDER BY f, id), MAX(s) FROM ag;
SELECT s, GROUP_CONCAT(id ORDER BY id) FROM ag GROUP BY s HAVING COUNT(*) > 1 ORDER BY s;
SELECT g, CONCAT('[', GROUP_CONCAT(l ORDER BY id), ']') v FROM ag GROUP BY g ORDER BY v;
SELECT * FROM (SELECT g, GROUP_CONCAT(s ORDER BY id) v FROM ag GROUP BY g) q WHERE v LIKE '%PEAR%' ORDER BY g;
SELECT GROUP_CONCAT(t ORDER BY t), GROUP_CONCAT(s ORDER BY -id), GROUP_CONCAT(n ORDER BY 1) FROM ag;
SELECT id, GROUP_CONCAT(s ORDER BY s) v, STD(n) FROM ag GROUP BY id ORDER BY v, id;
-- Quotients have more digits than they show.
SELECT SUM(id / 3), AVG(id / 3), SUM(x / 7), SUM(1 / id), AVG(x / id) FROM ag;
SELECT g, SUM(id / 3), AVG(x / 7) FROM ag GROUP BY g ORDER BY g;
SELECT SUM(id / 7) * 1000, MAX(id / 7) * 7 FROM ag;
SELECT SUM(id / 7), COUNT(DISTINCT s) FROM ag;
SELECT id FROM ag WHERE id = (SELECT AVG(id) FROM ag WHERE id IN (1, 2, 4)) * 3;
-- What is cut, a server cuts.
SET group_concat_max_len = 12;
SELECT GROUP_CONCAT(s ORDER BY id) FROM ag;
SHOW COUNT(*) WARNINGS;
BEGIN;
UPDATE ag SET s = 'new' WHERE id = 1;
SELECT g, GROUP_CONCAT(s ORDER BY id) FROM ag GROUP BY g HAVING COUNT(*) > 1 ORDER BY g;
SELECT GROUP_CONCAT(s ORDER BY id) FROM ag;
COMMIT;
SELECT s FROM ag WHERE id = 1;
SET group_concat_max_len = DEFAULT, sql_mode = 'ONLY_FULL_GROUP_BY';
SELECT g, GROUP_CONCAT(s ORDER BY s, e), STD(n) FROM ag GROUP BY g ORDER BY g;
#! error 1055
SELECT s, GROUP_CONCAT(s ORDER BY s) FROM ag GROUP BY g;
#! error 1054
SELECT COUNT(*) FROM ag ORDER BY nothing;
-- Keys and expressions that are not what they seem.
SET sql_mode = '';
SELECT id FROM ag ORDER BY (e), id;
SELECT id FROM ag ORDER BY +1 DESC;
SELECT g, COUNT(*) FROM ag GROUP BY (1) ORDER BY 1;
SELECT MAX(e) + 0 FROM ag;
SELECT 2 * id % 2 + 1, COUNT(*) + 0 FROM ag WHERE id < 3 GROUP BY id % 2 + 1 ORDER BY 1;
CREATE TABLE ag_long (id INT NOT NULL PRIMARY KEY, j JSON, t TEXT) /*!999999 SHARD BY HASH (id) */;
INSERT INTO ag_long SELECT id, JSON_ARRAY(g), CONCAT(REPEAT('x', 2000), 99 - id) FROM ag;
#! unordered
SELECT JSON_OBJECT('j', j, 'n', COUNT(*)) FROM ag_long GROUP BY j;
SELECT id FROM ag_long ORDER BY t, id;
SELECT AVG(id) v FROM ag WHERE id IN (1, 2, 4) HAVING v * 3 = 7;
SELECT g, COUNT(*) FROM ag GROUP BY g ORDER BY `COUNT(*)`, g;
SELECT 2 AS v, g, COUNT(*) + 1 FROM ag GROUP BY v, g ORDER BY g;
#! mariadb
SELECT id, s, COUNT(*) FROM ag GROUP BY s, id LIMIT 5;
