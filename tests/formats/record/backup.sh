#!/usr/bin/env bash
# Records a golden backup of values that are hard to copy. Usage: backup.sh PROGRAM FORMAT
set -euo pipefail
program=$1 dir=$(mktemp -d)
to=$(realpath "$(dirname "$0")/../fixtures/golden")/backup-$2
trap '"$program" down --dir "$dir/c" --purge; rmdir "$dir"' EXIT
"$program" up --dir "$dir/c" --shards 1 --compute 0 --detach \
    --sql-port 31100 --console-port 31101 --first-port 31110
mariadb --no-defaults --default-character-set=latin1 -h 127.0.0.1 -P 31100 -u root <<SQL
SET time_zone = '+08:00', sql_mode = '';
CREATE DATABASE d;
CREATE TABLE d.t (
    id INT PRIMARY KEY, name VARCHAR(4) CHARACTER SET cp932, mask BINARY(2) DEFAULT x'ff01',
    at TIMESTAMP NULL, day DATE AS (DATE(at)) STORED
) SHARD BY HASH (id);
INSERT INTO d.t (id, name, at) VALUES (1, _cp932 x'8790', '2020-01-01 02:00:00');
CREATE FUNCTION d.f() RETURNS TEXT DETERMINISTIC RETURN HEX('$(printf '\351')');
SQL
"$program" backup create --dir "$dir/c" --database d --to "$to"
