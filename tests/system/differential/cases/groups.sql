-- Groups that span shards, and what a statement makes of them.
CREATE TABLE ga (id INT NOT NULL PRIMARY KEY, city VARCHAR(20), x DECIMAL(10,3), f DOUBLE, n INT, born DATE, kind ENUM('z','a','m'), at DATETIME(3), t TIME, raw VARBINARY(8), word VARCHAR(10) CHARACTER SET latin1 COLLATE latin1_swedish_ci, big BIGINT UNSIGNED, moment TIMESTAMP NULL, r FLOAT) /*!999999 SHARD BY HASH (id) */;
CREATE TABLE gb (id INT NOT NULL PRIMARY KEY, name VARCHAR(20)) /*!999999 BROADCAST */;
INSERT INTO ga VALUES (1, 'Ulm', 10.125, 0.1, 3, '1990-01-02', 'z', '2026-01-01 10:00:00.123', '10:11:12', x'00ff', 'é', 18446744073709551615, '2026-01-01 00:00:01', 1.1);
INSERT INTO ga VALUES (2, 'Ulm', 20, 1e300, 4, '1991-03-04', 'a', NULL, '-01:00:00', x'27', 'f', 1, '2026-06-01 12:00:00', 2.3), (3, 'Bonn', 1, -0.5, 5, '1990-12-31', 'm', '2025-02-03 04:05:06', NULL, 'a''b', 'ö', 2, NULL, 3.3), (4, 'Bonn', 2, 2.5, NULL, NULL, 'z', '2026-02-03 04:05:06', '00:00:01', NULL, NULL, 3, '2026-01-05 00:00:00', 4.7);
INSERT INTO ga VALUES (5, NULL, 5.5, 7, 7, '1990-05-05', NULL, '2026-02-03 04:05:07', '00:00:02', 'x', 'x', 4, NULL, NULL), (6, 'Kiel', 0.333, 7, 8, '1990-05-06', 'a', '2026-02-03 04:05:08', '00:00:03', 'y', 'x', 5, NULL, 0.1), (7, 'Kiel', 0.333, 7, 9, '1999-05-06', 'a', '2026-02-03 04:05:09', '00:00:04', 'Y', 'y', 6, NULL, 0.1), (8, 'Kiel', 0.335, 7, 9, '1999-05-06', 'a', '2026-02-03 04:05:09', '00:00:04', 'Y', 'y', 6, NULL, 0.1), (9, '', 7, 7, 1, '1999-05-06', 'z', '2026-02-03 04:05:09', '00:00:04', '', '', 0, NULL, 0.1);
#! loose
INSERT INTO gb VALUES (3, 'three'), (4, 'four'), (9, 'nine');
#!loosely
SELECT city, SUM(x) / COUNT(*) FROM ga GROUP BY city ORDER BY city;
SELECT city, AVG(x) * 3, AVG(n) * 3, AVG(x) + 0 FROM ga GROUP BY city ORDER BY city;
SELECT AVG(x) * 3, AVG(n) / 7, ROUND(AVG(x), 2), SUM(f) + 1, MAX(big) - 1 FROM ga;
SELECT city, COUNT(*) FROM ga GROUP BY city HAVING COUNT(*) > 1 ORDER BY city;
SELECT city c, COUNT(*) k FROM ga GROUP BY c HAVING k > 1 AND c > 'b' ORDER BY k DESC, c;
SELECT city FROM ga GROUP BY city HAVING AVG(x) > 1.5 ORDER BY AVG(x) DESC;
SELECT city FROM ga GROUP BY city HAVING city IS NULL OR city = 'KIEL' ORDER BY city;
SELECT COUNT(*) FROM ga HAVING COUNT(*) > 100;
SELECT COUNT(*) + 1 FROM ga WHERE id > 100;
SELECT SUM(x) + 1, COUNT(*) FROM ga WHERE id > 100;
SELECT id, n * 2 AS twice FROM ga HAVING twice > 8 ORDER BY twice, id;
SELECT id, n FROM ga HAVING n > 8 ORDER BY id;
SELECT YEAR(born), COUNT(*) + 1 FROM ga GROUP BY YEAR(born) ORDER BY YEAR(born);
SELECT YEAR(born) + 1, COUNT(*) FROM ga GROUP BY YEAR(born) ORDER BY YEAR(born) DESC;
SELECT n DIV 2 AS half, GREATEST(COUNT(*), 2) FROM ga GROUP BY half ORDER BY half;
SELECT kind, COUNT(*) * 2 FROM ga GROUP BY kind ORDER BY kind;
SELECT kind, CONCAT(kind, '!', COUNT(*)) FROM ga GROUP BY kind HAVING kind <> 'm' ORDER BY 1;
SELECT MAX(at) + INTERVAL 1 DAY, MIN(t), ADDTIME(MAX(t), '01:00:00'), DATEDIFF(MAX(born), MIN(born)) FROM ga;
SELECT HEX(MAX(raw)), HEX(MIN(raw)), LENGTH(MAX(word)), UPPER(MIN(word)) FROM ga;
SELECT word, COUNT(*) + 0 FROM ga GROUP BY word ORDER BY word;
SELECT CONCAT(word, '-', city) AS both_of_them, COUNT(*) + 0 FROM ga GROUP BY both_of_them ORDER BY both_of_them;
SELECT b.name, SUM(a.x) * 2 AS s FROM ga a JOIN gb b ON b.id = a.n GROUP BY b.name ORDER BY s DESC;
SELECT a.city, COUNT(DISTINCT a.n) + COUNT(DISTINCT a.kind) FROM ga AS a GROUP BY a.city ORDER BY 1;
SELECT SUM(DISTINCT n) / COUNT(DISTINCT n), AVG(DISTINCT n) * 3 FROM ga;
SELECT city, COUNT(*) FROM ga GROUP BY city ORDER BY COUNT(*) DESC, city LIMIT 2;
SELECT city, MAX(word) AS w FROM ga GROUP BY city ORDER BY w, city LIMIT 1, 2;
SELECT DISTINCT COUNT(*) FROM ga GROUP BY city ORDER BY 1;
SELECT IF(COUNT(*) > 1, 'many', 'one') AS many, city FROM ga GROUP BY city ORDER BY many, city;
SELECT CASE WHEN SUM(n) > 10 THEN MIN(city) ELSE MAX(city) END FROM ga GROUP BY kind ORDER BY kind;
SELECT MAX(moment) + INTERVAL 1 SECOND, COUNT(*) FROM ga;
SELECT MAX(r) * 2, SUM(r) * 2 FROM ga WHERE id < 3;
SELECT SUM(n) / 0, COUNT(*) FROM ga;
SELECT city, SUM(x) / 3 FROM ga WHERE x > 0.3 AND city IN ('Kiel', 'Bonn') GROUP BY city ORDER BY SUM(x) / 3;
SELECT city, COUNT(*) FROM ga GROUP BY 1 HAVING MAX(n) > 4 ORDER BY 1;
#! error 1054
SELECT city, COUNT(*) FROM ga GROUP BY city HAVING nothing > 1;
#! error 1054
SELECT city, COUNT(*) FROM ga GROUP BY city HAVING n > 1 ORDER BY city;
#! error 1054
SELECT nothing + SUM(n) FROM ga;
#! error 1111
SELECT SUM(COUNT(*)) + 1 FROM ga;
SELECT ROUND(SUM(x), 1) AS x FROM ga GROUP BY city ORDER BY x;
SELECT COUNT(*) AS n FROM ga GROUP BY city HAVING n = 1 ORDER BY MIN(id);
SELECT city, BIT_AND(n), BIT_OR(n), BIT_XOR(id) FROM ga GROUP BY city ORDER BY city;
SELECT BIT_AND(big), BIT_OR(x), BIT_XOR(f < 1), BIT_OR(raw) FROM ga;
SELECT BIT_AND(n), BIT_OR(n), BIT_XOR(n) FROM ga WHERE id > 100;
SELECT BIT_XOR(n) + 1, COUNT(DISTINCT n), BIT_AND(n) FROM ga;
SELECT BIT_OR(n), COUNT(DISTINCT n), SUM(DISTINCT id) FROM ga;
SELECT city FROM ga GROUP BY city HAVING BIT_OR(n) > 4 ORDER BY BIT_XOR(id), city;
DROP TABLE ga, gb;
