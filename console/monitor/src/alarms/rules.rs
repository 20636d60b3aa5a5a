//! The built-in alarm rules. To add a rule, add an entry to [`RULES`].

mod signals;

use super::rule::Rule;
use crate::{
    inspection::{
        Level::{High, Low, Medium},
        LocalizedText,
        facts::ServerFacts,
    },
    signal::Signal,
};
use signals::{percent, server_signals, statements, transactions};

/// Minimum number of statements per minute for the error-rate rule to apply.
const STATEMENTS_MIN: u64 = 50;

/// Looks up a rule by id.
pub fn find_rule(id: &str) -> Option<&'static Rule> {
    RULES.iter().find(|rule| rule.id == id)
}

/// All built-in rules.
pub const RULES: &[Rule] = &[
    Rule {
        id: "server_down",
        level: High,
        title: LocalizedText("Server unreachable", "服务器无响应"),
        advice: LocalizedText(
            "Start the server, or check the supervisor journal: shardline shard journal",
            "启动该服务器，或查看故障切换日志：shardline shard journal",
        ),
        page: "topology",
        limit: 0,
        unit: "",
        for_s: 5,
        look: |facts, _| {
            let down = |one: &ServerFacts| Some(Signal::new(one.name(), one.problem.clone()?));
            facts.servers.iter().filter_map(down).collect()
        },
    },
    Rule {
        id: "server_restarted",
        level: Medium,
        title: LocalizedText("Server restarted", "服务器已重启"),
        advice: LocalizedText(
            "If the restart was not planned, check the server's error log for a crash",
            "若非计划内重启，请在该服务器的错误日志中查找崩溃原因",
        ),
        page: "topology",
        limit: 0,
        unit: "",
        for_s: 0,
        look: |facts, _| facts.events.restarts.clone(),
    },
    Rule {
        id: "primary_changed",
        level: Medium,
        title: LocalizedText("Primary changed", "分片已切换主库"),
        advice: LocalizedText(
            "Check whether it was a failover or a switchover: shardline shard journal",
            "查看是故障切换还是计划切换：shardline shard journal",
        ),
        page: "topology",
        limit: 0,
        unit: "",
        for_s: 0,
        look: |facts, _| facts.events.new_primaries.clone(),
    },
    Rule {
        id: "handover_open",
        level: High,
        title: LocalizedText("Failover or switchover stalled", "主库切换耗时过长"),
        advice: LocalizedText(
            "Check the supervisor journal for the cause: shardline shard journal",
            "在故障切换日志中查看原因：shardline shard journal",
        ),
        page: "topology",
        limit: 0,
        unit: "",
        for_s: 30,
        look: |facts, _| {
            let open = facts.shards.iter();
            open.filter_map(|one| Some(Signal::new(&one.name, one.handover.clone()?))).collect()
        },
    },
    Rule {
        id: "replica_broken",
        level: High,
        title: LocalizedText("Replication broken", "从库复制已中断"),
        advice: LocalizedText(
            "The replica is rebuilt automatically if possible; see shardline shard journal",
            "系统会尽可能重建从库；详见 shardline shard journal",
        ),
        page: "topology",
        limit: 0,
        unit: "",
        for_s: 30,
        look: |facts, _| signals::broken_replicas(facts),
    },
    Rule {
        id: "replica_behind",
        level: Medium,
        title: LocalizedText("High replication lag", "从库延迟过高"),
        advice: LocalizedText(
            "Check for long write transactions, and check the replica's disk load",
            "检查大事务和从库磁盘负载",
        ),
        page: "topology",
        limit: 10,
        unit: "s",
        for_s: 60,
        look: |facts, limit| {
            server_signals(facts, "lag", "s", |one| {
                one.replication.as_ref()?.lag_s.filter(|lag| *lag >= limit)
            })
        },
    },
    Rule {
        id: "transaction_undecided",
        level: High,
        title: LocalizedText("Distributed transaction in doubt", "分布式事务悬而未决"),
        advice: LocalizedText(
            "Bring the shard it is waiting for back online: shardline txn list",
            "恢复它所等待的分片：shardline txn list",
        ),
        page: "transactions",
        limit: 30,
        unit: "s",
        for_s: 0,
        look: |facts, limit| transactions(facts, "undecided", limit),
    },
    Rule {
        id: "transaction_stuck",
        level: High,
        title: LocalizedText(
            "Transaction cannot be rolled back automatically",
            "分布式事务无法自动回滚",
        ),
        advice: LocalizedText(
            "Resolve it manually: CALL shardline.txn_resolve('XID', 'restore')",
            "请人工决定：CALL shardline.txn_resolve('XID', 'restore')",
        ),
        page: "transactions",
        limit: 0,
        unit: "s",
        for_s: 0,
        look: |facts, limit| transactions(facts, "stuck", limit),
    },
    Rule {
        id: "transaction_open_long",
        level: Low,
        title: LocalizedText("Long-running transaction", "存在长时间未结束的事务"),
        advice: LocalizedText(
            "Find and kill its session: shardline session list",
            "找到对应会话并结束它：shardline session list",
        ),
        page: "sessions",
        limit: 1_800,
        unit: "s",
        for_s: 0,
        look: |facts, limit| {
            server_signals(facts, "age", "s", |one| {
                one.oldest_transaction_s.filter(|age| *age >= limit)
            })
        },
    },
    Rule {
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
    },
    Rule {
        id: "binlog_behind",
        level: High,
        title: LocalizedText("Cluster binlog is lagging", "集群 binlog 未包含最近的数据"),
        advice: LocalizedText(
            "Find the cause: shardline cdc status",
            "查看原因：shardline cdc status",
        ),
        page: "topology",
        limit: 5,
        unit: "min",
        for_s: 0,
        look: |facts, limit| {
            let behind_s = facts.binlog_behind_s.filter(|behind_s| *behind_s >= limit * 60);
            let signal = |behind_s| Signal::new("binlog", format!("{} min behind", behind_s / 60));
            behind_s.map(signal).into_iter().collect()
        },
    },
    Rule {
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
    },
    Rule {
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
    },
    Rule {
        id: "disk_full",
        level: High,
        title: LocalizedText("Disk nearly full", "磁盘即将写满"),
        advice: LocalizedText(
            "Free space or move data to other shards: shardline rebalance start --all --by bytes",
            "清理空间，或将数据迁往其他分片：shardline rebalance start --all --by bytes",
        ),
        page: "topology",
        limit: 90,
        unit: "%",
        for_s: 60,
        look: |facts, limit| {
            server_signals(facts, "used", "%", |one| {
                let disk = one.disk.filter(|disk| disk.size > 0)?;
                let used = disk.size.saturating_sub(disk.free);
                percent(used, disk.size).filter(|used| *used >= limit)
            })
        },
    },
    Rule {
        id: "disk_days",
        level: Medium,
        title: LocalizedText("Disk forecast to fill up soon", "磁盘将在近期写满"),
        advice: LocalizedText(
            "Add a shard or a larger disk: shardline cluster capacity, shardline shard add",
            "新增分片或更换更大的磁盘：shardline cluster capacity，shardline shard add",
        ),
        page: "topology",
        limit: 14,
        unit: "days",
        for_s: 60,
        look: |facts, limit| {
            server_signals(facts, "time until full", "days", |one| {
                one.disk_days_left.filter(|left| *left <= limit)
            })
        },
    },
    Rule {
        id: "connections_full",
        level: Medium,
        title: LocalizedText("Connections near the limit", "连接数接近上限"),
        advice: LocalizedText(
            "Raise max_connections with SET GLOBAL, or lower shard_connections_max",
            "调大 max_connections，或调小 shard_connections_max",
        ),
        page: "topology",
        limit: 85,
        unit: "%",
        for_s: 30,
        look: |facts, limit| {
            server_signals(facts, "used", "%", |one| {
                let used = one.counter("threads_connected")?;
                percent(used, one.number("max_connections")?).filter(|used| *used >= limit)
            })
        },
    },
    Rule {
        id: "clock_differs",
        level: Medium,
        title: LocalizedText("Server clock skew", "服务器时钟偏差过大"),
        advice: LocalizedText("Enable time synchronization", "启用时间同步"),
        page: "topology",
        limit: 1_000,
        unit: "ms",
        for_s: 60,
        look: |facts, limit| {
            server_signals(facts, "clock skew", "ms", |one| {
                one.clock_ahead_ms.map(i64::unsigned_abs).filter(|off| *off >= limit)
            })
        },
    },
    Rule {
        id: "errors",
        level: Medium,
        title: LocalizedText("High statement error rate", "语句错误率过高"),
        advice: LocalizedText(
            "List the failing statements: shardline sql-stats top --order errors",
            "查看报错的语句：shardline sql-stats top --order errors",
        ),
        page: "sql",
        limit: 5,
        unit: "%",
        for_s: 60,
        look: |facts, limit| {
            let all = &facts.statements;
            let failed = percent(all.minute_errors, all.minute).filter(|failed| *failed >= limit);
            let many = all.minute >= STATEMENTS_MIN;
            let signal = |failed| Signal::new("statements", format!("errors = {failed} %"));
            failed.filter(|_| many).map(signal).into_iter().collect()
        },
    },
    Rule {
        id: "slow_statements",
        level: Medium,
        title: LocalizedText("Many slow statements", "慢 SQL 激增"),
        advice: LocalizedText(
            "List the slow statements: shardline sql-stats slow",
            "查看慢 SQL：shardline sql-stats slow",
        ),
        page: "sql",
        limit: 100,
        unit: "/min",
        for_s: 60,
        look: |facts, limit| statements(facts.statements.minute_slow, limit, "slow", "/min"),
    },
    Rule {
        id: "latency",
        level: Medium,
        title: LocalizedText("High statement latency", "语句延迟过高"),
        advice: LocalizedText(
            "List the slowest statements: shardline sql-stats top --order p99",
            "查看最耗时的语句：shardline sql-stats top --order p99",
        ),
        page: "sql",
        limit: 2_000,
        unit: "ms",
        for_s: 120,
        look: |facts, limit| statements(facts.statements.minute_p99_ms, limit, "p99", "ms"),
    },
    Rule {
        id: "statement_runaway",
        level: Medium,
        title: LocalizedText("Long-running statement", "存在长时间运行的语句"),
        advice: LocalizedText(
            "Review its plan, then limit it: shardline sql-stats diagnose DIGEST",
            "查看执行计划并限流：shardline sql-stats diagnose DIGEST",
        ),
        page: "sql",
        limit: 120,
        unit: "s",
        for_s: 0,
        look: |facts, limit| {
            let mut long = std::collections::BTreeMap::<&str, (u64, u64)>::new();
            for (digest, age_s) in
                facts.statements.running.iter().filter(|(_, age_s)| *age_s >= limit)
            {
                let (count, oldest) = long.entry(digest).or_default();
                (*count, *oldest) = (*count + 1, (*oldest).max(*age_s));
            }
            let signal = |(digest, (count, age_s))| {
                Signal::new(
                    format!("digest {digest}"),
                    format!("running = {count}, age = {age_s} s"),
                )
            };
            long.into_iter().map(signal).collect()
        },
    },
    Rule {
        id: "lock_wait",
        level: Medium,
        title: LocalizedText("Long row lock wait", "存在长时间的行锁等待"),
        advice: LocalizedText(
            "Find the blocking session and kill it: shardline txn waits",
            "找到阻塞源会话并结束它：shardline txn waits",
        ),
        page: "transactions",
        limit: 30,
        unit: "s",
        for_s: 0,
        look: |facts, limit| {
            server_signals(facts, "wait", "s", |one| {
                one.oldest_lock_wait_s.filter(|age| *age >= limit.max(1))
            })
        },
    },
    Rule {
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
    },
    Rule {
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
    },
    Rule {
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
    },
    Rule {
        id: "lease_late",
        level: High,
        title: LocalizedText("Proxy lease renewal is late", "代理未及时续约"),
        advice: LocalizedText(
            "Check its host and its network to the metadata nodes: shardline cluster proxies",
            "检查该代理所在机器及其到元数据节点的网络：shardline cluster proxies",
        ),
        page: "topology",
        limit: 4_000,
        unit: "ms",
        for_s: 0,
        look: |facts, limit| {
            let late = facts.proxies.iter().filter_map(|proxy| {
                let ms = proxy.renewed_ms_ago.filter(|ms| *ms >= limit)?;
                let name = format!("{} {}", proxy.id, proxy.address);
                Some(Signal::new(name, format!("renewed_ms_ago = {ms}")))
            });
            late.collect()
        },
    },
    Rule {
        id: "proxy_not_fenced",
        level: Medium,
        title: LocalizedText("Stopped proxy is not fenced", "已下线的代理尚未隔离"),
        advice: LocalizedText(
            "Bring the unreachable shard back online: shardline cluster servers",
            "恢复无响应的分片：shardline cluster servers",
        ),
        page: "topology",
        limit: 1,
        unit: "",
        for_s: 60,
        look: |facts, limit| {
            let signal = || Signal::new("proxies", format!("unfenced = {}", facts.unfenced));
            (facts.unfenced >= limit.max(1)).then(signal).into_iter().collect()
        },
    },
    Rule {
        id: "node_behind",
        level: High,
        title: LocalizedText("Metadata node down or lagging", "元数据节点故障或严重落后"),
        advice: LocalizedText(
            "Restart the node: one more failure may cause loss of quorum",
            "请重新启动它：再有一个节点故障就可能失去多数派",
        ),
        page: "topology",
        limit: 1_000,
        unit: "",
        for_s: 30,
        look: |facts, limit| {
            let behind = facts.nodes.iter().filter_map(|node| {
                let behind = node.behind.filter(|behind| *behind >= limit)?;
                Some(Signal::new(format!("node {}", node.id), format!("behind = {behind}")))
            });
            behind.collect()
        },
    },
    Rule {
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
    },
    Rule {
        id: "answers_differ",
        level: High,
        title: LocalizedText(
            "Query self-check found a result mismatch",
            "同一查询的两种执行方式结果不一致",
        ),
        advice: LocalizedText(
            "This is a bug: report it with the proxy's log line, which has both results",
            "代理日志中记录了两份结果，请附上该行日志报告问题",
        ),
        page: "sql",
        limit: 24,
        unit: "h",
        for_s: 0,
        look: signals::mismatches,
    },
    Rule {
        id: "task_panicked",
        level: High,
        title: LocalizedText("Proxy task crashed", "代理中有任务崩溃"),
        advice: LocalizedText(
            "Background tasks restart automatically. This is a bug: report it with the proxy log",
            "后台任务会自动重启。这是程序缺陷，请附上该代理的日志报告问题",
        ),
        page: "topology",
        limit: 60,
        unit: "min",
        for_s: 0,
        look: signals::panics,
    },
    Rule {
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
    },
    Rule {
        id: "certificate_ends",
        level: High,
        title: LocalizedText("Certificate expires soon", "证书即将到期"),
        advice: LocalizedText(
            "Renew the certificate, then restart the process",
            "更新证书并重启相应进程",
        ),
        page: "topology",
        limit: 14,
        unit: "d",
        for_s: 0,
        look: signals::expiring_certificates,
    },
];
