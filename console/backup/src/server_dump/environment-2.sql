-- startup 1: {"lower_case_names":false,"default":[[604800,-12600]],"system":[[604800,3600],[1585443600,7200],[1603587600,3600]]}
-- defaults 1: {"ft_min_word_len":"2","ft_stopword_file":"(built-in)","innodb_ft_server_stopword_table":"d/words","sql_safe_updates":"ON"}
SET GLOBAL time_zone = '-03:30';
