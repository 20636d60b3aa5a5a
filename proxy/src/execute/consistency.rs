//! Enforces `shardline_read_consistency`: chooses how a statement avoids in-doubt rows and partly
//! visible transactions, prepares that, and cleans up afterwards.

use super::{
    Executor,
    settings::ReadConsistency,
    snapshots::SnapshotScope,
    transaction::{Chain, Verb},
};
use shardline_error::{SqlError, failure::Failure};
use shardline_model::{catalog::Catalog, er, id::ShardId};
use shardline_txn::lock_key::LockCheck;
use shardline_txn_driver::{
    announce::{ReadStatus, ShardChecks},
    isolation::Isolation,
    reads::DeadlineBackoff,
    ticket::{Ticket, Unconfirmed, quick_read_limit},
};
use std::time::{Duration, Instant};

/// How long a cross-shard read may delay commits before it must run again on its own snapshots.
const SHORT_HOLD: Duration = Duration::from_millis(50);
/// The same for a READ COMMITTED transaction with changes or locks, which cannot open snapshots.
const LONG_HOLD: Duration = Duration::from_secs(5);
/// How long such a read waits for announcements: longer than the recovery from a proxy's crash.
const COVERAGE_TIMEOUT: Duration = Duration::from_secs(15);
/// A slow read expects no commit beside it if none has run for this long.
const QUIET_PERIOD: Duration = Duration::from_secs(10);
/// Maximum number of times that a read runs again.
const REREADS_MAX: u32 = 2;

/// How a statement reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReadKind {
    /// From a snapshot.
    Consistent,
    /// The latest rows, which it locks.
    Locking,
    /// It writes, and its commit is checked.
    Write,
}

/// What a statement reads.
#[derive(Debug)]
pub(crate) struct ReadSet {
    pub(crate) kind: ReadKind,
    /// Its shards, in order, with its rows there. The rows are known only under a guard.
    pub(crate) checks: ShardChecks,
    /// Whether its databases may have distributed transactions.
    pub(crate) is_guarded: bool,
    /// Whether it combines the results of several statements on the shards.
    pub(crate) is_cross_shard: bool,
    /// Whether it may open a snapshot on its shards.
    pub(crate) may_open_snapshot: bool,
    /// Whether it does so although it writes.
    pub(crate) opens_snapshot: bool,
    /// Whether running it twice has no other effect.
    pub(crate) is_repeatable: bool,
    pub(crate) digest: u64,
    /// The number of earlier attempts, whose results were discarded.
    pub(crate) attempt: u32,
}

impl ReadSet {
    pub(super) fn shards(&self) -> impl Iterator<Item = ShardId> + Clone {
        self.checks.iter().map(|(shard, _)| *shard)
    }

    /// Its rows on all shards.
    pub(super) fn rows(&self) -> LockCheck {
        let mut all = LockCheck::default();
        self.checks.iter().for_each(|(_, check)| all.merge(check));
        all
    }
}

/// How a statement gets its guarantee.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Method {
    /// It needs nothing.
    Direct,
    /// See [`Ticket::Watch`].
    Watch,
    /// See [`Ticket::Poll`].
    Poll,
    /// It looks up the lock rows in its snapshots.
    Checked,
    /// See [`Ticket::Hold`].
    Hold,
    /// It reads from the transaction's consistent snapshots.
    TxnSnapshot,
    /// It opens consistent snapshots of its own.
    OwnSnapshot,
}

/// What [`Executor::prepare_read`] leaves to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Prepared {
    /// Run the statement.
    Ready,
    /// Run it with [`Executor::run_checked_read`].
    NeedsLockCheck,
    /// Run it, and then end the branches that were begun for it. If it ends before this time, the
    /// next one with its digest needs no snapshots of its own.
    OwnBranches(Instant),
}

impl Executor {
    /// The isolation level of the open or the next transaction.
    pub(crate) fn isolation(&self) -> Isolation {
        match self.transaction.isolation().or(self.transaction.next_isolation()) {
            Some(chosen) => Isolation::of(chosen),
            None => match self.state().isolation() {
                Some(chosen) => Isolation::of(&chosen),
                None if self.settings.overrides_defaults() => Isolation::RepeatableRead,
                None => self.shared.distributed.server_defaults.isolation(),
            },
        }
    }

    /// Whether the transaction keeps its first snapshot.
    pub(crate) fn keeps_one_snapshot(&self) -> bool {
        self.isolation() == Isolation::RepeatableRead
    }

    /// Makes a new transaction REPEATABLE READ if a connection's default may be another level.
    pub(crate) fn pin_isolation(&mut self) {
        if self.shared.distributed.server_defaults.has_isolation_differed()
            && self.settings.read_consistency != ReadConsistency::Local
            && self.transaction.is_transactional()
            && self.keeps_one_snapshot()
        {
            self.transaction.begin_implicitly();
            self.transaction.keep_snapshots();
        }
    }

    fn method(&self, read: &ReadSet) -> Method {
        let (level, distributed) = (self.settings.read_consistency, &self.shared.distributed);
        let is_strict = level == ReadConsistency::Strict;
        let is_atomic = is_strict || level == ReadConsistency::Atomic;
        let in_transaction = self.transaction.is_transactional();
        let is_repeatable_read = in_transaction && self.keeps_one_snapshot();
        let opens_early = || {
            self.transaction.snapshot().is_none()
                && (is_strict
                    || read.opens_snapshot
                    || distributed.snapshot_openers.contains(read.digest))
        };
        let may_discard = read.is_repeatable && read.attempt == 0;
        match read.kind {
            ReadKind::Consistent if is_repeatable_read && is_atomic => Method::TxnSnapshot,
            _ if is_repeatable_read && is_atomic && opens_early() => Method::TxnSnapshot,
            ReadKind::Write => Method::Direct,
            ReadKind::Consistent if is_strict && read.is_cross_shard => Method::OwnSnapshot,
            _ if !read.is_guarded => Method::Direct,
            ReadKind::Locking => Method::Poll,
            ReadKind::Consistent if is_atomic && read.is_cross_shard => {
                let is_slow = distributed.slow_reads.contains(read.digest)
                    && !distributed.announcements().is_quiet_since(Instant::now() - QUIET_PERIOD);
                match self.can_begin_own_branches() && (is_slow || !may_discard) {
                    true => Method::OwnSnapshot,
                    false => Method::Hold,
                }
            }
            ReadKind::Consistent if in_transaction && !is_repeatable_read => Method::Poll,
            ReadKind::Consistent if may_discard => Method::Watch,
            ReadKind::Consistent => Method::Checked,
        }
    }

    /// Whether the branches, if there are any, have nothing that a rollback would lose.
    fn can_begin_own_branches(&self) -> bool {
        !self.transaction.is_transactional()
            || (self.connections.written().databases().is_empty()
                && self.transaction.writers().is_empty()
                && !self.temporary().is_any())
    }

    /// Prepares a statement if that needs no waiting, and returns whether it did.
    pub(crate) fn prepare_read_now(&mut self, read: &ReadSet, catalog: &Catalog) -> bool {
        self.pin_isolation();
        let method = self.method(read);
        if read.may_open_snapshot && method != Method::TxnSnapshot {
            self.running.snapshot_opener = read.digest;
        }
        let distributed = &self.shared.distributed;
        let watch = || distributed.announcements().watch(read.shards());
        self.client.ticket = match method {
            Method::Direct => return true,
            Method::TxnSnapshot => {
                return !self.transaction.shows_undone() && self.unreadable_shard(read).is_none();
            }
            Method::Watch if self.transaction.is_transactional() => {
                let start = || distributed.announcements().watch(catalog.shards.keys().copied());
                let watched = self.transaction.watched_read(start);
                let watched = watched.filter(|it| it.status(&read.checks) == ReadStatus::Committed);
                watched.map(|watched| Ticket::Watch(watched, read.checks.clone()))
            }
            Method::Watch => watch().map(|watched| Ticket::Watch(watched, read.checks.clone())),
            Method::Poll if !read.is_cross_shard => {
                watch().map(|it| Ticket::Poll(distributed.clone(), Some(it), read.checks.clone()))
            }
            Method::Poll | Method::Checked | Method::Hold | Method::OwnSnapshot => None,
        };
        self.client.ticket.is_some()
    }

    /// Prepares a statement. [`Self::finish_read`] must follow it.
    pub(crate) async fn prepare_read(
        &mut self,
        read: &ReadSet,
        catalog: &Catalog,
    ) -> Result<Prepared, Failure> {
        if self.prepare_read_now(read, catalog) {
            return Ok(Prepared::Ready);
        }
        let in_transaction = self.transaction.is_transactional();
        let started = Instant::now();
        let own = Prepared::OwnBranches(started);
        let (prepared, entered) = match self.method(read) {
            Method::Direct => (Prepared::Ready, Ok(())),
            Method::Poll if in_transaction || !read.is_cross_shard => {
                (Prepared::Ready, self.begin_polled_read(read).await)
            }
            // Only locks that last until every shard has responded show a transaction whole.
            Method::Poll => {
                self.transaction.begin_statement();
                (own, self.begin_polled_read(read).await)
            }
            Method::Watch | Method::Checked if in_transaction => {
                self.transaction.begin_implicitly();
                (Prepared::Ready, self.enter_checked(&read.checks).await)
            }
            Method::Watch | Method::Checked if read.is_cross_shard => {
                self.transaction.begin_read();
                self.transaction.note_snapshots();
                (own, self.enter_checked(&read.checks).await)
            }
            Method::Watch | Method::Checked => (Prepared::NeedsLockCheck, Ok(())),
            Method::TxnSnapshot => {
                self.transaction.begin_implicitly();
                (
                    Prepared::Ready,
                    self.enter_snapshot(read, SnapshotScope::Transaction, catalog).await,
                )
            }
            Method::Hold if self.hold_commits(read).await? => (Prepared::Ready, Ok(())),
            Method::Hold | Method::OwnSnapshot => {
                match in_transaction {
                    true => self.release_branches(),
                    false => self.transaction.begin_read(),
                }
                (own, self.enter_snapshot(read, SnapshotScope::Statement, catalog).await)
            }
        };
        if prepared != own {
            return entered.map(|()| prepared);
        }
        if entered.is_err() {
            self.end_own_branches(read, in_transaction).await;
        }
        let now = Instant::now();
        entered.map(|()| Prepared::OwnBranches(now + quick_read_limit(now - started)))
    }

    async fn begin_polled_read(&mut self, read: &ReadSet) -> Result<(), Failure> {
        let distributed = self.shared.distributed.clone();
        let watched = distributed.announcements().watch(read.shards());
        if watched.is_none() && read.kind == ReadKind::Consistent {
            // The check after the read would miss a branch that is compensated meanwhile.
            let decided = self.await_interruptibly(distributed.until_decided(&read.checks)).await?;
            decided.map_err(|shard| SqlError::read_in_doubt(&self.shard_name(shard)))?;
            let watch = Box::new(distributed.watch_aborts());
            self.client.ticket = Some(Ticket::Unannounced(distributed, watch, read.checks.clone()));
            return Ok(());
        }
        self.client.ticket = Some(Ticket::Poll(distributed, watched, read.checks.clone()));
        Ok(())
    }

    /// Holds the commits on the statement's rows. Returns false if it needs its own snapshots.
    async fn hold_commits(&mut self, read: &ReadSet) -> Result<bool, Failure> {
        let (distributed, rows) = (self.shared.distributed.clone(), read.rows());
        let has_choice = self.can_begin_own_branches();
        let limit = if has_choice { SHORT_HOLD } else { LONG_HOLD };
        let mut backoff = DeadlineBackoff::until(Instant::now() + COVERAGE_TIMEOUT);
        loop {
            let announcements = distributed.announcements();
            if announcements.covers(read.shards()) {
                let hold =
                    self.await_interruptibly(announcements.hold(rows.clone(), limit)).await?;
                if hold.covers(read.shards()) && !hold.has_overdue(&rows) {
                    self.client.ticket = Some(Ticket::Hold(distributed, hold, read.digest));
                    return Ok(true);
                }
            }
            if has_choice {
                return Ok(false);
            }
            if !self.await_interruptibly(backoff.pause()).await? {
                return Err(SqlError::cannot_hold_commits().into());
            }
        }
    }

    /// Ends a prepared statement's branches and ticket, and returns its result.
    pub(crate) async fn finish_read(
        &mut self,
        (read, prepared): (&ReadSet, Prepared),
        in_transaction: bool,
        done: Result<(), Failure>,
    ) -> Result<(), Failure> {
        if let Prepared::OwnBranches(quick_until) = prepared {
            if Instant::now() < quick_until {
                self.shared.distributed.slow_reads.remove(read.digest);
            }
            self.end_own_branches(read, in_transaction).await;
        }
        self.end_read_ticket(read, done)
    }

    /// Returns a statement's result. Sets [`Self::must_reread`] if its response was discarded and it
    /// should run again.
    pub(crate) fn end_read_ticket(
        &mut self,
        read: &ReadSet,
        done: Result<(), Failure>,
    ) -> Result<(), Failure> {
        match (self.client.end_ticket(), done) {
            (None, done) | (Some(_), done @ Err(Failure::Client(_) | Failure::Sql(_))) => done,
            // The discarded error may have ended the transaction.
            (Some(_), Err(Failure::Forwarded))
                if self.diagnostics.last_error() == Some(er::LOCK_DEADLOCK) =>
            {
                Err(SqlError::deadlock().into())
            }
            (Some(_), _) if self.registration.kill.state().is_some() => {
                Err(SqlError::interrupted().into())
            }
            (Some(_), _) if read.kind == ReadKind::Write => {
                Err(SqlError::rejected_in_doubt().into())
            }
            (Some(Unconfirmed::InDoubt(shard)), _) => {
                Err(SqlError::read_in_doubt(&self.shard_name(shard)).into())
            }
            (Some(Unconfirmed::Invalid), _) => {
                self.running.must_reread = read.is_repeatable && read.attempt < REREADS_MAX;
                Err(SqlError::snapshots_torn(read.attempt + 1).into())
            }
        }
    }

    async fn end_own_branches(&mut self, read: &ReadSet, in_transaction: bool) {
        // An error may already have ended the transaction.
        if !self.transaction.has_begun() {
            return;
        }
        if in_transaction {
            return self.release_branches();
        }
        let finish = self.transaction.finish(Verb::Rollback, Chain::No);
        if read.kind == ReadKind::Consistent && !self.temporary().is_any() {
            return self.finish_in_background(&finish);
        }
        // A failure closes the connection, which rolls back too.
        let _ = self.finish(finish).await;
    }

    /// Ends the branches of a READ COMMITTED transaction that has only read. It stays open.
    fn release_branches(&mut self) {
        self.transaction.begin_implicitly();
        let finish = self.transaction.leave_branches();
        self.finish_in_background(&finish);
    }
}
