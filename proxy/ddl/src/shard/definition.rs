//! Reads table definitions from a shard's `information_schema` after a schema change.

use crate::information_schema::TextRow;
use shardline_backend::TextResult;
use shardline_codec::ColumnCodec;
use shardline_model::{
    catalog::{Catalog, Column, Table},
    id::ShardId,
    sql::quote_qualified,
};
use shardline_txn_driver::control::{Control, ControlError};

/// Reads the values of a result as UTF-8.
pub fn texts(result: TextResult) -> Vec<TextRow> {
    let text = |value: bytes::Bytes| String::from_utf8_lossy(&value).into_owned();
    let row =
        |row: Vec<Option<bytes::Bytes>>| row.into_iter().map(|value| value.map(text)).collect();
    result.rows.into_iter().map(row).collect()
}

/// Returns the codec for the values of a column.
pub fn codec_of(column: &Column) -> ColumnCodec {
    let known =
        ColumnCodec::of_type(&column.column_type, column.collation.as_deref().unwrap_or(""));
    known.unwrap_or(ColumnCodec::Printed)
}

/// The query that fetches a shard's warnings.
pub const WARNINGS_SQL: &[u8] = b"SHOW WARNINGS";

/// Returns a table's SHOW CREATE TABLE output on a shard.
pub async fn show_create(
    control: &Control,
    shard: ShardId,
    table: &Table,
) -> Result<String, ControlError> {
    let sql = format!("SHOW CREATE TABLE {}", quote_qualified(&table.database, &table.name));
    let rows = texts(control.query(shard, &sql).await?);
    Ok(rows.into_iter().flatten().nth(1).flatten().unwrap_or_default())
}

/// Returns the shards that have every table, with their names.
pub fn asked_shards(catalog: &Catalog) -> Vec<(ShardId, String)> {
    let asked = catalog.shards.values().filter(|shard| !catalog.is_joining(shard.id));
    asked.map(|shard| (shard.id, shard.name.clone())).collect()
}
