//! Checks of statement statistics, as recorded by the inspecting process's own proxy.

use crate::inspection::{
    Check, Fix,
    Level::{Low, Medium},
    LocalizedText, RawFinding,
    facts::DigestFacts,
};

/// Digests with fewer calls are ignored.
const CALLS_MIN: u64 = 20;
/// The p99 latency at which a digest counts as slow.
const SLOW_MS: u64 = 1_000;
/// Minimum total number of calls for the cross-shard ratio check to apply.
const ALL_CALLS_MIN: u64 = 1_000;

pub(super) const CHECKS: &[Check] = &[
    Check {
        id: "slow_statement",
        level: Medium,
        title: LocalizedText("Statement is repeatedly slow", "存在频繁出现的慢 SQL"),
        impact: LocalizedText(
            "It delays its clients and uses resources that other statements need.",
            "应用等待，并占用其他语句所需的资源。",
        ),
        look: |facts| {
            let slow = |one: &&DigestFacts| one.calls >= CALLS_MIN && one.p99_ms >= SLOW_MS;
            let found = |one: &DigestFacts| {
                let evidence = format!("p99 = {} ms, calls = {}", one.p99_ms, one.calls);
                digest(one, evidence)
            };
            facts.statements.digests.iter().filter(slow).map(found).collect()
        },
    },
    Check {
        id: "failing_statement",
        level: Medium,
        title: LocalizedText("Statement fails frequently", "存在频繁报错的 SQL"),
        impact: LocalizedText("An application may be malfunctioning.", "应用功能可能异常。"),
        look: |facts| {
            let fails = |one: &&DigestFacts| one.calls >= CALLS_MIN && one.errors * 10 >= one.calls;
            let found = |one: &DigestFacts| {
                digest(one, format!("errors = {}, calls = {}", one.errors, one.calls))
            };
            facts.statements.digests.iter().filter(fails).map(found).collect()
        },
    },
    Check {
        id: "scattered_statements",
        level: Low,
        title: LocalizedText("Most statements are cross-shard", "多数语句需要访问多个分片"),
        impact: LocalizedText(
            "Adding shards will not speed them up; the shard key may be a poor fit.",
            "增加分片不会带来提速；分片键可能选择不当。",
        ),
        look: |facts| {
            let all = &facts.statements.digests;
            let calls: u64 = all.iter().map(|one| one.calls).sum();
            let wide: u64 = all.iter().map(|one| one.several_shards).sum();
            if calls < ALL_CALLS_MIN || wide * 2 <= calls {
                return Vec::new();
            }
            let widest = all.iter().max_by_key(|one| one.several_shards);
            let found = |one: &DigestFacts| {
                let evidence = format!("several_shards = {wide} of {calls}");
                RawFinding::new("statements", evidence, digest(one, String::new()).fix)
            };
            widest.map(found).into_iter().collect()
        },
    },
];

fn digest(one: &DigestFacts, evidence: String) -> RawFinding {
    let fix = Fix::shell(format!("shardline sql-stats show {}", one.id));
    RawFinding::new(&one.id, evidence, fix)
}
