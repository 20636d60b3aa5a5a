//! Filters account statements out of a binlog that is replayed on servers with their own accounts.

use super::ansi_quotes::{mode_of, with_backticks};
use shardline_router::lexer::SqlMode;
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

/// Copies decoded binlog text, replacing account statements with a no-op.
pub(super) fn without_accounts(mut text: impl BufRead, mut out: impl Write) -> io::Result<()> {
    let (mut line, mut inside, mut dropped) = (Vec::new(), false, false);
    let mut mode = SqlMode::default();
    // The statement so far, if it may have names in double quotes.
    let mut held = None::<Vec<u8>>;
    while text.read_until(b'\n', &mut line)? > 0 {
        while !inside && is_open_table_map(&line) && text.read_until(b'\n', &mut line)? > 0 {}
        // Lines between statements are comments. MySQL's client would send them as statements,
        // which the server rejects inside a CREATE TABLE .. SELECT.
        if !inside && !line.starts_with(b"#") {
            (inside, dropped) = (true, is_about_accounts(&line));
            mode = mode_of(&line).unwrap_or(mode);
            held = mode.ansi_quotes.then(Vec::new);
        }
        // Row events may be long.
        if line == b"BINLOG '\n" {
            out.write_all(&held.take().unwrap_or_default())?;
        }
        if inside && !dropped {
            match &mut held {
                Some(held) => held.extend_from_slice(&line),
                None => out.write_all(&line)?,
            }
        }
        if line.trim_ascii_end().ends_with(END) {
            if let Some(sql) = held.take() {
                out.write_all(&with_backticks(&sql, mode))?;
            }
            if dropped {
                out.write_all(INSTEAD)?;
            }
            (inside, dropped) = (false, false);
        }
        line.clear();
    }
    out.write_all(&held.unwrap_or_default())?;
    out.flush()
}

/// Whether this is the start of a comment on a table map, which a line break in a name has cut.
fn is_open_table_map(line: &[u8]) -> bool {
    let text = String::from_utf8_lossy(line);
    let end = text.trim_end().trim_end_matches(" (has triggers)");
    text.starts_with('#')
        && text.contains("\tTable_map: `")
        && !end.trim_end_matches(|it: char| it.is_ascii_digit()).ends_with("` mapped to number ")
}

fn is_about_accounts(line: &[u8]) -> bool {
    let head = &line[..line.len().min(64)];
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
    fn a_line_break_in_a_name_does_not_end_its_comment() {
        let rows = "BINLOG '\nAA==\n'/*!*/;\n";
        for end in ["7", "7 (has triggers)"] {
            let log =
                format!("#270102 \tTable_map: `d`.`a\nb\n` mapped to number {end}\n# at 9\n{rows}");
            let mut out = Vec::new();
            without_accounts(log.as_bytes(), &mut out).expect("copied");
            assert_eq!(out, rows.as_bytes());
        }
    }

    #[test]
    fn only_statements_about_accounts_are_left_out() {
        let log = "# at 4\n#261221 GRANT\nSET TIMESTAMP=1/*!*/;\ncreate  user 'a'\n  identified by 'x'\n/*!*/;\n# at 9\n\
                   create table grant_me (a int)\n/*!*/;\nINSERT INTO t VALUES ('\ngrant all on x')\n/*!*/;\n";
        let mut out = Vec::new();
        without_accounts(log.as_bytes(), &mut out).expect("copied");
        let statements = log.replace("# at 4\n#261221 GRANT\n", "").replace("# at 9\n", "");
        let expected = statements.replace(
            "create  user 'a'\n  identified by 'x'\n",
            "CREATE DATABASE IF NOT EXISTS `_shardline`\n",
        );
        assert_eq!(String::from_utf8(out).expect("text"), expected);
    }
}
