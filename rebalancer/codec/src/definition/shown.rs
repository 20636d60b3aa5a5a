//! Locates the parts of `SHOW CREATE TABLE` that may be inexact, and replaces them. No I/O.

use data_encoding::HEXLOWER;
use shardline_lexer::{LexError, Lexer, SqlMode, TokenKind, Tokens, literal::unquote};
use shardline_syntax::ddl::{Column, CreateTable};
use std::ops::Range;

/// A statement as the server printed it.
pub(super) struct PrintedTable {
    pub(super) sql: Vec<u8>,
    pub(super) columns: Vec<Column>,
    /// Replacements of byte ranges. The later of two for one range counts.
    pub(super) edits: Vec<(Range<usize>, String)>,
}

impl PrintedTable {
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
        let columns = CreateTable::of_printed(&sql).columns().cloned().collect();
        let edits = (1..tokens.len()).filter_map(|at| as_hexadecimal(&tokens, at)).collect();
        Ok(Self { sql, columns, edits })
    }

    /// Whether other sessions do not see the table.
    pub(super) fn is_temporary(&self) -> bool {
        self.sql.starts_with(b"CREATE TEMPORARY ")
    }

    /// Whether the expression of another column reads this one.
    pub(super) fn is_read(&self, name: &str) -> bool {
        let name = name.to_lowercase();
        self.columns.iter().any(|it| it.name.to_lowercase() != name && it.reads.contains(&name))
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
        let shown = PrintedTable::parse(sql.to_vec()).expect("tokens");
        let text = |range: &Option<Range<usize>>| shown.text(range.clone()?);
        let [e, f, g] = &shown.columns[..] else { panic!("three columns") };
        assert_eq!(e.members().len(), 2);
        assert_eq!((text(&e.default_literal()).as_deref(), &e.expression()), (Some("'b,'"), &None));
        assert_eq!(text(&f.default_literal()).as_deref(), Some("-1.5"));
        assert_eq!(text(&g.expression()).as_deref(), Some("(concat(`e`,_binary x'ff'))"));
    }
}
