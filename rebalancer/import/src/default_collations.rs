//! Finds definitions that name a character set without a collation. No server records which one they
//! got, so they compare strings differently on a server with another default.

use crate::{
    dialect::{Dialect, tokens},
    error::Result,
    objects::Object,
    server::Server,
};
use shardline_router::lexer::{Lexer, TokenKind, Tokens, literal::unquote};
use std::collections::BTreeMap;

/// The character sets whose default collation depends on the version or on settings.
const CHARSETS: [&str; 5] = ["utf8mb4", "utf8mb3", "ucs2", "utf16", "utf32"];
/// The name that stands for utf8mb3 or utf8mb4, depending on MariaDB's `old_mode`.
const ALIAS: &str = "utf8";
pub(crate) const REMEDY: &str = "name the collation in its definition, or give the shards the source's default \
     (character_set_collations on MariaDB 11)";

/// The default collations of a character set on the origin and on the target.
#[derive(Clone, Debug)]
pub(crate) struct ChangedDefault {
    old: String,
    new: String,
}

/// By character set.
pub(crate) type ChangedDefaults = BTreeMap<&'static str, ChangedDefault>;

pub(crate) async fn read(origin: &mut Server, target: &mut Server) -> Result<ChangedDefaults> {
    let mut changed = ChangedDefaults::new();
    for charset in CHARSETS {
        let sql = format!("SELECT COLLATION(CONVERT(_latin1'' USING {charset}))");
        let old = origin.value(&sql).await?.replace("utf8_", "utf8mb3_");
        let new = target.value(&sql).await?.replace("utf8_", "utf8mb3_");
        if old != new {
            changed.insert(charset, ChangedDefault { old, new });
        }
    }

    let sql = "SELECT IF(CHARSET(CONVERT(_latin1'' USING utf8)) = 'utf8mb4', 'utf8mb4', 'utf8mb3')";
    let (old, new) = (origin.value(sql).await?, target.value(sql).await?);
    changed.extend((old != new).then_some((ALIAS, ChangedDefault { old, new })));
    Ok(changed)
}

impl Dialect {
    /// Describes the first collation that would change in an expression of a table. Those of its
    /// columns are copied.
    pub(crate) fn changed_in_table(&self, create: &str) -> Option<String> {
        self.describe_change(&tokens(create.as_bytes(), "")?, 2)
    }

    /// The same for a view or a stored program.
    pub(crate) fn changed_in_program(&self, object: &Object) -> Option<String> {
        let tokens = tokens(object.definition.create.as_bytes(), object.sql_mode())?;
        let is_alias = |at: usize| {
            let name = tokens.text(at).split(|it| *it == b'_').find(|it| !it.is_empty());
            name.is_some_and(|it| it.eq_ignore_ascii_case(ALIAS.as_bytes()))
        };
        match self.changed_defaults.get(ALIAS).filter(|_| (0..tokens.len()).any(is_alias)) {
            Some(ChangedDefault { old, new }) => Some(format!(
                "it names {ALIAS}, which the shards' old_mode makes {new} instead of {old}"
            )),
            None => self.describe_change(&tokens, 0),
        }
    }

    fn describe_change(&self, tokens: &Tokens<'_>, depth_min: usize) -> Option<String> {
        uncollated(tokens, depth_min).into_iter().find_map(|charset| {
            let ChangedDefault { old, new } = self.changed_defaults.get(charset)?;
            Some(format!(
                "it names {charset} without a collation, so it would use {new} instead of {old}"
            ))
        })
    }
}

/// Returns the character sets of types, conversions and strings that have no collation, within at least
/// `depth_min` parentheses. The strings of a program with dynamic SQL are read as SQL too.
fn uncollated(tokens: &Tokens<'_>, depth_min: usize) -> Vec<&'static str> {
    let is_any = |at: usize, words: &[&str]| words.iter().any(|word| tokens.is_keyword(at, word));
    let is_dynamic = (0..tokens.len()).any(|at| is_any(at, &["PREPARE", "IMMEDIATE"]));
    let has_collation = |at: usize| is_any(at, &["COLLATE"]) && !is_any(at + 1, &["DEFAULT"]);
    let (mut found, mut depth) = (Vec::new(), 0_usize);
    for at in 1..tokens.len() {
        match tokens.kind(at) {
            Some(TokenKind::LeftParen) => depth += 1,
            Some(TokenKind::RightParen) => depth = depth.saturating_sub(1),
            _ => {}
        }
        let is_charset = is_any(at - 1, &["USING", "CHARSET", "NAMES"])
            || (is_any(at - 1, &["SET"]) && is_any(at.wrapping_sub(2), &["CHARACTER", "CHAR"]));
        let is_closed = tokens.kind(at + 1) == Some(TokenKind::RightParen);
        let is_collated = has_collation(at + 1)
            || is_any(at + 1, &["BINARY"])
            || (is_closed && has_collation(at + 2));
        if depth >= depth_min {
            let has_length = tokens.kind(at + 1) == Some(TokenKind::LeftParen);
            let is_national = is_any(at, &["NCHAR", "NVARCHAR"]) || is_any(at - 1, &["NATIONAL"]);
            let is_bare = is_any(at - 1, &["COLLATE"])
                && is_any(at, &["DEFAULT"])
                && !is_any(at.wrapping_sub(3), &["SET", "CHARSET"]);
            found.extend(
                (is_national && !has_collation(at + if has_length { 4 } else { 1 }))
                    .then_some("utf8mb3"),
            );
            found.extend((is_any(at, &["UNICODE"]) && !is_collated).then_some("ucs2"));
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
            is_any(at, &["LIKE", "REGEXP"]) || matches!(tokens.text(at), [b'<' | b'=' | b'>', ..])
        };
        let matters = depth_min == 0
            || (is_operator(at + 2) && is_string(at + 3))
            || (is_operator(at - 1) && is_string(at.wrapping_sub(2)));
        let introduced = match tokens.kind(at) {
            Some(TokenKind::Introducer) if matters && !is_any(at + 2, &["COLLATE"]) => {
                &tokens.text(at)[1..]
            }
            Some(TokenKind::NationalString) if !is_any(at + 1, &["COLLATE"]) => b"utf8",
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
