//! Opens snapshots on several shards in which no distributed transaction is partially visible
//! (`shardline_read_consistency = atomic` or `strict`). [`shardline_txn::snapshots`] validates
//! them; torn snapshots are reopened.

use super::{
    committed::{roll_back, shown_rows},
    settings::ReadConsistency,
    transaction::{Access, branches::QueuedPreamble},
};
use crate::{
    error::{
        SqlError,
        failure::{BackendFailure, Failure},
    },
    execute::Executor,
};
use bytes::Bytes;
use shardline_backend::{PooledConnection, TextLimits};
use shardline_model::id::ShardId;
use shardline_txn::{
    snapshots::{Branches, ClusterTxnRows, ShardTxnRows, judge},
    sql::{self, Packet, SHOWN_MAX, StatementRole},
    xid::Xid,
};
use shardline_txn_driver::{
    anchor::{number, xid_of},
    fault,
    reads::DeadlineBackoff,
};
use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

/// How long to wait for the compensation of aborted transactions not known to be stuck.
const COMPENSATION_TIMEOUT: Duration = Duration::from_secs(1);

/// When the shards' transaction state is read.
#[derive(Clone, Copy, PartialEq, Eq)]
enum StateReadPoint {
    /// Before any snapshot is opened.
    Before,
    /// Inside a newly opened snapshot.
    InSnapshot,
}

impl Executor {
    /// Adds the shards as the first branches of the open transaction, with snapshots in which each
    /// distributed transaction is visible on all of its shards or on none.
    pub(crate) async fn open_snapshots(&mut self, shards: &[ShardId]) -> Result<(), Failure> {
        if !self.transaction.branches().is_empty() {
            let text = "cannot open consistent snapshots in a transaction that has already read";
            return Err(SqlError::internal(text).into());
        }
        self.transaction.open_snapshots();
        let mut connections = Vec::with_capacity(shards.len());
        let mut opened = Ok(());
        // Every statement takes its connections in the same order.
        for shard in shards {
            match self.connection(*shard).await {
                Ok(connection) => connections.push(connection),
                Err(failure) => {
                    opened = Err(failure);
                    break;
                }
            }
        }
        if opened.is_ok() {
            opened = match self.reads_strictly() {
                true => self.open_behind_barrier(&mut connections).await,
                false => self.open_until_atomic(&mut connections, DeadlineBackoff::start()).await,
            };
        }
        for connection in connections {
            match &opened {
                Ok(()) => self.leave(connection, Access::READ, false).await?,
                Err(_) => self.take_back(connection).await,
            }
        }
        if opened.is_ok() {
            self.transaction.note_snapshots();
        }
        opened
    }

    pub(super) async fn open_until_atomic(
        &mut self,
        connections: &mut [PooledConnection],
        mut patience: DeadlineBackoff,
    ) -> Result<(), Failure> {
        let distributed = self.shared.distributed.clone();
        let (mut settled, mut attempts) = (BTreeSet::new(), 0_u32);
        let mut undone = BTreeSet::new();
        let begun = Instant::now();
        let mut before = self.read_transaction_state(connections, StateReadPoint::Before).await?;
        loop {
            let now = self.read_transaction_state(connections, StateReadPoint::InSnapshot).await?;
            attempts += 1;
            undone.extend(distributed.recovery.branch_resolver.stuck.xids());
            let judgement = judge(&before, &now, &settled, &undone);
            if judgement.ask.is_empty() && !judgement.torn {
                self.transaction.note_undone(shows(&now, &undone));
                return Ok(());
            }
            let committed = self.await_interruptibly(distributed.committed(&judgement.ask)).await?;
            if committed.len() == judgement.ask.len() && !judgement.torn {
                self.transaction.note_undone(shows(&now, &undone));
                return Ok(());
            }
            // A transaction not compensated by now may be stuck. Its keys stay locked, so
            // statements that do not conflict with them need not wait.
            if begun.elapsed() > COMPENSATION_TIMEOUT {
                let doubted: Vec<_> = judgement.ask.iter().chain(&judgement.doubted).collect();
                let aborted = distributed.aborted(&doubted);
                undone.extend(self.await_interruptibly(aborted).await?);
            }
            if !self.await_interruptibly(patience.pause()).await? {
                return Err(SqlError::snapshots_torn(attempts).into());
            }
            // These snapshots are the "before" picture for the next attempt.
            settled.extend(committed);
            before = now;
        }
    }

    /// Reads the distributed transaction state of all shards concurrently.
    async fn read_transaction_state(
        &mut self,
        connections: &mut [PooledConnection],
        moment: StateReadPoint,
    ) -> Result<ClusterTxnRows, Failure> {
        let look = Packet::default().then(StatementRole::Plain, &sql::show());
        let mut entries = Vec::with_capacity(connections.len());
        let mut outcome = Ok(());
        for connection in connections.iter_mut() {
            match self.send_show(connection, &look, moment).await {
                Ok(entry) => entries.push(entry),
                Err(failure) => {
                    connection.poison();
                    outcome = Err(self.lost(connection.shard(), Access::READ, failure).await);
                    break;
                }
            }
        }
        let mut picture = ClusterTxnRows::new();
        for (connection, entry) in connections.iter_mut().zip(entries) {
            // Read every pending response, even if another shard failed.
            match self.read_show(connection, entry, &look).await {
                Ok(shown) => {
                    picture.insert(connection.shard(), shown);
                }
                Err(failure) => {
                    connection.poison();
                    outcome = Err(self.lost(connection.shard(), Access::READ, failure).await);
                }
            }
        }
        outcome.map(|()| picture)
    }

    async fn send_show(
        &mut self,
        connection: &mut PooledConnection,
        look: &Packet,
        moment: StateReadPoint,
    ) -> Result<Option<QueuedPreamble>, BackendFailure> {
        if connection.in_transaction() {
            roll_back(connection).await;
        }
        let entry = match moment {
            StateReadPoint::Before => None,
            StateReadPoint::InSnapshot => {
                let reached = fault::point("read.before_snapshot", connection.shard()).await;
                reached.map_err(|fault| BackendFailure::Lost(fault.to_string()))?;
                Some(self.queue_entry(connection, Access::READ, b"").await?)
            }
        };
        connection.queue_statements(look);
        connection.flush().await?;
        Ok(entry)
    }

    async fn read_show(
        &mut self,
        connection: &mut PooledConnection,
        entry: Option<QueuedPreamble>,
        look: &Packet,
    ) -> Result<ShardTxnRows, BackendFailure> {
        if let Some(entry) = entry {
            self.read_entry(connection, entry).await?;
        }
        let limits = TextLimits { rows_max: SHOWN_MAX, ..TextLimits::default() };
        let answer = connection.read_packet_response(look, limits).await?;
        let rows = shown_rows(answer)?;
        let told = |text: &str| BackendFailure::Told(SqlError::internal(text));
        if rows.len() >= SHOWN_MAX {
            return Err(told("a shard has too many in-doubt transactions to check"));
        }
        shown(&rows).ok_or_else(|| told("cannot decode a shard's list of transactions"))
    }
}

fn shows(picture: &ClusterTxnRows, xids: &BTreeSet<Xid>) -> bool {
    picture.values().any(|shown| shown.prepared.keys().any(|xid| xids.contains(xid)))
}

/// Decodes the rows of [`sql::show`].
fn shown(rows: &[Vec<Option<Bytes>>]) -> Option<ShardTxnRows> {
    let mut shown = ShardTxnRows::default();
    for row in rows {
        let [Some(kind), xid, first, second, participants] = row.as_slice() else { return None };
        let branches = || {
            let all = sql::participants_of(participants.as_ref()?)?;
            Some(all.into_iter().collect::<Branches>())
        };
        match number(kind)? {
            1 => {
                let anchor = ShardId(number(first.as_ref()?)?.try_into().ok()?);
                shown.prepared.insert(xid_of(xid.as_ref()?)?, (anchor, branches()?));
            }
            2 => {
                shown.decided.insert(xid_of(xid.as_ref()?)?, branches()?);
            }
            3 => {
                shown.marks.insert(number(first.as_ref()?)?, number(second.as_ref()?)?);
            }
            _ => return None,
        }
    }
    Some(shown)
}

impl Executor {
    /// Whether the new transaction keeps its first snapshot, as under REPEATABLE READ.
    pub(crate) fn keeps_one_snapshot(&self) -> bool {
        let chosen = self.transaction.isolation().map(str::to_owned);
        let chosen = chosen.or_else(|| self.state.isolation());
        chosen.is_none_or(|chosen| chosen.to_ascii_uppercase().contains("REPEATABLE READ"))
    }

    /// Whether the session's snapshots are opened under a commit barrier.
    pub(crate) fn reads_strictly(&self) -> bool {
        self.settings.read_consistency == ReadConsistency::Strict
    }
}
