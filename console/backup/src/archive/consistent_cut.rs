//! Computes a consistent cut for point-in-time recovery: at the cut, every distributed transaction
//! is either complete or can be compensated. No I/O.
//!
//! The shards' binlog positions are sampled milliseconds apart, not atomically. Shard A's position
//! may therefore include a transaction that depends on one just past shard B's position; B's cut is
//! then advanced to include it. A cause precedes its effect, so no cut passes the latest sample.

use shardline_binlog::gtid::executed::Gtid;
use shardline_model::id::ShardId;
use shardline_txn::xid::Xid;
use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};

/// An event on one shard that transactions on other shards may depend on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum TxnEvent {
    /// A transaction's branch was written on a shard.
    Branch(Xid, ShardId),
    /// A transaction's commit decision was written.
    Commit(Xid),
}

/// One local transaction in a binlog.
#[derive(Clone, Debug)]
pub(super) struct LocalTransaction {
    pub(super) gtid: Gtid,
    /// The time of its GTID event, in Unix seconds.
    pub(super) logged_s: u64,
    pub(super) makes: Option<TxnEvent>,
    /// Dependencies. A commit depends on its branches. A change to a branch's rows depends on that
    /// transaction's commit, if any, because the branch can no longer be compensated.
    pub(super) needs: Vec<TxnEvent>,
}

/// A window of one shard's binlog around a recovery point.
#[derive(Debug, Default)]
pub(super) struct BinlogWindow {
    /// The last transactions up to the point that produce or depend on a fact.
    pub(super) before: VecDeque<LocalTransaction>,
    /// The transactions after the point, with none skipped.
    pub(super) behind: Vec<LocalTransaction>,
    /// How many of them precede the recovery's target time.
    pub(super) due: usize,
    /// Commits whose record the shard had not yet deleted at the point.
    pub(super) remembered: HashSet<Xid>,
    /// Whether the run ends here and another server's binlog continues.
    pub(super) breaks_off: bool,
}

/// How many transactions past the point each shard needs; `None` if a needed branch may be lost.
pub(super) fn compute_cut(
    trails: &BTreeMap<ShardId, BinlogWindow>,
) -> Option<BTreeMap<ShardId, usize>> {
    let mut made: HashMap<TxnEvent, (ShardId, usize)> = HashMap::new();
    for (shard, trail) in trails {
        let counted = trail.before.iter().map(|step| (step, 0)).chain(trail.behind.iter().zip(1..));
        made.extend(counted.filter_map(|(step, count)| Some((step.makes?, (*shard, count)))));
    }
    // The branch of an old commit may precede the window.
    let is_recent = |xid: Xid| {
        let commit = made.get(&TxnEvent::Commit(xid));
        commit.is_some_and(|(anchor, count)| *count > 0 || trails[anchor].remembered.contains(&xid))
    };
    let breaks_off = |shard| trails.get(shard).is_some_and(|trail| trail.breaks_off);
    let due = trails.iter().map(|(shard, trail)| (*shard, trail.due));
    let mut taken: BTreeMap<ShardId, usize> = due.filter(|(_, count)| *count > 0).collect();
    let mut open: Vec<&LocalTransaction> =
        trails.values().flat_map(|it| it.before.iter().chain(&it.behind[..it.due])).collect();
    while let Some(step) = open.pop() {
        for fact in &step.needs {
            match (made.get(fact), fact) {
                (Some(&(shard, count)), _) if count > taken.get(&shard).copied().unwrap_or(0) => {
                    let from = taken.insert(shard, count).unwrap_or(0);
                    open.extend(&trails[&shard].behind[from..count]);
                }
                (None, TxnEvent::Branch(xid, on)) if breaks_off(on) && is_recent(*xid) => {
                    return None;
                }
                _ => {}
            }
        }
    }
    Some(taken)
}

#[cfg(test)]
mod tests {
    use super::*;
    use shardline_binlog::gtid::MariadbGtid;
    use shardline_model::id::Incarnation;

    fn xid(counter: u64) -> Xid {
        Xid { incarnation: Incarnation(1), counter }
    }

    /// Two shards. `b1`: branch of txn 1; `c1`: its commit; `w1`: a write over it; `|`: the cut.
    fn trails(logs: [&str; 2]) -> BTreeMap<ShardId, BinlogWindow> {
        let trail = |(own, log): (u32, &str)| {
            let step = |word: &str| {
                let xid = xid(word[1..].parse().expect("a number"));
                let (makes, needs) = match &word[..1] {
                    "b" => (Some(TxnEvent::Branch(xid, ShardId(own))), vec![]),
                    "c" => {
                        (Some(TxnEvent::Commit(xid)), vec![TxnEvent::Branch(xid, ShardId(1 - own))])
                    }
                    _ => (None, vec![TxnEvent::Commit(xid)]),
                };
                let gtid = Gtid::Mariadb(MariadbGtid { domain: 0, server: 1, sequence: 1 });
                LocalTransaction { gtid, logged_s: 0, makes, needs }
            };
            let (before, behind) = log.split_once('|').expect("a moment");
            let before = before.split_whitespace().map(step).collect();
            let behind = behind.split_whitespace().map(step).collect();
            (ShardId(own), BinlogWindow { before, behind, ..BinlogWindow::default() })
        };
        (0..).zip(logs).map(trail).collect()
    }

    #[test]
    fn shards_go_on_to_causes_and_no_further() {
        let cases = [
            (["b1 |", "| c1"], [0, 0]),
            (["| b1 b2", "c1 | c2"], [1, 0]),
            (["b1 w1 b2 |", "| c1 c2"], [0, 1]),
            (["b1 w1 |", "| b2"], [0, 0]),
            (["b1 w1 | b2 b3", "| c2 c1 c3"], [1, 2]),
        ];
        for (logs, expected) in cases {
            let taken = compute_cut(&trails(logs)).expect("whole");
            let taken = [0, 1].map(|shard| taken.get(&ShardId(shard)).copied().unwrap_or(0));
            assert_eq!(taken, expected, "{logs:?}");
        }
    }

    #[test]
    fn transactions_before_the_target_time_bring_their_causes() {
        let mut trails = trails(["| b1 b2", "| c1 c2"]);
        trails.entry(ShardId(1)).or_default().due = 1;
        assert_eq!(compute_cut(&trails), Some([(ShardId(0), 1), (ShardId(1), 1)].into()));
    }

    #[test]
    fn a_branch_may_be_lost_with_its_server() {
        let mut trails = trails(["|", "c1 |"]);
        trails.entry(ShardId(0)).or_default().breaks_off = true;
        assert!(compute_cut(&trails).is_some(), "an old one");
        trails.entry(ShardId(1)).or_default().remembered.insert(xid(1));
        assert!(compute_cut(&trails).is_none());
    }
}
