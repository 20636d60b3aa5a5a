//! What a trigger takes from its table and its database when it is created. Both may change later.

use crate::ddl::{ShownTable, splice};
use shardline_lexer::{Lexer, SqlMode, TokenKind, Tokens};
use std::{collections::BTreeSet, ops::Range};

const STRING_TYPES: &str =
    "CHAR CHARACTER VARCHAR VARCHARACTER TINYTEXT TEXT MEDIUMTEXT LONGTEXT LONG ENUM SET";

/// The `NEW` and `OLD` columns in a trigger's text that the table lacks, in lower case. A server keeps
/// such a trigger, but does not create it again.
pub fn missing_columns(text: &str, sql_mode: &str, table: &ShownTable<'_>) -> BTreeSet<String> {
    let Some(tokens) = tokenize(text, sql_mode) else { return BTreeSet::new() };
    let is_row = |at: &usize| {
        tokens.identifier(*at).is_some_and(|it| ["new", "old"].contains(&&*it.to_lowercase()))
            && tokens.kind(at + 1) == Some(TokenKind::Dot)
            // A database may have such a name too.
            && !matches!(tokens.kind(at + 3), Some(TokenKind::Dot | TokenKind::LeftParen))
            && !tokens.is_any_keyword(at - 1, &["INTO", "JOIN", "UPDATE"])
    };
    let named = (1..tokens.len()).filter(is_row).filter_map(|at| tokens.identifier(at + 2));
    named
        .map(|it| it.to_lowercase())
        .filter(|name| table.columns().all(|it| it.name.to_lowercase() != *name))
        .collect()
}

/// Whether a trigger's text has this identifier, or cannot be read.
pub fn may_name(text: &str, sql_mode: &str, name: &str) -> bool {
    let name = name.to_lowercase();
    tokenize(text, sql_mode).is_none_or(|tokens| {
        (0..tokens.len()).filter_map(|at| tokens.identifier(at)).any(|it| it.to_lowercase() == name)
    })
}

/// Spells out the database's `collation` wherever a program inherits it: in the types of variables and
/// of MariaDB's `JSON_TABLE` columns, and in the system variables that name it.
pub fn with_database_collation(
    text: &str,
    sql_mode: &str,
    collation: &str,
    is_mariadb: bool,
) -> String {
    let Some(tokens) = tokenize(text, sql_mode) else { return text.to_owned() };
    let character_set = collation.split('_').next().unwrap_or(collation);
    let mut edits = Vec::new();
    for range in declared_types(&tokens, is_mariadb) {
        let find =
            |words: &str| (range.start + 1..range.end).find(|at| is_any(&tokens, *at, words));
        // These collations name no character set.
        let relative = find("COLLATE").filter(|at| {
            let name = String::from_utf8_lossy(tokens.text(at + 1)).to_lowercase();
            name == "default" || name.trim_start_matches(['\'', '"', '`']).starts_with("uca1400_")
        });
        if !is_any(&tokens, range.start, STRING_TYPES)
            || find("SET CHARSET ASCII UNICODE BYTE VARBINARY").is_some()
            || find("COLLATE") != relative
        {
            continue;
        }

        let end = tokens[relative.unwrap_or(range.end) - 1].span.range().end;
        let mut clause = format!(" CHARACTER SET {character_set} ");
        // MySQL ignores BINARY without a character set.
        let ignored = find("BINARY").filter(|_| !is_mariadb);
        if collation != character_set && relative.is_none() && find("BINARY") == ignored {
            clause += &format!("COLLATE {collation} ");
        }
        edits.push((ignored.map_or(end..end, |at| tokens[at].span.range()), clause));
    }

    for at in (1..tokens.len()).filter(|at| tokens.kind(*at) == Some(TokenKind::SystemVariable)) {
        let variable = String::from_utf8_lossy(tokens.text(at)).to_lowercase();
        let name = ["@@session.", "@@local.", "@@"].iter().find_map(|it| variable.strip_prefix(it));
        let value = match name {
            Some("collation_database") => collation,
            Some("character_set_database") => character_set,
            _ => continue,
        };
        let is_assigned = tokens.is_keyword(at - 1, "SET");
        edits.extend(
            (!is_assigned).then(|| (tokens[at].span.range(), format!("(_utf8mb3'{value}')"))),
        );
    }
    edits.sort_by_key(|(range, _)| range.start);
    String::from_utf8_lossy(&splice(text.as_bytes(), edits)).into_owned()
}

/// Returns the tokens of each declared type.
fn declared_types(tokens: &Tokens<'_>, is_mariadb: bool) -> Vec<Range<usize>> {
    let is = |at: usize, kind| tokens.kind(at) == Some(kind);
    let mut starts = Vec::new();
    for at in 0..tokens.len() {
        if tokens.is_keyword(at, "DECLARE") {
            starts.extend((at + 2..).step_by(2).find(|at| !is(*at, TokenKind::Comma)));
        }
        let declares_list = tokens.is_keyword(at, "CURSOR")
            || (is_mariadb && tokens.is_keyword(at, "COLUMNS"))
            || (tokens.is_keyword(at, "ROW") && starts.contains(&at));
        if declares_list && is(at + 1, TokenKind::LeftParen) {
            let mut before = at + 1;
            while is(before, TokenKind::LeftParen) || is(before, TokenKind::Comma) {
                starts.push(before + 2 + usize::from(tokens.is_keyword(before + 1, "IN")));
                before = end_of_item(tokens, before + 1, |_| false);
            }
        }
    }

    let ends_type = |at: usize| {
        is_any(tokens, at, "DEFAULT PATH EXISTS") && !tokens.is_keyword(at - 1, "COLLATE")
    };
    Vec::from_iter(starts.into_iter().map(|start| start..end_of_item(tokens, start, ends_type)))
}

/// Returns the first token from `start` on, outside parentheses, that ends an item of a list.
fn end_of_item(tokens: &Tokens<'_>, start: usize, is_end: impl Fn(usize) -> bool) -> usize {
    let mut depth = 0_usize;
    let end = (start..tokens.len()).find(|at| match tokens.kind(*at) {
        Some(TokenKind::LeftParen) => {
            depth += 1;
            false
        }
        Some(TokenKind::RightParen) if depth > 0 => {
            depth -= 1;
            false
        }
        Some(TokenKind::RightParen | TokenKind::Comma | TokenKind::Semicolon) => depth == 0,
        _ => depth == 0 && is_end(*at),
    });
    end.unwrap_or(tokens.len())
}

fn is_any(tokens: &Tokens<'_>, at: usize, words: &str) -> bool {
    words.split(' ').any(|it| tokens.is_keyword(at, it))
}

fn tokenize<'a>(text: &'a str, sql_mode: &str) -> Option<Tokens<'a>> {
    let mode = SqlMode::parse(sql_mode).unwrap_or_default();
    Lexer::tokenize(text.as_bytes(), SqlMode { utf8: true, utf8_names: true, ..mode }).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_collation_without_a_character_set_gets_that_of_the_database() {
        let spelled = |text| with_database_collation(text, "", "utf8mb3_bin", true);
        assert_eq!(
            spelled("BEGIN DECLARE v CHAR(4) COLLATE uca1400_as_cs; END"),
            "BEGIN DECLARE v CHAR(4) CHARACTER SET utf8mb3  COLLATE uca1400_as_cs; END"
        );
        let complete = "BEGIN DECLARE v CHAR(4) COLLATE utf8mb4_uca1400_as_cs; END";
        assert_eq!(spelled(complete), complete);
    }
}
