-- Keys and foreign keys of every kind, under any shard key.
#! loosely
#! origins
CREATE DATABASE schemas_;
USE schemas_;

-- A dump: tables in alphabetical order, explicit ids, locks, and no foreign key checks.
SET foreign_key_checks = 0;
CREATE TABLE line (cart INT, n INT, PRIMARY KEY (cart, n), FOREIGN KEY (cart) REFERENCES shop_cart (id) ON DELETE CASCADE) /*!999999 SHARD BY HASH (cart) COLOCATE (shop_cart) */;
CREATE TABLE note (cart INT NOT NULL, t TEXT) /*!999999 SHARD BY RANGE (cart) COLOCATE (shop_range) */;
INSERT INTO line VALUES (1, 1), (2, 1), (3, 1), (3, 2);
INSERT INTO note VALUES (1, 'a'), (1, 'a'), (8, 'b');
CREATE TABLE shop_cart (id INT AUTO_INCREMENT PRIMARY KEY, owner INT) AUTO_INCREMENT = 4 /*!999999 SHARD BY HASH (id) */;
CREATE TABLE shop_range (id INT PRIMARY KEY) /*!999999 SHARD BY RANGE (id) (VALUES LESS THAN (5) ON s2, VALUES LESS THAN (MAXVALUE) ON s3) */;
CREATE TABLE visit (id BIGINT AUTO_INCREMENT PRIMARY KEY, cart INT, CONSTRAINT of_cart FOREIGN KEY (cart) REFERENCES shop_cart (id) ON DELETE SET NULL ON UPDATE CASCADE) AUTO_INCREMENT = 9 /*!999999 SHARD BY HASH (cart) */;
LOCK TABLES visit WRITE;
INSERT INTO visit VALUES (1, 1), (2, 2), (3, 3), (8, NULL);
UNLOCK TABLES;
INSERT INTO shop_cart VALUES (1, 7), (2, 7), (3, 8);
SET foreign_key_checks = 1;
SELECT * FROM note ORDER BY cart;
#! error 1062
INSERT INTO visit VALUES (2, 1);
#! error 1062
INSERT INTO visit VALUES (20, 1), (20, 2), (20, 3);
#! error 1062
INSERT INTO visit SELECT id, 4 - id FROM shop_cart;
INSERT INTO visit VALUES (2, 1) ON DUPLICATE KEY UPDATE cart = 3;
#! error 1452
INSERT INTO visit (id, cart) VALUES (30, 99);
INSERT INTO visit (id, cart) VALUES (40, 1);
INSERT INTO visit (cart) VALUES (2);
SELECT COUNT(*), COUNT(DISTINCT id), MAX(id) > 40 FROM visit;
DELETE FROM visit WHERE id > 40;
BEGIN;
DELETE FROM shop_cart WHERE owner = 7;
SELECT * FROM line ORDER BY cart, n;
SELECT * FROM visit ORDER BY id;
ROLLBACK;
#! error 1451
UPDATE shop_cart SET id = 9 WHERE id = 3;
#! error 1701
TRUNCATE shop_cart;
SELECT constraint_name, referenced_table_name, delete_rule FROM information_schema.referential_constraints WHERE constraint_schema = 'schemas_' ORDER BY 1;
#! mariadb
INSERT INTO visit VALUES (50, 1), (51, 2) RETURNING id, cart + 1;
#! mariadb
DELETE FROM shop_cart WHERE id = 2 RETURNING *;

-- Renaming a parent or its column keeps the key.
ALTER TABLE shop_cart RENAME TO basket;
#! error 1452
INSERT INTO visit VALUES (60, 99);
INSERT INTO visit VALUES (60, 1);

-- A key that is added later is checked for the existing rows.
CREATE TABLE branch (code VARCHAR(9) PRIMARY KEY);
CREATE TABLE posting (account INT, n INT, branch VARCHAR(9), PRIMARY KEY (account, n)) /*!999999 SHARD BY HASH (account) */;
INSERT INTO branch VALUES ('north');
INSERT INTO posting VALUES (1, 1, 'NORTH'), (2, 1, 'south'), (3, 1, NULL);
#! error 1452
ALTER TABLE posting ADD FOREIGN KEY (branch) REFERENCES branch (code);
INSERT INTO branch VALUES ('south');
#! plain
ALTER TABLE posting ADD CONSTRAINT of_branch FOREIGN KEY (branch) REFERENCES branch (code);
#! cluster
ALTER TABLE posting ADD CONSTRAINT of_branch FOREIGN KEY (branch) REFERENCES branch (code);
#! plain
ALTER TABLE posting ADD amount INT, ALGORITHM = COPY;
#! cluster
ALTER TABLE posting ADD amount INT, ALGORITHM = COPY;
UPDATE posting SET n = n + 1, amount = 5;
#! error 1451
DELETE FROM branch WHERE code = 'north';
#! error 1452
UPDATE posting SET branch = 'west';
ALTER TABLE posting DROP FOREIGN KEY of_branch;
DELETE FROM branch;

-- Shard keys.
CREATE TABLE by_null (id INT PRIMARY KEY, k BIGINT, d DATE) /*!999999 SHARD BY HASH (k, d) */;
INSERT INTO by_null VALUES (1, NULL, NULL), (2, 0, NULL), (3, NULL, '2026-01-01'), (4, 5, '2026-01-01');
INSERT INTO by_null (id) VALUES (5);
#! error 1062
INSERT INTO by_null VALUES (1, 9, NULL);
UPDATE by_null SET k = NULL WHERE id = 4;
SELECT k, d, COUNT(*) FROM by_null GROUP BY k, d ORDER BY k, d;
SELECT id FROM by_null WHERE k IS NULL AND d <=> NULL ORDER BY id;
CREATE TABLE by_enum (id INT PRIMARY KEY, e ENUM('Z', 'it''s', 'a') NOT NULL) /*!999999 SHARD BY LIST (e) (VALUES IN (1) ON s1, VALUES IN (3) ON s2, DEFAULT ON s3) */;
INSERT INTO by_enum VALUES (1, 'Z'), (2, 'z'), (3, 'it''s'), (4, 3);
INSERT INTO by_enum (id) VALUES (5);
SELECT id FROM by_enum WHERE e = 'Z' ORDER BY id;
SELECT id FROM by_enum WHERE e < 'j' ORDER BY id;
CREATE TABLE by_time (id INT PRIMARY KEY, at TIMESTAMP(3) NULL);
SET time_zone = '+02:00';
INSERT INTO by_time VALUES (1, '2026-01-01 01:00:00.5'), (2, '2026-01-01 03:00:00'), (3, NULL);
ALTER TABLE by_time /*!999999 SHARD BY RANGE (at) (VALUES LESS THAN (DATE 2026-01-01) ON s2, VALUES LESS THAN (MAXVALUE) ON s3) */;
INSERT INTO by_time VALUES (4, '2025-01-01');
SET time_zone = '+00:00';
SELECT * FROM by_time WHERE at < '2026-01-01' ORDER BY id;
SET time_zone = DEFAULT;
CREATE TABLE by_sum (id INT PRIMARY KEY, a INT, s INT AS (a * 2) VIRTUAL) /*!999999 SHARD BY HASH (s) */;
INSERT INTO by_sum (id, a) VALUES (1, 1), (2, 2), (3, 3), (4, NULL);
UPDATE by_sum SET a = a + 5 WHERE id < 3;
SELECT id FROM by_sum WHERE s = 14;

-- Unique keys without the shard key.
CREATE TABLE kinds (id INT PRIMARY KEY, p VARCHAR(50), e ENUM('a', 'b'), f DOUBLE, ts TIMESTAMP NULL, s SET('x', 'y'), gone INT, live INT AS (IF(gone IS NULL, 1, NULL)) VIRTUAL, m VARCHAR(9), UNIQUE (p(3)), UNIQUE (e), UNIQUE (f DESC), UNIQUE (ts), UNIQUE (s), UNIQUE (m, live)) /*!999999 SHARD BY HASH (id) */;
INSERT INTO kinds (id, p, e, f, ts, s, m) VALUES (1, 'abcdef', 'a', 0.1, '2026-01-01', 'x,y', 'm');
#! error 1062
INSERT INTO kinds (id, p) VALUES (2, 'ABCx');
#! error 1062
INSERT INTO kinds (id, p) VALUES (2, 'abc');
#! error 1062
INSERT INTO kinds (id, e) VALUES (2, 1);
#! error 1062
INSERT INTO kinds (id, f) VALUES (2, 1e-1);
#! error 1062
INSERT INTO kinds (id, ts) VALUES (2, 20260101);
#! error 1062
INSERT INTO kinds (id, s) VALUES (2, 'y,x');
#! error 1062
INSERT INTO kinds (id, m) VALUES (2, 'M');
UPDATE kinds SET gone = 1 WHERE id = 1;
INSERT INTO kinds (id, m) VALUES (2, 'M');
INSERT INTO kinds (id, p) VALUES (3, 'abcz') ON DUPLICATE KEY UPDATE f = 2;
SELECT id, f FROM kinds ORDER BY id;
#! mariadb
CREATE TABLE long_key (id INT PRIMARY KEY, t TEXT, UNIQUE (t)) /*!999999 SHARD BY HASH (id) */;
#! mariadb
INSERT INTO long_key VALUES (1, REPEAT('a', 5000)), (2, CONCAT(REPEAT('a', 5000), 'b'));
#! mariadb plain
ALTER TABLE long_key ADD n INT, MODIFY t MEDIUMTEXT;
#! mariadb cluster
ALTER TABLE long_key ADD n INT, MODIFY t MEDIUMTEXT;
#! mariadb error 1062
INSERT INTO long_key VALUES (3, CONCAT(REPEAT('A', 5000), ' '), 1);

-- Migrations.
CREATE TABLE reader (id INT PRIMARY KEY, mail VARCHAR(9) COLLATE utf8mb4_bin NOT NULL UNIQUE, x INT) /*!999999 SHARD BY HASH (id) */;
INSERT INTO reader VALUES (1, 'a', 1), (2, 'b', 1), (3, 'A', 1);
#! plain
ALTER TABLE reader MODIFY id BIGINT, MODIFY mail VARCHAR(99) COLLATE utf8mb4_bin NOT NULL, ADD nick VARCHAR(9) UNIQUE;
#! cluster
ALTER TABLE reader MODIFY id BIGINT, MODIFY mail VARCHAR(99) COLLATE utf8mb4_bin NOT NULL, ADD nick VARCHAR(9) UNIQUE;
ALTER TABLE reader CHANGE mail email VARCHAR(200) COLLATE utf8mb4_bin NOT NULL, RENAME INDEX mail TO email;
#! error 1062
ALTER TABLE reader MODIFY email VARCHAR(200) COLLATE utf8mb4_general_ci NOT NULL;
#! error 1062
ALTER TABLE reader ADD y INT, ADD UNIQUE (x);
#! error 1062
INSERT INTO reader VALUES (4, 'b', 1, NULL);
#! error 1062
UPDATE reader SET nick = 'n';
SELECT * FROM reader WHERE email = 'A';
SELECT index_name, non_unique, column_name FROM information_schema.statistics WHERE table_schema = 'schemas_' AND table_name = 'reader' ORDER BY 1;
ALTER TABLE reader DROP INDEX email, ADD INDEX email (email);
INSERT INTO reader VALUES (4, 'b', 1, NULL);
ALTER TABLE reader /*!999999 SINGLE */;
#! error 1062
UPDATE reader SET nick = 'n';

-- No primary key.
CREATE TABLE heap (a INT, b INT, changed TIMESTAMP NOT NULL DEFAULT '2020-01-01' ON UPDATE CURRENT_TIMESTAMP, UNIQUE (b));
INSERT INTO heap (a, b) VALUES (1, NULL), (1, NULL), (2, 2), (3, 3);
UPDATE heap JOIN by_sum ON by_sum.id = heap.a SET heap.b = heap.b + 10, changed = changed;
ALTER TABLE heap /*!999999 SHARD BY HASH (a) */;
UPDATE heap SET a = a + 1, changed = changed;
#! error 1062
INSERT INTO heap (a, b) VALUES (9, 12);
SELECT * FROM heap ORDER BY a;
SELECT column_name FROM information_schema.columns WHERE table_schema = 'schemas_' AND table_name = 'heap' ORDER BY ordinal_position;
SHOW COLUMNS FROM heap;
DELETE FROM heap WHERE b IS NULL LIMIT 1;
ALTER TABLE heap ADD PRIMARY KEY (a);
SELECT * FROM heap ORDER BY a;

-- Generated ids follow the session's series.
CREATE TABLE series (id INT AUTO_INCREMENT PRIMARY KEY, k INT) /*!999999 SHARD BY HASH (k) */;
SET auto_increment_increment = 10, auto_increment_offset = 3;
INSERT INTO series (k) VALUES (1), (2), (3);
SELECT LAST_INSERT_ID();
SELECT id, k FROM series ORDER BY id;
SET auto_increment_increment = DEFAULT, auto_increment_offset = DEFAULT;
-- An upsert that fires a trigger adds no index entry for the row that it did not insert.
CREATE TABLE login (id INT PRIMARY KEY, mail VARCHAR(9) UNIQUE, n INT) /*!999999 SHARD BY HASH (id) */;
CREATE TRIGGER counted BEFORE UPDATE ON login FOR EACH ROW SET NEW.n = NEW.n * 2;
INSERT INTO login VALUES (1, 'a', 1);
#! loose
INSERT INTO login VALUES (1, 'b', 1) ON DUPLICATE KEY UPDATE n = n + 1;
INSERT INTO login VALUES (2, 'b', 1), (3, 'c', 1);
-- With ORDER BY, a unique key is checked for each row.
#! error 1062
UPDATE login SET mail = CHAR(ASCII(mail) + 1) ORDER BY id;

-- CREATE TABLE .. SELECT sees the current columns of a table that was recreated.
CREATE TABLE source (a INT, b INT);
CREATE TABLE target SELECT * FROM source;
DROP TABLE source, target;
CREATE TABLE source (a INT);
CREATE TABLE target SELECT * FROM source;

-- A parent may have the name of one of Shardline's own tables. Restricting children are reported before a duplicate key.
CREATE TABLE gtx (id INT PRIMARY KEY) /*!999999 SHARD BY HASH (id) */;
CREATE TABLE clerk (id INT PRIMARY KEY, gtx INT, FOREIGN KEY (gtx) REFERENCES gtx (id)) /*!999999 SHARD BY HASH (id) */;
ALTER TABLE clerk ADD COLUMN name TEXT;
INSERT INTO gtx VALUES (1), (2), (3);
INSERT INTO clerk VALUES (7, 1, 'a');
#! error 1451
UPDATE gtx SET id = 2 WHERE id = 1;

-- ON DUPLICATE KEY UPDATE reads the source of a write that runs row by row.
CREATE TABLE assignment (clerk INT PRIMARY KEY, office INT, day INT, title VARCHAR(9)) /*!999999 SHARD BY HASH (clerk) */;
INSERT INTO assignment VALUES (7, 2, -3, 'it''s'), (8, 3, 4, NULL), (9, 1, 5, 'c');
INSERT INTO clerk SELECT clerk, office, title FROM assignment p ON DUPLICATE KEY UPDATE gtx = p.office, name = CONCAT(clerk.name, title, 1-day);
SELECT * FROM clerk ORDER BY id;
INSERT INTO clerk (id, gtx) SELECT clerk, 1 FROM assignment ORDER BY 1 ON DUPLICATE KEY UPDATE name = CONCAT(schemas_.assignment.day, DATE '2020-01-01' + INTERVAL 1 DAY);
SELECT * FROM clerk ORDER BY id;
INSERT INTO clerk (id, gtx) SELECT * FROM (SELECT MAX(clerk) AS latest, COUNT(*) n FROM assignment) d ON DUPLICATE KEY UPDATE gtx = n, name = latest;
#! error 1452
INSERT INTO clerk (id, gtx) SELECT clerk, office FROM assignment ON DUPLICATE KEY UPDATE gtx = office + 1;
SELECT * FROM clerk ORDER BY id;
DROP DATABASE schemas_;
