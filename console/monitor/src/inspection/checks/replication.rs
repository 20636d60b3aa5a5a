//! Replication checks: whether failover would work without losing acknowledged writes.

use crate::inspection::{
    Check, Facts, Fix,
    Level::{High, Low, Medium},
    LocalizedText, RawFinding,
    facts::{ServerFacts, ShardFacts},
};

/// Maximum replication lag. A replica further behind cannot be promoted quickly.
const LAG_MAX_S: u64 = 10;
/// A shorter semi-synchronous timeout lets commits be acknowledged without a replica.
const WAIT_MIN_MS: u64 = 3_600_000;

pub(super) const CHECKS: &[Check] = &[
    Check {
        id: "no_replica",
        level: Medium,
        title: LocalizedText("Shard has no replica", "分片没有从库"),
        impact: LocalizedText(
            "If its server fails, the shard is unavailable; if the server is lost, so is the data.",
            "服务器损坏时数据随之丢失；恢复之前该分片不可用。",
        ),
        look: |facts| {
            let found = |shard: &ShardFacts| {
                let fix = format!("shardline shard add-replica {} --local", shard.name);
                RawFinding::new(&shard.name, "replicas = 0", Fix::shell(fix))
            };
            // Compute nodes store no data.
            let has_rows = |shard: &&ShardFacts| shard.state != "computing";
            let alone = facts.shards.iter().filter(|shard| shard.replicas == 0);
            alone.filter(has_rows).map(found).collect()
        },
    },
    Check {
        id: "one_replica",
        level: Low,
        title: LocalizedText("Shard has only one replica", "分片只有一个从库"),
        impact: LocalizedText(
            "If the replica fails, writes block until it is back.",
            "从库故障时，写入会一直等待直到它恢复。",
        ),
        look: |facts| {
            let found = |shard: &ShardFacts| {
                let fix = format!("shardline shard add-replica {} --local", shard.name);
                RawFinding::new(&shard.name, "replicas = 1", Fix::shell(fix))
            };
            facts.shards.iter().filter(|shard| shard.replicas == 1).map(found).collect()
        },
    },
    Check {
        id: "semi_sync_off",
        level: High,
        title: LocalizedText("Semi-synchronous replication is disabled", "主库未启用半同步复制"),
        impact: LocalizedText(
            "A failover can lose acknowledged writes.",
            "故障切换会丢失已向应用确认的写入。",
        ),
        look: |facts| {
            let off = |server: &&ServerFacts| {
                leads_group(facts, server)
                    && server.is_on("rpl_semi_sync_master_enabled") == Some(false)
            };
            let found = |server: &ServerFacts| {
                let fix = Fix::server("SET GLOBAL rpl_semi_sync_master_enabled = ON");
                RawFinding::new(server.name(), "rpl_semi_sync_master_enabled = OFF", fix)
            };
            facts.reachable_servers().filter(off).map(found).collect()
        },
    },
    Check {
        id: "semi_sync_gives_up",
        level: High,
        title: LocalizedText("Semi-synchronous replication can time out", "半同步复制会超时降级"),
        impact: LocalizedText(
            "If no replica responds, replication becomes asynchronous and a failover can lose \
             acknowledged writes.",
            "从库无响应时会退化为异步复制，切换后丢失已确认的写入。",
        ),
        look: |facts| {
            let short = |server: &ServerFacts| {
                let name = "rpl_semi_sync_master_timeout";
                let ms = server.number(name).filter(|ms| *ms < WAIT_MIN_MS)?;
                let fix = Fix::server(format!("SET GLOBAL {name} = 31536000000"));
                Some(RawFinding::new(server.name(), format!("{name} = {ms}"), fix))
            };
            facts
                .reachable_servers()
                .filter(|one| leads_group(facts, one))
                .filter_map(short)
                .collect()
        },
    },
    Check {
        id: "replica_broken",
        level: High,
        title: LocalizedText("Replication broken", "从库复制已中断"),
        impact: LocalizedText(
            "The replica cannot be promoted, and the others must acknowledge every commit.",
            "它无法接任主库，提交只能依赖其余从库确认。",
        ),
        look: |facts| {
            let broken = |server: &ServerFacts| {
                let state = server.replication.as_ref();
                if server.primary || state.is_some_and(|state| state.runs) {
                    return None;
                }
                let error =
                    state.map_or("replication is not configured", |state| state.error.as_str());
                let fix = "shardline shard journal".to_owned();
                Some(RawFinding::new(server.name(), error, Fix::shell(fix)))
            };
            facts.reachable_servers().filter_map(broken).collect()
        },
    },
    Check {
        id: "replica_behind",
        level: Medium,
        title: LocalizedText("High replication lag", "从库延迟过高"),
        impact: LocalizedText(
            "A failover must wait until the replica has applied its backlog.",
            "故障切换须等待它应用完全部变更，恢复时间变长。",
        ),
        look: |facts| {
            let behind = |server: &ServerFacts| {
                let lag = server.replication.as_ref()?.lag_s.filter(|lag| *lag > LAG_MAX_S)?;
                let fix = Fix::server("SET GLOBAL slave_parallel_threads = 8");
                Some(RawFinding::new(server.name(), format!("lag = {lag} s"), fix))
            };
            facts.reachable_servers().filter_map(behind).collect()
        },
    },
    Check {
        id: "replica_takes_writes",
        level: High,
        title: LocalizedText("Replica is writable", "从库可写"),
        impact: LocalizedText(
            "An accidental write makes the replica diverge from its primary.",
            "误写入会使其与主库数据不一致，无法再作为从库。",
        ),
        look: |facts| {
            let open =
                |server: &&ServerFacts| !server.primary && server.is_on("read_only") == Some(false);
            let found = |server: &ServerFacts| {
                RawFinding::new(
                    server.name(),
                    "read_only = OFF",
                    Fix::server("SET GLOBAL read_only = ON"),
                )
            };
            facts.reachable_servers().filter(open).map(found).collect()
        },
    },
    Check {
        id: "failover_not_automatic",
        level: Medium,
        title: LocalizedText("Automatic failover is disabled", "未启用自动故障切换"),
        impact: LocalizedText(
            "If a primary fails, its shard is unavailable until an operator intervenes.",
            "主库故障后，分片将停止服务直到人工处理。",
        ),
        look: |facts| {
            let grouped = facts.shards.iter().any(|shard| shard.replicas > 0);
            if !grouped || facts.failover == "auto" {
                return Vec::new();
            }
            let fix = Fix::shell("shardline shard failover auto");
            vec![RawFinding::new("failover", format!("policy = {}", facts.failover), fix)]
        },
    },
    Check {
        id: "handover_open",
        level: High,
        title: LocalizedText("Failover or switchover in progress", "主库正在切换中"),
        impact: LocalizedText(
            "Statements on the shard wait until it completes.",
            "该分片上的语句会等待切换完成。",
        ),
        look: |facts| {
            let open = |shard: &ShardFacts| {
                let fix = Fix::shell("shardline shard journal");
                Some(RawFinding::new(&shard.name, shard.handover.clone()?, fix))
            };
            facts.shards.iter().filter_map(open).collect()
        },
    },
];

/// Whether the server's shard has replicas.
pub(super) fn replicated(facts: &Facts, server: &ServerFacts) -> bool {
    facts.shards.iter().any(|shard| shard.name == server.shard && shard.replicas > 0)
}

fn leads_group(facts: &Facts, server: &ServerFacts) -> bool {
    server.primary && replicated(facts, server)
}
