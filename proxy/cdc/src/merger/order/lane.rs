//! The transactions of one shard that have been read but not merged.

use crate::{
    checkpoint::ShardProgress,
    mark::Barrier,
    merger::{
        entry::{Change, Xid},
        keys::{self, Precision},
    },
};
use foldhash::HashSet;
use shardline_binlog::gtid::executed::{ExecutedGtids, Gtid};
use shardline_model::{catalog::Catalog, id::ShardId};
use std::{
    cell::OnceCell,
    collections::{BTreeSet, VecDeque},
};

/// About the memory that a slot takes beyond its events, in bytes.
const SLOT_BYTES: usize = 256;

/// One shard's row changes of a transaction.
#[derive(Debug, Default)]
pub(super) struct Part {
    pub(super) changes: Vec<Change>,
    /// Its key hashes at each precision. Only a cycle needs them.
    keys: [OnceCell<HashSet<u64>>; 3],
    existing: [OnceCell<HashSet<u64>>; 3],
}

impl Part {
    pub(super) fn new(changes: Vec<Change>) -> Self {
        Self { changes, ..Self::default() }
    }

    pub(super) fn keys(&self, catalog: &Catalog, precision: Precision) -> &HashSet<u64> {
        self.keys[precision as usize]
            .get_or_init(|| keys::touched(&self.changes, catalog, precision))
    }

    pub(super) fn existing_keys(&self, catalog: &Catalog, precision: Precision) -> &HashSet<u64> {
        self.existing[precision as usize]
            .get_or_init(|| keys::existing(&self.changes, catalog, precision))
    }
}

/// What a slot holds.
#[derive(Debug)]
pub(super) enum Item {
    /// Nothing that must be written.
    Skipped,
    /// It is merged.
    Merged,
    Local(Part),
    Branch(Xid, Part),
    Decision(Xid, Part),
    Barrier(Barrier),
    Incident(String),
}

impl Item {
    pub(super) fn is_pending(&self) -> bool {
        !matches!(self, Item::Skipped | Item::Merged)
    }

    pub(super) fn part(&self) -> Option<&Part> {
        match self {
            Item::Local(part) | Item::Branch(_, part) | Item::Decision(_, part) => Some(part),
            Item::Skipped | Item::Merged | Item::Barrier(_) | Item::Incident(_) => None,
        }
    }
}

/// One transaction of the shard.
#[derive(Debug)]
pub(super) struct Slot {
    pub(super) gtid: Gtid,
    pub(super) timestamp: u32,
    /// The number of the last mark up to and including it.
    pub(super) mark: u64,
    /// The round in which it was read.
    pub(super) round: u64,
    pub(super) bytes: usize,
    pub(super) item: Item,
}

/// A shard's queue. Slots are numbered consecutively, and leave from the front only.
#[derive(Debug)]
pub(super) struct Lane {
    pub(super) shard: ShardId,
    slots: VecDeque<Slot>,
    /// The number of the front slot.
    pub(super) first: u64,
    pub(super) bytes: usize,
    /// The last mark that was read.
    pub(super) read_mark: u64,
    pub(super) serves_from: Option<u64>,
    /// The GTID state and the last mark before the front slot.
    merged: (ExecutedGtids, u64),
    /// The GTIDs that an earlier merger has merged, and that have not been read again yet.
    ahead: BTreeSet<String>,
}

fn text(gtid: &Gtid) -> String {
    ExecutedGtids::of(gtid.clone()).to_string()
}

impl Lane {
    pub(super) fn new(progress: ShardProgress) -> Result<Self, String> {
        let ShardProgress { shard, gtids, mark, ahead, serves_from } = progress;
        Ok(Self {
            shard,
            slots: VecDeque::new(),
            first: 0,
            bytes: 0,
            read_mark: mark,
            serves_from,
            merged: (gtids.parse().map_err(|error| format!("shard {shard}: {error}"))?, mark),
            ahead: ahead.into_iter().collect(),
        })
    }

    pub(super) fn progress(&self) -> ShardProgress {
        let merged = self.slots.iter().filter(|slot| matches!(slot.item, Item::Merged));
        ShardProgress {
            shard: self.shard,
            gtids: self.merged.0.to_string(),
            mark: self.merged.1,
            ahead: merged.map(|slot| text(&slot.gtid)).chain(self.ahead.iter().cloned()).collect(),
            serves_from: self.serves_from,
        }
    }

    /// Whether an earlier merger has merged this transaction out of order.
    pub(super) fn was_merged(&mut self, gtid: &Gtid) -> bool {
        !self.ahead.is_empty() && self.ahead.remove(&text(gtid))
    }

    /// The number that the next slot gets.
    pub(super) fn end(&self) -> u64 {
        self.first + self.slots.len() as u64
    }

    pub(super) fn push(&mut self, slot: Slot) {
        self.bytes += slot.bytes + SLOT_BYTES;
        self.slots.push_back(slot);
        self.advance();
    }

    /// The first slot, which is always pending.
    pub(super) fn front(&self) -> Option<&Slot> {
        self.slots.front()
    }

    pub(super) fn slot(&self, number: u64) -> &Slot {
        &self.slots[(number - self.first) as usize]
    }

    /// Returns the pending slots before `end`, with their numbers.
    pub(super) fn pending(&self, end: u64) -> impl Iterator<Item = (u64, &Slot)> {
        (self.first..end).zip(&self.slots).filter(|(_, slot)| slot.item.is_pending())
    }

    /// Returns the number of a mark's slot, once it has been read.
    pub(super) fn slot_of_mark(&self, mark: u64) -> Option<u64> {
        let before = self.slots.partition_point(|slot| slot.mark < mark);
        (self.read_mark >= mark).then_some(self.first + before as u64)
    }

    /// Marks a slot as merged, and returns what it held.
    pub(super) fn take(&mut self, number: u64) -> Item {
        let slot = &mut self.slots[(number - self.first) as usize];
        self.bytes -= std::mem::take(&mut slot.bytes);
        let item = std::mem::replace(&mut slot.item, Item::Merged);
        self.advance();
        item
    }

    fn advance(&mut self) {
        while let Some(slot) = self.slots.pop_front_if(|slot| !slot.item.is_pending()) {
            self.bytes -= slot.bytes + SLOT_BYTES;
            self.merged.0.reach(slot.gtid);
            self.merged.1 = slot.mark;
            self.first += 1;
        }
    }
}
