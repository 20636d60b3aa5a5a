//! Finds definitions that name a character set without a collation. No server records which one they
//! got, so they compare strings differently on a server with another default. No I/O.

use crate::object::DefinitionEntry;
use serde::{Deserialize, Serialize};
use shardline_lexer::{Lexer, SqlMode, TokenKind, Tokens, literal::unquote};
use std::collections::BTreeMap;

/// The character sets whose default collation depends on the version or on settings.
const CHARSETS: [&str; 5] = ["utf8mb4", "utf8mb3", "ucs2", "utf16", "utf32"];
/// The name that stands for utf8mb3 or utf8mb4, depending on MariaDB's `old_mode`.
const ALIAS: &str = "utf8";

/// A server's default collations, by the name of the character set.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DefaultCollations(BTreeMap<String, String>);

/// The default collations of a character set on the source and on the target of a copy.
#[derive(Clone, Debug)]
pub struct ChangedDefault {
    /// The source's.
    pub old: String,
    /// The target's.
    pub new: String,
}

/// Those that differ, by the name of the character set.
#[derive(Clone, Debug, Default)]
pub struct ChangedDefaults(pub BTreeMap<String, ChangedDefault>);

impl DefaultCollations {
    /// The query whose rows [`Self::of_rows`] takes.
    pub fn query() -> String {
        let select = |name| format!("SELECT '{name}', COLLATION(CONVERT(_latin1'' USING {name}))");
        Vec::from_iter(CHARSETS.into_iter().chain([ALIAS]).map(select)).join(" UNION ALL ")
    }

    /// Reads the result of [`Self::query`].
    pub fn of_rows(rows: &[impl AsRef<[String]>]) -> Self {
        let entries = rows.iter().filter_map(|row| match row.as_ref() {
            [charset, name] => Some((charset.clone(), name.replace("utf8_", "utf8mb3_"))),
            _ => None,
        });
        Self(entries.collect())
    }

    /// Returns those that `target` does not share.
    pub fn changes(&self, target: &Self) -> ChangedDefaults {
        let changed = self.0.iter().filter_map(|(charset, old)| {
            let new = target.0.get(charset).filter(|new| *new != old)?.clone();
            Some((charset.clone(), ChangedDefault { old: old.clone(), new }))
        });
        ChangedDefaults(changed.collect())
    }
}

impl ChangedDefaults {
    /// Describes the first collation that would change in an expression of a table. Those of its
    /// columns are copied.
    pub fn in_table(&self, create: &str) -> Option<String> {
        self.describe(&tokens(create.as_bytes(), "")?, 2)
    }

    /// The same for a view or a stored program.
    pub fn in_program(&self, object: &DefinitionEntry) -> Option<String> {
        let sql_mode = object.settings.as_ref().map_or("", |it| &it.sql_mode);
        let tokens = tokens(object.create.as_bytes(), sql_mode)?;
        let is_alias = |at: usize| {
            let name = tokens.text(at).split(|it| *it == b'_').find(|it| !it.is_empty());
            name.is_some_and(|it| it.eq_ignore_ascii_case(ALIAS.as_bytes()))
        };
        let alias = self.0.get(ALIAS).map(|it| [&it.old, &it.new].map(|name| charset_of(name)));
        match alias.filter(|[old, new]| old != new && (0..tokens.len()).any(is_alias)) {
            Some([old, new]) => Some(format!(
                "it names {ALIAS}, which the target's old_mode makes {new} instead of {old}"
            )),
            None => self.describe(&tokens, 0),
        }
    }

    fn describe(&self, tokens: &Tokens<'_>, depth_min: usize) -> Option<String> {
        uncollated(tokens, depth_min).into_iter().find_map(|charset| {
            let ChangedDefault { old, new } = self.0.get(charset)?;
            Some(format!(
                "it names {charset} without a collation, so it would use {new} instead of {old}"
            ))
        })
    }
}

fn charset_of(collation: &str) -> &str {
    collation.split('_').next().unwrap_or_default()
}

/// Tokenizes a statement that a server has accepted, including all its executable comments.
pub fn tokens<'s>(sql: &'s [u8], sql_mode: &str) -> Option<Tokens<'s>> {
    let mode = SqlMode::parse(sql_mode).unwrap_or_default();
    Lexer::tokenize(sql, SqlMode { utf8: true, utf8_names: true, ..mode }).ok()
}

/// Returns the collations that a definition names.
pub fn collation_names(create: &str) -> Vec<String> {
    let Some(tokens) = tokens(create.as_bytes(), "") else { return Vec::new() };
    let keywords = (0..tokens.len()).filter(|at| tokens.is_keyword(*at, "COLLATE"));
    let names =
        keywords.map(|at| at + if tokens.kind(at + 1) == Some(TokenKind::Equal) { 2 } else { 1 });
    names.filter_map(|at| tokens.identifier(at)).map(String::from).collect()
}

/// Returns the character sets of types, conversions and strings that have no collation, within at least
/// `depth_min` parentheses. The strings of a program with dynamic SQL are read as SQL too.
fn uncollated(tokens: &Tokens<'_>, depth_min: usize) -> Vec<&'static str> {
    let is_dynamic =
        (0..tokens.len()).any(|at| tokens.is_any_keyword(at, &["PREPARE", "IMMEDIATE"]));
    let has_collation = |at: usize| {
        tokens.is_any_keyword(at, &["COLLATE"]) && !tokens.is_any_keyword(at + 1, &["DEFAULT"])
    };
    let (mut found, mut depth) = (Vec::new(), 0_usize);
    for at in 1..tokens.len() {
        match tokens.kind(at) {
            Some(TokenKind::LeftParen) => depth += 1,
            Some(TokenKind::RightParen) => depth = depth.saturating_sub(1),
            _ => {}
        }
        // A table option may have an equals sign.
        let before = at.wrapping_sub(if tokens.text(at - 1) == b"=" { 2 } else { 1 });
        let is_charset = tokens.is_any_keyword(before, &["USING", "CHARSET", "NAMES"])
            || (tokens.is_any_keyword(before, &["SET"])
                && tokens.is_any_keyword(before.wrapping_sub(1), &["CHARACTER", "CHAR"]));
        let is_closed = tokens.kind(at + 1) == Some(TokenKind::RightParen);
        let is_collated = has_collation(at + 1)
            || tokens.is_any_keyword(at + 1, &["BINARY"])
            || (tokens.is_any_keyword(at + 1, &["DEFAULT"]) && has_collation(at + 2))
            || (is_closed && has_collation(at + 2));
        if depth >= depth_min {
            let has_length = tokens.kind(at + 1) == Some(TokenKind::LeftParen);
            // These words are not reserved. As a type or its attribute, each follows a name or a length.
            let is_in_type =
                (matches!(tokens.kind(at - 1), Some(TokenKind::Word | TokenKind::RightParen))
                    || tokens.text(at - 1).starts_with(b"`"))
                    && !tokens.is_any_keyword(
                        at - 1,
                        &[
                            "SELECT", "WHERE", "AND", "OR", "SET", "BY", "INTO", "FROM", "DECLARE",
                            "IF",
                        ],
                    );
            let is_national = (is_in_type && tokens.is_any_keyword(at, &["NCHAR", "NVARCHAR"]))
                || (tokens.is_any_keyword(at - 1, &["NATIONAL"])
                    && tokens.is_any_keyword(at, &["CHAR", "CHARACTER", "VARCHAR"]));
            let is_bare = tokens.is_any_keyword(at - 1, &["COLLATE"])
                && tokens.is_any_keyword(at, &["DEFAULT"])
                && !tokens.is_any_keyword(at.wrapping_sub(3), &["SET", "CHARSET"]);
            found.extend(
                (is_national && !has_collation(at + if has_length { 4 } else { 1 }))
                    .then_some("utf8mb3"),
            );
            found.extend(
                (is_in_type && tokens.is_any_keyword(at, &["UNICODE"]) && !is_collated)
                    .then_some("ucs2"),
            );
            // It is the default of the database's character set, which is usually this one.
            found.extend(is_bare.then_some("utf8mb4"));
        }
        if is_dynamic && tokens.kind(at) == Some(TokenKind::String) {
            let text = unquote(tokens.text(at), tokens.mode);
            let inner = Lexer::leading_tokens(&text, tokens.mode, usize::MAX);
            found.extend(uncollated(&inner, 0));
        }
        // MySQL prints an introducer for every string in a table's expressions. Most meet a column.
        let is_string =
            |at: usize| matches!(tokens.kind(at), Some(TokenKind::String | TokenKind::Introducer));
        let is_operator = |at: usize| {
            tokens.is_any_keyword(at, &["LIKE", "REGEXP"])
                || matches!(tokens.text(at), [b'<' | b'=' | b'>', ..])
        };
        let matters = depth_min == 0
            || (is_operator(at + 2) && is_string(at + 3))
            || (is_operator(at - 1) && is_string(at.wrapping_sub(2)));
        let introduced = match tokens.kind(at) {
            Some(TokenKind::Introducer)
                if matters && !tokens.is_any_keyword(at + 2, &["COLLATE"]) =>
            {
                &tokens.text(at)[1..]
            }
            Some(TokenKind::NationalString) if !tokens.is_any_keyword(at + 1, &["COLLATE"]) => {
                b"utf8"
            }
            _ => b"",
        };
        if (is_charset && !is_collated && depth >= depth_min) || !introduced.is_empty() {
            let name = if introduced.is_empty() { tokens.text(at) } else { introduced };
            let name = String::from_utf8_lossy(name).to_lowercase();
            let name = name.trim_matches(['`', '\'', '"']);
            let name = if name == "utf8" { "utf8mb3" } else { name };
            found.extend(CHARSETS.into_iter().find(|it| *it == name));
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn character_sets_without_a_collation_are_found() {
        let found = |sql: &str, depth| uncollated(&tokens(sql.as_bytes(), "").unwrap(), depth);
        assert_eq!(found("DECLARE a CHAR(9) CHARACTER SET utf8 DEFAULT ''", 0), ["utf8mb3"]);
        assert_eq!(found("SELECT CAST(l AS CHAR CHARSET 'UTF8MB4') = s", 0), ["utf8mb4"]);
        assert_eq!(found("CREATE TABLE t (g INT AS (convert(l using utf16) = s))", 2), ["utf16"]);
        assert!(
            found("CREATE TABLE t (s TEXT CHARSET utf8mb4) DEFAULT CHARSET=utf8mb4", 2).is_empty()
        );
        assert_eq!(
            found("SELECT _utf8mb4'a' = N'a', _utf16'a' COLLATE utf16_bin", 0),
            ["utf8mb4", "utf8mb3"]
        );
        for (declared, charset) in [
            ("NVARCHAR(9)", "utf8mb3"),
            ("NATIONAL CHAR", "utf8mb3"),
            ("CHAR(9) UNICODE", "ucs2"),
            ("TEXT CHARSET utf16 COLLATE DEFAULT", "utf16"),
            ("TEXT COLLATE DEFAULT", "utf8mb4"),
        ] {
            assert_eq!(found(&format!("DECLARE a {declared};"), 0), [charset], "{declared}");
        }
        assert!(found("SELECT unicode, t.nchar, national FROM t", 0).is_empty());
        for option in ["DEFAULT CHARSET=utf8mb4", "CHARACTER SET = utf8mb4 ENGINE=MEMORY"] {
            assert_eq!(found(&format!("CREATE TABLE t (a TEXT) {option}"), 0), ["utf8mb4"]);
        }
        assert!(found("CREATE TABLE t (a TEXT) CHARSET=utf8mb4 COLLATE=utf8mb4_bin", 0).is_empty());
        assert!(found("DECLARE a NCHAR(9) COLLATE utf8mb3_bin", 0).is_empty());
        assert_eq!(found("BEGIN SET NAMES utf8mb4; END", 0), ["utf8mb4"]);
        assert_eq!(found("PREPARE s FROM 'SELECT CONVERT(l USING utf16) = ?'", 0), ["utf16"]);
        assert!(found("SELECT 'CONVERT(l USING utf16)'", 0).is_empty());
        assert_eq!(found("CREATE TABLE t (a INT DEFAULT (_utf16'a' = 'A'))", 2), ["utf16"]);
        assert!(found("CREATE TABLE t (a TEXT CHECK (a <> _utf8mb4''))", 2).is_empty());
        assert!(found("SELECT CONVERT(l USING utf8mb4) COLLATE utf8mb4_bin", 0).is_empty());
        assert!(found("DECLARE a TEXT CHARSET utf8mb4 BINARY; SET utf8mb4 = 1", 0).is_empty());
    }
}
