//! The per-database guard, which determines whether writers check locks and whether transactions
//! may write to multiple shards. This defines the states and valid transitions; the proxies drive
//! them.

use crate::id::Epoch;
use serde::{Deserialize, Serialize};
use std::fmt;

/// The state of a database's guard.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum GuardState {
    /// Writers do not check locks; distributed writes are not allowed.
    #[default]
    Off,
    /// Writers check locks; distributed writes are not allowed yet.
    Raising,
    /// Writers check locks; distributed writes are allowed.
    On,
    /// Writers check locks; new distributed writes are not allowed.
    Lowering,
}

impl GuardState {
    /// Whether a write must check locks.
    pub fn checks(self) -> bool {
        match self {
            GuardState::Off => false,
            GuardState::Raising | GuardState::On | GuardState::Lowering => true,
        }
    }

    /// Whether a transaction may write to a second shard. If not, the proxy raises the guard and
    /// waits.
    pub fn allows_distributed(self) -> bool {
        match self {
            GuardState::On => true,
            GuardState::Off | GuardState::Raising | GuardState::Lowering => false,
        }
    }

    /// Whether this state may follow `before`. Only `Lowering` leads to `Off`, because locks may
    /// exist in the other states.
    pub fn may_follow(self, before: GuardState) -> bool {
        match (before, self) {
            (GuardState::Off, GuardState::Raising)
            | (GuardState::Raising | GuardState::Lowering, GuardState::On)
            | (GuardState::On, GuardState::Lowering)
            | (GuardState::Lowering, GuardState::Off) => true,
            (GuardState::Off, GuardState::Off | GuardState::On | GuardState::Lowering)
            | (GuardState::Raising, GuardState::Off | GuardState::Raising | GuardState::Lowering)
            | (GuardState::On, GuardState::Off | GuardState::Raising | GuardState::On)
            | (GuardState::Lowering, GuardState::Raising | GuardState::Lowering) => false,
        }
    }
}

impl fmt::Display for GuardState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            GuardState::Off => "off",
            GuardState::Raising => "raising",
            GuardState::On => "on",
            GuardState::Lowering => "lowering",
        })
    }
}

/// A guard in the catalog. [`GuardState::Off`] is represented by having no entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Guard {
    /// The current state.
    pub state: GuardState,
    /// The epoch that set the state. A proxy that acknowledges it uses no older state.
    pub since: Epoch,
}

impl fmt::Display for Guard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} (since epoch {})", self.state, self.since)
    }
}
