//! Row estimates from the servers. They only tune how rows are fetched, and never affect a result.

use crate::execute::Executor;
use shardline_backend::TextLimits;
use shardline_error::failure::Failure;
use shardline_meta_client::memo::SchemaVersion;
use shardline_model::id::ShardId;
use shardline_router::{
    compute::fetch_order::{FetchOrder, MANY_ROWS},
    plan::{Compute, FullCopyLocation},
};

/// Maximum length of a query whose estimate is cached, in bytes.
const CACHED_SQL_BYTES_MAX: usize = 4_096;

impl Executor {
    /// Gets each scan's row estimate from a server that stores some of its rows, preferably `near`.
    pub(super) async fn estimate_scans(
        &mut self,
        plan: &Compute,
        order: &mut FetchOrder<'_>,
        near: ShardId,
    ) -> Result<(), Failure> {
        self.step(|_| "estimate rows".into());
        let version = SchemaVersion::of(&self.catalog());
        for (place, part) in order.queries() {
            let mut rows = self.shared.memos.estimates.get(version, &part.sql);
            if rows.is_none() {
                let is_near = order.scan(place).parts.iter().any(|part| part.shard == near)
                    || plan.fetches[place.0].whole == FullCopyLocation::Everywhere;
                let shard = if is_near { near } else { part.shard };
                rows = match self.estimate_on(shard, &part.sql).await {
                    // A lost compute node is replaced when it is used.
                    Err(Failure::Sql(error))
                        if error.is_unreachable_shard()
                            && self.catalog().is_compute_node(shard) =>
                    {
                        None
                    }
                    rows => rows?,
                };
                // An outdated low estimate could get a large table copied; a high one is harmless.
                let is_cached =
                    |rows: &f64| *rows >= MANY_ROWS && part.sql.len() <= CACHED_SQL_BYTES_MAX;
                if let Some(rows) = rows.filter(is_cached) {
                    self.shared.memos.estimates.put(version, part.sql.clone(), rows);
                }
            }
            rows.into_iter().for_each(|rows| order.estimate(place, rows));
        }
        Ok(())
    }

    /// Returns EXPLAIN's row estimate for a single-table query; `None` if the server gives none.
    pub(crate) async fn estimate_on(
        &mut self,
        shard: ShardId,
        query: &[u8],
    ) -> Result<Option<f64>, Failure> {
        let (state, sql) = (self.state_without_transaction(), [b"EXPLAIN ", query].concat());
        let mut connection = self.connection_outside_transaction(shard).await?;
        let Ok(answer) = connection.query_under(&state, &sql, TextLimits::default()).await else {
            return Ok(None);
        };
        let rows = answer.columns.iter().position(|column| column.name.as_ref() == b"rows");
        let text = answer.rows.first().zip(rows).and_then(|(row, at)| row.get(at)?.as_ref());
        // The estimate is NULL when the optimizer knows that no rows match.
        Ok(text.and_then(|text| std::str::from_utf8(text).ok()?.parse().ok()).or(Some(0.0)))
    }
}
