//! Runs the commit protocol on simulated shards, and merges their binlogs with restarts.

use super::*;
use crate::{checkpoint::ShardProgress, mark::Barrier};
use bytes::Bytes;
use proptest::prelude::*;
use shardline_binlog::{
    Decoder, EventBody, Value,
    control::Checksum,
    encode::{Frame, code},
    gtid::{MariadbGtid, executed::Gtid},
    header::EventFlags,
};
use shardline_model::schema::SchemaObject;
use std::collections::{BTreeMap, BTreeSet};

const SHARDS: usize = 3;
const ROWS: u8 = 6;

/// An insert into `d.t (id TINYINT PRIMARY KEY, txn INT)`, or a delete.
fn change(row: u8, txn: u32, deletes: bool) -> Change {
    let definition = Bytes::from_static(b"\x01\0\x01d\0\x01t\0\x02\x01\x03\0\0\x08\x01\0");
    let id = [1, 0, 0, 0, 0, 0];
    let rows = [&id[..], &[1, 0, 2, 3, 0, row], &txn.to_le_bytes()].concat();
    let mut decoder = Decoder::new(Checksum::None);
    let mut decode = |kind: u8, body: &[u8]| {
        let flags = EventFlags::default();
        let frame = Frame { timestamp: 0, kind, server_id: 1, flags, checksum: Checksum::None };
        decoder.decode(frame.event(0, body).into()).expect("an event").body
    };
    decode(code::TABLE_MAP, &[&id[..], &definition].concat());
    let EventBody::Rows(rows) = decode(if deletes { 25 } else { 23 }, &rows) else {
        panic!("not a rows event")
    };
    Change { definition, rows, variables: Bytes::new() }
}

fn read(change: &Change) -> (u8, u32) {
    let images = change.rows.clone().next().expect("a row").expect("a row");
    let row = images.after.or(images.before).expect("an image");
    let [Some(Value::Int(row)), Some(Value::Int(txn))] = row[..] else { panic!("{row:?}") };
    (row as u8, txn as u32)
}

/// A distributed transaction in progress.
struct Running {
    txn: u32,
    /// Its shards, the anchor first, each with its row unless the branch is empty.
    parts: Vec<(usize, Option<u8>)>,
    prepared: usize,
    /// The row that it inserts on another shard than the last time.
    relocated: Option<u8>,
}

impl Running {
    fn rows(&self) -> Vec<u8> {
        self.parts.iter().filter_map(|part| part.1).collect()
    }
}

/// The shards' binlogs, and the transactions that have changed each row, in their true order.
#[derive(Default)]
struct Cluster {
    logs: [Vec<Entry>; SHARDS],
    marks: [u64; SHARDS],
    moved: [usize; ROWS as usize],
    running: Vec<Running>,
    history: BTreeMap<u8, Vec<u32>>,
    sizes: BTreeMap<u32, usize>,
    /// The number of statements that were logged.
    statements: u64,
}

impl Cluster {
    fn owner(&self, row: u8) -> usize {
        (usize::from(row) + self.moved[usize::from(row)]) % SHARDS
    }

    fn is_locked(&self, row: u8) -> bool {
        self.running.iter().any(|it| it.rows().contains(&row))
    }

    fn exists(&self, row: u8) -> bool {
        self.history.get(&row).is_some_and(|changes| changes.len() % 2 == 1)
    }

    fn changes(&self, row: Option<u8>, txn: u32) -> Vec<Change> {
        Vec::from_iter(row.map(|row| change(row, txn, self.exists(row))))
    }

    fn commit(&mut self, txn: u32, rows: &[u8]) {
        rows.iter().for_each(|row| self.history.entry(*row).or_default().push(txn));
        self.sizes.insert(txn, rows.len());
    }

    fn mark(&mut self, shard: usize, barrier: Option<Barrier>) -> (ShardId, u64) {
        self.marks[shard] += 1;
        self.logs[shard].push(Entry::Mark(self.marks[shard], barrier));
        (ShardId(shard as u32), self.marks[shard])
    }

    fn begin(&mut self, txn: u32, mut rows: Vec<u8>) {
        let mut shards = BTreeSet::new();
        rows.retain(|row| !self.is_locked(*row) && shards.insert(self.owner(*row)));
        match rows[..] {
            [] => {}
            [row] => {
                let changes = self.changes(Some(row), txn);
                self.logs[self.owner(row)].push(Entry::Local(changes));
                self.commit(txn, &rows);
            }
            _ => {
                let parts = rows.iter().map(|row| (self.owner(*row), Some(*row))).collect();
                self.running.push(Running { txn, parts, prepared: 0, relocated: None });
            }
        }
    }

    /// Inserts a deleted row on the next shard, with empty branches on the others.
    fn reinsert(&mut self, txn: u32, row: u8) {
        if self.exists(row) || self.is_locked(row) {
            return;
        }
        let shard = |ahead: usize| (self.owner(row) + 1 + ahead) % SHARDS;
        let parts = (0..SHARDS).map(|ahead| (shard(ahead), (ahead == 0).then_some(row))).collect();
        self.running.push(Running { txn, parts, prepared: 0, relocated: Some(row) });
    }

    fn advance(&mut self, at: usize, aborts: bool) {
        let running = self.running.remove(at);
        let Running { txn, ref parts, prepared, relocated } = running;
        let xid = u128::from(txn).to_be_bytes();
        let shards: Vec<_> = parts.iter().map(|part| ShardId(part.0 as u32)).collect();
        let participants = Participants { xid, anchor: shards[0], branches: shards[1..].to_vec() };
        if aborts {
            parts[..=prepared].iter().for_each(|part| self.logs[part.0].push(Entry::Aborted(xid)));
        } else if let Some(&(shard, row)) = parts.get(prepared + 1) {
            let changes = self.changes(row, txn);
            self.logs[shard].push(Entry::Branch(participants, changes));
            self.running.push(Running { prepared: prepared + 1, ..running });
        } else {
            let changes = self.changes(parts[0].1, txn);
            self.logs[parts[0].0].push(Entry::Decision(participants, changes));
            self.commit(txn, &running.rows());
            relocated.into_iter().for_each(|row| self.moved[usize::from(row)] += 1);
        }
    }

    /// Logs a schema change that waits for no transaction: of a stored program, or of an index of the table.
    fn log_statement(&mut self, is_of_table: bool) {
        self.statements += 1;
        let after = Vec::from_iter((0..SHARDS).map(|shard| self.mark(shard, None)));
        let objects =
            Vec::from_iter(is_of_table.then(|| SchemaObject::Table("d".into(), "t".into())));
        let action = Some((self.statements, Action::Incident(String::new())));
        let barrier = Barrier { stream: 1, after, objects, action };
        for shard in 0..SHARDS {
            self.mark(shard, Some(barrier.clone()));
        }
    }

    /// Moves a row to the next shard. A cutover waits for the transactions that have yet to commit
    /// the row locally, writes its mark, and then waits for the source's in-doubt branches.
    fn cut_over(&mut self, row: u8) {
        let is_open = |it: &Running| {
            it.parts[it.prepared + 1..].iter().chain(&it.parts[..1]).any(|it| it.1 == Some(row))
        };
        while let Some(at) = self.running.iter().position(is_open) {
            self.advance(at, false);
        }
        let source = self.owner(row);
        let after = vec![self.mark(source, None)];
        while let Some(at) =
            self.running.iter().position(|it| it.parts.iter().any(|it| it.0 == source))
        {
            self.advance(at, false);
        }
        self.moved[usize::from(row)] += 1;
        self.mark(
            self.owner(row),
            Some(Barrier { stream: 1, after, objects: Vec::new(), action: None }),
        );
    }
}

fn history(steps: &[(u8, Vec<u8>)]) -> Cluster {
    let mut cluster = Cluster::default();
    for (txn, (choice, rows)) in (1..).zip(steps) {
        match choice {
            0 => cluster.cut_over(rows[0]),
            1..=9 if !cluster.running.is_empty() => {
                cluster.advance(usize::from(rows[0]) % cluster.running.len(), *choice == 1);
            }
            16 => cluster.log_statement(rows[0] % 2 == 0),
            17..=19 => cluster.reinsert(txn, rows[0]),
            _ => cluster.begin(txn, rows.clone()),
        }
    }
    while !cluster.running.is_empty() {
        cluster.advance(0, false);
    }
    cluster
}

/// Reads the lanes in the order of `reads`, where a higher number is a restart, and then to their ends.
fn merge(cluster: &Cluster, reads: &[usize]) -> Vec<Vec<(u8, u32)>> {
    let lane = |shard: usize| ShardProgress {
        shard: ShardId(shard as u32),
        serves_from: Some(0),
        ..Default::default()
    };
    let open = |progress| Order::new(progress, ShardId(SHARDS as u32)).expect("a checkpoint");
    let mut order =
        open(Progress { shards: (0..SHARDS).map(lane).collect(), ..Default::default() });
    let (mut positions, mut merged) = ([0; SHARDS], Vec::new());
    let mut statements = 0;
    let mut drain = |order: &mut Order| {
        while let Some((_, output)) = order.next(&Catalog::default()) {
            match output {
                Output::Transaction(parts) => {
                    merged.push(parts.iter().flatten().map(read).collect())
                }
                Output::Action(action) => {
                    assert_eq!(action, Action::Incident(String::new()), "not a statement");
                    statements += 1;
                }
            }
        }
    };
    let rest = (0..SHARDS).flat_map(|lane| std::iter::repeat_n(lane, cluster.logs[lane].len()));
    for lane in reads.iter().copied().chain(rest) {
        if lane >= SHARDS {
            let progress = order.progress();
            let sequence =
                |lane: usize| progress.shards[lane].gtids.rsplit('-').next()?.parse().ok();
            positions = std::array::from_fn(|lane| sequence(lane).unwrap_or(0));
            order = open(progress);
        } else if let Some(entry) = cluster.logs[lane].get(positions[lane]).cloned() {
            positions[lane] += 1;
            let gtid = Gtid::Mariadb(MariadbGtid {
                domain: 0,
                server: 1,
                sequence: positions[lane] as u64,
            });
            order
                .push(lane, Parsed { gtid, timestamp: 0, bytes: 1, entry, is_transactional: true });
        }
        drain(&mut order);
    }
    for _ in 0..4 {
        order.end_round();
        drain(&mut order);
    }
    assert_eq!(statements, cluster.statements);
    assert_eq!(order.oldest_pending(), None, "the merger is blocked");
    merged
}

proptest! {
    #[test]
    fn transactions_appear_once_and_whole_and_each_row_keeps_its_order(
        steps in prop::collection::vec((0..20_u8, prop::collection::vec(0..ROWS, 1..4)), 0..120),
        reads in prop::collection::vec(prop_oneof![30 => 0..SHARDS, 1 => Just(SHARDS)], 0..300),
    ) {
        let cluster = history(&steps);
        let mut seen: BTreeMap<u8, Vec<u32>> = BTreeMap::new();
        for changes in merge(&cluster, &reads) {
            prop_assert_eq!(cluster.sizes.get(&changes[0].1), Some(&changes.len()));
            changes.into_iter().for_each(|(row, txn)| seen.entry(row).or_default().push(txn));
        }
        prop_assert_eq!(seen, cluster.history);
    }
}

#[test]
fn a_statement_between_a_prepare_and_its_decision_does_not_reorder_a_row() {
    for is_of_table in [false, true] {
        let mut cluster = Cluster::default();
        cluster.begin(1, vec![1, 0]);
        cluster.advance(0, false);
        cluster.log_statement(is_of_table);
        cluster.advance(0, false);
        cluster.begin(2, vec![0]);
        let merged = merge(&cluster, &[]);
        assert_eq!(Vec::from_iter(merged.iter().map(|it| it[0].1)), [1, 2]);
    }
}

/// Returns the transactions' numbers in their merged order.
fn numbers(cluster: &Cluster) -> Vec<u32> {
    merge(cluster, &[]).iter().map(|changes| changes[0].1).collect()
}

#[test]
fn an_insert_with_an_empty_branch_does_not_pass_the_deletion_of_its_id() {
    let mut cluster = Cluster::default();
    cluster.begin(1, vec![2]);
    // The deletion of row 2 and transaction 3 each prepare on the other's anchor.
    cluster.begin(2, vec![1, 2]);
    cluster.begin(3, vec![5, 4]);
    for _ in 0..3 {
        cluster.advance(0, false);
    }
    cluster.reinsert(4, 2);
    for _ in 0..3 {
        cluster.advance(1, false);
    }
    cluster.advance(0, false);
    assert_eq!(numbers(&cluster), [1, 2, 4, 3]);
}

#[test]
fn an_order_that_is_a_guess_follows_an_incident() {
    let lane =
        |shard| ShardProgress { shard: ShardId(shard), serves_from: Some(0), ..Default::default() };
    let progress = Progress { shards: vec![lane(0), lane(1)], ..Default::default() };
    let mut order = Order::new(progress, ShardId(1)).expect("a checkpoint");
    let participants = |anchor: u32| Participants {
        xid: [anchor as u8; 16],
        anchor: ShardId(anchor),
        branches: vec![ShardId(1 - anchor)],
    };
    // Both transactions change the same rows, in another order on each shard.
    for shard in [0, 1] {
        let row = |txn| vec![change(shard as u8, txn, false)];
        let branch = Entry::Branch(participants(1 - shard), row(1 - shard));
        for (sequence, entry) in
            (1..).zip([branch, Entry::Decision(participants(shard), row(shard))])
        {
            let gtid = Gtid::Mariadb(MariadbGtid { domain: 0, server: 1, sequence });
            let parsed = Parsed { gtid, timestamp: 0, bytes: 1, entry, is_transactional: true };
            order.push(shard as usize, parsed);
        }
    }
    (0..3).for_each(|_| order.end_round());
    let outputs = Vec::from_iter(std::iter::from_fn(|| order.next(&Catalog::default())));
    let [(_, Output::Action(Action::Incident(message))), _, _] = &outputs[..] else {
        panic!("{outputs:?}")
    };
    assert!(message.starts_with("copy d.t from the cluster"), "{message}");
}
