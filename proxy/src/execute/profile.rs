//! The steps of a statement, as EXPLAIN ANALYZE SHARDING reports them.

use super::Executor;
use shardline_results::answer::Table;
use shardline_router::plan::ShardStatement;
use shardline_wire::meter::{Meter, Traffic};
use std::time::Instant;

/// Maximum number of steps that are listed; the last one includes all later ones.
const STEPS_MAX: usize = 1_000;

/// The steps so far.
pub(crate) struct Profile {
    pub(crate) meter: Meter,
    /// Each step's description, and the totals at its start.
    steps: Vec<(String, Totals)>,
    rows: u64,
}

#[derive(Clone, Copy)]
struct Totals {
    at: Instant,
    traffic: Traffic,
    rows: u64,
}

impl Profile {
    pub(crate) fn new() -> Self {
        let mut profile = Self { meter: Meter::default(), steps: Vec::new(), rows: 0 };
        profile.steps.push(("plan".into(), profile.totals()));
        profile
    }

    fn totals(&self) -> Totals {
        Totals { at: Instant::now(), traffic: self.meter.traffic(), rows: self.rows }
    }

    /// The result's columns, without rows.
    pub(crate) fn header() -> Table {
        let table = Table::of_text(&["Step", "Rows", "Bytes", "Round_trips", "Time_us"]);
        (1..5).fold(table, Table::with_integer)
    }

    /// Ends the last step, and returns a row for each step and one for the total.
    pub(crate) fn table(self) -> Table {
        let (mut table, end) = (Self::header(), self.totals());
        let ends = self.steps.iter().skip(1).map(|(_, start)| start).chain([&end]);
        let total = self.steps.first().map(|(_, start)| ("total", start, &end));
        let steps = self.steps.iter().zip(ends).map(|((step, start), end)| (&**step, start, end));
        for (step, start, end) in steps.chain(total) {
            table.push([
                step.to_owned(),
                (end.rows - start.rows).to_string(),
                (end.traffic.bytes - start.traffic.bytes).to_string(),
                (end.traffic.round_trips - start.traffic.round_trips).to_string(),
                (end.at - start.at).as_micros().to_string(),
            ]);
        }
        table
    }
}

impl Executor {
    /// Starts a step, if the statement is being profiled.
    pub(crate) fn step(&mut self, describe: impl FnOnce(&Self) -> String) {
        let is_listed = self.running.profile.as_ref().is_some_and(|it| it.steps.len() < STEPS_MAX);
        if let (Some(step), Some(profile)) =
            (is_listed.then(|| describe(self)), &mut self.running.profile)
        {
            profile.steps.push((step, profile.totals()));
        }
    }

    /// Counts rows that a server returned or changed.
    pub(super) fn count_rows(&mut self, rows: u64) {
        if let Some(profile) = &mut self.running.profile {
            profile.rows += rows;
        }
    }

    pub(super) fn shard_names(&self, parts: &[ShardStatement]) -> String {
        parts.iter().map(|part| self.shard_name(part.shard)).collect::<Vec<_>>().join(", ")
    }
}
