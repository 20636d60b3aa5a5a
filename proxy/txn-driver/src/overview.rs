//! The operator's view of distributed transactions: the in-doubt and stuck ones, and the outcome of
//! a given xid.

use crate::{Distributed, anchor::number};
use shardline_model::id::ShardId;
use shardline_txn::{
    outcome::{Decision, DecisionState},
    sql,
    xid::Xid,
};
use std::time::{Duration, SystemTime};

/// Why a transaction is unfinished.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransactionState {
    /// In doubt; a resolver is working on it or will start shortly.
    Undecided,
    /// Aborted, with a branch that cannot be compensated.
    Stuck,
}

/// One row of SHOW TRANSACTIONS.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TransactionView {
    /// The transaction id.
    pub xid: Xid,
    /// The phase of the commit.
    pub state: TransactionState,
    /// The shard that records the decision.
    pub anchor: ShardId,
    /// The shards on which the transaction has branches.
    pub branches: Vec<ShardId>,
    /// The time since this proxy discovered the transaction.
    pub age: Duration,
    /// A description of what the transaction is waiting for.
    pub waits_for: String,
}

/// A transaction's outcome, as far as the shards record it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TransactionStatus {
    /// Committed on all its shards.
    Committed,
    /// Aborted; changes remain only in branches that are still being undone, or stuck.
    Aborted,
    /// In doubt: a branch is prepared and the anchor has no decision.
    Undecided,
    /// Decided and forgotten. It committed if its COMMIT failed with SQLSTATE 08007; a transaction
    /// that aborted before preparing any branch also leaves no record.
    Forgotten,
    /// Its incarnation has ended and was swept, so the outcome is no longer recorded.
    Finished,
    /// No shard has a record of it.
    Unknown,
    /// These shards did not respond, and the others have no record of it.
    Unreachable(Vec<ShardId>),
}

impl Distributed {
    /// Lists the in-doubt and stuck transactions that this proxy knows of.
    pub fn overview(&self) -> Vec<TransactionView> {
        let stuck = self.recovery.branch_resolver.stuck.all();
        let in_doubt = self.recovery.in_doubt().into_iter();
        let in_doubt = in_doubt
            .filter(|seen| stuck.iter().all(|branch| branch.xid != seen.in_doubt.xid))
            .map(|seen| TransactionView {
                xid: seen.in_doubt.xid,
                state: TransactionState::Undecided,
                anchor: seen.in_doubt.anchor,
                branches: seen.in_doubt.branches.to_vec(),
                age: seen.since.elapsed(),
                waits_for: match seen.resolving {
                    true => "recovery in progress".to_owned(),
                    false => "the next recovery scan".to_owned(),
                },
            });
        let age = |since: SystemTime| since.elapsed().unwrap_or_default();
        let views = stuck.iter().map(|branch| TransactionView {
            xid: branch.xid,
            state: TransactionState::Stuck,
            anchor: branch.anchor,
            branches: branch.branches.clone(),
            age: age(branch.since),
            waits_for: format!("txn_resolve on {}: {}", branch.shard, branch.reason),
        });
        in_doubt.chain(views).collect()
    }

    /// Looks up a transaction's outcome on all `shards`, since an xid does not name its anchor.
    pub async fn status(&self, xid: Xid, shards: &[ShardId]) -> TransactionStatus {
        match self.ledgers.decision(xid) {
            Some(Decision::Committed) => return TransactionStatus::Committed,
            Some(Decision::Aborted) => return TransactionStatus::Aborted,
            None => {}
        }
        let (mut silent, mut standings) = (Vec::new(), Vec::new());
        for shard in shards {
            match self.control.standing(xid, *shard).await {
                Some(DecisionState::Aborted) => return TransactionStatus::Aborted,
                Some(standing) => standings.push((*shard, standing)),
                None => silent.push(*shard),
            }
            let key = sql::hex(&xid.to_bytes());
            let sql = format!("SELECT anchor FROM _shardline.branch WHERE xid = {key}");
            let Ok(rows) = self.control.query(*shard, &sql).await else { continue };
            let anchor = rows.rows.first().and_then(|row| number(row.first()?.as_ref()?));
            if let Some(anchor) = anchor.and_then(|anchor| anchor.try_into().ok()) {
                return match self.control.standing(xid, ShardId(anchor)).await {
                    Some(DecisionState::Committed) => TransactionStatus::Committed,
                    Some(DecisionState::Aborted) => TransactionStatus::Aborted,
                    Some(DecisionState::InDoubt) => TransactionStatus::Undecided,
                    Some(DecisionState::Finished) => TransactionStatus::Finished,
                    None => TransactionStatus::Unreachable(vec![ShardId(anchor)]),
                };
            }
        }
        // With the anchor unknown, a state may be derived from a watermark alone.
        let any = |wanted| standings.iter().any(|(_, standing)| *standing == wanted);
        if any(DecisionState::Finished) {
            TransactionStatus::Finished
        } else if !silent.is_empty() {
            TransactionStatus::Unreachable(silent)
        } else if any(DecisionState::Committed) {
            TransactionStatus::Forgotten
        } else {
            TransactionStatus::Unknown
        }
    }
}
