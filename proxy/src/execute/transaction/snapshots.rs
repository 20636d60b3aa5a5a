//! Transaction state for read consistency levels above `local`. All reads on a shard use one
//! snapshot, so a check made there once stays valid until the transaction ends.

use super::{OpenTransaction, Transaction};

/// The isolation level under which a shard's snapshot lasts for the whole transaction.
const REPEATABLE_READ: &str = "ISOLATION LEVEL REPEATABLE READ";

impl Transaction {
    /// Whether a transaction is open that BEGIN, or an implicit equivalent, started.
    pub(crate) fn is_begun(&self) -> bool {
        self.open.as_ref().is_some_and(|open| open.explicit)
    }

    /// Whether snapshots are open on all shards that the transaction may read.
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

    /// Makes each shard's BEGIN open its snapshot immediately.
    pub(crate) fn open_snapshots(&mut self) {
        if let Some(open) = &mut self.open {
            open.consistent_snapshot = true;
        }
    }

    /// Records that snapshots are open on all shards that the transaction may read.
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
        let characteristics = std::mem::take(&mut self.next);
        let savepoints = self.open.take().map(|open| open.savepoints).unwrap_or_default();
        self.open = Some(OpenTransaction {
            explicit: true,
            characteristics,
            savepoints,
            ..OpenTransaction::default()
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::execute::transaction::{Access, BranchAction, BranchStatus, Chain, Verb};
    use shardline_model::id::ShardId;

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
        transaction.open_snapshots();
        let expected = [
            "SET TRANSACTION ISOLATION LEVEL REPEATABLE READ",
            "START TRANSACTION WITH CONSISTENT SNAPSHOT, READ ONLY",
        ];
        assert_eq!(preamble(&transaction), expected);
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
        assert!(!transaction.is_begun());
        transaction.begin_implicitly();
        transaction.keep_snapshots();
        assert!(transaction.is_begun() && !transaction.has_snapshots());
        let expected = [
            "SET TRANSACTION ISOLATION LEVEL REPEATABLE READ",
            "START TRANSACTION",
            "SAVEPOINT `a`",
        ];
        assert_eq!(preamble(&transaction), expected);
        transaction.finish(Verb::Commit, Chain::Yes);
        assert!(transaction.is_begun());
    }
}
