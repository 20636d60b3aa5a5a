//! SHOW TABLE STATUS for the cluster: queries every shard and combines statistics by table kind.

use super::show_schema::is_of_index;
use crate::{execute::Position, session::Session};
use shardline_accounts::visibility::sees_table;
use shardline_backend::TextResult;
use shardline_error::failure::Failure;
use shardline_model::{
    catalog::{Catalog, TableKind},
    id::ShardId,
};
use shardline_results::answer::{Protocol, Table};
use std::collections::BTreeMap;

/// Columns that are summed over the shards that hold the table's rows.
const SUMS: [&str; 4] = ["Rows", "Data_length", "Index_length", "Data_free"];
/// Columns for which the maximum over the shards is reported.
const LARGEST: [&str; 2] = ["Auto_increment", "Update_time"];

type Row = Vec<Option<Vec<u8>>>;

/// Sends the client's statement to all shards and responds with the merged result.
pub(super) async fn show_table_status(
    session: &mut Session,
    sql: &[u8],
    database: Option<&str>,
    protocol: Protocol,
    position: Position,
) -> Result<(), Failure> {
    let catalog = session.exec.catalog();
    let (rights, exec) = (session.privileges(&catalog), &mut session.exec);
    let database = database.or(exec.state().database()).unwrap_or_default().to_owned();
    let mut merged = MergedTableStatus::default();
    for shard in counted_shards(&catalog) {
        let result = exec.query_shard_bytes(shard, sql).await?;
        merged.add(result, &|name| counts(&catalog, &database, name, shard));
    }
    let mut table = merged.table();
    table.rows.retain(|row| {
        let name = String::from_utf8_lossy(row[0].as_deref().unwrap_or_default());
        sees_table(&rights, &database, &name)
    });
    exec.answer_table(&table, protocol, position)
}

/// The shards that may own rows.
pub(super) fn counted_shards(catalog: &Catalog) -> impl Iterator<Item = ShardId> + Send {
    catalog
        .shards
        .keys()
        .copied()
        .filter(|it| !catalog.is_joining(*it) && !catalog.is_compute_node(*it))
}

/// Whether this shard's rows count toward a table's totals. A broadcast table counts once.
pub(super) fn counts(catalog: &Catalog, database: &str, name: &str, shard: ShardId) -> bool {
    match catalog.table(database, name).map(|table| &table.kind) {
        Some(TableKind::Sharded(_)) => true,
        Some(TableKind::Single { shard: home }) => *home == shard,
        Some(TableKind::Broadcast) | None => counted_shards(catalog).next() == Some(shard),
    }
}

/// The merged rows so far, by table name.
#[derive(Default)]
pub(super) struct MergedTableStatus {
    columns: Vec<shardline_wire::column::ColumnDefinition>,
    rows: BTreeMap<Vec<u8>, (Row, bool)>,
}

impl MergedTableStatus {
    pub(crate) fn add(&mut self, result: TextResult, counts: &dyn Fn(&str) -> bool) {
        if self.columns.is_empty() {
            self.columns = result.columns;
        }
        for row in result.rows {
            let row: Row = row.into_iter().map(|value| value.map(|value| value.to_vec())).collect();
            let Some(name) = row.first().cloned().flatten() else { continue };
            if is_of_index(&row) {
                continue;
            }
            let counted = counts(&String::from_utf8_lossy(&name));
            match self.rows.get_mut(&name) {
                None => {
                    self.rows.insert(name, (row, counted));
                }
                Some((kept, kept_counts)) => match (*kept_counts, counted) {
                    (true, true) => join(&self.columns, kept, &row),
                    (false, true) => (*kept, *kept_counts) = (row, true),
                    (true | false, false) => {}
                },
            }
        }
    }

    pub(crate) fn table(self) -> Table {
        let rows = self.rows.into_values().map(|(row, _)| row).collect();
        Table { columns: self.columns, rows }
    }
}

fn join(columns: &[shardline_wire::column::ColumnDefinition], kept: &mut Row, other: &Row) {
    let number = |value: Option<&Option<Vec<u8>>>| -> Option<u64> {
        std::str::from_utf8(value?.as_deref()?).ok()?.parse().ok()
    };
    let place = |name: &str| columns.iter().position(|column| column.name[..] == *name.as_bytes());
    for index in SUMS.iter().filter_map(|name| place(name)) {
        let sum = [number(kept.get(index)), number(other.get(index))];
        if let (Some(value), true) = (kept.get_mut(index), sum.iter().any(Option::is_some)) {
            let sum = sum.into_iter().flatten().fold(0, u64::saturating_add);
            *value = Some(sum.to_string().into_bytes());
        }
    }
    for index in LARGEST.iter().filter_map(|name| place(name)) {
        let (one, two) = (number(kept.get(index)), number(other.get(index)));
        let larger = match (one, two) {
            (Some(one), Some(two)) => two > one,
            // Timestamps in one format compare correctly as strings.
            _ => other.get(index) > kept.get(index),
        };
        if let (Some(value), Some(other), true) = (kept.get_mut(index), other.get(index), larger) {
            value.clone_from(other);
        }
    }
    let figures = (place("Avg_row_length"), place("Rows"), place("Data_length"));
    if let (Some(average), Some(rows), Some(bytes)) = figures {
        let rows = number(kept.get(rows)).unwrap_or(0);
        let bytes = number(kept.get(bytes)).unwrap_or(0);
        if let (Some(value), Some(length)) = (kept.get_mut(average), bytes.checked_div(rows)) {
            *value = Some(length.to_string().into_bytes());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn figures_are_added_where_rows_are() {
        let columns = ["Name", "Rows", "Avg_row_length", "Data_length", "Auto_increment"];
        let columns = Table::of_text(&columns).columns;
        let result = |rows: &[[&str; 5]]| TextResult {
            columns: columns.clone(),
            rows: rows
                .iter()
                .map(|row| {
                    row.iter().map(|one| Some(bytes::Bytes::from(one.to_string()))).collect()
                })
                .collect(),
        };
        let mut merged = MergedTableStatus::default();
        merged.add(result(&[["a", "2", "8", "16", "9"], ["b", "1", "8", "8", "2"]]), &|_| true);
        merged.add(result(&[["a", "6", "8", "48", "12"], ["b", "5", "8", "40", "3"]]), &|name| {
            name == "a"
        });
        let rows = merged.table().rows;
        let text = |row: &Row| {
            let texts = row.iter().map(|one| String::from_utf8_lossy(one.as_ref().unwrap()).into());
            texts.collect::<Vec<String>>().join(" ")
        };
        assert_eq!(text(&rows[0]), "a 8 8 64 12");
        assert_eq!(text(&rows[1]), "b 1 8 8 2");
    }
}
