//! Finds and replaces names in the tokens of an expression or a query.

use shardline_model::catalog::Catalog;
use shardline_router::{
    lexer::{Lexer, SqlMode, TokenKind, Tokens},
    write_statement::Sql,
};
use std::collections::BTreeSet;

/// Functions over several rows. Window functions are recognized by OVER.
pub const AGGREGATES: &str = "AVG BIT_AND BIT_OR BIT_XOR COUNT GROUP_CONCAT JSON_ARRAYAGG \
    JSON_OBJECTAGG MAX MIN STD STDDEV STDDEV_POP STDDEV_SAMP SUM VARIANCE VAR_POP VAR_SAMP";

/// Replaces token sequences. `replace` returns the number of tokens at an index, and their new text.
pub fn substitute(
    sql: &[u8],
    mode: SqlMode,
    mut replace: impl FnMut(&Tokens<'_>, usize) -> Option<(usize, Option<Sql>)>,
) -> Sql {
    let Ok(tokens) = Lexer::tokenize(sql, mode) else { return sql.to_vec() };
    let (mut text, mut copied, mut at) = (Vec::new(), 0, 0);
    while at < tokens.len() {
        let (count, new) = replace(&tokens, at).unwrap_or((1, None));
        if let (Some(new), Some(first), Some(last)) =
            (new, tokens.get(at), tokens.get(at + count - 1))
        {
            text.extend_from_slice(&sql[copied..first.span.range().start]);
            if new.first().is_some_and(u8::is_ascii_whitespace) {
                shardline_router::lexer::push_space(&mut text);
            }
            text.extend(new);
            copied = last.span.range().end;
        }
        at += count;
    }
    text.extend_from_slice(&sql[copied..]);
    text
}

/// Returns the number of tokens from an opening parenthesis to its closing one.
pub fn parenthesized(tokens: &Tokens<'_>, open: usize) -> usize {
    tokens.closing(open).map_or(tokens.len(), |close| close + 1) - open
}

/// Whether a literal or a closing parenthesis precedes a token.
pub fn follows_value(tokens: &Tokens<'_>, at: usize) -> bool {
    use TokenKind::{Decimal, Integer, RightParen, String};
    matches!(tokens.kind(at.wrapping_sub(1)), Some(Decimal | Integer | RightParen | String))
}

/// The same, or a qualified column does.
fn follows_operand(tokens: &Tokens<'_>, at: usize) -> bool {
    follows_value(tokens, at) || tokens.kind(at.wrapping_sub(2)) == Some(TokenKind::Dot)
}

/// Returns the columns of the tables that a query names, and its column aliases, in lowercase.
pub fn column_names(tokens: &Tokens<'_>, catalog: &Catalog) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    for (at, name) in (1..tokens.len()).filter_map(|at| Some((at, tokens.identifier(at)?))) {
        let ends_item =
            tokens.kind(at + 1) == Some(TokenKind::Comma) || tokens.is_keyword(at + 1, "FROM");
        let is_alias =
            tokens.is_keyword(at - 1, "AS") || (ends_item && follows_operand(tokens, at));
        names.extend((is_alias && !tokens.is_keyword(at, "END")).then(|| name.to_lowercase()));
        let tables = catalog.databases.keys().filter_map(|database| catalog.table(database, &name));
        names.extend(tables.flat_map(|table| &table.columns).map(|it| it.name.to_lowercase()));
    }
    names
}

/// Returns a query whose select list has only the aggregates of the given one; `None` without a FROM clause.
pub(crate) fn without_items(query: &[u8], mode: SqlMode) -> Option<Sql> {
    let tokens = Lexer::tokenize(query, mode).ok()?;
    let start = |at: usize| tokens.get(at).map_or(query.len(), |it| it.span.range().start);
    let (mut sql, mut at, mut depth) = (b"SELECT 1".to_vec(), 0, 0_i32);
    while depth > 0 || !tokens.is_keyword(at, "FROM") {
        let opens = tokens.kind(at + 1) == Some(TokenKind::LeftParen);
        if opens && AGGREGATES.split_whitespace().any(|it| tokens.is_keyword(at, it)) {
            let end = at + 1 + parenthesized(&tokens, at + 1);
            sql.extend([b",", &query[start(at)..start(end)]].concat());
        }
        depth += i32::from(tokens.kind(at)? == TokenKind::LeftParen);
        depth -= i32::from(tokens.kind(at)? == TokenKind::RightParen);
        at += 1;
    }
    Some([&sql[..], b" ", &query[start(at)..]].concat())
}
