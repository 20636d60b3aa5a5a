//! Shard keys and global unique keys compare as their collation says, also where a table inherits it
//! from its database.

use crate::differential::{
    answer::Statement,
    pair::{Bench, Pair, Seen},
};
use anyhow::Result;
use shardline_tests::{rows, sql};
use std::collections::BTreeMap;

/// Collations to test; each server supports only some of them.
const COLLATIONS: [&str; 10] = [
    "utf8mb4_unicode_ci",
    "utf8mb4_uca1400_ai_ci",
    "utf8mb4_0900_ai_ci",
    "utf8mb4_0900_as_cs",
    "utf8mb4_spanish2_ci",
    "utf8mb4_unicode_520_nopad_ci",
    "latin1_swedish_ci",
    "latin1_german2_ci",
    "gbk_chinese_ci",
    "utf16_general_ci",
];
/// Many are equal in one collation and differ in another.
const KEYS: [&str; 31] = [
    "a", "A", "a ", "ä", "ae", "Ä", "å", "b", "ch", "CH", "cz", "d", "e", "é", "e\u{301}", "ll",
    "m", "ñ", "n", "o", "ö", "oe", "s", "ss", "ß", "z", "", "a\t", "中", "😀", "😁",
];
const TABLES: [(&str, &str); 4] = [
    ("hashed", "(k VARCHAR(9) PRIMARY KEY, id INT) /*!999999 SHARD BY HASH (k) */"),
    (
        "ranged",
        "(k VARCHAR(9) PRIMARY KEY, id INT) /*!999999 SHARD BY RANGE (k) (VALUES LESS THAN ('d') ON s1, \
         VALUES LESS THAN ('ss') ON s2, VALUES LESS THAN MAXVALUE ON s3) */",
    ),
    (
        "listed",
        "(k VARCHAR(9) PRIMARY KEY, id INT) /*!999999 SHARD BY LIST (k) (VALUES IN ('a', 'ss') ON s1, \
         VALUES IN ('e', 'ch') ON s2, DEFAULT ON s3) */",
    ),
    ("indexed", "(k VARCHAR(9) UNIQUE, id INT PRIMARY KEY) /*!999999 SHARD BY HASH (id) */"),
];

async fn check(pair: &mut Pair, label: &str, text: String) -> Result<()> {
    pair.check(label, &Statement { strict: false, ..Statement::text(text) }).await
}

pub(crate) async fn run(bench: &Bench) -> Result<Seen> {
    let mut pair = bench.pair().await?;
    pair.both(&["SET NAMES utf8mb4"]).await?;
    let mut shards = BTreeMap::new();
    for (number, shard) in (1..).zip(&bench.cluster.shards) {
        shards.insert(format!("s{number}"), shard.connect().await?);
    }
    let mut databases = vec![("by_default", "CHARACTER SET utf8mb4".to_owned())];
    for name in COLLATIONS {
        let (charset, _) = name.split_once('_').unwrap_or_default();
        let probe = format!("DO CONVERT('' USING {charset}) COLLATE {name}");
        if sql::run(&mut pair.plain, &[probe]).await.is_ok() {
            databases.push((name, format!("COLLATE {name}")));
        }
    }
    assert!(databases.len() > 7, "{databases:?}");
    for (name, option) in databases {
        pair.both(&[&format!("CREATE DATABASE {name} {option}"), &format!("USE {name}")]).await?;
        for (table, definition) in TABLES {
            pair.both(&[&format!("CREATE TABLE {table} {definition}")]).await?;
            for (id, key) in KEYS.iter().enumerate() {
                check(&mut pair, name, format!("INSERT INTO {table} VALUES ('{key}', {id})"))
                    .await?;
            }
            for key in KEYS {
                check(&mut pair, name, format!("SELECT id FROM {table} WHERE k = '{key}'")).await?;
            }
            for condition in
                ["k >= 'ß'", "k < 'CH'", "k BETWEEN 'ä' AND 'ñ'", "k IN ('É', 'SS', 'Z')"]
            {
                check(&mut pair, name, format!("SELECT id FROM {table} WHERE {condition}")).await?;
            }
            check(&mut pair, name, format!("UPDATE {table} SET k = 'Zü' WHERE k = 'B'")).await?;
            check(&mut pair, name, format!("DELETE FROM {table} WHERE k = 'É'")).await?;
            let all = Statement::text(format!("SELECT k, id FROM {table} ORDER BY k"));
            pair.check(name, &Statement { ordered: true, strict: false, ..all }).await?;
            rows::check(&*bench.cluster.catalog().await?, &mut shards, name, table).await?;
        }
    }
    pair.close().await
}
