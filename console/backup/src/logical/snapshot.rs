//! Opens sessions that share one consistent snapshot of all shards. A single session needs only a
//! commit barrier, which clients do not notice. Several sessions need writes blocked while they
//! open their snapshots; the cluster's read lock does that, for at most 15 s.

use super::{
    session::{Login, Session},
    worker_pool::WorkerPool,
};
use shardline_admin::error::OperationError;
use shardline_base::unix_s;
use shardline_meta_client::MetaClient;
use shardline_model::catalog::Catalog;
use std::{sync::Arc, time::Duration};

/// Opens a consistent snapshot of all shards.
pub(super) const SNAPSHOT: &str = "START TRANSACTION WITH CONSISTENT SNAPSHOT";
/// Seconds the read lock waits for write transactions before falling back to one session.
const LOCK_WAIT_S: u32 = 5;

/// Timeout for opening the snapshots, and for unlocking. Writes are blocked meanwhile.
const HELD_MAX: Duration = Duration::from_secs(5);

/// A consistent snapshot and the sessions that share it.
pub(super) struct ConsistentSnapshot {
    /// The sessions, each with an open transaction.
    pub(super) sessions: Vec<Session>,
    /// The catalog at the snapshot.
    pub(super) catalog: Catalog,
    /// Time of the snapshot, in Unix seconds.
    pub(super) unix_s: u64,
}

impl ConsistentSnapshot {
    /// Opens `wanted` sessions, or only one if long transactions block the read lock.
    pub(super) async fn open(
        crew: &WorkerPool,
        login: &Login,
        meta: &Arc<MetaClient>,
        wanted: usize,
    ) -> Result<Self, OperationError> {
        let (login, meta) = (login.clone(), meta.clone());
        crew.run(async move {
            let mut sessions = Vec::new();
            for _ in 0..wanted.max(1) {
                sessions.push(Session::open(&login).await?);
            }
            let (catalog, unix_s) = match sessions.len() {
                1 => open_single(&mut sessions[0], &meta).await?,
                _ => open_under_lock(&login, &mut sessions, &meta).await?,
            };
            Ok(Self { sessions, catalog, unix_s })
        })
        .await
    }
}

/// Clones the catalog: holding the client's snapshot would block acknowledging newer epochs.
fn now(meta: &MetaClient) -> (Catalog, u64) {
    (Catalog::clone(&meta.catalog()), unix_s())
}

async fn open_single(
    session: &mut Session,
    meta: &MetaClient,
) -> Result<(Catalog, u64), OperationError> {
    session.run(SNAPSHOT).await?;
    Ok(now(meta))
}

/// Opens the snapshots of all sessions under the read lock.
async fn open_under_lock(
    login: &Login,
    sessions: &mut Vec<Session>,
    meta: &MetaClient,
) -> Result<(Catalog, u64), OperationError> {
    let mut lock = Session::open(login).await?;
    lock.run(&format!("SET lock_wait_timeout = {LOCK_WAIT_S}")).await?;
    if !lock.run_unless_locked("FLUSH TABLES WITH READ LOCK").await? {
        tracing::info!("read lock blocked by long write transactions; backing up with one session");
        sessions.truncate(1);
        return open_single(&mut sessions[0], meta).await;
    }
    let opened = sessions.iter_mut().map(|session| session.run(SNAPSHOT));
    let opened = tokio::time::timeout(HELD_MAX, futures_util::future::join_all(opened)).await;
    let now = now(meta);
    // Always release the lock, by closing its session if necessary: writers are waiting.
    let unlocked = tokio::time::timeout(HELD_MAX, lock.run("UNLOCK TABLES")).await;
    drop(lock);
    let late = |_| {
        let message = format!("cannot open a consistent snapshot within {} s", HELD_MAX.as_secs());
        OperationError::timed_out("moment", message)
            .hint("check shardline status for a busy or unreachable shard, then retry")
    };
    unlocked.map_err(late)??;
    opened.map_err(late)?.into_iter().collect::<Result<(), _>>().map(|()| now)
}
