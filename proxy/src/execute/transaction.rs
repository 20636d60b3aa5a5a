//! A session's transaction, as a pure state machine: what a statement may do, what must precede it
//! on a shard that joins, and what follows from a shard's response. No I/O; the session drives it.
//!
//! BEGIN is lazy. A shard becomes a *branch* when the first statement reaches it; BEGIN and the
//! savepoints set so far are pipelined ahead of that statement. A transaction that has written to
//! several shards is committed by the distributed commit protocol.

mod barrier_wait;
pub(crate) mod branches;
pub(crate) mod commit;
pub(super) mod connections;
mod ending;
pub(super) mod freshness;
pub(super) mod import_sources;
pub(crate) mod multi_shard;
pub(super) mod named_lock;
pub(crate) mod old_values;
pub(crate) mod savepoint_names;
mod snapshots;
mod source_metadata_locks;
pub(crate) mod statement_timestamp;
mod step_savepoint;
mod substatement;
pub(crate) mod temporary;
pub(crate) mod write_set;

use shardline_error::SqlError;
use shardline_model::id::ShardId;
use shardline_router::plan::StatementTraits;
use shardline_txn_driver::{announce::WatchedRead, snapshot::TxnSnapshot};
use smallvec::SmallVec;

/// Maximum number of savepoints in one transaction.
pub(crate) const SAVEPOINTS_MAX: usize = 1_024;

/// The transaction state of one session.
#[derive(Debug)]
pub(crate) struct Transaction {
    autocommit: bool,
    next: Characteristics,
    open: Option<OpenTransaction>,
    /// For each running trigger or stored function, the number of savepoints set before it.
    substatements: Vec<usize>,
}

/// Isolation level and access mode, as SQL text.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Characteristics {
    isolation: Option<String>,
    access: Option<String>,
}

#[derive(Debug, Default)]
struct OpenTransaction {
    /// Opened by BEGIN; otherwise by the first statement under autocommit = 0.
    explicit: bool,
    consistent_snapshot: bool,
    characteristics: Characteristics,
    savepoints: Vec<Savepoint>,
    /// An implicit single-statement transaction, invisible to the client.
    of_statement: bool,
    /// Whether every branch opens its snapshot when it begins.
    has_snapshots: bool,
    shows_undone: bool,
    snapshot: Option<TxnSnapshot>,
    /// At `committed`: a point before the first snapshot was opened.
    watched: Option<WatchedRead>,
    branches: SmallVec<ShardId, 4>,
    /// The written shards, in order of first write.
    writers: SmallVec<ShardId, 4>,
    /// The shards where a snapshot may be open.
    read: SmallVec<ShardId, 4>,
}

#[derive(Debug)]
struct Savepoint {
    name: String,
    /// How many shards had been written when it was set.
    writers: usize,
    /// The branches that get it with their next statement.
    unsent: SmallVec<ShardId, 4>,
}

/// What a statement does to the shards it runs on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Access {
    /// The statement changes rows.
    pub writes: bool,
    /// The statement may open the snapshot that later reads in its transaction use.
    pub opens_snapshot: bool,
    /// The statement advances or sets a sequence, which commits even though no row changes.
    pub changes_sequence: bool,
}

impl Access {
    /// A statement that changes no rows.
    pub(crate) const READ: Access =
        Access { writes: false, opens_snapshot: true, changes_sequence: false };
    /// A statement that changes rows, and may read others.
    pub(crate) const WRITE: Access = Access { writes: true, ..Access::READ };

    /// Derives the access from a statement's traits.
    pub(crate) fn of(traits: StatementTraits) -> Self {
        Access {
            writes: traits.writes,
            opens_snapshot: !traits.opens_no_snapshot,
            changes_sequence: traits.changes_sequence,
        }
    }
}

/// A shard's status at the end of a statement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BranchStatus {
    /// The server's IN_TRANS flag afterwards.
    pub in_transaction: bool,
    /// Whether the statement failed.
    pub failed: bool,
}

/// What to do with the connection and the other branches after a statement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum BranchAction {
    /// The connection is not part of a transaction.
    Release,
    /// The connection is a branch of the open transaction.
    Hold,
    /// The server rolled the branch back, as after a deadlock, and the other branches must follow.
    /// Its response may be OK: `DO` hides errors. No statement that commits implicitly reaches a
    /// branch.
    Ended(TransactionEnd),
}

/// The instructions for ending a transaction on its branches.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct TransactionEnd {
    /// COMMIT or ROLLBACK.
    pub verb: Verb,
    /// Branches that were only read.
    pub readers: SmallVec<ShardId, 4>,
    /// The written branches, in order of first write. If there is only one, the client gets its
    /// response.
    pub writers: SmallVec<ShardId, 4>,
    /// The branches, read or written, whose snapshot may be older than the latest commit.
    pub stale: SmallVec<ShardId, 4>,
}

/// The two ways to end a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verb {
    /// Keep the changes.
    Commit,
    /// Undo the changes.
    Rollback,
}

impl Verb {
    /// Returns the SQL statement.
    pub(crate) fn sql(self) -> &'static [u8] {
        match self {
            Verb::Commit => b"COMMIT",
            Verb::Rollback => b"ROLLBACK",
        }
    }
}

impl Default for Transaction {
    fn default() -> Self {
        Transaction {
            autocommit: true,
            next: Characteristics::default(),
            open: None,
            substatements: Vec::new(),
        }
    }
}

impl Transaction {
    /// The session's autocommit mode.
    pub(crate) fn autocommit(&self) -> bool {
        self.autocommit
    }

    /// Whether a transaction is open from the client's point of view.
    pub(crate) fn is_open(&self) -> bool {
        self.open
            .as_ref()
            .is_some_and(|open| !open.of_statement && (open.explicit || !open.branches.is_empty()))
    }

    /// Whether statements run in a transaction of the client's, which outlasts them.
    pub(crate) fn is_of_client(&self) -> bool {
        self.open.as_ref().map_or(!self.autocommit, |open| !open.of_statement)
    }

    /// Whether the open transaction was begun READ ONLY.
    pub(crate) fn is_read_only(&self) -> bool {
        self.open
            .as_ref()
            .is_some_and(|open| open.characteristics.access.as_deref() == Some("READ ONLY"))
    }

    /// Whether BEGIN opened the transaction, so that each shard is sent BEGIN first.
    pub(crate) fn is_explicit(&self) -> bool {
        self.open.as_ref().is_some_and(|open| open.explicit)
    }

    /// The shards that take part in the open transaction.
    pub(crate) fn branches(&self) -> SmallVec<ShardId, 4> {
        self.open.as_ref().map(|open| open.branches.clone()).unwrap_or_default()
    }

    /// Whether statements now run inside a transaction: BEGIN, or autocommit = 0.
    pub(crate) fn is_transactional(&self) -> bool {
        self.open.is_some() || !self.autocommit
    }

    /// Whether the shard is a branch of the open transaction.
    pub(crate) fn is_branch(&self, shard: ShardId) -> bool {
        self.open.as_ref().is_some_and(|open| open.branches.contains(&shard))
    }

    /// Returns a shard already in the transaction, preferred for statements that can run anywhere.
    pub(crate) fn preferred(&self) -> Option<ShardId> {
        let open = self.open.as_ref()?;
        open.writers.first().or_else(|| open.branches.first()).copied()
    }

    /// Whether a write on this shard would add a second or later written shard.
    pub(crate) fn would_add_writer(&self, shard: ShardId) -> bool {
        let writers = self.open.as_ref().map(|open| &open.writers);
        writers.is_some_and(|writers| !writers.is_empty() && !writers.contains(&shard))
    }

    /// Whether the transaction has written to several shards.
    pub(crate) fn has_multiple_writers(&self) -> bool {
        self.open.as_ref().is_some_and(|open| open.writers.len() > 1)
    }

    /// The shards that were written, in the order of their first write.
    pub(crate) fn writers(&self) -> &[ShardId] {
        self.open.as_ref().map(|open| open.writers.as_slice()).unwrap_or_default()
    }

    /// Whether SET TRANSACTION applies to the open or the next transaction.
    pub(crate) fn has_characteristics(&self) -> bool {
        let own = self.open.as_ref().map_or(&self.next, |open| &open.characteristics);
        *own != Characteristics::default()
    }

    /// Whether SET TRANSACTION made the next transaction SERIALIZABLE.
    pub(crate) fn next_is_serializable(&self) -> bool {
        self.next.isolation.as_deref().is_some_and(|level| level.ends_with("SERIALIZABLE"))
    }

    /// Whether every read in the transaction takes locks. `usually` says whether the session's
    /// isolation level is SERIALIZABLE.
    pub(crate) fn reads_lock(&self, usually: bool) -> bool {
        self.open.as_ref().map_or(usually && !self.autocommit, |open| {
            let level = open.characteristics.isolation.as_deref();
            level.map_or(usually, |level| level.ends_with("SERIALIZABLE"))
        })
    }

    /// Begins an implicit transaction for one statement that writes to several shards.
    pub(crate) fn begin_statement(&mut self) {
        let characteristics = std::mem::take(&mut self.next);
        let open = OpenTransaction {
            explicit: true,
            of_statement: true,
            characteristics,
            ..OpenTransaction::default()
        };
        self.open = Some(open);
    }

    /// Replaces the implicit transaction by a new one, and returns how to roll the old one back.
    fn restart_statement(&mut self) -> TransactionEnd {
        let finish = self.finish(Verb::Rollback, Chain::Yes);
        self.open.iter_mut().for_each(|open| open.of_statement = true);
        finish
    }

    /// Whether nothing has to be sent on the shard's connection before the next statement.
    pub(crate) fn is_entered(&self, shard: ShardId) -> bool {
        match &self.open {
            Some(open) => open.branches.contains(&shard) && open.unsent(shard).next().is_none(),
            None => self.next.isolation.is_none() && self.next.access.is_none(),
        }
    }

    /// Returns the statements to send on the shard's connection before the next statement.
    pub(crate) fn preamble(&self, shard: ShardId) -> SmallVec<Vec<u8>, 2> {
        let mut statements = SmallVec::new();
        let Some(open) = &self.open else {
            statements.extend(self.next.set_transaction());
            return statements;
        };
        if open.branches.contains(&shard) {
            statements.extend(open.unsent(shard).map(|point| savepoint_sql(&point.name)));
            return statements;
        }
        if open.explicit {
            statements.extend(open.characteristics.set_isolation());
            statements.push(open.start_transaction(open.consistent_snapshot));
        } else {
            statements.extend(open.characteristics.set_transaction());
        }
        statements.extend(open.savepoints.iter().map(|point| savepoint_sql(&point.name)));
        statements
    }

    /// Records a shard's response to a statement. A successful write marks the shard as written.
    pub(crate) fn answered(
        &mut self,
        shard: ShardId,
        access: Access,
        answer: BranchStatus,
    ) -> BranchAction {
        if self.open.is_none() {
            let characteristics = std::mem::take(&mut self.next);
            if !answer.in_transaction {
                return BranchAction::Release;
            }
            self.open = Some(OpenTransaction { characteristics, ..OpenTransaction::default() });
        }
        let Some(open) = &mut self.open else { return BranchAction::Release };
        if answer.in_transaction {
            open.mark_savepoints_sent(shard);
            if !open.branches.contains(&shard) {
                open.branches.push(shard);
            }
            if access.opens_snapshot && !open.read.contains(&shard) {
                open.read.push(shard);
            }
            // A failed statement has changed nothing.
            if access.writes && !answer.failed && !open.writers.contains(&shard) {
                open.writers.push(shard);
            }
            return BranchAction::Hold;
        }
        if !open.explicit && !open.branches.contains(&shard) {
            return BranchAction::Release;
        }
        open.branches.retain(|branch| *branch != shard);
        open.writers.retain(|writer| *writer != shard);
        BranchAction::Ended(self.finish(Verb::Rollback, Chain::No))
    }

    /// Handles a lost connection. If the shard was a branch, the transaction ends, and the result
    /// says how to roll back the other branches.
    pub(crate) fn lost(&mut self, shard: ShardId) -> Option<TransactionEnd> {
        if !self.is_branch(shard) {
            return None;
        }
        let mut finish = self.finish(Verb::Rollback, Chain::No);
        finish.readers.retain(|branch| *branch != shard);
        finish.writers.retain(|writer| *writer != shard);
        Some(finish)
    }

    /// BEGIN or START TRANSACTION. The caller must first run the returned implicit commit.
    pub(crate) fn begin(&mut self, read_only: bool, consistent_snapshot: bool) -> TransactionEnd {
        let finish = self.finish(Verb::Commit, Chain::No);
        let mut characteristics = std::mem::take(&mut self.next);
        if read_only {
            characteristics.access = Some("READ ONLY".into());
        }
        self.open = Some(OpenTransaction {
            explicit: true,
            consistent_snapshot,
            characteristics,
            ..OpenTransaction::default()
        });
        finish
    }

    /// Ends the transaction in this state machine, and returns what to run on the branches.
    pub(crate) fn finish(&mut self, verb: Verb, chain: Chain) -> TransactionEnd {
        let open = self.open.take().unwrap_or_default();
        let all = open.consistent_snapshot
            || open.has_snapshots
            || open.characteristics.isolation.is_some();
        if chain == Chain::Yes {
            let characteristics = open.characteristics;
            self.open = Some(OpenTransaction {
                explicit: true,
                characteristics,
                ..OpenTransaction::default()
            });
        }
        let OpenTransaction { branches, writers, read, .. } = open;
        let stale = if all { branches.clone() } else { read };
        let readers = branches.into_iter().filter(|shard| !writers.contains(shard)).collect();
        TransactionEnd { verb, readers, writers, stale }
    }

    /// `SET autocommit`. Turning it on commits the open transaction.
    pub(crate) fn set_autocommit(&mut self, on: bool) -> Option<TransactionEnd> {
        let turned_on = on && !self.autocommit;
        self.autocommit = on;
        turned_on.then(|| self.finish(Verb::Commit, Chain::No))
    }

    /// `SET TRANSACTION ...` without a scope: for the next transaction only.
    ///
    /// # Errors
    /// A transaction is open.
    pub(crate) fn set_next(&mut self, characteristics: &str) -> Result<(), SqlError> {
        if self.is_open() {
            return Err(SqlError::transaction_in_progress());
        }
        for part in characteristics.split(',') {
            let part = part.split_whitespace().collect::<Vec<_>>().join(" ").to_ascii_uppercase();
            if part.starts_with("READ ") && !part.starts_with("READ COMMITTED") {
                self.next.access = Some(part);
            } else {
                self.next.isolation = Some(part);
            }
        }
        Ok(())
    }

    /// `SAVEPOINT name`. Returns whether it must be sent to every branch.
    ///
    /// # Errors
    /// Too many savepoints.
    pub(crate) fn savepoint(&mut self, name: &str) -> Result<bool, SqlError> {
        let name = self.savepoint_name(name);
        if self.open.is_none() {
            if self.autocommit {
                return Ok(false);
            }
            let characteristics = std::mem::take(&mut self.next);
            self.open = Some(OpenTransaction { characteristics, ..OpenTransaction::default() });
        }
        let Some(open) = &mut self.open else { return Ok(false) };
        open.savepoints.retain(|point| !same_name(&point.name, &name));
        if open.savepoints.len() >= SAVEPOINTS_MAX {
            return Err(SqlError::not_supported(
                format!("the transaction has reached the limit of {SAVEPOINTS_MAX} savepoints"),
                "remove unused ones with RELEASE SAVEPOINT",
            ));
        }
        open.savepoints.push(Savepoint {
            name,
            writers: open.writers.len(),
            unsent: SmallVec::new(),
        });
        Ok(true)
    }

    /// `ROLLBACK TO name`: to be sent to every branch.
    ///
    /// # Errors
    /// No such savepoint.
    pub(crate) fn rollback_to(&mut self, name: &str) -> Result<(), SqlError> {
        let (open, at) = self.find_savepoint(name)?;
        open.savepoints.truncate(at + 1);
        open.writers.truncate(open.savepoints[at].writers);
        Ok(())
    }

    /// `RELEASE SAVEPOINT name`: to be sent to every branch.
    ///
    /// # Errors
    /// No such savepoint.
    pub(crate) fn release_savepoint(&mut self, name: &str) -> Result<(), SqlError> {
        let (open, at) = self.find_savepoint(name)?;
        open.savepoints.truncate(at);
        Ok(())
    }

    fn find_savepoint(&mut self, name: &str) -> Result<(&mut OpenTransaction, usize), SqlError> {
        let missing = || SqlError::no_such_savepoint(name);
        let name = self.savepoint_name(name);
        let open = self.open.as_mut().ok_or_else(missing)?;
        let at = open.savepoints.iter().position(|point| same_name(&point.name, &name));
        let at = at.ok_or_else(missing)?;
        Ok((open, at))
    }
}

/// Whether a new transaction of the same kind begins at once (`AND CHAIN`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Chain {
    /// AND CHAIN.
    Yes,
    /// AND NO CHAIN.
    No,
}

impl OpenTransaction {
    fn mark_savepoints_sent(&mut self, shard: ShardId) {
        self.savepoints.iter_mut().for_each(|point| point.unsent.retain(|other| *other != shard));
    }

    fn unsent(&self, shard: ShardId) -> impl Iterator<Item = &Savepoint> {
        self.savepoints.iter().filter(move |point| point.unsent.contains(&shard))
    }

    fn start_transaction(&self, with_snapshot: bool) -> Vec<u8> {
        let mut sql = b"START TRANSACTION".to_vec();
        let mut separator = " ";
        if with_snapshot {
            sql.extend_from_slice(b" WITH CONSISTENT SNAPSHOT");
            separator = ", ";
        }
        if let Some(access) = &self.characteristics.access {
            sql.extend_from_slice(separator.as_bytes());
            sql.extend_from_slice(access.as_bytes());
        }
        sql
    }
}

impl Characteristics {
    fn set_isolation(&self) -> Option<Vec<u8>> {
        self.isolation.as_ref().map(|level| format!("SET TRANSACTION {level}").into_bytes())
    }

    fn set_transaction(&self) -> Option<Vec<u8>> {
        let parts: Vec<&str> =
            self.isolation.iter().chain(&self.access).map(String::as_str).collect();
        (!parts.is_empty()).then(|| format!("SET TRANSACTION {}", parts.join(", ")).into_bytes())
    }
}

/// `SAVEPOINT name`, quoted.
pub(crate) fn savepoint_sql(name: &str) -> Vec<u8> {
    format!("SAVEPOINT {}", quoted(name)).into_bytes()
}

/// `ROLLBACK TO SAVEPOINT name`, quoted.
pub(crate) fn rollback_to_sql(name: &str) -> Vec<u8> {
    format!("ROLLBACK TO SAVEPOINT {}", quoted(name)).into_bytes()
}

/// `RELEASE SAVEPOINT name`, quoted.
pub(crate) fn release_sql(name: &str) -> Vec<u8> {
    format!("RELEASE SAVEPOINT {}", quoted(name)).into_bytes()
}

fn quoted(name: &str) -> String {
    format!("`{}`", name.replace('`', "``"))
}

fn same_name(one: &str, other: &str) -> bool {
    one.eq_ignore_ascii_case(other)
}

#[cfg(test)]
mod tests;
