-- Writes whose steps the proxy runs, with values that their columns round, clip or reject.
#! loosely
CREATE DATABASE conversions;
USE conversions;
CREATE TABLE history (id INT AUTO_INCREMENT PRIMARY KEY, note VARCHAR(200)) /*!999999 SHARD BY HASH (id) */;
CREATE TABLE item (id INT PRIMARY KEY, small TINYINT, code VARCHAR(3), day DATE, at DATETIME, span TIME, kind ENUM('a', 'b'), bits BIT(4), born YEAR, n INT NOT NULL DEFAULT 0, next_small INT AS (small + 1) STORED) /*!999999 SHARD BY HASH (id) */;
CREATE TRIGGER adding BEFORE INSERT ON item FOR EACH ROW INSERT INTO history (note) VALUES (CONCAT_WS('|', 'add', NEW.id, NEW.small, NEW.code, NEW.day, NEW.at, NEW.span, NEW.kind, NEW.bits + 0, NEW.born, NEW.next_small));
CREATE TRIGGER changed AFTER UPDATE ON item FOR EACH ROW INSERT INTO history (note) VALUES (CONCAT_WS('|', 'change', NEW.id, NEW.small, NEW.code, NEW.day, NEW.at, NEW.span, NEW.kind, NEW.bits + 0, NEW.born, NEW.next_small, NEW.n));
CREATE TABLE keyed (id INT, small TINYINT, code VARCHAR(3), day DATE, kind ENUM('a', 'b'), n INT NOT NULL DEFAULT 0, note CHAR(3) INVISIBLE, PRIMARY KEY (id, small, code, day, kind)) /*!999999 SHARD BY HASH (id) */;
CREATE TRIGGER key_added AFTER INSERT ON keyed FOR EACH ROW INSERT INTO history (note) VALUES (CONCAT_WS('|', 'key', NEW.id, NEW.small, NEW.code, NEW.day, NEW.kind));
CREATE TRIGGER key_changed AFTER UPDATE ON keyed FOR EACH ROW INSERT INTO history (note) VALUES (CONCAT_WS('|', 'rekey', NEW.id, NEW.small, NEW.code, NEW.day, NEW.kind, NEW.n));
INSERT INTO item (id) VALUES (1), (2);
INSERT INTO keyed VALUES (1, 127, 'abc', '2020-01-01', 'b', 0);

-- Strict mode rejects a value even if its row is a duplicate, or would be one once the value is clipped.
SET sql_mode = 'STRICT_ALL_TABLES';
#! error 1406
INSERT INTO keyed VALUES (1, 127, 'abcd', '2020-01-01', 'b', 0) ON DUPLICATE KEY UPDATE n = n + 1;
#! error 1264
INSERT INTO keyed VALUES (1, 300, 'abc', '2020-01-01', 'b', 0) ON DUPLICATE KEY UPDATE n = n + 1;
#! error 1406
REPLACE INTO keyed VALUES (1, 127, 'abcd', '2020-01-01', 'b', 5);
#! error 1264
INSERT INTO keyed VALUES (1, 127, 'abc', '2020-01-01', 'b', 1e20) ON DUPLICATE KEY UPDATE n = n + 1;
#! error 1048
INSERT INTO keyed VALUES (1, 127, 'abc', '2020-01-01', 'b', NULL) ON DUPLICATE KEY UPDATE n = n + 1;
#! error 1406
INSERT INTO item (id, code) VALUES (1, 'abcd') ON DUPLICATE KEY UPDATE code = VALUES(code);
#! error 1406
INSERT INTO keyed (id, small, code, day, kind, note) VALUES (1, 127, 'abc', '2020-01-01', 'b', REPEAT('a', 4)) ON DUPLICATE KEY UPDATE n = n + 1;
#! error 1292
INSERT INTO item (id, day) VALUES (1, '2021-02-31') ON DUPLICATE KEY UPDATE n = n + 1;
INSERT INTO keyed VALUES (1, 126.6, 'abc', 20200101, 2, 0) ON DUPLICATE KEY UPDATE n = n + 1;
SELECT * FROM keyed;

-- IGNORE adjusts it.
INSERT IGNORE INTO keyed VALUES (1, 300, 'abcd', '2020-01-01', 'B', 0) ON DUPLICATE KEY UPDATE n = n + 1;
INSERT IGNORE INTO keyed VALUES (2, -300, 'wxyz', '2021-02-31', 'c', 0);
UPDATE IGNORE keyed SET small = 200, day = 'never' WHERE id = 2;
INSERT IGNORE INTO item (id, small, code, day, at, span, kind, bits, born) VALUES (1, 300, 'abcd', '2021-02-31', 'x', '999:00:00', 'c', 99, 1800) ON DUPLICATE KEY UPDATE small = VALUES(small), code = VALUES(code), day = VALUES(day), at = VALUES(at), span = VALUES(span), kind = VALUES(kind), bits = VALUES(bits), born = VALUES(born), n = VALUES(small) + VALUES(bits);

-- So does a session without strict mode.
SET sql_mode = '';
INSERT INTO keyed VALUES (3, 300, 'abcd', '2021-02-31', 'c', 0);
INSERT INTO keyed VALUES (3, 400, 'abce', '2021-02-30', 'd', 0) ON DUPLICATE KEY UPDATE n = n + 1;
REPLACE INTO keyed VALUES (3, 500, 'abcf', 'never', 'e', 7);
UPDATE keyed SET day = '2021-04-31', small = -999 WHERE id = 1;
INSERT INTO item (id, small, code, day, at, span, kind, bits, born) VALUES (2, 300, 'abcd', '2021-02-31', 'x', 'y', 'c', 99, 1800) ON DUPLICATE KEY UPDATE small = VALUES(small), code = VALUES(code), day = VALUES(day), at = VALUES(at), span = VALUES(span), kind = VALUES(kind), bits = VALUES(bits), born = VALUES(born), n = VALUES(next_small);
#! error 1048
INSERT INTO keyed VALUES (3, 127, 'abc', '0000-00-00', '', NULLIF(1, 1)) ON DUPLICATE KEY UPDATE n = n + 1;
INSERT INTO item (id, n) VALUES (10, NULL), (11, 1);
INSERT INTO item (id, n) VALUES (11, NULL), (12, NULL) ON DUPLICATE KEY UPDATE n = n + 5 + VALUES(n);
INSERT INTO item (id, small, day) VALUES (3, -300, '2021-02-31');

-- The other modes still decide which dates are valid.
SET sql_mode = 'STRICT_ALL_TABLES,NO_ZERO_IN_DATE';
INSERT IGNORE INTO keyed VALUES (4, 1, 'a', '2021-00-01', 'a', 0);
INSERT IGNORE INTO item (id, day) VALUES (4, '2021-00-01');
SET sql_mode = 'ALLOW_INVALID_DATES';
INSERT INTO keyed VALUES (5, 1, 'a', '2021-02-31', 'a', 0);
INSERT INTO item (id, day) VALUES (3, '2021-02-30') ON DUPLICATE KEY UPDATE day = VALUES(day), code = DAY(VALUES(day));
SET sql_mode = DEFAULT;

SELECT id, small, code, CONCAT(day), kind + 0, n FROM keyed ORDER BY id;
SELECT id, small, code, CONCAT(day), CONCAT(at), CONCAT(span), kind + 0, bits + 0, born + 0, n, next_small FROM item ORDER BY id;
SELECT note FROM history ORDER BY id;

-- The row of an upsert passes all checks of an INSERT, even if it is a duplicate.
CREATE TABLE balance (id INT PRIMARY KEY, n INT NOT NULL, code INT, other INT, at TIMESTAMP NOT NULL DEFAULT '2001-01-01 00:00:00', seen DATETIME, UNIQUE (code), CHECK (n >= 0)) /*!999999 SHARD BY HASH (id) */;
CREATE TRIGGER booked AFTER UPDATE ON balance FOR EACH ROW INSERT INTO history (note) VALUES (CONCAT_WS('|', 'book', NEW.id, NEW.n, NEW.code));
INSERT INTO balance (id, n, code) VALUES (1, 500, 10), (2, 500, 20), (3, 500, 30);
DELETE FROM history;
#! mariadb error 4025
INSERT INTO balance (id, n) VALUES (1, -50) ON DUPLICATE KEY UPDATE n = n + VALUES(n);
#! mysql error 3819
INSERT INTO balance (id, n) VALUES (1, -50) ON DUPLICATE KEY UPDATE n = n + VALUES(n);
INSERT IGNORE INTO balance (id, n) VALUES (1, -50), (2, 5) ON DUPLICATE KEY UPDATE n = n + VALUES(n);
INSERT INTO balance (id, n, code) VALUES (4, 1, 30), (5, 1, 30), (6, 1, 30) ON DUPLICATE KEY UPDATE n = n + VALUES(n);
#! error 1364
INSERT INTO balance (id) VALUES (1) ON DUPLICATE KEY UPDATE other = 1;

-- No trigger fires for an update that IGNORE skips.
INSERT IGNORE INTO balance (id, n) VALUES (1, 0) ON DUPLICATE KEY UPDATE code = 20;

-- VALUES() has what the server would have stored.
SET sql_mode = '';
INSERT INTO balance (id) VALUES (1) ON DUPLICATE KEY UPDATE other = VALUES(n);
#! error 1048
INSERT INTO balance (id, n) VALUES (1, 0) ON DUPLICATE KEY UPDATE n = NULL;
INSERT INTO balance (id, n) VALUES (3, 0), (7, 0) ON DUPLICATE KEY UPDATE n = NULL;
SET sql_mode = DEFAULT, timestamp = 1600000000;
#! mariadb
INSERT INTO balance (id, n, at) VALUES (2, 0, NULL) ON DUPLICATE KEY UPDATE seen = VALUES(at);
SET timestamp = DEFAULT;
SELECT id, n, code, other, seen FROM balance ORDER BY id;
SELECT note FROM history ORDER BY id;

-- IGNORE skips a row that violates a CHECK constraint. On MariaDB, it does not skip the only row of VALUES.
CREATE TRIGGER booking BEFORE INSERT ON balance FOR EACH ROW INSERT INTO history (note) VALUES (CONCAT_WS('|', 'try', NEW.id, NEW.n));
DELETE FROM history;
#! mariadb error 4025
INSERT IGNORE INTO balance (id, n, code) VALUES (8, -1, 10) ON DUPLICATE KEY UPDATE n = VALUES(n);
#! mariadb error 4025
INSERT IGNORE INTO balance (id, n) VALUES (8, -1);
#! mysql
INSERT IGNORE INTO balance (id, n, code) VALUES (8, -1, 10) ON DUPLICATE KEY UPDATE n = VALUES(n);
INSERT IGNORE INTO balance (id, n) VALUES (8, -1), (9, 1);
INSERT IGNORE INTO balance (id, n) SELECT 10, -1;
INSERT IGNORE INTO balance (id, n) VALUES (1, 1) ON DUPLICATE KEY UPDATE n = -5;
INSERT IGNORE INTO balance (id, n) VALUES (1, 1), (2, 1) ON DUPLICATE KEY UPDATE n = id * 3 - 5;
UPDATE IGNORE balance SET n = id - 3;
SELECT id, n, code FROM balance ORDER BY id;
SELECT note FROM history ORDER BY id;

-- A nontransactional table checks its duplicates too, and keeps nothing of them.
CREATE TABLE tally (id INT AUTO_INCREMENT PRIMARY KEY, owner INT NOT NULL, n INT, CHECK (n >= 0)) ENGINE = MyISAM /*!999999 SHARD BY HASH (owner) */;
CREATE TRIGGER tallied AFTER UPDATE ON tally FOR EACH ROW INSERT INTO history (note) VALUES (CONCAT_WS('|', 'tally', NEW.id, NEW.n));
INSERT INTO tally VALUES (1, 1, 1);
#! mariadb error 4025
INSERT INTO tally VALUES (1, 1, -1) ON DUPLICATE KEY UPDATE n = n + 1;
INSERT INTO tally VALUES (1, 2, 1), (1, 3, 1), (1, 4, 1), (1, 5, 1) ON DUPLICATE KEY UPDATE n = n + 1;
SELECT * FROM tally ORDER BY owner;

-- A key is looked up as its character set stores it.
CREATE TABLE named (id INT PRIMARY KEY, name VARCHAR(9) CHARACTER SET latin1, short VARCHAR(9) CHARACTER SET utf8mb3, n INT, UNIQUE (name), UNIQUE (short)) /*!999999 SHARD BY HASH (id) */;
CREATE TRIGGER renamed AFTER UPDATE ON named FOR EACH ROW INSERT INTO history (note) VALUES (CONCAT_WS('|', 'name', NEW.id, NEW.n));
INSERT INTO named VALUES (1, 'é?', 'a?', 0);
#! error 1366
INSERT INTO named VALUES (2, 'é😀', NULL, 0) ON DUPLICATE KEY UPDATE n = n + 1;
INSERT IGNORE INTO named VALUES (2, 'é😀', NULL, 0), (3, NULL, 'a😀', 0) ON DUPLICATE KEY UPDATE n = n + 1;
SELECT * FROM named ORDER BY id;

-- A READ lock keeps its holder from changing the table's triggers.
LOCK TABLES named READ;
#! error 1099
DROP TRIGGER renamed;
#! error 1099
CREATE TRIGGER naming BEFORE INSERT ON named FOR EACH ROW SET NEW.n = 1;
UNLOCK TABLES;

-- A trigger copies an invalid value to a column of the same type, even in strict mode.
CREATE TABLE odd (id INT PRIMARY KEY, kind ENUM('a', 'b'), day DATE, n INT) /*!999999 SHARD BY HASH (id) */;
CREATE TABLE odd_log (id INT PRIMARY KEY, kind ENUM('a', 'b'), day DATE, n TINYINT) /*!999999 SHARD BY HASH (n) */;
SET sql_mode = 'ALLOW_INVALID_DATES';
INSERT INTO odd VALUES (1, 'x', '2021-01-31', 1), (2, 'a', '2021-02-31', 2), (3, 'x', '2021-02-30', 3), (4, 'x', NULL, 300);
SET sql_mode = 'STRICT_ALL_TABLES';
CREATE TRIGGER odd_gone AFTER DELETE ON odd FOR EACH ROW INSERT INTO odd_log VALUES (OLD.id, OLD.kind, OLD.day, OLD.n);
DELETE FROM odd WHERE id = 1;
#! mariadb
DELETE FROM odd WHERE id < 4;
#! error 1264
DELETE FROM odd WHERE id = 4;
SET sql_mode = DEFAULT;
SELECT id, kind + 0, day FROM odd_log ORDER BY id;

-- The values of an upsert's new row, and those of its source, keep their types.
CREATE TABLE typed (id INT PRIMARY KEY, doc JSON, kind ENUM('z', '20'), name VARCHAR(5) COLLATE utf8mb4_bin, a INT, b INT DEFAULT (a + 1)) /*!999999 SHARD BY HASH (id) */;
CREATE TABLE typed_source LIKE typed;
CREATE TRIGGER typing BEFORE UPDATE ON typed FOR EACH ROW BEGIN INSERT INTO history (note) VALUES ('typed'); SET NEW.b = NEW.b + 1; END;
CREATE TRIGGER typed_in AFTER INSERT ON typed FOR EACH ROW INSERT INTO history (note) VALUES (CONCAT_WS('|', 'in', NEW.a, NEW.b));
INSERT INTO typed (id, doc, a) VALUES (1, '{}', 1), (2, '{}', 2);
INSERT INTO typed_source (id, doc, name) VALUES (2, '{"p": 1}', 'A');
INSERT INTO typed (id, doc, kind) VALUES (1, '{"n": 1}', '20') ON DUPLICATE KEY UPDATE doc = JSON_ARRAY(VALUES(doc)), a = VALUES(kind);
INSERT INTO typed (id) SELECT id FROM typed_source s ON DUPLICATE KEY UPDATE doc = JSON_ARRAY(s.doc), a = (s.name = 'a');
INSERT INTO typed_source (id, kind) VALUES (1, '20');
INSERT INTO typed (id) SELECT id FROM typed_source s WHERE id = 1 ON DUPLICATE KEY UPDATE a = typed.a * 10 + s.kind;
#! mariadb
INSERT INTO typed (id, a, b) VALUES (3, id + 1, a * 2), (4, b, DEFAULT);
#! mariadb
SET sql_mode = 'SIMULTANEOUS_ASSIGNMENT';
UPDATE typed SET a = b, b = a;
SET sql_mode = DEFAULT;
SELECT id, doc, a, b FROM typed ORDER BY id;

-- A cascade leaves the unchanged part of a key as the child has it.
CREATE TABLE pair (name VARCHAR(5) COLLATE utf8mb4_general_ci, n INT, PRIMARY KEY (name, n)) /*!999999 SHARD BY HASH (n) */;
CREATE TABLE pair_use (id INT PRIMARY KEY, name VARCHAR(5) COLLATE utf8mb4_general_ci, n INT, FOREIGN KEY (name, n) REFERENCES pair (name, n) ON UPDATE CASCADE) /*!999999 SHARD BY HASH (id) */;
INSERT INTO pair VALUES ('a', 1);
INSERT INTO pair_use VALUES (1, 'A', 1);
UPDATE pair SET n = 2;
SELECT * FROM pair_use;

-- A handler that continues after an error in the operand of a CASE skips all of it.
CREATE PROCEDURE choose() BEGIN DECLARE CONTINUE HANDLER FOR 1242 BEGIN END; CASE (SELECT id FROM typed) WHEN 1 THEN SELECT 'one'; ELSE SELECT 'else'; END CASE; SELECT 'after'; END;
CALL choose();

-- The caller's SQL mode converts the arguments of a CALL.
SET sql_mode = '';
CREATE PROCEDURE lenient_take(s VARCHAR(2)) BEGIN DO (SELECT COUNT(*) FROM typed); SELECT s; END;
SET sql_mode = DEFAULT;
CREATE PROCEDURE strict_take(s VARCHAR(2)) BEGIN DO (SELECT COUNT(*) FROM typed); SELECT s; END;
#! mariadb error 1406
CALL lenient_take('abc');
SET sql_mode = '';
#! mariadb
CALL strict_take('abc');
SET sql_mode = DEFAULT;

-- A READ lock on the parent is enough for the check of a foreign key.
LOCK TABLES pair_use WRITE, pair READ;
INSERT INTO pair_use VALUES (2, 'a', 2);
UNLOCK TABLES;

-- MariaDB's UPDATE IGNORE skips a row without a parent in silence.
UPDATE IGNORE pair_use SET n = 9;
#! mariadb
SELECT @@warning_count;

-- An anonymous block resolves TYPE OF too.
CREATE TABLE priced (id INT PRIMARY KEY, price DECIMAL(7,2), total DECIMAL(12,6)) /*!999999 SHARD BY HASH (id) */;
#! mariadb
BEGIN NOT ATOMIC DECLARE x TYPE OF priced.price; SET x = 10 / 3; INSERT INTO priced VALUES (1, 0, x * 3); END;
SELECT * FROM priced;

-- Members that `information_schema` cannot print keep their numbers.
SET sql_mode = DEFAULT;
CREATE TABLE mood (id INT PRIMARY KEY, e ENUM('😀', 'why?', 'x😎', 'a\\b'), s SET('😀', 'x😎', 'q?'), l ENUM('¿qué?', 'b') CHARSET latin1) CHARSET utf8mb4 /*!999999 SHARD BY HASH (id) */;
CREATE TABLE mood_log (id INT, e INT, s INT, shown VARCHAR(30)) CHARSET utf8mb4 /*!999999 SHARD BY HASH (e) */;
CREATE TRIGGER mood_added BEFORE INSERT ON mood FOR EACH ROW INSERT INTO mood_log VALUES (NEW.id, NEW.e + 0, NEW.s + 0, CONCAT(NEW.e, NEW.l + 0));
CREATE TRIGGER mood_changed BEFORE UPDATE ON mood FOR EACH ROW BEGIN SET NEW.e = OLD.e + 1; INSERT INTO mood_log VALUES (-NEW.id, NEW.e + 0, NEW.s + 0, NEW.e); END;
INSERT INTO mood VALUES (1, 'x😎', 'q?,😀', 1), (2, 'WHY?', 2, '¿QUÉ?');
#! error 1265
INSERT INTO mood VALUES (3, 'none', '', 'b');
INSERT IGNORE INTO mood VALUES (4, 'none', 'none', 'b');
INSERT INTO mood VALUES (1, 'why?', 'q?', 1) ON DUPLICATE KEY UPDATE s = VALUES(e) + VALUES(s) + VALUES(l);
SELECT id, e + 0, s + 0, l FROM mood ORDER BY id;
SELECT * FROM mood_log ORDER BY id, e;

-- So do those in a legacy character set.
CREATE TABLE person (id INT PRIMARY KEY, sex ENUM('男', '女') CHARSET gbk, days SET('пн', 'вт') CHARSET cp1251) /*!999999 SHARD BY HASH (id) */;
CREATE TRIGGER person_added AFTER INSERT ON person FOR EACH ROW INSERT INTO mood_log VALUES (NEW.id, NEW.sex, NEW.days + 0, NEW.sex);
INSERT INTO person VALUES (11, '女', 'вт,пн'), (12, 1, '');
INSERT INTO mood_log SELECT id + 10, sex, days, days FROM person;
SELECT * FROM mood_log WHERE id > 10 ORDER BY id;

-- A foreign key compares the numbers of members.
CREATE TABLE grade (e ENUM('a', 'b', 'c') PRIMARY KEY, n INT);
CREATE TABLE graded (id INT PRIMARY KEY, e ENUM('c', 'b', 'x', 'a'), FOREIGN KEY (e) REFERENCES grade (e) ON UPDATE CASCADE ON DELETE CASCADE) /*!999999 SHARD BY HASH (id) */;
INSERT INTO grade VALUES ('a', 1), ('b', 2);
INSERT INTO graded VALUES (1, 'c'), (2, 'b');
#! error 1452
INSERT INTO graded VALUES (3, 'a');
UPDATE grade SET e = 'c' WHERE n = 1;
SELECT * FROM graded ORDER BY id;
DELETE FROM grade WHERE n = 1;
SELECT * FROM graded ORDER BY id;

-- A default reads a NOT NULL column that a trigger has yet to fill as its implicit default.
CREATE TABLE derived (id INT PRIMARY KEY, a INT NOT NULL, b INT DEFAULT (a + 1)) /*!999999 SHARD BY HASH (id) */;
CREATE TRIGGER deriving BEFORE INSERT ON derived FOR EACH ROW SET NEW.a = 7, @derived = NEW.b;
#! mariadb
INSERT INTO derived (id, a) VALUES (1, NULL);
#! mariadb
INSERT INTO derived VALUES (2, NULL, DEFAULT), (3, NULL, a + 1);
#! mariadb
INSERT INTO derived (id) VALUES (4);
SELECT * FROM derived ORDER BY id;

-- Variables have the types of a temporary table's columns, and records those of their cursor's.
CREATE TABLE quoted_price (id INT PRIMARY KEY, price DECIMAL(9,2)) /*!999999 SHARD BY HASH (id) */;
INSERT INTO quoted_price VALUES (1, 10.01), (2, 20.02);
CREATE TEMPORARY TABLE coarse (price DECIMAL(5,1));
#! mariadb
CREATE PROCEDURE anchoring() BEGIN DECLARE v TYPE OF coarse.price DEFAULT 1.26; DECLARE c CURSOR FOR SELECT price, price * 2 twice FROM quoted_price; BEGIN DECLARE r ROW TYPE OF c; SET r.price = 1.005, r.twice = 2 / 3; SELECT CONCAT_WS(' ', v, r.price, r.twice) shown; END; FOR r IN (SELECT price FROM quoted_price ORDER BY id) DO SET r.price = r.price * 1.005; SELECT CONCAT(r.price) shown; END FOR; END;
#! mariadb
CALL anchoring();

-- A trigger reads a stored zero date in any mode, and the scale of a row that IGNORE skips.
CREATE TABLE dated (id INT PRIMARY KEY, price INT, amount DECIMAL(8,2), day DATE, FOREIGN KEY (price) REFERENCES quoted_price (id)) /*!999999 SHARD BY HASH (id) */;
CREATE TRIGGER dated_changing BEFORE UPDATE ON dated FOR EACH ROW INSERT INTO mood_log VALUES (100, 1, 0, NEW.day);
CREATE TRIGGER dated_changed AFTER UPDATE ON dated FOR EACH ROW INSERT INTO mood_log VALUES (100, 2, 0, CONCAT(NEW.amount));
INSERT IGNORE INTO dated VALUES (1, 1, 1, '0000-00-00');
SET sql_mode = 'TRADITIONAL';
#! mariadb
UPDATE dated SET amount = 2;
SET sql_mode = DEFAULT;
#! mariadb
UPDATE IGNORE dated SET amount = 3, price = 99;
SELECT * FROM mood_log WHERE id = 100 ORDER BY e, shown;

-- The first failing row gives the error, and REPLACE checks its values before it deletes.
#! error 1062
INSERT INTO dated VALUES (2, 1, 1, NULL), (3, 1, 1, NULL), (4, 1, 1, NULL), (1, 1, 1, NULL), (5, 1, 1e9, NULL), (6, 1, 1e9, NULL), (7, 1, 1e9, NULL);
#! error 1264
REPLACE INTO quoted_price VALUES (1, 1e9);

-- A JSON audit record takes strings of any collation, and SELECT .. INTO is strict about its items.
CREATE TABLE profile (id INT PRIMARY KEY, name VARCHAR(20), settings JSON, parts INT) /*!999999 SHARD BY HASH (id) */;
CREATE TABLE profile_log (id INT, old_row JSON) /*!999999 SHARD BY HASH (id) */;
CREATE TRIGGER profile_changed AFTER UPDATE ON profile FOR EACH ROW BEGIN DECLARE share INT; SELECT NEW.parts / (id - 1) INTO share FROM quoted_price WHERE id = NEW.parts; INSERT INTO profile_log VALUES (share, JSON_OBJECT('name', OLD.name, 'settings', OLD.settings)); END;
INSERT INTO profile VALUES (1, 'Ann', '{"a": 1}', 2);
UPDATE profile SET name = 'Anne';
#! error 1365
UPDATE profile SET parts = 1;
SELECT * FROM profile_log;

-- The steps of a write copy stored invalid values, as a server does.
CREATE TABLE old_values (id INT PRIMARY KEY, e ENUM('a', 'b'), day DATE) /*!999999 SHARD BY HASH (id) */;
CREATE TABLE new_values (id INT PRIMARY KEY, e ENUM('a', 'b'), day DATE, n TINYINT) /*!999999 SHARD BY HASH (id) */;
CREATE TRIGGER values_added BEFORE INSERT ON new_values FOR EACH ROW SET @added = CONCAT(NEW.e + 0, NEW.day);
CREATE TRIGGER values_kept BEFORE UPDATE ON new_values FOR EACH ROW IF NEW.n = 1 THEN SET NEW.e = OLD.e, NEW.day = OLD.day, @kept = 1; END IF;
SET sql_mode = 'ALLOW_INVALID_DATES';
INSERT INTO old_values VALUES (1, 'none', '2021-02-31'), (2, 'b', '2021-02-28');
SET sql_mode = DEFAULT;
#! mariadb
INSERT INTO new_values (id, e, day) SELECT * FROM old_values;
#! mariadb
UPDATE new_values SET n = 1, e = 'a', day = '2000-01-01';
SELECT id, e + 0, CONCAT(day) FROM new_values ORDER BY id;
#! mariadb
#! error 1264
UPDATE new_values n JOIN old_values o ON o.id = 3 - n.id SET n.e = o.e, n.n = 1000 * (n.id - 1);
#! mariadb
UPDATE new_values n JOIN old_values o ON o.id = 3 - n.id SET n.e = o.e, n.day = o.day, n.n = 2;
SELECT id, e + 0, CONCAT(day) FROM new_values ORDER BY id;

-- Beside such a copy, other invalid values are rejected, and a note is no error.
CREATE TABLE more_values (id INT PRIMARY KEY, e ENUM('a', 'b'), day DATE, due DATE, rate DECIMAL(3, 1)) /*!999999 SHARD BY HASH (id) */;
CREATE TRIGGER more_added BEFORE INSERT ON more_values FOR EACH ROW SET @added = NEW.id;
CREATE TRIGGER more_kept BEFORE UPDATE ON more_values FOR EACH ROW IF NEW.id = 1 THEN SET NEW.e = OLD.e, NEW.day = OLD.day, @kept = 1; END IF;
#! mariadb
#! error 1292
INSERT INTO more_values (id, day, due) SELECT id, day, '2021-04-31' FROM old_values;
#! mariadb
INSERT INTO more_values (id, e, day, rate) SELECT id, e, day, 1.25 FROM old_values;
#! mariadb
#! error 1265
UPDATE more_values SET e = IF(id = 1, 'a', 'none') ORDER BY id;
#! mariadb
#! error 1292
UPDATE more_values SET day = IF(id = 1, '2000-01-01', CONCAT('2021-02-', '31')) ORDER BY id;
SELECT id, e + 0, CONCAT(day), due, rate FROM more_values ORDER BY id;

-- Strict mode does not apply to the search condition of SELECT .. INTO.
CREATE PROCEDURE reading(wanted INT) BEGIN DECLARE n INT; SELECT IF(wanted, CAST(name AS SIGNED), id) INTO n FROM profile WHERE wanted OR name = 0; SELECT n; END;
CALL reading(0);
#! error 1292
CALL reading(1);

-- A row that IGNORE skips has its generated columns in NEW.
CREATE TABLE login (id INT PRIMARY KEY, name VARCHAR(9), closed DATE, is_open INT AS (IF(closed IS NULL, 1, NULL)) STORED, UNIQUE (name, is_open)) /*!999999 SHARD BY HASH (id) */;
CREATE TRIGGER login_changed AFTER UPDATE ON login FOR EACH ROW INSERT INTO mood_log VALUES (200, NEW.is_open, 0, '');
INSERT INTO login (id, name, closed) VALUES (1, 'a', NULL), (2, 'a', '2024-01-01');
#! mariadb
UPDATE IGNORE login SET closed = NULL WHERE id = 2;
SELECT * FROM mood_log WHERE id = 200;

-- A TIME gets the current date, and a DATE is midnight.
CREATE TABLE slot (id INT PRIMARY KEY, at TIME, day DATE) /*!999999 SHARD BY HASH (id) */;
CREATE TABLE booking (id INT PRIMARY KEY, slot INT, due DATETIME, due_day DATE, stamp TIMESTAMP NULL, at TIME, FOREIGN KEY (slot) REFERENCES slot (id)) /*!999999 SHARD BY HASH (id) */;
SET timestamp = 1700000000;
INSERT INTO slot VALUES (1, '10:11:12', '2020-01-02'), (2, '14:30:00', NULL), (3, '09:00:00', '2021-03-04');
INSERT INTO booking SELECT id + 10, id, at, at, at, day FROM slot;
SELECT * FROM booking ORDER BY id;
CREATE TRIGGER booking_added BEFORE INSERT ON booking FOR EACH ROW SET @due = NEW.due, NEW.stamp = NEW.at;
INSERT INTO booking (id, due, at) VALUES (1, TIME'10:11:12', '08:07:06');
UPDATE booking b JOIN slot s ON s.id = 4 - b.slot SET b.due = s.at, b.slot = s.id;
SELECT *, CONCAT(@due) FROM booking ORDER BY id;
SET timestamp = DEFAULT;

-- A value that does not fit fails before a trigger can.
CREATE TABLE guarded (id INT PRIMARY KEY, n INT, small TINYINT) /*!999999 SHARD BY HASH (id) */;
CREATE TRIGGER guard_insert BEFORE INSERT ON guarded FOR EACH ROW IF NEW.n = 13 THEN SET @refused = 1; SIGNAL SQLSTATE '45000'; END IF;
CREATE TRIGGER guard_update BEFORE UPDATE ON guarded FOR EACH ROW IF NEW.n = 13 THEN SET @refused = 1; SIGNAL SQLSTATE '45000'; END IF;
INSERT INTO guarded VALUES (1, 1, 1);
#! error 1264
INSERT INTO guarded VALUES (2, 13, 999 + 1);
#! error 1264
UPDATE guarded SET n = 13, small = small + 1000;
#! error 1644
UPDATE guarded SET n = 13, small = NULL;

-- UNIX_TIMESTAMP() of a variable is not the variable.
CREATE TABLE stamped (id INT PRIMARY KEY, at DATETIME, epoch BIGINT, doc TEXT) /*!999999 SHARD BY HASH (id) */;
CREATE TRIGGER stamp_added BEFORE INSERT ON stamped FOR EACH ROW SET @stamped = NEW.id, NEW.epoch = UNIX_TIMESTAMP(NEW.at);
INSERT INTO stamped VALUES (1, '2024-01-31 10:00:00', NULL, '{bad');
DO LAST_INSERT_ID(21);
INSERT INTO stamped VALUES (LAST_INSERT_ID(), '2024-02-01', NULL, '{}');
#! error 1110
INSERT INTO booking (id, slot, slot) VALUES (50, 1, 2);

-- In strict mode, a function that cannot use its argument stores no NULL.
CREATE TRIGGER stamp_changed BEFORE UPDATE ON stamped FOR EACH ROW SET @stamped = NEW.id, NEW.doc = JSON_SET(NEW.doc, '$.a', 1);
#! mariadb
#! error 4038
UPDATE stamped SET epoch = 0;
#! error 1441
INSERT INTO booking (id, due) SELECT id + 50, DATE'9999-12-31' + INTERVAL id DAY FROM stamped;
SELECT * FROM stamped ORDER BY id;
