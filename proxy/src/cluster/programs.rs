//! The cache of parsed stored procedures.

use crate::error::SqlError;
use parking_lot::Mutex;
use shardline_model::id::ShardId;
use shardline_router::{
    lexer::SqlMode,
    procedure::{self, Procedure},
};
use std::{collections::HashMap, sync::Arc};

/// Programs by what they were read from.
#[derive(Default)]
pub(crate) struct Programs {
    known: Mutex<HashMap<Source, Arc<Procedure>>>,
    /// Conversions that were made, with the newest shard of then.
    pub(crate) converting: Mutex<HashMap<String, Option<ShardId>>>,
}

impl Programs {
    pub(crate) fn of(&self, text: &[u8], mode: SqlMode) -> Result<Arc<Procedure>, SqlError> {
        let key = (mode, text.into());
        if let Some(known) = self.known.lock().get(&key) {
            return Ok(known.clone());
        }
        let read = procedure::read(text, mode).map_err(|refusal| SqlError::refused(&refusal))?;
        let read = Arc::new(read);
        let mut known = self.known.lock();
        if known.len() >= KNOWN_MAX {
            known.clear();
        }
        known.insert(key, read.clone());
        Ok(read)
    }
}

/// Definitions that a proxy keeps as programs.
pub(crate) const KNOWN_MAX: usize = 1_000;

/// A definition's text, and how it is read.
pub(crate) type Source = (SqlMode, Box<[u8]>);
