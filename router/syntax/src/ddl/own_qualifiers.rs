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
        let (elements, name) = (self.elements(), &self.name().span);
        let mut expressions = Vec::from_iter(elements.iter().map(|it| it.span.clone()));
        let mut clauses = sql.cursor();
        while !clauses.is_empty() {
            if clauses.eat("SET DEFAULT") {
                expressions.push(clauses.until(|at| at.kind() == Some(TokenKind::Comma)).span());
            } else if clauses.eat("PARTITION BY") {
                expressions.push(clauses.until(|at| at.is_any("SELECT")).span());
            } else {
                clauses.skip();
            }
        }

        let (mut found, mut may_be_column) = (Vec::new(), true);
        for at in sql.cursor().positions() {
            let start = at.token_span().start;
            if may_be_column
                && start != name.start
                && expressions.iter().any(|it| it.contains(&start))
            {
                found.extend(self.qualifier_at(at));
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
            [database, table] => {
                own.database.as_ref().is_none_or(|it| it == database) && *table == own.table
            }
            _ => false,
        };
        span.filter(|_| is_own && cursor.kind() != Some(TokenKind::LeftParen))
    }
}
