-- Upserts and locking statements on a table with a global unique key, whose column has MUL flags.
CREATE TABLE member (id INT NOT NULL PRIMARY KEY, email VARCHAR(30), visits INT NOT NULL DEFAULT 0, UNIQUE KEY (email)) /*!999999 SHARD BY HASH (id) */;
INSERT INTO member VALUES (1,'a',0),(2,'b',0),(3,'c',0),(4,'d',0),(5,NULL,0);
-- A new row, a changed one and an unchanged one.
INSERT INTO member VALUES (6,'f',0) ON DUPLICATE KEY UPDATE visits = visits + 1;
INSERT INTO member VALUES (1,'a',0) ON DUPLICATE KEY UPDATE visits = visits + 1;
INSERT INTO member VALUES (1,'unused',0) ON DUPLICATE KEY UPDATE visits = visits;
SELECT ROW_COUNT(), LAST_INSERT_ID();
INSERT INTO member VALUES (7,'unused',0);
-- The primary key is checked first.
INSERT INTO member VALUES (2,'c',5) ON DUPLICATE KEY UPDATE visits = VALUES(visits);
INSERT INTO member VALUES (20,'C',7) ON DUPLICATE KEY UPDATE visits = VALUES(visits) + VALUES(id);
INSERT INTO member SET id = 21, email = NULL ON DUPLICATE KEY UPDATE visits = 9;
INSERT INTO member VALUES (8,'h',0),(9,'i',0),(10,'j',0),(11,'k',0) ON DUPLICATE KEY UPDATE visits = visits + 1;
#! loose
INSERT INTO member VALUES (8,'x',0),(9,'y',0),(10,'z',0),(11,'k',0) ON DUPLICATE KEY UPDATE visits = visits + 1;
#! loose
INSERT INTO member VALUES (12,'l',0),(1,'m',0),(13,'l',0),(12,'n',0) ON DUPLICATE KEY UPDATE visits = visits + 1;
INSERT INTO member VALUES (14,'x',0),(15,'m',0),(16,'n',0);
INSERT IGNORE INTO member VALUES (17,'q',0);
INSERT IGNORE INTO member VALUES (17,'r',0);
INSERT IGNORE INTO member VALUES (18,'q',0);
#! loose
INSERT IGNORE INTO member VALUES (18,'r',0),(1,'s',0),(19,'a',0),(22,'t',0);
#! error 1062
INSERT INTO member VALUES (30,'t',0);
#! error 1062
INSERT INTO member VALUES (30,'f',0);
#! loose
SELECT * FROM member ORDER BY id;
BEGIN;
INSERT INTO member VALUES (40,'u',0) ON DUPLICATE KEY UPDATE visits = visits + 1;
INSERT INTO member VALUES (41,'u',0) ON DUPLICATE KEY UPDATE visits = visits + 1;
#! loose
SELECT * FROM member WHERE email = 'U' FOR UPDATE;
#! loose
SELECT * FROM member WHERE email IN ('a', 'b', 'c', 'u') AND visits > 0 ORDER BY id FOR UPDATE;
#! loose
SELECT * FROM member WHERE email IN ('a', 'nobody') LOCK IN SHARE MODE;
SELECT COUNT(*) FROM member WHERE email = 'a' AND visits < 0 FOR UPDATE;
UPDATE member SET visits = 50 WHERE email = 'b';
UPDATE member SET visits = 60 WHERE email IN ('a', 'c', 'd') ORDER BY id LIMIT 2;
UPDATE member SET email = 'renamed' WHERE email = 'd';
DELETE FROM member WHERE email = 'h' LIMIT 1;
DELETE FROM member WHERE email = 'h';
COMMIT;
INSERT INTO member VALUES (50,'d',0),(51,'h',0);
#! loose
SELECT * FROM member ORDER BY id;
-- The temporary tables of one statement are reused by the next, but not their rows or old columns.
CREATE TABLE visit (id INT NOT NULL PRIMARY KEY, member INT, n INT DEFAULT 1, seen DATETIME DEFAULT CURRENT_TIMESTAMP) /*!999999 SHARD BY HASH (id) */;
INSERT INTO visit (id, member) VALUES (1,4),(2,3),(3,2),(4,1);
#! loose
SELECT v.id, m.email FROM visit v JOIN member m ON m.id = v.member WHERE v.id = 1;
#! loose
SELECT v.id, m.email FROM visit v JOIN member m ON m.id = v.member WHERE v.id + 0 = 2;
INSERT INTO visit (id, member) SELECT id + 3, id FROM member WHERE id < 3 ON DUPLICATE KEY UPDATE n = n + 1;
INSERT INTO visit (id, member) SELECT id + 4, id FROM member WHERE id < 3 ON DUPLICATE KEY UPDATE n = n + 1;
#! plain
ALTER TABLE visit ALTER n SET DEFAULT 70;
#! cluster
ALTER TABLE visit ALTER n SET DEFAULT 70;
INSERT INTO visit (id, member) SELECT id + 5, id FROM member WHERE id < 3 ON DUPLICATE KEY UPDATE n = n + 1;
SELECT id, member, n, seen IS NULL FROM visit ORDER BY id;
