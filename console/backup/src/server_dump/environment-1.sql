-- startup 1: {"lower_case_names":false,"default":[[604800,-12600]],"system":[[604800,3600],[1585443600,7200],[1603587600,3600]]}
SET GLOBAL time_zone = '-03:30';
