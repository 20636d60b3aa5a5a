//! Locates the parts of `SHOW CREATE TABLE` that may be inexact, and replaces them. No I/O.

use data_encoding::HEXLOWER;
use shardline_lexer::{LexError, Lexer, SqlMode, TokenKind, Tokens, literal::unquote};
use std::ops::Range;

/// A statement as the server printed it.
pub(super) struct ShownTable {
    pub(super) sql: Vec<u8>,
    pub(super) columns: Vec<ShownColumn>,
    /// Replacements of byte ranges. The later of two for one range counts.
    pub(super) edits: Vec<(Range<usize>, String)>,
}

/// A column, as byte ranges of the statement.
pub(super) struct ShownColumn {
    pub(super) name: String,
    /// The members of an `ENUM` or `SET`.
    pub(super) members: Vec<Range<usize>>,
    /// The default, if it is a literal other than NULL.
    pub(super) default: Option<Range<usize>>,
    /// The generation expression, with its parentheses.
    pub(super) expression: Option<Range<usize>>,
}

impl ShownTable {
    pub(super) fn parse(mut sql: Vec<u8>) -> Result<Self, LexError> {
        // MySQL omits leading zeros in the bytes of binary ENUM members.
        let mut padded = 0;
        while let Err(LexError::Malformed { at, .. }) = Lexer::tokenize(&sql, SqlMode::default())
            && at > padded
            && sql[at..].starts_with(b"x'")
        {
            sql.insert(at + 2, b'0');
            padded = at;
        }

        let tokens = Lexer::tokenize(&sql, SqlMode::default())?;
        let open = tokens.iter().position(|token| token.kind == TokenKind::LeftParen).unwrap_or(0);
        let items = children(&tokens, open);
        let items = items.split(|at| tokens[*at].kind == TokenKind::Comma);
        let columns = items.filter_map(|item| column(&tokens, item)).collect();
        let edits = (1..tokens.len()).filter_map(|at| as_hexadecimal(&tokens, at)).collect();
        Ok(Self { sql, columns, edits })
    }

    /// The edited text of `range`; `None` if it is not UTF-8.
    pub(super) fn text(&self, range: Range<usize>) -> Option<String> {
        let mut edits: Vec<_> = self.edits.iter().rev().collect();
        edits.sort_by_key(|(edited, _)| edited.start);
        let mut out = Vec::new();
        let mut copied = range.start;
        for (edited, replacement) in edits {
            if copied <= edited.start && edited.end <= range.end {
                out.extend_from_slice(&self.sql[copied..edited.start]);
                out.extend_from_slice(replacement.as_bytes());
                copied = edited.end;
            }
        }
        out.extend_from_slice(&self.sql[copied..range.end]);
        String::from_utf8(out).ok()
    }
}

/// The tokens directly inside the parenthesis at `open`. A nested pair counts as its two ends.
fn children(tokens: &Tokens<'_>, open: usize) -> Vec<usize> {
    let mut children = Vec::new();
    let mut depth = 0;
    for (at, token) in tokens.iter().enumerate().skip(open + 1) {
        depth -= i32::from(token.kind == TokenKind::RightParen);
        match depth {
            ..0 => break,
            0 => children.push(at),
            _ => {}
        }
        depth += i32::from(token.kind == TokenKind::LeftParen);
    }
    children
}

/// `None` for a key or a constraint, which starts with a keyword.
fn column(tokens: &Tokens<'_>, item: &[usize]) -> Option<ShownColumn> {
    let first = *item.first().filter(|at| tokens[**at].kind == TokenKind::QuotedIdentifier)?;
    let span = |from: usize, to: usize| tokens[from].span.range().start..tokens[to].span.range().end;
    let after = |keyword: &str| {
        let found = item.iter().position(|at| tokens.is_keyword(*at, keyword));
        found.map_or(&[][..], |found| &item[found + 1..])
    };

    let mut members = Vec::new();
    if tokens.is_keyword(first + 1, "enum") || tokens.is_keyword(first + 1, "set") {
        let list = children(tokens, first + 2).into_iter();
        members.extend(list.filter(|at| tokens[*at].kind.is_literal()).map(|at| span(at, at)));
    }
    let default = match *after("DEFAULT") {
        [at, ..] if tokens[at].kind.is_literal() => Some(span(at, at)),
        [sign, at, ..] if tokens[sign].kind == TokenKind::Minus && tokens[at].kind.is_literal() => {
            Some(span(sign, at))
        }
        _ => None,
    };
    let expression = match *after("AS") {
        [open, close, ..] if tokens[open].kind == TokenKind::LeftParen => Some(span(open, close)),
        _ => None,
    };
    Some(ShownColumn { name: tokens.identifier(first)?.into_owned(), members, default, expression })
}

/// The replacement for a string that is not UTF-8.
fn as_hexadecimal(tokens: &Tokens<'_>, at: usize) -> Option<(Range<usize>, String)> {
    let text = tokens.text(at);
    (tokens[at].kind == TokenKind::String && str::from_utf8(text).is_err()).then(|| {
        (tokens[at].span.range(), format!(" x'{}'", HEXLOWER.encode(&unquote(text, tokens.mode))))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_members_defaults_and_expressions() {
        let sql = b"CREATE TABLE `t(` (\n`e` enum(x'ff1','b,') DEFAULT 'b,' COMMENT 'AS (',\n\
            `f` float(9,2) DEFAULT -1.5,\n`g` blob GENERATED ALWAYS AS (concat(`e`,_binary'\xff')) STORED,\n\
            KEY `k` (`e`,`f`)) DEFAULT CHARSET=latin1";
        let shown = ShownTable::parse(sql.to_vec()).expect("tokens");
        let text = |range: &Option<Range<usize>>| shown.text(range.clone()?);
        let [e, f, g] = &shown.columns[..] else { panic!("three columns") };
        assert_eq!(e.members.len(), 2);
        assert_eq!((text(&e.default).as_deref(), &e.expression), (Some("'b,'"), &None));
        assert_eq!(text(&f.default).as_deref(), Some("-1.5"));
        assert_eq!(text(&g.expression).as_deref(), Some("(concat(`e`,_binary x'ff'))"));
    }
}
