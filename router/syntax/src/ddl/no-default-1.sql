CREATE TABLE `t` (
  `a` /* NO DEFAULT */ int,
  `b` /* NO DEFAULT */ text,
  `c` text COMMENT ' /* NO DEFAULT */'
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4
