//! Opens snapshots without relying on announcements. [`shardline_txn::snapshots`] validates them by
//! the commit protocol's rows, and torn ones are reopened.

use super::{HOLD_LIMIT, SnapshotStart};
use crate::{
    Distributed,
    anchor::{number, xid_of},
    announce::CommitHold,
    reads::DeadlineBackoff,
};
use bytes::Bytes;
use futures_util::future::join_all;
use shardline_backend::{BackendError, PooledConnection, TextLimits};
use shardline_model::{er, id::ShardId};
use shardline_txn::{
    lock_key::LockCheck,
    snapshots::{Branches, ClusterTxnRows, ShardTxnRows, judge},
    sql::{self, SHOWN_MAX},
    xid::Xid,
};
use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

/// How long to wait for the compensation of aborted transactions not known to be stuck.
const COMPENSATION_TIMEOUT: Duration = Duration::from_secs(1);
/// Errors of a shard without the `_shardline` tables, which never had a distributed transaction.
const NO_TABLES: [u16; 2] = [er::NO_SUCH_TABLE, er::BAD_DB_ERROR];

/// Why snapshots could not be opened.
#[derive(Debug)]
pub enum SnapshotError {
    /// A shard failed.
    Backend(ShardId, BackendError),
    /// Each of this many attempts showed a transaction in part.
    Torn(u32),
}

/// A consistent set of snapshots. It holds announced commits until it is dropped.
pub struct Validated {
    rows: ClusterTxnRows,
    undone: BTreeSet<Xid>,
    hold: CommitHold,
}

impl Validated {
    /// Lets the commits go on.
    pub fn release_commits(&self) {
        self.hold.release();
    }

    /// Whether the snapshots show rows of aborted transactions, so that reads need a lock check.
    pub fn shows_undone(&self) -> bool {
        self.rows.values().flat_map(|it| it.prepared.keys()).any(|xid| self.undone.contains(xid))
    }

    /// Whether another snapshot of a shard shows the same distributed transactions.
    pub fn agrees(&self, shard: ShardId, other: &ShardTxnRows) -> bool {
        self.rows.get(&shard) == Some(other)
    }
}

impl Distributed {
    /// Starts a transaction on each connection, again and again until their snapshots are
    /// consistent. Not cancel-safe for the connections.
    pub async fn open_validated(
        &self,
        start: &SnapshotStart,
        connections: &mut [PooledConnection],
        mut backoff: DeadlineBackoff,
    ) -> Result<Validated, SnapshotError> {
        let (mut settled, mut undone) = (BTreeSet::new(), BTreeSet::new());
        let (begun, mut attempts) = (Instant::now(), 0);
        loop {
            // The hold is not needed for safety. It keeps busy writers from starving the reader.
            let hold = self.announcements().hold(LockCheck::everything(), HOLD_LIMIT).await;
            let before = read_all(connections, None).await?;
            let rows = read_all(connections, Some(start)).await?;
            attempts += 1;
            undone.extend(self.recovery.branch_resolver.stuck.xids());
            let judgement = judge(&before, &rows, &settled, &undone);
            if judgement.torn || !judgement.ask.is_empty() {
                hold.release();
            }
            let committed = self.committed(&judgement.ask).await;
            if committed.len() == judgement.ask.len() && !judgement.torn {
                return Ok(Validated { rows, undone, hold });
            }
            // A transaction not compensated by now may be stuck. Its keys stay locked, so
            // statements that do not conflict with them need not wait.
            if begun.elapsed() > COMPENSATION_TIMEOUT {
                let doubted: Vec<_> = judgement.ask.iter().chain(&judgement.doubted).collect();
                undone.extend(self.aborted(&doubted).await);
            }
            if !backoff.pause().await {
                return Err(SnapshotError::Torn(attempts));
            }
            settled.extend(committed);
        }
    }

    /// Opens the snapshot of a running transaction, unless it has one, and returns whether it shows
    /// every distributed transaction so far. The caller holds new commits.
    pub async fn has_current_snapshot(
        &self,
        branch: &mut PooledConnection,
    ) -> Result<bool, BackendError> {
        let latest = self.control.query(branch.shard(), &sql::show()).await;
        let latest = latest.ok().and_then(|result| decode(&result.rows));
        let own = read_txn_rows(branch).await?;
        Ok(latest.is_some_and(|latest| own.is_as_recent_as(&latest)))
    }
}

/// Reads all shards concurrently: in new snapshots, or without `start` outside any.
async fn read_all(
    connections: &mut [PooledConnection],
    start: Option<&SnapshotStart>,
) -> Result<ClusterTxnRows, SnapshotError> {
    let shards: Vec<ShardId> = connections.iter().map(|it| it.shard()).collect();
    let read = join_all(connections.iter_mut().map(|it| read_one(it, start))).await;
    let with_shard = |(shard, rows): (ShardId, Result<_, _>)| {
        rows.map(|rows| (shard, rows)).map_err(|error| SnapshotError::Backend(shard, error))
    };
    shards.into_iter().zip(read).map(with_shard).collect()
}

async fn read_one(
    connection: &mut PooledConnection,
    start: Option<&SnapshotStart>,
) -> Result<ShardTxnRows, BackendError> {
    if let Some(start) = start {
        start.run(connection).await?;
    } else if connection.in_transaction() {
        connection.query_ok(sql::ROLLBACK.as_bytes()).await?;
    }
    read_txn_rows(connection).await
}

/// Reads the commit protocol's rows as the connection's transaction sees them.
pub async fn read_txn_rows(
    connection: &mut PooledConnection,
) -> Result<ShardTxnRows, BackendError> {
    let limits = TextLimits { rows_max: SHOWN_MAX - 1, ..TextLimits::default() };
    let rows = match connection.query_rows(sql::show().as_bytes(), limits).await {
        Err(BackendError::Server { error, .. }) if NO_TABLES.contains(&error.code) => Vec::new(),
        result => result?.rows,
    };
    decode(&rows).ok_or_else(|| connection.unexpected("cannot decode its list of transactions"))
}

/// Decodes the rows of [`sql::show`].
fn decode(rows: &[Vec<Option<Bytes>>]) -> Option<ShardTxnRows> {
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
