//! How fast disks fill up. What is used of each is noted a few times a day, and the line through a week of that says
//! for how many days the rest lasts.

use super::{Monitoring, facts::Depth};
use crate::control::keeping::Kept;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use shardline_admin::error::OperationError;
use shardline_base::unix_s;
use shardline_monitor::inspection::{Facts, facts::DiskFacts};
use std::collections::{BTreeMap, BTreeSet};

/// One record for each shard.
const KIND: &str = "disk-use";
/// Between two notes.
const NOTE_S: u64 = 6 * 3_600;
/// A week of them.
const NOTES_MAX: usize = 28;
const DAY_S: u64 = 86_400;
/// What lasts longer is not worth a number.
const DAYS_MAX: f64 = 3_650.0;

/// The disk of a server.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CapacityView {
    /// Its shard.
    pub shard: String,
    /// `host:port`.
    pub address: String,
    /// Bytes of the disk; None when it cannot be seen.
    pub size: Option<u64>,
    /// Bytes that are free.
    pub free: Option<u64>,
    /// Bytes that come to it in a day; None until a day was seen.
    pub per_day: Option<i64>,
    /// Days until it is full; None when it does not fill up within ten years, or that is not known yet.
    pub days_left: Option<u64>,
}

/// A moment, in seconds since 1970, and the bytes that were used.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Note(u64, u64);

/// The notes of a shard's servers, by address, the oldest first.
pub(crate) type Noted = BTreeMap<String, Vec<Note>>;

/// Bytes that come in a day: the slope of the line that is nearest to the notes. None before they span a day.
fn growth(notes: &[Note]) -> Option<f64> {
    let (first, last) = (notes.first()?, notes.last()?);
    if last.0.saturating_sub(first.0) < DAY_S {
        return None;
    }
    let day = |note: &Note| note.0.saturating_sub(first.0) as f64 / DAY_S as f64;
    let mean = |of: &dyn Fn(&Note) -> f64| notes.iter().map(of).sum::<f64>() / notes.len() as f64;
    let (days, bytes) = (mean(&day), mean(&|note| note.1 as f64));
    let both = mean(&|note| (day(note) - days) * (note.1 as f64 - bytes));
    Some(both / mean(&|note| (day(note) - days).powi(2)))
}

/// For how many days a disk lasts that grows by so much a day.
fn days_left(free: u64, growth: f64) -> Option<u64> {
    let days = free as f64 / growth;
    (growth > 0.0 && days < DAYS_MAX).then_some(days as u64)
}

impl Monitoring {
    /// The disks of all servers, those that are full first at the top.
    pub async fn capacity(&self) -> Vec<CapacityView> {
        let facts = self.facts(Depth::Quick).await;
        let noted: BTreeMap<String, Noted> =
            self.control.kept(KIND).into_iter().map(|kept| (kept.name, kept.value)).collect();
        let view = |server: &shardline_monitor::inspection::facts::ServerFacts| {
            let notes = noted.get(&server.shard).and_then(|shard| shard.get(&server.place));
            CapacityView {
                shard: server.shard.clone(),
                address: server.place.clone(),
                size: server.disk.map(|disk| disk.size),
                free: server.disk.map(|disk| disk.free),
                per_day: notes.and_then(|notes| growth(notes)).map(|growth| growth as i64),
                days_left: server.disk_days_left,
            }
        };
        let mut all: Vec<CapacityView> = facts.servers.iter().map(view).collect();
        all.sort_by_key(|one| one.days_left.unwrap_or(u64::MAX));
        all
    }

    /// Says of each server for how many days its disk lasts.
    pub(crate) fn foresee_disks(&self, facts: &mut Facts) {
        let noted: Vec<Kept<Noted>> = self.control.kept(KIND);
        for server in &mut facts.servers {
            let shard = noted.iter().find(|kept| kept.name == server.shard);
            let notes = shard.and_then(|shard| shard.value.get(&server.place));
            let growth = notes.and_then(|notes| growth(notes));
            server.disk_days_left =
                server.disk.zip(growth).and_then(|(disk, growth)| days_left(disk.free, growth));
        }
    }

    /// Notes what is used of the disks when that was long ago.
    ///
    /// # Errors
    /// The catalog does not take it.
    pub(crate) async fn note_disks(&self, facts: &Facts) -> Result<(), OperationError> {
        let (noted, now) = (self.control.kept::<Noted>(KIND), unix_s());
        let shards: BTreeSet<&String> = facts.servers.iter().map(|server| &server.shard).collect();
        for shard in &shards {
            let old = noted.iter().find(|kept| kept.name == **shard);
            let newest =
                old.into_iter().flat_map(|old| old.value.values().flatten()).map(|one| one.0);
            if newest.max().is_some_and(|newest| now.saturating_sub(newest) < NOTE_S) {
                continue;
            }
            let mut new = old.map(|old| old.value.clone()).unwrap_or_default();
            let servers = facts.servers.iter().filter(|server| server.shard == **shard);
            let places: BTreeSet<&String> = servers.clone().map(|server| &server.place).collect();
            new.retain(|place, _| places.contains(place));
            for server in servers {
                let Some(DiskFacts { free, size }) = server.disk else { continue };
                let notes = new.entry(server.place.clone()).or_default();
                notes.push(Note(now, size.saturating_sub(free)));
                notes.drain(..notes.len().saturating_sub(NOTES_MAX));
            }
            if !new.is_empty() {
                self.control.keep(KIND, shard, old.map(|old| old.version), &new).await?;
            }
        }
        for gone in noted.iter().filter(|kept| !shards.contains(&kept.name)) {
            self.control.forget(KIND, &gone.name, gone.version).await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn days_are_told_of_a_line_through_a_week() {
        let note = |quarter: u64, used| Note(1_000_000 + quarter * NOTE_S, used);
        let steady: Vec<Note> = (0..8).map(|quarter| note(quarter, 500 + quarter * 25)).collect();
        let grown = growth(&steady).unwrap();
        assert!((grown - 100.0).abs() < 1e-6, "{grown}");
        assert_eq!(days_left(1_000, grown), Some(10));
        assert_eq!(growth(&steady[..4]), None, "less than a day is no trend");
        let shrinks: Vec<Note> = (0..8).map(|quarter| note(quarter, 900 - quarter)).collect();
        assert_eq!(days_left(1_000, growth(&shrinks).unwrap()), None);
        assert_eq!(days_left(1_000, 0.0), None);
        assert_eq!(days_left(u64::MAX, 1.0), None);
    }
}
