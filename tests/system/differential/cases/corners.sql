-- Corners of the grammar, and settings of the session that reach into plans.
#!loosely
#!origins
CREATE TABLE co (id INT NOT NULL PRIMARY KEY, g BIGINT, s VARCHAR(20), d DATE, j TEXT) /*!999999 SHARD BY HASH (id) */;
CREATE TABLE co_all (id INT NOT NULL PRIMARY KEY, v BIGINT) /*!999999 BROADCAST */;
INSERT INTO co VALUES (1,1,' a ','2020-01-01','[1,2]'),(2,1,'b','2020-01-02','[]'),(3,2,'c ',NULL,'[4]'),(4,2,' d',NULL,NULL),(5,3,'5x',NULL,'[5,1]'),(6,4,'f',NULL,'[6]');
INSERT INTO co_all VALUES (1,1),(2,2);
SELECT COUNT(*) FROM co USE INDEX FOR GROUP BY (PRIMARY) IGNORE INDEX FOR ORDER BY (PRIMARY) WHERE g > 1;
SELECT TRIM(LEADING FROM s) t, TRIM(TRAILING FROM s) FROM co WHERE d = {d '2020-01-01'} OR id > 2 ORDER BY t;
SELECT a.id, b.id FROM co a JOIN co b ON a.g = b.id WHERE LENGTH(TRIM(LEADING FROM a.s)) = 2 ORDER BY 1;
UPDATE co SET s = TRIM(BOTH FROM s), d = {d '2021-01-01'} WHERE id = 1;
SELECT id, n FROM co, JSON_TABLE(j, '$[*]' COLUMNS (n INT PATH '$')) x WHERE id = 5 ORDER BY n;
SELECT id, x.* FROM co LEFT JOIN JSON_TABLE(co.j, '$[*]' COLUMNS (n INT PATH '$')) x ON n = id WHERE g < 3 ORDER BY id;
SELECT x.id, co.g FROM JSON_TABLE('[1,4,9]', '$[*]' COLUMNS (id INT PATH '$')) x LEFT JOIN co USING (id) ORDER BY 1;
SELECT id FROM co WHERE (SELECT COUNT(*) FROM JSON_TABLE(j, '$[*]' COLUMNS (id INT PATH '$')) x WHERE id = 1) > 0 ORDER BY 1;
CREATE VIEW co_view AS SELECT id AS k, n FROM co, JSON_TABLE(j, '$[*]' COLUMNS (n INT PATH '$')) x;
SELECT k + 0, n + 0 FROM co_view ORDER BY 1, 2;
INSERT INTO co (id, g) SELECT n, n FROM JSON_TABLE('[81,82,83,84]', '$[*]' COLUMNS (n INT PATH '$')) x;
DELETE FROM co WHERE id IN (SELECT n FROM JSON_TABLE('[81]', '$[*]' COLUMNS (n INT PATH '$')) x);
#! mariadb
DELETE FROM co WHERE id > 50 ORDER BY id DESC LIMIT 2 RETURNING id;
#! mariadb
SELECT id FROM co ORDER BY g, id OFFSET 2 ROWS;
#! mariadb
SELECT COUNT(*) FROM co GROUP BY id OFFSET 2 ROWS;
#! mariadb
SELECT COUNT(*) FROM co WHERE ROWNUM() <= 2;
#! mariadb
SELECT r FROM (SELECT id, s, ROWNUM() r FROM co) x WHERE id = 5;
#! mariadb
UPDATE co SET d = '2030-01-01' WHERE ROWNUM() <= 1;
#! mariadb
INSERT INTO co (id, s) VALUES (91, ROWNUM()), (92, ROWNUM()), (93, ROWNUM()), (94, ROWNUM());
SELECT id, s FROM co ORDER BY id;
-- Aggregates into variables.
SELECT COUNT(*), SUM(g * 0.25), MAX(s), MIN(d), SUM(g) + 1, SUM(g * 0.1e0) > 0 INTO @a, @b, @c, @d, @e, @f FROM co WHERE id < 7;
SELECT @a, @b, @c, COLLATION(@c), @d, @e, @f;
SET @a = (SELECT MAX(g) FROM co WHERE g > 1000);
SET @b = (SELECT COUNT(DISTINCT g) FROM co WHERE g < @b);
SELECT SUM(g / 3) FROM co INTO @c;
SET @d = (SELECT AVG(g) FROM co WHERE id < 7);
SELECT @a IS NULL, @b, @c, @d;
#! error 1222
SELECT COUNT(*), MAX(g) INTO @a FROM co;
-- Counters.
UPDATE co SET g = LAST_INSERT_ID(g + 10) WHERE g = 3;
WITH c AS (SELECT g FROM co) SELECT LAST_INSERT_ID(), COUNT(*) FROM c;
UPDATE co_all SET v = LAST_INSERT_ID(v + 20) WHERE id = 1;
(SELECT LAST_INSERT_ID());
INSERT INTO co_all VALUES (1, 0) ON DUPLICATE KEY UPDATE v = LAST_INSERT_ID(v + 40);
#! mariadb
INSERT INTO co (id) VALUES (300) RETURNING LAST_INSERT_ID(), id;
SET last_insert_id = 55;
SELECT LAST_INSERT_ID(), @@local.last_insert_id;
SELECT s + 0 FROM co ORDER BY id;
(SELECT @@warning_count, @@error_count);
SELECT s + 0 FROM co ORDER BY id;
SET @w = @@warning_count;
SELECT @w;
-- A clock that was stopped runs again, on all shards.
SET timestamp = 1000;
SET timestamp = DEFAULT;
SET @t = NOW(6);
SELECT id, NOW(6) > @t FROM co ORDER BY id;
CREATE FUNCTION co_now() RETURNS DATETIME(6) NO SQL RETURN NOW(6);
SELECT COUNT(DISTINCT co_now()) FROM co;
CREATE VIEW co_called AS SELECT co_now() IS NULL;
SELECT * FROM co_called;
DROP VIEW co_called, co_view;
DROP FUNCTION co_now;
SET SESSION TRANSACTION READ ONLY;
SET default_tmp_storage_engine = MEMORY;
SELECT j, COUNT(*) + 1 FROM co GROUP BY j HAVING COUNT(*) > 0 ORDER BY 1;
SELECT MAX(n) FROM (SELECT COUNT(*) n FROM co GROUP BY g) x;
SELECT COUNT(*) FROM co a JOIN co b ON a.g = b.id;
#!session
-- Changes with arguments that have more than a value.
CREATE TABLE co_words (id INT NOT NULL PRIMARY KEY, name VARCHAR(20), n INT) /*!999999 SHARD BY HASH (id) */;
INSERT INTO co_words VALUES (1,'Ann',0),(2,'Anne',0),(3,'Bob',0),(4,'Rob',0),(5,'Cy',0),(6,'An',0);
UPDATE co_words SET n = INTERVAL(id, 2, 5) WHERE name SOUNDS LIKE 'Ann' OR id = 5;
UPDATE co_words SET name = CONCAT(name, CHAR(65, 66 USING utf8mb4), HEX(WEIGHT_STRING(CAST(id AS BINARY) AS BINARY(2)))) WHERE id > 2;
UPDATE co_words SET name = CAST(CAST(name AS CHAR(4) BINARY) AS CHAR ASCII) WHERE id > 4;
#! mariadb
UPDATE co_words SET n = n + COLUMN_GET(COLUMN_CREATE('a', id AS INT, 'b', 1), 'a' AS INT);
INSERT INTO co_words SELECT id + 10, name, INTERVAL(id, 3, 4) FROM co_words;
DELETE FROM co_words WHERE name SOUNDS LIKE 'Anne' AND id < 10;
SELECT * FROM co_words ORDER BY id;
-- A shard key may get a wider type.
#! plain
ALTER TABLE co_words MODIFY id BIGINT NOT NULL COMMENT 'wider';
#! cluster
ALTER TABLE co_words MODIFY id BIGINT NOT NULL COMMENT 'wider';
ALTER TABLE co_words CHANGE id id BIGINT NOT NULL;
INSERT INTO co_words VALUES (5000000000,'far',0),(5000000001,'farther',0);
SELECT name FROM co_words WHERE id = 5000000001;
SELECT name FROM co_words WHERE id = 4;
DROP TABLE co_words;
