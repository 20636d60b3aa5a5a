//! Simulates commit announcements between proxies that pause, crash, join and are partitioned. The
//! production `Announcer` decides; a commit is reduced to its prepare and its end.

mod cluster;
mod workload;

use crate::seeds::{each, seeds};
use cluster::World;
use shardline_txn::rules::{Rule, Rules};
use workload::{Counts, Violation};

/// An injected bug must be found within this many seeds.
const SEEDS_FOR_A_BUG: u64 = 3_000;

#[test]
fn no_statement_uses_an_in_doubt_row_or_a_torn_snapshot() {
    let mut all = Counts::default();
    let run = |seed| World::run(seed, Rules::default());
    each(seeds(), run, |seed, result| match result {
        Ok(counts) => counts.into_iter().for_each(|(name, n)| *all.entry(name).or_default() += n),
        Err(violation) => panic!("seed {seed}: {violation:?}"),
    });
    println!("{} seeds: {all:?}", seeds());
    for name in ["commit", "unchecked write", "checked write", "read", "snapshot"] {
        assert!(all[name] > 5 * seeds(), "{name}: {all:?}");
    }
    for name in ["disconnect", "unsubscribe", "orphan"] {
        assert!(all[name] > 0, "{name}: {all:?}");
    }
}

#[test]
fn each_broken_rule_is_caught() {
    for (rule, expected) in [
        (Rule::AdmitAfterUncheckedWrites, Violation::WriteOnInDoubtRow),
        (Rule::HoldExcludesCommits, Violation::TornSnapshot),
        (Rule::AbortInvalidatesReads, Violation::DirtyRead),
        (Rule::SubscriptionExpires, Violation::WriteOnInDoubtRow),
        (Rule::SilentProxyIsDisconnected, Violation::WriteOnInDoubtRow),
        (Rule::NewProxyAnnounces, Violation::TornSnapshot),
        (Rule::OrphansAreChecked, Violation::WriteOnInDoubtRow),
    ] {
        let is_caught = |seed| World::run(seed, Rules::all_but(rule)) == Err(expected);
        assert!((0..SEEDS_FOR_A_BUG).any(is_caught), "{rule:?} is not caught as {expected:?}");
    }
}
