//! Transaction results as Markdown and JSON.

use super::{fixture::CpuUsage, work::Case};
use crate::macro_run::machine::Machine;
use anyhow::{Context, Result};
use serde::Serialize;
use std::{collections::BTreeMap, fmt::Write, fs, path::Path, time::Duration};

/// Target: maximum server CPU time of a two-shard transfer, relative to XA.
const SERVER_CPU_MAX: f64 = 1.0;
/// Target: minimum single-write throughput with the guard on, relative to off.
const GUARDED_MIN: f64 = 0.95;

/// The results of all rounds.
pub(super) struct Report {
    clients: usize,
    turns: BTreeMap<Case, Vec<RoundResult>>,
}

struct RoundResult {
    rate: f64,
    p50_us: f64,
    p95_us: f64,
    proxy_us: f64,
    servers_us: f64,
}

/// The medians of one case over all rounds.
#[derive(Serialize)]
struct Line {
    case: &'static str,
    per_second: f64,
    p50_us: f64,
    p95_us: f64,
    /// Proxy CPU time per transaction, in microseconds, including background work.
    proxy_us: f64,
    servers_us: f64,
}

#[derive(Serialize)]
struct Document<'a> {
    machine: &'a Machine,
    clients: usize,
    cases: Vec<Line>,
    two_shards_of_one_shard_p50: f64,
    two_shards_of_xa_p50: f64,
    two_shards_of_xa_servers_us: f64,
    guard_on_of_off_rate: f64,
}

impl Report {
    pub(super) fn new(clients: usize) -> Self {
        Self { clients, turns: BTreeMap::new() }
    }

    pub(super) fn add(
        &mut self,
        case: Case,
        time: Duration,
        mut latencies: Vec<Duration>,
        used: CpuUsage,
    ) {
        latencies.sort_unstable();
        let at = |part: usize| {
            let index = (latencies.len() * part / 100).min(latencies.len().saturating_sub(1));
            latencies.get(index).map_or(f64::NAN, |taken| taken.as_secs_f64() * 1e6)
        };
        let rate = latencies.len() as f64 / time.as_secs_f64();
        let each = |used_us: u64| used_us as f64 / latencies.len() as f64;
        let (proxy_us, servers_us) = (each(used.proxy_us), each(used.servers_us));
        let turn = RoundResult { rate, p50_us: at(50), p95_us: at(95), proxy_us, servers_us };
        self.turns.entry(case).or_default().push(turn);
    }

    fn line(&self, case: Case) -> Line {
        let turns = self.turns.get(&case).map(Vec::as_slice).unwrap_or_default();
        let of = |figure: fn(&RoundResult) -> f64| median(turns.iter().map(figure).collect());
        Line {
            case: case.name(),
            per_second: of(|turn| turn.rate),
            p50_us: of(|turn| turn.p50_us),
            p95_us: of(|turn| turn.p95_us),
            proxy_us: of(|turn| turn.proxy_us),
            servers_us: of(|turn| turn.servers_us),
        }
    }

    fn document<'a>(&self, machine: &'a Machine) -> Document<'a> {
        let p50 = |case| self.line(case).p50_us;
        Document {
            machine,
            clients: self.clients,
            cases: Case::ALL.iter().map(|case| self.line(*case)).collect(),
            two_shards_of_one_shard_p50: p50(Case::TwoShards) / p50(Case::OneShard),
            two_shards_of_xa_p50: p50(Case::TwoShards) / p50(Case::Xa),
            two_shards_of_xa_servers_us: self.line(Case::TwoShards).servers_us
                / self.line(Case::Xa).servers_us,
            guard_on_of_off_rate: self.line(Case::GuardOn).per_second
                / self.line(Case::GuardOff).per_second,
        }
    }

    pub(super) fn markdown(&self) -> Result<String> {
        let machine = Machine::ask()?;
        let document = self.document(&machine);
        let mut text = format!(
            "# Distributed transactions\n\nClients, proxy and servers share one machine: \
             {}.\n\n{} clients; medians over all rounds. The last two columns are CPU time per \
             transaction.\n\n| case | per second | p50, ms | p95, ms | proxy, us | servers, us \
             |\n|---|---|---|---|---|---|\n",
            machine.sentence(),
            self.clients
        );
        for Line { case, per_second, p50_us, p95_us, proxy_us, servers_us } in &document.cases {
            let (p50, p95) = (p50_us / 1_000.0, p95_us / 1_000.0);
            writeln!(
                text,
                "| {case} | {per_second:.0} | {p50:.2} | {p95:.2} | {proxy_us:.0} | {servers_us:.0} |"
            )?;
        }
        writeln!(
            text,
            "\n| ratio | measured | target |\n|---|---|---|\n| two shards / one shard, p50 | \
             {:.2} | - |\n| two shards / XA, p50 | {:.2} | - |\n| \
             two shards / XA, server CPU | {:.2} | at most {SERVER_CPU_MAX} |\n| \
             single-write rate, guard on / off | {:.2} | at least {GUARDED_MIN} |",
            document.two_shards_of_one_shard_p50,
            document.two_shards_of_xa_p50,
            document.two_shards_of_xa_servers_us,
            document.guard_on_of_off_rate
        )?;
        Ok(text)
    }

    pub(super) fn write(&self, folder: &Path) -> Result<()> {
        fs::create_dir_all(folder).context("creating the results directory")?;
        let machine = Machine::ask()?;
        let json = serde_json::to_string_pretty(&self.document(&machine))? + "\n";
        for (name, text) in [("transactions.json", json), ("transactions.md", self.markdown()?)] {
            let path = folder.join(name);
            fs::write(&path, text).with_context(|| format!("writing {}", path.display()))?;
        }
        Ok(())
    }
}

fn median(mut figures: Vec<f64>) -> f64 {
    figures.sort_by(f64::total_cmp);
    figures.get(figures.len() / 2).copied().unwrap_or(f64::NAN)
}
