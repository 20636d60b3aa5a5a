//! Edits a definition from one server so that another accepts it: its collations, SQL modes and
//! regular expressions. No I/O.

use shardline_binlog::Family;
pub(crate) use shardline_codec::default_collations::tokens;
use shardline_codec::{default_collations::ChangedDefaults, object::DefinitionEntry, other_family};
use shardline_router::lexer::{TokenKind, Tokens};
use shardline_syntax::ddl::splice;
use std::{collections::BTreeSet, ops::Range};

/// Collations, each followed by those that replace it where it is unknown, closest first.
const COLLATIONS: [&str; 9] = [
    "utf8mb4_0900_ai_ci utf8mb4_uca1400_nopad_ai_ci utf8mb4_unicode_520_nopad_ci",
    "utf8mb4_0900_as_ci utf8mb4_uca1400_nopad_as_ci",
    "utf8mb4_0900_as_cs utf8mb4_uca1400_nopad_as_cs",
    "utf8mb4_0900_bin utf8mb4_nopad_bin",
    "utf8mb4_nopad_bin utf8mb4_0900_bin",
    "utf8mb4_uca1400_ai_ci utf8mb4_unicode_520_ci",
    "utf8mb4_uca1400_nopad_ai_ci utf8mb4_0900_ai_ci",
    "utf8mb4_uca1400_nopad_as_ci utf8mb4_0900_as_ci",
    "utf8mb4_uca1400_nopad_as_cs utf8mb4_0900_as_cs",
];

/// What to do about a definition whose collation would change.
pub(crate) const COLLATION_REMEDY: &str = "name the collation in its definition, or give the shards the old server's default \
     (character_set_collations on MariaDB 11)";

/// What a server accepts.
#[derive(Clone, Debug)]
pub(crate) struct Dialect {
    pub(crate) family: Family,
    pub(crate) collations: BTreeSet<String>,
    /// Where its default collations are not those of the server that it copies from.
    pub(crate) changed_defaults: ChangedDefaults,
    /// Whether no collation may change. Between the families, those of columns do too.
    pub(crate) keeps_collations: bool,
}

/// MySQL prints `a REGEXP b` as `regexp_like(a,b)`, which MariaDB lacks. Returns the edits that undo that.
fn as_regexp(tokens: &Tokens<'_>, at: usize) -> Option<[(Range<usize>, &'static str); 3]> {
    let is_qualified = at > 0 && tokens.kind(at - 1) == Some(TokenKind::Dot);
    let is_call = tokens.kind(at + 1) == Some(TokenKind::LeftParen) && !is_qualified;
    (is_call && tokens.is_keyword(at, "REGEXP_LIKE")).then_some(())?;
    let (mut depth, mut commas) = (0, Vec::new());
    let close = (at + 1..tokens.len()).find(|index| {
        match tokens[*index].kind {
            TokenKind::LeftParen => depth += 1,
            TokenKind::RightParen => depth -= 1,
            TokenKind::Comma if depth == 1 => commas.push(*index),
            _ => {}
        }
        depth == 0
    })?;
    let [comma] = commas[..] else { return None };
    let edit = |(index, text): (usize, &'static str)| (tokens[index].span.range(), text);
    Some([(at, "("), (comma, ") REGEXP ("), (close, "))")].map(edit))
}

impl Dialect {
    /// The server's own or closest collation; `None` if it has neither.
    pub(crate) fn collation<'n>(&self, name: &'n str) -> Option<&'n str> {
        let lines = COLLATIONS.iter().map(|line| line.split(' '));
        let others = lines.filter(|line| line.clone().next() == Some(name)).flatten();
        [name].into_iter().chain(others).find(|name| self.collations.contains(*name))
    }

    /// Whether a copy may have one of these collations for the other, in either direction.
    pub(crate) fn are_alike(&self, one: &str, other: &str) -> bool {
        let has_both =
            |line: &&str| [one, other].iter().all(|name| line.split(' ').any(|it| it == *name));
        // The families give a character set that is named alone different collations.
        one == other || !self.keeps_collations || COLLATIONS.iter().any(has_both)
    }

    /// Says why a view or a stored program would compute something else, and what to do.
    pub(crate) fn changed_program(&self, object: &DefinitionEntry) -> Option<String> {
        let sql_mode = object.settings.as_ref().map_or("", |it| &it.sql_mode);
        let change = self.changed_defaults.in_program(object).filter(|_| self.keeps_collations);
        let change = change.map(|it| format!("{it}; {COLLATION_REMEDY}"));
        change.or_else(|| self.changed_by_family(&object.create, sql_mode))
    }

    /// The same for a table.
    pub(crate) fn changed_table(&self, create: &str) -> Option<String> {
        let change = self.changed_defaults.in_table(create).filter(|_| self.keeps_collations);
        let change = change.map(|it| format!("{it}; {COLLATION_REMEDY}"));
        change.or_else(|| self.changed_by_family(create, ""))
    }

    /// The part of those that concerns a definition of the other family.
    pub(crate) fn changed_by_family(&self, create: &str, sql_mode: &str) -> Option<String> {
        let change = other_family::changed_behavior(create, sql_mode, self.family);
        change.filter(|_| !self.keeps_collations).map(|it| format!("{it}; define it without that"))
    }

    /// Replaces the collations and functions that the server lacks.
    pub(crate) fn adapt(&self, sql: &str, sql_mode: &str) -> String {
        let Some(tokens) = tokens(sql.as_bytes(), sql_mode) else { return sql.to_owned() };
        let mut edits = Vec::new();
        for token in tokens.iter().filter(|token| token.kind == TokenKind::Word) {
            let word = &sql[token.span.range()];
            let other = word.starts_with("utf8").then(|| self.collation(word)).flatten();
            edits.extend(other.map(|other| (token.span.range(), other)));
        }
        if self.family == Family::Mariadb && !self.keeps_collations {
            edits.extend((0..tokens.len()).filter_map(|at| as_regexp(&tokens, at)).flatten());
            edits.sort_by_key(|(range, _)| range.start);
        }
        String::from_utf8_lossy(&splice(sql.as_bytes(), edits)).into_owned()
    }

    /// Adapts an object's statement and settings. It does without a collation that has no replacement.
    pub(crate) fn adapt_object(&self, object: &mut DefinitionEntry) {
        if !self.keeps_collations {
            other_family::adapt_program(object, self.family);
        }
        let mut settings = object.settings.take().unwrap_or_default();
        for name in [&mut settings.collation, &mut settings.database_collation] {
            *name = self.collation(name).unwrap_or_default().to_owned();
        }
        object.edit(|text| self.adapt(text, &settings.sql_mode));
        object.settings = Some(settings);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_collations_are_edited() {
        let collations = ["utf8mb4_uca1400_nopad_ai_ci".to_owned()].into();
        let dialect = Dialect {
            family: Family::Mariadb,
            collations,
            changed_defaults: Default::default(),
            keeps_collations: true,
        };
        assert_eq!(
            dialect.adapt("x COLLATE=utf8mb4_0900_ai_ci COMMENT 'utf8mb4_0900_ai_ci'", ""),
            "x COLLATE=utf8mb4_uca1400_nopad_ai_ci COMMENT 'utf8mb4_0900_ai_ci'"
        );
    }
}
