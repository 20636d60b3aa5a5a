SET sql_mode = '', time_zone = '+00:00'
CREATE TABLE source (id INT PRIMARY KEY, f FLOAT, e ENUM('a', ''), t TIMESTAMP NULL, g FLOAT) /*!999999 SHARD BY HASH (id) */
CREATE TABLE target (id INT PRIMARY KEY, f FLOAT, e ENUM('a', ''), t TIMESTAMP NULL, d DOUBLE) /*!999999 SHARD BY HASH (id) */
CREATE TABLE calls (id INT) /*!999999 SHARD BY HASH (id) */
INSERT INTO source VALUES (1, -1e-60, 'invalid', '2025-10-26 00:30', 1), (2, 0, '', '2025-10-26 01:30', 1), (3, 0.1, 'a', '2025-01-01', 1)
SET time_zone = DEFAULT, @n = 0
CREATE FUNCTION counted(i INT) RETURNS INT BEGIN INSERT INTO calls VALUES (i); RETURN i; END
CREATE TRIGGER by_row BEFORE INSERT ON target FOR EACH ROW DELETE FROM calls WHERE id < 0
CREATE PROCEDURE with_assignment(i INT) BEGIN DECLARE x FLOAT; DECLARE y ENUM('a', ''); DECLARE z TIMESTAMP; DECLARE n INT; SELECT f, e, t, @n := @n + 1 INTO x, y, z, n FROM source WHERE id = i; INSERT INTO target VALUES (100 + n, x, y, z, x); END
CREATE PROCEDURE with_call(i INT) BEGIN DECLARE x FLOAT; DECLARE y ENUM('a', ''); DECLARE z TIMESTAMP; DECLARE n INT; SELECT counted(id), f, e, t INTO n, x, y, z FROM source WHERE id = i; INSERT INTO target VALUES (200 + n, x, y, z, x); END
CREATE PROCEDURE fetch_row(i INT, OUT x FLOAT, OUT z TIMESTAMP) SELECT f, t INTO x, z FROM source WHERE id = i
CREATE PROCEDURE fetch_member(i INT, OUT y ENUM('a', '')) SELECT e INTO y FROM source WHERE id = i
CREATE PROCEDURE store_row(i INT, x FLOAT, z TIMESTAMP) UPDATE source SET g = x, t = z WHERE id = i
CREATE PROCEDURE with_outputs(i INT) BEGIN DECLARE x FLOAT; DECLARE y ENUM('a', ''); DECLARE z TIMESTAMP; CALL fetch_row(i, x, z); CALL fetch_member(i, y); INSERT INTO target VALUES (300 + i, x, y, z, x); CALL store_row(i, x, z); END
CREATE PROCEDURE copy_row(i INT) BEGIN CALL with_assignment(i); CALL with_call(i); CALL with_outputs(i); END
CALL copy_row(1)
CALL copy_row(2)
CALL copy_row(3)
CREATE PROCEDURE with_distinct(i INT) BEGIN DECLARE y ENUM('a', ''); DECLARE z TIMESTAMP; DECLARE n INT; SELECT DISTINCT e, t, @m := id INTO y, z, n FROM source WHERE id = i; INSERT INTO target (id, e, t) VALUES (50 + n, y, z); END
CALL with_distinct(1)
CALL with_distinct(2)
INSERT INTO target (id) VALUES (61), (62), (63)
INSERT INTO target (id) SELECT id + 60 FROM source ON DUPLICATE KEY UPDATE f = source.f, e = source.e, t = (source.t)
SELECT id, ATAN2(g, -1) < 0, UNIX_TIMESTAMP(t) FROM source ORDER BY id
CREATE TRIGGER assigns BEFORE UPDATE ON source FOR EACH ROW SET NEW.g = OLD.f
CREATE TRIGGER reads_again AFTER UPDATE ON source FOR EACH ROW INSERT INTO target (id, f, d) VALUES (400 + NEW.id, NEW.g, NEW.g * 1e300)
UPDATE source SET g = 5
SELECT id, f * 1e0, ATAN2(f, -1) < 0, e + 0, UNIX_TIMESTAMP(t), d FROM target ORDER BY id
SELECT @n, COUNT(*) FROM calls
CREATE TABLE audit (id INT PRIMARY KEY, t TIMESTAMP NULL UNIQUE, s VARCHAR(30), d DATETIME, u INT) /*!999999 SHARD BY HASH (id) */
CREATE TRIGGER removed AFTER DELETE ON source FOR EACH ROW INSERT INTO audit VALUES (OLD.id, OLD.t, OLD.t, OLD.t, UNIX_TIMESTAMP(OLD.t))
INSERT INTO target (id, t) SELECT 500 + id, t FROM source
DELETE FROM source
SELECT id, UNIX_TIMESTAMP(t), s, d, u FROM audit ORDER BY id
SELECT id, UNIX_TIMESTAMP(t) FROM target WHERE id > 500 ORDER BY id
