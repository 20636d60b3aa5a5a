//! The cache of parsed stored procedures.

use parking_lot::Mutex;
use shardline_error::SqlError;
use shardline_model::id::ShardId;
use shardline_router::{
    lexer::SqlMode,
    plan::Routine,
    procedure::{self, Procedure},
};
use std::{collections::HashMap, sync::Arc, time::Instant};

/// The cache of compiled procedures, keyed by source.
#[derive(Default)]
pub(crate) struct ProcedureCache {
    known: Mutex<HashMap<Source, Arc<Procedure>>>,
    /// The last attempt to create each conversion function.
    pub(crate) converting: Mutex<HashMap<String, CreationAttempt>>,
}

/// An attempt to create a function on all shards.
pub(crate) struct CreationAttempt {
    /// The newest shard at that time.
    pub(crate) newest: Option<ShardId>,
    /// When to try again, if it failed.
    pub(crate) retry_at: Option<Instant>,
}

impl ProcedureCache {
    pub(crate) fn of(
        &self,
        routine: Routine,
        text: &[u8],
        mode: SqlMode,
    ) -> Result<Arc<Procedure>, SqlError> {
        let key = (mode, text.into());
        if let Some(known) = self.known.lock().get(&key) {
            return Ok(known.clone());
        }
        let read = match routine {
            Routine::Procedure => procedure::read(text, mode),
            Routine::Function => procedure::read::read_function(text, mode),
        };
        let read = read.map_err(|refusal| SqlError::refused(&refusal))?;
        let read = Arc::new(read);
        let mut known = self.known.lock();
        if known.len() >= KNOWN_MAX {
            known.clear();
        }
        known.insert(key, read.clone());
        Ok(read)
    }
}

/// Maximum number of entries in each cache of [`ProcedureCache`].
pub(crate) const KNOWN_MAX: usize = 1_000;

/// The SQL mode and the text of a definition.
pub(crate) type Source = (SqlMode, Box<[u8]>);
