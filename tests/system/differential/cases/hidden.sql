-- Views that cannot be written out in a statement: temporary tables hide theirs, or its character set lacks their names.
#!loosely
#!origins
CREATE TABLE hd (id INT NOT NULL PRIMARY KEY, n INT) /*!999999 SHARD BY HASH (id) */;
CREATE TABLE hd_one (id INT NOT NULL PRIMARY KEY, n INT) /*!999999 SINGLE */;
CREATE TABLE hd_all (id INT NOT NULL PRIMARY KEY, n INT) /*!999999 BROADCAST */;
INSERT INTO hd VALUES (1,1),(2,2),(3,3),(4,4),(5,5),(6,6),(7,7),(8,8);
INSERT INTO hd_one VALUES (1,10),(2,20);
INSERT INTO hd_all VALUES (1,100),(3,300);
CREATE VIEW hd_rows AS SELECT id, n FROM hd WHERE n > 1;
CREATE VIEW hd_sum AS SELECT SUM(n) s FROM hd_rows;
CREATE VIEW hd_joined AS SELECT a.id, hd_one.n o, hd_all.n b FROM hd a LEFT JOIN hd_one USING (id) LEFT JOIN hd_all USING (id);
CREATE VIEW hd_few AS SELECT * FROM hd_all;
CREATE VIEW hd_named AS SELECT id, n AS größe, n AS 数 FROM hd;
CREATE FUNCTION hd_total() RETURNS INT READS SQL DATA RETURN (SELECT s FROM hd_sum) + (SELECT COUNT(*) FROM hd);
-- A server has run the function with the real view before.
CREATE VIEW hd_near AS SELECT * FROM hd_one;
CREATE FUNCTION hd_nearby() RETURNS INT READS SQL DATA RETURN (SELECT SUM(n) FROM hd_near);
BEGIN;
SELECT COUNT(*) FROM hd_one;
SELECT hd_nearby();
COMMIT;
SELECT hd_nearby();
BEGIN;
UPDATE hd_one SET n = 0;
#! mariadb
SELECT id, hd_nearby() FROM hd ORDER BY id;
ROLLBACK;
#! mariadb
SELECT id, hd_nearby() FROM hd ORDER BY id;
SELECT hd_nearby();
SET NAMES latin1;
SELECT * FROM hd_named ORDER BY id;
SET NAMES utf8mb4;
CREATE TEMPORARY TABLE hd (id INT, other CHAR(1));
INSERT INTO hd VALUES (2,'b'),(5,'e');
SELECT * FROM hd JOIN hd_rows USING (id) ORDER BY id;
SELECT hd_total();
CREATE TEMPORARY TABLE hd_one (x INT);
CREATE TEMPORARY TABLE hd_all (x INT);
START TRANSACTION READ ONLY;
SELECT * FROM hd_joined ORDER BY id;
SELECT * FROM hd_few ORDER BY id;
COMMIT;
-- The transaction's own changes are seen on both sides, and go with it.
DROP TEMPORARY TABLE hd;
BEGIN;
UPDATE hd SET n = n * 10;
CREATE TEMPORARY TABLE hd (id INT);
INSERT INTO hd VALUES (1);
SELECT s + 0, id FROM hd_sum, hd;
SELECT * FROM hd_rows ORDER BY id FOR UPDATE;
#! error 1054
SELECT nothing FROM hd_rows;
SELECT * FROM hd;
ROLLBACK;
SELECT s + 0, (SELECT COUNT(*) FROM hd) FROM hd_sum;
-- A view is hidden too.
CREATE TEMPORARY TABLE hd_rows SELECT 1 x;
SELECT s + 0, x FROM hd_sum, hd_rows;
#! session
DROP FUNCTION hd_total;
DROP FUNCTION hd_nearby;
DROP VIEW hd_near, hd_rows, hd_sum, hd_joined, hd_few, hd_named;
DROP TABLE hd, hd_one, hd_all;
