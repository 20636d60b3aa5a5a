//! Data move results as Markdown and JSON.

use super::clients::LatencyStats;
use crate::macro_run::machine::Machine;
use anyhow::{Context, Result};
use serde::Serialize;
use std::{fmt::Write, fs, path::Path};

/// Target: maximum ratio of client p99 latency during the copy to the baseline.
const SLOWER_MAX: f64 = 2.0;
/// Target: maximum cutover pause in milliseconds, at p99 and overall.
const PAUSE_MAX_MS: (f64, f64) = (100.0, 1_000.0);

#[derive(Debug, Default, Serialize)]
pub(super) struct Report {
    pub(super) clients: usize,
    /// Peak statements/s of all clients; `per_second` is the rate sustained during moves.
    pub(super) most_per_second: f64,
    pub(super) per_second: f64,
    /// Rows per copy.
    pub(super) rows: u64,
    pub(super) dumps_s: Vec<f64>,
    pub(super) copies_s: Vec<f64>,
    /// Duration of a copy to a shard that has rows between the moved ones, in seconds.
    pub(super) interleaved_s: f64,
    #[serde(flatten)]
    pub(super) loaded: LoadedCopy,
    /// The same with a target that takes no CPU time from the clients.
    pub(super) isolated: LoadedCopy,
    /// Per cutover, in ms: the highest client latency, and the pause reported by the job.
    pub(super) pauses_ms: Vec<(f64, f64)>,
}

/// A throttled copy under client load.
#[derive(Debug, Default, Serialize)]
pub(super) struct LoadedCopy {
    /// Duration in seconds.
    pub(super) yielding_s: f64,
    pub(super) calm: LatencyStats,
    pub(super) copying: LatencyStats,
}

/// Prints a report, and writes it to `name` in `directory`, if there is one.
pub(super) fn publish(markdown: &str, directory: Option<&Path>, name: &str) -> Result<()> {
    println!("{markdown}");
    let Some(directory) = directory else { return Ok(()) };
    fs::create_dir_all(directory).context("creating the results directory")?;
    fs::write(directory.join(name), markdown).with_context(|| format!("writing {name}"))
}

fn sorted(figures: impl IntoIterator<Item = f64>) -> Vec<f64> {
    let mut all: Vec<f64> = figures.into_iter().collect();
    all.sort_by(f64::total_cmp);
    all
}

fn at(sorted: &[f64], part: usize) -> f64 {
    let index = (sorted.len() * part / 100).min(sorted.len().saturating_sub(1));
    sorted.get(index).copied().unwrap_or(f64::NAN)
}

impl Report {
    pub(super) fn markdown(&self) -> Result<String> {
        let dump = at(&sorted(self.dumps_s.iter().copied()), 50);
        let copy = at(&sorted(self.copies_s.iter().copied()), 50);
        let felt = sorted(self.pauses_ms.iter().map(|(felt, _)| *felt));
        let told = sorted(self.pauses_ms.iter().map(|(_, told)| *told));
        let mut text = format!(
            "# Data moves\n\nClients, proxy and servers share one machine: {}.\n\n{} rows move \
             to a new shard, alternately by a job and by `mariadb-dump | mariadb`. Then {} \
             clients read and write single rows at {:.0} statements/s, 50% of their peak \
             rate.\n\n| | seconds | rows/s |\n|---|---|---|\n",
            Machine::ask()?.sentence(),
            self.rows,
            self.clients,
            self.per_second,
        );
        let rows = self.rows as f64;
        for (what, seconds) in [
            ("`mariadb-dump \\| mariadb`", dump),
            ("job copy, no clients", copy),
            ("job copy, no clients, to a shard that has rows", self.interleaved_s),
            ("job copy, throttled under client load", self.loaded.yielding_s),
            ("the same, target on idle CPU time only", self.isolated.yielding_s),
        ] {
            writeln!(text, "| {what} | {seconds:.1} | {:.0} |", rows / seconds)?;
        }
        text += "\n| client latency | p50, ms | p99, ms | max, ms |\n|---|---|---|---|\n";
        for (what, felt) in [
            ("baseline", self.loaded.calm),
            ("during the copy", self.loaded.copying),
            ("second baseline", self.isolated.calm),
            ("during the copy, target on idle CPU time only", self.isolated.copying),
        ] {
            let LatencyStats { p50_ms, p99_ms, longest_ms, .. } = felt;
            writeln!(text, "| {what} | {p50_ms:.2} | {p99_ms:.2} | {longest_ms:.1} |")?;
        }
        writeln!(
            text,
            "\n| {} cutovers | p50, ms | p99, ms | max, ms |\n|---|---|---|---|\n| slowest \
             statement per cutover | {:.0} | {:.0} | {:.0} |\n| pause reported by the job | \
             {:.0} | {:.0} | {:.0} |",
            felt.len(),
            at(&felt, 50),
            at(&felt, 99),
            at(&felt, 100),
            at(&told, 50),
            at(&told, 99),
            at(&told, 100),
        )?;
        let (p99_max, longest_max) = PAUSE_MAX_MS;
        writeln!(
            text,
            "\n| metric | measured | target |\n|---|---|---|\n| copy rate / dump rate | {:.2} | \
             at least 2 |\n| pause, p99 and max, ms | {:.0}, {:.0} | at most {p99_max}, \
             {longest_max} |",
            dump / copy,
            at(&felt, 99),
            at(&felt, 100),
        )?;
        for (how, run) in [("", &self.loaded), (", target on idle CPU time only", &self.isolated)] {
            writeln!(
                text,
                "| copy rate, under load / idle{how} | {:.2} | at least 0.25 |\n\
                 | client p99, copy / baseline{how} | {:.2} | at most {SLOWER_MAX} |",
                copy / run.yielding_s,
                run.copying.p99_ms / run.calm.p99_ms,
            )?;
        }
        Ok(text)
    }

    pub(super) fn write(&self, folder: &Path) -> Result<()> {
        fs::create_dir_all(folder).context("creating the results directory")?;
        let json = serde_json::to_string_pretty(self)? + "\n";
        for (name, text) in [("moves.json", json), ("moves.md", self.markdown()?)] {
            let path = folder.join(name);
            fs::write(&path, text).with_context(|| format!("writing {}", path.display()))?;
        }
        Ok(())
    }
}
