//! Adapts the statements of the binlog tools to a recovery. It runs no account statements, because
//! the new servers have their own accounts. No I/O.

/// Prefixes of account management statements.
const ABOUT_ACCOUNTS: [&str; 12] = [
    "CREATE USER",
    "CREATE OR REPLACE USER",
    "ALTER USER",
    "DROP USER",
    "RENAME USER",
    "CREATE ROLE",
    "CREATE OR REPLACE ROLE",
    "DROP ROLE",
    "GRANT ",
    "REVOKE ",
    "SET PASSWORD",
    "SET DEFAULT ROLE",
];
/// A no-op that replaces a dropped statement, because every GTID must be consumed.
const INSTEAD: &[u8] = b"CREATE DATABASE IF NOT EXISTS _shardline";
const BEGIN: &[u8] = b"BEGIN";
/// How the statements start that the tools print for the session of a logged one.
const SETTINGS: [&[u8]; 4] = [b"use ", b"SET TIMESTAMP=", b"SET @@session.", b"/*!\\C "];
/// A server writes these statements itself, in UTF-8, whatever the session's character set.
const GENERATED: [&[u8]; 3] = [b"use ", b"SAVEPOINT ", b"ROLLBACK TO "];
const AROUND_GENERATED: [&[u8]; 2] = [
    b"SET @shardline_client = @@character_set_client, character_set_client = utf8mb4",
    b"SET character_set_client = @shardline_client",
];

/// Adapts the statements of one script, in order.
#[derive(Default)]
pub(super) struct ReplayScript {
    /// Whether a `BEGIN` waits for the settings that follow it. MySQL logs `CREATE TABLE .. SELECT` as a
    /// transaction, but rejects some of that statement's settings inside one.
    has_pending_begin: bool,
}

impl ReplayScript {
    /// Returns what to run for the next of the tools' statements.
    pub(super) fn adapt(&mut self, statement: Vec<u8>) -> Vec<Vec<u8>> {
        if statement == BEGIN {
            self.has_pending_begin = true;
            return Vec::new();
        }
        let is_setting = SETTINGS.iter().any(|it| statement.starts_with(it));
        let mut statements = adapt(statement);
        if !is_setting && std::mem::take(&mut self.has_pending_begin) {
            statements.insert(0, BEGIN.to_vec());
        }
        statements
    }
}

fn adapt(statement: Vec<u8>) -> Vec<Vec<u8>> {
    if statement.starts_with(b"/*!\\C ") {
        // A command for the client. The next statement sets the server's character sets.
        Vec::new()
    } else if is_about_accounts(&statement) {
        vec![INSTEAD.to_vec()]
    } else if GENERATED.iter().any(|it| statement.starts_with(it)) && !statement.is_ascii() {
        vec![AROUND_GENERATED[0].to_vec(), statement, AROUND_GENERATED[1].to_vec()]
    } else if let Some(at) = string_of_setting(&statement) {
        // The logged session's collation may be one in which no GTID or time zone is found.
        vec![[&statement[..at], b"_utf8mb4", &statement[at..]].concat()]
    } else {
        vec![statement]
    }
}

/// Where the value begins, if the tools assign a string to a session variable.
fn string_of_setting(statement: &[u8]) -> Option<usize> {
    const HEAD: &[u8] = b"SET @@session.";
    statement.trim_ascii_start().get(..HEAD.len()).filter(|it| it.eq_ignore_ascii_case(HEAD))?;
    let at = statement.iter().position(|byte| *byte == b'\'')?;
    statement[..at].trim_ascii_end().ends_with(b"=").then_some(at)
}

fn is_about_accounts(statement: &[u8]) -> bool {
    let statement = statement.trim_ascii_start();
    let head = &statement[..statement.len().min(64)];
    let words: Vec<String> = String::from_utf8_lossy(head)
        .split_ascii_whitespace()
        .map(str::to_ascii_uppercase)
        .collect();
    let head = words.join(" ") + " ";
    ABOUT_ACCOUNTS.iter().any(|begin| head.starts_with(begin))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_statements_about_accounts_are_left_out() {
        assert_eq!(adapt(b"create  user 'a'\n  identified by 'x'".to_vec()), [INSTEAD]);
        for kept in ["create table grant_me (a int)", "INSERT INTO t VALUES ('\ngrant all on x')"] {
            assert_eq!(adapt(kept.into()), [kept.as_bytes()]);
        }
    }
}
