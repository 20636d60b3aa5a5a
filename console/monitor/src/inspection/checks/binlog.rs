//! Checks of commit durability, and of the binlog that data moves, replicas and compensation read.

use super::replication::replicated;
use crate::inspection::{
    Check, Facts, Fix,
    Level::{High, Low, Medium},
    LocalizedText, RawFinding,
    facts::ServerFacts,
};
use std::collections::BTreeMap;

/// Minimum binlog retention. A data move or a replica may be stalled for this long.
const KEPT_MIN_S: u64 = 86_400;

pub(super) const CHECKS: &[Check] = &[
    Check {
        id: "binlog_off",
        level: High,
        title: LocalizedText("Binary logging is disabled", "未开启 binlog"),
        impact: LocalizedText(
            "Data moves, replication and compensation of distributed transactions cannot work.",
            "无法迁移数据、无法建立从库，跨分片事务也无法回滚补偿。",
        ),
        look: |facts| {
            wrong(facts, "log_bin", |value| value == "ON", |_| Fix::file("log_bin = binlog"))
        },
    },
    Check {
        id: "binlog_filter",
        level: High,
        title: LocalizedText("The binlog omits a database", "binlog 未记录某个数据库"),
        impact: LocalizedText(
            "Replicas and the archive lack its changes, so a failover loses them.",
            "从库和归档缺少它的变更，故障切换会丢失这些数据。",
        ),
        look: |facts| {
            let filtered = facts.reachable_servers().filter(|it| !it.unlogged_databases.is_empty());
            let fix = || {
                Fix::file(
                    "# Remove binlog_do_db and binlog_ignore_db, then seed the replicas again.",
                )
            };
            filtered
                .map(|it| RawFinding::new(it.name(), it.unlogged_databases.join(", "), fix()))
                .collect()
        },
    },
    Check {
        id: "binlog_format",
        level: High,
        title: LocalizedText("binlog_format is not ROW", "binlog_format 不是 ROW"),
        impact: LocalizedText(
            "Change streams miss rows, and replicas may diverge from the primary.",
            "变更流会漏掉数据，从库可能算出不同的值。",
        ),
        look: |facts| setting(facts, "binlog_format", "ROW"),
    },
    Check {
        id: "binlog_row_image",
        level: High,
        title: LocalizedText("binlog_row_image is not FULL", "binlog_row_image 不是 FULL"),
        impact: LocalizedText(
            "Row events lack columns, so changes cannot be compensated and data cannot be moved.",
            "日志缺少列，无法回滚变更，也无法迁移数据。",
        ),
        look: |facts| setting(facts, "binlog_row_image", "FULL"),
    },
    Check {
        id: "binlog_row_metadata",
        level: Medium,
        title: LocalizedText("binlog_row_metadata is not FULL", "binlog_row_metadata 不是 FULL"),
        impact: LocalizedText(
            "Binlog readers cannot identify columns after a schema change.",
            "表结构变更后，读取变更流时无法识别列。",
        ),
        look: |facts| setting(facts, "binlog_row_metadata", "FULL"),
    },
    Check {
        id: "gtid_off",
        level: Medium,
        title: LocalizedText("Strict GTID mode is disabled", "GTID 未严格启用"),
        impact: LocalizedText(
            "A diverged replica is detected late, and may be missing transactions.",
            "从库数据缺失时难以及时发现。",
        ),
        look: |facts| {
            let mut all = setting(facts, "gtid_strict_mode", "ON");
            all.extend(wrong(
                facts,
                "gtid_mode",
                |value| value == "ON",
                |_| Fix::file("gtid_mode = ON"),
            ));
            all
        },
    },
    Check {
        id: "binlog_too_short",
        level: Medium,
        title: LocalizedText("Binlog retention is less than one day", "binlog 保留时间不足一天"),
        impact: LocalizedText(
            "A replica or data move that stalls for longer must start over.",
            "从库或迁移任务停顿较久后只能从头开始。",
        ),
        look: |facts| {
            let good = |value: &str| {
                value.parse::<u64>().is_ok_and(|seconds| seconds == 0 || seconds >= KEPT_MIN_S)
            };
            wrong(facts, "binlog_expire_logs_seconds", good, |name| {
                Fix::server(format!("SET GLOBAL {name} = {}", 3 * KEPT_MIN_S))
            })
        },
    },
    Check {
        id: "binlog_never_ends",
        level: Medium,
        title: LocalizedText("Binlogs never expire", "binlog 永不清理"),
        impact: LocalizedText("Binlogs eventually fill the disk.", "binlog 最终会占满磁盘。"),
        look: |facts| {
            wrong(
                facts,
                "binlog_expire_logs_seconds",
                |value| value != "0",
                |name| Fix::server(format!("SET GLOBAL {name} = {}", 3 * KEPT_MIN_S)),
            )
        },
    },
    Check {
        id: "commit_not_durable",
        level: High,
        title: LocalizedText(
            "Commits are acknowledged before they are flushed to disk",
            "提交未落盘即返回成功",
        ),
        impact: LocalizedText(
            "A host failure loses the last second of acknowledged writes.",
            "机器故障时会丢失最近一秒已确认的写入。",
        ),
        look: |facts| setting(facts, "innodb_flush_log_at_trx_commit", "1"),
    },
    Check {
        id: "binlog_not_durable",
        level: High,
        title: LocalizedText("The binlog is not synced at commit", "binlog 未随提交落盘"),
        impact: LocalizedText(
            "After a crash, committed transactions can be missing from the binlog and replicas.",
            "故障后 binlog 缺少已提交的事务，从库数据随之缺失。",
        ),
        look: |facts| setting(facts, "sync_binlog", "1"),
    },
    Check {
        id: "doublewrite_off",
        level: High,
        title: LocalizedText("The doublewrite buffer is disabled", "innodb_doublewrite 已关闭"),
        impact: LocalizedText(
            "A power failure can leave torn pages that make a table unreadable.",
            "断电可能导致数据页损坏、表无法读取。",
        ),
        look: |facts| {
            let good = |value: &str| !["OFF", "0"].contains(&value);
            wrong(facts, "innodb_doublewrite", good, |_| Fix::file("innodb_doublewrite = ON"))
        },
    },
    Check {
        id: "snapshot_isolation_off",
        level: Low,
        title: LocalizedText(
            "innodb_snapshot_isolation is disabled",
            "未启用 innodb_snapshot_isolation",
        ),
        impact: LocalizedText(
            "A transaction can overwrite changes that it has not seen. With the setting on, it \
             gets an error and can be retried.",
            "事务可能覆盖自己未读到的修改；启用后会报错并由应用重试。",
        ),
        look: |facts| setting(facts, "innodb_snapshot_isolation", "ON"),
    },
    Check {
        id: "replica_writes_no_log",
        level: High,
        title: LocalizedText("log_slave_updates is disabled", "从库未记录所应用的变更"),
        impact: LocalizedText(
            "This server cannot be promoted, because other replicas could not replicate from it.",
            "该从库无法接任主库，其他从库无法继续同步。",
        ),
        look: |facts| {
            let off = |server: &&ServerFacts| {
                replicated(facts, server) && server.is_on("log_slave_updates") == Some(false)
            };
            let found = |server: &ServerFacts| {
                RawFinding::new(
                    server.name(),
                    "log_slave_updates = OFF",
                    Fix::file("log_slave_updates = ON"),
                )
            };
            facts.reachable_servers().filter(off).map(found).collect()
        },
    },
    Check {
        id: "server_id_twice",
        level: High,
        title: LocalizedText("Duplicate server_id", "server_id 重复"),
        impact: LocalizedText(
            "Replicas skip events that carry their own server_id.",
            "从库会把别人的变更当成自己的而跳过。",
        ),
        look: twins,
    },
];

/// Reports the servers on which the variable `name` has a value that `good` rejects.
fn wrong(
    facts: &Facts,
    name: &str,
    good: impl Fn(&str) -> bool,
    fix: impl Fn(&str) -> Fix,
) -> Vec<RawFinding> {
    let bad = |server: &ServerFacts| {
        let value = server.variable(name).filter(|value| !good(value))?;
        Some(RawFinding::new(server.name(), format!("{name} = {value}"), fix(name)))
    };
    facts.reachable_servers().filter_map(bad).collect()
}

/// Reports the servers on which the dynamic variable `name` differs from `wanted`.
fn setting(facts: &Facts, name: &str, wanted: &str) -> Vec<RawFinding> {
    wrong(
        facts,
        name,
        |value| value.eq_ignore_ascii_case(wanted),
        |name| Fix::server(format!("SET GLOBAL {name} = {wanted}")),
    )
}

fn twins(facts: &Facts) -> Vec<RawFinding> {
    let mut by_id: BTreeMap<&str, Vec<&ServerFacts>> = BTreeMap::new();
    for server in facts.reachable_servers() {
        if let Some(id) = server.variable("server_id") {
            by_id.entry(id).or_default().push(server);
        }
    }
    let taken = facts.reachable_servers().filter_map(|server| server.number("server_id"));
    let mut free = taken.max().unwrap_or(0);
    let mut all = Vec::new();
    for (id, servers) in by_id {
        let Some((first, others)) = servers.split_first() else { continue };
        for server in others {
            free += 1;
            let fix = Fix::server(format!("SET GLOBAL server_id = {free}"));
            let evidence = format!("server_id = {id} ({})", first.place);
            all.push(RawFinding::new(server.name(), evidence, fix));
        }
    }
    all
}
