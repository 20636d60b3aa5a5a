//! AUTO_INCREMENT values for staged writes, from the cluster's sequence or from the one server that
//! stores the table. The statement first runs once just to count the ids that it needs.

use super::time_zone;
use crate::{
    error::{SqlError, failure::Failure},
    execute::{
        Executor,
        compute::scratch::{ComputeConnection, unreadable},
        scatter::drain,
        single::SingleRun,
        transaction::branches::WatchFailure,
    },
};
use shardline_model::sql::quote_qualified;
use shardline_router::plan::{FilledIds, InsertId, RowDelta, StagedWrite};
use shardline_wire::relay::ResponseSummary;
use std::ops::Range;

/// Prefix of the row count in an OK packet's info string.
const RECORDS: &str = "Records: ";

/// Returns the outcome that has AUTO_INCREMENT ids, with those ids.
fn filled(plan: &StagedWrite) -> Option<(&RowDelta, &FilledIds)> {
    plan.outcomes.iter().find_map(|outcome| Some((outcome, outcome.ids.as_ref()?)))
}

impl Executor {
    /// Reserves ids for the new rows. Returns `None` if no ids are needed.
    pub(super) async fn reserve_ids(
        &mut self,
        scratch: &mut ComputeConnection,
        plan: &StagedWrite,
        run: &SingleRun<'_>,
    ) -> Result<Option<Range<u64>>, Failure> {
        let Some((outcome, ids)) = filled(plan).filter(|(_, ids)| ids.generates) else {
            return Ok(None);
        };
        if run.traits.assigns_variables {
            return Err(SqlError::not_supported(
                "a cross-shard statement cannot both generate AUTO_INCREMENT values and assign \
                 user variables",
                "SET the variables in a separate statement first",
            )
            .into());
        }
        let count = self.count_new(scratch, plan, ids, run).await?;
        if count == 0 {
            return Ok(None);
        }
        let count = count.saturating_mul(self.values.id_series.map_or(1, |(step, _)| step));
        let range = match &ids.next {
            None => self.shared.clone().sequences.take(outcome.id, count).await?,
            Some(next) => {
                let rows = self.query_branch(next.shard, &next.sql).await?;
                let first = number(rows.first().and_then(|row| row.first()));
                let first = first.ok_or_else(|| {
                    SqlError::internal("a server did not return the next AUTO_INCREMENT value")
                })?;
                first..first.saturating_add(count)
            }
        };
        let (database, table) = (&outcome.table.database, &outcome.table.table);
        let name = quote_qualified(database, table);
        scratch.defer(&format!("ALTER TABLE {name} AUTO_INCREMENT={}", range.start));
        scratch.reopen(&outcome.table);
        Ok(Some(range))
    }

    /// Returns how many ids the statement may use; 0 if it fails, because it will fail again.
    async fn count_new(
        &mut self,
        scratch: &mut ComputeConnection,
        plan: &StagedWrite,
        ids: &FilledIds,
        run: &SingleRun<'_>,
    ) -> Result<u64, Failure> {
        let state = self.staging_state()?;
        scratch.defer_transaction(&state, "READ ONLY")?;
        scratch.send_statement(&state, run.outgoing).await?;
        let tried = if run.traits.returns_rows {
            let drained = drain(&mut scratch.connection, false, usize::MAX).await;
            if drained.is_err() {
                return Err(scratch.failure(crate::error::failure::BackendFailure::Lost(
                    "the response was cut off".into(),
                )));
            }
            1
        } else {
            match self.read_next_ok_watched(&mut scratch.connection).await {
                Ok(Ok(ok)) => records(&ok.info),
                // The real run reports the same error.
                Ok(Err(_)) => 0,
                Err(WatchFailure::Backend(failure)) => return Err(scratch.failure(failure)),
                Err(WatchFailure::Client(lost)) => return Err(lost.into()),
            }
        };
        scratch.unread = 0;
        scratch.prepare_to_fill(&plan.compute, &self.state)?;
        time_zone::enter(plan, scratch, &self.state)?;
        let rows = scratch.query(&ids.count).await?.rows;
        let new = number(rows.first().and_then(|row| row.first())).ok_or_else(unreadable)?;
        let ended = scratch.connection.query_ok(b"ROLLBACK").await;
        // A warning means that the storage engine is nontransactional.
        if ended.map_err(|error| scratch.failure(error))?.warnings > 0 {
            ids.restore.iter().for_each(|sql| scratch.defer(sql));
        }
        Ok(new.max(tried))
    }

    /// Validates explicit ids, advances the cluster's sequence past them, and returns the insert
    /// id.
    pub(super) async fn check_ids(
        &mut self,
        scratch: &mut ComputeConnection,
        plan: &StagedWrite,
        range: Option<Range<u64>>,
        end: &ResponseSummary,
    ) -> Result<InsertId, Failure> {
        // Without generated ids, an insert id from the server comes from LAST_INSERT_ID(expr).
        let Some((outcome, ids)) = filled(plan) else { return Ok(InsertId::FromServer) };
        let range = range.unwrap_or(0..0);
        let sql = ids.given.replace("{first}", &range.start.to_string());
        let sql = sql.replace("{end}", &range.end.to_string());
        let rows = scratch.query(&sql).await?.rows;
        let row = rows.first();
        let given = row.and_then(|row| row.first()?.as_deref());
        let generated = number(row.and_then(|row| row.get(1))).ok_or_else(unreadable)?;
        if let Some(given) = given {
            if ids.only_generated {
                return Err(SqlError::explicit_id(&ids.column).into());
            }
            let high = std::str::from_utf8(given).ok().and_then(|text| text.parse::<u64>().ok());
            if let (Some(high), None) = (high, &ids.next) {
                self.shared.clone().sequences.advance(outcome.id, high).await?;
            }
        }
        Ok(match generated {
            0 if ids.generates => InsertId::Explicit {
                shown: end.last_insert_id,
                high: 0,
                table: outcome.id,
                is_set: false,
            },
            _ => InsertId::FromServer,
        })
    }
}

fn number(value: Option<&Option<bytes::Bytes>>) -> Option<u64> {
    std::str::from_utf8(value?.as_deref()?).ok()?.parse().ok()
}

/// Parses the row count from an info string, which servers omit for a single row.
fn records(info: &[u8]) -> u64 {
    let text = std::str::from_utf8(info).unwrap_or_default();
    let count = text.strip_prefix(RECORDS).and_then(|rest| rest.split(' ').next());
    count.and_then(|count| count.parse().ok()).unwrap_or(1)
}
