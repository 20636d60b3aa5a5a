//! Disk capacity forecasts. Disk usage is sampled every 6 hours, and a linear fit over one week of
//! samples predicts when each disk will be full.

use super::{Monitoring, facts::FactDepth};
use crate::control::records::VersionedRecord;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use shardline_admin::error::OperationError;
use shardline_base::unix_s;
use shardline_monitor::inspection::{Facts, facts::DiskFacts};
use std::collections::{BTreeMap, BTreeSet};

/// Record kind; there is one record per shard.
const KIND: &str = "disk-use";
/// Sampling interval, in seconds.
const NOTE_S: u64 = 6 * 3_600;
/// Samples retained per server: one week.
const NOTES_MAX: usize = 28;
const DAY_S: u64 = 86_400;
/// Forecasts beyond this many days are not reported.
const DAYS_MAX: f64 = 3_650.0;

/// Disk usage and forecast for one server.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CapacityView {
    /// Shard name.
    pub shard: String,
    /// Server address, as `host:port`.
    pub address: String,
    /// Disk size, in bytes; null if unknown.
    pub size: Option<u64>,
    /// Free space, in bytes; null if unknown.
    pub free: Option<u64>,
    /// Growth, in bytes per day; null until the samples span one day.
    pub per_day: Option<i64>,
    /// Days until the disk is full; null if more than 10 years, or not yet known.
    pub days_left: Option<u64>,
}

/// A disk usage sample: the time in Unix seconds, and the bytes used.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DiskSample(u64, u64);

/// Samples of a shard's servers, by address, oldest first.
pub(crate) type DiskSamples = BTreeMap<String, Vec<DiskSample>>;

/// Returns the least-squares growth in bytes per day; `None` if the samples span under a day.
fn growth(notes: &[DiskSample]) -> Option<f64> {
    let (first, last) = (notes.first()?, notes.last()?);
    if last.0.saturating_sub(first.0) < DAY_S {
        return None;
    }
    let day = |note: &DiskSample| note.0.saturating_sub(first.0) as f64 / DAY_S as f64;
    let mean =
        |of: &dyn Fn(&DiskSample) -> f64| notes.iter().map(of).sum::<f64>() / notes.len() as f64;
    let (days, bytes) = (mean(&day), mean(&|note| note.1 as f64));
    let both = mean(&|note| (day(note) - days) * (note.1 as f64 - bytes));
    Some(both / mean(&|note| (day(note) - days).powi(2)))
}

/// Returns the days until a disk is full, given its growth in bytes per day.
fn days_left(free: u64, growth: f64) -> Option<u64> {
    let days = free as f64 / growth;
    (growth > 0.0 && days < DAYS_MAX).then_some(days as u64)
}

impl Monitoring {
    /// Lists the disks of all servers, soonest to fill first.
    pub async fn capacity(&self) -> Vec<CapacityView> {
        let facts = self.facts(FactDepth::Quick).await;
        let noted: BTreeMap<String, DiskSamples> = self
            .control
            .read_records(KIND)
            .into_iter()
            .map(|kept| (kept.name, kept.value))
            .collect();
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

    /// Adds each server's days-until-full forecast to `facts`.
    pub(crate) fn forecast_disks(&self, facts: &mut Facts) {
        let noted: Vec<VersionedRecord<DiskSamples>> = self.control.read_records(KIND);
        for server in &mut facts.servers {
            let shard = noted.iter().find(|kept| kept.name == server.shard);
            let notes = shard.and_then(|shard| shard.value.get(&server.place));
            let growth = notes.and_then(|notes| growth(notes));
            server.disk_days_left =
                server.disk.zip(growth).and_then(|(disk, growth)| days_left(disk.free, growth));
        }
    }

    /// Records a disk usage sample for each shard that is due for one.
    ///
    /// # Errors
    /// The catalog rejects the change.
    pub(crate) async fn record_disk_usage(&self, facts: &Facts) -> Result<(), OperationError> {
        let (noted, now) = (self.control.read_records::<DiskSamples>(KIND), unix_s());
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
                notes.push(DiskSample(now, size.saturating_sub(free)));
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
        let note = |quarter: u64, used| DiskSample(1_000_000 + quarter * NOTE_S, used);
        let steady: Vec<DiskSample> =
            (0..8).map(|quarter| note(quarter, 500 + quarter * 25)).collect();
        let grown = growth(&steady).unwrap();
        assert!((grown - 100.0).abs() < 1e-6, "{grown}");
        assert_eq!(days_left(1_000, grown), Some(10));
        assert_eq!(growth(&steady[..4]), None, "less than a day is no trend");
        let shrinks: Vec<DiskSample> = (0..8).map(|quarter| note(quarter, 900 - quarter)).collect();
        assert_eq!(days_left(1_000, growth(&shrinks).unwrap()), None);
        assert_eq!(days_left(1_000, 0.0), None);
        assert_eq!(days_left(u64::MAX, 1.0), None);
    }
}
