//! Transaction isolation levels, and the one that the servers use unless a session chooses.

use crate::Distributed;
use shardline_base::Shutdown;
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};

/// Interval between reads of the servers' default.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
const READ_DEFAULT: &str =
    "SHOW GLOBAL VARIABLES WHERE Variable_name IN ('tx_isolation', 'transaction_isolation')";

/// An isolation level.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Isolation {
    /// REPEATABLE READ.
    RepeatableRead,
    /// READ COMMITTED.
    ReadCommitted,
    /// READ UNCOMMITTED.
    ReadUncommitted,
    /// SERIALIZABLE.
    Serializable,
}

impl Isolation {
    const ALL: [Self; 4] =
        [Self::RepeatableRead, Self::ReadCommitted, Self::ReadUncommitted, Self::Serializable];

    /// Returns the level that an upper-case text names, or that a variable's number stands for.
    pub fn of(text: &str) -> Self {
        match text {
            _ if text.ends_with("UNCOMMITTED") || text == "0" => Self::ReadUncommitted,
            _ if text.ends_with("COMMITTED") || text == "1" => Self::ReadCommitted,
            _ if text.ends_with("SERIALIZABLE") || text == "3" => Self::Serializable,
            _ => Self::RepeatableRead,
        }
    }
}

/// The servers' global isolation level.
#[derive(Debug, Default)]
pub struct ServerIsolation {
    level: AtomicUsize,
    has_differed: AtomicBool,
}

impl ServerIsolation {
    /// The level of the first shard that responds.
    pub fn level(&self) -> Isolation {
        Isolation::ALL[self.level.load(Ordering::Relaxed)]
    }

    /// Whether a connection may have begun with another level than REPEATABLE READ.
    pub fn has_differed(&self) -> bool {
        self.has_differed.load(Ordering::Relaxed)
    }
}

/// Keeps [`Distributed::server_isolation`] current, until shutdown.
pub async fn follow(distributed: Arc<Distributed>, stop: Shutdown) {
    let (Distributed { control, meta, server_isolation, .. }, relaxed) =
        (&*distributed, Ordering::Relaxed);
    let poll = async {
        loop {
            let shards = meta.catalog().shard_ids();
            let reads = shards.into_iter().map(|shard| control.query(shard, READ_DEFAULT));
            let results = futures_util::future::join_all(reads).await.into_iter();
            let texts = results.filter_map(|result| result.ok()?.rows.pop()?.pop()?);
            let levels: Vec<_> =
                texts.map(|it| Isolation::of(&String::from_utf8_lossy(&it))).collect();
            let differs = levels.iter().any(|level| *level != Isolation::RepeatableRead);
            server_isolation.has_differed.fetch_or(differs, relaxed);
            if let Some(level) = levels.first() {
                server_isolation.level.store(*level as usize, relaxed);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    let _: Option<()> = stop.or(poll).await;
}
