//! The `_shardline` tables of each shard, by version.

/// The version of the tables that this build requires.
pub const SCHEMA_VERSION: u32 = 2;

/// Reads the version of the tables. No row, or error 1146 or 1049, means that there are none.
pub const READ_VERSION: &str =
    "SELECT MAX(version) FROM _shardline.schema_version HAVING MAX(version) IS NOT NULL";

/// The statements that create each version of the tables from the previous one. Each is idempotent,
/// so an interrupted setup is simply rerun. DDL commits implicitly.
///
/// - Keys are `BINARY(16)`: they compare bytewise, need one column for `IN` lists and ranges, and
///   keep the rows of one incarnation or lock space in one primary key range.
/// - `participants` in `gtx` and `branch` holds the branches' shard ids, 4 big-endian bytes each.
/// - `gtx.confirmed` is incremented before trusting a COMMITTED row that another connection wrote:
///   that commit waits for a replica, so everything before it is durable too.
/// - `branch.locks` repeats the branch's `rlock` keys, so that forgetting deletes by primary key
///   and `rlock` needs no secondary index, which would slow every prepare.
/// - `branch.anchor_thread` is the connection to kill if the decision hangs uncommitted.
/// - `by_age` serves the scan. Times are local to each server and only determine when to scan.
/// - `incarnation` has a row before the account is used. Fencing sets `dead` before it locks the
///   account and kills its connections.
/// - `lock_wait` is used on the cluster's first shard, where proxies publish waits that may be
///   deadlocks. `places` is text: `shard:connection,...`.
pub const SETUP: [&[&str]; SCHEMA_VERSION as usize] = [FIRST_TABLES, LOCK_WAITS];

const FIRST_TABLES: &[&str] = &[
    "CREATE DATABASE IF NOT EXISTS _shardline",
    "CREATE TABLE IF NOT EXISTS _shardline.schema_version (\
         version INT UNSIGNED NOT NULL PRIMARY KEY) ENGINE=InnoDB",
    "CREATE TABLE IF NOT EXISTS _shardline.gtx (\
         xid BINARY(16) NOT NULL PRIMARY KEY, \
         state TINYINT UNSIGNED NOT NULL, \
         participants VARBINARY(1024) NOT NULL, \
         decided_at DATETIME(6) NOT NULL, \
         confirmed INT UNSIGNED NOT NULL DEFAULT 0) ENGINE=InnoDB",
    "CREATE TABLE IF NOT EXISTS _shardline.branch (\
         xid BINARY(16) NOT NULL PRIMARY KEY, \
         state TINYINT UNSIGNED NOT NULL, \
         anchor INT UNSIGNED NOT NULL, \
         participants VARBINARY(1024) NOT NULL, \
         anchor_thread BIGINT UNSIGNED NOT NULL, \
         locks BLOB NOT NULL, \
         prepared_at DATETIME(6) NOT NULL, \
         KEY by_age (state, prepared_at)) ENGINE=InnoDB",
    "CREATE TABLE IF NOT EXISTS _shardline.rlock (\
         lock_key BINARY(16) NOT NULL PRIMARY KEY, \
         xid BINARY(16) NOT NULL) ENGINE=InnoDB",
    "CREATE TABLE IF NOT EXISTS _shardline.incarnation (\
         id BIGINT UNSIGNED NOT NULL PRIMARY KEY, \
         dead TINYINT UNSIGNED NOT NULL) ENGINE=InnoDB",
    "CREATE TABLE IF NOT EXISTS _shardline.forgotten (\
         incarnation BIGINT UNSIGNED NOT NULL PRIMARY KEY, \
         below BIGINT UNSIGNED NOT NULL) ENGINE=InnoDB",
    "INSERT IGNORE INTO _shardline.schema_version VALUES (1)",
];

const LOCK_WAITS: &[&str] = &[
    "CREATE TABLE IF NOT EXISTS _shardline.lock_wait (\
         incarnation BIGINT UNSIGNED NOT NULL, \
         number BIGINT UNSIGNED NOT NULL, \
         wait BIGINT UNSIGNED NOT NULL, \
         victim BIGINT UNSIGNED NOT NULL, \
         begun_us BIGINT NOT NULL, \
         seen_us BIGINT NOT NULL, \
         places VARBINARY(4096) NOT NULL, \
         PRIMARY KEY (incarnation, number)) ENGINE=InnoDB",
    "INSERT IGNORE INTO _shardline.schema_version VALUES (2)",
];

#[cfg(test)]
mod tests {
    #[test]
    fn the_tables_do_not_change_without_a_new_version() {
        for (version, statements) in (1..).zip(super::SETUP) {
            let layout = statements.join("\n") + "\n";
            shardline_formats::layout::check("transaction-tables", version, &layout);
        }
        let [time_zone_log, ..] = shardline_model::time_zone_log::setup();
        shardline_formats::layout::check("time-zone-log", 1, &(time_zone_log + "\n"));
    }
}
