//! Applies a staged write's row changes to the shards. Deletes go first, so that other rows can
//! reuse their keys. Rows are streamed from the compute node while the shards are written; at most
//! one statement per shard is buffered.

use super::{
    StagedApply,
    batch::{Batch, RowChangeKind},
    moved_keys::MovedKeys,
    time_zone,
};
use crate::execute::{
    Executor,
    compute::scratch::{ComputeConnection, takes_strictly},
    transaction::{old_values::ReplacedRows, write_set::WriteSetEntry},
    write::{WriteSteps, of_index},
};
use bytes::Bytes;
use shardline_backend::state::{Names, SessionState, SqlLiteral};
use shardline_error::{SqlError, failure::Failure};
use shardline_model::id::ShardId;
use shardline_results::stream::{next_row, skip_columns};
use shardline_router::{
    plan::{RowDelta, ShardStatement, Write},
    utf8_literal,
};
use shardline_wire::row::TextRow;
use std::collections::BTreeMap;

/// Approximate bytes of statements buffered before they are sent.
const BATCH_BYTES: usize = 256 * 1024;

/// An SQL mode that stores row values unchanged, whatever the session's mode.
const SQL_MODE: &str = "STRICT_ALL_TABLES,NO_AUTO_VALUE_ON_ZERO,ALLOW_INVALID_DATES";

type Batches = BTreeMap<ShardId, Batch>;

/// The state of a statement that writes in several steps.
pub(super) struct StepWriter<'a> {
    pub(super) note: &'a WriteSetEntry,
    pub(super) steps: &'a mut WriteSteps,
}

impl Executor {
    /// Applies all row changes to the shards. `affected` is the compute node's affected-row count.
    pub(super) async fn apply_row_deltas(
        &mut self,
        applying: &mut StagedApply<'_>,
        scratch: &mut ComputeConnection,
        affected: u64,
    ) -> Result<(), Failure> {
        let mut outcomes = applying.plan.outcomes.iter();
        let mut writing = self.writing_state(outcomes.all(|one| takes_strictly(&one.columns)))?;
        if time_zone::matters(applying.plan) {
            Box::pin(time_zone::check_writable(applying.plan, scratch)).await?;
            time_zone::adopt(&mut writing, self.state())?;
        }
        let own = std::mem::replace(self.state_mut(), writing);
        let applied = self.apply_steps(applying, scratch, affected).await;
        self.end_writing(own);
        applied
    }

    /// Switches to a state that stores values unchanged, and returns the previous state.
    pub(super) fn begin_writing(&mut self, strict: bool) -> Result<SessionState, Failure> {
        let writing = self.writing_state(strict)?;
        Ok(std::mem::replace(self.state_mut(), writing))
    }

    pub(super) fn end_writing(&mut self, own: SessionState) {
        *self.state_mut() = own;
    }

    /// Returns the session state, adjusted so that values are stored unchanged.
    fn writing_state(&self, strict: bool) -> Result<SessionState, Failure> {
        let mut state = self.state().clone();
        state.set_names(Names::utf8mb4());
        let text = |value: &str| SqlLiteral::text(value.as_bytes(), None);
        let mode = match strict {
            true => SQL_MODE,
            false => SQL_MODE.trim_start_matches("STRICT_ALL_TABLES,"),
        };
        let mut settings = vec![("sql_mode", text(mode)?), ("time_zone", text("+00:00")?)];
        if state.variable("sql_safe_updates").is_some() {
            settings.push(("sql_safe_updates", SqlLiteral::integer(0)));
        }
        for (name, value) in settings {
            state.set_variable(name, value)?;
        }
        Ok(state)
    }

    async fn apply_steps(
        &mut self,
        applying: &mut StagedApply<'_>,
        scratch: &mut ComputeConnection,
        affected: u64,
    ) -> Result<(), Failure> {
        let outcomes = &applying.plan.outcomes;
        let kinds = [RowChangeKind::Gone, RowChangeKind::Changed, RowChangeKind::New];
        let steps = kinds.into_iter().flat_map(|step| {
            outcomes.iter().filter_map(move |outcome| {
                let sql = match step {
                    RowChangeKind::Gone => &outcome.gone,
                    RowChangeKind::Changed => &outcome.changed,
                    RowChangeKind::New => &outcome.new,
                };
                Some(((step, outcome), sql.as_deref()?))
            })
        });
        let mut steps: Vec<_> = steps.collect();
        if self.moves_nontransactional_rows(outcomes).await {
            // No rollback would bring a deleted row back if its new key is a duplicate.
            steps.sort_by_key(|((step, outcome), _)| {
                outcome.index.is_none().then_some(*step == RowChangeKind::Gone)
            });
        }
        let (steps, queries): (Vec<_>, Vec<_>) = steps.into_iter().unzip();
        self.step(|_| "write the changed rows to the shards".into());
        self.observed.enter(shardline_stats::Phase::Shards);
        scratch.send_queries(&queries).await?;
        let mut added_or_deleted = 0;
        let mut moved = BTreeMap::new();
        for (step, outcome) in steps {
            let moved =
                moved.entry(outcome.id).or_insert_with(|| MovedKeys::new(outcome, &self.catalog()));
            let rows = self.apply(applying, scratch, (outcome, moved), step).await?;
            if step != RowChangeKind::Changed && outcome.index.is_none() {
                added_or_deleted += rows;
            }
        }
        // REPLACE also deletes a row when the new one has the same keys.
        match outcomes.first().filter(|target| target.replaces() && affected != added_or_deleted) {
            Some(target) => self.refuse_parent(target, "replace rows").await,
            None => Ok(()),
        }
    }

    async fn moves_nontransactional_rows(&self, outcomes: &[RowDelta]) -> bool {
        for outcome in outcomes.iter().filter(|outcome| outcome.moves && outcome.gone.is_some()) {
            let (catalog, table) = (self.catalog(), outcome.table.clone().into());
            if let Some(shard) = outcome.shards.first()
                && self.shared.distributed.is_nontransactional(&catalog, *shard, &table).await
            {
                return true;
            }
        }
        false
    }

    /// Applies the rows of the next query, and returns their count.
    async fn apply(
        &mut self,
        applying: &mut StagedApply<'_>,
        scratch: &mut ComputeConnection,
        (outcome, moved): (&RowDelta, &mut MovedKeys),
        step: RowChangeKind,
    ) -> Result<u64, Failure> {
        let opened = skip_columns(&mut scratch.connection).await;
        opened.map_err(|failure| scratch.failure(failure))?;
        let omits_old_values = outcome.recompute.is_some()
            && self.mode().is_mariadb()
            && !self.is_temporary(&outcome.table);
        let mut batches = Batches::new();
        let (mut bytes, mut rows) = (0, 0);
        loop {
            let row = next_row(&mut scratch.connection).await;
            let Some(row) = row.map_err(|failure| scratch.failure(failure))? else { break };
            // A single server would update this row; here it is deleted and reinserted.
            if rows == 0 && step == RowChangeKind::Gone && outcome.moves {
                self.refuse_parent(outcome, "change the key of rows").await?;
            }
            rows += 1;
            let replaces = moved.note(outcome, step, &row);
            if batches.values().any(|batch| batch.replaces != replaces) {
                self.write_batches(applying, outcome, step, &mut batches).await?;
            }
            let mut values = Vec::from_iter(TextRow::new(&row).skip(1).map_while(Result::ok));
            let generates_id = step == RowChangeKind::New
                && applying.placeholders.as_ref().is_some_and(|it| it.clear(outcome, &mut values));
            for shard in owners(outcome, &row)? {
                let batch = batches.entry(shard).or_default();
                batch.replaces = replaces;
                batch.generates_id |= generates_id;
                let before = batch.sql.len();
                batch.push(step, outcome, &mut values.iter().copied())?;
                batch.omits_old_values = omits_old_values;
                if replaces || (omits_old_values && step != RowChangeKind::New) {
                    batch.push_key(step, outcome, &values)?;
                }
                bytes += batch.sql.len() - before;
                let full = batch.is_full(step);
                if full || bytes >= BATCH_BYTES {
                    bytes = 0;
                    self.write_batches(applying, outcome, step, &mut batches).await?;
                }
            }
        }
        scratch.unread -= 1;
        self.write_batches(applying, outcome, step, &mut batches).await?;
        Ok(rows)
    }

    async fn write_batches(
        &mut self,
        applying: &mut StagedApply<'_>,
        outcome: &RowDelta,
        step: RowChangeKind,
        batches: &mut Batches,
    ) -> Result<(), Failure> {
        let mut writing = StepWriter { note: applying.note, steps: &mut applying.steps };
        let generated = self.ship_batches(&mut writing, outcome, step, batches).await?;
        applying.first_id = applying.first_id.or(generated);
        Ok(())
    }

    /// Fails if a foreign key references the table: the copies have no child rows to check.
    async fn refuse_parent(&mut self, outcome: &RowDelta, what: &str) -> Result<(), Failure> {
        let keys = "REFERENTIAL_CONSTRAINTS WHERE @@foreign_key_checks";
        if !self
            .is_listed(outcome, keys, ["UNIQUE_CONSTRAINT_SCHEMA", "REFERENCED_TABLE_NAME"])
            .await?
        {
            return Ok(());
        }
        Err(SqlError::not_supported(
            format!(
                "table '{}' is referenced by a foreign key, so a cross-shard statement cannot \
                 {what} in it",
                outcome.table.table
            ),
            "specify a shard key value, or use a DELETE followed by an INSERT",
        )
        .into())
    }

    /// Whether the `information_schema` rows list the table in the given schema and name columns.
    async fn is_listed(
        &mut self,
        outcome: &RowDelta,
        rows: &str,
        [database, name]: [&str; 2],
    ) -> Result<bool, Failure> {
        let sql = format!(
            "SELECT 1 FROM information_schema.{rows} AND {database} = {} AND {name} = {} LIMIT 1",
            utf8_literal(&outcome.table.database),
            utf8_literal(&outcome.table.table)
        );
        let Some(shard) = outcome.shards.first() else { return Ok(false) };
        Ok(!self.query_branch(*shard, sql.as_bytes()).await?.is_empty())
    }

    /// Writes the batches. Returns the first id that a server has generated for them.
    pub(super) async fn ship_batches(
        &mut self,
        writing: &mut StepWriter<'_>,
        outcome: &RowDelta,
        step: RowChangeKind,
        batches: &mut Batches,
    ) -> Result<Option<u64>, Failure> {
        let batches = std::mem::take(batches);
        if batches.is_empty() {
            return Ok(None);
        }
        let generates_id = batches.values().any(|batch| batch.generates_id);
        let mut expected = Vec::with_capacity(batches.len());
        let mut parts = Vec::with_capacity(batches.len());
        let mut removals: [Vec<ShardStatement>; 4] = Default::default();
        for (shard, batch) in batches {
            self.connections.written_mut().note(shard, writing.note)?;
            if batch.omits_old_values && !batch.keys.is_empty() {
                let keys = String::from_utf8(batch.keys.clone()).ok();
                self.connections.written_mut().add_replaced(
                    shard,
                    &ReplacedRows::new(outcome.table.clone(), keys, self.variables.state()),
                );
            }
            if batch.replaces {
                for (all, sql) in removals.iter_mut().zip(batch.remove_copies(outcome)) {
                    all.push(ShardStatement { shard, sql });
                }
            }
            expected.push(batch.rows);
            parts.push(ShardStatement { shard, sql: batch.finish(step, outcome) });
        }
        for statements in removals.into_iter().filter(|it| !it.is_empty()) {
            let write = Write::of_rows(statements);
            Box::pin(self.write_parts(&write, |shard| writing.steps.undone(shard))).await?;
            writing.steps.wrote(&write);
        }
        let write = Write::of_rows(parts);
        let done = self.write_parts(&write, |shard| writing.steps.undone(shard)).await;
        let done = done.map_err(|failure| match &outcome.index {
            Some(index) => of_index(failure, index),
            None => failure,
        })?;
        writing.steps.wrote(&write);
        let each = match step {
            RowChangeKind::Gone | RowChangeKind::New => 1,
            RowChangeKind::Changed => 2,
        };
        let is_each = |most: u64| {
            let least = if outcome.partial && step == RowChangeKind::Gone { 0 } else { each };
            let mut parts = done.iter().zip(&expected);
            parts.all(|(ok, rows)| (rows * least..=rows * most).contains(&ok.affected_rows))
        };
        // A system-versioned table may report one extra affected row per update.
        let versioned = "TABLES WHERE TABLE_TYPE = 'SYSTEM VERSIONED'";
        let as_expected = is_each(each)
            || step == RowChangeKind::Changed
                && is_each(each + 1)
                && self.is_listed(outcome, versioned, ["TABLE_SCHEMA", "TABLE_NAME"]).await?;
        match as_expected {
            true => Ok(done.first().filter(|_| generates_id).map(|ok| ok.last_insert_id)),
            false => Err(SqlError::internal(format!(
                "rows of table '{}' changed unexpectedly after they were locked",
                outcome.table.table
            ))
            .into()),
        }
    }
}

/// Returns the shards that a row must be written to.
fn owners(outcome: &RowDelta, row: &Bytes) -> Result<Vec<ShardId>, SqlError> {
    let number = TextRow::new(row).next().and_then(Result::ok).flatten();
    let number = number.and_then(|text| std::str::from_utf8(text).ok()?.parse::<i64>().ok());
    match number {
        Some(0) => Ok(outcome.shards.clone()),
        Some(number) if number > 0 => {
            let shard = u32::try_from(number).map(ShardId);
            let known = shard.ok().filter(|shard| outcome.shards.contains(shard));
            known.map(|shard| vec![shard]).ok_or_else(|| {
                SqlError::internal("a server mapped a row to a shard that does not store the table")
            })
        }
        Some(_) | None => Err(SqlError::no_owner(&outcome.table.table)),
    }
}
