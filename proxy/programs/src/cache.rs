//! What a proxy remembers of stored programs, for all its sessions.

use bytes::Bytes;
use parking_lot::Mutex;
use shardline_error::SqlError;
use shardline_meta_client::memo::Memo;
use shardline_model::id::{ShardId, TableId};
use shardline_router::{
    lexer::SqlMode,
    plan::{Routine, TableName},
    procedure::{self, Procedure},
};
use std::{collections::HashMap, sync::Arc, time::Instant};

/// The compiled programs, and what they would otherwise ask the servers each time.
#[derive(Default)]
pub struct ProgramCache {
    known: Mutex<HashMap<Source, Arc<Procedure>>>,
    /// The last attempt to create each conversion function.
    pub(crate) converting: Mutex<HashMap<String, CreationAttempt>>,
    pub(crate) procedures: Memo<TableName, DefinitionRow>,
    /// The definitions of functions.
    pub functions: Memo<TableName, DefinitionRow>,
    /// For a time zone and a year, the days since the epoch on which an hour repeats.
    pub(crate) repeating_days: Memo<(String, i16), Vec<i64>>,
    /// The procedures with loops that have recently finished quickly.
    pub(crate) short_loops: Memo<TableName, ()>,
    /// The CHECK constraints on a table's columns.
    pub(crate) column_checks: Memo<TableId, Vec<String>>,
}

/// A row of SHOW CREATE PROCEDURE or SHOW CREATE FUNCTION.
pub type DefinitionRow = Vec<Option<Bytes>>;

/// An attempt to create a function on all shards.
pub(crate) struct CreationAttempt {
    /// The newest shard at that time.
    pub(crate) newest: Option<ShardId>,
    /// When to try again, if it failed.
    pub(crate) retry_at: Option<Instant>,
}

impl ProgramCache {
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

/// Maximum number of entries in each cache of [`ProgramCache`].
pub(crate) const KNOWN_MAX: usize = 1_000;

/// The SQL mode and the text of a definition.
pub(crate) type Source = (SqlMode, Box<[u8]>);
