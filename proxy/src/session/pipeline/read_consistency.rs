//! Enforces `shardline_read_consistency` before a statement runs. At level `local`, the only cost
//! is one check of the level.

use crate::{
    error::{SqlError, failure::Failure},
    execute::{
        settings::ReadConsistency,
        statement::{Statement, single_run},
        transaction::{
            Chain, Verb,
            commit::is_guarded,
            write_set::{WriteSetEntry, check_of},
        },
    },
    session::Session,
};
use shardline_model::{catalog::Catalog, id::ShardId};
use shardline_router::{
    access_set::AccessSet,
    plan::{Plan, Single, Target},
    template::{BindInput, Template},
};
use shardline_txn::lock_key::LockCheck;

/// The preparation that a statement needs at a level above `local`.
#[derive(Debug)]
pub(crate) enum ReadPreparation {
    /// None, except that the statement holds its catalog snapshot until it completes.
    Plain,
    /// The statement starts a transaction, which must keep its snapshots.
    Begin,
    /// The transaction's snapshots are opened first, on all shards.
    Open(AccessSet),
    /// These rows must not be in doubt in the snapshot that is read.
    Checked(AccessSet),
    /// The statement gets its own snapshots, which show no transaction partially.
    Whole(AccessSet),
}

/// The guarantee for a cross-shard read outside a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum AutocommitReadMode {
    /// No shard shows in-doubt rows.
    Checked,
    /// No transaction is partially visible.
    Whole,
}

/// Returns the lock check for each shard of the plan. `any` is the shard for [`Target::Any`].
fn checks_of(plan: &Plan, touches: &AccessSet, any: Option<ShardId>) -> Vec<(ShardId, LockCheck)> {
    let shards: Vec<ShardId> = match plan {
        Plan::Single(Single { target: Target::Shard(shard), .. }) => vec![*shard],
        Plan::Single(Single { target: Target::Any, .. }) => any.into_iter().collect(),
        Plan::Scatter(scatter) => scatter.parts.iter().map(|part| part.shard).collect(),
        Plan::Compute(compute) => compute.shards(),
        Plan::Write(_)
        | Plan::StagedWrite(_)
        | Plan::Ddl(_)
        | Plan::Session(_)
        | Plan::Rewrite(..)
        | Plan::Refuse(_) => Vec::new(),
    };
    shards.into_iter().map(|shard| (shard, check_of(shard, touches))).collect()
}

impl ReadPreparation {
    /// Whether the statement needs no preparation.
    pub(crate) fn is_plain(&self) -> bool {
        match self {
            ReadPreparation::Plain => true,
            ReadPreparation::Begin
            | ReadPreparation::Open(_)
            | ReadPreparation::Checked(_)
            | ReadPreparation::Whole(_) => false,
        }
    }
}

impl Session {
    /// Determines the preparation that the session's level, above `local`, requires.
    pub(super) fn reading(
        &self,
        template: &Template,
        input: &BindInput<'_>,
        plan: &Plan,
    ) -> ReadPreparation {
        let traits = template.traits();
        let reads = !traits.writes && !traits.locks;
        let (one_shard, reads) = match plan {
            Plan::Single(_) => (true, reads),
            Plan::Scatter(_) | Plan::Compute(_) => (false, reads),
            Plan::Write(_) | Plan::StagedWrite(_) => (false, false),
            Plan::Ddl(_) | Plan::Session(_) | Plan::Rewrite(..) | Plan::Refuse(_) => {
                return ReadPreparation::Plain;
            }
        };
        let guarded = reads && is_guarded(input.catalog, template.touched_databases());
        let transactional = self.exec.transaction.is_transactional();
        match self.exec.settings.read_consistency {
            ReadConsistency::Atomic | ReadConsistency::Strict if transactional => {
                let touches = || if reads { template.touches(input) } else { AccessSet::default() };
                match self.exec.transaction.has_snapshots() {
                    true if self.exec.transaction.shows_undone() => {
                        ReadPreparation::Checked(touches())
                    }
                    true => ReadPreparation::Plain,
                    false => ReadPreparation::Open(touches()),
                }
            }
            ReadConsistency::Atomic if guarded && !one_shard => {
                ReadPreparation::Whole(template.touches(input))
            }
            // Even single-shard transactions are ordered relative to each other.
            ReadConsistency::Strict if reads && !one_shard => {
                ReadPreparation::Whole(template.touches(input))
            }
            // One shard shows its part of a transaction atomically.
            ReadConsistency::Strict | ReadConsistency::Atomic | ReadConsistency::Committed
                if guarded =>
            {
                ReadPreparation::Checked(template.touches(input))
            }
            ReadConsistency::Strict
            | ReadConsistency::Atomic
            | ReadConsistency::Committed
            | ReadConsistency::Local => match transactional && !self.exec.transaction.is_begun() {
                true => ReadPreparation::Begin,
                false => ReadPreparation::Plain,
            },
        }
    }

    /// Returns the entry for a plain read under SERIALIZABLE, which may lock any row.
    pub(super) fn note_of_locking_read(&self, catalog: &Catalog) -> Option<WriteSetEntry> {
        if catalog.guards.is_empty()
            || !self.exec.transaction.reads_lock(self.exec.state.is_serializable())
        {
            return None;
        }
        let databases = catalog.guards.keys().map(|name| name.as_str().into()).collect();
        Some(WriteSetEntry { databases, touches: None, reads: true })
    }

    /// Whether the level is above `local`. Such reads hold their catalog snapshot until they
    /// finish, so raising a guard waits for them.
    pub(super) fn reads_hold_catalog(&self) -> bool {
        self.exec.settings.read_consistency != ReadConsistency::Local
    }

    /// Performs the preparation. `None` means that the caller must still run the statement.
    pub(super) async fn read_at_level(
        &mut self,
        reading: &ReadPreparation,
        plan: &Plan,
        statement: &Statement<'_>,
        catalog: &Catalog,
    ) -> Option<Result<(), Failure>> {
        if self.exec.transaction.is_transactional()
            && !self.exec.transaction.is_begun()
            && !reading.is_plain()
            && let Err(error) = self.begin_without_autocommit()
        {
            return Some(Err(error.into()));
        }
        let entered = match (reading, plan) {
            (ReadPreparation::Open(touches), _) => {
                let shards: Vec<ShardId> = catalog.shards.keys().copied().collect();
                match self.exec.open_snapshots(&shards).await {
                    Ok(()) if self.exec.transaction.shows_undone() => {
                        self.exec
                            .enter_checked(&checks_of(
                                plan,
                                touches,
                                self.exec.transaction.preferred(),
                            ))
                            .await
                    }
                    opened => opened,
                }
            }
            (ReadPreparation::Checked(touches), Plan::Single(single)) => {
                return self.read_single(single, touches, statement, catalog).await;
            }
            (ReadPreparation::Checked(touches), Plan::Scatter(_) | Plan::Compute(_)) => {
                let checks = checks_of(plan, touches, None);
                if !self.exec.transaction.is_transactional() {
                    let read = self.read_alone(
                        plan,
                        &checks,
                        AutocommitReadMode::Checked,
                        statement,
                        catalog,
                    );
                    return Some(read.await);
                }
                self.exec.enter_checked(&checks).await
            }
            (ReadPreparation::Whole(touches), Plan::Scatter(_) | Plan::Compute(_)) => {
                let checks = checks_of(plan, touches, None);
                let read =
                    self.read_alone(plan, &checks, AutocommitReadMode::Whole, statement, catalog);
                return Some(read.await);
            }
            (
                ReadPreparation::Plain
                | ReadPreparation::Begin
                | ReadPreparation::Checked(_)
                | ReadPreparation::Whole(_),
                _,
            ) => Ok(()),
        };
        entered.err().map(Err)
    }

    /// Runs a checked read on one shard. Outside a transaction, check and read are pipelined.
    async fn read_single(
        &mut self,
        single: &Single,
        touches: &AccessSet,
        statement: &Statement<'_>,
        catalog: &Catalog,
    ) -> Option<Result<(), Failure>> {
        let candidates = match single.target {
            Target::Shard(shard) => smallvec::smallvec![shard],
            Target::Any => self.exec.any_shards(catalog),
        };
        let mut candidates = candidates.into_iter().peekable();
        while let Some(shard) = candidates.next() {
            let check = check_of(shard, touches);
            if check == LockCheck::default() {
                return None;
            }
            let outcome = if self.exec.transaction.is_transactional() {
                self.exec.enter_checked(&[(shard, check)]).await
            } else {
                let run = single_run(single, shard, statement);
                self.exec.run_checked_read(run, &check).await
            };
            match outcome {
                Err(Failure::Sql(error))
                    if error.is_unreachable_shard() && candidates.peek().is_some() => {}
                Ok(()) if self.exec.transaction.is_transactional() => {
                    // Read from the shard that was checked.
                    let run = single_run(single, shard, statement);
                    return Some(self.exec.run_single(run).await);
                }
                outcome => return Some(outcome),
            }
        }
        Some(Err(SqlError::no_shards().into()))
    }

    /// Runs a cross-shard autocommit read in a transaction of its own.
    async fn read_alone(
        &mut self,
        plan: &Plan,
        checks: &[(ShardId, LockCheck)],
        alone: AutocommitReadMode,
        statement: &Statement<'_>,
        catalog: &Catalog,
    ) -> Result<(), Failure> {
        self.exec.transaction.begin_read();
        let entered = match alone {
            AutocommitReadMode::Checked => self.exec.enter_checked(checks).await,
            AutocommitReadMode::Whole => {
                let mut shards: Vec<_> = checks.iter().map(|(shard, _)| *shard).collect();
                shards.sort_unstable();
                shards.dedup();
                match self.exec.open_snapshots(&shards).await {
                    Ok(()) if self.exec.transaction.shows_undone() => {
                        self.exec.enter_checked(checks).await
                    }
                    opened => opened,
                }
            }
        };
        let done = match (entered, plan) {
            (Ok(()), Plan::Scatter(scatter)) => self.exec.run_scatter(scatter, statement).await,
            (Ok(()), Plan::Compute(compute)) => {
                let shards = catalog.shards.keys().copied().collect();
                Box::pin(self.compute(compute, statement, shards)).await
            }
            (
                Ok(()),
                Plan::Single(_)
                | Plan::Write(_)
                | Plan::StagedWrite(_)
                | Plan::Ddl(_)
                | Plan::Session(_)
                | Plan::Rewrite(..)
                | Plan::Refuse(_),
            ) => Err(SqlError::internal("expected the plan of a cross-shard read").into()),
            (Err(failure), _) => Err(failure),
        };
        // An error may already have ended the transaction.
        if self.exec.transaction.is_transactional() {
            let finish = self.exec.transaction.finish(Verb::Rollback, Chain::No);
            let finished = self.exec.finish(finish).await;
            done?;
            return finished;
        }
        done
    }

    /// At a level above `local`, rejects isolation levels that do not keep one snapshot.
    pub(crate) fn check_isolation(&self) -> Result<(), SqlError> {
        if self.exec.settings.read_consistency == ReadConsistency::Local {
            return Ok(());
        }
        let chosen = self.exec.transaction.next_isolation().map(str::to_owned);
        let Some(chosen) = chosen.or_else(|| self.exec.state.isolation()) else { return Ok(()) };
        if chosen.to_ascii_uppercase().contains("REPEATABLE READ") {
            return Ok(());
        }
        Err(SqlError::not_supported(
            format!(
                "shardline_read_consistency = {} requires one snapshot for the whole \
                 transaction, but the transaction would use {}",
                self.exec.settings.read_consistency.name(),
                chosen
            ),
            "SET TRANSACTION ISOLATION LEVEL REPEATABLE READ, or read with \
             shardline_read_consistency = local",
        ))
    }

    /// At a level above `local`, makes the transaction just opened by BEGIN keep its snapshots.
    pub(crate) fn keep_snapshots(&mut self) {
        if self.exec.settings.read_consistency != ReadConsistency::Local {
            self.exec.transaction.keep_snapshots();
        }
    }

    /// START TRANSACTION WITH CONSISTENT SNAPSHOT: opens the snapshots at `atomic` and `strict`.
    pub(crate) async fn begin_snapshots(&mut self) -> Result<(), Failure> {
        match self.exec.settings.read_consistency {
            ReadConsistency::Atomic | ReadConsistency::Strict => {}
            ReadConsistency::Local | ReadConsistency::Committed => return Ok(()),
        }
        let catalog = self.exec.catalog();
        let shards: Vec<ShardId> = catalog.shards.keys().copied().collect();
        let opened = Box::pin(self.exec.open_snapshots(&shards)).await;
        drop(catalog);
        if opened.is_err() && self.exec.transaction.is_transactional() {
            let finish = self.exec.transaction.finish(Verb::Rollback, Chain::No);
            // Report the first error.
            let _ = self.exec.finish(finish).await;
        }
        opened
    }

    fn begin_without_autocommit(&mut self) -> Result<(), SqlError> {
        self.check_isolation()?;
        if !self.exec.transaction.branches().is_empty() {
            return Err(SqlError::not_supported(
                "the open transaction did not keep its first snapshot",
                "COMMIT or ROLLBACK it first",
            ));
        }
        self.exec.transaction.begin_implicitly();
        self.exec.transaction.keep_snapshots();
        Ok(())
    }
}
