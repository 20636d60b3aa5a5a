//! Finds MySQL's JSON documents that have values of types which MariaDB's text lacks. The texts of both
//! sides are equal, so no comparison sees the loss.

use crate::{error::Result, job::Name, link::Link, objects::JSON_TYPES, tracker::Tracker};
use shardline_binlog::{Family, undo::Generated};
use shardline_codec::other_family::TYPED_JSON;
use shardline_model::{
    import::Side,
    sql::{json_types, quote_identifier},
};
use shardline_replicate::{
    chunk::{Chunker, KeyedTable},
    key::Key,
};
use std::time::Instant;

/// Rows scanned per query.
const CHUNK_ROWS: u64 = 5_000;
/// The digits of [`json_types`] for all but the integers.
const TYPED: &str = "[3-9]";

impl Link {
    /// Records such values as left out, so that a cutover does not lose them unasked.
    pub(super) async fn leave_out_json_types(
        &mut self,
        name: &Name,
        table: &KeyedTable,
        tracker: &mut Tracker,
    ) -> Result<()> {
        if self.target.side != Side::Cluster
            || self.origin.family() != Family::Mysql
            || self.target.family() != Family::Mariadb
        {
            return Ok(());
        }
        let columns = self.origin.schema(name).await?.columns.into_iter();
        for column in columns.filter(|it| it.data_type == "json") {
            if !self.has_typed_value(table, &column.name, tracker).await? {
                continue;
            }
            let quoted = quote_identifier(&column.name);
            let remedy = match column.generated {
                Generated::Virtual | Generated::Stored => {
                    "cast them to CHAR in the column's expression".to_owned()
                }
                _ => format!("SET {quoted} = CAST({quoted} AS CHAR)"),
            };
            let reason =
                format!("MariaDB lacks {TYPED_JSON}; use MySQL shards, or {remedy} on the source");
            tracker.job.leave_out(JSON_TYPES, format!("{name}.{}", column.name), reason);
        }
        Ok(())
    }

    async fn has_typed_value(
        &mut self,
        table: &KeyedTable,
        column: &str,
        tracker: &mut Tracker,
    ) -> Result<bool> {
        let types = json_types(&quote_identifier(column));
        let mut chunker = Chunker::new(table, Key::new());
        while let Some(range) = chunker.next(&mut self.origin, CHUNK_ROWS).await? {
            let (from, within, begun) = (&table.from, table.within(&range), Instant::now());
            let sql = format!(
                "SELECT 1 FROM {from} WHERE {within} AND {types} REGEXP _utf8mb4'{TYPED}' LIMIT 1"
            );
            if !self.origin.rows(&sql).await?.is_empty() {
                return Ok(true);
            }
            tracker.throttle.yield_to_clients(begun.elapsed()).await;
            self.catch_up(tracker).await?;
        }
        Ok(false)
    }
}
