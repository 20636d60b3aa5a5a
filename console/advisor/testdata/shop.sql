/*M!999999\- enable the sandbox mode */ 
-- Host: localhost    Database: shop
/*!40101 SET NAMES utf8mb4 */;

CREATE TABLE `country` (
  `code` char(2) NOT NULL,
  `name` varchar(60) NOT NULL COMMENT 'it''s; a \' name',
  PRIMARY KEY (`code`)
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_general_ci;
INSERT INTO `country` VALUES ('DE','Germany'),('CI','Côte d\'Ivoire (the); x');

CREATE TABLE `customer` (
  `id` bigint(20) NOT NULL AUTO_INCREMENT,
  `email` varchar(90) NOT NULL,
  `country` char(2) NOT NULL,
  `created_at` datetime NOT NULL,
  PRIMARY KEY (`id`),
  UNIQUE KEY `email` (`email`),
  CONSTRAINT `lives_in` FOREIGN KEY (`country`) REFERENCES `country` (`code`)
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_general_ci;

CREATE TABLE `orders` (
  `id` bigint(20) NOT NULL AUTO_INCREMENT,
  `customer_id` bigint(20) NOT NULL,
  `status` enum('open','paid') NOT NULL,
  `note` text,
  `placed_at` timestamp NOT NULL DEFAULT current_timestamp(),
  PRIMARY KEY (`id`),
  KEY `by_customer` (`customer_id`),
  FULLTEXT KEY `words` (`note`),
  CONSTRAINT `placed_by` FOREIGN KEY (`customer_id`) REFERENCES `customer` (`id`)
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_general_ci;

CREATE TABLE `order_line` (
  `order_id` bigint(20) NOT NULL,
  `line` smallint(6) NOT NULL,
  `amount` decimal(10,2) NOT NULL,
  PRIMARY KEY (`order_id`,`line`),
  CONSTRAINT `part_of` FOREIGN KEY (`order_id`) REFERENCES `orders` (`id`) ON DELETE CASCADE
) ENGINE=InnoDB;

CREATE TABLE `audit` (`at` datetime NOT NULL, `what` text) ENGINE=MyISAM;
CREATE TABLE `setting` (`name` varchar(40) PRIMARY KEY, `value` text) ENGINE=InnoDB;

DELIMITER ;;
/*!50003 CREATE*/ /*!50017 DEFINER=`root`@`localhost`*/ /*!50003 TRIGGER `audited` AFTER INSERT ON `orders`
FOR EACH ROW BEGIN
  INSERT INTO audit VALUES (NOW(), 'new order');
END */;;
DELIMITER ;
