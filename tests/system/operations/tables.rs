//! Tests whole-table jobs: they are listed and controlled like other jobs, and single tables leave
//! a drained shard.

use super::{check, ends_with, json};
use anyhow::{Context, Result, ensure};
use shardline_tests::{UpCluster, sql};

const LIMIT_S: &str = "120";
const ROWS: u32 = 1_500;

fn rows() -> String {
    (0..ROWS).map(|id| format!("({id}, {id})")).collect::<Vec<_>>().join(", ")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_table_that_is_spread_anew_is_steered_by_commands() -> Result<()> {
    let cluster = UpCluster::start(&["--shards", "2"], None).await?;
    let mut client = cluster.connect().await?;
    let statements = [
        "CREATE DATABASE d",
        "CREATE TABLE d.t (id INT NOT NULL PRIMARY KEY, v INT) SHARD BY HASH (id)",
        &format!("INSERT INTO d.t VALUES {}", rows()),
        "ALTER TABLE d.t SINGLE ON s2 ASYNC",
    ];
    sql::run(&mut client, &statements).await?;
    let id = cluster.catalog().await?.last_ids.job.to_string();
    ends_with(&cluster, 0, &["job", "wait", &id, "--timeout-s", LIMIT_S]).await?;
    let job = json(&cluster, &["rebalance", "status", &id]).await?;
    ensure!(job["phase"] == "watching" && job["pause_ms"].as_u64().is_some(), "{job}");
    let moves = &job["moves"][0];
    ensure!(moves["tables"][0] == "d.t" && moves["to"] == "s2", "{job}");
    let copied = job["rows_copied"].as_u64().context("rows")?;
    ensure!((500..1_000).contains(&copied), "{copied} rows of about half of {ROWS}");
    ends_with(&cluster, 5, &["rebalance", "cancel", &id, "--yes"]).await?;
    ends_with(&cluster, 0, &["rebalance", "rollback", &id, "--yes"]).await?;
    ends_with(&cluster, 0, &["job", "wait", &id, "--timeout-s", LIMIT_S]).await?;
    let job = json(&cluster, &["job", "show", &id]).await?;
    ensure!(job["phase"] == "rolled back", "{job}");
    ensure!(check(&cluster, "d", &["t"]).await? == [u64::from(ROWS)], "rows");

    sql::run(&mut client, &["ALTER TABLE d.t BROADCAST ASYNC"]).await?;
    let id = cluster.catalog().await?.last_ids.job.to_string();
    ends_with(&cluster, 0, &["job", "wait", &id, "--timeout-s", LIMIT_S]).await?;
    let finish = format!("CALL shardline.rebalance_finish({id})");
    sql::rows(&mut client, &finish).await?;
    ends_with(&cluster, 0, &["job", "wait", &id, "--timeout-s", LIMIT_S]).await?;
    for shard in ["s1", "s2"] {
        let mut server = cluster.connect_shard(shard).await?;
        let count = sql::value(&mut server, "SELECT COUNT(*) FROM d.t").await?;
        ensure!(count == ROWS.to_string(), "{count} rows on {shard}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn single_tables_leave_a_shard_that_is_drained() -> Result<()> {
    let cluster = UpCluster::start(&["--shards", "2"], None).await?;
    let mut client = cluster.connect().await?;
    let statements = [
        "CREATE DATABASE d",
        "CREATE TABLE d.counted (id INT NOT NULL AUTO_INCREMENT PRIMARY KEY, v INT) SINGLE ON s2",
        "CREATE TABLE d.named (name VARCHAR(20) NOT NULL PRIMARY KEY, v INT) SINGLE ON s2",
        "CREATE TABLE d.keyless (v INT) SINGLE ON s2",
        &format!("INSERT INTO d.counted VALUES {}", rows().replace("(0, 0)", "(9000, 0)")),
        "INSERT INTO d.named VALUES ('one', 1), ('two', 2)",
        "INSERT INTO d.keyless VALUES (4), (4), (NULL)",
    ];
    sql::run(&mut client, &statements).await?;
    let drain = ["shard", "drain", "s2", "--yes", "--until", "finished", "--timeout-s", LIMIT_S];
    sql::run(&mut client, &["CREATE TABLE d.old (id INT PRIMARY KEY) ENGINE=MyISAM SINGLE ON s2"])
        .await?;
    let refusal = ends_with(&cluster, 5, &drain).await?;
    ensure!(refusal.contains("d.old off the shard: it uses the MyISAM"), "{refusal}");
    let catalog = cluster.catalog().await?;
    ensure!(catalog.open_shards().len() == 2 && catalog.moves.is_empty(), "the drain has begun");
    let partitioned =
        "CREATE TABLE d.old (id INT) SINGLE ON s2 PARTITION BY HASH (id) PARTITIONS 2";
    sql::run(&mut client, &["DROP TABLE d.old", partitioned]).await?;
    let refusal = ends_with(&cluster, 5, &drain).await?;
    ensure!(refusal.contains("partitioned, and has no primary key"), "{refusal}");
    ensure!(cluster.catalog().await?.open_shards().len() == 2, "the drain has begun");
    sql::run(&mut client, &["DROP TABLE d.old"]).await?;

    let drained = ends_with(&cluster, 0, &drain).await?;
    ensure!(drained.contains("3 single tables"), "{drained}");
    let shard = json(&cluster, &["shard", "show", "s2"]).await?;
    ensure!(shard["single_tables"].as_array().is_some_and(Vec::is_empty), "{shard}");
    ends_with(&cluster, 0, &["shard", "remove", "s2", "--yes"]).await?;
    sql::run(&mut client, &["INSERT INTO d.counted (v) VALUES (7)"]).await?;
    let last = sql::value(&mut client, "SELECT MAX(id) FROM d.counted").await?;
    ensure!(last == "9001", "the next id is {last}");
    let sum = sql::value(&mut client, "SELECT SUM(v) FROM d.named").await?;
    ensure!(sum == "3", "{sum}");
    let keyless = sql::value(&mut client, "SELECT CONCAT(COUNT(*), SUM(v)) FROM d.keyless").await?;
    ensure!(keyless == "38", "count and sum: {keyless}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn shard_keys_are_proposed_by_what_statements_ask_for() -> Result<()> {
    let cluster = UpCluster::start(&["--shards", "2"], None).await?;
    let mut client = cluster.connect().await?;
    let rows: Vec<String> =
        (1..=400).map(|id| format!("({id}, {}, {})", id % 97, id % 3)).collect();
    let statements = [
        "CREATE DATABASE shop",
        "CREATE TABLE shop.people (id INT PRIMARY KEY, name INT) SHARD BY HASH (id)",
        "CREATE TABLE shop.orders (id INT NOT NULL, person INT NOT NULL, state INT NOT NULL, PRIMARY KEY (id, person, state), KEY (person))",
        &format!("INSERT INTO shop.orders VALUES {}", rows.join(",")),
    ];
    sql::run(&mut client, &statements).await?;
    let joined =
        "SELECT name FROM shop.people JOIN shop.orders ON person = people.id WHERE person = 5";
    for _ in 0..20 {
        let asked = ["SELECT id FROM shop.orders WHERE person = 5 AND state = 1", joined];
        sql::run(&mut client, &asked).await?;
    }
    sql::run(&mut client, &["SELECT person FROM shop.orders WHERE id = 7"]).await?;

    let advice = json(&cluster, &["table", "keys", "shop.orders"]).await?;
    let first = &advice["candidates"][0];
    ensure!(first["column"] == "person" && first["values"] == 97, "{advice}");
    ensure!(first["on_one_shard"].as_f64() > Some(0.9), "{advice}");
    let mut all = advice["candidates"].as_array().into_iter().flatten();
    let state = all.find(|one| one["column"] == "state").context("state")?;
    ensure!(state["few_values"] == true && state["values"] == 3, "{advice}");
    let statement = advice["statement"].as_str().context("a statement")?;
    ensure!(statement.contains("COLOCATE"), "people are asked for with them: {statement}");
    sql::run(&mut client, &[statement.trim_end_matches(" ASYNC")]).await?;
    let table = json(&cluster, &["table", "show", "shop.orders"]).await?;
    ensure!(
        table["shard_key"][0] == "person" && table["colocated_with"][0] == "shop.people",
        "{table}"
    );
    ends_with(&cluster, 1, &["table", "keys", "shop.nothing"]).await?;

    let keyless = ["CREATE TABLE shop.log (k INT NOT NULL)", "SELECT k FROM shop.log WHERE k = 3"];
    sql::run(&mut client, &keyless).await?;
    let told = ends_with(&cluster, 0, &["table", "keys", "shop.log"]).await?;
    ensure!(told.contains("100.0 %") && told.contains("SHARD BY HASH (`k`) ASYNC"), "{told}");
    Ok(())
}
