#!/usr/bin/env bash
# Runs `make demo` with a binary that is built already, detached and in a directory of its own, and
# checks its first query: tests/demo.sh PROGRAM
set -euo pipefail
cd "$(dirname "$0")/.."

program=$1
dir=$(mktemp -d)
clean_up() {
    if [ -d "$dir/c" ]; then
        mkdir -p target/test-logs/demo && cp -r "$dir/c/logs" target/test-logs/demo/
        "$program" down --purge --dir "$dir/c"
    fi
    rmdir "$dir"
}
trap clean_up EXIT

timeout 600 make demo CARGO=true DEMO_PROGRAM="$program" DEMO_FLAGS="--detach --dir $dir/c"
port=$(sed -n 's/.*"sql_port": \([0-9]*\).*/\1/p' "$dir/c/run.json")
accounts=$(mariadb --no-defaults -h 127.0.0.1 -P "$port" -u root -N -B bank -e 'SELECT COUNT(*) FROM account')
[ "$accounts" = 30000 ] || { echo "the demo has $accounts accounts, not 30000" >&2; exit 1; }
"$program" status --dir "$dir/c"
