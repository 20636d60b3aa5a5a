//! Detects cross-shard deadlocks, which no server can see because each knows only its own waits. No
//! I/O: takes lock waits and transactions, and returns victims. [`watch`] collects the input, and
//! proxies share it through the [`board`]. See `docs/internals/commit-protocol.md`.
//!
//! A node of the wait-for graph is a multi-shard transaction with all its backend connections, or
//! any other single connection. A waiter needs every lock it waits for, so a cycle is a deadlock.
//! Shards are not sampled simultaneously, so a cycle counts only if two consecutive samples show
//! the same edges, local transactions and running statements: then the whole cycle existed at one
//! instant between them.

pub(crate) mod board;
pub mod watch;

use crate::{
    lock_waits::InnodbTxn,
    open::{BackendThread, BackendThreads},
};
use shardline_model::id::{Incarnation, ShardId};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// A cluster-wide transaction id; each proxy numbers its own transactions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ProxyTxnId {
    pub incarnation: Incarnation,
    pub number: u64,
}

/// A multi-shard transaction whose statement has been waiting for a long time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct WaitingTxn {
    pub name: ProxyTxnId,
    /// Distinguishes the running statement from the transaction's other statements.
    pub wait: u64,
    /// The start time in microseconds, on a clock that all compared transactions share.
    pub(crate) begun_us: i64,
    /// The transaction's backend connections.
    pub places: BackendThreads,
}

/// A wait-for edge: on `shard`, `waiter` waits for a lock that `blocker` holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Edge {
    pub shard: ShardId,
    pub(crate) waiter: InnodbTxn,
    pub(crate) blocker: InnodbTxn,
}

/// A transaction to roll back, provided that the statement `wait` is still running.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Victim {
    pub name: ProxyTxnId,
    pub wait: u64,
}

/// Returns the shards used by two or more of `waiting`; a cross-shard cycle spans only these.
pub(crate) fn shards_to_ask(waiting: &[WaitingTxn]) -> BTreeSet<ShardId> {
    let mut seen: BTreeMap<ShardId, BTreeSet<ProxyTxnId>> = BTreeMap::new();
    for transaction in waiting {
        for place in &transaction.places {
            seen.entry(place.shard).or_default().insert(transaction.name);
        }
    }
    seen.into_iter().filter(|(_, names)| names.len() > 1).map(|(shard, _)| shard).collect()
}

/// Finds deadlocks by comparing each sample with the previous one.
#[derive(Debug, Default)]
pub(crate) struct Detector {
    edges: BTreeSet<Edge>,
    waits: BTreeMap<ProxyTxnId, u64>,
}

impl Detector {
    /// Discards the previous sample.
    pub(crate) fn forget(&mut self) {
        *self = Detector::default();
    }

    /// Returns the youngest transaction of each cycle that the previous sample also had. On equal
    /// ages the larger name is younger, so that all proxies choose the same victim.
    pub(crate) fn look(&mut self, waiting: &[WaitingTxn], edges: &[Edge]) -> Vec<Victim> {
        let mut victims = Vec::new();
        let mut graph = Graph::new(waiting, edges);
        for at in 0..waiting.len() {
            while let Some(cycle) = graph.cycle(at) {
                let Some(youngest) = cycle.youngest(waiting) else { break };
                graph.removed.insert(Node::Transaction(youngest));
                let was_there = cycle.edges.iter().all(|edge| self.edges.contains(edge))
                    && cycle.transactions().all(|one| {
                        let WaitingTxn { name, wait, .. } = &waiting[one];
                        self.waits.get(name) == Some(wait)
                    });
                if was_there {
                    let WaitingTxn { name, wait, .. } = waiting[youngest];
                    victims.push(Victim { name, wait });
                }
            }
        }
        self.edges = edges.iter().copied().collect();
        self.waits = waiting.iter().map(|one| (one.name, one.wait)).collect();
        victims
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Node {
    /// A multi-shard transaction, by its index in `waiting`.
    Transaction(usize),
    /// Any other connection.
    Other(BackendThread),
}

struct Graph {
    follows: BTreeMap<Node, Vec<(Node, Edge)>>,
    removed: BTreeSet<Node>,
}

struct Cycle {
    nodes: Vec<Node>,
    edges: Vec<Edge>,
}

impl Graph {
    fn new(waiting: &[WaitingTxn], edges: &[Edge]) -> Self {
        // If two transactions list a connection, one of the entries is stale; trust neither.
        let mut owners: BTreeMap<BackendThread, Option<usize>> = BTreeMap::new();
        for (at, transaction) in waiting.iter().enumerate() {
            for place in &transaction.places {
                let owner = owners.entry(*place).or_insert(Some(at));
                if *owner != Some(at) {
                    *owner = None;
                }
            }
        }
        let node = |shard, local: InnodbTxn| {
            let place = BackendThread { shard, thread: local.thread };
            match owners.get(&place) {
                Some(Some(at)) => Node::Transaction(*at),
                Some(None) | None => Node::Other(place),
            }
        };
        let mut follows: BTreeMap<Node, Vec<(Node, Edge)>> = BTreeMap::new();
        for edge in edges {
            let (from, to) = (node(edge.shard, edge.waiter), node(edge.shard, edge.blocker));
            if from != to {
                follows.entry(from).or_default().push((to, *edge));
            }
        }
        Graph { follows, removed: BTreeSet::new() }
    }

    /// Finds a shortest cross-shard cycle through a transaction. A cycle on one shard is either
    /// broken by its server, or comes from transactions that the server's views cannot tell apart.
    fn cycle(&self, at: usize) -> Option<Cycle> {
        let start = Node::Transaction(at);
        let mut reached: BTreeMap<Node, (Node, Edge)> = BTreeMap::new();
        let mut queue = VecDeque::from([start]);
        while let Some(node) = queue.pop_front() {
            if self.removed.contains(&node) {
                continue;
            }
            for (next, edge) in self.follows.get(&node).into_iter().flatten() {
                if *next == start {
                    let cycle = Cycle::of(start, node, *edge, &reached);
                    if cycle.edges.iter().any(|other| other.shard != edge.shard) {
                        return Some(cycle);
                    }
                } else if !self.removed.contains(next) && !reached.contains_key(next) {
                    reached.insert(*next, (node, *edge));
                    queue.push_back(*next);
                }
            }
        }
        None
    }
}

impl Cycle {
    /// Reconstructs a cycle by walking back from its last node.
    fn of(start: Node, last: Node, edge: Edge, reached: &BTreeMap<Node, (Node, Edge)>) -> Self {
        let (mut nodes, mut edges) = (vec![start], vec![edge]);
        let mut node = last;
        while node != start {
            nodes.push(node);
            let Some((before, edge)) = reached.get(&node) else { break };
            edges.push(*edge);
            node = *before;
        }
        Cycle { nodes, edges }
    }

    fn transactions(&self) -> impl Iterator<Item = usize> {
        self.nodes.iter().filter_map(|node| match node {
            Node::Transaction(at) => Some(*at),
            Node::Other(_) => None,
        })
    }

    fn youngest(&self, waiting: &[WaitingTxn]) -> Option<usize> {
        self.transactions().max_by_key(|at| (waiting[*at].begun_us, waiting[*at].name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Transaction `number` of proxy `number % 2`, begun at `number`; threads: 100 * shard +
    /// number.
    fn waiting(number: u64, shards: &[u32]) -> WaitingTxn {
        let thread = |shard: u32| 100 * shard + u32::try_from(number).unwrap();
        WaitingTxn {
            name: ProxyTxnId { incarnation: Incarnation(number % 2), number },
            wait: 5,
            begun_us: i64::try_from(number).unwrap(),
            places: shards
                .iter()
                .map(|shard| BackendThread { shard: ShardId(*shard), thread: thread(*shard) })
                .collect(),
        }
    }

    /// On `shard`, `waiter` waits for `blocker`; each is a transaction or another connection.
    fn edge(shard: u32, waiter: u32, blocker: u32) -> Edge {
        let local =
            |number| InnodbTxn { thread: 100 * shard + number, transaction: u64::from(number) };
        Edge { shard: ShardId(shard), waiter: local(waiter), blocker: local(blocker) }
    }

    fn victims(waiting: &[WaitingTxn], edges: &[Edge]) -> Vec<u64> {
        let mut detector = Detector::default();
        assert!(detector.look(waiting, edges).is_empty(), "one look proves nothing");
        detector.look(waiting, edges).iter().map(|victim| victim.name.number).collect()
    }

    #[test]
    fn the_youngest_of_a_cycle_over_shards_ends() {
        let both = [waiting(1, &[1, 2]), waiting(2, &[1, 2])];
        assert_eq!(victims(&both, &[edge(1, 2, 1), edge(2, 1, 2)]), [2]);
        let turned = [waiting(2, &[1, 2]), waiting(1, &[1, 2])];
        assert_eq!(victims(&turned, &[edge(1, 1, 2), edge(2, 2, 1)]), [2]);
    }

    #[test]
    fn a_ring_of_three_ends_one() {
        let three = [waiting(1, &[1, 2]), waiting(2, &[2, 3]), waiting(3, &[1, 3])];
        let edges = [edge(2, 1, 2), edge(3, 2, 3), edge(1, 3, 1)];
        assert_eq!(victims(&three, &edges), [3]);
    }

    #[test]
    fn two_cycles_end_two_unless_they_share_the_youngest() {
        let four =
            [waiting(1, &[1, 2]), waiting(2, &[1, 2]), waiting(3, &[1, 3]), waiting(4, &[1, 3])];
        let edges = [edge(1, 1, 2), edge(2, 2, 1), edge(1, 3, 4), edge(3, 4, 3)];
        assert_eq!(victims(&four, &edges), [2, 4]);
        let three = [waiting(1, &[1, 2]), waiting(2, &[1, 3]), waiting(3, &[1, 2, 3])];
        let edges = [edge(1, 1, 3), edge(2, 3, 1), edge(1, 2, 3), edge(3, 3, 2)];
        assert_eq!(victims(&three, &edges), [3]);
    }

    #[test]
    fn a_cycle_may_go_over_transactions_on_one_shard() {
        let both = [waiting(1, &[1, 2]), waiting(2, &[1, 2])];
        // 1 waits for an unrelated connection, which waits for 2.
        assert_eq!(victims(&both, &[edge(1, 1, 50), edge(1, 50, 2), edge(2, 2, 1)]), [2]);
    }

    #[test]
    fn a_cycle_on_one_shard_hides_no_other() {
        let both = [waiting(1, &[1, 2]), waiting(2, &[1, 2])];
        let local = [edge(1, 2, 50), edge(1, 50, 2), edge(2, 1, 51), edge(2, 51, 1)];
        assert_eq!(victims(&both, &[&local[..], &[edge(1, 2, 1), edge(2, 1, 2)]].concat()), [2]);
    }

    #[test]
    fn waits_without_a_cycle_are_left_alone() {
        let both = [waiting(1, &[1, 2]), waiting(2, &[1, 2])];
        assert!(victims(&both, &[edge(1, 2, 1)]).is_empty());
        assert!(victims(&both, &[edge(1, 2, 1), edge(2, 2, 1)]).is_empty());
        // A cycle on one shard is left to its server.
        assert!(victims(&both, &[edge(1, 2, 1), edge(1, 1, 2)]).is_empty());
        assert!(victims(&both, &[edge(1, 2, 50), edge(1, 50, 2)]).is_empty());
    }

    #[test]
    fn a_cycle_that_changed_between_two_looks_does_not_count() {
        let both = [waiting(1, &[1, 2]), waiting(2, &[1, 2])];
        let edges = [edge(1, 2, 1), edge(2, 1, 2)];
        let mut detector = Detector::default();
        detector.look(&both, &edges);
        let mut later = both.clone();
        later[0].wait = 6;
        assert!(detector.look(&later, &edges).is_empty(), "another statement waits");
        let mut others = edges;
        others[0].blocker.transaction = 77;
        assert!(detector.look(&later, &others).is_empty(), "another transaction blocks");
        assert_eq!(detector.look(&later, &others).len(), 1);
        detector.forget();
        assert!(detector.look(&later, &others).is_empty());
    }

    #[test]
    fn a_connection_that_two_claim_joins_nothing() {
        let mut both = [waiting(1, &[1, 2]), waiting(2, &[1, 2])];
        both[1].places = both[0].places.clone();
        assert!(victims(&both, &[edge(1, 2, 1), edge(2, 1, 2)]).is_empty());
    }

    #[test]
    fn only_shards_where_two_meet_are_asked() {
        let three = [waiting(1, &[1, 2]), waiting(2, &[2, 3]), waiting(3, &[4, 5])];
        assert_eq!(shards_to_ask(&three), BTreeSet::from([ShardId(2)]));
        assert!(shards_to_ask(&three[..1]).is_empty());
    }
}
