-- Writes whose rows pass their triggers and foreign key checks in batches.
#! loosely
CREATE DATABASE batches;
USE batches;
CREATE TABLE account (id INT PRIMARY KEY, balance DECIMAL(9,2) NOT NULL, kind ENUM('', 'low', 'high'), note VARCHAR(5), CHECK (balance < 1000)) /*!999999 SHARD BY HASH (id) */;
CREATE TABLE history (id BIGINT AUTO_INCREMENT PRIMARY KEY, account INT NOT NULL, amount DECIMAL(9,2), kind INT, note VARCHAR(3)) /*!999999 SHARD BY HASH (id) */;
CREATE TABLE closed (id INT PRIMARY KEY, balance DECIMAL(9,2)) /*!999999 SHARD BY HASH (balance) */;
CREATE TRIGGER opened AFTER INSERT ON account FOR EACH ROW INSERT INTO history (account, amount, kind) VALUES (NEW.id, NEW.balance, NEW.kind + 0);
CREATE TRIGGER changed AFTER UPDATE ON account FOR EACH ROW BEGIN IF NEW.balance < 0 THEN SIGNAL SQLSTATE '45000' SET MESSAGE_TEXT = 'overdrawn'; ELSEIF NEW.balance <> OLD.balance THEN INSERT INTO history SET account = NEW.id, amount = NEW.balance - OLD.balance, note = NEW.note; ELSE INSERT INTO history (account) VALUES (-OLD.id); END IF; END;
CREATE TRIGGER closing BEFORE DELETE ON account FOR EACH ROW INSERT INTO closed VALUES (OLD.id, OLD.balance);

-- The appended rows keep their order.
INSERT INTO account VALUES (5, 50.004, 'low', 'a'), (3, 30, 'high', 'b'), ('1', 10, NULL, NULL), (4, 40, '', 'd'), (2, 20, 2, 'e'), (6, 60, 1, 'f');
UPDATE account SET balance = balance + id % 2;
UPDATE account a SET a.balance = a.balance * 2, note = LEFT(balance, 2) WHERE id > 1 ORDER BY id DESC LIMIT 4;
UPDATE account JOIN (SELECT 2 id, 7 n UNION SELECT 3, 7 UNION SELECT 5, 9) d USING (id) SET balance = n;
SELECT account, amount, kind, note FROM history ORDER BY id;

-- The first row that fails gives the error, and nothing remains.
#! error 1644
UPDATE account SET balance = IF(id = 2, -1, IF(id = 5, 2000, 1));
#! error 1264
UPDATE account SET balance = IF(id = 5, -1, IF(id = 2, -1e12, 1));
#! error 1062
INSERT INTO account VALUES (7, 1, 1, ''), (3, 1, 1, ''), (8, 5000, 1, '');
SELECT COUNT(*) FROM history;

-- IGNORE skips single rows.
INSERT IGNORE INTO account VALUES (7, 1, 1, ''), (3, 1, 1, ''), (8, 2, 1, '');
INSERT IGNORE INTO account SELECT id + 10, balance, kind, note FROM account ORDER BY id;
DELETE FROM account WHERE id > 12;
SELECT * FROM closed ORDER BY id;
SELECT * FROM account ORDER BY id;
SELECT account, amount, kind, note FROM history ORDER BY id;

-- Without strict mode, NULL is an error for the trigger's one row, though not for several.
SET sql_mode = '';
CREATE TABLE strict_log (id INT PRIMARY KEY, n INT NOT NULL) /*!999999 SHARD BY HASH (id) */;
CREATE TABLE source (id INT PRIMARY KEY, n INT) /*!999999 SHARD BY HASH (id) */;
CREATE TRIGGER copying AFTER INSERT ON source FOR EACH ROW INSERT INTO strict_log VALUES (NEW.id + 1, NEW.n);
#! error 1048
INSERT INTO source VALUES (1, 1), (2, NULL), (3, 3), (4, NULL), (5, NULL), (6, NULL), (7, NULL), (8, NULL);
SELECT * FROM strict_log;
SET sql_mode = DEFAULT;

-- A rollback leaves rows in a nontransactional table, so they must be appended only once.
CREATE TABLE plain_log (n INT) ENGINE = MyISAM;
CREATE TABLE limited (id INT PRIMARY KEY, n INT) /*!999999 SHARD BY HASH (id) */;
INSERT INTO limited VALUES (1, 1), (2, 2), (3, 3);
CREATE TRIGGER noting AFTER UPDATE ON limited FOR EACH ROW BEGIN INSERT INTO plain_log VALUES (NEW.n); IF NEW.n > 3 THEN SIGNAL SQLSTATE '45000'; END IF; END;
#! error 1644
UPDATE limited SET n = n + 1;
SELECT * FROM plain_log ORDER BY n;

-- A parent must come before its child, or be that row.
CREATE TABLE node (id VARCHAR(5) PRIMARY KEY, parent VARCHAR(5), FOREIGN KEY (parent) REFERENCES node (id)) /*!999999 SHARD BY HASH (id) */;
INSERT INTO node VALUES ('a', NULL), ('b', 'a'), ('c', 'c'), ('d', 'b');
INSERT INTO node VALUES ('e', 'D'), ('f', 'E');
#! error 1452
INSERT INTO node VALUES ('g', 'h'), ('h', 'a');
#! error 1452
INSERT INTO node VALUES ('g', 'H'), ('h', 'a');
INSERT IGNORE INTO node VALUES ('g', 'h'), ('h', 'a'), ('a', 'h'), ('i', 'g');
UPDATE node SET parent = CONCAT(id, '') WHERE id > 'b';
SELECT * FROM node ORDER BY id;

-- Triggers see generated ids.
CREATE TABLE ticket (id INT AUTO_INCREMENT PRIMARY KEY, n INT) /*!999999 SHARD BY HASH (id) */;
CREATE TABLE issued (n INT PRIMARY KEY, ticket INT) /*!999999 SHARD BY HASH (n) */;
CREATE TRIGGER issuing AFTER INSERT ON ticket FOR EACH ROW INSERT INTO issued VALUES (NEW.n, NEW.id);
INSERT INTO ticket (n) VALUES (1), (2), (3), (4), (5);
SELECT n FROM ticket WHERE id = LAST_INSERT_ID();
SET auto_increment_increment = 3;
INSERT INTO ticket VALUES (NULL, 6), (0, 7), (DEFAULT, 8);
SET auto_increment_increment = 1;
SELECT issued.n, ticket.n FROM issued JOIN ticket ON ticket.id = issued.ticket ORDER BY 1;

-- A stored function sees what the triggers of earlier rows have written.
CREATE TABLE seen (id INT PRIMARY KEY, n INT) /*!999999 SHARD BY HASH (id) */;
CREATE TABLE seen_log (id INT AUTO_INCREMENT PRIMARY KEY, n INT) /*!999999 SHARD BY HASH (id) */;
CREATE FUNCTION logged() RETURNS INT READS SQL DATA RETURN (SELECT COUNT(*) FROM seen_log);
CREATE TRIGGER seen_in AFTER INSERT ON seen FOR EACH ROW INSERT INTO seen_log (n) VALUES (NEW.id);
CREATE TRIGGER seen_up AFTER UPDATE ON seen FOR EACH ROW INSERT INTO seen_log (n) VALUES (NEW.id);
INSERT INTO seen VALUES (1, logged()), (2, logged()), (3, logged());
SELECT * FROM seen ORDER BY id;
UPDATE seen SET n = logged() ORDER BY id;
SELECT * FROM seen ORDER BY id;

-- Assignments are evaluated before a BEFORE trigger fires.
CREATE TRIGGER seen_first BEFORE UPDATE ON seen FOR EACH ROW BEGIN SET @x = @x + 1; INSERT INTO seen_log (n) VALUES (OLD.id); END;
SET @x = 100;
UPDATE seen SET n = @x WHERE id = 1;
UPDATE seen SET n = logged() + 10 WHERE id = 2;
SELECT * FROM seen ORDER BY id;

-- A row that an adjusted value leaves unchanged is not skipped, and its trigger sees the stored value.
CREATE TABLE clipped (id INT PRIMARY KEY, n DECIMAL(6,2) UNSIGNED, name VARCHAR(9) CHARACTER SET latin1) /*!999999 SHARD BY HASH (id) */;
CREATE TABLE clipped_log (id INT AUTO_INCREMENT PRIMARY KEY, n DECIMAL(6,2), name VARCHAR(9)) /*!999999 SHARD BY HASH (id) */;
INSERT INTO clipped VALUES (1, 0, '?ukasz');
CREATE TRIGGER clipped_up AFTER UPDATE ON clipped FOR EACH ROW INSERT INTO clipped_log (n, name) VALUES (NEW.n, NEW.name);
UPDATE IGNORE clipped SET n = n - 5 WHERE id = 1;
UPDATE IGNORE clipped SET name = 'Łukasz';
INSERT IGNORE INTO clipped VALUES (1, 0, '') ON DUPLICATE KEY UPDATE n = -5;
SELECT n, name FROM clipped_log ORDER BY id;

-- A time with a fraction becomes an integer as it does on the server.
CREATE TABLE timed (id INT PRIMARY KEY, at DATETIME(3), took TIME(1)) /*!999999 SHARD BY HASH (id) */;
CREATE TABLE timed_log (id INT PRIMARY KEY, at BIGINT, took INT, exact DECIMAL(20,3)) /*!999999 SHARD BY HASH (id) */;
CREATE TRIGGER timed_in AFTER INSERT ON timed FOR EACH ROW INSERT INTO timed_log VALUES (NEW.id + 50, NEW.at, NEW.took, NEW.at);
CREATE TRIGGER timed_up AFTER UPDATE ON timed FOR EACH ROW BEGIN DECLARE n BIGINT DEFAULT NEW.at; UPDATE timed_log SET at = n, took = NEW.took WHERE id = NEW.id + 50; END;
INSERT INTO timed VALUES (1, '2020-01-01 10:00:59.900', '-00:00:59.9'), (2, '2020-12-31 23:59:59.500', '01:00:00.4');
INSERT INTO timed VALUES (3, '2020-01-01 10:00:59.900', '00:59:59.5');
SELECT * FROM timed_log ORDER BY id;
UPDATE timed SET at = at + INTERVAL 1 MINUTE;
SELECT * FROM timed_log ORDER BY id;

-- A trigger whose tables no other step uses fires for each row, in order, once a batch is written.
SET sql_mode = DEFAULT;
CREATE TABLE posting (id INT PRIMARY KEY, branch INT NOT NULL, amount INT NOT NULL) /*!999999 SHARD BY HASH (id) */;
CREATE TABLE branch_total (branch INT PRIMARY KEY, amount INT NOT NULL, trail VARCHAR(99) NOT NULL, CHECK (amount < 500)) /*!999999 SHARD BY HASH (branch) */;
CREATE TRIGGER posted AFTER INSERT ON posting FOR EACH ROW INSERT INTO branch_total VALUES (NEW.branch, NEW.amount, NEW.id) ON DUPLICATE KEY UPDATE amount = amount + NEW.amount, trail = CONCAT(trail, ',', NEW.id);
CREATE TRIGGER reposted AFTER UPDATE ON posting FOR EACH ROW BEGIN DECLARE sum INT; SELECT SUM(amount) INTO sum FROM branch_total; UPDATE branch_total SET amount = amount + NEW.amount - OLD.amount, trail = CONCAT(trail, '/', sum) WHERE branch = NEW.branch; END;
INSERT INTO posting VALUES (5, 1, 10), (2, 2, 20), (4, 1, 30), (1, 2, 40), (3, 3, 50);
UPDATE posting SET amount = amount + id;
#! mariadb error 4025
UPDATE posting SET amount = amount + 250;
#! error 1062
INSERT INTO posting VALUES (6, 1, 1), (5, 1, 1), (7, 1, 900);
INSERT IGNORE INTO posting VALUES (6, 1, 1), (5, 1, 1), (7, 3, 2);
SELECT * FROM posting ORDER BY id;
SELECT * FROM branch_total ORDER BY branch;

-- Sources of several pages keep what the text of their values does not show.
CREATE TABLE digit (n INT PRIMARY KEY) /*!999999 SHARD BY HASH (n) */;
INSERT INTO digit VALUES (0), (1), (2), (3), (4), (5), (6), (7), (8), (9);
CREATE TABLE wide (id INT PRIMARY KEY, kind ENUM('', 'a'), doc JSON, at TIMESTAMP NULL) /*!999999 SHARD BY HASH (id) */;
INSERT IGNORE INTO wide SELECT a.n * 1000 + b.n * 100 + c.n * 10 + d.n, IF(a.n = 4 AND d.n = 1, 'none', ''), JSON_OBJECT('n', d.n / 4), '2020-01-01' FROM digit a, digit b, digit c, digit d WHERE a.n < 5;
CREATE TABLE wide_copy LIKE wide;
CREATE TABLE wide_log (id INT PRIMARY KEY, kind INT) /*!999999 SHARD BY HASH (kind) */;
CREATE TRIGGER copied AFTER INSERT ON wide_copy FOR EACH ROW INSERT INTO wide_log VALUES (NEW.id, NEW.kind + 0);
CREATE TRIGGER uncopied AFTER DELETE ON wide_copy FOR EACH ROW INSERT INTO wide_log VALUES (-1 - OLD.id, OLD.kind + 0);
INSERT INTO wide_copy SELECT id, 'a', doc, at FROM wide ORDER BY id;
SELECT kind + 0, JSON_TYPE(JSON_EXTRACT(doc, '$.n')), at, COUNT(*) FROM wide_copy GROUP BY 1, 2, 3 ORDER BY 1, 2;
DELETE wide_copy FROM wide_copy JOIN digit ON digit.n < 2 WHERE id % 10 < 9;
CREATE TRIGGER dropped AFTER DELETE ON wide FOR EACH ROW INSERT INTO wide_log VALUES (10000 + OLD.id, OLD.kind + 0);
DELETE FROM wide;
SELECT kind, COUNT(*), SUM(id) FROM wide_log GROUP BY kind ORDER BY kind;

-- A row that two aliases reach gets both changes, and its triggers see the first.
USE batches;
CREATE TABLE party (id INT PRIMARY KEY, debit INT, credit INT) /*!999999 SHARD BY HASH (id) */;
CREATE TABLE transfer (id INT PRIMARY KEY, payer INT, payee INT, amount INT) /*!999999 SHARD BY HASH (id) */;
CREATE TABLE party_log (id INT, total_before INT, total_after INT) /*!999999 SHARD BY HASH (total_after) */;
CREATE TRIGGER party_changed AFTER UPDATE ON party FOR EACH ROW INSERT INTO party_log VALUES (NEW.id, SIGN(OLD.debit + OLD.credit), SIGN(NEW.debit) + SIGN(NEW.credit));
CREATE TRIGGER party_deleted AFTER DELETE ON party FOR EACH ROW INSERT INTO party_log VALUES (-OLD.id, 0, 0);
INSERT INTO party VALUES (1, 0, 0), (2, 0, 0), (3, 0, 0), (4, 0, 0);
INSERT INTO transfer VALUES (1, 1, 2, 10), (2, 2, 3, 5), (3, 3, 1, 7);
UPDATE transfer JOIN party a ON a.id = payer JOIN party b ON b.id = payee SET a.debit = a.debit + amount, b.credit = b.credit + amount;
SELECT * FROM party ORDER BY id;
SELECT * FROM party_log ORDER BY id, total_after;

-- RETURNING finds a row whose upsert has changed its keys, and omits one that IGNORE skips.
CREATE TABLE party_card (id INT PRIMARY KEY, code VARCHAR(9) UNIQUE, party INT, FOREIGN KEY (party) REFERENCES party (id)) /*!999999 SHARD BY HASH (party) */;
INSERT INTO party_card VALUES (1, 'a', 1), (2, 'b', 2), (3, 'c', 3);
#! mariadb
INSERT INTO party_card VALUES (1, 'a', 4), (12, 'b', 3), (4, 'd', 3) ON DUPLICATE KEY UPDATE id = VALUES(id), party = VALUES(party) RETURNING id, party;
#! mariadb
INSERT IGNORE INTO party_card VALUES (1, 'c', 4) ON DUPLICATE KEY UPDATE code = VALUES(code) RETURNING id, code;
SELECT * FROM party_card ORDER BY id;

-- Of several bad rows, the first one's error is reported, whichever shard or global index has it.
CREATE TABLE voucher (id INT PRIMARY KEY, branch INT, amount TINYINT NOT NULL) /*!999999 SHARD BY HASH (branch) */;
INSERT INTO voucher VALUES (1, 1, 0), (2, 2, 0), (3, 3, 0);
#! error 1062
INSERT INTO voucher VALUES (1, 4, 0), (4, 4, 1000);
#! error 1264
INSERT INTO voucher VALUES (4, 1, 0), (5, 2, 1000), (1, 1, 0), (3, 3, 0);
BEGIN;
INSERT INTO voucher VALUES (6, 1, 0), (7, 2, 0);
#! error 1062
INSERT INTO voucher VALUES (8, 1, 0), (2, 5, 0), (9, 1, NULL), (10, 3, 1000);
COMMIT;
SELECT * FROM voucher ORDER BY id;
CREATE TABLE stub (id INT PRIMARY KEY, n TINYINT, rest INT AS (n MOD 7) STORED) /*!999999 SHARD BY HASH (rest) */;
INSERT INTO stub (id, n) VALUES (1, 1);
#! error 1062
INSERT INTO stub (id, n) VALUES (1, 2), (2, 1000);
