//! Works around MySQL's command-line client, which ignores `ANSI_QUOTES`. It takes the end of a name
//! such as `"a\"` for an escape, and then misreads the rest of its input. No I/O.

use shardline_router::lexer::{SqlMode, TokenKind};
use shardline_syntax::{cursor::Sql, ddl::splice};

const MODE_ANSI_QUOTES: u64 = 1 << 2;
const MODE_NO_BACKSLASH_ESCAPES: u64 = 1 << 20;

/// The SQL mode that a line of a decoded binlog sets.
pub(super) fn mode_of(line: &[u8]) -> Option<SqlMode> {
    let value = str::from_utf8(line.strip_prefix(b"SET @@session.sql_mode=")?).ok()?;
    let bits: u64 = value.split('/').next()?.parse().ok()?;
    Some(SqlMode {
        ansi_quotes: bits & MODE_ANSI_QUOTES != 0,
        no_backslash_escapes: bits & MODE_NO_BACKSLASH_ESCAPES != 0,
        ..SqlMode::default()
    })
}

/// Puts such names of a statement in backticks.
pub(super) fn with_backticks(sql: &[u8], mode: SqlMode) -> Vec<u8> {
    let Ok(tokens) = Sql::new(sql, mode) else { return sql.to_vec() };
    let names = tokens.cursor().positions().filter_map(|mut at| {
        let (span, text) = (at.token_span(), str::from_utf8(at.text()).ok()?);
        let is_misread = at.kind() == Some(TokenKind::QuotedIdentifier) && text.contains("\\\"");
        Some((span, shardline_model::sql::quote_identifier(&is_misread.then(|| at.name())??)))
    });
    splice(sql, names)
}
