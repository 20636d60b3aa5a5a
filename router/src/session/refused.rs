//! Unsupported statements, identified by their leading keywords, each with a reason and a hint.

use crate::{cursor::Cursor, plan::Refusal};

const ROUTINES: &str = "it would see only one shard's rows";
const ROUTINES_HINT: &str =
    "create a procedure and CALL it, or run the statements from the application";
const MAINTENANCE_HINT: &str =
    "run it on each server, on replicas with sql_log_bin = 0; SHOW SHARDS lists them";
const ADMIN: &str = "it administers a single server, and the cluster has several";
const XA: &str = "the cluster coordinates its own transactions";

/// Leading keywords, reason and hint. Longer prefixes come before shorter ones.
const STATEMENTS: &[(&str, &str, &str)] = &[
    (
        "CREATE OR REPLACE DATABASE",
        "the catalog cannot drop and recreate a database atomically",
        "use DROP DATABASE IF EXISTS and CREATE DATABASE",
    ),
    (
        "CREATE OR REPLACE SCHEMA",
        "the catalog cannot drop and recreate a database atomically",
        "use DROP DATABASE IF EXISTS and CREATE DATABASE",
    ),
    (
        "ALTER SEQUENCE",
        "a sequence is defined on every shard, but only one shard holds its state",
        "use SETVAL(), or DROP SEQUENCE and CREATE SEQUENCE",
    ),
    ("CREATE SERVER", ADMIN, MAINTENANCE_HINT),
    ("CREATE TABLESPACE", ADMIN, MAINTENANCE_HINT),
    ("DROP PACKAGE", ROUTINES, ROUTINES_HINT),
    ("XA", XA, "use BEGIN, COMMIT and ROLLBACK"),
    ("FLUSH", ADMIN, MAINTENANCE_HINT),
    ("CACHE", ADMIN, MAINTENANCE_HINT),
    ("RESET", ADMIN, MAINTENANCE_HINT),
    ("PURGE", ADMIN, MAINTENANCE_HINT),
    ("CHANGE", ADMIN, MAINTENANCE_HINT),
    ("STOP", ADMIN, MAINTENANCE_HINT),
    ("START SLAVE", ADMIN, MAINTENANCE_HINT),
    ("START REPLICA", ADMIN, MAINTENANCE_HINT),
    ("START ALL", ADMIN, MAINTENANCE_HINT),
    ("INSTALL", ADMIN, MAINTENANCE_HINT),
    ("UNINSTALL", ADMIN, MAINTENANCE_HINT),
    ("SHUTDOWN", ADMIN, "use shardline down"),
    ("BINLOG", ADMIN, MAINTENANCE_HINT),
    ("BACKUP", ADMIN, MAINTENANCE_HINT),
];

/// Keywords that mark a CREATE or ALTER of a stored program. They may appear anywhere before the
/// name, as in `CREATE DEFINER=x PROCEDURE`.
const OBJECTS: &[(&str, &str, &str)] = &[
    ("PROCEDURE", "a procedure must be recreated", "use DROP and CREATE"),
    ("FUNCTION", "a function must be recreated", "use DROP and CREATE"),
    ("PACKAGE", ROUTINES, ROUTINES_HINT),
];

fn refuse(words: &str, reason: &str, hint: &str) -> Refusal {
    Refusal::not_supported(format!("{words} is not supported: {reason}"), hint)
}

/// Refuses a statement whose leading keywords are unsupported.
pub(super) fn statement(cursor: &Cursor<'_, '_>) -> Result<(), Refusal> {
    for (words, reason, hint) in STATEMENTS {
        if cursor.are(words) {
            return Err(refuse(words, reason, hint));
        }
    }
    let verb = if cursor.is("CREATE") { "CREATE" } else { "ALTER" };
    if !cursor.is(verb) {
        return Ok(());
    }
    for index in cursor.index + 1..cursor.tokens.len() {
        if ["TABLE", "DATABASE", "SCHEMA", "INDEX", "VIEW"]
            .iter()
            .any(|w| cursor.tokens.is_keyword(index, w))
        {
            break;
        }
        let object = OBJECTS.iter().find(|(word, ..)| cursor.tokens.is_keyword(index, word));
        if let Some((word, reason, hint)) = object {
            return Err(refuse(&format!("{verb} {word}"), reason, hint));
        }
    }
    Ok(())
}
