//! Finds the tables that a statement names from its tokens alone, without a catalog.

use crate::{
    call_dependencies,
    lexer::{Lexer, TokenKind, Tokens},
    parse::Pieces,
    plan::TableName,
    planner::sequence,
    table_refs,
    view::SessionView,
};
use std::{collections::BTreeSet, ops::Range};

/// A name has up to 64 characters of 3 bytes.
const NAME_BYTES_MAX: usize = 192;

/// The names in a statement.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NamedTables {
    /// The names in table positions, including sequences, unless they certainly mean a common table expression.
    pub tables: Vec<TableName>,
    /// The identifiers that qualify another name, such as a function's.
    pub qualifiers: Vec<String>,
    /// If it reads `information_schema`, the strings that are short enough to be names, as written.
    pub strings: Vec<String>,
    /// The database and name of each word before a parenthesis, which may be a stored function.
    pub calls: BTreeSet<(String, String)>,
    /// Whether it advances or sets a sequence.
    pub changes_sequence: bool,
    /// Whether the statement defines or drops objects. Its names are then incomplete.
    pub is_definition: bool,
    /// See [`shown_database`].
    pub shown_database: Option<String>,
}

/// The database whose contents or definition a `SHOW` statement asks for by name.
pub fn shown_database(tokens: &Tokens<'_>) -> Option<String> {
    let is_any = |at: usize, words: &str| words.split(' ').any(|it| tokens.is_keyword(at, it));
    let end = (0..tokens.len()).find(|at| is_any(*at, "WHERE LIKE")).unwrap_or(tokens.len());
    let mut sources = (1..end).filter(|at| is_any(*at, "FROM IN"));
    let at = if !is_any(0, "SHOW") {
        return None;
    } else if is_any(1, "CREATE") && is_any(2, "DATABASE SCHEMA") {
        if is_any(3, "IF") { 6 } else { 3 }
    } else {
        let first = sources.next()?;
        match is_any(first - 1, "TABLES TRIGGERS EVENTS STATUS") {
            true => first + 1,
            // The first name is a table's.
            false => sources.next()? + 1,
        }
    };
    tokens.identifier(at).map(Into::into)
}

/// Returns the piece of each common table expression's name, and the pieces in which that means it.
fn cte_scopes(pieces: &Pieces<'_>) -> Vec<(usize, Range<usize>)> {
    let after = |at: usize| {
        if pieces.is(at, TokenKind::LeftParen) {
            pieces.after_parenthesis(at).max(at + 1)
        } else {
            at + 1
        }
    };
    let mut scopes = Vec::new();
    for with in (0..pieces.len())
        .filter(|at| pieces.is_word(*at, "WITH") && !pieces.is(at.wrapping_sub(1), TokenKind::Dot))
    {
        // The target of a write may be a base table of the same name.
        let ends_query = |at: &usize| {
            pieces.is(*at, TokenKind::RightParen)
                || pieces.is(*at, TokenKind::Semicolon)
                || pieces.is_any_word(*at, &["UPDATE", "DELETE", "RETURNING"])
        };
        let mut level = std::iter::successors(Some(with), |at| Some(after(*at)))
            .take_while(|at| *at < pieces.len());
        let end = level.find(ends_query).unwrap_or(pieces.len());

        let is_recursive = pieces.is_word(with + 1, "RECURSIVE");
        let mut name = with + 1 + usize::from(is_recursive);
        loop {
            let keyword =
                if pieces.is(name + 1, TokenKind::LeftParen) { after(name + 1) } else { name + 1 };
            if !pieces.is_word(keyword, "AS") || !pieces.is(keyword + 1, TokenKind::LeftParen) {
                break;
            }
            let next = after(keyword + 1);
            scopes.push((name, if is_recursive { keyword } else { next }..end));
            if !pieces.is(next, TokenKind::Comma) {
                break;
            }
            name = next + 1;
        }
    }
    scopes
}

impl NamedTables {
    /// Reads a statement; `None` if it cannot be tokenized.
    pub fn of(sql: &[u8], view: &SessionView<'_>) -> Option<Self> {
        let pieces = Pieces::of(sql, view.sql_mode).ok()?;
        let sequences = sequence::calls(&pieces).map(|call| call.name);
        let scopes = cte_scopes(&pieces);
        let is_cte = |name: &Range<usize>| {
            let is_it = |(cte, scope): &(usize, Range<usize>)| {
                scope.contains(&name.start)
                    && pieces.identifier(*cte) == pieces.identifier(name.start)
            };
            name.len() == 1 && scopes.iter().any(is_it)
        };
        let names = table_refs::program_tables(&pieces)
            .into_iter()
            .filter(|it| !is_cte(it))
            .chain(sequences);
        let tables = Vec::from_iter(names.filter_map(|name| {
            let (database, table) = table_refs::named(&pieces, &name, view.database)?;
            Some(TableName { database, table })
        }));
        let reads_schema =
            tables.iter().any(|it| it.database.eq_ignore_ascii_case("information_schema"));
        let qualified = (0..pieces.len()).filter(|at| pieces.is(at + 1, TokenKind::Dot));
        let strings =
            (0..pieces.len()).filter(|_| reads_schema).filter_map(|at| match pieces.text(at) {
                [b'\'' | b'"', text @ .., _] if text.len() <= NAME_BYTES_MAX => {
                    str::from_utf8(text).ok()
                }
                _ => None,
            });
        let show = pieces.is_word(0, "SHOW").then(|| Lexer::tokenize(sql, view.sql_mode).ok());
        Some(Self {
            shown_database: show.flatten().and_then(|it| shown_database(&it)),
            strings: strings.map(str::to_owned).collect(),
            tables,
            qualifiers: qualified.filter_map(|at| Some(pieces.identifier(at)?.into())).collect(),
            calls: call_dependencies::calls(&pieces, view.database).calls,
            changes_sequence: sequence::is_changed(&pieces),
            is_definition: pieces
                .is_any_word(0, &["CREATE", "ALTER", "DROP", "RENAME", "TRUNCATE"]),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_outside_the_scope_of_its_cte_is_a_table() {
        let view = SessionView { database: Some("d"), ..SessionView::default() };
        for (sql, expected) in [
            ("WITH c AS (SELECT * FROM t), e (x) AS (SELECT * FROM c) SELECT * FROM c JOIN e", "t"),
            ("WITH RECURSIVE c AS (SELECT 1 UNION SELECT * FROM c) SELECT * FROM c", ""),
            ("WITH c AS (SELECT * FROM c, e), e AS (SELECT 1) SELECT * FROM e, d.c, C", "c e c C"),
            ("SELECT * FROM (WITH c AS (SELECT 1) SELECT * FROM c) x, c", "c"),
            ("WITH c AS (SELECT 1) DELETE FROM c", "c"),
        ] {
            let tables = NamedTables::of(sql.as_bytes(), &view).unwrap().tables;
            assert_eq!(
                Vec::from_iter(tables.into_iter().map(|it| it.table)).join(" "),
                expected,
                "{sql}"
            );
        }
    }
}
