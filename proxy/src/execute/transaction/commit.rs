//! COMMIT of a write transaction. One written shard gets a plain COMMIT, preceded by a lock check
//! if the guard is up; several go through [`shardline_txn_driver::commit`].

use super::{Chain, TransactionEnd, Verb, old_values, write_set::WriteSet};
use crate::execute::Executor;
use futures_util::future::join_all;
use shardline_backend::TextLimits;
use shardline_error::{
    SqlError,
    failure::{Failure, server_error},
};
use shardline_model::{catalog::Catalog, er, id::ShardId};
use shardline_txn::{
    coordinator::LOCK_TIMEOUT,
    guard::GUARD_WAIT_TIMEOUT,
    lock_key::{LockCheck, LockSet},
    outcome::{AbortReason, Outcome},
    sql::{self, OUT_OF_RANGE, StatementRole},
};
use shardline_txn_driver::{
    commit::{CommitRequest, WrittenShard},
    setup::Readiness,
};
use smallvec::SmallVec;
use std::{sync::Arc, time::Instant};

impl Executor {
    /// Commits the transaction's branches; see [`Executor::finish`].
    pub(crate) async fn commit(
        &mut self,
        mut finish: TransactionEnd,
        mut written: WriteSet,
    ) -> Result<(), Failure> {
        let mut admitted = self.release_clocks_of(&finish.writers).await;
        if admitted.is_ok()
            && !written.unlocked.is_empty()
            && let Err(shard) = Box::pin(written.unlocked.confirm(&self.shared.distributed)).await
        {
            admitted = Err(SqlError::used_aborted_rows(&self.shard_name(shard)).into());
        }
        if admitted.is_ok() && !finish.writers.is_empty() {
            admitted = self.admit_commit().await;
        }
        if let Err(failure) = admitted {
            self.roll_back(&finish).await;
            return Err(failure);
        }
        if !written.looked_up.is_empty() {
            Box::pin(self.add_empty_branches(&mut finish, &mut written)).await;
        }
        match finish.writers.as_slice() {
            [] | [_] => self.commit_plainly(&finish, &written).await,
            [_, _, ..] => Box::pin(self.commit_distributed(finish, written)).await,
        }
    }

    /// Makes a branch of each shard where an explicit id was only looked up. The cluster binlog can
    /// order an insert after the deletion of its id only if they have a shard in common.
    async fn add_empty_branches(&self, finish: &mut TransactionEnd, written: &mut WriteSet) {
        if !self.catalog().has_binlog()
            || finish.writers.is_empty()
            || self.wrote_no_transactional_table(finish, written).await
        {
            return;
        }
        for shard in std::mem::take(&mut written.looked_up) {
            if let Some(at) = finish.readers.iter().position(|reader| *reader == shard) {
                finish.writers.push(finish.readers.remove(at));
                written.note_unwritten(shard);
            }
        }
    }

    /// Commits with at most one written shard. Holds the catalog until the response, so a guard
    /// raised meanwhile waits for this commit.
    async fn commit_plainly(
        &mut self,
        finish: &TransactionEnd,
        written: &WriteSet,
    ) -> Result<(), Failure> {
        let catalog = self.catalog();
        if is_guarded(&catalog, written.databases()) {
            // A statement may not have reached all the shards that its plan listed.
            let mut checks: SmallVec<_, 2> = written.checked().collect();
            checks.retain(|(shard, _)| {
                finish.readers.contains(shard) || finish.writers.contains(shard)
            });
            if let [(shard, check)] = checks.as_slice()
                && finish.writers.contains(shard)
                && !finish.stale.contains(shard)
                && !self.state().is_serializable()
                && !self.shared.distributed.announcements().covers([*shard])
                && let Some(done) = self.commit_unless_locked(finish, *shard, check).await
            {
                return done;
            }
            let free =
                join_all(checks.iter().map(|(shard, check)| self.is_free(*shard, check))).await;
            for ((shard, _), is_free) in checks.into_iter().zip(free) {
                let is_reader = finish.readers.contains(&shard);
                if !is_free || is_reader && !self.end_reader(shard).await {
                    if Box::pin(self.wrote_no_transactional_table(finish, written)).await {
                        break;
                    }
                    self.roll_back(finish).await;
                    return Err(SqlError::conflicts_with_in_doubt(&self.shard_name(shard)).into());
                }
            }
        }
        self.finish_plainly(finish).await
    }

    /// Commits on a shard where rows were locked but not written. Returns false if the locks were
    /// lost: compensation kills transactions that lock its rows, as they read aborted data.
    async fn end_reader(&mut self, shard: ShardId) -> bool {
        let Some(mut connection) = self.connections.branches.take(shard) else { return false };
        let ended = connection.query_ok(Verb::Commit.sql()).await.is_ok();
        if !ended {
            connection.poison();
        }
        ended
    }

    /// Sends the lock check and COMMIT to the written shard in one packet, then commits the
    /// read-only shards. `None` if the check hit a lock; nothing is committed then.
    async fn commit_unless_locked(
        &mut self,
        finish: &TransactionEnd,
        shard: ShardId,
        check: &LockCheck,
    ) -> Option<Result<(), Failure>> {
        let mut connection = self.connections.branches.take(shard)?;
        let packet = sql::commit_unless_locked(check, connection.lock_reads());
        let committed = match connection.run_packet(&packet, TextLimits::default()).await {
            Ok(answer) => match answer.failed {
                None => Ok(()),
                Some((StatementRole::Check, error)) if error.code == OUT_OF_RANGE => {
                    self.connections.branches.put(connection);
                    return None;
                }
                Some((_, error)) => Err(server_error(&error).into()),
            },
            Err(error) => self.finish_error(finish, shard, error),
        };
        match &committed {
            Ok(()) => {}
            Err(_) => connection.poison(),
        }
        Some(self.finish_plainly(finish).await.and(committed))
    }

    /// Waits until no in-doubt transaction's lock conflicts with `check`. False on timeout.
    pub(crate) async fn is_free(&self, shard: ShardId, check: &LockCheck) -> bool {
        self.shared.distributed.until_free(shard, check, LOCK_TIMEOUT).await
    }

    /// Commits a transaction that wrote to several shards.
    async fn commit_distributed(
        &mut self,
        finish: TransactionEnd,
        mut written: WriteSet,
    ) -> Result<(), Failure> {
        if self.wrote_no_transactional_table(&finish, &written).await {
            let text =
                "The change was not atomic across shards: the storage engine is not transactional";
            self.push_note(er::UNKNOWN_ERROR, text);
            return self.finish_plainly(&finish).await;
        }
        let admitted = self.admit_distributed_commit(&finish.writers, &mut written).await;
        let (anchor, catalog) = match admitted {
            Ok(admitted) => admitted,
            Err(error) => {
                self.roll_back(&finish).await;
                return Err(error.into());
            }
        };
        for shard in finish.writers.iter().filter(|shard| **shard != anchor) {
            if let Err(failure) = old_values::log_hints(self, *shard, &written, &catalog).await {
                self.roll_back(&finish).await;
                return Err(failure);
            }
        }
        let distributed = self.shared.distributed.clone();
        let Some(xid) = distributed.ledgers.begin() else {
            self.roll_back(&finish).await;
            return Err(SqlError::too_many_in_doubt().into());
        };
        self.connections.last_xid = Some(xid);
        self.registration.set_multi_shard_preparing(Some(xid));
        let mut writers: Vec<WrittenShard> = Vec::new();
        for shard in &finish.writers {
            let Some(connection) = self.connections.branches.take(*shard) else { continue };
            let on_shard = written.on(*shard);
            let locks = if *shard == anchor { LockSet::default() } else { on_shard.locks };
            let is_stale = self.state().is_serializable() || finish.stale.contains(shard);
            writers.push(WrittenShard { connection, locks, check: on_shard.check, is_stale });
        }
        let readers =
            finish.readers.iter().filter_map(|shard| self.connections.branches.take(*shard));
        let readers: Vec<_> = readers.collect();
        let locked = written.checked().filter(|(shard, _)| finish.readers.contains(shard));
        let locked = locked.collect();
        let at = writers.iter().position(|writer| writer.connection.shard() == anchor);
        let (Some(at), true) = (at, writers.len() == finish.writers.len()) else {
            distributed.ledgers.aborted(xid);
            return Err(SqlError::internal("a branch of the transaction has no connection").into());
        };
        let anchor_rows = Some(written.on(anchor)).filter(|it| it.whole).map(|it| it.locks);
        let anchor = writers.swap_remove(at);
        let commit =
            CommitRequest { anchor, anchor_rows, branches: writers, readers, locked, catalog };
        let done = distributed.commit(xid, commit).await;
        drop(done.connections);
        match done.outcome {
            Outcome::Committed => Ok(()),
            Outcome::Aborted(why) => {
                let mut text = why.text(|shard| self.shard_name(shard));
                if let (AbortReason::Refused(_), Some(refusal)) = (why, done.refusal) {
                    text = format!("{text} ({refusal})");
                }
                Err(SqlError::transaction_aborted(&xid.to_string(), &text, done.is_unfinished)
                    .into())
            }
            Outcome::Unknown => Err(SqlError::outcome_unknown(&xid.to_string()).into()),
        }
    }

    /// Whether only non-transactional tables were written, so that a rollback would undo nothing.
    async fn wrote_no_transactional_table(
        &self,
        finish: &TransactionEnd,
        written: &WriteSet,
    ) -> bool {
        let (catalog, mut any) = (self.catalog(), false);
        // Reverse order: the anchor is usually first, and nothing else inspects its tables.
        for shard in finish.writers.iter().rev() {
            let Some(tables) = written.tables(*shard) else { return false };
            for table in tables {
                if !self.shared.distributed.is_nontransactional(&catalog, *shard, table).await {
                    return false;
                }
                any = true;
            }
        }
        any
    }

    /// Checks that a distributed commit is allowed on these shards, and picks the anchor.
    async fn admit_distributed_commit(
        &self,
        writers: &[ShardId],
        written: &mut WriteSet,
    ) -> Result<(ShardId, Arc<Catalog>), SqlError> {
        let distributed = &self.shared.distributed;
        let databases = written.databases();
        let mut catalog = self.catalog();
        if !allows_distributed(&catalog, databases) {
            // The guard is not up until all older catalog snapshots are released.
            drop(catalog);
            let names: Vec<&str> = databases.iter().map(AsRef::as_ref).collect();
            distributed.raise(&names, Instant::now() + GUARD_WAIT_TIMEOUT).await?;
            catalog = self.catalog();
            if !allows_distributed(&catalog, databases) {
                return Err(SqlError::guard_not_up());
            }
        }
        // A compute node may lose its disk unnoticed, so it must not record a decision.
        let mut candidates = smallvec::SmallVec::<ShardId, 8>::from(writers);
        candidates.sort_by_key(|shard| catalog.is_compute_node(*shard));
        let Some(anchor) = written.anchor(&candidates) else {
            return Err(SqlError::internal("the write set is unknown on two written shards"));
        };
        for shard in writers {
            match distributed.readiness(*shard).await {
                Readiness::Ready => {}
                _ if !self.shared.lease.load().as_ref().is_some_and(|lease| lease.valid()) => {
                    return Err(SqlError::commit_blocked_by("the loss of this proxy's lease"));
                }
                Readiness::NotReady(reason) => {
                    return Err(SqlError::shard_not_ready(&self.shard_name(*shard), &reason));
                }
                Readiness::Unknown(reason) => {
                    let cause = format!("shard {} ({reason})", self.shard_name(*shard));
                    return Err(SqlError::commit_blocked_by(&cause));
                }
            }
            if self.connections.branches.get(*shard).is_some_and(|it| !it.logs_rows) {
                self.shared.pools.retire_connections(None);
                let cause =
                    format!("a change of the binlog settings on shard {}", self.shard_name(*shard));
                return Err(SqlError::commit_blocked_by(&cause));
            }
            // The anchor is never compensated.
            if *shard != anchor {
                let tables = written.on(*shard).tables;
                for space in distributed.undoable(&catalog, *shard, &tables).await? {
                    written.lock(space)?;
                }
            }
        }
        Ok((anchor, catalog))
    }

    async fn roll_back(&mut self, finish: &TransactionEnd) {
        let rollback = TransactionEnd { verb: Verb::Rollback, ..finish.clone() };
        // A failure closes the connection, which rolls back too.
        let _ = self.finish_plainly(&rollback).await;
    }
}

/// Whether writes to any of these databases must run a lock check.
pub(crate) fn is_guarded(catalog: &Catalog, databases: &[Arc<str>]) -> bool {
    !catalog.guards.is_empty() && databases.iter().any(|name| catalog.guard(name).checks())
}

fn allows_distributed(catalog: &Catalog, databases: &[Arc<str>]) -> bool {
    databases.iter().all(|name| catalog.guard(name).allows_distributed())
}

impl Executor {
    /// Commits the open transaction, as DDL does before it runs.
    pub(crate) async fn commit_implicitly(&mut self) -> Result<(), Failure> {
        self.transaction.check_may_end()?;
        let finish = self.transaction.finish(Verb::Commit, Chain::No);
        self.finish(finish).await
    }
}
