//! Puts the shards' transactions into one order. No I/O.
//!
//! A *unit* is a single-shard transaction, all parts of a distributed one, or a barrier with the
//! marks that it names. It is written when it is complete and nothing precedes any of its parts.
//! Two distributed transactions can each precede the other, on different shards; see [`cycle`].

mod cycle;
mod lane;

use crate::{
    checkpoint::Progress,
    mark::Action,
    merger::{
        entry::{Change, Entry, Participants, Xid},
        parse::Parsed,
    },
};
use cycle::Choice;
use data_encoding::HEXLOWER;
use foldhash::HashMap;
use lane::{Item, Lane, Part, Slot};
use shardline_model::{catalog::Catalog, id::ShardId};

/// How many action ids and aborted transactions are remembered.
const ACTIONS_KEPT: usize = 128;
const ABORTED_KEPT: usize = 32;

/// A lane's index and the number of one of its slots.
type Place = (usize, u64);

/// What the cluster binlog gets next.
#[derive(Debug)]
pub(crate) enum Output {
    /// A transaction, with the changes of each shard.
    Transaction(Vec<Vec<Change>>),
    Action(Action),
}

/// A distributed transaction of which some part is pending.
#[derive(Debug)]
struct Distributed {
    participants: Participants,
    parts: Vec<Place>,
    /// The round in which it was first seen to be committed.
    committed_in: Option<u64>,
}

/// The merger's state machine.
#[derive(Debug)]
pub(crate) struct Order {
    lanes: Vec<Lane>,
    distributed: HashMap<Xid, Distributed>,
    /// The highest id of a shard that has a lane or was removed.
    last_shard: ShardId,
    /// Rounds are counted from 1. Everything that committed before a round is read by its end.
    round: u64,
    ended_round: u64,
    /// The lane that was last written from.
    turn: usize,
    /// The unit that is next, because its incidents are being written.
    announced: Option<Choice>,
    actions: Vec<u64>,
    aborted: Vec<String>,
}

fn remember<T>(recent: &mut Vec<T>, value: T, kept: usize) {
    recent.push(value);
    recent.drain(..recent.len().saturating_sub(kept));
}

impl Order {
    /// Continues from a checkpoint. Lanes have the indexes of `progress.shards`.
    pub(crate) fn new(progress: Progress, last_shard: ShardId) -> Result<Self, String> {
        let Progress { shards, actions, aborted } = progress;
        let lanes = shards.into_iter().map(Lane::new).collect::<Result<_, _>>()?;
        let distributed = HashMap::default();
        Ok(Self {
            lanes,
            distributed,
            last_shard,
            round: 1,
            ended_round: 0,
            turn: 0,
            announced: None,
            actions,
            aborted,
        })
    }

    /// Returns the checkpoint after the outputs so far.
    pub(crate) fn progress(&self) -> Progress {
        let shards = self.lanes.iter().map(Lane::progress).collect();
        Progress { shards, actions: self.actions.clone(), aborted: self.aborted.clone() }
    }

    /// Returns a lane's last mark that was read, and the size of its queue in bytes.
    pub(crate) fn load(&self, lane: usize) -> (u64, usize) {
        (self.lanes[lane].read_mark, self.lanes[lane].bytes)
    }

    /// Returns the time of the oldest pending transaction.
    pub(crate) fn oldest_pending(&self) -> Option<u32> {
        self.lanes.iter().filter_map(Lane::front).map(|slot| slot.timestamp).min()
    }

    /// Records that all lanes have been read up to marks that were written after the last round.
    pub(crate) fn end_round(&mut self) {
        (self.ended_round, self.round) = (self.round, self.round + 1);
    }

    /// Adds a lane's next transaction.
    pub(crate) fn push(&mut self, at: usize, Parsed { gtid, timestamp, bytes, entry, .. }: Parsed) {
        let lane = &mut self.lanes[at];
        let was_merged = lane.was_merged(&gtid);
        if let Entry::Mark(mark, barrier) = &entry {
            lane.read_mark = *mark;
            lane.serves_from = lane.serves_from.or(barrier.as_ref().map(|_| *mark));
        }
        let (mark, round) = (lane.read_mark, self.round);
        let item = if was_merged { Item::Merged } else { self.item(at, entry) };
        self.lanes[at].push(Slot { gtid, timestamp, mark, round, bytes, item });
    }

    fn item(&mut self, at: usize, entry: Entry) -> Item {
        let lane = &self.lanes[at];
        let serves = lane.serves_from.is_some_and(|from| from <= lane.read_mark);
        let part = |changes: Vec<Change>| Part::new(if serves { changes } else { Vec::new() });
        match entry {
            Entry::Local(changes) if serves => return Item::Local(Part::new(changes)),
            Entry::Mark(_, Some(barrier)) => return Item::Barrier(barrier),
            Entry::Branch(participants, changes) => {
                if self.aborted.is_empty()
                    || !self.aborted.contains(&HEXLOWER.encode(&participants.xid))
                {
                    return Item::Branch(self.add_part(at, participants, false), part(changes));
                }
                return Item::Merged;
            }
            Entry::Decision(participants, changes) => {
                return Item::Decision(self.add_part(at, participants, true), part(changes));
            }
            Entry::Aborted(xid) => self.abort(xid),
            Entry::Resolved(xid) => {
                self.abort(xid);
                return Item::Incident(format!(
                    "an operator resolved a stuck branch on shard {}; compare its rows with the cluster",
                    self.lanes[at].shard
                ));
            }
            Entry::Forgotten(xids) => {
                for xid in xids {
                    if let Some(txn) = self.distributed.get_mut(&xid) {
                        txn.committed_in.get_or_insert(self.round);
                    }
                }
            }
            Entry::Other | Entry::Local(_) | Entry::Mark(_, None) => {}
        }
        Item::Skipped
    }

    fn add_part(&mut self, at: usize, participants: Participants, commits: bool) -> Xid {
        let xid = participants.xid;
        let new = || Distributed { participants, parts: Vec::new(), committed_in: None };
        let txn = self.distributed.entry(xid).or_insert_with(new);
        txn.parts.push((at, self.lanes[at].end()));
        txn.committed_in = txn.committed_in.or(commits.then_some(self.round));
        xid
    }

    fn abort(&mut self, xid: Xid) {
        for (lane, number) in self.distributed.remove(&xid).into_iter().flat_map(|txn| txn.parts) {
            self.lanes[lane].take(number);
        }
        let xid = HEXLOWER.encode(&xid);
        if !self.aborted.contains(&xid) {
            remember(&mut self.aborted, xid, ABORTED_KEPT);
        }
    }

    fn lane_of(&self, shard: ShardId) -> Option<usize> {
        self.lanes.iter().position(|lane| lane.shard == shard)
    }

    /// Returns the places that nothing may precede for the unit of a slot; `None` if it is incomplete.
    fn unit(&self, place: Place) -> Option<Vec<Place>> {
        match &self.lanes[place.0].slot(place.1).item {
            Item::Branch(xid, _) | Item::Decision(xid, _) => {
                let txn = self.distributed.get(xid)?;
                self.is_complete(txn).then(|| txn.parts.clone())
            }
            Item::Barrier(barrier) => {
                let mut places = vec![place];
                for (shard, mark) in &barrier.after {
                    match self.lane_of(*shard) {
                        Some(lane) => places.push((lane, self.lanes[lane].slot_of_mark(*mark)?)),
                        None if *shard <= self.last_shard => {}
                        None => return None,
                    }
                }
                Some(places)
            }
            Item::Local(_) | Item::Incident(_) | Item::Skipped | Item::Merged => Some(vec![place]),
        }
    }

    /// Whether a transaction is committed and no more of its parts will come. A part is missing for
    /// good if it precedes the start of its lane, or if its shard has been removed.
    fn is_complete(&self, txn: &Distributed) -> bool {
        let Some(committed_in) = txn.committed_in else { return false };
        let Participants { anchor, branches, .. } = &txn.participants;
        txn.parts.len() > branches.len()
            || (committed_in < self.ended_round
                && branches.iter().chain([anchor]).all(|it| *it <= self.last_shard))
    }

    /// Returns the next output with its time, or `None` until more has been read.
    pub(crate) fn next(&mut self, catalog: &Catalog) -> Option<(u32, Output)> {
        loop {
            let count = self.lanes.len();
            let is_ready = |place: &Place| {
                let is_first = |(lane, number): &Place| *number <= self.lanes[*lane].first;
                self.unit(*place).is_some_and(|places| places.iter().all(is_first))
            };
            let mut fronts = (0..count).filter_map(|ahead| self.front((self.turn + ahead) % count));
            let ready = fronts.find(is_ready).map(Choice::from);
            let mut choice =
                self.announced.take().or(ready).or_else(|| self.break_cycle(catalog))?;
            let place = choice.place;
            self.turn = place.0;
            let timestamp = self.lanes[place.0].slot(place.1).timestamp;
            if let Some(message) = choice.incidents.pop_first() {
                self.announced = Some(choice);
                return Some((timestamp, Output::Action(Action::Incident(message))));
            }
            if let Some(output) = self.take(place) {
                return Some((timestamp, output));
            }
        }
    }

    fn front(&self, lane: usize) -> Option<Place> {
        self.lanes[lane].front().map(|_| (lane, self.lanes[lane].first))
    }

    fn take(&mut self, place: Place) -> Option<Output> {
        match self.lanes[place.0].take(place.1) {
            Item::Local(part) => Some(Output::Transaction(vec![part.changes])),
            Item::Branch(xid, own) | Item::Decision(xid, own) => {
                let mut parts = vec![own.changes];
                for other in
                    self.distributed.remove(&xid)?.parts.into_iter().filter(|it| *it != place)
                {
                    if let Item::Branch(_, part) | Item::Decision(_, part) =
                        self.lanes[other.0].take(other.1)
                    {
                        parts.push(part.changes);
                    }
                }
                Some(Output::Transaction(parts))
            }
            Item::Barrier(barrier) => {
                let (id, action) = barrier.action.filter(|(id, _)| !self.actions.contains(id))?;
                remember(&mut self.actions, id, ACTIONS_KEPT);
                Some(Output::Action(action))
            }
            Item::Incident(message) => Some(Output::Action(Action::Incident(message))),
            Item::Skipped | Item::Merged => None,
        }
    }
}

#[cfg(test)]
mod tests;
