//! The commands and events exchanged between a commit's coordinator and its driver.

use crate::outcome::{AbortResult, BranchResolution, Outcome};
use shardline_model::id::ShardId;
use smallvec::SmallVec;
use std::time::Instant;

/// The shards of a commit. There is at least one branch: a single written shard commits locally.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Participants {
    /// The first shard written.
    pub anchor: ShardId,
    /// The other shards written, each once, without the anchor.
    pub branches: SmallVec<ShardId, 4>,
    /// Shards only read from.
    pub readers: SmallVec<ShardId, 4>,
    /// The participants whose lock check must run on a control connection. The other written shards
    /// run the check in their own packets.
    pub checks: SmallVec<ShardId, 4>,
}

/// An instruction to the driver. A command that names events is answered by exactly one of them,
/// possibly late; the driver applies a timeout to each.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Command {
    /// Check for conflicting locks on a control connection, and query the anchors of their holders
    /// -> [`Event::Checked`]. The decide packet then needs no check of its own on that shard.
    Check(ShardId),
    /// Send the prepare packet on the branch's own connection -> [`Event::Prepared`],
    /// [`Event::PrepareFailed`], [`Event::PrepareLocked`].
    Prepare(ShardId),
    /// Like [`Command::Check`] for a branch, including the locks that it will take ->
    /// [`Event::HoldersAsked`]. The next prepare takes over the locks of committed holders.
    AskHolders(ShardId),
    /// Send COMMIT on a read-only participant's connection -> [`Event::ReaderEnded`]. Its read
    /// locks were held until the transaction had all its locks, which preserves two-phase locking.
    EndReader(ShardId),
    /// Send the decide packet on the anchor's own connection -> [`Event::Decided`],
    /// [`Event::DecideLocked`], [`Event::DecideFailed`].
    Decide,
    /// Roll back on the participant's own connection, or close it. No event.
    Rollback(ShardId),
    /// Send the abort packet to the anchor on a control connection -> [`Event::Abort`].
    InsertAborted,
    /// Kill the backend connection that held the anchor's transaction, unless it is waiting
    /// for a replica's acknowledgement -> [`Event::Killed`].
    KillAnchor,
    /// Fence or compensate a branch, on a control connection -> [`Event::Settled`].
    ResolveBranch(ShardId),
    /// Deliver [`Event::Time`] at or after this time. The next `WakeAt` replaces this one.
    WakeAt(Instant),
    /// Report the outcome to the client. Issued once.
    Answer(Outcome),
    /// Raise an alarm for a condition that should never occur.
    Alarm(Alarm),
    /// The commit is finished; later events are ignored.
    Finish(CommitEnding),
}

/// A condition that should never occur.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Alarm {
    /// The `gtx` row says COMMITTED, although this coordinator never decided to commit.
    CommittedByAnother,
    /// A branch cannot be compensated: its rows were changed directly on the shard.
    Stuck(ShardId),
}

/// The state in which the coordinator leaves the transaction's protocol rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CommitEnding {
    /// Committed; the rows can be forgotten.
    Committed,
    /// Aborted, with every branch resolved. The tombstone (the ABORTED `gtx` row) remains.
    Aborted,
    /// Aborted before any branch could have committed, so no shard has a row for it.
    NeverPrepared,
    /// Unfinished; recovery takes over.
    HandedOver,
}

/// Whether a branch whose prepare failed may have committed anyway.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BranchFate {
    /// The branch never commits: a statement before COMMIT failed, or the packet was not sent.
    Uncommitted,
    /// The branch may have committed or may still commit: no response, or COMMIT itself failed.
    Unknown,
}

/// Why the decide packet did not return OK.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DecideFailure {
    /// The packet was not sent, or a statement before its COMMIT failed.
    Uncommitted,
    /// The packet was sent but got no response, or COMMIT itself failed.
    Unknown,
}

/// The state of the transactions that hold conflicting locks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HolderState {
    /// All committed, or their locks are gone.
    Free,
    /// A holder is in doubt, is aborted but not yet compensated, or could not be looked up.
    Held,
}

/// An input to the coordinator, usually the result of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    /// The client sent COMMIT. The first event, delivered once.
    Begin,
    /// The result of [`Command::Check`].
    Checked(ShardId, HolderState),
    /// The branch has committed locally.
    Prepared(ShardId),
    /// The prepare packet did not return OK.
    PrepareFailed(ShardId, BranchFate),
    /// A lock of another transaction stopped the prepare packet before its COMMIT.
    PrepareLocked(ShardId),
    /// The result of [`Command::AskHolders`].
    HoldersAsked(ShardId, HolderState),
    /// A read-only participant's COMMIT returned OK (true) or failed (false).
    ReaderEnded(ShardId, bool),
    /// The decision is durable.
    Decided,
    /// A lock of another transaction stopped the decide packet before its COMMIT.
    DecideLocked,
    /// The decide packet did not return OK.
    DecideFailed(DecideFailure),
    /// The result of [`Command::InsertAborted`].
    Abort(AbortResult),
    /// The connection was killed, was already gone, or could not be killed.
    Killed,
    /// The result of [`Command::Settle`].
    BranchResolved(ShardId, BranchResolution),
    /// Time has passed.
    Time,
    /// This proxy's lease has ended; other proxies resolve what it leaves behind.
    Fenced,
}

/// The commands of one step.
pub type Commands = SmallVec<Command, 6>;
