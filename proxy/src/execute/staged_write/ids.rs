//! AUTO_INCREMENT values for staged writes. Unless the table's server generates them when it stores
//! the rows, the statement first runs once just to count the ids that it needs.

use super::time_zone;
use crate::execute::{
    Executor,
    compute::scratch::{ComputeConnection, unreadable},
    read_back::read_insert_id,
    scatter::drain,
    single::SingleRun,
    transaction::branches::WatchFailure,
};
use shardline_base::chain;
use shardline_ddl::shard::definition::show_create;
use shardline_error::{SqlError, failure::Failure};
use shardline_model::{
    id::{ShardId, TableId},
    sql::quote_qualified,
};
use shardline_router::plan::{FilledIds, IdSource, InsertId, RowDelta, StagedWrite};
use shardline_syntax::ddl::ShownTable;
use shardline_wire::relay::ResponseSummary;
use std::ops::Range;

/// Prefix of the row count in an OK packet's info string.
const RECORDS: &str = "Records: ";

/// Returns the outcome that has AUTO_INCREMENT ids, with those ids.
fn filled(plan: &StagedWrite) -> Option<(&RowDelta, &FilledIds)> {
    plan.outcomes.iter().find_map(|outcome| Some((outcome, outcome.ids.as_ref()?)))
}

/// The ids of a statement's new rows that the table's server must generate.
pub(super) struct Placeholders {
    table: TableId,
    /// The index of the AUTO_INCREMENT column among the written ones.
    column: usize,
    first: u64,
}

impl Placeholders {
    /// `reserved` is the result of [`Executor::reserve_ids`].
    pub(super) fn of(plan: &StagedWrite, reserved: Option<&Range<u64>>) -> Option<Self> {
        let (outcome, ids) =
            filled(plan).filter(|(_, ids)| matches!(ids.source, IdSource::Server { .. }))?;
        let column = outcome.columns.iter().position(|it| it.name == ids.column)?;
        Some(Self { table: outcome.id, column, first: reserved?.start })
    }

    /// Replaces the placeholder among a new row's values by NULL. Returns whether it had one.
    pub(super) fn clear(&self, outcome: &RowDelta, values: &mut [Option<&[u8]>]) -> bool {
        let is_placeholder = |id: &mut &[u8]| parse(id).is_some_and(|id| id >= self.first);
        let id = values.get_mut(self.column).filter(|_| outcome.id == self.table);
        id.and_then(|id| id.take_if(is_placeholder)).is_some()
    }
}

/// What a trial run of the statement did.
struct Trial {
    /// How many ids it may use; 0 if it failed, because it will fail again.
    rows: u64,
    has_generated: bool,
}

impl Executor {
    /// Reserves ids, or placeholders, for the new rows. Returns `None` if no ids are needed.
    pub(super) async fn reserve_ids(
        &mut self,
        scratch: &mut ComputeConnection,
        plan: &StagedWrite,
        run: &SingleRun<'_>,
    ) -> Result<Option<Range<u64>>, Failure> {
        let Some((outcome, ids)) = filled(plan).filter(|(_, ids)| ids.generates) else {
            return Ok(None);
        };
        let range = match &ids.source {
            IdSource::Server { first } => {
                let rows = scratch.query(first).await?.rows;
                number(rows.first().and_then(|row| row.first())).ok_or_else(unreadable)?..u64::MAX
            }
            IdSource::Sequence => {
                let count = self.count_new(scratch, plan, ids, run).await?.rows;
                if count == 0 {
                    return Ok(None);
                }
                self.shared.clone().sequences.take(outcome.id, self.span(count)).await?
            }
            IdSource::SequenceAboveCounter(shard) => {
                let trial = self.count_new(scratch, plan, ids, run).await?;
                if !trial.has_generated {
                    return Ok(None);
                }
                let counter = self.read_counter(*shard, outcome.id).await?;
                self.shared
                    .clone()
                    .sequences
                    .take_from(outcome.id, counter, self.span(trial.rows))
                    .await?
            }
            IdSource::Unreserved { next } => {
                let trial = self.count_new(scratch, plan, ids, run).await?;
                if !trial.has_generated {
                    return Ok(None);
                }
                if !self.is_temporary(&outcome.table) {
                    return Err(SqlError::unreserved_ids(&ids.column).into());
                }
                let rows = self.query_branch(next.shard, &next.sql).await?;
                let first = number(rows.first().and_then(|row| row.first()));
                let first = first.ok_or_else(|| {
                    SqlError::internal("a server did not return the next AUTO_INCREMENT value")
                })?;
                first..first.saturating_add(self.span(trial.rows))
            }
        };
        let (database, table) = (&outcome.table.database, &outcome.table.table);
        let name = quote_qualified(database, table);
        scratch.defer(&format!("ALTER TABLE {name} AUTO_INCREMENT={}", range.start));
        Ok(Some(range))
    }

    /// Returns the next id of a single table's server. MySQL caches the one in `information_schema`.
    async fn read_counter(&self, shard: ShardId, table: TableId) -> Result<u64, SqlError> {
        let table = self.catalog().table_by_id(table).cloned();
        let table = table.ok_or_else(SqlError::table_definition_changed)?;
        let shown = show_create(&self.shared.distributed.control, shard, &table).await;
        let shown = shown
            .map_err(|it| SqlError::shard_unreachable(&self.shard_name(shard), &chain(&it)))?;
        Ok(ShownTable::parse(&shown).next_id().unwrap_or(1))
    }

    /// The length of a range that has `count` ids of the session's series.
    fn span(&self, count: u64) -> u64 {
        count.saturating_mul(self.values().id_series.map_or(1, |(step, _)| step))
    }

    /// Runs the statement, and rolls it back.
    async fn count_new(
        &mut self,
        scratch: &mut ComputeConnection,
        plan: &StagedWrite,
        ids: &FilledIds,
        run: &SingleRun<'_>,
    ) -> Result<Trial, Failure> {
        if run.traits.assigns_variables {
            return Err(SqlError::not_supported(
                "a cross-shard statement cannot both generate AUTO_INCREMENT values and assign \
                 user variables",
                "SET the variables in a separate statement first",
            )
            .into());
        }
        let state = self.staging_state()?;
        scratch.reopen_targets(plan);
        scratch.defer_transaction(&state, "READ ONLY")?;
        let may_be_explicit = ids.source != IdSource::Sequence;
        if may_be_explicit {
            scratch.defer("DO LAST_INSERT_ID(0)");
        }
        scratch.send_statement(&state, run.outgoing).await?;
        let tried = if run.traits.returns_rows {
            let drained = drain(&mut scratch.connection, false, usize::MAX).await;
            if drained.is_err() {
                return Err(scratch.failure(shardline_error::failure::BackendFailure::Lost(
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
        let has_generated = !may_be_explicit
            || read_insert_id(&mut scratch.connection).await.map_err(|it| scratch.failure(it))?
                != Some(0);
        scratch.prepare_to_fill(&plan.compute, self.state())?;
        time_zone::enter(plan, scratch, self.state())?;
        let rows = scratch.query(&ids.count).await?.rows;
        let new = number(rows.first().and_then(|row| row.first())).ok_or_else(unreadable)?;
        let ended = scratch.connection.query_ok(b"ROLLBACK").await;
        // A warning means that the storage engine is nontransactional. In a temporary table, MariaDB's
        // rollback also loses a row that was deleted and inserted again, as by REPLACE.
        let may_delete = filled(plan).is_some_and(|(outcome, _)| outcome.gone.is_some());
        if ended.map_err(|error| scratch.failure(error))?.warnings > 0 || may_delete {
            ids.restore.iter().for_each(|sql| scratch.defer(sql));
        }
        Ok(Trial { rows: new.max(tried), has_generated })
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
            if let (Some(high), IdSource::Sequence) = (high, &ids.source) {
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
    parse(value?.as_deref()?)
}

fn parse(digits: &[u8]) -> Option<u64> {
    std::str::from_utf8(digits).ok()?.parse().ok()
}

/// Parses the row count from an info string, which servers omit for a single row.
fn records(info: &[u8]) -> u64 {
    let text = std::str::from_utf8(info).unwrap_or_default();
    let count = text.strip_prefix(RECORDS).and_then(|rest| rest.split(' ').next());
    count.and_then(|count| count.parse().ok()).unwrap_or(1)
}
