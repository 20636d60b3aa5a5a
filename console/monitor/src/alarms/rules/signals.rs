//! Builds the signals of the rules that compare a value with their threshold.

use crate::{
    inspection::{Facts, facts::ServerFacts},
    signal::Signal,
};

/// One signal for each reachable server for which `too_much` returns a value.
pub(super) fn server_signals(
    facts: &Facts,
    name: &str,
    unit: &str,
    too_much: impl Fn(&ServerFacts) -> Option<u64>,
) -> Vec<Signal> {
    let signal = |one: &ServerFacts| {
        too_much(one).map(|value| Signal::new(one.name(), format!("{name} = {value} {unit}")))
    };
    facts.reachable_servers().filter_map(signal).collect()
}

pub(super) fn percent(part: u64, whole: u64) -> Option<u64> {
    (whole > 0).then(|| (u128::from(part) * 100 / u128::from(whole)) as u64)
}

pub(super) fn statements(value: u64, limit: u64, name: &str, unit: &str) -> Vec<Signal> {
    let signal = || Signal::new("statements", format!("{name} = {value} {unit}"));
    (value >= limit.max(1)).then(signal).into_iter().collect()
}

pub(super) fn transactions(facts: &Facts, state: &str, limit: u64) -> Vec<Signal> {
    let old = facts.transactions.iter().filter(|one| one.state == state && one.age_s >= limit);
    let signal = |one: &crate::inspection::facts::TransactionFacts| {
        Signal::new(&one.xid, format!("age = {} s, {}", one.age_s, one.waits_for))
    };
    old.map(signal).collect()
}
