//! Finds where the expressions of a statement qualify a column with their own table, as in `t.a`.

use super::{Span, Statement};
use crate::cursor::{Cursor, Sql};
use shardline_lexer::{SqlMode, TokenKind};

/// A qualified name that follows one of these is a table or a sequence.
const BEFORE_TABLE: &str = "REFERENCES FOR NEXTVAL LASTVAL SETVAL";

impl Statement {
    /// Returns those qualifiers, with their dots. `sql` is the text of the statement.
    pub fn own_qualifiers(&self, sql: &[u8], mode: SqlMode) -> Vec<Span> {
        let Ok(sql) = Sql::new(sql, mode) else { return Vec::new() };
        let elements = self.elements();
        let (mut found, mut may_be_column) = (Vec::new(), true);
        for at in sql.cursor().positions() {
            let start = at.token_span().start;
            if may_be_column && elements.iter().any(|it| it.span.contains(&start)) {
                found.extend(self.qualifier_at(at).filter(|it| it.start != self.name().span.start));
            }
            if at.kind() != Some(TokenKind::LeftParen) {
                may_be_column = at.kind() != Some(TokenKind::Dot) && !at.is_any(BEFORE_TABLE);
            }
        }
        found
    }

    fn qualifier_at(&self, start: Cursor<'_>) -> Option<Span> {
        let (mut cursor, mut qualifiers, mut span) = (start, Vec::new(), None);
        loop {
            let name = cursor.name()?;
            if !cursor.eat_kind(TokenKind::Dot) {
                break;
            }
            qualifiers.push(name);
            span = Some(cursor.span_since(start));
        }
        let own = self.name();
        let is_own = match &qualifiers[..] {
            [table] => *table == own.table,
            [database, table] => own.database.as_ref() == Some(database) && *table == own.table,
            _ => false,
        };
        span.filter(|_| is_own && cursor.kind() != Some(TokenKind::LeftParen))
    }
}
