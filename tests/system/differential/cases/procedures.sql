#! origins
CREATE TABLE account (id INT NOT NULL PRIMARY KEY, owner VARCHAR(20) NOT NULL, balance DECIMAL(12,2) NOT NULL) /*!999999 SHARD BY HASH (id) */;
CREATE TABLE entry (account_id INT NOT NULL, n INT NOT NULL, amount DECIMAL(12,2) NOT NULL, at DATE, PRIMARY KEY (account_id, n)) /*!999999 SHARD BY HASH (account_id) */;
INSERT INTO account VALUES (1,'ann',100),(2,'bob',50.5),(3,'cy',0),(4,'dan',7),(5,'eve',12.25),(6,'fay',1);
CREATE PROCEDURE transfer(IN source INT, IN target INT, IN amount DECIMAL(12,2)) BEGIN DECLARE left_over DECIMAL(12,2); DECLARE EXIT HANDLER FOR SQLEXCEPTION BEGIN ROLLBACK; RESIGNAL; END; START TRANSACTION; SELECT balance INTO left_over FROM account WHERE id = source FOR UPDATE; IF left_over < amount THEN SIGNAL SQLSTATE '45000' SET MESSAGE_TEXT = 'not enough', MYSQL_ERRNO = 5001; END IF; UPDATE account SET balance = balance - amount WHERE id = source; UPDATE account SET balance = balance + amount WHERE id = target; COMMIT; END;
CALL transfer(1, 2, 30);
CALL transfer(1, 3, 20.25);
#! error 5001
CALL transfer(3, 4, 1000);
SELECT * FROM account ORDER BY id;
CREATE PROCEDURE fill(IN how_many INT) BEGIN DECLARE i INT DEFAULT 0; WHILE i < how_many DO INSERT INTO entry VALUES (i % 6 + 1, i, i * 1.5, '2026-01-01' + INTERVAL i DAY); SET i = i + 1; END WHILE; END;
CALL fill(20);
SELECT account_id, COUNT(*), SUM(amount), MAX(at) FROM entry GROUP BY account_id ORDER BY account_id;
CREATE PROCEDURE total(IN who VARCHAR(20), OUT all_of_it DECIMAL(14,2), INOUT number INT) BEGIN SELECT SUM(e.amount), COUNT(*) + number INTO all_of_it, number FROM entry e JOIN account a ON a.id = e.account_id WHERE a.owner = who; END;
SET @n = 5;
CALL total('bob', @t, @n);
SELECT @t, @n;
CREATE PROCEDURE listed() BEGIN DECLARE done INT DEFAULT FALSE; DECLARE one INT; DECLARE named VARCHAR(20); DECLARE text VARCHAR(200) DEFAULT ''; DECLARE c CURSOR FOR SELECT id, owner FROM account ORDER BY id; DECLARE CONTINUE HANDLER FOR NOT FOUND SET done = TRUE; OPEN c; reading: LOOP FETCH c INTO one, named; IF done THEN LEAVE reading; END IF; IF one = 3 THEN ITERATE reading; END IF; SET text = CONCAT(text, one, ':', named, ' '); END LOOP; CLOSE c; SELECT text, one + 1, LENGTH(text) AS bytes; END;
CALL listed();
CREATE PROCEDURE kinds(IN a INT) BEGIN DECLARE u BIGINT UNSIGNED DEFAULT 18446744073709551615; DECLARE d DATE DEFAULT '2026-02-03'; DECLARE t DATETIME DEFAULT '2026-02-03 04:05:06'; DECLARE f DOUBLE DEFAULT 1.5; DECLARE s CHAR(5) DEFAULT 'ab '; DECLARE n TINYINT; DECLARE m DECIMAL(5,1) DEFAULT 2.25; SELECT a, u, d, t, f, s, n, m; SELECT d + INTERVAL 1 DAY AS later, a / 2 AS half, CONCAT('<', s, '>') AS told; CASE a WHEN 1 THEN SELECT 'one' AS x; WHEN 2 THEN SELECT 'two' AS x; ELSE SELECT 'many' AS x; END CASE; REPEAT SET a = a - 1; UNTIL a < 0 END REPEAT; SELECT a; END;
#! loose
CALL kinds(2);
#! loose
CALL kinds(7);
CREATE PROCEDURE small(IN a TINYINT) SELECT a;
CALL small('12');
#! error 1264
CALL small(300);
#! error 1366
CALL small('x');
CREATE PROCEDURE twice(IN id INT) BEGIN DECLARE CONTINUE HANDLER FOR 1062 SELECT 'twice' AS what; INSERT INTO account VALUES (id, 'new', 0); INSERT INTO account VALUES (id, 'newer', 0); SELECT ROW_COUNT() < 1 AS none; END;
CALL twice(9);
CREATE PROCEDURE outer_one(OUT r INT) BEGIN DECLARE x INT DEFAULT 1; CALL inner_one(x, 4); SET r = x * 10; END;
CREATE PROCEDURE inner_one(INOUT y INT, IN more INT) SET y = y + more;
CALL outer_one(@r);
SELECT @r;
#! error 1318
CALL inner_one(1);
#! error 1414
CALL inner_one(1, 2);
#! error 1305
CALL nobody(1);
CREATE PROCEDURE told() BEGIN DECLARE EXIT HANDLER FOR SQLEXCEPTION BEGIN GET DIAGNOSTICS CONDITION 1 @state = RETURNED_SQLSTATE, @number = MYSQL_ERRNO; SELECT @state AS state, @number AS number; END; SELECT * FROM not_there; END;
CALL told();
CREATE PROCEDURE around() CALL around();
#! error 1456
CALL around();
DROP PROCEDURE around;
DROP PROCEDURE IF EXISTS around;
SELECT * FROM account ORDER BY id;
-- The same text is another program in another sql_mode.
CREATE PROCEDURE quotes(IN a VARCHAR(9) COLLATE utf8mb4_bin) SELECT CONCAT("a", '!') AS x, a = 'B' AS same;
#! loose
CALL quotes('b');
DROP PROCEDURE quotes;
SET sql_mode = 'ANSI_QUOTES';
CREATE PROCEDURE quotes(IN a VARCHAR(9) COLLATE utf8mb4_bin) SELECT CONCAT("a", '!') AS x, a = 'B' AS same;
#! loose
CALL quotes('b');
SET sql_mode = DEFAULT;
#! loose
CALL quotes('b');
DROP PROCEDURE quotes;
#! mariadb
BEGIN NOT ATOMIC DECLARE i INT DEFAULT 20; WHILE i < 24 DO INSERT INTO account VALUES (i, 'block', i); SET i = i + 1; END WHILE; END;
SELECT * FROM account WHERE id >= 20 ORDER BY id;
#! mariadb
IF (SELECT COUNT(*) FROM account WHERE owner = 'block') = 4 THEN DELETE FROM account WHERE owner = 'block'; END IF;
SELECT COUNT(*) FROM account WHERE owner = 'block';
#! error 1644
SIGNAL SQLSTATE '45000' SET MESSAGE_TEXT = 'no more';
#! error 1645
RESIGNAL;
#! mariadb
EXECUTE IMMEDIATE 'SELECT owner FROM account WHERE id = ?' USING 2;
SET @t = 'account';
#! mariadb
EXECUTE IMMEDIATE CONCAT('SELECT COUNT(*) FROM ', @t, ' WHERE id < ?') USING 2 + 2;
#! loose
#! mariadb
PREPARE s FROM CONCAT('SELECT id, ? AS told FROM ', @t, ' WHERE id = ?');
#! mariadb
EXECUTE s USING CONCAT('a', 'b'), 1 + 1;
#! error 1210
#! mariadb
EXECUTE IMMEDIATE 'SELECT ?';
#! error 1295
#! mariadb
EXECUTE IMMEDIATE 'EXECUTE s';
#! mariadb
CREATE PROCEDURE dynamic(IN name VARCHAR(20)) EXECUTE IMMEDIATE CONCAT('SELECT MAX(id) FROM ', name);
#! mariadb
CALL dynamic('account');
