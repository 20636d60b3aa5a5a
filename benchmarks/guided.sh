#!/usr/bin/env bash
# Builds shardline by its own profile, into target/guided: once with counters, which sysbench fills, and once by
# these. See docs/performance.md.
set -euo pipefail
cd "$(dirname "$0")/.."

host=$(rustc --print host-tuple)
profdata=${LLVM_PROFDATA:-$(rustc --print sysroot)/lib/rustlib/$host/bin/llvm-profdata}
if [ ! -x "$profdata" ]; then
    echo "no $profdata: rustup component add llvm-tools, or name one of rustc's own LLVM in LLVM_PROFDATA" >&2
    exit 1
fi
out=$PWD/target/guided
counts=$out/counts
port=25306

# With a target, what runs while it is built gets none of the flags.
build() {
    RUSTFLAGS=$1 cargo build --locked --profile guided --target "$host" -p shardline-console
    install -D "target/$host/guided/shardline" "$out/shardline"
}

# A process writes its counters when it ends in peace.
train() (
    export LLVM_PROFILE_FILE=$counts/%p.profraw
    folder=$(mktemp -d)
    trap '"$out/shardline" down --purge --dir "$folder/c"; rm -r "$folder"' EXIT
    "$out/shardline" up --shards "$1" --detach --dir "$folder/c" --sql-port $port --console-port $((port + 1))
    ask=(mariadb --no-defaults -h 127.0.0.1 -P $port -u root)
    load=(sysbench --mysql-host=127.0.0.1 --mysql-port=$port --mysql-user=root --table-size=20000 --rand-type=uniform)
    "${ask[@]}" -e 'CREATE DATABASE sbtest'
    "${load[@]}" oltp_read_write prepare
    "${ask[@]}" -e 'ALTER TABLE sbtest.sbtest1 SHARD BY HASH (id)'
    for script in point_select read_write update_index insert; do
        for prepared in auto disable; do
            "${load[@]}" --threads=8 --time=3 --db-ps-mode=$prepared oltp_$script run
        done
    done
    "${ask[@]}" sbtest -e 'SELECT k, COUNT(*), AVG(id) FROM sbtest1 GROUP BY k;
        SELECT MAX(a.c) FROM sbtest1 a JOIN sbtest1 b ON a.k = b.id'
)

build -Cprofile-generate
rm -rf "$counts"
train 1 >/dev/null
train 3 >/dev/null
"$profdata" merge --output "$out/shardline.profdata" "$counts"
rm -r "$counts"
build "-Cprofile-use=$out/shardline.profdata"
