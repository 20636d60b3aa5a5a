//! Alarm rules about servers, proxies and metadata nodes.

use super::signals::{self, percent, server_signals};
use crate::{
    alarms::rule::Rule,
    inspection::{
        Level::{High, Medium},
        LocalizedText,
        facts::ServerFacts,
    },
    signal::Signal,
};

pub(super) const SERVER_DOWN: Rule = Rule {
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
};

pub(super) const SERVER_RESTARTED: Rule = Rule {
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
};

pub(super) const PRIMARY_CHANGED: Rule = Rule {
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
};

pub(super) const HANDOVER_OPEN: Rule = Rule {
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
};

pub(super) const REPLICA_BROKEN: Rule = Rule {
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
};

pub(super) const REPLICA_BEHIND: Rule = Rule {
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
};

pub(super) const DISK_FULL: Rule = Rule {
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
};

pub(super) const DISK_DAYS: Rule = Rule {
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
};

pub(super) const CONNECTIONS_FULL: Rule = Rule {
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
};

pub(super) const CLOCK_DIFFERS: Rule = Rule {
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
};

pub(super) const LEASE_LATE: Rule = Rule {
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
};

pub(super) const PROXY_NOT_FENCED: Rule = Rule {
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
};

pub(super) const NODE_BEHIND: Rule = Rule {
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
};

pub(super) const TASK_PANICKED: Rule = Rule {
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
};

pub(super) const CERTIFICATE_ENDS: Rule = Rule {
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
};
