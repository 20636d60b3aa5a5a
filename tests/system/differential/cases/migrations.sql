-- Migrations of the columns of shard keys, global indexes and foreign keys.
#! loosely
#! origins
CREATE DATABASE migrations;
USE migrations;
CREATE TABLE member (id INT NOT NULL PRIMARY KEY, mail VARCHAR(255) NOT NULL, nick VARCHAR(9), UNIQUE KEY mail (mail), UNIQUE KEY nick (nick)) CHARSET utf8mb3 COLLATE utf8mb3_general_ci /*!999999 SHARD BY HASH (id) */;
INSERT INTO member VALUES (1, 'a@x', 'a'), (2, 'b@x', NULL), (3, 'c@x', 'c'), (4, 'd@x', 'd'), (-5, 'e@x', 'e');
#! error 1264
ALTER TABLE member MODIFY id INT UNSIGNED NOT NULL;
UPDATE member SET id = 5 WHERE id = -5;
#! cluster
ALTER TABLE member MODIFY id INT UNSIGNED NOT NULL;
#! plain
ALTER TABLE member MODIFY id INT UNSIGNED NOT NULL;
INSERT INTO member VALUES (4000000000, 'f@x', 'f');
#! cluster
ALTER TABLE member MODIFY id BIGINT UNSIGNED NOT NULL, MODIFY mail VARCHAR(191) CHARSET utf8mb4 COLLATE utf8mb4_general_ci NOT NULL;
#! plain
ALTER TABLE member MODIFY id BIGINT UNSIGNED NOT NULL, MODIFY mail VARCHAR(191) CHARSET utf8mb4 COLLATE utf8mb4_general_ci NOT NULL;
INSERT INTO member VALUES (9000000000, '😀@x', 'g');
#! error 1062
INSERT INTO member VALUES (6, 'A@X', NULL);
#! error 1406
INSERT INTO member VALUES (6, REPEAT('m', 192), NULL);
ALTER TABLE member RENAME COLUMN id TO member_id, RENAME COLUMN mail TO nick, RENAME COLUMN nick TO mail;
SELECT member_id, mail FROM member WHERE nick = 'c@x';
SELECT nick FROM member WHERE member_id = 9000000000;
#! error 1062
UPDATE member SET mail = 'a' WHERE member_id = 4;
UPDATE member SET member_id = 7, nick = 'h@x' WHERE mail = 'd';
SELECT * FROM member ORDER BY member_id;

-- An index name after a constraint name is ignored. A referenced shard key can be renamed.
CREATE TABLE post (id INT PRIMARY KEY, author BIGINT UNSIGNED) /*!999999 SHARD BY HASH (id) */;
CREATE TABLE note (id INT PRIMARY KEY, author BIGINT UNSIGNED) /*!999999 SHARD BY HASH (author) COLOCATE (member) */;
ALTER TABLE post ADD CONSTRAINT of_post FOREIGN KEY author (author) REFERENCES member (member_id) ON DELETE CASCADE;
ALTER TABLE note ADD CONSTRAINT of_note FOREIGN KEY author (author) REFERENCES member (member_id) ON DELETE CASCADE;
INSERT INTO post VALUES (1, 1), (2, 2), (3, 3);
INSERT INTO note VALUES (1, 1), (2, 2), (3, 3);
ALTER TABLE member RENAME COLUMN member_id TO id;
ALTER TABLE note RENAME COLUMN author TO member;
#! error 1452
INSERT INTO post VALUES (4, 99);
#! error 1062
INSERT INTO note VALUES (1, 3);
DELETE FROM member WHERE id = 2;
SELECT p.id, n.member FROM post p JOIN note n USING (id) ORDER BY 1;
ALTER TABLE post DROP FOREIGN KEY of_post;

-- A dump that adds its keys after the rows, as phpMyAdmin writes it.
CREATE TABLE late (id INT NOT NULL, mail VARCHAR(20), n INT) /*!999999 SHARD BY HASH (id) */;
INSERT INTO late VALUES (1, 'a', 1), (2, 'b', 1), (3, NULL, 1), (4, NULL, 1), (5, 'A', 1);
#! error 1062
ALTER TABLE late ADD PRIMARY KEY (id), ADD UNIQUE KEY mail (mail);
DELETE FROM late WHERE id = 5;
ALTER TABLE late ADD PRIMARY KEY (id), ADD UNIQUE KEY mail (mail), ADD KEY n (n);
#! cluster
ALTER TABLE late MODIFY id INT NOT NULL AUTO_INCREMENT, AUTO_INCREMENT=7;
#! plain
ALTER TABLE late MODIFY id INT NOT NULL AUTO_INCREMENT, AUTO_INCREMENT=7;
INSERT INTO late (mail) VALUES ('c');
#! error 1062
INSERT INTO late VALUES (50, 'B', 1);
SELECT mail, id >= 7 AS is_new FROM late ORDER BY id;

-- Changes for which the rows must be on one shard.
CREATE TABLE tag (name VARCHAR(9) NOT NULL, code INT NOT NULL, PRIMARY KEY (name), UNIQUE KEY code (code)) CHARSET utf8mb4 COLLATE utf8mb4_bin /*!999999 SHARD BY HASH (name) */;
INSERT INTO tag VALUES ('a', 1), ('A', 2), ('b', 3), ('é', 4), ('x', 5), ('y', 6);
#! error 1062
ALTER TABLE tag CONVERT TO CHARACTER SET utf8mb4 COLLATE utf8mb4_unicode_ci;
DELETE FROM tag WHERE code = 2;
#! cluster
ALTER TABLE tag CONVERT TO CHARACTER SET utf8mb4 COLLATE utf8mb4_unicode_ci;
#! plain
ALTER TABLE tag CONVERT TO CHARACTER SET utf8mb4 COLLATE utf8mb4_unicode_ci;
SELECT code FROM tag WHERE name IN ('E', 'B') ORDER BY 1;
#! cluster
ALTER TABLE tag DROP PRIMARY KEY, ADD id INT AUTO_INCREMENT PRIMARY KEY;
#! plain
ALTER TABLE tag DROP PRIMARY KEY, ADD id INT AUTO_INCREMENT PRIMARY KEY;
#! error 1062
INSERT INTO tag (name, code) VALUES ('z', 5);
SELECT name, code FROM tag ORDER BY code;
SELECT MIN(id) AS low, MAX(id) AS high, COUNT(DISTINCT id) AS n FROM tag;

CREATE TABLE login (id INT NOT NULL, name VARCHAR(9) NOT NULL, token INT, PRIMARY KEY (name), UNIQUE KEY token (token)) /*!999999 SHARD BY HASH (id) */;
INSERT INTO login VALUES (1, 'a', 1), (2, 'b', 2), (3, 'c', 3);
#! cluster
ALTER TABLE login DROP PRIMARY KEY;
#! plain
ALTER TABLE login DROP PRIMARY KEY;
INSERT INTO login VALUES (4, 'a', 4);
#! error 1062
UPDATE login SET token = 1 WHERE id = 4;

-- A non-strict mode turns NULL into a value, which a global index must then have.
CREATE TABLE badge (id INT PRIMARY KEY, code VARCHAR(9) UNIQUE, about TEXT, spare INT, UNIQUE (about(5))) /*!999999 SHARD BY HASH (id) */;
INSERT INTO badge VALUES (1, 'a', 'first', 0), (2, NULL, NULL, 0), (3, 'c', 'third', 0), (6, NULL, NULL, 0);
SET sql_mode = '';
#! error 1062
ALTER TABLE badge MODIFY code VARCHAR(9) NOT NULL;
DELETE FROM badge WHERE id = 6 AND code IS NULL;
#! cluster
ALTER TABLE badge MODIFY code VARCHAR(9) NOT NULL;
#! plain
ALTER TABLE badge MODIFY code VARCHAR(9) NOT NULL;
SET sql_mode = DEFAULT;
#! error 1062
INSERT INTO badge (id, code) VALUES (4, '');
#! cluster
ALTER TABLE badge DROP spare, MODIFY about MEDIUMTEXT;
#! plain
ALTER TABLE badge DROP spare, MODIFY about MEDIUMTEXT;
#! error 1062
INSERT INTO badge VALUES (5, 'e', 'firstly');
DELETE FROM badge WHERE id = 2;
#! cluster
ALTER TABLE badge ADD spare INT, MODIFY code VARCHAR(9) COLLATE utf8mb4_bin NOT NULL;
#! plain
ALTER TABLE badge ADD spare INT, MODIFY code VARCHAR(9) COLLATE utf8mb4_bin NOT NULL;
INSERT INTO badge (id, code) VALUES (8, 'A');
#! error 1062
ALTER TABLE badge DROP spare, MODIFY code VARCHAR(9) COLLATE utf8mb4_general_ci NOT NULL;
SELECT * FROM badge ORDER BY id;

-- A global unique key is a constraint.
ALTER TABLE login ADD zone INT NOT NULL DEFAULT 0, ADD CONSTRAINT one_token UNIQUE (token, zone);
#! mariadb
#! error 1072
ALTER TABLE login DROP zone;
ALTER TABLE login DROP CONSTRAINT one_token, DROP CONSTRAINT token;
UPDATE login SET token = 1;

-- A row of a nontransactional table survives a duplicate of its new key.
CREATE TABLE plain_rows (id INT PRIMARY KEY) ENGINE=MyISAM /*!999999 SHARD BY HASH (id) */;
INSERT INTO plain_rows VALUES (1), (2), (3), (4), (5), (6);
#! error 1062
UPDATE plain_rows SET id = 1 WHERE id = 2;
#! error 1062
UPDATE plain_rows SET id = 1 WHERE id = 3;
#! error 1062
UPDATE plain_rows SET id = 1 WHERE id = 4;
UPDATE plain_rows SET id = id + 10 WHERE id > 4;
SELECT id FROM plain_rows ORDER BY id;

-- A procedure selects a database on the connection that has the temporary table.
CREATE PROCEDURE peek() SELECT COUNT(*) AS n FROM member;
#! session
CREATE DATABASE migrations_gone;
USE migrations_gone;
DROP DATABASE migrations_gone;
CREATE TEMPORARY TABLE migrations.kept (id INT);
INSERT INTO migrations.kept VALUES (1);
CALL migrations.peek();
SELECT id FROM migrations.kept;
DROP TEMPORARY TABLE migrations.kept;
DROP DATABASE migrations;
