//! Statements that are transactions of their own, and of which nothing remains since another transaction was
//! in the way: they are run again, as one server would have let them wait.

use super::planned::{Noted, Planned};
use crate::{
    error::{SqlError, failure::Failure, number},
    execute::statement::Statement,
    session::Session,
};
use shardline_router::plan::{Plan, Single};
use std::{
    hash::{BuildHasher, RandomState},
    time::{Duration, Instant},
};

/// How often a statement is run again.
const REPEATS_MAX: u32 = 20;
/// No statement is begun again after so long.
const REPEATS_FOR: Duration = Duration::from_secs(10);
/// The longest pause before the first repeat; two that are in each other's way pause differently.
const PAUSE_MS_MAX: u64 = 10;

impl Planned {
    /// Whether it writes, and tells the client nothing before it is done.
    fn is_silent_write(&self) -> bool {
        match &self.plan {
            // A client sends its file once.
            Ok(Noted { plan: Plan::Write(write), .. }) => write.load.is_none(),
            Ok(Noted { plan: Plan::Rehearse(_), .. }) => true,
            Ok(Noted { plan: Plan::Single(Single { traits, .. }), .. }) => {
                traits.writes && !traits.returns_rows
            }
            Ok(Noted {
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
    /// Runs a planned statement, again where nothing of it remains. When its transaction is over with it, the client
    /// is told that, whatever a shard has refused first: it would go on, and its next write would stand alone.
    pub(crate) async fn carry_out(
        &mut self,
        planned: Planned,
        statement: Statement<'_>,
    ) -> Result<(), Failure> {
        let was_open = self.exec.transaction.is_open() && !planned.may_end_transaction();
        let outer = self.nest()?;
        let done = self.carry_out_again(planned, statement).await;
        self.nesting = outer;
        match done {
            Err(Failure::Sql(error)) if was_open && !self.exec.transaction.is_open() => {
                Err(error.with_its_transaction().into())
            }
            done => done,
        }
    }

    /// A query whose merge was given up brings its rows to one server.
    async fn carry_out_unmerged(&mut self, statement: Statement<'_>) -> Result<(), Failure> {
        self.exec.shared.metrics.unmerged();
        self.exec.values.is_unmerged = true;
        let planned = self.planned(&statement, None);
        let done = self.carry_out_once(planned, statement).await;
        self.exec.values.is_unmerged = false;
        done
    }

    async fn carry_out_again(
        &mut self,
        mut planned: Planned,
        statement: Statement<'_>,
    ) -> Result<(), Failure> {
        let own = !self.exec.transaction.is_transactional() && planned.is_silent_write();
        let was_open = self.exec.transaction.is_open();
        // What has other statements inside is never done twice.
        let is_plain = !planned.may_end_transaction();
        let began = Instant::now();
        let mut repeats = 0;
        loop {
            let done = self.carry_out_once(planned, statement).await;
            if let Err(Failure::Sql(error)) = &done
                && error.is_unmerged()
                && is_plain
                && (self.exec.transaction.is_open() || !was_open)
            {
                tracing::debug!(%error, "a merge is given up; its rows are brought to one server");
                return Box::pin(self.carry_out_unmerged(statement)).await;
            }
            let kill = &self.exec.registration.kill;
            let is_victim = kill.is_deadlock();
            let left_nothing = match &done {
                _ if self.exec.diagnostics.has(number::INCOMPLETE_ROLLBACK) => false,
                Err(Failure::Sql(error)) => {
                    // On MySQL a move waits for row locks, and can make a client the deadlock victim.
                    error.leaves_nothing()
                        || (error.number == number::LOCK_DEADLOCK && error.is_from_server())
                        || (is_victim && error.number == number::QUERY_INTERRUPTED)
                }
                _ => false,
            };
            let enough = repeats == REPEATS_MAX || began.elapsed() >= REPEATS_FOR;
            if !own || !left_nothing || enough {
                // Whoever answers tells a victim of its deadlock, so the switch stays as it is.
                return done;
            }
            if is_victim {
                kill.rearm();
            }
            let most = PAUSE_MS_MAX << repeats.min(4);
            repeats += 1;
            self.exec.shared.metrics.repeated();
            tracing::debug!(outcome = ?done, repeats, "retrying a statement");
            let pause = RandomState::new().hash_one(repeats) % most;
            tokio::time::sleep(Duration::from_millis(pause)).await;
            planned = self.planned(&statement, None);
        }
    }

    /// Counts a level and returns the previous count, which the caller restores when it is done.
    pub(crate) fn nest(&mut self) -> Result<u16, SqlError> {
        let outer = self.nesting;
        if outer >= NESTING_MAX {
            return Err(SqlError::nested_too_deeply(NESTING_MAX));
        }
        self.nesting += 1;
        Ok(outer)
    }
}

/// Above the 255 levels that `max_sp_recursion_depth` allows.
const NESTING_MAX: u16 = 300;
