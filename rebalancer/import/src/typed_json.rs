//! Finds MySQL's JSON documents that have values of types which MariaDB's text lacks. The texts of both
//! sides are equal, so no comparison sees the loss.

use crate::{
    error::Result,
    job::{Job, Name},
    link::Link,
    objects::JSON_TYPES,
    shape::Shape,
    tracker::Tracker,
};
use shardline_binlog::{Family, Row, Value, json::Json, undo::Generated};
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
    /// Whether documents become text.
    pub(crate) fn loses_json_types(&self) -> bool {
        self.target.side == Side::Cluster
            && self.origin.family() == Family::Mysql
            && self.target.family() == Family::Mariadb
    }

    /// Scans a table's JSON columns.
    pub(crate) async fn find_json_types(
        &mut self,
        name: &Name,
        table: &KeyedTable,
        tracker: &mut Tracker,
    ) -> Result<()> {
        if !self.loses_json_types() {
            return Ok(());
        }
        let columns = self.origin.schema(name).await?.columns.into_iter();
        for column in columns.filter(|it| it.data_type == "json") {
            if self.has_typed_value(table, &column.name, tracker).await? {
                let is_generated =
                    matches!(column.generated, Generated::Virtual | Generated::Stored);
                self.leave_out_json_types(name, &column.name, is_generated, &mut tracker.job);
            }
        }
        Ok(())
    }

    /// Looks at a row that the origin has logged. A new finding is saved before the row is applied.
    pub(crate) async fn find_logged_json_types(
        &mut self,
        shape: &Shape,
        image: &Row,
        tracker: &mut Tracker,
    ) -> Result<()> {
        let known = self.follower.typed_json.len();
        for (value, (column, is_generated)) in image.iter().zip(&shape.image_columns) {
            if let Some(Value::Json(document)) = value
                && Json::decode(document).is_ok_and(|it| it.has_sql_types())
            {
                self.leave_out_json_types(&shape.name, column, *is_generated, &mut tracker.job);
            }
        }
        if self.follower.typed_json.len() > known {
            tracker.save().await?;
        }
        Ok(())
    }

    /// Makes a verification due if one of these tables has a JSON column. They are about to be copied
    /// again, and the binlog will not show their rows.
    pub(crate) async fn suspect_json_types(
        &mut self,
        tables: &[Name],
        tracker: &mut Tracker,
    ) -> Result<()> {
        if !self.loses_json_types() {
            return Ok(());
        }
        for name in tables {
            let schema = self.origin.visible_schema(name).await?;
            let mut columns = schema.iter().flat_map(|it| &it.columns);
            tracker.job.checkpoint.is_suspect |= columns.any(|it| it.data_type == "json");
        }
        Ok(())
    }

    /// Records a column's types as left out, so that a cutover does not lose them unasked.
    fn leave_out_json_types(
        &mut self,
        table: &Name,
        column: &str,
        is_generated: bool,
        job: &mut Job,
    ) {
        let name = format!("{table}.{column}");
        if !self.follower.typed_json.insert(name.clone()) {
            return;
        }
        let remedy = if is_generated {
            "cast them to CHAR in the column's expression"
        } else {
            // MySQL skips an update of a decimal to an equal double.
            "in one transaction, SET col = CONCAT('[', col, ']') and then SET col = col->'$[0]'"
        };
        let reason =
            format!("MariaDB lacks {TYPED_JSON}; use MySQL shards, or on the source, {remedy}");
        job.leave_out(JSON_TYPES, name, reason);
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
