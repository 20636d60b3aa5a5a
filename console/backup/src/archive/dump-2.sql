# 7 bytes
USE `d`;
DELIMITER ;;
# 40 bytes
CREATE PROCEDURE p() BEGIN DO ';;
'; END
;;
DELIMITER ;
