//! An order-independent checksum of a result set. It covers only deterministic columns, so two
//! correct results of the same statement have the same checksum. No I/O.

use shardline_router::plan::{ColumnRef, Merge};
use shardline_wire::{
    column::{BINARY_CHARSET, ColumnDefinition},
    row::{BinaryColumn, BinaryRow, TextRow},
    value::{ColumnType, Value},
};
use std::borrow::Cow;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// Number of rows shown from a mismatched result.
const SHOWN_MAX: usize = 3;

/// The running checksum of a result set.
#[derive(Clone, Debug)]
pub struct ResultChecksum {
    /// The visible group key and aggregate columns; `None` without grouping.
    of_groups: Option<Vec<usize>>,
    /// Whether a string may stand for any other that is equal under its collation.
    texts_vary: bool,
    /// Whether each column is included; empty until the columns are known.
    counts: Vec<bool>,
    /// The column types.
    columns: Vec<BinaryColumn>,
    rows: u64,
    sum: u64,
    shown: Vec<String>,
}

impl ResultChecksum {
    /// Creates a checksum for the rows that `merge` produces.
    pub fn new(merge: &Merge) -> Self {
        let visible = |column: ColumnRef| match column {
            ColumnRef::Visible(index) => Some(index),
            ColumnRef::Hidden(_) => None,
        };
        let of_groups = merge.grouping.as_ref().map(|grouping| {
            let keys = grouping.keys.iter().filter_map(|key| visible(key.value));
            let aggregates = grouping.aggregates.iter().filter_map(|one| visible(one.column));
            keys.chain(aggregates).collect()
        });
        let texts_vary = merge.grouping.is_some() || merge.distinct.is_some() || merge.whole_groups;
        Self {
            of_groups,
            texts_vary,
            counts: Vec::new(),
            columns: Vec::new(),
            rows: 0,
            sum: 0,
            shown: Vec::new(),
        }
    }

    /// Returns an empty checksum over the same columns.
    pub fn again(&self) -> Self {
        Self { rows: 0, sum: 0, shown: Vec::new(), ..self.clone() }
    }

    /// Sets the result's columns and decides which are included.
    pub fn columns(&mut self, columns: &[ColumnDefinition]) {
        let counts = |(index, column): (usize, &ColumnDefinition)| {
            // Floating-point sums depend on row order.
            let exact = !matches!(column.kind, ColumnType::Float | ColumnType::Double);
            let text = column.charset != BINARY_CHARSET;
            let told = self.of_groups.as_ref().is_none_or(|told| told.contains(&index));
            exact && told && !(text && self.texts_vary)
        };
        self.counts = columns.iter().enumerate().map(counts).collect();
        let typed =
            |one: &ColumnDefinition| BinaryColumn { kind: one.kind, unsigned: one.unsigned() };
        self.columns = columns.iter().map(typed).collect();
    }

    /// Adds a row of the text protocol.
    pub fn add(&mut self, row: &[u8]) {
        self.add_values(TextRow::new(row).map(|value| value.ok().flatten()));
    }

    /// Adds a binary-protocol row, with the same checksum as its text form.
    pub fn add_binary(&mut self, row: &[u8]) {
        let columns = self.columns.clone();
        let values = BinaryRow::new(row, &columns).into_iter().flatten();
        let texts: Vec<_> = values.map(|value| text_of(value.ok()?)).collect();
        self.add_values(texts.iter().map(|text| text.as_deref()));
    }

    /// Adds a row of these values.
    pub fn add_values<'v>(&mut self, values: impl Iterator<Item = Option<&'v [u8]>>) {
        let (mut hash, mut shown) = (0, Vec::new());
        let values =
            values.zip(&self.columns).map(|(value, column)| Some(unpadded(value?, column.kind)));
        for (value, _) in values.zip(&self.counts).filter(|(_, counts)| **counts) {
            hash = match value {
                Some(value) => xxh3_64_with_seed(value, hash),
                None => xxh3_64(&hash.to_le_bytes()),
            };
            if self.shown.len() < SHOWN_MAX {
                shown.push(value.map_or("NULL".into(), String::from_utf8_lossy));
            }
        }
        if self.shown.len() < SHOWN_MAX {
            self.shown.push(shown.join("|"));
        }
        self.rows += 1;
        self.sum = self.sum.wrapping_add(hash);
    }

    /// Whether both have the same rows.
    pub fn agrees(&self, other: &Self) -> bool {
        (self.rows, self.sum) == (other.rows, other.sum)
    }

    /// Describes the result by row count and checksum, without row values.
    pub fn digest(&self) -> String {
        format!("{} rows with checksum {:016x}", self.rows, self.sum)
    }

    /// Describes the result by row count and its first rows.
    pub fn told(&self) -> String {
        format!("{} rows: {}", self.rows, self.shown.join("; "))
    }
}

fn text_of(value: Value<'_>) -> Option<Cow<'_, [u8]>> {
    let text = match value {
        // Floating-point values are not included.
        Value::Null | Value::Float(_) | Value::Double(_) => return None,
        Value::Bytes(bytes) => return Some(bytes.into()),
        Value::Int(number) => number.to_string(),
        Value::UInt(number) => number.to_string(),
        Value::Date(date) => date.date_text(),
        Value::DateTime(moment) => moment.to_string(),
        Value::Time(time) => time.to_string(),
    };
    Some(text.into_bytes().into())
}

/// Strips the zero padding that the text protocol adds and the binary protocol does not send.
fn unpadded(mut text: &[u8], kind: ColumnType) -> &[u8] {
    use ColumnType::{DateTime, Int24, Long, LongLong, Short, Time, Timestamp, Tiny, Year};
    match kind {
        Tiny | Short | Int24 | Long | LongLong | Year => {
            while let [b'0', _, ..] = text {
                text = &text[1..];
            }
            text
        }
        Time | DateTime | Timestamp if text.contains(&b'.') => {
            while let Some(shorter) = text.strip_suffix(b"0") {
                text = shorter;
            }
            text.strip_suffix(b".").unwrap_or(text)
        }
        _ => text,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    type Row = [Option<&'static [u8]>; 2];

    fn result_checksum(texts_vary: bool, rows: &[Row]) -> ResultChecksum {
        let merge = Merge {
            whole_groups: false,
            hidden: 0,
            grouping: None,
            distinct: texts_vary.then(Vec::new),
            order_by: Vec::new(),
            offset: 0,
            limit: None,
        };
        let mut result_checksum = ResultChecksum::new(&merge);
        result_checksum
            .columns(&[ColumnDefinition::text("a", 9), ColumnDefinition::integer("b", false)]);
        rows.iter().for_each(|row| result_checksum.add_values(row.iter().copied()));
        result_checksum
    }

    #[test]
    fn rows_count_in_any_order() {
        let (a, b): (Row, Row) = ([Some(b"x"), Some(b"1")], [None, Some(b"2")]);
        assert!(result_checksum(false, &[a, b]).agrees(&result_checksum(false, &[b, a])));
        assert!(!result_checksum(false, &[a, b]).agrees(&result_checksum(false, &[a, a])));
        assert!(!result_checksum(false, &[a]).agrees(&result_checksum(false, &[a, a])));
        assert!(
            !result_checksum(false, &[[None, None]])
                .agrees(&result_checksum(false, &[[Some(b""), None]]))
        );
        assert_eq!(result_checksum(false, &[a, b]).told(), "2 rows: x|1; NULL|2");
    }

    #[test]
    fn any_of_equal_texts_stands_for_them() {
        let (a, b): (Row, Row) = ([Some(b"x"), Some(b"1")], [Some(b"X"), Some(b"1")]);
        assert!(result_checksum(true, &[a]).agrees(&result_checksum(true, &[b])));
        assert!(!result_checksum(false, &[a]).agrees(&result_checksum(false, &[b])));
    }
}
