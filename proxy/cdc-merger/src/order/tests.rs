//! Runs the commit protocol on simulated shards, and merges their binlogs with restarts.

use super::*;
use bytes::Bytes;
use proptest::prelude::*;
use shardline_binlog::{
    Decoder, EventBody, Value,
    control::Checksum,
    encode::{Frame, code},
    gtid::{MariadbGtid, executed::Gtid},
    header::EventFlags,
};
use shardline_cdc::{checkpoint::ShardProgress, mark::Barrier};
use shardline_model::schema::SchemaObject;
use std::collections::{BTreeMap, BTreeSet};

const SHARDS: usize = 3;
const ROWS: u8 = 6;

/// An insert into `d.t (id TINYINT PRIMARY KEY, txn INT)`.
fn change(row: u8, txn: u32) -> Change {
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
    let EventBody::Rows(rows) = decode(23, &rows) else { panic!("not a rows event") };
    Change { definition, rows, variables: Bytes::new() }
}

fn read(change: &Change) -> (u8, u32) {
    let row = change.rows.clone().next().expect("a row").expect("a row").after.expect("an image");
    let [Some(Value::Int(row)), Some(Value::Int(txn))] = row[..] else { panic!("{row:?}") };
    (row as u8, txn as u32)
}

/// A distributed transaction in progress: its number, and its rows with the anchor's first.
struct Running {
    txn: u32,
    rows: Vec<u8>,
    prepared: usize,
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
        self.running.iter().any(|it| it.rows.contains(&row))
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
                self.logs[self.owner(row)].push(Entry::Local(vec![change(row, txn)]));
                self.commit(txn, &rows);
            }
            _ => self.running.push(Running { txn, rows, prepared: 0 }),
        }
    }

    fn advance(&mut self, at: usize, aborts: bool) {
        let Running { txn, rows, prepared } = self.running.remove(at);
        let xid = u128::from(txn).to_be_bytes();
        let shards: Vec<_> = rows.iter().map(|row| ShardId(self.owner(*row) as u32)).collect();
        let participants = Participants { xid, anchor: shards[0], branches: shards[1..].to_vec() };
        if aborts {
            rows[..=prepared]
                .iter()
                .for_each(|row| self.logs[self.owner(*row)].push(Entry::Aborted(xid)));
        } else if let Some(&row) = rows.get(prepared + 1) {
            self.logs[self.owner(row)].push(Entry::Branch(participants, vec![change(row, txn)]));
            self.running.push(Running { txn, rows, prepared: prepared + 1 });
        } else {
            self.logs[self.owner(rows[0])]
                .push(Entry::Decision(participants, vec![change(rows[0], txn)]));
            self.commit(txn, &rows);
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
        let is_open = |it: &Running| it.rows[0] == row || it.rows[it.prepared + 1..].contains(&row);
        while let Some(at) = self.running.iter().position(is_open) {
            self.advance(at, false);
        }
        let source = self.owner(row);
        let after = vec![self.mark(source, None)];
        while let Some(at) =
            self.running.iter().position(|it| it.rows.iter().any(|it| self.owner(*it) == source))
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
                Output::Action(_) => statements += 1,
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
        steps in prop::collection::vec((0..17_u8, prop::collection::vec(0..ROWS, 1..4)), 0..120),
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
