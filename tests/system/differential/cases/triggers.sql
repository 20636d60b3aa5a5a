CREATE TABLE trg_seen (id INT NOT NULL PRIMARY KEY, v INT, note VARCHAR(60)) /*!999999 SHARD BY HASH (id) */;
CREATE TABLE trg_alone (id INT NOT NULL PRIMARY KEY AUTO_INCREMENT, v INT, note VARCHAR(60));
CREATE TABLE trg_all (id INT NOT NULL PRIMARY KEY, v INT) /*!999999 BROADCAST */;
CREATE TRIGGER watched_in BEFORE INSERT ON trg_seen FOR EACH ROW SET NEW.note = CONCAT(COALESCE(NEW.note, 'none'), '/in'), NEW.v = COALESCE(NEW.v, 0);
CREATE TRIGGER watched_up BEFORE UPDATE ON trg_seen FOR EACH ROW BEGIN IF NEW.v < OLD.v THEN SIGNAL SQLSTATE '45000' SET MESSAGE_TEXT = 'it went down', MYSQL_ERRNO = 5002; END IF; SET NEW.note = CONCAT(OLD.note, '+', NEW.v - OLD.v); END;
CREATE TRIGGER watched_out AFTER DELETE ON trg_seen FOR EACH ROW IF OLD.v > 100 THEN SIGNAL SQLSTATE '45000' SET MESSAGE_TEXT = 'it stays'; END IF;
CREATE TRIGGER trg_alone_in BEFORE INSERT ON trg_alone FOR EACH ROW SET NEW.v = NEW.v * 2;
CREATE TRIGGER trg_all_in BEFORE INSERT ON trg_all FOR EACH ROW SET NEW.v = NEW.id + 1;
INSERT INTO trg_seen VALUES (1, 1, 'a'), (2, NULL, NULL), (3, 3, 'c'), (4, 200, 'd'), (5, 5, 'e');
INSERT INTO trg_alone (v, note) VALUES (1, 'x'), (2, 'y');
INSERT INTO trg_all VALUES (1, 0), (2, 0);
SELECT * FROM trg_seen ORDER BY id;
SELECT * FROM trg_alone, trg_all ORDER BY 1, 4;
UPDATE trg_seen SET v = v + id;
UPDATE trg_seen SET v = 100, note = 'gone' WHERE id = 3;
#! error 5002
UPDATE trg_seen SET v = 0 WHERE id = 1;
#! error 5002
UPDATE trg_seen SET v = v - 1;
#! error 1644
DELETE FROM trg_seen WHERE id = 4;
DELETE FROM trg_seen WHERE id IN (2, 5);
SELECT * FROM trg_seen ORDER BY id;
INSERT INTO trg_seen (id, v) VALUES (1, 50) ON DUPLICATE KEY UPDATE v = VALUES(v);
INSERT INTO trg_seen SELECT id + 10, v, note FROM trg_alone;
SELECT * FROM trg_seen ORDER BY id;
#! error 1359
CREATE TRIGGER watched_in BEFORE INSERT ON trg_seen FOR EACH ROW SET NEW.v = 1;
#! error 1146
CREATE TRIGGER nowhere BEFORE INSERT ON missing FOR EACH ROW SET NEW.v = 1;
#! error 1054
CREATE TRIGGER wrong BEFORE INSERT ON trg_seen FOR EACH ROW SET NEW.nothing = 1;
CREATE TRIGGER IF NOT EXISTS watched_in BEFORE INSERT ON trg_seen FOR EACH ROW SET NEW.v = 1;
DROP TRIGGER watched_up;
#! error 1360
DROP TRIGGER watched_up;
DROP TRIGGER IF EXISTS watched_up;
UPDATE trg_seen SET v = 0 WHERE id = 1;
SELECT * FROM trg_seen WHERE id = 1;
#! refused
UPDATE trg_seen SET id = id + 100 WHERE id = 3;
CREATE TABLE trg_twice (id INT NOT NULL PRIMARY KEY, mail VARCHAR(20), UNIQUE KEY (mail)) /*!999999 SHARD BY HASH (id) */;
CREATE TRIGGER trg_trimmed BEFORE INSERT ON trg_twice FOR EACH ROW SET NEW.mail = TRIM(NEW.mail);
CREATE TRIGGER trg_lowered BEFORE INSERT ON trg_twice FOR EACH ROW SET NEW.mail = LOWER(NEW.mail);
INSERT INTO trg_twice VALUES (1, ' Mixed ');
SELECT id, HEX(mail) FROM trg_twice;

-- A row that references itself cannot change its key.
CREATE TABLE trg_root (id INT PRIMARY KEY, parent INT, FOREIGN KEY (parent) REFERENCES trg_root (id) ON UPDATE CASCADE) /*!999999 SHARD BY HASH (id) */;
INSERT INTO trg_root VALUES (1, 1), (2, NULL), (3, NULL);
#! error 1451
UPDATE trg_root SET id = 50, parent = 50 WHERE id = 1;
#! error 1451
UPDATE trg_root SET id = 50, parent = NULL WHERE id = 1;
#! error 1452
UPDATE trg_root SET id = 50, parent = 2 WHERE id = 2;
UPDATE trg_root SET id = 50, parent = 50 WHERE id = 3;
SELECT * FROM trg_root ORDER BY id;

-- A trigger's handler does not catch the statement's time limit.
CREATE TRIGGER trg_sleeping AFTER INSERT ON trg_root FOR EACH ROW BEGIN DECLARE CONTINUE HANDLER FOR SQLEXCEPTION SET @trg_caught = 1; SELECT COUNT(*) INTO @trg_slept FROM trg_twice WHERE SLEEP(60) = 0; END;
#! mariadb
SET max_statement_time = 1;
#! mariadb
#! error 1969
INSERT INTO trg_root VALUES (4, NULL);
#! mariadb
SET max_statement_time = DEFAULT;
SELECT COUNT(*), @trg_caught IS NULL FROM trg_root;
