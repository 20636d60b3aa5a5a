//! Reads keys and foreign keys from SHOW CREATE TABLE output, which has one of them per line.

use shardline_lexer::{Lexer, SqlMode, TokenKind, Tokens};
use shardline_model::details::{Constraints, ForeignKey, ReferentialAction};
use shardline_model::sql::quote_identifier;

/// A primary, unique or plain key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Key {
    /// `PRIMARY` or the index name.
    pub name: String,
    /// Whether it is the primary key or a unique key.
    pub is_unique: bool,
    /// The columns, each with its prefix length or 0. An expression has an empty name.
    pub parts: Vec<(String, u32)>,
    /// Its line, without indentation and the final comma.
    pub line: String,
}

impl Key {
    /// Whether equal keys imply equal values in all of these columns.
    pub fn covers(&self, columns: &[&str]) -> bool {
        let has =
            |name: &&str| self.parts.iter().any(|it| it.1 == 0 && it.0.eq_ignore_ascii_case(name));
        columns.iter().all(has)
    }
}

/// Returns the lines of the columns, keys and constraints, without indentation and the final comma.
pub fn lines(definition: &str) -> impl Iterator<Item = &str> {
    let inside = definition.lines().skip(1).take_while(|line| !line.starts_with(')'));
    inside.map(|line| line.trim_start().trim_end_matches(','))
}

/// Returns the line that defines a column.
pub fn column_line<'d>(definition: &'d str, name: &str) -> Option<&'d str> {
    let head = quote_identifier(name) + " ";
    lines(definition).find(|line| line.starts_with(&head))
}

/// Returns the B-tree and hash keys.
pub fn keys(definition: &str) -> Vec<Key> {
    lines(definition).filter_map(key).collect()
}

/// Returns the constraints of a table in `database`.
pub fn constraints(definition: &str, database: &str) -> Constraints {
    let unique = keys(definition).into_iter().filter(|key| key.is_unique);
    let prefixed = unique.filter(|key| key.parts.iter().any(|part| part.1 > 0));
    Constraints {
        foreign_keys: lines(definition).filter_map(|line| foreign_key(line, database)).collect(),
        prefixes: prefixed
            .map(|key| (key.name, key.parts.iter().map(|it| it.1).collect()))
            .collect(),
        generated: lines(definition).filter_map(generated_column).collect(),
    }
}

/// Parses the name and the parenthesized expression of a generated column.
fn generated_column(line: &str) -> Option<(String, String)> {
    let tokens = tokens(line).filter(|_| line.starts_with('`'))?;
    let open = 3 + (0..tokens.len()).find(|at| tokens.is_keyword(*at, "GENERATED"))?;
    let (_, end) =
        list(&tokens, open).filter(|_| tokens.kind(open) == Some(TokenKind::LeftParen))?;
    let text = tokens.get(open)?.span.range().start..tokens.get(end - 1)?.span.range().end;
    Some((tokens.identifier(0)?.into_owned(), line.get(text)?.to_owned()))
}

/// Tokenizes a line up to its comment, whose escapes depend on the SQL mode.
fn tokens(line: &str) -> Option<Tokens<'_>> {
    let mode = SqlMode { ansi_quotes: true, ..SqlMode::default() };
    let head = line.split(" COMMENT '").next()?;
    Lexer::tokenize(head.as_bytes(), mode).or_else(|_| Lexer::tokenize(line.as_bytes(), mode)).ok()
}

fn key(line: &str) -> Option<Key> {
    let heads = [("PRIMARY KEY ", 2), ("UNIQUE KEY ", 3), ("KEY ", 2)];
    let (head, open) = heads.into_iter().find(|(head, _)| line.starts_with(head))?;
    let tokens = tokens(line)?;
    let name = match head {
        "PRIMARY KEY " => "PRIMARY".to_owned(),
        _ => tokens.identifier(open - 1)?.into_owned(),
    };
    Some(Key {
        name,
        is_unique: head != "KEY ",
        parts: list(&tokens, open)?.0,
        line: line.to_owned(),
    })
}

/// Parses a parenthesized list of key parts. Also returns the index of the token after it.
fn list(tokens: &Tokens<'_>, open: usize) -> Option<(Vec<(String, u32)>, usize)> {
    let (mut parts, mut depth) = (Vec::new(), 0_usize);
    for at in open.. {
        match tokens.kind(at)? {
            TokenKind::LeftParen => depth += 1,
            TokenKind::RightParen if depth == 1 => return Some((parts, at + 1)),
            TokenKind::RightParen => depth = depth.checked_sub(1)?,
            _ => {}
        }
        if at == open || (depth == 1 && tokens.kind(at) == Some(TokenKind::Comma)) {
            let name = tokens.identifier(at + 1).unwrap_or_default().into_owned();
            let has_prefix = !name.is_empty() && tokens.kind(at + 2) == Some(TokenKind::LeftParen);
            let digits = std::str::from_utf8(tokens.text(at + 3)).ok().filter(|_| has_prefix);
            parts.push((name, digits.and_then(|digits| digits.parse().ok()).unwrap_or(0)));
        }
    }
    None
}

fn foreign_key(line: &str, database: &str) -> Option<ForeignKey> {
    let tokens = tokens(Some(line).filter(|line| line.starts_with("CONSTRAINT "))?)?;
    if !tokens.is_keyword(2, "FOREIGN") {
        return None;
    }
    let name = |at: usize| tokens.identifier(at).map(String::from);
    let names = |parts: Vec<(String, u32)>| parts.into_iter().map(|part| part.0).collect();
    let (columns, references) = list(&tokens, 4)?;
    let (parent_database, table) = match tokens.kind(references + 2) == Some(TokenKind::Dot) {
        true => (name(references + 1)?, references + 3),
        false => (database.to_owned(), references + 1),
    };
    let (parent_columns, rest) = list(&tokens, table + 1)?;
    let action = |event: &str| match (rest..tokens.len()).find(|at| tokens.is_keyword(*at, event)) {
        Some(at) if tokens.is_keyword(at + 1, "CASCADE") => ReferentialAction::Cascade,
        Some(at) if tokens.is_keyword(at + 2, "NULL") => ReferentialAction::SetNull,
        _ => ReferentialAction::Restrict,
    };
    Some(ForeignKey {
        name: name(1)?,
        columns: names(columns),
        parent_database,
        parent_table: name(table)?,
        parent_columns: names(parent_columns),
        on_delete: action("DELETE"),
        on_update: action("UPDATE"),
    })
}

/// The table option that holds the next AUTO_INCREMENT value.
const COUNTER: &str = " AUTO_INCREMENT=";

/// Returns the byte range of the AUTO_INCREMENT option, including its leading space.
fn counter(text: &str) -> Option<std::ops::Range<usize>> {
    let end = text.rfind("\n)")?;
    let at = end + text[end..].find(COUNTER)?;
    let digits = text[at + COUNTER.len()..].bytes().take_while(u8::is_ascii_digit).count();
    Some(at..at + COUNTER.len() + digits)
}

/// Removes the AUTO_INCREMENT option, which changes with inserts, from a table definition.
pub fn without_counter(text: &str) -> String {
    match counter(text) {
        Some(counter) => format!("{}{}", &text[..counter.start], &text[counter.end..]),
        None => text.to_owned(),
    }
}

/// Returns the AUTO_INCREMENT option of a table definition.
pub fn next_id(text: &str) -> Option<u64> {
    counter(text).and_then(|at| text[at.start + COUNTER.len()..at.end].parse().ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_next_number_is_no_part_of_a_definition() {
        let text = "CREATE TABLE `t` (\n  `a` int COMMENT ' AUTO_INCREMENT=7'\n) ENGINE=InnoDB AUTO_INCREMENT=42 DEFAULT CHARSET=latin1";
        let without = without_counter(text);
        assert!(without.ends_with(") ENGINE=InnoDB DEFAULT CHARSET=latin1"));
        assert!(without.contains("' AUTO_INCREMENT=7'"));
        assert_eq!(without_counter(&without), without);
    }

    const TABLE: &str = "CREATE TABLE `t` (\n  `a` int,\n  PRIMARY KEY (`a`,`b` DESC),\n  \
        UNIQUE KEY `u``,` (`e`(10),`a`) COMMENT 'it\\',\n  KEY \"k\" ((`a` + 1),\"b\"),\n  \
        CONSTRAINT `f` FOREIGN KEY (`a`, `b`) REFERENCES `o`.`p` (`x`, `y`) ON UPDATE SET NULL,\n  \
        CONSTRAINT `g` FOREIGN KEY (`a`) REFERENCES `t` (`b`) ON DELETE CASCADE ON UPDATE NO ACTION,\n  \
        CONSTRAINT `c` CHECK (`a` > 0)\n) ENGINE=InnoDB";

    #[test]
    fn keys_have_their_parts() {
        let shown = |key: &Key| format!("{} {} {:?}", key.name, key.is_unique, key.parts);
        let expected = [
            r#"PRIMARY true [("a", 0), ("b", 0)]"#,
            r#"u`, true [("e", 10), ("a", 0)]"#,
            r#"k false [("", 0), ("b", 0)]"#,
        ];
        let keys = keys(TABLE);
        assert_eq!(keys.iter().map(shown).collect::<Vec<_>>(), expected);
        assert!(keys[1].covers(&["A"]) && !keys[1].covers(&["e"]));
    }

    #[test]
    fn foreign_keys_have_their_parents_and_actions() {
        let shown = |key: &ForeignKey| {
            let ForeignKey { parent_database: database, parent_table: table, .. } = key;
            format!(
                "{database}.{table} {:?} {:?} {:?}",
                key.parent_columns, key.on_delete, key.on_update
            )
        };
        let found: Vec<_> = constraints(TABLE, "d").foreign_keys.iter().map(shown).collect();
        assert_eq!(found, [r#"o.p ["x", "y"] Restrict SetNull"#, r#"d.t ["b"] Cascade Restrict"#]);
    }
}
