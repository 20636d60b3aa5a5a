//! `INSERT .. VALUES (NEXTVAL(s), ..)`: the numbers are taken first and written into the statement, which is then routed
//! by them as any other.

use crate::{
    lexer::SqlMode,
    naming,
    parse::Pieces,
    planner::{insert::read, sequence},
};
use std::ops::Range;

/// Most numbers that one query takes, as its columns.
const NUMBERS_MAX: usize = 1_000;

/// The calls of sequences in an INSERT.
#[derive(Debug)]
pub struct Numbers<'a> {
    sql: &'a [u8],
    mode: SqlMode,
    /// Their bytes.
    calls: Vec<Range<usize>>,
}

impl<'a> Numbers<'a> {
    /// None unless each call takes the next number and is a whole value of a row, so that a server would make it once.
    pub fn of(sql: &'a [u8], mode: SqlMode) -> Option<Self> {
        let pieces = Pieces::of(sql, mode).ok()?;
        let inserts = pieces.is_any_word(0, &["INSERT", "REPLACE"]);
        let head = read::head(&pieces).filter(|head| inserts && !head.query)?;
        let (_, rows) = read::body(&pieces, &head, 0)?;
        let mut values = rows.iter().flat_map(|row| &row.values);
        let calls = sequence::calls(&pieces).map(|call| {
            let is_plain = call.is_next() && values.any(|value| value.0 == call.pieces);
            is_plain.then(|| pieces.start_of(call.pieces.start)..pieces.end_of(call.pieces.end))
        });
        let calls: Vec<_> = calls.collect::<Option<_>>()?;
        (1..=NUMBERS_MAX).contains(&calls.len()).then_some(Self { sql, mode, calls })
    }

    /// What takes them all, as one row.
    pub fn query(&self) -> Vec<u8> {
        let calls: Vec<_> = self.calls.iter().map(|call| &self.sql[call.clone()]).collect();
        [b"SELECT ".as_slice(), &calls.join(&b',')].concat()
    }

    /// The statement with that row's values. Its parameters are the same.
    pub fn written<'n>(&self, row: impl Iterator<Item = &'n [u8]>) -> Vec<u8> {
        naming::replaced(
            self.sql,
            self.mode,
            self.calls.iter().cloned().zip(row.map(<[u8]>::to_vec)).collect(),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_whole_values_are_taken_first() {
        let query =
            |sql: &str| Numbers::of(sql.as_bytes(), SqlMode::default()).map(|one| one.query());
        assert_eq!(
            query("INSERT INTO t VALUES (NEXTVAL(s), ?), (1, NEXT VALUE FOR d.q)").as_deref(),
            Some(&b"SELECT NEXTVAL(s),NEXT VALUE FOR d.q"[..])
        );
        for sql in [
            "INSERT INTO t VALUES (NEXTVAL(s), LASTVAL(s))",
            "INSERT INTO t VALUES (IF(@a, NEXTVAL(s), 0))",
            "INSERT INTO t VALUES (NEXTVAL(s)) ON DUPLICATE KEY UPDATE a = NEXTVAL(s)",
            "INSERT INTO t SELECT NEXTVAL(s) FROM u",
            "UPDATE t SET a = NEXTVAL(s)",
        ] {
            assert_eq!(query(sql), None, "{sql}");
        }
    }
}
