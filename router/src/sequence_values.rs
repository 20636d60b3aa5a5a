//! Routes `INSERT .. VALUES (NEXTVAL(s), ..)` by fetching the sequence values first and
//! substituting them into the statement.

use crate::{
    lexer::SqlMode,
    naming,
    parse::Pieces,
    planner::{insert::syntax, sequence},
};
use std::ops::Range;

/// Maximum number of sequence values fetched by one query, one per column.
const NUMBERS_MAX: usize = 1_000;

/// The sequence calls in an INSERT.
#[derive(Debug)]
pub struct SequenceCalls<'a> {
    sql: &'a [u8],
    mode: SqlMode,
    /// The byte range of each call.
    calls: Vec<Range<usize>>,
}

impl<'a> SequenceCalls<'a> {
    /// Finds the calls. None unless each is a NEXTVAL forming a whole value, so it runs once.
    pub fn of(sql: &'a [u8], mode: SqlMode) -> Option<Self> {
        let pieces = Pieces::of(sql, mode).ok()?;
        let inserts = pieces.is_any_word(0, &["INSERT", "REPLACE"]);
        let head = syntax::head(&pieces).filter(|head| inserts && !head.query)?;
        let (_, rows) = syntax::body(&pieces, &head, 0)?;
        let mut values = rows.iter().flat_map(|row| &row.values);
        let calls = sequence::calls(&pieces).map(|call| {
            let is_plain = call.is_next() && values.any(|value| value.0 == call.pieces);
            is_plain.then(|| pieces.start_of(call.pieces.start)..pieces.end_of(call.pieces.end))
        });
        let calls: Vec<_> = calls.collect::<Option<_>>()?;
        (1..=NUMBERS_MAX).contains(&calls.len()).then_some(Self { sql, mode, calls })
    }

    /// Returns a query that fetches all the values as one row.
    pub fn query(&self) -> Vec<u8> {
        let calls: Vec<_> = self.calls.iter().map(|call| &self.sql[call.clone()]).collect();
        [b"SELECT ".as_slice(), &calls.join(&b',')].concat()
    }

    /// Returns the statement with the fetched values substituted. Parameters are unchanged.
    pub fn written<'n>(&self, row: impl Iterator<Item = &'n [u8]>) -> Vec<u8> {
        naming::replace_keeping_names(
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
        let query = |sql: &str| {
            SequenceCalls::of(sql.as_bytes(), SqlMode::default()).map(|one| one.query())
        };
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
