-- A statement has one moment and one sequence of random numbers, on however many shards.
#!loosely
CREATE TABLE ma (id INT NOT NULL PRIMARY KEY, n INT, made DATETIME(6) DEFAULT NOW(6), changed DATETIME(6) ON UPDATE NOW(6)) /*!999999 SHARD BY HASH (id) */;
CREATE TABLE mb (id INT NOT NULL PRIMARY KEY, n INT, changed DATETIME(6) ON UPDATE NOW(6)) /*!999999 BROADCAST */;
INSERT INTO ma (id) VALUES (1), (2), (3), (4), (5), (6), (7), (8), (9);
UPDATE ma SET n = MICROSECOND(NOW(6));
SELECT COUNT(DISTINCT made), COUNT(DISTINCT changed), COUNT(DISTINCT n), MIN(changed > made) FROM ma;
#! shape
SELECT DISTINCT NOW(6) FROM ma;
SELECT MIN(NOW(6) + INTERVAL id - id DAY) = NOW(6) FROM ma;
-- The copies of a row stay equal.
INSERT INTO mb VALUES (1, 1, NULL);
UPDATE mb SET n = 2;
SELECT COUNT(DISTINCT mb.changed) FROM ma, mb;
-- Clocks go on, within a transaction too.
BEGIN;
UPDATE ma SET n = -1;
SELECT changed < NOW(6) FROM ma WHERE id = 1;
UPDATE ma SET n = -2 WHERE id > 3;
COMMIT;
SELECT COUNT(DISTINCT changed), MIN(changed < NOW(6)) FROM ma;
SET timestamp = 1000000000;
UPDATE ma SET n = 0;
SELECT DISTINCT changed, NOW() FROM ma;
SET timestamp = DEFAULT;
SELECT id, RAND(7) FROM ma ORDER BY id;
SELECT id FROM ma ORDER BY RAND(7) LIMIT 4;
UPDATE ma SET n = RAND(3) * 1000;
SELECT id, n, RAND(id) FROM ma ORDER BY id;
DROP TABLE ma, mb;
