//! What holds the cluster together: transactions over shards, jobs, metadata nodes, proxies.

use crate::inspection::{
    Check, Facts, Fix, Found,
    Level::{High, Low, Medium},
    Words,
    facts::{JobFacts, NodeFacts, ProxyFacts, ShardFacts, TransactionFacts},
};

/// Nobody is undecided for longer when all shards are up.
const UNDECIDED_MAX_S: u64 = 60;
/// A job that stands still for longer was forgotten.
const STILL_MAX_S: u64 = 86_400;
/// A backup that is older is of little use.
const BACKUP_AGE_MAX_S: u64 = 7 * 86_400;
/// How there come to be three metadata nodes; `shardline meta` runs on the new machines by then.
const SET_NODES: &str =
    "shardline cluster set-nodes 1=HOST:PORT 2=HOST:PORT 3=HOST:PORT --meta HOST:PORT";
/// Entries of the log that a node may lack.
const BEHIND_MAX: u64 = 1_000;
/// A proxy renews its lease more often.
const RENEWED_MAX_MS: u64 = 3_000;

pub(super) const CHECKS: &[Check] = &[
    Check {
        id: "transaction_undecided",
        level: High,
        title: Words("A transaction is undecided", "存在长时间悬挂的分布式事务"),
        impact: Words(
            "Its rows stay locked until the shard that knows its outcome answers.",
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
        title: Words("A transaction cannot be undone", "存在无法自动回滚的分布式事务"),
        impact: Words(
            "Somebody has changed its rows since; they stay locked until a person decides.",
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
        title: Words("A transaction is on some of its shards only", "分布式事务只在部分分片上生效"),
        impact: Words("Data is wrong: sums do not add up.", "数据不一致，账目可能不平。"),
        look: |facts| {
            let fix = |_: &TransactionFacts| Fix::cluster("SHOW TRANSACTIONS");
            transactions(facts, "violation", |_| true, fix)
        },
    },
    Check {
        id: "backup_old",
        level: Medium,
        title: Words("There is no backup of the last week", "最近一周没有可用备份"),
        impact: Words("What is deleted by mistake is gone.", "误删的数据将无法找回。"),
        look: |facts| {
            let age = match facts.backup_age_s {
                Some(None) if !facts.tables.is_empty() => "there is none".to_owned(),
                Some(Some(age_s)) if age_s > BACKUP_AGE_MAX_S => {
                    format!("the newest is {} days old", age_s / 86_400)
                }
                _ => return Vec::new(),
            };
            let fix = Fix::shell("shardline backup create && shardline backup schedule set");
            vec![Found::new("backups", age, fix)]
        },
    },
    Check {
        id: "job_failed",
        level: High,
        title: Words("A job has failed", "任务失败"),
        impact: Words(
            "What it was to do is half done; its copies take space.",
            "任务只完成了一部分，已复制的数据占用空间。",
        ),
        look: |facts| {
            jobs(facts, |job| job.phase == "failed", |id| format!("rebalance resume {id}"))
        },
    },
    Check {
        id: "job_forgotten",
        level: Medium,
        title: Words("A job is paused for more than a day", "任务已暂停超过一天"),
        impact: Words(
            "Its tables cannot be changed, and binary logs are needed for ever longer.",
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
        title: Words("Moved data has copies left", "已迁移数据的旧副本尚未清理"),
        impact: Words(
            "The old owners keep rows of others: they take space, and statements over all shards leave them out one by one.",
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
        title: Words("A shard gets no new data", "分片不接收新数据"),
        impact: Words(
            "It was added or is to go, and neither has come to its end.",
            "分片的加入或下线尚未完成。",
        ),
        look: |facts| {
            let found = |shard: &ShardFacts| {
                let fix = match shard.state.as_str() {
                    "draining" => format!("shardline shard remove {}", shard.name),
                    _ => format!("shardline shard add {}", shard.name),
                };
                Found::new(&shard.name, format!("state = {}", shard.state), Fix::shell(fix))
            };
            let rests = |shard: &&ShardFacts| ["serving", "computing"].contains(&&*shard.state);
            facts.shards.iter().filter(|shard| !rests(shard)).map(found).collect()
        },
    },
    Check {
        id: "nodes_too_few",
        level: Medium,
        title: Words("There is one metadata node", "元数据节点只有一个"),
        impact: Words(
            "When it is lost, no shard, table or primary can be changed, and proxies stop.",
            "它一旦故障，集群无法变更，代理也将停止服务。",
        ),
        look: |facts| {
            let fix = || Fix::shell(SET_NODES);
            let found = || Found::new("metadata", "nodes = 1", fix());
            (facts.nodes.len() == 1).then(found).into_iter().collect()
        },
    },
    Check {
        id: "nodes_even",
        level: Medium,
        title: Words("The number of metadata nodes is even", "元数据节点数为偶数"),
        impact: Words(
            "One more node makes a majority harder to reach and survives no more failures.",
            "偶数节点不会提高容错能力，反而更难形成多数派。",
        ),
        look: |facts| {
            let count = facts.nodes.len();
            let fix = || Fix::shell(SET_NODES);
            let found = || Found::new("metadata", format!("nodes = {count}"), fix());
            (count > 0 && count.is_multiple_of(2)).then(found).into_iter().collect()
        },
    },
    Check {
        id: "node_behind",
        level: High,
        title: Words("A metadata node is down or far behind", "元数据节点故障或严重落后"),
        impact: Words(
            "One more failure may leave no majority.",
            "再有一个节点故障就可能失去多数派。",
        ),
        look: |facts| {
            let late = |node: &NodeFacts| {
                let behind = node.behind.filter(|behind| *behind > BEHIND_MAX)?;
                let fix =
                    Fix::shell(format!("shardline meta --node-id {} --data-dir DIR", node.id));
                let name = format!("node {} {}", node.id, node.address);
                Some(Found::new(name, format!("behind = {behind}"), fix))
            };
            facts.nodes.iter().filter_map(late).collect()
        },
    },
    Check {
        id: "one_proxy",
        level: Low,
        title: Words("There is one proxy", "只有一个代理"),
        impact: Words("When it is lost, nobody gets in.", "它一旦故障，应用无法访问集群。"),
        look: |facts| {
            let fix = || Fix::shell("shardline proxy --meta HOST:PORT --listen ADDRESS");
            let found = || Found::new("proxies", "proxies = 1", fix());
            (facts.proxies.len() == 1).then(found).into_iter().collect()
        },
    },
    Check {
        id: "lease_late",
        level: Medium,
        title: Words("A proxy renews its lease late", "代理未及时续约"),
        impact: Words(
            "It stops serving when the lease ends, and changes wait for it until then.",
            "租约到期后它将停止服务；在此之前集群变更需要等待它。",
        ),
        look: |facts| {
            let late = |proxy: &ProxyFacts| {
                let ms = proxy.renewed_ms_ago.filter(|ms| *ms > RENEWED_MAX_MS)?;
                let name = format!("{} {}", proxy.id, proxy.address);
                let fix = Fix::shell("shardline cluster proxies");
                Some(Found::new(name, format!("renewed_ms_ago = {ms}"), fix))
            };
            facts.proxies.iter().filter_map(late).collect()
        },
    },
    Check {
        id: "proxy_versions_differ",
        level: Medium,
        title: Words("Proxies have different versions", "各代理的版本不一致"),
        impact: Words(
            "What one understands another refuses.",
            "同一条语句在不同代理上的行为可能不同。",
        ),
        look: |facts| {
            let newest = facts.proxies.iter().map(|proxy| &proxy.version).max();
            let old = facts.proxies.iter().filter(|proxy| Some(&proxy.version) != newest);
            let found = |proxy: &ProxyFacts| {
                let name = format!("{} {}", proxy.id, proxy.address);
                let fix = Fix::shell("shardline proxy --meta HOST:PORT --listen ADDRESS");
                Found::new(name, format!("version = {}", proxy.version), fix)
            };
            old.map(found).collect()
        },
    },
    Check {
        id: "proxy_not_fenced",
        level: Medium,
        title: Words("A proxy has ended and is not fenced", "已下线的代理尚未隔离"),
        impact: Words(
            "Its last transactions stay undecided until every shard answers.",
            "在所有分片恢复之前，它最后的事务无法确定结果。",
        ),
        look: |facts| {
            let fix = || Fix::shell("shardline cluster servers");
            let found = || Found::new("proxies", format!("unfenced = {}", facts.unfenced), fix());
            (facts.unfenced > 0).then(found).into_iter().collect()
        },
    },
];

fn transactions(
    facts: &Facts,
    state: &str,
    wanted: impl Fn(&&TransactionFacts) -> bool,
    fix: impl Fn(&TransactionFacts) -> Fix,
) -> Vec<Found> {
    let found = |one: &TransactionFacts| {
        Found::new(&one.xid, format!("age = {} s, {}", one.age_s, one.waits_for), fix(one))
    };
    facts.transactions.iter().filter(|one| one.state == state).filter(wanted).map(found).collect()
}

fn jobs(
    facts: &Facts,
    wanted: impl Fn(&JobFacts) -> bool,
    fix: impl Fn(u64) -> String,
) -> Vec<Found> {
    let found = |job: &JobFacts| {
        let evidence = match job.error.as_str() {
            "" => job.summary.clone(),
            error => error.to_owned(),
        };
        let fix = Fix::shell(format!("shardline {}", fix(job.id)));
        Found::new(format!("job {}", job.id), evidence, fix)
    };
    facts.jobs.iter().filter(|job| wanted(job)).map(found).collect()
}
