//! Runs the steps of a write for several rows at once, where its plan allows that. A batch that fails is
//! undone, and its rows then run one at a time. That gives a server's error, and what IGNORE keeps.

use crate::{
    Host, Outcome, Run, Value,
    change::batch_update_sql,
    row::{Row, TableInfo},
    sql::Expression,
};
use shardline_model::{details::RowEvent, er};
use shardline_router::{
    write_plan::{Reach, Step, TableChange, TriggerStep},
    write_statement::Sql,
};
use std::borrow::Cow;

/// The errors that a repetition would only get again after the same wait: `ER_LOCK_WAIT_TIMEOUT`, and
/// the time limits of MariaDB and MySQL.
const TIMEOUTS: [u16; 3] = [er::LOCK_WAIT_TIMEOUT, er::STATEMENT_TIMEOUT, er::QUERY_TIMEOUT];

/// How a batch's rows are written.
pub(crate) enum Write<'w> {
    Insert {
        /// The statement for all rows.
        sql: Sql,
        /// The AUTO_INCREMENT column, if all rows get generated values.
        generated_id: Option<usize>,
    },
    Update {
        /// The table's alias in the assignments.
        alias: Option<&'w str>,
        /// Those of each row.
        assignments: &'w [Cow<'w, [(usize, Expression)]>],
    },
    Delete,
}

/// Rows on their way through the steps of a change.
pub(crate) struct Batch<'b> {
    pub(crate) write: Write<'b>,
    /// The locked rows; none for an insert.
    pub(crate) old: &'b [Row],
    /// The stored rows, once they are written. Before that, the known values of those to insert.
    pub(crate) new: Vec<Row>,
}

impl<'r, H: Host> Run<'r, H> {
    /// Returns the plan's change for these rows, if they may pass it together.
    pub(crate) async fn batched_change(
        &mut self,
        info: &TableInfo,
        event: RowEvent,
        rows: usize,
    ) -> Option<&'r TableChange> {
        let change =
            self.plan.batched().filter(|it| it.table.id == info.table.id && it.event == event)?;
        if rows < 2 || self.settings.calls_functions {
            return None;
        }
        for table in change.triggers().flat_map(|it| &it.tables).chain([&change.table]) {
            if !self.host.can_roll_back(table).await {
                return None;
            }
        }
        Some(change)
    }

    /// Returns `None`, having changed nothing, if the rows must run one at a time.
    pub(crate) async fn run_batch(
        &mut self,
        info: &TableInfo,
        change: &TableChange,
        batch: Batch<'_>,
    ) -> Result<Option<Outcome>, H::Failure> {
        self.host.savepoint()?;
        let outcome = match Box::pin(self.run_steps(info, change, batch)).await {
            Err(failure)
                if H::error_of(&failure).is_none_or(|it| TIMEOUTS.contains(&it.number)) =>
            {
                return Err(failure);
            }
            done => done.ok().flatten(),
        };
        self.host.end_savepoint(outcome.is_none()).await?;
        Ok(outcome)
    }

    async fn run_steps(
        &mut self,
        info: &TableInfo,
        change: &TableChange,
        mut batch: Batch<'_>,
    ) -> Result<Option<Outcome>, H::Failure> {
        let mut outcome = None;
        for step in &change.steps {
            match step {
                // The caller has locked the rows. Their statement evaluates them, and maintains the indexes.
                Step::LockRows | Step::Evaluate | Step::MaintainIndexes(_) => {}
                Step::FireTrigger(trigger) => {
                    if !self.fire_for_batch(info, trigger, &batch).await? {
                        return Ok(None);
                    }
                }
                Step::Apply => {
                    outcome = self.apply(info, change, &mut batch).await?;
                    if outcome.is_none() {
                        return Ok(None);
                    }
                }
                Step::Cascade(_) => {
                    self.updating = vec![None];
                    self.after_delete(info, &Vec::from_iter(batch.old)).await?;
                }
                Step::CheckParents(_) => {
                    self.check_parents(info, &Vec::from_iter(&batch.new), batch.old).await?;
                }
            }
        }
        Ok(outcome)
    }

    /// Writes the rows, and reads them back if a later step needs them.
    async fn apply(
        &mut self,
        info: &TableInfo,
        change: &TableChange,
        batch: &mut Batch<'_>,
    ) -> Result<Option<Outcome>, H::Failure> {
        let has_triggers = change.triggers().next().is_some();
        match &batch.write {
            Write::Insert { sql, generated_id } => {
                let outcome = self.host.write(sql).await?;
                if outcome.affected != batch.new.len() as u64 {
                    return Ok(None);
                }
                if generated_id.is_none() {
                    self.check_ids(info, &Vec::from_iter(&batch.new), &[]).await?;
                }
                let step = self.host.id_step();
                for (row, number) in batch.new.iter_mut().zip(0..) {
                    if let Some(at) = generated_id {
                        row[*at] =
                            Some(Value::Number((outcome.insert_id + number * step).to_string()));
                    }
                    if has_triggers {
                        self.convert(info, row, &info.locator).await?;
                    }
                }
                if has_triggers {
                    batch.new = self.reread_all(info, &batch.new).await?;
                }
                Ok(Some(outcome))
            }
            Write::Update { alias, assignments } => {
                let (mut total, mut rest) = (Outcome::default(), batch.old);
                for equal in assignments.chunk_by(|one, other| one == other) {
                    let rows;
                    (rows, rest) = rest.split_at(equal.len());
                    let sql = batch_update_sql(info, *alias, &equal[0], rows);
                    total.add_update(&self.host.write(&sql).await?);
                }

                let (matched, changed) = total.counts.unwrap_or_default();
                // A trigger may see the current time in a row that keeps its stored one.
                let has_other_times = changed < matched
                    && !self
                        .update_times(info, *alias, &batch.old[0], &mut assignments[0].to_vec())
                        .await?
                        .is_empty();
                if matched != batch.old.len() as u64 || has_other_times {
                    return Ok(None);
                }
                if has_triggers || change.parent_checks().next().is_some() {
                    batch.new = self.reread_all(info, batch.old).await?;
                }
                Ok(Some(total))
            }
            Write::Delete => {
                let affected = self.delete_locked(info, &Vec::from_iter(batch.old)).await?;
                Ok(Some(Outcome { affected, ..Outcome::default() }))
            }
        }
    }

    /// Returns false if the rows that the trigger has appended may differ from those of single firings.
    async fn fire_for_batch(
        &mut self,
        info: &TableInfo,
        step: &TriggerStep,
        batch: &Batch<'_>,
    ) -> Result<bool, H::Failure> {
        let (trigger, program) = info.trigger_at(step.position);
        let mut firings = Vec::new();
        for at in 0..batch.old.len().max(batch.new.len()) {
            let old = batch.old.get(at).map_or(&[][..], |it| it);
            let new = batch.new.get(at).map_or(&[][..], |it| it);
            firings.push(self.arguments(info, trigger, program, old, new));
        }
        if step.reach == Reach::Appends {
            return self.host.fire_appending(&info.table, trigger, program, firings).await;
        }
        for arguments in firings {
            self.host.fire(&info.table, trigger, program, arguments).await?;
        }
        Ok(true)
    }
}
