//! Alarm rules about statements, transactions and locks.

use super::signals::{self, percent, server_signals, statements, transactions};
use crate::{
    alarms::rule::Rule,
    inspection::{
        Level::{High, Low, Medium},
        LocalizedText,
    },
    signal::Signal,
};

/// Minimum number of statements per minute for the error-rate rule to apply.
const STATEMENTS_MIN: u64 = 50;

pub(super) const TRANSACTION_UNDECIDED: Rule = Rule {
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
};

pub(super) const TRANSACTION_STUCK: Rule = Rule {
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
};

pub(super) const TRANSACTION_OPEN_LONG: Rule = Rule {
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
};

pub(super) const ERRORS: Rule = Rule {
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
};

pub(super) const SLOW_STATEMENTS: Rule = Rule {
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
};

pub(super) const LATENCY: Rule = Rule {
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
};

pub(super) const STATEMENT_RUNAWAY: Rule = Rule {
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
        for (digest, age_s) in facts.statements.running.iter().filter(|(_, age_s)| *age_s >= limit)
        {
            let (count, oldest) = long.entry(digest).or_default();
            (*count, *oldest) = (*count + 1, (*oldest).max(*age_s));
        }
        let signal = |(digest, (count, age_s))| {
            Signal::new(format!("digest {digest}"), format!("running = {count}, age = {age_s} s"))
        };
        long.into_iter().map(signal).collect()
    },
};

pub(super) const LOCK_WAIT: Rule = Rule {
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
};

pub(super) const ANSWERS_DIFFER: Rule = Rule {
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
};
