//! Gives a transaction its consistent snapshots (`shardline_read_consistency = atomic` or `strict`),
//! and makes their connections its branches. See [`shardline_txn_driver::snapshot`].

use super::{
    Executor,
    consistency::{ReadKind, ReadSet},
    settings::ReadConsistency,
    transaction::{Access, Chain, Verb},
};
use futures_util::future::join_all;
use shardline_backend::{BackendError, PooledConnection, TextLimits};
use shardline_error::{
    SqlError,
    failure::{BackendFailure, Failure},
};
use shardline_model::{catalog::Catalog, id::ShardId};
use shardline_txn::{lock_key::LockCheck, sql};
use shardline_txn_driver::{
    announce::CommitHold,
    reads::DeadlineBackoff,
    snapshot::{
        HOLD_LIMIT, OpenedShards, SnapshotStart, TxnSnapshot,
        validated::{SnapshotError, Validated, read_txn_rows},
    },
};
use std::collections::BTreeSet;

/// Which reads the snapshots must serve.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SnapshotScope {
    /// One statement's.
    Statement,
    /// Any later read too, on any shard.
    Transaction,
}

impl Executor {
    /// The first of a read's shards on which the transaction has no snapshot that can serve it.
    pub(super) fn unreadable_shard(&self, read: &ReadSet) -> Option<ShardId> {
        let Some(snapshot) = self.transaction.snapshot() else { return Some(ShardId(0)) };
        let can_read = |(shard, rows): &&(ShardId, LockCheck)| {
            self.transaction.is_branch(*shard)
                && (!read.is_guarded || snapshot.can_read(*shard, rows))
        };
        read.checks.iter().find(|check| !can_read(check)).map(|(shard, _)| *shard)
    }

    /// Ensures that the open transaction has consistent snapshots of the statement's shards.
    pub(super) async fn enter_snapshot(
        &mut self,
        read: &ReadSet,
        scope: SnapshotScope,
        catalog: &Catalog,
    ) -> Result<(), Failure> {
        if self.transaction.snapshot().is_none() {
            self.open_snapshots((read.shards().collect(), read.rows()), scope, catalog).await?;
        }
        if read.kind != ReadKind::Consistent {
            return Ok(());
        }
        for shard in read.shards() {
            let connection = self.connection(shard).await?;
            self.hold_or_release(connection);
        }
        if let Some(shard) = self.unreadable_shard(read) {
            let finish = self.transaction.finish(Verb::Rollback, Chain::No);
            // A failure closes the connection, which rolls back too.
            let _ = self.finish(finish).await;
            return Err(SqlError::no_consistent_snapshot(&self.shard_name(shard)).into());
        }
        if self.transaction.shows_undone() {
            self.enter_checked(&read.checks).await
        } else {
            Ok(())
        }
    }

    /// Opens the transaction's first snapshots, for a read of `rows` on the shards `needed`.
    pub(crate) async fn open_snapshots(
        &mut self,
        (mut needed, rows): (BTreeSet<ShardId>, LockCheck),
        scope: SnapshotScope,
        catalog: &Catalog,
    ) -> Result<(), Failure> {
        let mut others = Vec::new();
        for shard in catalog.shards.keys().copied().filter(|_| scope == SnapshotScope::Transaction)
        {
            let is_dispensable = || {
                catalog.is_compute_node(shard)
                    && self
                        .shared
                        .pools
                        .status()
                        .iter()
                        .any(|it| it.shard == shard && it.down.is_some())
            };
            // No other connection can stand in for the one with the temporary tables.
            if (self.reads_strictly() && !is_dispensable()) || self.temporary().is_at(shard) {
                needed.insert(shard);
            } else if !needed.contains(&shard) && !catalog.is_compute_node(shard) {
                others.push(shard);
            }
        }
        needed.retain(|shard| !self.transaction.is_branch(*shard));
        others.retain(|shard| !self.transaction.is_branch(*shard));
        let mut connections = Vec::with_capacity(needed.len());
        // Every statement takes its connections in the same order.
        for shard in &needed {
            connections.push(self.connection(*shard).await?);
        }
        let snapshot = match self.open_under_hold(&mut connections, &others, (rows, scope)).await {
            Ok(Some(snapshot)) => Ok(snapshot),
            Ok(None) => Box::pin(self.open_all(&mut connections, others, catalog)).await,
            Err(failure) => Err(failure),
        };
        let mut outcome = snapshot.map(|snapshot| self.transaction.set_snapshot(snapshot));
        for connection in connections {
            match outcome {
                Ok(()) => {
                    outcome = self
                        .adopt(connection)
                        .await
                        .map(|it| self.connections.branches_mut().put(it))
                }
                Err(_) if needed.contains(&connection.shard()) => self.take_back(connection).await,
                // A spare connection, whose shard may have a branch on another.
                Err(_) => connection.discard(),
            }
        }
        outcome
    }

    pub(super) fn snapshot_start(&self) -> SnapshotStart {
        let is_default = !self.shared.distributed.server_defaults.has_isolation_differed()
            && self.state().isolation().is_none();
        SnapshotStart {
            pools: self.shared.pools.clone(),
            wanted: self.wanted(),
            state: self.state().clone(),
            statements: self.transaction.start_with_snapshot(is_default),
        }
    }

    /// Opens snapshots on `connections` and the branches; `None` if announcements do not suffice.
    async fn open_under_hold(
        &mut self,
        connections: &mut [PooledConnection],
        others: &[ShardId],
        (rows, scope): (LockCheck, SnapshotScope),
    ) -> Result<Option<TxnSnapshot>, Failure> {
        let (announcements, start) =
            (self.shared.distributed.announcements(), self.snapshot_start());
        let mut shards = self.transaction.branches();
        shards.extend(connections.iter().map(|connection| connection.shard()));
        shards.extend(others.iter().copied().filter(|shard| announcements.is_responsive(*shard)));
        if self.reads_strictly() || !announcements.covers(shards.clone()) {
            return Ok(None);
        }
        let held = match scope {
            SnapshotScope::Statement => rows.clone(),
            SnapshotScope::Transaction => LockCheck::everything(),
        };
        let hold = self.await_interruptibly(announcements.hold(held, HOLD_LIMIT)).await?;
        if !hold.covers(shards) || hold.has_overdue(&rows) {
            return Ok(None);
        }
        let starting = join_all(connections.iter_mut().map(|connection| start.run(connection)));
        let (started, _) = self.working(&[], starting).await?;
        for (connection, started) in connections.iter_mut().zip(started) {
            self.check_opened(connection, started).await?;
        }
        if hold.delay().is_none() {
            return Ok(None);
        }
        let mut opened = self.open_on_branches(&hold).await?;
        opened.extend(connections.iter().map(|connection| (connection.shard(), true)));
        let distributed = &self.shared.distributed;
        Ok(Some(TxnSnapshot::on_demand(distributed, (start, hold), &opened, others.to_vec())))
    }

    async fn open_on_branches(&mut self, hold: &CommitHold) -> Result<OpenedShards, Failure> {
        let (distributed, mut opened) = (self.shared.distributed.clone(), OpenedShards::new());
        let begun = self.connections.multi_shard_mut().begun();
        let is_quiet = begun.is_some_and(|begun| distributed.announcements().is_quiet_since(begun));
        for shard in self.transaction.branches() {
            let Some(mut connection) = self.connections.branches_mut().take(shard) else {
                continue;
            };
            let is_current = if self.transaction.may_have_snapshot(shard) && !is_quiet {
                distributed.has_current_snapshot(&mut connection).await
            } else {
                let read =
                    connection.query_rows(sql::OPEN_SNAPSHOT.as_bytes(), TextLimits::default());
                read.await.map(|_| true)
            };
            let is_current = self.put_back(connection, is_current.map_err(Into::into)).await?;
            if !is_current {
                // Next time, the snapshots are opened before that statement.
                distributed.snapshot_openers.insert(self.running.snapshot_opener);
            }
            opened.push((shard, is_current && hold.delay().is_some()));
        }
        Ok(opened)
    }

    /// Opens validated snapshots on `connections`, the branches, and those of `others` that are up.
    async fn open_all(
        &mut self,
        connections: &mut Vec<PooledConnection>,
        others: Vec<ShardId>,
        catalog: &Catalog,
    ) -> Result<TxnSnapshot, Failure> {
        let (announcements, start) =
            (self.shared.distributed.announcements(), self.snapshot_start());
        let mut opened: OpenedShards = connections.iter().map(|it| (it.shard(), true)).collect();
        let (needed, branches) = (connections.len(), self.transaction.branches());
        // A branch cannot reopen its snapshot, so another connection finds a consistent one first.
        let spare =
            others.iter().chain(&branches).map(|it| start.spare_connection(&announcements, *it));
        connections.extend(self.await_interruptibly(join_all(spare)).await?.into_iter().flatten());
        let validated = match self.reads_strictly() {
            true => self.open_behind_barrier(connections).await?,
            false => self.open_validated(connections, needed, DeadlineBackoff::start()).await?,
        };
        for shard in branches {
            let Some(mut connection) = self.connections.branches_mut().take(shard) else {
                continue;
            };
            let rows = read_txn_rows(&mut connection).await.map_err(Into::into);
            opened.push((shard, validated.agrees(shard, &self.put_back(connection, rows).await?)));
        }
        self.transaction.note_undone(validated.shows_undone());
        Ok(TxnSnapshot::complete(start, &opened, connections.split_off(needed), catalog.epoch))
    }

    /// Opens consistent snapshots. A connection after the first `needed` is dropped if it fails.
    pub(super) async fn open_validated(
        &mut self,
        connections: &mut Vec<PooledConnection>,
        needed: usize,
        backoff: DeadlineBackoff,
    ) -> Result<Validated, Failure> {
        let (distributed, start) = (self.shared.distributed.clone(), self.snapshot_start());
        loop {
            let opening = distributed.open_validated(&start, connections, backoff.clone());
            let (shard, error) = match self.await_interruptibly(opening).await? {
                Ok(validated) => return Ok(validated),
                Err(SnapshotError::Torn(attempts)) => {
                    return Err(SqlError::snapshots_torn(attempts).into());
                }
                Err(SnapshotError::Backend(shard, error)) => (shard, error),
            };
            let at = connections.iter().position(|it| it.shard() == shard).unwrap_or_default();
            connections.remove(at).discard();
            if at < needed {
                return Err(self.lost(shard, Access::READ, error).await);
            }
        }
    }

    /// Returns a connection with the snapshot of a shard that the transaction has not used yet.
    pub(super) async fn join_snapshot(
        &mut self,
        shard: ShardId,
    ) -> Result<PooledConnection, Failure> {
        if let Some(snapshot) = self.transaction.snapshot()
            && let Some(reserved) = snapshot.take_reserved(shard).await
        {
            return self.adopt(reserved).await;
        }
        let wanted = self.transaction.snapshot().map_or_else(|| self.wanted(), TxnSnapshot::wanted);
        let mut connection = self.checkout(shard, wanted).await?;
        let Some(snapshot) = self.transaction.snapshot() else { return Ok(connection) };
        let opening = snapshot.open_on(&mut connection);
        let (opened, _) = self.working(&[], opening).await?;
        self.check_opened(&mut connection, opened).await?;
        self.adopt(connection).await
    }

    /// Makes a branch of a connection on which the transaction was started.
    pub(super) async fn adopt(
        &mut self,
        mut connection: PooledConnection,
    ) -> Result<PooledConnection, Failure> {
        let saved = connection.run_batch(self.transaction.savepoints()).await;
        self.check_opened(&mut connection, saved).await?;
        self.transaction.add_snapshot_branch(connection.shard());
        self.enter(connection.shard(), connection.thread_id());
        Ok(connection)
    }

    async fn check_opened(
        &mut self,
        connection: &mut PooledConnection,
        result: Result<(), BackendError>,
    ) -> Result<(), Failure> {
        let Err(error) = result else { return Ok(()) };
        connection.poison();
        Err(Box::pin(self.lost(connection.shard(), Access::READ, BackendFailure::from(error)))
            .await)
    }

    /// Whether the session's snapshots are opened under a commit barrier.
    pub(crate) fn reads_strictly(&self) -> bool {
        self.settings.read_consistency == ReadConsistency::Strict
    }
}
