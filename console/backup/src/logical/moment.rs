//! Sessions that see one and the same moment of all shards. One alone opens its snapshots behind a commit barrier, which
//! nobody feels. For several to see the same, nobody may write while they open theirs: the cluster's read lock sees to
//! that, for fifteen seconds at most.

use super::{
    crew::Crew,
    session::{Login, Session},
};
use shardline_admin::error::OperationError;
use shardline_base::unix_s;
use shardline_meta_client::MetaClient;
use shardline_model::catalog::Catalog;
use std::{sync::Arc, time::Duration};

/// Opens snapshots of all shards that belong to one moment.
pub(super) const SNAPSHOT: &str = "START TRANSACTION WITH CONSISTENT SNAPSHOT";
/// How long the lock waits for transactions that write, in seconds; then one session has to do.
const LOCK_WAIT_S: u32 = 5;

/// How long the snapshots may take to be opened, and the lock to be given up: nobody writes meanwhile.
const HELD_MAX: Duration = Duration::from_secs(5);

/// A moment, and who sees it.
pub(super) struct Moment {
    /// In a transaction each.
    pub(super) sessions: Vec<Session>,
    /// The catalog of that moment.
    pub(super) catalog: Catalog,
    /// When it was.
    pub(super) unix_s: u64,
}

impl Moment {
    /// Opens so many sessions, or one where long transactions are in the way.
    pub(super) async fn open(
        crew: &Crew,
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
                1 => alone(&mut sessions[0], &meta).await?,
                _ => together(&login, &mut sessions, &meta).await?,
            };
            Ok(Self { sessions, catalog, unix_s })
        })
        .await
    }
}

/// A copy: whoever holds the client's own keeps proxies from acknowledging newer ones.
fn now(meta: &MetaClient) -> (Catalog, u64) {
    (Catalog::clone(&meta.catalog()), unix_s())
}

async fn alone(session: &mut Session, meta: &MetaClient) -> Result<(Catalog, u64), OperationError> {
    session.run(SNAPSHOT).await?;
    Ok(now(meta))
}

/// Opens the snapshots of all sessions while nobody writes.
async fn together(
    login: &Login,
    sessions: &mut Vec<Session>,
    meta: &MetaClient,
) -> Result<(Catalog, u64), OperationError> {
    let mut lock = Session::open(login).await?;
    lock.run(&format!("SET lock_wait_timeout = {LOCK_WAIT_S}")).await?;
    if !lock.run_unless_locked("FLUSH TABLES WITH READ LOCK").await? {
        tracing::info!("long transactions write: one session reads the backup");
        sessions.truncate(1);
        return alone(&mut sessions[0], meta).await;
    }
    let opened = sessions.iter_mut().map(|session| session.run(SNAPSHOT));
    let opened = tokio::time::timeout(HELD_MAX, futures_util::future::join_all(opened)).await;
    let now = now(meta);
    // Given up in any case, if need be with its session: others wait for it.
    let unlocked = tokio::time::timeout(HELD_MAX, lock.run("UNLOCK TABLES")).await;
    drop(lock);
    let late = |_| {
        let message = format!("the shards showed no moment within {} s", HELD_MAX.as_secs());
        OperationError::timed_out("moment", message)
            .hint("is a shard busy or away? shardline status; then take the backup again")
    };
    unlocked.map_err(late)??;
    opened.map_err(late)?.into_iter().collect::<Result<(), _>>().map(|()| now)
}
