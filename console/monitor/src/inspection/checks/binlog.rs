//! What commits survive, and what change streams, replicas and compensation read: logs and their durability.

use super::replication::replicated;
use crate::inspection::{
    Check, Facts, Fix, Found,
    Level::{High, Low, Medium},
    Words,
    facts::ServerFacts,
};
use std::collections::BTreeMap;

/// The binlog is kept for a day at least: moves and replicas may stand still for so long.
const KEPT_MIN_S: u64 = 86_400;

pub(super) const CHECKS: &[Check] = &[
    Check {
        id: "binlog_off",
        level: High,
        title: Words("No binary log is written", "未开启 binlog"),
        impact: Words(
            "No rows can be moved, no replica can follow, and transactions over several shards cannot be undone.",
            "无法迁移数据、无法建立从库，跨分片事务也无法回滚补偿。",
        ),
        look: |facts| {
            wrong(facts, "log_bin", |value| value == "ON", |_| Fix::file("log_bin = binlog"))
        },
    },
    Check {
        id: "binlog_format",
        level: High,
        title: Words("The binary log has statements, not rows", "binlog_format 不是 ROW"),
        impact: Words(
            "Change streams miss rows, and replicas may compute other values.",
            "变更流会漏掉数据，从库可能算出不同的值。",
        ),
        look: |facts| setting(facts, "binlog_format", "ROW"),
    },
    Check {
        id: "binlog_row_image",
        level: High,
        title: Words("The binary log has parts of rows", "binlog_row_image 不是 FULL"),
        impact: Words(
            "Changes cannot be undone and rows cannot be moved: columns are missing.",
            "日志缺少列，无法回滚变更，也无法迁移数据。",
        ),
        look: |facts| setting(facts, "binlog_row_image", "FULL"),
    },
    Check {
        id: "binlog_row_metadata",
        level: Medium,
        title: Words("The binary log does not name columns", "binlog_row_metadata 不是 FULL"),
        impact: Words(
            "Whoever reads changes cannot tell columns after a change of the table.",
            "表结构变更后，读取变更流时无法识别列。",
        ),
        look: |facts| setting(facts, "binlog_row_metadata", "FULL"),
    },
    Check {
        id: "gtid_off",
        level: Medium,
        title: Words("Transactions are not told apart strictly", "GTID 未严格启用"),
        impact: Words(
            "A wrong replica is found late, and may lack transactions.",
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
        title: Words("The binary log is kept for less than a day", "binlog 保留时间不足一天"),
        impact: Words(
            "A replica or a move that stands still for long must begin anew.",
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
        title: Words("The binary log is never removed", "binlog 永不清理"),
        impact: Words("It fills the disk in the end.", "binlog 最终会占满磁盘。"),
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
        title: Words("Commits are not on disk when they are told", "提交未落盘即返回成功"),
        impact: Words(
            "The last second of acknowledged writes is lost when the machine fails.",
            "机器故障时会丢失最近一秒已确认的写入。",
        ),
        look: |facts| setting(facts, "innodb_flush_log_at_trx_commit", "1"),
    },
    Check {
        id: "binlog_not_durable",
        level: High,
        title: Words("The binary log is not on disk when commits are told", "binlog 未随提交落盘"),
        impact: Words(
            "After a failure the log lacks commits that the tables have, and replicas too.",
            "故障后 binlog 缺少已提交的事务，从库数据随之缺失。",
        ),
        look: |facts| setting(facts, "sync_binlog", "1"),
    },
    Check {
        id: "doublewrite_off",
        level: High,
        title: Words("Half-written pages are not repaired", "innodb_doublewrite 已关闭"),
        impact: Words(
            "A power failure can leave a table that cannot be read.",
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
        title: Words(
            "Writes do not respect the snapshot that was read",
            "未启用 innodb_snapshot_isolation",
        ),
        impact: Words(
            "A transaction may overwrite what it has not seen; with the setting it gets an error and is repeated.",
            "事务可能覆盖自己未读到的修改；启用后会报错并由应用重试。",
        ),
        look: |facts| setting(facts, "innodb_snapshot_isolation", "ON"),
    },
    Check {
        id: "replica_writes_no_log",
        level: High,
        title: Words("Servers of a group do not log what they apply", "从库未记录所应用的变更"),
        impact: Words(
            "Such a replica cannot become the primary: others could not follow it.",
            "该从库无法接任主库，其他从库无法继续同步。",
        ),
        look: |facts| {
            let off = |server: &&ServerFacts| {
                replicated(facts, server) && server.is_on("log_slave_updates") == Some(false)
            };
            let found = |server: &ServerFacts| {
                Found::new(
                    server.name(),
                    "log_slave_updates = OFF",
                    Fix::file("log_slave_updates = ON"),
                )
            };
            facts.answering().filter(off).map(found).collect()
        },
    },
    Check {
        id: "server_id_twice",
        level: High,
        title: Words("Servers share a server_id", "server_id 重复"),
        impact: Words(
            "Replicas leave out changes that seem to be their own.",
            "从库会把别人的变更当成自己的而跳过。",
        ),
        look: twins,
    },
];

/// Servers that have a variable with a value that is not good.
fn wrong(
    facts: &Facts,
    name: &str,
    good: impl Fn(&str) -> bool,
    fix: impl Fn(&str) -> Fix,
) -> Vec<Found> {
    let bad = |server: &ServerFacts| {
        let value = server.variable(name).filter(|value| !good(value))?;
        Some(Found::new(server.name(), format!("{name} = {value}"), fix(name)))
    };
    facts.answering().filter_map(bad).collect()
}

/// The same where one value alone is good, which can be set while the server runs.
fn setting(facts: &Facts, name: &str, wanted: &str) -> Vec<Found> {
    wrong(
        facts,
        name,
        |value| value.eq_ignore_ascii_case(wanted),
        |name| Fix::server(format!("SET GLOBAL {name} = {wanted}")),
    )
}

fn twins(facts: &Facts) -> Vec<Found> {
    let mut by_id: BTreeMap<&str, Vec<&ServerFacts>> = BTreeMap::new();
    for server in facts.answering() {
        if let Some(id) = server.variable("server_id") {
            by_id.entry(id).or_default().push(server);
        }
    }
    let taken = facts.answering().filter_map(|server| server.number("server_id"));
    let mut free = taken.max().unwrap_or(0);
    let mut all = Vec::new();
    for (id, servers) in by_id {
        let Some((first, others)) = servers.split_first() else { continue };
        for server in others {
            free += 1;
            let fix = Fix::server(format!("SET GLOBAL server_id = {free}"));
            let evidence = format!("server_id = {id} ({})", first.place);
            all.push(Found::new(server.name(), evidence, fix));
        }
    }
    all
}
