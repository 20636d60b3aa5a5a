#!/usr/bin/env bash
# Usage: record.sh COMMIT
# Records the fixtures of a released build. They are checked in and never recorded again; this
# script documents where they come from.
# Needs root: the cluster runs in its own namespaces, so that no path or name of this machine is stored.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
commit=$1
released=$here/../../../target/released/$commit
out=$here/../fixtures/$commit
shardline=$released/shardline

is_first_release() { [ "$commit" = e6da92f ]; }

# Raft log, snapshots and protocol frames with every variant, written by the first release's code.
# Later releases record every variant themselves, in fixtures/golden and layouts.
record_metadata() (
    cd "$released/source"
    cp "$here/metadata.rs" meta/src/record.rs
    cp "$here"/../src/{walker,registry}.rs meta/src/
    grep -q '^name = "record"' meta/Cargo.toml ||
        printf '[[bin]]\nname = "record"\npath = "src/record.rs"\n[dependencies.serde_json]\nworkspace = true\n' >>meta/Cargo.toml
    rm -rf "$out/metadata" && mkdir -p "$out/metadata"
    CARGO_INCREMENTAL=0 cargo build --config profile.dev.opt-level=0 --config profile.dev.debug=0 \
        -p shardline-console -p shardline-meta --bin record
    target/debug/record "$out/metadata"
    mv "$out/metadata/metadata-1.txt" "$here/../layouts/"
    gzip -9n "$out"/metadata/*
)

# A small bank with an open rebalance, a backup, an archive and plan files.
record_cluster() {
    local dir=/srv/bank shard
    hostname bank && ip link set lo up && mount -t tmpfs tmpfs /srv
    if is_first_release; then mkdir -m 700 $dir && printf example >$dir/backend.password; fi
    cp "$here/cluster.yaml" /srv/cluster.yaml
    cd /srv
    export SHARDLINE_DIR=$dir TMPDIR=/srv
    sql() { mariadb --no-defaults --default-character-set=utf8mb4 -h 127.0.0.1 -P 4306 -u root -N -B; }
    "$shardline" up --detach --config cluster.yaml --meta-nodes 1
    is_first_release || enable_features
    sql <"$here/bank.sql"
    printf example-password >password
    "$shardline" user add auditor --role auditor --password-file password
    "$shardline" backup archive set
    sleep 15
    echo "INSERT INTO bank.currency VALUES ('CHF', 2); UPDATE bank.account SET balance = balance * 2" | sql
    sql <"$here/checksums.sql" >"$out/checksums.tsv"
    sleep 2
    date -u '+%F %T' >"$out/archive-time.txt"
    sleep 6
    if is_first_release; then "$shardline" backup archive end; fi
    "$shardline" backup create
    "$shardline" backup schedule set nightly --every-h 24 --at 03:00 --keep 7
    sed 's/32}$/48}/' cluster.yaml >next.yaml
    "$shardline" plan -f next.yaml -o "$out/config-plan.json"
    "$shardline" shard add s3 --local
    "$shardline" rebalance plan --all --out "$out/rebalance-plan.json"
    "$shardline" rebalance start "$out/rebalance-plan.json" --until moved
    is_first_release || use_features
    "$shardline" api GET /openapi.json >"$released/openapi.json"
    mkdir -p "$out/up"
    cp $dir/run.json "$out/up/"
    for shard in s1 s3; do
        mariadb-dump --no-defaults -S $dir/$shard.sock -u shardline -p"$(cat $dir/backend.password)" \
            --compact --hex-blob --databases _shardline >"$out/_shardline-$shard.sql"
    done
    "$shardline" down
    cp $dir/shardline.json "$out/up/"
    gzip -9n <$dir/meta/1/log.redb >"$out/up/log.redb.gz"
    rm -rf "$out/backups" && cp -r $dir/backups "$out/backups" && rm -f "$out/backups/archive/lock"
    # The schedule has taken a second backup of the same rows.
    find "$out/backups" -maxdepth 1 -name '2*' | sort | tail -n +2 | xargs -r rm -r
    is_first_release || record_snapshot
}

# The cluster binlog, the SQL audit and a statement rule.
enable_features() {
    "$shardline" cdc enable
    "$shardline" policy set sql_audit logins=true 'statements=[{"classes":["ddl","dcl","write"]}]'
    "$shardline" rule set reports --account report --action limit_concurrency --limit 2
}

# An open import and shadow ALTER, an event and the recycle bin. The archive ends with all of them.
use_features() {
    mariadb-install-db --no-defaults --datadir=/srv/old --skip-test-db >/dev/null
    mariadbd --no-defaults --user=root --datadir=/srv/old --socket=/srv/old.sock --port=3307 \
        --log-bin=binlog --binlog-format=ROW --server-id=99 2>/dev/null &
    sleep 10
    mariadb --no-defaults -S /srv/old.sock -e "CREATE DATABASE legacy;
        CREATE TABLE legacy.note (id INT PRIMARY KEY) SELECT seq AS id FROM legacy.seq_1_to_20;
        GRANT ALL ON *.* TO mover@localhost IDENTIFIED BY 'example-password'"
    "$shardline" import start --from 127.0.0.1:3307 --user mover --password-file password \
        --database legacy --yes
    sql <"$here/features.sql"
    sleep 15
    mariadb-binlog --no-defaults -R -h 127.0.0.1 -P 4306 -u root --raw --result-file=/srv/merged- \
        "$(echo 'SHOW BINARY LOGS' | sql | head -1 | cut -f1)"
    gzip -9n </srv/merged-* >"$out/cluster-binlog.gz"
    sleep 15
    "$shardline" backup archive end
    rm -rf "$out/sql-audit" && cp -r "$SHARDLINE_DIR/sql-audit" "$out/" && rm "$out/sql-audit/lock"
}

# A node writes a snapshot after 5,000 log entries.
record_snapshot() {
    "$shardline" up --detach
    for _ in $(seq 2600); do echo 'SET GLOBAL event_scheduler = OFF; SET GLOBAL event_scheduler = ON;'; done | sql
    "$shardline" down
    gzip -9n <"$SHARDLINE_DIR/meta/1/snapshot" >"$out/up/snapshot.gz"
}

# host.json, written into a private copy of /etc.
record_host() {
    mount -t tmpfs tmpfs /srv && cp -a /etc /srv/etc && mount --bind /srv/etc /etc
    for dir in /opt /run /usr/local/bin /var/lib /var/log; do mount -t tmpfs tmpfs $dir; done
    mkdir /opt/shardline
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=example \
        -keyout /srv/key.pem -out /srv/ca.pem 2>/dev/null
    pem() { awk '{printf "%s\\n", $0}' "$1"; }
    # It writes the files, and then fails because no systemd runs here.
    "$shardline" host write <<JSON || true
{"secrets": {"password": "example",
  "authority": {"certificate": "$(pem /srv/ca.pem)", "key": "$(pem /srv/key.pem)"}},
 "plan": {"cluster": "bank", "host": "db1", "address": "192.0.2.1", "program": "0.1.0-example",
  "meta": 1, "members": {"1": "192.0.2.1:4390", "2": "192.0.2.2:4390", "3": "192.0.2.3:4390"},
  "sql_port": 4306,
  "servers": [{"name": "s1", "listen": "192.0.2.1:3311", "server_id": 7, "replicated": true}],
  "tuning": {"buffer_pool_mib": 64, "connections_max": 1000, "options": ["--tmp-table-size=64M"]}}}
JSON
    cp /etc/shardline/host.json "$out/"
}

case ${2:-all} in
all)
    "$here/build-released.sh" "$commit"
    mkdir -p "$out"
    if is_first_release; then record_metadata; fi
    unshare --mount --net --uts --pid --fork --mount-proc "$0" "$commit" cluster
    unshare --mount --net --pid --fork --mount-proc "$0" "$commit" host
    ;;
*) "record_$2" ;;
esac
