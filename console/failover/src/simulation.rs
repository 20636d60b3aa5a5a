//! Runs the failover state machine against simulated servers under crashes, pauses, partitions,
//! power cuts, blank and outdated disks, lost writes, lost acknowledgements and `KILL`. [`oracle`]
//! has the invariants.
//!
//! `SHARDLINE_FAILOVER_SIM_SEEDS` sets the number of seeds, and `SHARDLINE_FAILOVER_SIM_SEED`
//! traces one.

mod driver;
mod oracle;
mod world;

use driver::{Bug, Run};

/// Zone layouts: a single zone, with one replica or two, and two data centers.
const PAIR: &[u8] = &[0, 0];
const ANYWHERE: &[u8] = &[0, 0, 0];
const TWO_ZONES: &[u8] = &[1, 1, 2, 2];
const SEEDS: u64 = 200;
const SCENARIO_SEEDS: u64 = 50;
const NONE: [&str; 0] = [];

fn variable(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|text| text.parse().expect("a number"))
}

fn violations(run: &mut Run) -> Vec<String> {
    run.oracle.check_primary(&run.world, run.primary);
    run.oracle.violations.clone()
}

/// Runs about 30 random faults and repairs, then ends all faults.
fn run(seed: u64, bug: Option<Bug>) -> Run {
    let mut run = Run::new(seed, [ANYWHERE, TWO_ZONES, ANYWHERE, PAIR][seed as usize % 4]);
    run.world.syncs_relay_logs = seed.is_multiple_of(5);
    run.traces = variable("SHARDLINE_FAILOVER_SIM_SEED") == Some(seed);
    run.world.loses_acknowledgements = true;
    run.bug = bug;
    run.steps(8);
    for _ in 0..70 {
        while run.world.below(10) < 3 {
            run.fault();
        }
        run.steps(1);
    }
    run.world.heal();
    run.steps(8);
    run.force(None);
    // No disk has the data, or they have diverged.
    run.force(Some(run.primary));
    run.steps(8);
    if (0..200).all(|_| run.steps(1) == 0) {
        run.oracle.violations.push("writes do not resume".to_owned());
    }
    run.oracle.check_replicas(&run.world, run.primary);
    run
}

#[test]
fn acknowledged_commits_survive_random_faults() {
    let count = variable("SHARDLINE_FAILOVER_SIM_SEEDS").unwrap_or(SEEDS);
    let seeds = variable("SHARDLINE_FAILOVER_SIM_SEED").map_or(1..=count, |seed| seed..=seed);
    let (mut commits, mut promotions, mut forced, mut saved) = (0, 0, 0, 0);
    let mut failures = Vec::new();
    for seed in seeds {
        let mut run = run(seed, None);
        if let Some(first) = violations(&mut run).first() {
            failures.push(format!("SHARDLINE_FAILOVER_SIM_SEED={seed}: {first}"));
        }
        commits += run.world.acknowledged.len();
        promotions += run.promotions;
        forced += run.forced;
        saved += run.oracle.saved.len();
    }
    println!("{commits} commits, {promotions} failovers, {forced} forced, {saved} saved");
    assert!(failures.is_empty(), "{} seeds:\n{}", failures.len(), failures.join("\n"));
    assert!(promotions > count / 2 && forced > 0 && saved > 0, "the simulation shows nothing");
}

#[test]
fn simulation_detects_known_bugs() {
    for (bug, symptom) in [
        (Bug::HardKill, "the primary lacks commit"),
        (Bug::TrustsRestartedPrimary, "erased the last copy"),
    ] {
        let shows = |seed: &u64| violations(&mut run(*seed, Some(bug))).join("").contains(symptom);
        let seed = (1..=2_000).find(shows).unwrap_or_else(|| panic!("{bug:?} goes unnoticed"));
        assert_eq!(violations(&mut run(seed, None)), NONE);
        println!("{bug:?}: seed {seed}");
    }
}

#[test]
fn power_cut_needs_force_unless_relay_logs_are_synced() {
    for seed in 1..=SCENARIO_SEEDS {
        let mut run = Run::new(seed, ANYWHERE);
        run.world.syncs_relay_logs = seed.is_multiple_of(2);
        assert!(run.steps(30) > 0);
        run.world.cut_power(0, None);
        run.replace_supervisor();
        run.world.start(1);
        run.world.start(2);
        assert_eq!(run.steps(50) > 0, run.world.syncs_relay_logs, "seed {seed}");
        run.force(None);
        assert!(run.steps(40) > 0, "seed {seed}: writes stop");
        assert_eq!(violations(&mut run), NONE, "seed {seed}");
    }
}

/// The host of both the primary and the leading supervisor is lost.
#[test]
fn new_supervisor_fails_over_from_the_record() {
    for seed in 1..=SCENARIO_SEEDS {
        let mut run = Run::new(seed, ANYWHERE);
        assert!(run.steps(100) > 0);
        run.world.crash(run.primary);
        run.replace_supervisor();
        run.steps(40);
        assert!(run.steps(60) > 0, "seed {seed}: writes stop");
        assert_eq!(violations(&mut run), NONE, "seed {seed}");
    }
}

/// Writes continue if only a restarted replica, and not the supervisor, can reach the primary.
#[test]
fn a_replica_that_was_restarted_listens_to_a_primary_that_others_do_not_reach() {
    for seed in 1..=SCENARIO_SEEDS {
        let mut run = Run::new(seed, ANYWHERE);
        assert!(run.steps(100) > 0);
        let primary = run.primary;
        let other = (primary + 1) % ANYWHERE.len();
        for at in (0..ANYWHERE.len()).filter(|at| *at != primary && *at != other) {
            run.world.servers[at].cut_from = Some(primary);
        }
        run.world.unseen = Some(primary);
        run.world.crash(other);
        run.world.start_all();
        run.steps(20);
        assert!(run.steps(60) > 0, "seed {seed}: writes stop");
        assert_eq!(violations(&mut run), NONE, "seed {seed}");
    }
}

/// Half of the servers are lost at once, with or without the primary.
#[test]
fn a_zone_that_is_lost_takes_nothing_with_it() {
    for seed in 1..=SCENARIO_SEEDS {
        for with_primary in [true, false] {
            let mut run = Run::new(seed, TWO_ZONES);
            assert!(run.steps(100) > 0);
            let primary = run.primary;
            assert_eq!(run.distant, Some(primary), "seed {seed}: those near it acknowledge");
            let zone = run.world.zones[primary];
            run.world.cut_power(if with_primary { zone } else { 3 - zone }, None);
            run.steps(60);
            assert_eq!(run.primary != primary, with_primary, "seed {seed}");
            assert!(run.steps(60) > 0, "seed {seed}: writes stop");
            assert_eq!(violations(&mut run), NONE, "seed {seed}");
            // The survivors may fail too: nothing waits for the servers that were lost earlier.
            run.world.start_all();
            assert!(run.steps(100) > 0, "seed {seed}: no peace");
            assert_eq!(violations(&mut run), NONE, "seed {seed}");
        }
    }
}
