//! Splits a large table into ranges of its first primary key column, if that is an integer, so that
//! several sessions can share the table and no query runs for long.

use super::{
    checksum::RowChecksum,
    session::{Session, bytes},
    value::ValueFormat,
};
use shardline_admin::error::OperationError;
use shardline_model::{catalog::Table, sql::quote_identifier};

/// Target size of a slice, based on the servers' estimates.
const SLICE_BYTES: u64 = 32 << 20;
const SLICES_MAX: u64 = 4_096;

/// The SQL used to dump and load one table.
#[derive(Clone, Debug)]
pub(super) struct TableReader {
    /// The qualified table name, in backticks.
    pub(super) name: String,
    /// Names of the non-generated columns.
    pub(super) columns: Vec<String>,
    forms: Vec<ValueFormat>,
    selected: String,
    /// The first primary key column, if it is an integer.
    key: Option<String>,
}

/// A half-open key range. `None` means unbounded.
pub(super) type Slice = (Option<i128>, Option<i128>);

impl TableReader {
    /// Derives the SQL from a table's definition.
    pub(super) fn of(table: &Table) -> Self {
        let written: Vec<_> = table.columns.iter().filter(|column| !column.generated).collect();
        let forms: Vec<ValueFormat> =
            written.iter().map(|column| ValueFormat::of(&column.column_type)).collect();
        let selected: Vec<String> =
            forms.iter().zip(&written).map(|(form, column)| form.selected(column)).collect();
        let primary = table.unique_keys.first().filter(|key| key.name == "PRIMARY");
        let first = primary.and_then(|key| table.column(key.columns.first()?));
        let whole = first.filter(|column| column.column_type.to_ascii_lowercase().contains("int"));
        let whole =
            whole.filter(|column| ValueFormat::of(&column.column_type) == ValueFormat::Number);
        Self {
            name: format!(
                "{}.{}",
                quote_identifier(&table.database),
                quote_identifier(&table.name)
            ),
            columns: written.iter().map(|column| column.name.clone()).collect(),
            forms,
            // A table may have only generated columns.
            selected: if selected.is_empty() { "NULL".to_owned() } else { selected.join(", ") },
            key: whole.map(|column| quote_identifier(&column.name)),
        }
    }

    /// The INSERT prefix, up to `VALUES`.
    pub(super) fn insert(&self) -> String {
        let columns: Vec<String> = self.columns.iter().map(|name| quote_identifier(name)).collect();
        format!("INSERT INTO {} ({}) VALUES", self.name, columns.join(", "))
    }

    /// Splits the table into slices, given its estimated size in `bytes`.
    pub(super) async fn slices(
        &self,
        session: &mut Session,
        bytes: u64,
    ) -> Result<Vec<Slice>, OperationError> {
        let count = (bytes / SLICE_BYTES).min(SLICES_MAX);
        let Some(key) = self.key.as_ref().filter(|_| count > 1) else {
            return Ok(vec![(None, None)]);
        };
        let ends = format!("SELECT MIN({key}), MAX({key}) FROM {}", self.name);
        let ends = session.texts(&ends).await?;
        let end = |place: usize| ends.first()?.get(place)?.parse::<i128>().ok();
        Ok(match (end(0), end(1)) {
            (Some(first), Some(last)) => cut(first, last, count),
            _ => vec![(None, None)],
        })
    }

    /// Streams the rows of a slice to `each`, in the backup's text encoding.
    pub(super) async fn rows(
        &self,
        session: &mut Session,
        slice: Slice,
        mut each: impl FnMut(&[u8]) -> Result<(), OperationError>,
    ) -> Result<(), OperationError> {
        let mut conditions = Vec::new();
        if let Some(key) = &self.key {
            conditions.extend(slice.0.map(|from| format!("{key} >= {from}")));
            conditions.extend(slice.1.map(|until| format!("{key} < {until}")));
        }
        let mut sql = format!("SELECT {} FROM {}", self.selected, self.name);
        if !conditions.is_empty() {
            sql.push_str(&format!(" WHERE {}", conditions.join(" AND ")));
        }
        let mut line = Vec::new();
        session
            .each(&sql, |row| {
                line.clear();
                line.push(b'(');
                for (place, form) in self.forms.iter().enumerate() {
                    line.extend((place > 0).then_some(b','));
                    form.push(&mut line, bytes(row, place));
                }
                line.push(b')');
                each(&line)
            })
            .await
    }

    /// Computes the row count and checksum of a slice.
    pub(super) async fn content(
        &self,
        session: &mut Session,
        slice: Slice,
    ) -> Result<RowChecksum, OperationError> {
        let mut content = RowChecksum::default();
        self.rows(session, slice, |row| {
            content.add(row);
            Ok(())
        })
        .await?;
        Ok(content)
    }
}

/// Splits a range into up to `count` even slices. The outer ones are unbounded, to cover all keys.
fn cut(first: i128, last: i128, count: u64) -> Vec<Slice> {
    let width = (last - first) / i128::from(count.max(1)) + 1;
    let mut bounds = Vec::new();
    let mut bound = first + width;
    while bound <= last {
        bounds.push(Some(bound));
        bound += width;
    }
    let from = std::iter::once(None).chain(bounds.iter().copied());
    from.zip(bounds.iter().copied().chain([None])).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_key_is_in_one_slice() {
        for (first, last, count) in
            [(1, 100, 4), (-7, 3, 3), (5, 5, 9), (0, i128::from(u64::MAX), 4_096)]
        {
            let slices = cut(first, last, count);
            assert!(slices.len() as u64 <= count, "{slices:?}");
            assert_eq!((slices[0].0, slices[slices.len() - 1].1), (None, None));
            assert!(slices.windows(2).all(|two| two[0].1.is_some() && two[0].1 == two[1].0));
        }
        assert_eq!(cut(1, 100, 2), [(None, Some(51)), (Some(51), None)]);
    }
}
