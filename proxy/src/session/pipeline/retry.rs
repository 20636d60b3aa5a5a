//! Retries autocommit statements that were fully rolled back after a conflict with another
//! transaction. A single server would have made them wait instead. Also restarts statements on
//! request, and limits nesting.

use super::planned::{AnnotatedPlan, PlannedStatement};
use crate::{execute::statement::Statement, session::Session};
use shardline_error::failure::Failure;
use shardline_model::er;
use shardline_results::held::last_error;
use shardline_router::{
    STACK_BYTES,
    plan::{Plan, Single, StatementTraits},
};
use shardline_wire::connection::Overflow;
use std::{
    hash::{BuildHasher, RandomState},
    pin::{Pin, pin},
    time::{Duration, Instant},
};

/// Maximum retries of a statement.
const RETRIES_MAX: u32 = 20;
/// No retry starts after this much time.
const RETRY_WINDOW: Duration = Duration::from_secs(10);
/// Maximum pause before the first retry. It is randomized to separate conflicting statements.
const PAUSE_MS_MAX: u64 = 10;
/// A write that returns more bytes than this is not retried.
const RETURNED_BYTES_MAX: usize = 1 << 20;

impl PlannedStatement {
    /// Whether the session gets new values of user variables even if the statement's commit fails.
    fn assigns_before_commit(&self) -> bool {
        match self.plan.as_ref().map(|noted| &noted.plan) {
            Ok(Plan::StagedWrite(write)) => write.compute.statement.traits.assigns_variables,
            Ok(Plan::Steps(_)) | Err(_) => true,
            Ok(_) => false,
        }
    }

    /// Whether the statement returns rows before it has written them.
    fn returns_early(&self) -> bool {
        matches!(&self.plan, Ok(AnnotatedPlan { plan: Plan::StagedWrite(write), .. })
            if write.compute.statement.traits.returns_rows)
    }

    /// Whether the statement is a write that sends the client nothing until it completes, or whose
    /// output is held until then.
    fn is_silent_write(&self) -> bool {
        match &self.plan {
            // LOAD DATA cannot be retried: the client sends its file only once.
            Ok(AnnotatedPlan { plan: Plan::Write(write), .. }) => write.load.is_none(),
            Ok(AnnotatedPlan { plan: Plan::StagedWrite(_) | Plan::Steps(_), .. }) => true,
            Ok(AnnotatedPlan { plan: Plan::Single(Single { traits, .. }), .. }) => {
                traits.writes && !traits.returns_rows
            }
            Ok(AnnotatedPlan {
                plan:
                    Plan::Scatter(_)
                    | Plan::Compute(_)
                    | Plan::Ddl(_)
                    | Plan::Session(_)
                    | Plan::Rewrite(..)
                    | Plan::Refuse(_),
                ..
            }) => false,
            Err(unplanned) => unplanned.may_write(),
        }
    }
}

impl Session {
    /// Records whether the statement can be killed and run again: a kill must undo all its effects.
    pub(super) fn allow_restart(&mut self, planned: &PlannedStatement) {
        let traits = match planned.plan.as_ref().map(|noted| &noted.plan) {
            // A write that reads other tables may already have changed a nontransactional one.
            Ok(Plan::Single(Single { traits, .. })) => {
                Some(*traits).filter(|traits| !traits.writes || traits.opens_no_snapshot)
            }
            Ok(Plan::Scatter(scatter)) => Some(scatter.traits),
            Ok(Plan::Compute(compute)) => Some(compute.statement.traits),
            Ok(Plan::Write(write)) => write.load.is_none().then(StatementTraits::default),
            Ok(Plan::StagedWrite(write)) => {
                Some(write.compute.statement.traits).filter(|traits| !traits.returns_rows)
            }
            _ => None,
        };
        self.exec.registration.kill.forget_restart();
        self.exec
            .client
            .allow_restart(traits.is_some_and(|it| !it.assigns_variables && !it.locks_names));
    }

    /// Runs a statement again if it was stopped for a restart; otherwise releases its output.
    pub(super) async fn finish_restart(
        &mut self,
        done: Result<(), Failure>,
        statement: Statement<'_>,
        was_open: bool,
    ) -> Result<(), Failure> {
        let held = self.exec.client.connection().take_held();
        let error = match &done {
            Err(Failure::Sql(error)) => Some(error.number),
            Err(Failure::Forwarded) => last_error(held.packets.clone()).map(|error| error.code),
            Ok(()) | Err(Failure::Client(_)) => None,
        };
        if error == Some(er::QUERY_INTERRUPTED)
            && !held.overflown
            && self.exec.registration.kill.state().is_none()
            && !self.exec.diagnostics.has(er::WARNING_NOT_COMPLETE_ROLLBACK)
            && (self.exec.transaction.is_open() || !was_open)
        {
            self.exec.shared.metrics.count_retry();
            return Box::pin(self.statement(statement, None, Instant::now())).await;
        }
        self.exec.client.queue_held(&held);
        done
    }

    /// Runs a planned statement, retrying when safe. If a failure ends the transaction, the error
    /// says so, whatever its cause; otherwise the client's next write would run outside it.
    pub(crate) async fn carry_out(
        &mut self,
        planned: PlannedStatement,
        statement: Statement<'_>,
    ) -> Result<(), Failure> {
        let was_open = self.exec.transaction.is_open() && !planned.may_end_transaction();
        let outer = self.programs.nest()?;
        let done = with_stack(pin!(self.run_with_retries(planned, statement))).await;
        self.programs.unnest(outer);
        match done {
            Err(Failure::Sql(error)) if was_open && !self.exec.transaction.is_open() => {
                Err(error.with_its_transaction().into())
            }
            done => done,
        }
    }

    async fn run_with_retries(
        &mut self,
        mut planned: PlannedStatement,
        statement: Statement<'_>,
    ) -> Result<(), Failure> {
        let own = !self.exec.transaction.is_transactional() && planned.is_silent_write();
        let was_open = self.exec.transaction.is_open();
        // A statement that contains other statements never runs twice.
        let is_plain = !planned.may_end_transaction();
        let began = Instant::now();
        let variables = (own && planned.assigns_before_commit()).then(|| self.exec.state().clone());
        let (mut repeats, mut rereads, mut falls_back) = (0, 0, false);
        loop {
            let is_read = !planned.is_silent_write();
            let is_held = planned.returns_early();
            if is_held {
                self.exec.client.connection().hold(RETURNED_BYTES_MAX, Overflow::Send);
            }
            let done = self.run_planned_once(planned, statement).await;
            if !self.exec.transaction.is_transactional() {
                // The statement may have failed before its commit.
                self.exec.connections.written_mut().unlocked = Default::default();
            }
            if is_held && self.release_returned_rows(&done).await? {
                return done;
            }
            if self.exec.running.take_reread() && (self.exec.transaction.is_open() || !was_open) {
                rereads += 1;
                planned = self.plan_reread(&statement, rereads);
                continue;
            }
            self.exec.values_mut().falls_back = false;
            if let Err(Failure::Sql(error)) = &done
                && error.is_fallback()
                && is_plain
                && !falls_back
                && (self.exec.transaction.is_open() || !was_open)
            {
                tracing::debug!(%error, "falling back to a compute node");
                if is_read {
                    self.exec.shared.metrics.unmerged();
                }
                falls_back = true;
                self.exec.values_mut().falls_back = true;
                planned = self.planned(&statement, None);
                continue;
            }
            let kill = &self.exec.registration.kill;
            let is_victim = kill.is_deadlock();
            let left_nothing = match &done {
                _ if self.exec.diagnostics.has(er::WARNING_NOT_COMPLETE_ROLLBACK) => false,
                Err(Failure::Sql(error)) => {
                    // On MySQL a move waits for row locks, and can make a client the deadlock victim.
                    // On MariaDB it may write a row's copy after the statement's own snapshot.
                    error.is_retryable_rollback()
                        || ([er::LOCK_DEADLOCK, er::CHECKREAD].contains(&error.number)
                            && error.is_from_server())
                        || (is_victim && error.number == er::QUERY_INTERRUPTED)
                }
                _ => false,
            };
            let enough = repeats == RETRIES_MAX || began.elapsed() >= RETRY_WINDOW;
            if !own || !left_nothing || enough {
                // The caller reports the deadlock to the victim, so leave the kill switch set.
                return done;
            }
            if is_victim {
                kill.rearm();
            }
            variables.iter().for_each(|before| self.exec.state_mut().clone_from(before));
            let most = PAUSE_MS_MAX << repeats.min(4);
            repeats += 1;
            self.exec.shared.metrics.count_retry();
            tracing::debug!(outcome = ?done, repeats, "retrying a statement");
            let pause = RandomState::new().hash_one(repeats) % most;
            tokio::time::sleep(Duration::from_millis(pause)).await;
            self.exec.values_mut().falls_back = falls_back;
            planned = self.planned(&statement, None);
        }
    }

    /// Sends the held rows of a write, unless it has failed. Returns whether the client has any.
    async fn release_returned_rows(&mut self, done: &Result<(), Failure>) -> Result<bool, Failure> {
        let client = &mut self.exec.client;
        let held = client.connection().take_held();
        if matches!(done, Err(Failure::Sql(_))) {
            return Ok(held.overflown);
        }
        client.queue_held(&held);
        client.flush(&self.exec.registration.kill).await?;
        Ok(true)
    }
}

/// Polls a nested statement on a new stack if the outer ones have used half of this one.
fn with_stack<F: Future>(mut statement: Pin<&mut F>) -> impl Future<Output = F::Output> {
    std::future::poll_fn(move |context| {
        stacker::maybe_grow(STACK_BYTES / 2, STACK_BYTES, || statement.as_mut().poll(context))
    })
}
