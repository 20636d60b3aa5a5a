//! Joins the INSERT statements of a trigger that [only appends](super::Reach::Appends).

use crate::{
    lexer::{SqlMode, TokenKind},
    parse::Pieces,
    planner::insert::syntax,
    write_statement::{Sql, find, text},
};

/// A joined statement takes no further row beyond this length.
const STATEMENT_BYTES_MAX: usize = 256 << 10;

/// A plain `INSERT .. VALUES` or `INSERT .. SET`.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Append {
    pub(super) database: Option<String>,
    pub(super) table: String,
    /// The statement up to and including `VALUES`.
    head: Sql,
    /// The rows, each in parentheses.
    rows: Sql,
}

impl Append {
    pub(super) fn of(pieces: &Pieces<'_>) -> Option<Self> {
        let end = (0..pieces.len()).rfind(|at| !pieces.is(*at, TokenKind::Semicolon))? + 1;
        let has_word = |word: &&str| find(pieces, 1..end, &[word]).is_some();
        let others = ["IGNORE", "DELAYED", "ON", "AS", "RETURNING", "SELECT"];
        if !pieces.is_word(0, "INSERT") || others.iter().any(has_word) {
            return None;
        }
        let syntax::InsertHead { database, table, body, query: false, .. } = syntax::head(pieces)?
        else {
            return None;
        };

        let start = text(pieces, 0..body);
        if pieces.is_any_word(body, &["VALUES", "VALUE"])
            && pieces.is(body + 1, TokenKind::LeftParen)
        {
            let head = [&start[..], b" VALUES "].concat();
            return Some(Self { database, table, head, rows: text(pieces, body + 1..end) });
        }
        if !pieces.is_word(body, "SET") {
            return None;
        }
        let (mut columns, mut values) = (Vec::new(), Vec::new());
        for assignment in pieces.split_commas(body + 1..end) {
            let equal = syntax::equal_sign(pieces, assignment.clone())?;
            columns.push(text(pieces, assignment.start..equal));
            values.push(text(pieces, equal + 1..assignment.end));
        }
        let head = [&start[..], b" (", &columns.join(&b','), b") VALUES "].concat();
        Some(Self { database, table, head, rows: [b"(", &values.join(&b',')[..], b")"].concat() })
    }
}

/// The INSERT statements of a trigger's firings, joined. Each table gets its rows in their order.
#[derive(Debug, Default)]
pub struct AppendedRows(Vec<Append>);

impl AppendedRows {
    /// Adds a statement. Returns false if it is no plain INSERT.
    pub fn add(&mut self, sql: &[u8], mode: SqlMode) -> bool {
        let Some(new) = Pieces::of(sql, mode).ok().as_ref().and_then(Append::of) else {
            return false;
        };
        // Two spellings may name one table.
        match self.0.iter_mut().rfind(|it| it.table.eq_ignore_ascii_case(&new.table)) {
            Some(last) if last.head == new.head && last.rows.len() < STATEMENT_BYTES_MAX => {
                last.rows.push(b',');
                last.rows.extend(new.rows);
            }
            _ => self.0.push(new),
        }
        true
    }

    /// The statements to run, in order.
    pub fn into_statements(self) -> impl Iterator<Item = Sql> {
        self.0.into_iter().map(|it| [it.head, it.rows].concat())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn joining_keeps_the_order_within_each_table() {
        let mut rows = AppendedRows::default();
        for sql in [
            "INSERT INTO a (x) VALUES (1) -- first",
            "INSERT INTO b SET x = 1, y = IF(1 = 2, 3, 4)",
            "INSERT INTO a (x) VALUE (2), (3);",
            "INSERT INTO d.a (x) VALUES (4)",
            "INSERT INTO a (x) VALUES (5)",
            "INSERT INTO b SET x = 2, y = DEFAULT",
        ] {
            assert!(rows.add(sql.as_bytes(), SqlMode::default()), "{sql}");
        }
        let joined =
            Vec::from_iter(rows.into_statements().map(|it| String::from_utf8(it).unwrap()));
        assert_eq!(
            joined,
            [
                "INSERT INTO a (x) VALUES (1),(2), (3)",
                "INSERT INTO b (x,y) VALUES (1,IF(1 = 2, 3, 4)),(2,DEFAULT)",
                "INSERT INTO d.a (x) VALUES (4)",
                "INSERT INTO a (x) VALUES (5)",
            ]
        );
    }

    #[test]
    fn other_statements_are_not_joined() {
        for sql in [
            "INSERT IGNORE INTO a VALUES (1)",
            "REPLACE INTO a VALUES (1)",
            "INSERT INTO a VALUES (1) ON DUPLICATE KEY UPDATE x = 2",
            "INSERT INTO a SET x = 1 RETURNING x",
            "INSERT INTO a (SELECT 1)",
            "SET @a = 1",
        ] {
            assert!(!AppendedRows::default().add(sql.as_bytes(), SqlMode::default()), "{sql}");
        }
    }
}
