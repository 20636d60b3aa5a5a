//! Transaction state for read consistency levels above `local`. All reads on a shard use one
//! snapshot, so a check made there once stays valid until the transaction ends.

use super::{OpenTransaction, Transaction, TransactionEnd, Verb, savepoint_sql};
use shardline_backend::StatementBatch;
use shardline_model::id::ShardId;
use shardline_txn_driver::{announce::WatchedRead, snapshot::TxnSnapshot};
use smallvec::SmallVec;

/// The isolation level under which a shard's snapshot lasts for the whole transaction.
const REPEATABLE_READ: &str = "ISOLATION LEVEL REPEATABLE READ";

impl Transaction {
    /// Whether the branches' snapshots were opened ahead of their reads.
    pub(crate) fn has_snapshots(&self) -> bool {
        self.open.as_ref().is_some_and(|open| open.has_snapshots)
    }

    /// The isolation level set for the next transaction only.
    pub(crate) fn next_isolation(&self) -> Option<&str> {
        self.next.isolation.as_deref()
    }

    /// The isolation level set for the open transaction only.
    pub(crate) fn isolation(&self) -> Option<&str> {
        self.open.as_ref()?.characteristics.isolation.as_deref()
    }

    /// Makes the open transaction keep one snapshot per shard, whatever the servers' default.
    pub(crate) fn keep_snapshots(&mut self) {
        if let Some(open) = &mut self.open {
            open.characteristics.isolation = Some(REPEATABLE_READ.into());
        }
    }

    /// Begins an implicit read-only transaction for one statement.
    pub(crate) fn begin_read(&mut self) {
        self.begin_statement();
        self.keep_snapshots();
        if let Some(open) = &mut self.open {
            open.characteristics.access = Some("READ ONLY".into());
        }
    }

    /// The statements that start the transaction with a snapshot. `is_default` says whether the
    /// connections are known to use REPEATABLE READ anyway.
    pub(crate) fn start_with_snapshot(&self, is_default: bool) -> Vec<Vec<u8>> {
        let set = (!is_default).then(|| format!("SET TRANSACTION {REPEATABLE_READ}").into_bytes());
        set.into_iter().chain(self.open.as_ref().map(|open| open.start_transaction(true))).collect()
    }

    /// The statements that set the transaction's savepoints on a new branch.
    pub(crate) fn savepoints(&self) -> StatementBatch {
        let mut batch = StatementBatch::default();
        let all = self.open.iter().flat_map(|open| &open.savepoints);
        all.for_each(|point| batch.push(&savepoint_sql(&point.name)));
        batch
    }

    /// Adds a branch that has run [`Self::start_with_snapshot`] and [`Self::savepoints`].
    pub(crate) fn add_snapshot_branch(&mut self, shard: ShardId) {
        self.open.iter_mut().for_each(|open| open.branches.push(shard));
    }

    /// Forgets the branches and snapshots of a transaction that has only read.
    pub(crate) fn leave_branches(&mut self) -> TransactionEnd {
        let mut readers = SmallVec::new();
        if let Some(open) = &mut self.open {
            readers = std::mem::take(&mut open.branches);
            (open.snapshot, open.has_snapshots, open.shows_undone) = (None, false, false);
            open.savepoints.iter_mut().for_each(|point| point.unsent.clear());
            open.read.clear();
        }
        TransactionEnd {
            verb: Verb::Rollback,
            readers,
            writers: SmallVec::new(),
            stale: SmallVec::new(),
        }
    }

    /// Whether an earlier statement may have opened the branch's snapshot.
    pub(crate) fn may_have_snapshot(&self, shard: ShardId) -> bool {
        self.open.as_ref().is_some_and(|open| open.read.contains(&shard))
    }

    /// The transaction's consistent snapshots, from its first read on.
    pub(crate) fn snapshot(&self) -> Option<&TxnSnapshot> {
        self.open.as_ref()?.snapshot.as_ref()
    }

    pub(crate) fn set_snapshot(&mut self, snapshot: TxnSnapshot) {
        if let Some(open) = &mut self.open {
            (open.snapshot, open.has_snapshots) = (Some(snapshot), true);
        }
    }

    /// Returns a read that `start` began before the transaction had a snapshot, if there is one.
    pub(crate) fn watched_read(
        &mut self,
        start: impl FnOnce() -> Option<WatchedRead>,
    ) -> Option<WatchedRead> {
        self.begin_implicitly();
        let open = self.open.as_mut()?;
        if open.read.is_empty() {
            open.watched = start();
        }
        open.watched.clone()
    }

    /// Records that the branches' snapshots are opened ahead of their reads.
    pub(crate) fn note_snapshots(&mut self) {
        if let Some(open) = &mut self.open {
            open.has_snapshots = true;
        }
    }

    /// Records whether the snapshots show rows of aborted transactions. Such rows are locked in the
    /// snapshot, so each read needs a lock check.
    pub(crate) fn note_undone(&mut self, shown: bool) {
        if let Some(open) = &mut self.open {
            open.shows_undone = shown;
        }
    }

    /// Whether each read must run a lock check in its snapshots.
    pub(crate) fn shows_undone(&self) -> bool {
        self.open.as_ref().is_some_and(|open| open.shows_undone)
    }

    /// Treats the current transaction of a session without autocommit as if BEGIN had opened it.
    pub(crate) fn begin_implicitly(&mut self) {
        let new = || OpenTransaction {
            characteristics: std::mem::take(&mut self.next),
            ..OpenTransaction::default()
        };
        self.open.get_or_insert_with(new).explicit = true;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::execute::transaction::{Access, BranchAction, BranchStatus, Chain};

    const SHARD: ShardId = ShardId(1);

    fn preamble(transaction: &Transaction) -> Vec<String> {
        let statements = transaction.preamble(SHARD);
        statements.into_iter().map(|sql| String::from_utf8(sql).unwrap()).collect()
    }

    #[test]
    fn a_read_has_a_snapshot_of_its_own_whatever_was_chosen() {
        let mut transaction = Transaction::default();
        transaction.set_next("ISOLATION LEVEL READ COMMITTED").unwrap();
        transaction.begin_read();
        let expected = [
            "SET TRANSACTION ISOLATION LEVEL REPEATABLE READ",
            "START TRANSACTION WITH CONSISTENT SNAPSHOT, READ ONLY",
        ];
        assert_eq!(transaction.start_with_snapshot(false), expected.map(str::as_bytes));
        transaction.note_snapshots();
        assert!(transaction.has_snapshots() && !transaction.is_open());
        let answer = BranchStatus { in_transaction: true, failed: false };
        assert_eq!(transaction.answered(SHARD, Access::READ, answer), BranchAction::Hold);
        transaction.finish(Verb::Commit, Chain::No);
        assert!(!transaction.is_transactional() && preamble(&transaction).is_empty());
    }

    #[test]
    fn a_transaction_without_autocommit_is_begun_with_its_savepoints() {
        let mut transaction = Transaction::default();
        transaction.set_autocommit(false);
        transaction.savepoint("a").unwrap();
        assert!(!transaction.is_explicit());
        transaction.begin_implicitly();
        transaction.keep_snapshots();
        assert!(transaction.is_explicit() && !transaction.has_snapshots());
        let expected = [
            "SET TRANSACTION ISOLATION LEVEL REPEATABLE READ",
            "START TRANSACTION",
            "SAVEPOINT `a`",
        ];
        assert_eq!(preamble(&transaction), expected);
        transaction.finish(Verb::Commit, Chain::Yes);
        assert!(transaction.is_explicit());
    }
}
