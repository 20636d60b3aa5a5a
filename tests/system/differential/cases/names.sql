-- Names in other character sets than UTF-8. The file's bytes are read as latin1 there: `é` is two letters.
#!loosely
#!origins
SET NAMES latin1;
CREATE TABLE `nm_é` (`clé` INT NOT NULL PRIMARY KEY, `été` VARCHAR(9), raw VARBINARY(9)) /*!999999 SHARD BY HASH (`clé`) */;
INSERT INTO `nm_é` VALUES (1,'é',_binary'é'),(2,'b','é'),(3,'ü',N'ü'),(4,'d',NULL),(5,'é','');
SELECT `clé`, HEX(`été`), HEX(raw) FROM `nm_é` ORDER BY `été` DESC, 1;
SELECT * FROM `nm_é` WHERE `clé` = 3;
SELECT a.`clé` AS `ü`, COUNT(*) FROM `nm_é` a JOIN `nm_é` b USING (`été`) WHERE a.`été` = 'é' GROUP BY 1 ORDER BY 1;
UPDATE `nm_é` SET `clé` = `clé` + 10 WHERE `été` = 'é';
SHOW TABLES WHERE LEFT(Tables_in_shop, 5) = 'nm_é';
CREATE TABLE nm_copy AS SELECT * FROM `nm_é`;
ALTER TABLE nm_copy ADD n INT, ADD PRIMARY KEY (`clé`);
SELECT * FROM nm_copy JOIN `nm_é` USING (`clé`) ORDER BY 1;
DROP TABLE nm_copy;
SELECT @@character_set_client, HEX('é');
SET NAMES utf8mb4;
SELECT * FROM `nm_Ã©` ORDER BY 1;
SET character_set_connection = latin1;
SELECT COUNT(*) FROM `nm_Ã©`;
-- An expression is ordered under any collation of the connection.
SET NAMES utf8mb3 COLLATE utf8mb3_unicode_ci;
SELECT HEX(raw) FROM `nm_Ã©` ORDER BY LOWER(`Ã©tÃ©`), 1;
-- A parameter takes the collation of the column.
CREATE TABLE nm (id INT NOT NULL PRIMARY KEY, t VARCHAR(9) COLLATE utf8mb3_bin) /*!999999 SHARD BY HASH (id) */;
INSERT INTO nm VALUES (1,'a'),(2,'A'),(3,'b');
SET @nm = 'a';
PREPARE nm FROM 'SELECT id FROM nm WHERE t = ? ORDER BY id';
EXECUTE nm USING @nm;
DROP TABLE nm, `nm_Ã©`;
