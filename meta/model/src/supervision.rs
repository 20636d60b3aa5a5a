//! Catalog state of the supervisor: active handovers, the failover policy and the journal. Server
//! monitoring and failover decisions are implemented elsewhere.

use crate::id::{Epoch, ShardId};
use serde::{Deserialize, Serialize};
use std::{collections::VecDeque, fmt, str::FromStr};

/// Maximum number of journal entries; the oldest are evicted.
pub const NOTES_MAX: usize = 512;
/// Maximum length of a journal entry's text, in bytes.
pub const NOTE_BYTES_MAX: usize = 2_048;

/// An active replacement of a shard's primary. No statement is sent to the shard until it ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Handover {
    /// Failover or switchover.
    pub kind: HandoverKind,
    /// The epoch that started the handover, which identifies it uniquely.
    pub since: Epoch,
}

/// Why a primary is replaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum HandoverKind {
    /// The primary has failed. Requests in flight fail as lost.
    Failover,
    /// The operator requested the change. Work already started on the primary may finish.
    Switchover,
}

impl fmt::Display for HandoverKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            HandoverKind::Failover => "failover",
            HandoverKind::Switchover => "switchover",
        })
    }
}

/// What the supervisor does automatically when a primary fails.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum FailoverPolicy {
    /// Replace the primary.
    #[default]
    Auto,
    /// Only report what it would do.
    Suggest,
    /// Do nothing. Servers are still configured to match the catalog.
    Off,
}

impl FailoverPolicy {
    /// Returns the policy's public name.
    pub fn name(self) -> &'static str {
        match self {
            FailoverPolicy::Auto => "auto",
            FailoverPolicy::Suggest => "suggest",
            FailoverPolicy::Off => "off",
        }
    }
}

impl FromStr for FailoverPolicy {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let all = [FailoverPolicy::Auto, FailoverPolicy::Suggest, FailoverPolicy::Off];
        let found = all.into_iter().find(|policy| policy.name() == text);
        found.ok_or_else(|| format!("unknown failover policy {text:?}: use auto, suggest or off"))
    }
}

/// The supervisor's policy and journal.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Supervision {
    /// The failover policy.
    pub policy: FailoverPolicy,
    /// The most recent entries, oldest first.
    pub journal: VecDeque<SupervisorNote>,
    /// The number of the last entry. Numbers are consecutive.
    pub last_note: u64,
}

/// An entry in the supervisor's journal.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SupervisorNote {
    /// The sequence number.
    pub number: u64,
    /// Unix time in seconds, by the writer's clock.
    pub at_unix_s: u64,
    /// The shard that the entry concerns.
    pub shard: ShardId,
    /// The kind of entry: `seen`, `decided`, `done` or `refused`.
    pub kind: NoteKind,
    /// The human-readable message.
    pub text: String,
}

/// The kind of a journal entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NoteKind {
    /// A change was observed.
    Seen,
    /// An action was chosen.
    Decided,
    /// The action was completed.
    Done,
    /// The action was refused; the text gives the reason.
    Refused,
}

impl fmt::Display for NoteKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            NoteKind::Seen => "seen",
            NoteKind::Decided => "decided",
            NoteKind::Done => "done",
            NoteKind::Refused => "refused",
        })
    }
}
