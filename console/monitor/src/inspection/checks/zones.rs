//! Checks that the cluster survives the loss of a zone. They apply only with two or more zones.

use crate::inspection::{
    Check, Facts, Fix,
    Level::{High, Medium},
    LocalizedText, RawFinding,
};
use std::collections::BTreeSet;

pub(super) const CHECKS: &[Check] = &[
    Check {
        id: "shard_in_one_zone",
        level: High,
        title: LocalizedText(
            "All servers of a shard are in one zone",
            "分片的所有服务器位于同一可用区",
        ),
        impact: LocalizedText(
            "Losing that zone loses the shard.",
            "该可用区故障时，整个分片不可用，数据可能丢失。",
        ),
        look: |facts| {
            if zones(facts).len() < 2 {
                return Vec::new();
            }
            let alone = |shard: &str| {
                let of_shard = || facts.servers.iter().filter(|server| server.shard == shard);
                let places: BTreeSet<_> = of_shard().map(|server| &server.zone).collect();
                let zone = places.first()?.as_ref().filter(|_| places.len() == 1)?;
                let fix = format!("shardline shard add-replica {shard} --server HOST:PORT");
                Some(RawFinding::new(shard, format!("zone = {zone}"), Fix::shell(fix)))
            };
            let replicated = facts.shards.iter().filter(|shard| shard.replicas > 0);
            replicated.filter_map(|shard| alone(&shard.name)).collect()
        },
    },
    Check {
        id: "metadata_in_one_zone",
        level: Medium,
        title: LocalizedText(
            "A majority of metadata nodes is in one zone",
            "多数元数据节点位于同一可用区",
        ),
        impact: LocalizedText(
            "Losing that zone loses quorum: no failover is possible, and the remaining proxies \
             stop serving seconds later.",
            "该可用区故障时无法选出多数，既不能切换主库，其余代理也会在租约到期后停止服务。",
        ),
        look: |facts| {
            let most = |zone: &String| {
                let there = facts.nodes.iter().filter(|node| node.zone.as_ref() == Some(zone));
                let (there, all) = (there.count(), facts.nodes.len());
                let evidence = format!("{there} of {all}");
                let fix = "shardline cluster set-nodes 1=HOST:PORT 2=HOST:PORT 3=HOST:PORT \
                           --meta HOST:PORT";
                let found = || RawFinding::new(format!("zone {zone}"), evidence, Fix::shell(fix));
                (all > 1 && 2 * there > all).then(found)
            };
            let zones = zones(facts);
            if zones.len() < 2 { Vec::new() } else { zones.iter().filter_map(most).collect() }
        },
    },
];

fn zones(facts: &Facts) -> BTreeSet<String> {
    let servers = facts.servers.iter().filter_map(|server| server.zone.clone());
    servers.chain(facts.nodes.iter().filter_map(|node| node.zone.clone())).collect()
}
