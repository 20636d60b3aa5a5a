//! Checks of the control plane: distributed transactions, jobs, metadata nodes and proxies.

use crate::inspection::{
    Check, Facts, Fix,
    Level::{High, Low, Medium},
    LocalizedText, RawFinding,
    facts::{JobFacts, NodeFacts, ProxyFacts, ShardFacts, TransactionFacts},
};

/// No transaction stays in doubt for longer than this while all shards are up.
const UNDECIDED_MAX_S: u64 = 60;
/// Age after which a paused or unfinished job counts as forgotten.
const STILL_MAX_S: u64 = 86_400;
/// Maximum age of the newest backup.
const BACKUP_AGE_MAX_S: u64 = 7 * 86_400;
/// The command that sets three metadata nodes. `shardline meta` must already run on new hosts.
const SET_NODES: &str =
    "shardline cluster set-nodes 1=HOST:PORT 2=HOST:PORT 3=HOST:PORT --meta HOST:PORT";
/// Maximum number of Raft log entries that a node may lag by.
const BEHIND_MAX: u64 = 1_000;
/// A healthy proxy renews its lease more often than this.
const RENEWED_MAX_MS: u64 = 3_000;

pub(super) const CHECKS: &[Check] = &[
    Check {
        id: "transaction_undecided",
        level: High,
        title: LocalizedText("Distributed transaction in doubt", "存在长时间悬挂的分布式事务"),
        impact: LocalizedText(
            "Its rows stay locked until the shard that stores its outcome is reachable.",
            "在掌握结果的分片恢复之前，相关行一直被锁定。",
        ),
        look: |facts| {
            let old = |one: &&TransactionFacts| one.age_s > UNDECIDED_MAX_S;
            let fix = |_: &TransactionFacts| {
                Fix::shell("shardline txn list && shardline cluster servers")
            };
            transactions(facts, "undecided", old, fix)
        },
    },
    Check {
        id: "transaction_stuck",
        level: High,
        title: LocalizedText(
            "Transaction cannot be rolled back automatically",
            "存在无法自动回滚的分布式事务",
        ),
        impact: LocalizedText(
            "Its rows were modified afterwards, and stay locked until an operator resolves it.",
            "相关行已被他人修改，需要人工决定，期间保持锁定。",
        ),
        look: |facts| {
            transactions(
                facts,
                "stuck",
                |_| true,
                |one| Fix::cluster(format!("CALL shardline.txn_resolve('{}', 'restore')", one.xid)),
            )
        },
    },
    Check {
        id: "transaction_broken",
        level: High,
        title: LocalizedText(
            "Transaction applied on only some of its shards",
            "分布式事务只在部分分片上生效",
        ),
        impact: LocalizedText("Data is inconsistent across shards.", "数据不一致，账目可能不平。"),
        look: |facts| {
            let fix = |_: &TransactionFacts| Fix::cluster("SHOW TRANSACTIONS");
            transactions(facts, "violation", |_| true, fix)
        },
    },
    Check {
        id: "data_inconsistent",
        level: High,
        title: LocalizedText("Data is inconsistent across shards", "分片之间的数据不一致"),
        impact: LocalizedText(
            "Queries may miss rows, and unique or foreign keys may not hold.",
            "查询可能漏行，唯一键或外键约束可能不成立。",
        ),
        look: |facts| {
            let fix = || Fix::shell("shardline inspect data show");
            facts
                .inconsistent_data
                .iter()
                .map(|(object, problem)| RawFinding::new(object, problem, fix()))
                .collect()
        },
    },
    Check {
        id: "backup_old",
        level: Medium,
        title: LocalizedText("No backup in the last 7 days", "最近一周没有可用备份"),
        impact: LocalizedText("Deleted data may be unrecoverable.", "误删的数据将无法找回。"),
        look: |facts| {
            let age = match facts.backup_age_s {
                Some(None) if !facts.tables.is_empty() => "no backup exists".to_owned(),
                Some(Some(age_s)) if age_s > BACKUP_AGE_MAX_S => {
                    format!("the newest backup is {} days old", age_s / 86_400)
                }
                _ => return Vec::new(),
            };
            let fix = Fix::shell("shardline backup create && shardline backup schedule set");
            vec![RawFinding::new("backups", age, fix)]
        },
    },
    Check {
        id: "reads_not_atomic",
        level: Medium,
        title: LocalizedText("Reads can see part of a transaction", "读取可能只看到事务的一部分"),
        impact: LocalizedText(
            "Cross-shard totals can be wrong while transactions commit.",
            "事务提交期间，跨分片汇总结果可能不正确。",
        ),
        look: |facts| {
            let fix =
                "shardline apply -f cluster.yaml  # with settings: {read_consistency: atomic}";
            let found = RawFinding::new("settings", "read_consistency = local", Fix::shell(fix));
            facts.has_old_read_default.then_some(found).into_iter().collect()
        },
    },
    Check {
        id: "job_failed",
        level: High,
        title: LocalizedText("Job failed", "任务失败"),
        impact: LocalizedText(
            "The job is incomplete, and the data it has copied uses disk space.",
            "任务只完成了一部分，已复制的数据占用空间。",
        ),
        look: |facts| {
            jobs(facts, |job| job.phase == "failed", |id| format!("rebalance resume {id}"))
        },
    },
    Check {
        id: "job_forgotten",
        level: Medium,
        title: LocalizedText("Paused job is more than a day old", "任务已暂停超过一天"),
        impact: LocalizedText(
            "Its tables cannot be altered, and it needs more and more binlog to be retained.",
            "相关表不能变更结构，所需 binlog 也越积越多。",
        ),
        look: |facts| {
            let paused = |job: &JobFacts| job.phase == "paused" && job.age_s > STILL_MAX_S;
            jobs(facts, paused, |id| format!("rebalance resume {id}"))
        },
    },
    Check {
        id: "job_unfinished",
        level: Low,
        title: LocalizedText("Moved data has not been cleaned up", "已迁移数据的旧副本尚未清理"),
        impact: LocalizedText(
            "The source shards still hold unowned rows, which use space and must be filtered out \
             of cross-shard queries.",
            "旧分片仍保留不属于自己的行，占用空间，并拖慢跨分片查询。",
        ),
        look: |facts| {
            let left = |job: &JobFacts| job.phase == "watching" && job.age_s > STILL_MAX_S;
            jobs(facts, left, |id| format!("rebalance finish {id}"))
        },
    },
    Check {
        id: "shard_apart",
        level: Low,
        title: LocalizedText("Shard does not receive new data", "分片不接收新数据"),
        impact: LocalizedText(
            "Adding or removing the shard has not been completed.",
            "分片的加入或下线尚未完成。",
        ),
        look: |facts| {
            let found = |shard: &ShardFacts| {
                let fix = match shard.state.as_str() {
                    "draining" => format!("shardline shard remove {}", shard.name),
                    _ => format!("shardline shard add {}", shard.name),
                };
                RawFinding::new(&shard.name, format!("state = {}", shard.state), Fix::shell(fix))
            };
            let rests = |shard: &&ShardFacts| ["serving", "computing"].contains(&&*shard.state);
            facts.shards.iter().filter(|shard| !rests(shard)).map(found).collect()
        },
    },
    Check {
        id: "nodes_too_few",
        level: Medium,
        title: LocalizedText("Only one metadata node", "元数据节点只有一个"),
        impact: LocalizedText(
            "If it fails, no shard, table or primary can be changed, and proxies stop serving.",
            "它一旦故障，集群无法变更，代理也将停止服务。",
        ),
        look: |facts| {
            let fix = || Fix::shell(SET_NODES);
            let found = || RawFinding::new("metadata", "nodes = 1", fix());
            (facts.nodes.len() == 1).then(found).into_iter().collect()
        },
    },
    Check {
        id: "nodes_even",
        level: Medium,
        title: LocalizedText("Even number of metadata nodes", "元数据节点数为偶数"),
        impact: LocalizedText(
            "The extra node raises the quorum size without improving fault tolerance.",
            "偶数节点不会提高容错能力，反而更难形成多数派。",
        ),
        look: |facts| {
            let count = facts.nodes.len();
            let fix = || Fix::shell(SET_NODES);
            let found = || RawFinding::new("metadata", format!("nodes = {count}"), fix());
            (count > 0 && count.is_multiple_of(2)).then(found).into_iter().collect()
        },
    },
    Check {
        id: "node_behind",
        level: High,
        title: LocalizedText("Metadata node down or lagging", "元数据节点故障或严重落后"),
        impact: LocalizedText(
            "One more failure may cause loss of quorum.",
            "再有一个节点故障就可能失去多数派。",
        ),
        look: |facts| {
            let late = |node: &NodeFacts| {
                let behind = node.behind.filter(|behind| *behind > BEHIND_MAX)?;
                let fix =
                    Fix::shell(format!("shardline meta --node-id {} --data-dir DIR", node.id));
                let name = format!("node {} {}", node.id, node.address);
                Some(RawFinding::new(name, format!("behind = {behind}"), fix))
            };
            facts.nodes.iter().filter_map(late).collect()
        },
    },
    Check {
        id: "one_proxy",
        level: Low,
        title: LocalizedText("Only one proxy", "只有一个代理"),
        impact: LocalizedText(
            "If it fails, clients cannot connect.",
            "它一旦故障，应用无法访问集群。",
        ),
        look: |facts| {
            let fix = || Fix::shell("shardline proxy --meta HOST:PORT --listen ADDRESS");
            let found = || RawFinding::new("proxies", "proxies = 1", fix());
            (facts.proxies.len() == 1).then(found).into_iter().collect()
        },
    },
    Check {
        id: "lease_late",
        level: Medium,
        title: LocalizedText("Proxy lease renewal is late", "代理未及时续约"),
        impact: LocalizedText(
            "It stops serving when its lease expires; until then, cluster changes wait for it.",
            "租约到期后它将停止服务；在此之前集群变更需要等待它。",
        ),
        look: |facts| {
            let late = |proxy: &ProxyFacts| {
                let ms = proxy.renewed_ms_ago.filter(|ms| *ms > RENEWED_MAX_MS)?;
                let name = format!("{} {}", proxy.id, proxy.address);
                let fix = Fix::shell("shardline cluster proxies");
                Some(RawFinding::new(name, format!("renewed_ms_ago = {ms}"), fix))
            };
            facts.proxies.iter().filter_map(late).collect()
        },
    },
    Check {
        id: "proxy_versions_differ",
        level: Medium,
        title: LocalizedText("Proxy versions differ", "各代理的版本不一致"),
        impact: LocalizedText(
            "A statement that one proxy accepts may be rejected by another.",
            "同一条语句在不同代理上的行为可能不同。",
        ),
        look: |facts| {
            let newest = facts.proxies.iter().map(|proxy| &proxy.version).max();
            let old = facts.proxies.iter().filter(|proxy| Some(&proxy.version) != newest);
            let found = |proxy: &ProxyFacts| {
                let name = format!("{} {}", proxy.id, proxy.address);
                let fix = Fix::shell("shardline proxy --meta HOST:PORT --listen ADDRESS");
                RawFinding::new(name, format!("version = {}", proxy.version), fix)
            };
            old.map(found).collect()
        },
    },
    Check {
        id: "proxy_not_fenced",
        level: Medium,
        title: LocalizedText("Stopped proxy is not fenced", "已下线的代理尚未隔离"),
        impact: LocalizedText(
            "Its last transactions stay in doubt until every shard is reachable.",
            "在所有分片恢复之前，它最后的事务无法确定结果。",
        ),
        look: |facts| {
            let fix = || Fix::shell("shardline cluster servers");
            let found =
                || RawFinding::new("proxies", format!("unfenced = {}", facts.unfenced), fix());
            (facts.unfenced > 0).then(found).into_iter().collect()
        },
    },
];

fn transactions(
    facts: &Facts,
    state: &str,
    wanted: impl Fn(&&TransactionFacts) -> bool,
    fix: impl Fn(&TransactionFacts) -> Fix,
) -> Vec<RawFinding> {
    let found = |one: &TransactionFacts| {
        RawFinding::new(&one.xid, format!("age = {} s, {}", one.age_s, one.waits_for), fix(one))
    };
    facts.transactions.iter().filter(|one| one.state == state).filter(wanted).map(found).collect()
}

fn jobs(
    facts: &Facts,
    wanted: impl Fn(&JobFacts) -> bool,
    fix: impl Fn(u64) -> String,
) -> Vec<RawFinding> {
    let found = |job: &JobFacts| {
        let evidence = match job.error.as_str() {
            "" => job.summary.clone(),
            error => error.to_owned(),
        };
        let fix = Fix::shell(format!("shardline {}", fix(job.id)));
        RawFinding::new(format!("job {}", job.id), evidence, fix)
    };
    facts.jobs.iter().filter(|job| wanted(job)).map(found).collect()
}
