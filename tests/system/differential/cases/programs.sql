-- Triggers and functions that use other tables and the session.
#! loosely
#! origins
CREATE DATABASE programs;
USE programs;
CREATE TABLE account (id INT PRIMARY KEY, name VARCHAR(9) NOT NULL, balance DECIMAL(9,2) NOT NULL DEFAULT 0, opened DATE, flags BIT(3), score FLOAT);
CREATE TABLE journal (n INT AUTO_INCREMENT PRIMARY KEY, account INT, was DECIMAL(9,2), what VARCHAR(99));
CREATE TABLE counter (name VARCHAR(9) PRIMARY KEY, n INT NOT NULL);
INSERT INTO counter VALUES ('a', 0), ('b', 0);
CREATE TRIGGER named BEFORE INSERT ON account FOR EACH ROW IF NEW.name IS NULL THEN SET NEW.name = (SELECT MAX(name) FROM counter); END IF;
CREATE TRIGGER opened AFTER INSERT ON account FOR EACH ROW INSERT INTO journal (account, what) VALUES (NEW.id, CONCAT_WS(' ', NEW.name, NEW.balance, NEW.opened + INTERVAL 1 DAY, NEW.flags + 0, ROUND(NEW.score, 1)));
CREATE TRIGGER changed AFTER UPDATE ON account FOR EACH ROW INSERT INTO journal (account, was, what) VALUES (OLD.id, OLD.balance, NEW.balance - OLD.balance);
CREATE TRIGGER earlier AFTER UPDATE ON account FOR EACH ROW PRECEDES changed UPDATE counter SET n = n + 1 WHERE name = 'a';
CREATE FUNCTION next_number(which VARCHAR(9)) RETURNS INT DETERMINISTIC BEGIN UPDATE counter SET n = n + 1 WHERE name = which; RETURN (SELECT n FROM counter WHERE name = which); END;
CREATE FUNCTION row_number_() RETURNS INT DETERMINISTIC BEGIN SET @row = IFNULL(@row, 0) + 1; RETURN @row; END;

-- On one shard.
INSERT INTO account VALUES (1, NULL, 1.005, '2026-01-31', 5, 1.5), (2, 'two', 2, NULL, NULL, NULL);
UPDATE account SET balance = balance * 2;
SELECT id, next_number('b'), row_number_() FROM account ORDER BY id;
SELECT @row;
BEGIN;
UPDATE account SET balance = next_number('b') WHERE id = 1;
ROLLBACK;
SELECT * FROM counter ORDER BY name;

-- The same programs on several shards.
ALTER TABLE account /*!999999 SHARD BY HASH (id) */;
ALTER TABLE counter /*!999999 SHARD BY HASH (name) */;
INSERT INTO account VALUES (3, NULL, 3.005, '2026-02-28', 2, 0.25), (4, 'four', DEFAULT, NULL, NULL, NULL);
UPDATE account SET balance = balance + 1 ORDER BY id DESC;
UPDATE account SET balance = balance WHERE id = 4;
INSERT INTO account (id, name) VALUES (4, 'again') ON DUPLICATE KEY UPDATE balance = 40;
#! error 1062
INSERT INTO account (id, name) VALUES (5, 'five'), (1, 'one');
SELECT account, was, what FROM journal ORDER BY n;
SELECT next_number('b'), next_number('b') + 1;
SET @n = next_number('b');
INSERT INTO account (id, name) VALUES (100 + next_number('b'), 'new');
#! error 1062
INSERT INTO account (id, name) VALUES (1, next_number('b'));
SELECT @n, name, n FROM counter ORDER BY name;
SELECT row_number_();
SELECT id, name, balance FROM account ORDER BY id;

-- Session state, procedures, and errors.
CREATE PROCEDURE count_up(IN by_ INT, OUT total INT) BEGIN UPDATE counter SET n = n + by_; SELECT SUM(n) INTO total FROM counter; END;
CREATE TRIGGER closed BEFORE DELETE ON account FOR EACH ROW BEGIN CALL count_up(OLD.id, @total); SET @last = OLD.name; END;
DELETE FROM account WHERE id IN (1, 2) ORDER BY id;
SELECT @total, @last, ROW_COUNT();
CREATE TRIGGER loops AFTER UPDATE ON counter FOR EACH ROW DELETE FROM account WHERE id = 0;
#! error 1442
UPDATE account SET balance = 0;
DROP TRIGGER loops;
SELECT trigger_name, action_order, action_statement FROM information_schema.triggers WHERE trigger_schema = 'programs' ORDER BY 1;

-- A trigger may set the shard key, and fires once for a broadcast table.
CREATE TABLE doc (id CHAR(36) PRIMARY KEY, t INT) /*!999999 SHARD BY HASH (id) */;
CREATE TRIGGER keyed BEFORE INSERT ON doc FOR EACH ROW SET NEW.id = CONCAT('k', NEW.t);
INSERT INTO doc (t) VALUES (1), (2), (3);
SELECT t FROM doc WHERE id = 'k2';
CREATE TABLE rate (id INT PRIMARY KEY) /*!999999 BROADCAST */;
CREATE TRIGGER rated AFTER INSERT ON rate FOR EACH ROW UPDATE counter SET n = n + 100;
INSERT INTO rate VALUES (1), (2);
SELECT * FROM counter ORDER BY name;

-- FOR loops, cursors with parameters, rows and anchored types.
#! mariadb
CREATE PROCEDURE loops(IN top TYPE OF account.id) BEGIN DECLARE sum_ TYPE OF account.balance DEFAULT 0.004; DECLARE r ROW(a INT, b VARCHAR(3)) DEFAULT ROW(1, 'x'); DECLARE whole ROW TYPE OF counter; DECLARE above CURSOR (low INT) FOR SELECT id, balance FROM account WHERE id > low ORDER BY id; l: FOR i IN REVERSE 1..top DO IF i = 2 THEN ITERATE l; END IF; SET r.a = r.a * 10 + i; END FOR l; FOR one IN above(3) DO SET sum_ = sum_ + one.balance; END FOR; FOR one IN (SELECT t FROM doc ORDER BY t) DO SET r.b = CONCAT(one.t); END FOR; SELECT * INTO whole FROM counter WHERE name = 'a'; BEGIN DECLARE got ROW TYPE OF above; OPEN above(top); FETCH above INTO got; CLOSE above; SELECT r.a AS a, r.b AS b, sum_ AS s, whole.n AS n, got.id + 0 AS id; END; END;
#! mariadb
CALL loops(3);

-- A function that writes is called for each row.
CREATE TABLE bill (id INT PRIMARY KEY, no VARCHAR(20), copy VARCHAR(20)) /*!999999 SHARD BY HASH (id) */;
CREATE TABLE issued (no INT PRIMARY KEY, bill INT) /*!999999 SHARD BY HASH (no) */;
CREATE FUNCTION issue(b INT) RETURNS INT DETERMINISTIC BEGIN DECLARE n INT; SELECT COUNT(*) + 1 INTO n FROM issued; INSERT INTO issued VALUES (n, b); RETURN n; END;
INSERT INTO bill (id, no) VALUES (1, NULL), (2, IFNULL(NULL, 'x')), (3, CONCAT('a', issue(3)));
UPDATE bill SET no = CONCAT('B', id, '-', issue(id)), copy = no WHERE id < 3 ORDER BY id;
#! loose
SELECT id, issue(id + 10) AS n, no FROM bill ORDER BY id DESC LIMIT 2;
#! loose
SELECT issue(id) * 2 + id AS n FROM bill WHERE id = 3;
#! cluster
SELECT issue(id) + 1 AS n FROM bill WHERE id = 99;
INSERT INTO bill (id, no) SELECT t + 10, issue(t) FROM doc WHERE t > 1 ORDER BY t;
SELECT * FROM bill ORDER BY id;
SELECT * FROM issued ORDER BY no;

-- GET DIAGNOSTICS outside a program.
#! error 1062
INSERT INTO rate VALUES (1);
#! loose
GET DIAGNOSTICS CONDITION 1 @state = RETURNED_SQLSTATE, @errno = MYSQL_ERRNO, @of = TABLE_NAME;
#! loose
SELECT @state, @errno, @of;
INSERT IGNORE INTO rate VALUES (1), (2), (3);
#! loose
GET DIAGNOSTICS @count = NUMBER, @rows = ROW_COUNT;
#! loose
GET CURRENT DIAGNOSTICS CONDITION 2 @text = MESSAGE_TEXT, @state = RETURNED_SQLSTATE;
#! loose
SELECT @count, @rows, @state;
#! loose mariadb
SELECT @text;

-- HANDLER.
CREATE TABLE h (id INT PRIMARY KEY, a INT, w VARCHAR(9), e ENUM('z', 'a'), KEY aw (a, w), KEY (e)) /*!999999 SHARD BY HASH (id) */;
INSERT INTO h VALUES (1, NULL, 'x', 'a'), (2, 5, NULL, 'z'), (3, 5, 'é', 'a'), (4, 5, 'F', 'z'), (5, 7, 'a', NULL), (6, 5, 'e', 'z');
CREATE TABLE heap (a INT, b INT, KEY (a));
INSERT INTO heap VALUES (1, 1), (1, 2), (1, 3), (0, 4);
#! loosely
#! origins
HANDLER h OPEN AS x;
#! error 1066
HANDLER h OPEN x;
HANDLER x READ NEXT LIMIT 2;
HANDLER x READ NEXT WHERE a = 7;
HANDLER x READ aw FIRST;
HANDLER x READ aw NEXT LIMIT 2;
HANDLER x READ aw NEXT;
HANDLER x READ aw PREV LIMIT 9;
HANDLER x READ aw NEXT;
HANDLER x READ aw = (5) LIMIT 1, 9;
HANDLER x READ aw = (5, 'f');
HANDLER x READ aw NEXT LIMIT 9;
HANDLER x READ aw NEXT;
HANDLER x READ aw PREV;
HANDLER x READ aw <= (5) LIMIT 2;
HANDLER x READ aw > (5, 'e');
HANDLER x READ e LAST LIMIT 2;
HANDLER x READ e PREV LIMIT 2;
HANDLER x READ `PRIMARY` >= (2 + 1) WHERE w <> 'F' LIMIT 2;
#! error 1176
HANDLER x READ nothing FIRST;
HANDLER x CLOSE;
#! error 1109
HANDLER x READ FIRST;
HANDLER heap OPEN;
HANDLER heap READ a FIRST LIMIT 2;
HANDLER heap READ a NEXT;
HANDLER heap READ FIRST;
HANDLER heap READ NEXT LIMIT 2;
HANDLER heap CLOSE;

-- The definitions of events.
SET time_zone = '+02:00';
CREATE EVENT nightly ON SCHEDULE EVERY '1:30' HOUR_MINUTE STARTS '2036-01-31 02:00:00' ENDS '2036-01-31' + INTERVAL 1 YEAR COMMENT 'it''s late' DO BEGIN DELETE FROM h WHERE a IS NULL; DO 1; END;
CREATE EVENT once ON SCHEDULE AT '2036-02-01' ON COMPLETION PRESERVE DISABLE DO DELETE FROM h;
CREATE EVENT gone ON SCHEDULE AT '2001-01-01' DO DELETE FROM h;
CREATE EVENT IF NOT EXISTS ONCE ON SCHEDULE EVERY 1 DAY DO DO 1;
#! error 1537
CREATE EVENT once ON SCHEDULE EVERY 1 DAY DO DO 1;
#! error 1542
CREATE EVENT bad ON SCHEDULE EVERY 0 DAY DO DO 1;
#! error 1543
CREATE EVENT bad ON SCHEDULE EVERY 1 DAY STARTS '2036-01-02' ENDS '2036-01-01' DO DO 1;
#! error 1064
CREATE EVENT bad ON SCHEDULE EVERY 1 DAY DO DELETE h h h;
#! error 1589
ALTER EVENT nightly ON SCHEDULE AT '2001-01-01';
ALTER EVENT once ON SCHEDULE EVERY 1 + 1 MONTH STARTS '2036-03-31' RENAME TO monthly ENABLE;
#! error 1539
DROP EVENT once;
DROP EVENT IF EXISTS once;
SELECT event_name AS n, time_zone AS z, event_definition AS d, event_type AS t, interval_value AS v, interval_field AS f, CAST(starts AS CHAR) AS s, CAST(ends AS CHAR) AS e, status AS st, on_completion AS o, event_comment AS c FROM information_schema.events WHERE event_schema = 'programs' ORDER BY 1;
SET time_zone = DEFAULT;
DROP DATABASE programs;
SELECT COUNT(*) FROM information_schema.events WHERE event_schema = 'programs';
