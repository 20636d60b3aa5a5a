#!/usr/bin/env bash
# Records the fixtures of the released build. They are checked in and never recorded again; this
# script documents where they come from, and is the model for the fixtures of a later release.
# Needs root: the cluster runs in its own namespaces, so that no path or name of this machine is stored.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
released=$here/../../../target/released
out=$here/../fixtures/e6da92f
shardline=$released/shardline

# Raft log, snapshots and protocol frames with every variant, written by the released code.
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
    mkdir -m 700 $dir && printf example >$dir/backend.password
    cp "$here/cluster.yaml" /srv/cluster.yaml
    cd /srv
    export SHARDLINE_DIR=$dir TMPDIR=/srv
    sql() { mariadb --no-defaults --default-character-set=utf8mb4 -h 127.0.0.1 -P 4306 -u root -N -B; }
    "$shardline" up --detach --config cluster.yaml --meta-nodes 1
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
    "$shardline" backup archive end
    "$shardline" backup create
    "$shardline" backup schedule set nightly --every-h 24 --at 03:00 --keep 7
    sed 's/32}$/48}/' cluster.yaml >next.yaml
    "$shardline" plan -f next.yaml -o "$out/config-plan.json"
    "$shardline" shard add s3 --local
    "$shardline" rebalance plan --all --out "$out/rebalance-plan.json"
    "$shardline" rebalance start "$out/rebalance-plan.json" --until moved
    "$shardline" api GET /openapi.json >"$released/openapi.json"
    mkdir -p "$out/up"
    cp $dir/run.json "$out/up/"
    for shard in s1 s3; do
        mariadb-dump --no-defaults -S $dir/$shard.sock -u shardline -pexample --compact --hex-blob \
            --databases _shardline >"$out/_shardline-$shard.sql"
    done
    "$shardline" down
    cp $dir/shardline.json "$out/up/"
    gzip -9n <$dir/meta/1/log.redb >"$out/up/log.redb.gz"
    rm -rf "$out/backups" && cp -r $dir/backups "$out/backups" && rm -f "$out/backups/archive/lock"
    # The schedule has taken a second backup of the same rows.
    find "$out/backups" -maxdepth 1 -name '2*' | sort | tail -n +2 | xargs -r rm -r
}

# host.json, written into a private copy of /etc.
record_host() {
    mount -t tmpfs tmpfs /srv && cp -a /etc /srv/etc && mount --bind /srv/etc /etc
    for dir in /opt /usr/local/bin /var/lib /var/log; do mount -t tmpfs tmpfs $dir; done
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

case ${1:-all} in
all)
    "$here/build-released.sh"
    mkdir -p "$out"
    record_metadata
    unshare --mount --net --uts --pid --fork --mount-proc "$0" cluster
    unshare --mount --net --pid --fork --mount-proc "$0" host
    ;;
*) "record_$1" ;;
esac
