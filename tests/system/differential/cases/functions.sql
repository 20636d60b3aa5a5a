-- Functions of their arguments are the same on every shard.
CREATE TABLE fu (id INT NOT NULL PRIMARY KEY, g INT, v VARCHAR(20)) /*!999999 SHARD BY HASH (id) */;
INSERT INTO fu VALUES (1, 1, 'a'), (2, 1, 'b'), (3, 2, 'c'), (4, 2, NULL), (5, 3, 'e');
CREATE FUNCTION twice(x INT) RETURNS INT DETERMINISTIC NO SQL RETURN x * 2;
#! loose
CREATE FUNCTION steps(n INT) RETURNS VARCHAR(100) DETERMINISTIC NO SQL BEGIN DECLARE text VARCHAR(100) DEFAULT ''; DECLARE i INT DEFAULT 0; WHILE i < n DO SET text = CONCAT(text, i), i = i + 1; END WHILE; RETURN text; END;
#! error 1304
CREATE FUNCTION twice(x INT) RETURNS INT DETERMINISTIC NO SQL RETURN x * 3;
#! loosely
SELECT twice(21), steps(4);
SELECT id, twice(g), steps(id) FROM fu WHERE id = 3;
SELECT id, twice(g), steps(id) FROM fu ORDER BY id;
SELECT twice(g) t, COUNT(*), SUM(twice(id)) FROM fu GROUP BY twice(g) ORDER BY t;
SELECT a.id, twice(b.id) FROM fu a JOIN fu b ON a.g = twice(b.g) ORDER BY 1, 2;
UPDATE fu SET g = twice(g) WHERE twice(id) > 6;
SELECT * FROM fu ORDER BY id;
INSERT INTO fu VALUES (twice(10), steps(2), 'x');
SELECT * FROM fu ORDER BY id;
DROP FUNCTION twice;
DROP FUNCTION IF EXISTS steps;
#! error 1305
SELECT twice(1);
#! error 1305
DROP FUNCTION twice;
DROP TABLE fu;
