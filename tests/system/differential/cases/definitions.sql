-- Tables that are replaced.
CREATE TABLE dr (id INT PRIMARY KEY, a INT) /*!999999 SHARD BY HASH (id) */;
INSERT INTO dr VALUES (1, 2), (2, 3), (3, 4);
#! mariadb
CREATE OR REPLACE TABLE dr (id INT PRIMARY KEY, b VARCHAR(5) DEFAULT 'x', KEY (b)) /*!999999 SHARD BY HASH (id) */;
SELECT * FROM dr;
INSERT INTO dr (id) VALUES (7), (8), (9);
#! error 1064
#! mariadb
CREATE OR REPLACE TABLE dr (id INT PRIMARY KEY, );
SELECT * FROM dr ORDER BY id;
#! error 1066
#! mariadb
CREATE OR REPLACE TABLE dr LIKE dr;
#! mariadb
CREATE OR REPLACE TABLE ds LIKE dr;
#! loose
CREATE TABLE IF NOT EXISTS ds LIKE dr;
SELECT COUNT(*) FROM ds;
CREATE VIEW dw AS SELECT * FROM dr;
SELECT COUNT(*) FROM dw;
DELETE dr.* FROM dr WHERE dr.id = 7;
DELETE FROM dr.* USING dr JOIN ds ON ds.id = dr.id + 100;
SELECT * FROM dr ORDER BY id;
DROP VIEW dw;
DROP TABLE dr, ds;

-- CREATE TABLE .. SELECT commits its rows, also without autocommit.
CREATE TABLE kept_source (id INT PRIMARY KEY) /*!999999 SHARD BY HASH (id) */;
INSERT INTO kept_source VALUES (1), (2), (3);
SET autocommit = 0;
#! loose
CREATE TABLE kept_copy SELECT * FROM kept_source;
ROLLBACK;
SET autocommit = 1;
#! loose
SELECT COUNT(*) FROM kept_copy;
