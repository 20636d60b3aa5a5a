//! Alarm rules about stored data: backups, logs, inspections and jobs.

use super::signals;
use crate::{
    alarms::rule::Rule,
    inspection::{
        Level::{High, Low, Medium},
        LocalizedText,
    },
    signal::Signal,
};

pub(super) const ARCHIVE_BEHIND: Rule = Rule {
    id: "archive_behind",
    level: High,
    title: LocalizedText("Binlog archive is lagging", "归档未包含最近的数据"),
    advice: LocalizedText(
        "Find the cause: shardline backup archive show",
        "查看原因：shardline backup archive show",
    ),
    page: "backups",
    limit: 15,
    unit: "min",
    for_s: 0,
    look: |facts, limit| {
        let behind_s = facts.archive_behind_s.filter(|behind_s| *behind_s >= limit * 60);
        let signal = |behind_s| Signal::new("archive", format!("{} min behind", behind_s / 60));
        behind_s.map(signal).into_iter().collect()
    },
};

pub(super) const BINLOG_BEHIND: Rule = Rule {
    id: "binlog_behind",
    level: High,
    title: LocalizedText("Cluster binlog is lagging", "集群 binlog 未包含最近的数据"),
    advice: LocalizedText("Find the cause: shardline cdc status", "查看原因：shardline cdc status"),
    page: "topology",
    limit: 5,
    unit: "min",
    for_s: 0,
    look: |facts, limit| {
        let behind_s = facts.binlog_behind_s.filter(|behind_s| *behind_s >= limit * 60);
        let signal = |behind_s| Signal::new("binlog", format!("{} min behind", behind_s / 60));
        behind_s.map(signal).into_iter().collect()
    },
};

pub(super) const BINLOG_INCIDENT: Rule = Rule {
    id: "binlog_incident",
    level: High,
    title: LocalizedText(
        "Cluster binlog has an incident event",
        "集群 binlog 中出现 incident 事件",
    ),
    advice: LocalizedText(
        "Its replicas have stopped: copy the named table to them, and skip the event",
        "其从库已停止复制：请将所述的表复制到从库，然后跳过该事件",
    ),
    page: "topology",
    limit: 24,
    unit: "h",
    for_s: 0,
    look: signals::binlog_incidents,
};

pub(super) const INSPECTION_NEWS: Rule = Rule {
    id: "inspection_news",
    level: Medium,
    title: LocalizedText("Scheduled inspection has new findings", "定期巡检发现新问题"),
    advice: LocalizedText(
        "Review the findings and their fixes: shardline inspect show",
        "查看问题及修复方法：shardline inspect show",
    ),
    page: "inspection",
    limit: 0,
    unit: "",
    for_s: 0,
    look: |facts, _| {
        facts.found_anew.iter().map(|(subject, what)| Signal::new(subject, what)).collect()
    },
};

pub(super) const BACKUP_MISSING: Rule = Rule {
    id: "backup_missing",
    level: High,
    title: LocalizedText("Scheduled backup overdue", "计划备份未按时完成"),
    advice: LocalizedText(
        "Check why recent backups failed: shardline backup list",
        "查看最近备份失败的原因：shardline backup list",
    ),
    page: "backups",
    limit: 120,
    unit: "min",
    for_s: 0,
    look: |facts, limit| {
        let missing = facts.overdue_backups.iter().filter(|(_, late_s)| *late_s >= limit * 60);
        let signal = |(name, late_s): &(String, u64)| {
            Signal::new(name, format!("overdue by {} min", late_s / 60))
        };
        missing.map(signal).collect()
    },
};

pub(super) const TABLE_DROPPED: Rule = Rule {
    id: "table_dropped",
    level: Low,
    title: LocalizedText("Table dropped or truncated", "有表被删除或清空"),
    advice: LocalizedText(
        "If that was a mistake, restore it: shardline table undrop DATABASE.TABLE",
        "若为误操作，可从回收站恢复：shardline table undrop DATABASE.TABLE",
    ),
    page: "databases",
    limit: 60,
    unit: "min",
    for_s: 0,
    look: signals::dropped_tables,
};

pub(super) const ROTATION_UNCONFIRMED: Rule = Rule {
    id: "rotation_unconfirmed",
    level: Medium,
    title: LocalizedText("Expired rows wait for confirmation", "过期数据等待确认后删除"),
    advice: LocalizedText(
        "To delete them, run shardline apply; to keep them, change the rule or the table's name",
        "如需删除，请运行 shardline apply；如需保留，请修改轮转规则或表名",
    ),
    page: "databases",
    limit: 0,
    unit: "",
    for_s: 30,
    look: |facts, _| signals::unconfirmed_rotations(facts),
};

pub(super) const SQL_AUDIT_FAILING: Rule = Rule {
    id: "sql_audit_failing",
    level: High,
    title: LocalizedText("SQL audit cannot be written", "SQL 审计日志无法写入"),
    advice: LocalizedText(
        "Free disk space or repair the syslog receiver: shardline sql-audit status",
        "清理磁盘空间或修复 syslog 接收端：shardline sql-audit status",
    ),
    page: "audit",
    limit: 0,
    unit: "",
    for_s: 0,
    look: |facts, _| {
        facts.audit_problems.iter().map(|(proxy, why)| Signal::new(proxy, why)).collect()
    },
};

pub(super) const DATA_INCONSISTENT: Rule = Rule {
    id: "data_inconsistent",
    level: High,
    title: LocalizedText("Data is inconsistent across shards", "分片之间的数据不一致"),
    advice: LocalizedText(
        "List the rows with shardline inspect data show",
        "运行 shardline inspect data show 查看相关行",
    ),
    page: "inspection",
    limit: 0,
    unit: "",
    for_s: 0,
    look: |facts, _| {
        facts
            .inconsistent_data
            .iter()
            .map(|(object, problem)| Signal::new(object, problem))
            .collect()
    },
};

pub(super) const JOB_FAILED: Rule = Rule {
    id: "job_failed",
    level: High,
    title: LocalizedText("Job failed", "任务失败"),
    advice: LocalizedText(
        "Fix the reported error, then run: shardline rebalance resume ID",
        "按提示处理后执行：shardline rebalance resume ID",
    ),
    page: "jobs",
    limit: 0,
    unit: "",
    for_s: 0,
    look: |facts, _| {
        let failed = facts.jobs.iter().filter(|job| job.phase == "failed");
        failed.map(|job| Signal::new(format!("job {}", job.id), &job.error)).collect()
    },
};
