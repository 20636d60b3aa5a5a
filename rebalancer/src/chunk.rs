//! Splits a table into primary key ranges. Only the server compares keys, so any
//! type and collation works.

use crate::{error::MoveError, session::Session, table::Table};

/// Target size of a chunk, in bytes.
const CHUNK_BYTES: f64 = (2 << 20) as f64;
/// Bounds on the number of rows that one chunk scans.
const ROWS: std::ops::RangeInclusive<f64> = 16.0..=100_000.0;

/// A primary key range, with an exclusive lower and an inclusive upper bound.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct KeyRange {
    /// Lower bound; empty for the start of the table.
    pub(crate) after: Vec<String>,
    /// Upper bound; `None` for the end of the table.
    pub(crate) until: Option<Vec<String>>,
}

/// Returns how many rows a chunk should scan if the fraction `share` of them moves.
pub(crate) fn rows_for(row_bytes: f64, share: f64) -> u64 {
    let rows = CHUNK_BYTES / row_bytes.max(16.0) / share.max(0.001);
    rows.clamp(*ROWS.start(), *ROWS.end()) as u64
}

/// Shrinks a chunk under client load, so that it occupies a server for only milliseconds.
pub(crate) fn shrink_for_throttling(rows: u64) -> u64 {
    (rows / 4).max(*ROWS.start() as u64)
}

/// Builds an indexable condition for the keys above or below `key`.
fn key_comparison_sql(names: &[String], key: &[String], sign: &str, last_sign: &str) -> String {
    let mut cases = Vec::with_capacity(names.len());
    for (place, (name, value)) in names.iter().zip(key).enumerate() {
        let mut parts: Vec<String> = names
            .iter()
            .zip(key)
            .take(place)
            .map(|(name, value)| format!("{name} = {value}"))
            .collect();
        let sign = if place + 1 == names.len() { last_sign } else { sign };
        parts.push(format!("{name} {sign} {value}"));
        cases.push(format!("({})", parts.join(" AND ")));
    }
    format!("({})", cases.join(" OR "))
}

impl KeyRange {
    fn conditions(&self, table: &Table) -> Vec<String> {
        let names = table.primary_names();
        let mut conditions = Vec::with_capacity(3);
        if !self.after.is_empty() {
            conditions.push(key_comparison_sql(&names, &self.after, ">", ">"));
        }
        if let Some(until) = &self.until {
            conditions.push(key_comparison_sql(&names, until, "<", "<="));
        }
        conditions
    }

    /// Returns a condition that matches the moving rows in this range.
    pub(crate) fn inside(&self, table: &Table) -> String {
        let mut conditions = self.conditions(table);
        conditions.push(table.inside.clone());
        conditions.join(" AND ")
    }

    /// Returns a query for the moving rows in this range.
    pub(crate) fn select(&self, table: &Table) -> String {
        format!(
            "SELECT {} FROM {} FORCE INDEX (PRIMARY) WHERE {} ORDER BY {}",
            table.select_list(),
            table.sql_name,
            self.inside(table),
            table.primary_names().join(", ")
        )
    }
}

/// Builds a query for the last key of the chunk that starts after `after`; it returns no row if the
/// rest fits in one chunk. With `only_inside`, only moving rows count toward `rows`.
pub(crate) fn boundary_sql(
    table: &Table,
    after: &[String],
    rows: u64,
    only_inside: bool,
) -> String {
    let range = KeyRange { after: after.to_vec(), until: None };
    let conditions = if only_inside { vec![range.inside(table)] } else { range.conditions(table) };
    let condition = if conditions.is_empty() {
        String::new()
    } else {
        format!(" WHERE {}", conditions.join(" AND "))
    };
    format!(
        "SELECT {} FROM {} FORCE INDEX (PRIMARY){condition} ORDER BY {} LIMIT 1 OFFSET {}",
        table.primary_list(),
        table.sql_name,
        table.primary_names().join(", "),
        rows.saturating_sub(1)
    )
}

/// Runs a [`boundary_sql`] query, and returns the key that it finds as literals.
pub(crate) async fn boundary(
    session: &mut Session,
    table: &Table,
    sql: &str,
) -> Result<Option<Vec<String>>, MoveError> {
    let rows = session.one("finding a chunk boundary", sql).await?.rows;
    let Some(row) = rows.first() else { return Ok(None) };
    Ok(Some(table.key_literals(&row.iter().map(Option::as_deref).collect::<Vec<_>>())))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::table::tests::table;

    #[test]
    fn keys_of_several_columns_are_compared_part_by_part() {
        let table = table(&[&["k", "id"]]);
        let range = KeyRange {
            after: vec!["1".into(), "2".into()],
            until: Some(vec!["3".into(), "4".into()]),
        };
        let conditions = range.conditions(&table);
        assert_eq!(conditions[0], "((`k` > 1) OR (`k` = 1 AND `id` > 2))");
        assert_eq!(conditions[1], "((`k` < 3) OR (`k` = 3 AND `id` <= 4))");
        let sql = boundary_sql(&table, &[], 10, false);
        assert_eq!(
            sql,
            "SELECT `k`, `id` FROM `d`.`t` FORCE INDEX (PRIMARY) ORDER BY `k`, `id` LIMIT 1 OFFSET 9"
        );
        let inside = format!(" AND {} ORDER BY", table.inside);
        assert!(boundary_sql(&table, &range.after, 10, true).contains(&inside));
    }

    #[test]
    fn chunks_are_neither_tiny_nor_huge() {
        assert_eq!(rows_for(1e9, 1.0), 16);
        assert_eq!(rows_for(1.0, 0.0001), 100_000);
        assert_eq!(rows_for(2048.0, 0.5), 2048);
    }
}
