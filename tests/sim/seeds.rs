//! Runs the seeds, once for all tests, and reports failures.
//!
//! - `SHARDLINE_SIM_SEEDS=100000` sets the number of seeds (default 2,000; nightly runs more).
//! - `SHARDLINE_SIM_SEED=17 cargo test -p shardline-tests --test sim one_seed -- --nocapture` runs
//!   one seed and prints its event log.

use crate::{
    oracle::{Counts, Invariant, Violation},
    server::Flaw,
    simulation::{Report, Setup, run},
};
use shardline_txn::rules::{Rule, Rules};
use std::{
    sync::{
        Mutex, OnceLock,
        atomic::{AtomicU64, Ordering},
    },
    thread,
};

const SEEDS: u64 = 2_000;
/// An injected bug must be found within this many seeds.
const SEEDS_FOR_A_BUG: u64 = 3_000;
const SEEDS_WITH_BYPASS: u64 = 200;
/// Number of log lines shown for a failure.
const LOG_LINES: usize = 400;

fn number(name: &str) -> Option<u64> {
    std::env::var(name).ok()?.parse().ok()
}

struct Results {
    violations: Vec<(u64, Violation)>,
    counts: Counts,
    seeds: u64,
}

/// Returns the number of seeds to run.
pub(crate) fn seeds() -> u64 {
    number("SHARDLINE_SIM_SEEDS").unwrap_or(SEEDS)
}

/// Runs the seeds on one thread per CPU and returns the results in no particular order.
pub(crate) fn each<T: Send>(
    seeds: u64,
    run: impl Fn(u64) -> T + Sync,
    mut took: impl FnMut(u64, T) + Send,
) {
    let next = AtomicU64::new(0);
    let took = Mutex::new(&mut took);
    let threads = thread::available_parallelism().map_or(2, usize::from);
    let work = || {
        loop {
            let seed = next.fetch_add(1, Ordering::Relaxed);
            if seed >= seeds {
                return;
            }
            let result = run(seed);
            (took.lock().expect("another seed has failed"))(seed, result);
        }
    };
    thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(work);
        }
    });
}

fn all() -> &'static Results {
    static RESULTS: OnceLock<Results> = OnceLock::new();
    RESULTS.get_or_init(|| {
        let seeds = seeds();
        let mut results = Results { violations: Vec::new(), counts: Counts::default(), seeds };
        each(
            seeds,
            |seed| run(seed, Setup::default()),
            |seed, report| {
                results.counts.add(report.counts);
                results.violations.extend(report.violations.into_iter().map(|one| (seed, one)));
            },
        );
        results
    })
}

impl Counts {
    fn add(&mut self, other: Counts) {
        self.committed += other.committed;
        self.aborted += other.aborted;
        self.unknown += other.unknown;
        self.local += other.local;
        self.undone += other.undone;
        self.fenced += other.fenced;
        self.swept += other.swept;
        self.forgotten += other.forgotten;
        self.refused_late += other.refused_late;
    }
}

fn shown(report: &Report) -> String {
    let skipped = report.log.len().saturating_sub(LOG_LINES);
    format!("... {skipped} lines before\n{}", report.log[skipped..].join("\n"))
}

/// Asserts that no seed violates `invariant`.
pub(crate) fn holds(invariant: Invariant) {
    let results = all();
    let first = results.violations.iter().find(|(_, one)| one.invariant == invariant);
    if let Some((seed, violation)) = first {
        let report = run(*seed, Setup { logging: true, ..Setup::default() });
        panic!(
            "{}\n\n{invariant:?} is violated by seed {seed}: {}\nrepeat with \
             SHARDLINE_SIM_SEED={seed} cargo test -p shardline-tests --test sim one_seed -- --nocapture",
            shown(&report),
            violation.text
        );
    }
}

/// Asserts that breaking `rule` violates one of the `expected` invariants.
pub(crate) fn caught_rule(rule: Rule, expected: &[Invariant]) {
    let setup = Setup { rules: Rules::all_but(rule), ..Setup::default() };
    caught(&format!("{rule:?} broken"), setup, expected);
}

/// Asserts that `flaw` violates one of the `expected` invariants.
pub(crate) fn caught_flaw(flaw: Flaw, expected: &[Invariant]) {
    caught(&format!("{flaw:?}"), Setup { flaw: Some(flaw), ..Setup::default() }, expected);
}

/// Asserts that writes bypassing the proxies cause stuck branches, not lost data.
pub(crate) fn keeps_bypassing_writes(invariant: Invariant) {
    let mut stuck = 0;
    for seed in 0..SEEDS_WITH_BYPASS {
        let report = run(seed, Setup { bypassed: true, ..Setup::default() });
        let lost = report.violations.iter().find(|one| one.invariant == invariant);
        assert!(lost.is_none(), "seed {seed}: {lost:?}");
        stuck += report.violations.len();
    }
    assert!(stuck > 0, "nothing was stuck in {SEEDS_WITH_BYPASS} seeds");
}

/// Asserts that compensation that writes without checking the rows is caught.
pub(crate) fn caught_overwriting(expected: &[Invariant]) {
    let flaw = Some(Flaw::CompensationOverwrites);
    caught("CompensationOverwrites", Setup { flaw, bypassed: true, ..Setup::default() }, expected);
}

fn caught(what: &str, setup: Setup, expected: &[Invariant]) {
    let mut others = Vec::new();
    for seed in 0..SEEDS_FOR_A_BUG {
        let report = run(seed, setup);
        let Some(first) = report.violations.first() else { continue };
        if expected.contains(&first.invariant) {
            println!("{what}: {:?} by seed {seed}: {}", first.invariant, first.text);
            return;
        }
        others.push((seed, first.clone()));
    }
    panic!("{what} is not caught as {expected:?} in {SEEDS_FOR_A_BUG} seeds, but: {others:?}");
}

#[test]
fn the_runs_are_no_idle_ones() {
    let Results { counts, seeds, .. } = all();
    println!("{seeds} seeds: {counts:?}");
    assert!(counts.committed > 10 * seeds, "{counts:?}");
    assert!(counts.local > 10 * seeds, "{counts:?}");
    assert!(counts.undone > *seeds && counts.aborted > *seeds, "{counts:?}");
    assert!(counts.forgotten > *seeds && counts.fenced > *seeds / 4, "{counts:?}");
    assert!(counts.unknown > 0 && counts.swept > 0 && counts.refused_late > 0, "{counts:?}");
}

#[test]
fn a_seed_repeats_itself() {
    let log = || run(7, Setup { logging: true, ..Setup::default() }).log;
    assert!(log() == log(), "two runs of one seed differ");
}

#[test]
fn one_seed() {
    let seed = number("SHARDLINE_SIM_SEED");
    let setup = Setup { logging: seed.is_some(), ..Setup::default() };
    let report = run(seed.unwrap_or(0), setup);
    println!("{}", report.log.join("\n"));
    assert!(report.violations.is_empty(), "{:?}", report.violations);
}
