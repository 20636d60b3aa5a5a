//! Puts a session's time zone into MySQL's binary log.
//!
//! A MySQL replica computes generated columns again, in the last zone that it has read. A transaction
//! logs its zone only if its first write has used it by its first row. So a transaction calls a
//! procedure before it writes a table with such columns. The call uses the zone, and then logs
//! a savepoint if the transaction has written before, and otherwise its first row.

/// The table in `_shardline` whose rows the procedure updates.
pub const TABLE: &str = "time_zone_log";
/// Logs the zone, inside a transaction. The second argument uses it: in the body, that would count only
/// for a connection's first call.
pub const CALL: &str = "CALL _shardline.log_time_zone(@@SESSION.sql_mode, FROM_UNIXTIME(0))";
/// Fails unless [`setup`] is complete.
pub const CHECK_SETUP: &str = "SHOW CREATE PROCEDURE _shardline.log_time_zone";

/// The number of a server's open transactions that can have such a first row.
const SLOTS: u32 = 4_096;
/// The transaction or the server is read-only, which the caller's own write reports.
const READ_ONLY_ERRORS: &str = "1290, 1792, 1836";

/// Returns the statements that create the procedure. They may run again, and concurrently.
pub fn setup() -> [String; 3] {
    let slots = Vec::from_iter((0..SLOTS).map(|slot| format!("({slot})")));
    // The events also carry the SQL mode, which would be the procedure's own. No call waits for
    // another: it takes a free row, and locks no gap.
    let body = format!(
        "DECLARE free_slot, wanted INT; \
         DECLARE tried INT DEFAULT 0; \
         DECLARE CONTINUE HANDLER FOR NOT FOUND BEGIN END; \
         DECLARE EXIT HANDLER FOR {READ_ONLY_ERRORS} BEGIN END; \
         SET SESSION sql_mode = session_mode; \
         SAVEPOINT _shardline_log; \
         RELEASE SAVEPOINT _shardline_log; \
         WHILE free_slot IS NULL AND tried < {SLOTS} DO \
           SET wanted = (CONNECTION_ID() + tried) % {SLOTS}, tried = tried + 1; \
           SELECT slot INTO free_slot FROM _shardline.{TABLE} WHERE slot = wanted \
             LIMIT 1 FOR UPDATE SKIP LOCKED; \
         END WHILE; \
         UPDATE _shardline.{TABLE} SET calls = calls + 1 WHERE slot = free_slot;"
    );
    [
        format!(
            "CREATE TABLE IF NOT EXISTS _shardline.{TABLE} (slot INT NOT NULL PRIMARY KEY, \
             calls BIGINT UNSIGNED NOT NULL DEFAULT 0) ENGINE=InnoDB"
        ),
        format!("INSERT IGNORE INTO _shardline.{TABLE} (slot) VALUES {}", slots.join(",")),
        format!(
            "CREATE PROCEDURE _shardline.log_time_zone(session_mode TEXT CHARACTER SET utf8mb4, \
             epoch DATETIME) MODIFIES SQL DATA SQL SECURITY INVOKER BEGIN {body} END"
        ),
    ]
}
