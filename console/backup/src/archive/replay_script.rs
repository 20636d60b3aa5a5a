//! Turns the output of the binlog tools into the script that a recovery runs. It has no account
//! statements, because the new servers have their own accounts.

use crate::client_script::for_client;
use shardline_admin::dialect::Dialect;
use shardline_router::lexer::{LexError, Lexer, SqlMode};
use std::io::{self, BufRead, Write};

/// Statement terminator in `mariadb-binlog` output, at the end of a line.
const END: &[u8] = b"/*!*/;";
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
const INSTEAD: &[u8] = b"CREATE DATABASE IF NOT EXISTS `_shardline`\n/*!*/;\n";
/// Starts the comment that has a table's name, unescaped.
const TABLE_MAP: &[u8] = b"\tTable_map: `";
/// The longest name of a database or table, in characters.
const NAME_MAX: usize = 64;
const MODE_ANSI_QUOTES: u64 = 1 << 2;
const MODE_NO_BACKSLASH_ESCAPES: u64 = 1 << 20;

/// Copies decoded binlog text without its comments, replacing account statements with a no-op.
pub(super) fn write_script(
    mut text: impl BufRead,
    mut out: impl Write,
    dialect: Dialect,
) -> io::Result<()> {
    // The client takes no versioned comment for a comment, and neither does the newest server.
    let server_version = if dialect == Dialect::Mariadb { 999_999 } else { 99_999 };
    let mut mode = SqlMode { server_version, ..SqlMode::default() };
    let (mut line, mut statement) = (Vec::new(), Vec::new());
    while next_line(&mut text, &mut line)? {
        let is_first_line = statement.trim_ascii().is_empty();
        // MySQL's client would send comments as statements, which the server rejects inside a
        // CREATE TABLE .. SELECT.
        if is_first_line && line.starts_with(b"#") {
            if line.windows(TABLE_MAP.len()).any(|it| it == TABLE_MAP) {
                while next_line(&mut text, &mut line)? && !is_past_names(&line) {}
            }
            continue;
        }
        statement.extend_from_slice(&line);
        // Row events may be long, and are in base64.
        if is_first_line && line == b"BINLOG '\n" {
            out.write_all(&statement)?;
            while !has_delimiter(&line) && next_line(&mut text, &mut line)? {
                out.write_all(&line)?;
            }
        } else if !has_delimiter(&line) || !is_complete(&statement, mode) {
            continue;
        } else if is_about_accounts(&statement) {
            out.write_all(INSTEAD)?;
        } else if let Some(at) = string_of_setting(&statement) {
            // The logged session's collation may be one in which no GTID or time zone is found.
            out.write_all(&[&statement[..at], b"_utf8mb4", &statement[at..]].concat())?;
        } else {
            out.write_all(&for_client(&statement, mode))?;
        }
        mode = mode_of(&statement).map_or(mode, |it| SqlMode { server_version, ..it });
        statement.clear();
    }
    out.write_all(&statement)?;
    out.flush()
}

fn next_line(text: &mut impl BufRead, line: &mut Vec<u8>) -> io::Result<bool> {
    line.clear();
    Ok(text.read_until(b'\n', line)? > 0)
}

/// Whether this is the heading of an event that has no names. A name may have any text and line
/// breaks, but a line without a backtick is too long to be part of one.
fn is_past_names(line: &[u8]) -> bool {
    let length = String::from_utf8_lossy(line).trim_end().chars().count();
    line.starts_with(b"#") && !line.contains(&b'`') && length > NAME_MAX
}

fn has_delimiter(line: &[u8]) -> bool {
    line.trim_ascii_end().ends_with(END)
}

/// Whether the delimiter at the end of `text` is outside strings, names and comments.
fn is_complete(text: &[u8], mode: SqlMode) -> bool {
    let text = text.trim_ascii_end();
    match Lexer::tokenize(text, mode) {
        Ok(tokens) => tokens.tokens.last().is_some_and(|it| it.span.end as usize == text.len()),
        Err(error) => !matches!(error, LexError::Unterminated { .. }),
    }
}

/// The SQL mode that a statement of the tools sets.
fn mode_of(statement: &[u8]) -> Option<SqlMode> {
    let value = str::from_utf8(statement.strip_prefix(b"SET @@session.sql_mode=")?).ok()?;
    let bits: u64 = value.split('/').next()?.parse().ok()?;
    Some(SqlMode {
        ansi_quotes: bits & MODE_ANSI_QUOTES != 0,
        no_backslash_escapes: bits & MODE_NO_BACKSLASH_ESCAPES != 0,
        ..SqlMode::default()
    })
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

    fn script(log: &str) -> String {
        let mut out = Vec::new();
        write_script(log.as_bytes(), &mut out, Dialect::Mariadb).expect("copied");
        String::from_utf8(out).expect("text")
    }

    #[test]
    fn no_table_name_ends_its_comment() {
        let heading = "#270102 23:51:16 server id 1  end_log_pos 0 \tWrite_rows: table id 7\n";
        let rows = "\nBINLOG '\nAA==\n'/*!*/;\n";
        for name in ["a\nb\n", "a` mapped to number 7\nDROP DATABASE d/*!*/;\n", "\n# at 9\nDO 1"] {
            let map = format!("#270102 \tTable_map: `d`.`{name}` mapped to number 7\n# at 9\n");
            assert_eq!(script(&format!("{map}{map}{heading}{rows}")), rows);
        }
    }

    #[test]
    fn a_delimiter_in_a_string_name_or_comment_ends_no_statement() {
        for (open, close) in [("'", "'"), ("`", "`"), ("/*!100100 '*/", "' */"), ("-- ", "")] {
            let log = format!("ALTER TABLE t {open}/*!*/;\n#\nGRANT {close}\n/*!*/;\n");
            assert_eq!(script(&format!("{log}# at 9\n")), log);
        }
    }

    #[test]
    fn only_statements_about_accounts_are_left_out() {
        let log = "# at 4\n#261221 GRANT\nSET TIMESTAMP=1/*!*/;\ncreate  user 'a'\n  identified by 'x'\n/*!*/;\n# at 9\n\
                   create table grant_me (a int)\n/*!*/;\nINSERT INTO t VALUES ('\ngrant all on x')\n/*!*/;\n";
        let statements = log.replace("# at 4\n#261221 GRANT\n", "").replace("# at 9\n", "");
        let expected = statements.replace(
            "create  user 'a'\n  identified by 'x'\n",
            "CREATE DATABASE IF NOT EXISTS `_shardline`\n",
        );
        assert_eq!(script(log), expected);
    }
}
