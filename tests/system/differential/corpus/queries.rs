//! Runs the statements of all corpus files without their own tables. Planning each must yield a
//! plan or an error. Most use tables `t1`, `t2` and columns `a`, `b`, so queries that a server
//! accepts on such tables are compared: a misparsed table, key or condition shows as different
//! rows.

use super::{Lost, OTHERWISE, check, files, script};
use crate::differential::{
    answer::{self, Statement},
    pair::{Bench, Seen},
};
use anyhow::{Context, Result};
use shardline_tests::random::Random;
use std::collections::BTreeSet;

/// The tables and their sharding clauses.
const TABLES: [(&str, &str); 4] = [
    ("t1", "SHARD BY HASH (a)"),
    ("t2", "SHARD BY HASH (a) COLOCATE (t1)"),
    ("t3", "SHARD BY HASH (b)"),
    ("t4", "BROADCAST"),
];
/// Constructs that depend on row order or earlier statements, or that are slow.
const OPEN: &[&str] = &[
    "@",
    "GROUP_CONCAT",
    "AGG(",
    "OVER",
    "ROWNUM",
    "FETCH",
    "OFFSET",
    "LIMIT",
    "ENCRYPT",
    "RANDOM_",
    "SEQ_",
    "RECURSIVE",
    "_LOCK",
];

/// Runs one in `every` statements.
pub(crate) async fn run(bench: &Bench, every: usize) -> Result<Seen> {
    let (mut pair, mut random) = (bench.pair().await?, Random::new(1));
    for (table, clause) in TABLES {
        let columns = "pk INT, a INT, b INT, c INT, d INT, PRIMARY KEY (pk, a, b)";
        let mut row = |pk| {
            let [a, b, c, d] = [(); 4].map(|()| random.below(6));
            format!("({pk}, {a}, {b}, NULLIF({c}, 5), {d})")
        };
        let rows: Vec<String> = (1..=9).map(&mut row).collect();
        pair.set(&format!("CREATE TABLE {table} ({columns}) /*!999999 {clause} */")).await?;
        pair.set(&format!("INSERT INTO {table} VALUES {}", rows.join(", "))).await?;
    }
    pair.set("SET sql_mode = 'ONLY_FULL_GROUP_BY', max_statement_time = 120").await?;
    let mut texts = BTreeSet::new();
    for path in files()?.into_values() {
        texts.extend(script::all(&String::from_utf8_lossy(&std::fs::read(path)?)));
    }
    // With a semicolon the rest of it would be run.
    texts.retain(|text| !text.contains(';'));
    eprintln!("{} statements are planned", texts.len().div_ceil(every));
    for text in texts.iter().step_by(every) {
        let explain = Statement::text(format!("EXPLAIN SHARDING {text}"));
        answer::run(&mut pair.sharded, &explain).await.with_context(|| text.clone())?;
        let upper = text.to_uppercase();
        let is_compared = ["SELECT", "(", "WITH"].iter().any(|word| upper.starts_with(word))
            && TABLES.iter().any(|(table, _)| text.contains(table))
            && !OTHERWISE.iter().chain(OPEN).any(|part| upper.contains(part));
        // The short limit only selects the queries, so a slow machine cannot cause a difference.
        let trial = Statement::text(format!("SET STATEMENT max_statement_time = 5 FOR {text}"));
        if is_compared && answer::run(&mut pair.plain, &trial).await?.error.is_none() {
            check(&mut pair, "any file", text, &mut Lost::default()).await?;
        }
    }
    pair.close().await
}
