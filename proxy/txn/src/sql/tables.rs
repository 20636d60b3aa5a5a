//! The `_shardline` tables of each shard, by version.

/// The version of the tables that this program needs.
pub const SCHEMA_VERSION: u32 = 2;

/// Reads the version of the tables; no row, or error 1146 or 1049, means none.
pub const READ_VERSION: &str =
    "SELECT MAX(version) FROM _shardline.schema_version HAVING MAX(version) IS NOT NULL";

/// Makes the tables of a version from those of the version before. Each statement may be
/// repeated, so a set-up that was interrupted is just run again. DDL commits by itself.
///
/// - Keys are `BINARY(16)`: compared by bytes, one column for `IN` lists and ranges, and the
///   rows of one incarnation or one lock space are one range of the primary key.
/// - `gtx`, `branch`: `participants` are the branches' shard ids, 4 bytes each, big-endian.
/// - `gtx.confirmed` is raised before a COMMITTED row that somebody else wrote is believed:
///   that COMMIT waits for the replica, so what it stands on is durable too.
/// - `branch.locks` repeats its `rlock` keys, so that forgetting deletes by primary key and
///   `rlock` needs no second index, which each prepare would pay for.
/// - `branch.anchor_thread` is whom to kill when the decision hangs uncommitted.
/// - The index by age is for the scan. Times are each server's own and only say when to look.
/// - `incarnation` has a row before its account is used, and `dead` is set before the account is locked
///   and its connections are killed: see `distributed::fence`.
/// - `lock_wait` is used on the cluster's first shard: what proxies tell each other of waits that may
///   be deadlocks. `places` is text, `shard:connection,...`.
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
    }
}
