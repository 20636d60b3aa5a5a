//! The commit protocol for distributed transactions (anchor-last compensation), as pure state
//! machines. Nothing here does I/O, reads a clock or is async; a driver executes the commands.
//!
//! # Protocol summary
//!
//! A transaction's branches stay open until COMMIT. Then every written shard but one commits its
//! data together with a `branch` row and `rlock` rows, which block other writers (*prepare*). Once
//! all have, the last shard, the *anchor*, commits its data together with `gtx(xid, COMMITTED)`
//! (*decide*). Any process in doubt inserts `gtx(xid, ABORTED)`: the primary key admits one row,
//! and that row is the outcome. The branches of an aborted transaction are compensated from their
//! binlog. See `docs/internals/commit-protocol.md`.
//!
//! # Modules, in reading order
//!
//! | Module | Purpose | Driven by |
//! |---|---|---|
//! | [`xid`], [`outcome`], [`rules`] | ids, decisions, and the meaning of a missing row | |
//! | [`lock_key`] | what a branch locks and what a write must find unlocked | sessions |
//! | [`commit`], [`coordinator`] | one commit, from COMMIT to the response | a session |
//! | [`recovery`] | one abandoned transaction | each proxy |
//! | [`forget`] | an incarnation's xids, in-doubt set and forgetting | each proxy |
//! | [`fencing`], [`sweep`] | cleanup of a dead incarnation | the janitor |
//! | [`snapshots`] | whether snapshots show transactions atomically | an `atomic` read |
//! | [`guard`] | whether writers run lock checks | a proxy that needs them; the janitor |
//! | [`announce`] | the in-doubt rows that a proxy knows from memory | each proxy |
//! | [`barrier`] | the consistent snapshot of a `strict` read | readers and blocked statements |
//! | [`sql`] | tables and multi-statement packets | the drivers |
//!
//! # Requirements on a driver
//!
//! - **Exactly one event for each command that has one**, within a timeout. Report anything
//!   uncertain as the uncertain variant: a missing response is `BranchFate::Unknown`,
//!   `DecideFailure::Unknown`, `AbortAnswer::Unreachable` or `Settlement::Failed`. Only an error of
//!   a statement before COMMIT, or a packet of which no byte was written, is `Uncommitted`. An
//!   error of COMMIT itself is `Unknown`.
//! - **Rollback** closes a connection that has an outstanding response, or whose packet failed
//!   partway and cannot be rolled back. A connection with an outstanding response at
//!   `Command::Finish` is closed too.
//! - **InsertAborted, KillAnchor, Settle and Check** use control connections
//!   ([`sql::CONTROL_SESSION`]), never the transaction's own.
//! - **KillAnchor** kills one thread, only after the process list shows that it belongs to the
//!   incarnation's account, and never while it waits for a replica's acknowledgement: killing it
//!   then would expose data that a failover can lose.
//! - **Settle** runs [`sql::fence_branch`]; on error 1062 it runs [`sql::lock_branch_row`], the
//!   undo and [`sql::finish_compensation`] as one local transaction. A writer that locks a row to
//!   be undone is killed: it wrote on top of aborted data, so its own lock check would reject it.
//!   `Stuck` rolls back and changes nothing.
//! - **Every write runs a lock check** ([`lock_key::LockCheck`]) while
//!   [`guard::GuardState::checks`] holds, after taking its row locks and before committing. The
//!   check is in the write's packet if that commits ([`sql::check_and_commit`]); otherwise it runs
//!   on a control connection at COMMIT ([`sql::find_lock_holders`]), and only the commit follows
//!   it. [`outcome::write_verdict`] decides how to handle a conflict. On a shard that
//!   [`announce::Announcer::covers`], the check may run in memory instead.
//! - **Every commit is announced** before it prepares, and until no branch is in doubt.
//! - **Incarnations**: every lease gets a fresh [`xid::Incarnation`] from the metadata service,
//!   with its own account on the servers, and [`sql::register`] runs on each shard before the first
//!   write there. When the lease ends, every coordinator receives `Event::Fenced`.
//! - **Ledger**: a commit begins with [`forget::Ledger::begin`] and ends with a ledger event.
//!   `Ending::HandedOver` is not an end: the process reruns a [`recovery::Resolver`] until it
//!   returns Committed, Aborted, Stuck or Forgotten.
//! - **Replicas**: a decision that another connection wrote is acknowledged only after
//!   [`sql::truth`], which commits a write after it.

pub mod xid;

pub mod outcome;
pub mod rules;

pub mod local_locks;
pub mod lock_key;

pub mod commit;
pub mod coordinator;

pub mod recovery;

pub mod forget;

pub mod fencing;
pub mod sweep;

pub mod guard;

pub mod announce;

pub mod barrier;

pub mod snapshots;

pub mod sql;

pub mod undo_hints;
