//! Builds the signals of the alarm rules.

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

/// A self-check mismatch within the last `limit` hours.
pub(super) fn mismatches(facts: &Facts, limit: u64) -> Vec<Signal> {
    let last = facts.difference.iter();
    let recent = last.filter(|one| facts.now_unix_s.saturating_sub(one.unix_s) / 3_600 < limit);
    recent.map(|one| Signal::new("statements", &one.evidence)).collect()
}

/// An incident event in the cluster binlog within the last `limit` hours.
pub(super) fn binlog_incidents(facts: &Facts, limit: u64) -> Vec<Signal> {
    let incidents = facts.binlog_incident.iter();
    let recent = incidents.filter(|it| facts.now_unix_s.saturating_sub(it.unix_s) / 3_600 < limit);
    recent.map(|it| Signal::new("binlog", &it.message)).collect()
}

/// A panic within the last `limit` minutes.
pub(super) fn panics(facts: &Facts, limit: u64) -> Vec<Signal> {
    let recent =
        facts.panic.iter().filter(|one| facts.now_unix_s.saturating_sub(one.unix_s) / 60 < limit);
    recent.map(|one| Signal::new("proxies", &one.description)).collect()
}

/// The certificates that expire within `limit` days.
pub(super) fn expiring_certificates(facts: &Facts, limit: u64) -> Vec<Signal> {
    let ends = facts.certificates.iter().filter_map(|one| {
        let days = one.until_unix_s?.saturating_sub(facts.now_unix_s) / 86_400;
        (days <= limit).then(|| Signal::new(&one.name, format!("days = {days}")))
    });
    ends.collect()
}

/// The replicas that do not replicate, and the primaries with a replica outside their shard.
pub(super) fn broken_replicas(facts: &Facts) -> Vec<Signal> {
    let broken = |one: &ServerFacts| {
        let state = one.replication.as_ref();
        let stands = !one.primary && !state.is_some_and(|state| state.runs);
        let error = state.map_or("replication is not configured", |state| state.error.as_str());
        stands.then(|| Signal::new(one.name(), error))
    };
    let text = "a semisynchronous replica outside the shard blocks failover";
    let blocked = facts.primaries_with_outsiders().map(|it| Signal::new(it.name(), text));
    facts.reachable_servers().filter_map(broken).chain(blocked).collect()
}

/// The tables that were dropped or truncated within the last `limit` minutes.
pub(super) fn dropped_tables(facts: &Facts, limit: u64) -> Vec<Signal> {
    let recent = facts
        .dropped_tables
        .iter()
        .filter(|(_, at)| facts.now_unix_s.saturating_sub(*at) / 60 < limit);
    let names = Vec::from_iter(recent.map(|(name, _)| name.as_str())).join(", ");
    Vec::from_iter((!names.is_empty()).then(|| Signal::new("recycle bin", names)))
}

pub(super) fn unconfirmed_rotations(facts: &Facts) -> Vec<Signal> {
    let text = "it came under a rule with drop_after without a review";
    facts.unconfirmed_rotations.iter().map(|table| Signal::new(table, text)).collect()
}
