-- What calls reach: the tables of stored functions, the session's own values, sequences and named locks.
#!loosely
CREATE TABLE ca_account (id INT NOT NULL PRIMARY KEY, owner VARCHAR(10), cur CHAR(3), due INT) /*!999999 SHARD BY HASH (id) */;
CREATE TABLE ca_entry (id INT NOT NULL PRIMARY KEY, account INT, amount DECIMAL(8,2)) /*!999999 SHARD BY HASH (id) */;
CREATE TABLE ca_rate (cur CHAR(3) NOT NULL PRIMARY KEY, rate INT) /*!999999 BROADCAST */;
CREATE TABLE ca_one (id INT NOT NULL AUTO_INCREMENT PRIMARY KEY, v INT) /*!999999 SINGLE */;
INSERT INTO ca_account VALUES (1,'a','EUR',0),(2,'b','USD',0),(3,'c','EUR',0),(4,'a','CHF',0),(5,'e','USD',0),(6,'f',NULL,0);
INSERT INTO ca_entry VALUES (1,1,1.5),(2,1,2),(3,2,3),(4,3,4),(5,1,5),(6,5,6),(7,5,-7),(8,2,8),(9,1,9);
INSERT INTO ca_rate VALUES ('EUR',2),('USD',3);
-- It calls one that is made later.
CREATE FUNCTION ca_worth(a INT, c CHAR(3)) RETURNS DECIMAL(12,2) READS SQL DATA RETURN ca_balance(a) * ca_rate_of(c);
CREATE FUNCTION ca_balance(a INT) RETURNS DECIMAL(10,2) READS SQL DATA RETURN (SELECT (SUM(amount)) FROM ca_entry WHERE account = a);
CREATE FUNCTION ca_rate_of(c CHAR(3)) RETURNS INT READS SQL DATA BEGIN DECLARE r INT DEFAULT 1; DECLARE CONTINUE HANDLER FOR NOT FOUND SET r = 0; SELECT rate INTO r FROM ca_rate WHERE cur = c; RETURN r; END;
#! error 1304
CREATE FUNCTION ca_balance(a INT) RETURNS INT DETERMINISTIC RETURN 1;
SELECT ca_balance(1), CA_RATE_OF('USD');
SELECT id, ca_balance(id) FROM ca_account WHERE id = 2;
SELECT id, ca_worth(id, cur) w FROM ca_account ORDER BY w, id;
SELECT id, amount / ca_balance(account) FROM ca_entry WHERE id < 3 ORDER BY id;
SELECT cur, SUM(ca_rate_of(cur)) FROM ca_account GROUP BY cur ORDER BY 1;
SELECT ca_balance(n) FROM (SELECT COUNT(*) n FROM ca_account GROUP BY cur) d ORDER BY 1;
SELECT id FROM ca_account WHERE cur IN (SELECT cur FROM ca_rate WHERE ca_balance(rate) > 10) ORDER BY 1;
SELECT id FROM ca_account WHERE owner SOUNDS LIKE 'a' AND ca_balance(id) > 17;
BEGIN;
INSERT INTO ca_entry VALUES (10,4,10),(11,4,11);
UPDATE ca_rate SET rate = 7;
SELECT id, ca_worth(id, 'EUR') FROM ca_account ORDER BY id;
SELECT cur, COUNT(*) * ca_rate_of(cur) FROM ca_account GROUP BY cur ORDER BY 1;
ROLLBACK;
UPDATE ca_account SET due = ca_balance(id) WHERE id = 1;
UPDATE ca_account SET due = due + ca_rate_of(cur);
INSERT INTO ca_account VALUES (7,'g','EUR',ca_balance(2)),(8,'h','EUR',ca_balance(1));
INSERT INTO ca_one (v) VALUES (ca_balance(1));
INSERT INTO ca_rate VALUES ('GBP', ca_balance(1));
DELETE FROM ca_account WHERE ca_balance(id) < 0;
SELECT id, due FROM ca_account UNION ALL SELECT id, v FROM ca_one UNION ALL SELECT 0, rate FROM ca_rate ORDER BY 1, 2;
CREATE VIEW ca_view AS SELECT id, owner, ca_balance(id) AS b FROM ca_account;
SELECT b FROM ca_view WHERE id = 1;
CREATE PROCEDURE ca_p(a INT) BEGIN DECLARE x INT DEFAULT ca_balance(a); IF ca_balance(a) > 17 THEN SET @p = x + ca_balance(2); END IF; END;
CALL ca_p(1);
SELECT @p;
-- Views in queries that are not understood.
SELECT v.id + 0, j.n FROM ca_view v, JSON_TABLE('[1,2]', '$[*]' COLUMNS (n INT PATH '$')) j WHERE v.id = j.n ORDER BY 1;
SELECT id + 0 FROM ca_view WHERE owner SOUNDS LIKE 'a' ORDER BY 1;
SELECT id FROM ca_account JOIN ca_rate USING (cur) WHERE owner SOUNDS LIKE 'a' ORDER BY 1 FOR UPDATE;
DO @d := (SELECT COUNT(*) FROM ca_entry);
-- Values of SET.
SET @n = (SELECT COUNT(*) FROM ca_entry), @m = 1, @b = ca_balance(1), div_precision_increment = (SELECT MAX(id) FROM ca_account);
SELECT @d, @n, @m, @b, 1 / 3;
SET div_precision_increment = DEFAULT, @n = (@m := 5) + 1;
SELECT @n, @m;
#! error 1242
SET @n = (SELECT id FROM ca_entry);
UPDATE ca_entry SET amount = amount + 1;
SET @r = ROW_COUNT();
SELECT id FROM ca_entry ORDER BY id;
SET @f = FOUND_ROWS(), @c = CONNECTION_ID(), @u = USER();
SELECT @n, @r, @f, @c = CONNECTION_ID(), @u = USER();
CREATE TABLE ca_ids (id INT NOT NULL AUTO_INCREMENT PRIMARY KEY, v INT) /*!999999 SHARD BY HASH (id) */ AUTO_INCREMENT = 50;
INSERT INTO ca_ids (v) VALUES (1);
SET @i = LAST_INSERT_ID();
SELECT @i;
SELECT IF(id = 3, LAST_INSERT_ID(id + 10), 0) FROM ca_account ORDER BY id;
SELECT LAST_INSERT_ID();
SELECT IF(id = 99, LAST_INSERT_ID(id), 0) FROM ca_account WHERE id = 1;
SELECT LAST_INSERT_ID();
SELECT LAST_INSERT_ID(21), LAST_INSERT_ID();
SET @i = LAST_INSERT_ID(22);
SELECT LAST_INSERT_ID(), @i;
-- Named locks.
SET @l = GET_LOCK('ca', 0);
SELECT @l, IS_FREE_LOCK('ca'), IS_USED_LOCK('ca') = CONNECTION_ID(), IS_USED_LOCK('none');
BEGIN;
INSERT INTO ca_account VALUES (20,'new','EUR',0);
SELECT id, GET_LOCK(owner, 0) FROM ca_account WHERE id IN (2, 20) ORDER BY id;
ROLLBACK;
#! error 1054
SELECT GET_LOCK(nothing, 0) FROM ca_account;
SELECT id FROM ca_account WHERE IS_USED_LOCK(owner) = CONNECTION_ID();
SELECT RELEASE_LOCK(owner) INTO @l FROM ca_account WHERE id = 2;
SELECT IS_FREE_LOCK('new'), @l;
SELECT RELEASE_ALL_LOCKS();
-- Sequences.
#! mariadb
CREATE SEQUENCE ca_s START WITH 100;
#! mariadb
SELECT LASTVAL(ca_s);
#! mariadb
SELECT NEXT VALUE FOR ca_s, PREVIOUS VALUE FOR ca_s;
#! mariadb
SET @s = NEXTVAL(ca_s);
#! mariadb
SELECT id, LASTVAL(ca_s), @s FROM ca_account ORDER BY id;
#! mariadb
BEGIN;
#! mariadb
SELECT id, NEXTVAL(ca_s) FROM ca_account ORDER BY id;
#! mariadb
SELECT cur, NEXTVAL(ca_s) FROM ca_rate ORDER BY cur;
#! mariadb
INSERT INTO ca_account VALUES (NEXTVAL(ca_s),'s','EUR',0),(NEXT VALUE FOR ca_s,'t','EUR',0);
#! mariadb
INSERT INTO ca_entry VALUES (30, LASTVAL(ca_s), 1);
#! mariadb
UPDATE ca_account SET due = NEXTVAL(ca_s) WHERE id IN (1, 2, 3) ORDER BY id;
#! mariadb
COMMIT;
#! mariadb
SELECT NEXTVAL(ca_s) FROM ca_account WHERE owner SOUNDS LIKE 'zz';
#! mariadb
SELECT a.id, due, e.id, LASTVAL(ca_s) FROM ca_account a LEFT JOIN ca_entry e ON e.account = a.id ORDER BY 1, 3;
DROP VIEW ca_view;
DROP PROCEDURE ca_p;
DROP FUNCTION ca_worth;
DROP FUNCTION ca_rate_of;
DROP FUNCTION ca_balance;
#! error 1305
SELECT ca_balance(1);
-- Numbers as whole values of rows.
CREATE TABLE ca_numbered (id BIGINT NOT NULL PRIMARY KEY, n BIGINT) /*!999999 SHARD BY HASH (id) */;
#! mariadb
CREATE SEQUENCE ca_down START -1 INCREMENT -1 MINVALUE -6 MAXVALUE -1;
#! mariadb
INSERT INTO ca_numbered VALUES (NEXTVAL(ca_down), NEXT VALUE FOR ca_down), (NEXTVAL(ca_down), 7);
#! mariadb
INSERT INTO ca_numbered SET n = ROW_COUNT(), id = NEXTVAL(ca_down) RETURNING id;
#! mariadb
INSERT INTO ca_numbered VALUES (NEXTVAL(ca_down), LASTVAL(ca_down));
#! mariadb
INSERT INTO ca_numbered VALUES (NEXTVAL(ca_down), 0);
#! mariadb
SELECT *, LASTVAL(ca_down) + 0 AS l FROM ca_numbered ORDER BY id;
#! mariadb error 4084
INSERT INTO ca_numbered VALUES (NEXTVAL(ca_down), 0);
-- An id that a single table's row names, or meets, is none that was generated.
CREATE TABLE ca_named (id INT NOT NULL AUTO_INCREMENT PRIMARY KEY, u INT UNIQUE, n INT) /*!999999 SINGLE */;
INSERT INTO ca_named (u) VALUES (1);
INSERT INTO ca_named VALUES (50, 2, 0), ('40', 3, 0);
SELECT LAST_INSERT_ID();
INSERT INTO ca_named VALUES (0, 4, 0), ('60', 5, 0);
SELECT LAST_INSERT_ID();
INSERT INTO ca_named (u) VALUES (2) ON DUPLICATE KEY UPDATE n = 1;
INSERT INTO ca_named SET id = -5;
SELECT LAST_INSERT_ID();
INSERT INTO ca_ids SET id = -5;
SELECT LAST_INSERT_ID();
REPLACE INTO ca_named (u) VALUES (2);
SELECT LAST_INSERT_ID();
INSERT INTO ca_named (u) VALUES (3) ON DUPLICATE KEY UPDATE id = LAST_INSERT_ID(id), n = 1;
SELECT LAST_INSERT_ID();
DROP TABLE ca_numbered, ca_named;
#! mariadb
CREATE TABLE ca_alike (id INT PRIMARY KEY, ca_down INT) /*!999999 SINGLE ON s2 */;
#! mariadb
INSERT INTO ca_alike VALUES (1, 7);
#! mariadb
SELECT GROUP_CONCAT(ca_down LIMIT 1) AS g, COLUMN_GET(COLUMN_CREATE('a', 1), 'a' AS INT) AS c FROM ca_alike;
#! mariadb
DROP TABLE ca_alike;
#! mariadb
DROP SEQUENCE ca_down;
