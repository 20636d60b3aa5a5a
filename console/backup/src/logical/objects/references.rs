//! Finds the tables, columns and functions that a view uses, in `SHOW CREATE VIEW` output. There
//! every name is in backticks, a table has its database, and a column its table or alias. No I/O.

use shardline_router::lexer::{Lexer, SqlMode, TokenKind, Tokens};
use std::collections::{BTreeMap, BTreeSet};

/// A database and a name in it.
pub(super) type Name = (String, String);

/// What a view uses.
#[derive(Debug, Default)]
pub(super) struct References {
    /// Tables and views, with their columns.
    pub(super) tables: BTreeMap<Name, BTreeSet<String>>,
    /// Stored functions, with their numbers of arguments.
    pub(super) functions: BTreeMap<Name, usize>,
}

impl References {
    /// Reads the definition of a view in `database`.
    pub(super) fn of(create: &str, database: &str) -> Self {
        let mut found = Self::default();
        let Ok(tokens) = Lexer::tokenize(create.as_bytes(), SqlMode::default()) else {
            return found;
        };
        let quoted = |at: usize| {
            tokens.identifier(at).filter(|_| tokens.text(at).starts_with(b"`")).map(String::from)
        };
        let (mut aliases, mut columns) = (Vec::new(), Vec::new());
        let mut at = (0..tokens.len()).find(|at| tokens.is_keyword(*at, "AS")).unwrap_or(0);
        while at < tokens.len() {
            let (start, mut parts) = (at, Vec::from_iter(quoted(at)));
            while tokens.kind(at + 1) == Some(TokenKind::Dot) {
                at += 2;
                parts.extend(quoted(at));
            }
            at += 1;
            let Some(name) = parts.pop() else { continue };
            if tokens.kind(at) == Some(TokenKind::LeftParen) && tokens.is_adjacent(at) {
                let database = parts.pop().unwrap_or_else(|| database.to_owned());
                found.functions.insert((database, name), arguments(&tokens, at));
            } else if let Some(qualifier) = parts.pop() {
                if parts.is_empty() && is_table(&tokens, start) {
                    aliases.push((quoted(at).unwrap_or_else(|| name.clone()), (qualifier, name)));
                } else {
                    columns.push((qualifier, name));
                }
            }
        }
        for (alias, table) in aliases {
            let own = columns.iter().filter(|it| it.0 == alias).map(|it| it.1.clone());
            found.tables.entry(table).or_default().extend(own);
        }
        found
    }
}

/// The change in the depth of parentheses at a token.
fn nesting(tokens: &Tokens<'_>, at: usize) -> isize {
    let is = |kind| isize::from(tokens.kind(at) == Some(kind));
    is(TokenKind::LeftParen) - is(TokenKind::RightParen)
}

/// Whether a name follows the FROM or JOIN of a query, and not the FROM of `TRIM` or `EXTRACT`.
fn is_table(tokens: &Tokens<'_>, start: usize) -> bool {
    let word = (0..start).rfind(|at| nesting(tokens, *at) != 1).unwrap_or(0);
    let mut depth = 0;
    let open = (1..word).rfind(|at| {
        depth += nesting(tokens, *at);
        depth == 1
    });
    tokens.is_any_keyword(word, &["FROM", "JOIN", "STRAIGHT_JOIN"])
        && !open.is_some_and(|open| tokens.is_any_keyword(open - 1, &["TRIM", "EXTRACT"]))
}

/// Counts the arguments of a call.
fn arguments(tokens: &Tokens<'_>, open: usize) -> usize {
    let (mut depth, mut count) = (1, 0);
    for at in open + 1..tokens.len() {
        depth += nesting(tokens, at);
        if depth == 0 {
            break;
        }
        count += usize::from(count == 0 || depth == 1 && tokens.kind(at) == Some(TokenKind::Comma));
    }
    count
}
