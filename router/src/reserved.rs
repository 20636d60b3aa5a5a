//! Names that clients may not use because distributed transactions depend on them: Shardline's
//! internal schema on the shards, and the variables that control the binlog.

use crate::{
    lexer::{TokenKind, Tokens},
    plan::Refusal,
};
use shardline_model::er;

/// Shardline's internal schema on every shard.
pub const OWN_SCHEMA: &str = "_shardline";
/// The user variable that keeps a server from firing triggers, because the proxy fires them.
pub const ROW_BY_ROW: &str = "_shardline_96024_70213";
/// The schema name's parts around its `i`. Servers lowercase U+0130 to `i`, so any non-ASCII
/// character in that position may match.
const AROUND_I: (&[u8], &[u8]) = (b"_shardl", b"ne");
/// Maximum length of one character in bytes.
const LETTER_BYTES_MAX: usize = 4;
/// MariaDB treats the rest of a name with this prefix as a directory name.
const FOLDER_PREFIX: &[u8] = b"#mysql50#";

/// Variables that control which of a session's changes reach the binlog, and under which identity.
/// Compensation of aborted transactions and replication both depend on the binlog.
const BINLOG_VARIABLES: &[&str] = &[
    "binlog_direct_non_transactional_updates",
    "binlog_format",
    "binlog_row_image",
    "binlog_row_value_options",
    "gtid_domain_id",
    "gtid_next",
    "gtid_seq_no",
    "pseudo_replica_mode",
    "pseudo_slave_mode",
    "server_id",
    "skip_replication",
    "sql_log_bin",
    "wsrep_on",
];

/// Whether a server may resolve this database name to the internal schema, under any
/// `lower_case_table_names` and client character set.
pub fn is_own_schema(name: &[u8]) -> bool {
    let prefix = name.get(..FOLDER_PREFIX.len());
    if prefix.is_some_and(|prefix| prefix.eq_ignore_ascii_case(FOLDER_PREFIX)) {
        return true;
    }
    if name.eq_ignore_ascii_case(OWN_SCHEMA.as_bytes()) {
        return true;
    }
    let (before, behind) = AROUND_I;
    let Some(letter) = name.len().checked_sub(before.len() + behind.len()) else { return false };
    let middle = &name[before.len()..before.len() + letter];
    (1..=LETTER_BYTES_MAX).contains(&letter)
        && !middle.is_ascii()
        && name[..before.len()].eq_ignore_ascii_case(before)
        && name[before.len() + letter..].eq_ignore_ascii_case(behind)
}

/// Name prefix of the internal functions that convert procedure variables to their types. Procedure
/// statements contain calls to them; any other caller just gets its argument back.
pub const CONVERSIONS: &str = "as_";

fn is_conversion(tokens: &Tokens<'_>, schema: usize) -> bool {
    let is = |index: usize, kind: TokenKind| tokens.kind(schema + index) == Some(kind);
    is(1, TokenKind::Dot)
        && tokens.text(schema + 2).starts_with(CONVERSIONS.as_bytes())
        && is(3, TokenKind::LeftParen)
}

/// Refuses any reference to the internal schema, including in a foreign key or LIKE.
pub(crate) fn names(tokens: &Tokens<'_>) -> Result<(), Refusal> {
    for index in 0..tokens.len() {
        // Strip any quotes; a `#mysql50#` name is always quoted.
        let text = match tokens.kind(index) {
            Some(TokenKind::Word) => tokens.text(index),
            Some(TokenKind::QuotedIdentifier) => {
                let text = tokens.text(index);
                text.get(1..text.len().saturating_sub(1)).unwrap_or_default()
            }
            // A trigger that was dumped from a shard tests the variable.
            Some(TokenKind::UserVariable)
                if is_row_by_row(tokens.text(index)) && !tokens.is_keyword(index + 1, "IS") =>
            {
                let reason = format!("the variable @{ROW_BY_ROW} is reserved");
                return Err(Refusal::not_supported(reason, "use another name"));
            }
            _ => continue,
        };
        if is_own_schema(text) && !is_conversion(tokens, index) {
            return Err(Refusal::not_supported(
                format!(
                    "the name {} is reserved: Shardline stores transaction state in the schema \
                     {OWN_SCHEMA}",
                    String::from_utf8_lossy(text)
                ),
                "use another name",
            ));
        }
    }
    Ok(())
}

/// Refuses to set a variable that a complete binlog depends on. Servers ignore accents in variable
/// names, so a non-ASCII name could match any variable; no real one has such a name.
pub(crate) fn variable(name: &str) -> Result<(), Refusal> {
    let last = name.rsplit('.').next().unwrap_or(name);
    if !name.is_ascii() {
        return Err(Refusal::new(
            er::UNKNOWN_SYSTEM_VARIABLE,
            format!("Unknown system variable '{name}'"),
            "SHOW VARIABLES lists the valid names",
        ));
    }
    if last.eq_ignore_ascii_case("pseudo_thread_id") {
        return Err(Refusal::not_supported(
            "cannot set pseudo_thread_id: it would hide the temporary tables of cross-shard \
             queries",
            "leave it unchanged",
        ));
    }
    if is_binlog_variable(last) {
        return Err(Refusal::not_supported(
            format!(
                "cannot set {last}: distributed transactions and replicas need complete binlogs"
            ),
            "to keep a change out of the binlog, run it directly on the server",
        ));
    }
    Ok(())
}

pub(crate) fn is_binlog_variable(name: &str) -> bool {
    BINLOG_VARIABLES.iter().any(|variable| variable.eq_ignore_ascii_case(name))
}

/// Whether a user variable may be [`ROW_BY_ROW`]. Only its digits are compared, because servers
/// ignore case, accents and some escapes in names.
fn is_row_by_row(token: &[u8]) -> bool {
    let digits = |name: &[u8]| name.iter().copied().filter(u8::is_ascii_digit).collect::<Vec<_>>();
    token.len() > ROW_BY_ROW.len() && digits(token) == digits(ROW_BY_ROW.as_bytes())
}

/// Whether this is one of the servers' system databases.
pub fn is_system_database(name: &str) -> bool {
    let system = ["information_schema", "mysql", "performance_schema", "sys"];
    system.iter().any(|it| it.eq_ignore_ascii_case(name))
}

/// Whether clients must not see this database.
pub fn is_hidden_database(name: &str) -> bool {
    is_own_schema(name.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lexer::{Lexer, SqlMode};

    #[test]
    fn every_spelling_of_the_schema_is_known() {
        for name in ["_shardline", "_SHARDLINE", "_Shardl\u{130}ne", "#mysql50#_shardline"] {
            assert!(is_own_schema(name.as_bytes()), "{name}");
        }
        // U+0130 in latin5.
        assert!(is_own_schema(b"_shardl\xddne"));
        for name in ["shardline", "_shardline2", "_shardlane", "größe", "日本", "_shardl日本ne", ""]
        {
            assert!(!is_own_schema(name.as_bytes()), "{name}");
        }
    }

    #[test]
    fn a_statement_names_it_by_words_and_quotes_but_not_in_texts() {
        let refused = |sql: &str, mode: &str| {
            let mode = SqlMode::parse(mode).unwrap();
            names(&Lexer::tokenize(sql.as_bytes(), mode).unwrap()).is_err()
        };
        for sql in [
            "SELECT * FROM _shardline.gtx",
            "SELECT * FROM `_ShardLine` . gtx",
            "SHOW TABLES FROM _shardline",
            "CREATE TABLE d.t (x BINARY(16), FOREIGN KEY (x) REFERENCES _shardline.gtx (xid))",
            "CREATE TABLE d.t LIKE /*!50000 _shardline.*/ gtx",
        ] {
            assert!(refused(sql, ""), "{sql}");
        }
        assert!(refused("SELECT * FROM \"_shardline\".gtx", "ANSI_QUOTES"));
        assert!(!refused("SELECT \"_shardline\", '_shardline', @_shardline", ""));
        assert!(!refused("SELECT _shardline.as_0(1)", "") && refused("SELECT _shardline.as_0", ""));
    }

    #[test]
    fn variables_of_the_binlog_are_refused_by_any_spelling() {
        for name in [
            "sql_log_bin",
            "SQL_LOG_BIN",
            "session.binlog_format",
            "binlog_row_image",
            "pseudo_thread_id",
        ] {
            assert_eq!(variable(name).unwrap_err().code, er::NOT_SUPPORTED_YET, "{name}");
        }
        assert_eq!(variable("sql_lög_bin").unwrap_err().code, er::UNKNOWN_SYSTEM_VARIABLE);
        for name in ["sql_mode", "innodb_lock_wait_timeout", "binlog_annotate_row_events"] {
            assert!(variable(name).is_ok(), "{name}");
        }
    }
}
