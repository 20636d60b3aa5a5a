//! Transactions over several shards are whole at a moment, or can be undone. How far the shards were was asked within
//! milliseconds of each other, not at once: one may have what followed from something that came just behind what was asked
//! of another. Then that one goes on to it. Causes come before what follows from them, so none goes beyond the latest of
//! all. Pure.

use shardline_binlog::gtid::executed::Gtid;
use shardline_model::id::ShardId;
use shardline_txn::xid::Xid;
use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};

/// What one shard has, and others may stand on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Fact {
    /// A transaction's branch on a shard.
    Branch(Xid, ShardId),
    /// That a transaction is committed.
    Commit(Xid),
}

/// A local transaction of a log.
#[derive(Clone, Debug)]
pub(super) struct Step {
    pub(super) gtid: Gtid,
    pub(super) makes: Option<Fact>,
    /// A commit needs its branches. What changes rows of a branch needs its commit, if there is one: nobody can undo the
    /// branch afterwards.
    pub(super) needs: Vec<Fact>,
}

/// A shard's log around a moment.
#[derive(Debug, Default)]
pub(super) struct Trail {
    /// The last steps up to the moment that make or need something.
    pub(super) before: VecDeque<Step>,
    /// All of the next ones.
    pub(super) behind: Vec<Step>,
    /// Commits that the shard had not forgotten at the moment.
    pub(super) remembered: HashSet<Xid>,
    /// Whether the log ends with them, and another server's goes on.
    pub(super) breaks_off: bool,
}

/// How many steps behind the moment each shard has to take; None when a branch that is needed may be lost with a server.
pub(super) fn steps_on(trails: &BTreeMap<ShardId, Trail>) -> Option<BTreeMap<ShardId, usize>> {
    let mut made: HashMap<Fact, (ShardId, usize)> = HashMap::new();
    for (shard, trail) in trails {
        let counted = trail.before.iter().map(|step| (step, 0)).chain(trail.behind.iter().zip(1..));
        made.extend(counted.filter_map(|(step, count)| Some((step.makes?, (*shard, count)))));
    }
    // Of an old commit, the branch may be further back than a trail goes.
    let is_recent = |xid: Xid| {
        let commit = made.get(&Fact::Commit(xid));
        commit.is_some_and(|(anchor, count)| *count > 0 || trails[anchor].remembered.contains(&xid))
    };
    let breaks_off = |shard| trails.get(shard).is_some_and(|trail| trail.breaks_off);
    let mut taken: BTreeMap<ShardId, usize> = BTreeMap::new();
    let mut open: Vec<&Step> = trails.values().flat_map(|trail| &trail.before).collect();
    while let Some(step) = open.pop() {
        for fact in &step.needs {
            match (made.get(fact), fact) {
                (Some(&(shard, count)), _) if count > taken.get(&shard).copied().unwrap_or(0) => {
                    let from = taken.insert(shard, count).unwrap_or(0);
                    open.extend(&trails[&shard].behind[from..count]);
                }
                (None, Fact::Branch(xid, on)) if breaks_off(on) && is_recent(*xid) => return None,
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

    /// Of two shards: `b1` is a branch of transaction 1, `c1` its commit, `w1` writes on its branch; `|` is the moment.
    fn trails(logs: [&str; 2]) -> BTreeMap<ShardId, Trail> {
        let trail = |(own, log): (u32, &str)| {
            let step = |word: &str| {
                let xid = xid(word[1..].parse().expect("a number"));
                let (makes, needs) = match &word[..1] {
                    "b" => (Some(Fact::Branch(xid, ShardId(own))), vec![]),
                    "c" => (Some(Fact::Commit(xid)), vec![Fact::Branch(xid, ShardId(1 - own))]),
                    _ => (None, vec![Fact::Commit(xid)]),
                };
                let gtid = Gtid::Mariadb(MariadbGtid { domain: 0, server: 1, sequence: 1 });
                Step { gtid, makes, needs }
            };
            let (before, behind) = log.split_once('|').expect("a moment");
            let before = before.split_whitespace().map(step).collect();
            let behind = behind.split_whitespace().map(step).collect();
            (ShardId(own), Trail { before, behind, ..Trail::default() })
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
            let taken = steps_on(&trails(logs)).expect("whole");
            let taken = [0, 1].map(|shard| taken.get(&ShardId(shard)).copied().unwrap_or(0));
            assert_eq!(taken, expected, "{logs:?}");
        }
    }

    #[test]
    fn a_branch_may_be_lost_with_its_server() {
        let mut trails = trails(["|", "c1 |"]);
        trails.entry(ShardId(0)).or_default().breaks_off = true;
        assert!(steps_on(&trails).is_some(), "an old one");
        trails.entry(ShardId(1)).or_default().remembered.insert(xid(1));
        assert!(steps_on(&trails).is_none());
    }
}
