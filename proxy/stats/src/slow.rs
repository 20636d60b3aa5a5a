//! The in-memory log of recent slow statements, in order of completion.

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use shardline_model::id::ShardId;
use std::{collections::VecDeque, sync::Arc, time::Duration};

/// Maximum number of statements retained.
const KEPT_MAX: usize = 1_000;

/// How long a shard took for its part.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShardTime {
    /// The shard.
    pub shard: ShardId,
    /// Time from the statement's start to the end of this shard's last response; `None` if unmeasured.
    pub took: Option<Duration>,
}

/// An entry in the slow statement log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SlowStatement {
    /// The entry's sequence number, starting at 1.
    pub number: u64,
    /// When the statement finished, in Unix milliseconds.
    pub unix_ms: u64,
    /// The statement's latency.
    pub took: Duration,
    /// The digest id.
    pub digest: u64,
    /// The normalized SQL text, with placeholders for literals.
    pub text: Arc<str>,
    /// The SQL text including literals, which not every user may see; `None` if too long.
    pub sample: Option<Arc<str>>,
    /// The database it ran in.
    pub database: Option<Arc<str>>,
    /// The user name.
    pub user: String,
    /// The client's address.
    pub host: String,
    /// The session's connection id.
    pub session: u32,
    /// The error number, if the statement failed.
    pub error: Option<u16>,
    /// The shards it ran on.
    pub shards: Vec<ShardTime>,
    /// Its latency by phase.
    #[serde(default)]
    pub timings: crate::Timings,
    /// Rows returned or changed.
    #[serde(default)]
    pub rows: u64,
}

/// A ring buffer of slow statements.
#[derive(Debug, Default)]
pub(super) struct SlowLog {
    kept: Mutex<SlowLogBuffer>,
}

#[derive(Debug, Default)]
struct SlowLogBuffer {
    last: u64,
    statements: VecDeque<Arc<SlowStatement>>,
}

impl SlowLog {
    pub(super) fn push(&self, mut statement: SlowStatement) {
        let mut kept = self.kept.lock();
        kept.last += 1;
        statement.number = kept.last;
        if kept.statements.len() >= KEPT_MAX {
            kept.statements.pop_front();
        }
        kept.statements.push_back(Arc::new(statement));
    }

    pub(super) fn since(&self, number: u64) -> Vec<Arc<SlowStatement>> {
        let kept = self.kept.lock();
        kept.statements.iter().filter(|one| one.number > number).cloned().collect()
    }
}
