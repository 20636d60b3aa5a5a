//! Large and deeply nested statements get an answer or an error that names a limit, and the proxy
//! keeps running.

use anyhow::{Context, Result, ensure};
use mysql_async::prelude::Queryable;
use shardline_tests::{Database, sql};

const SETUP: [&str; 2] = [
    "CREATE TABLE t (id INT PRIMARY KEY, v INT) SHARD BY HASH (id)",
    "INSERT INTO t SELECT seq, 0 FROM seq_1_to_20",
];

#[tokio::test(flavor = "multi_thread")]
async fn a_statement_that_runs_itself_is_stopped() -> Result<()> {
    let database = Database::create(&[]).await?;
    let mut client = database.connect(0).await?;
    for block in [
        "BEGIN NOT ATOMIC EXECUTE IMMEDIATE @s; END",
        "BEGIN NOT ATOMIC PREPARE p FROM @s; EXECUTE p; END",
    ] {
        sql::run(&mut client, &[format!("SET @s = '{block}'")]).await?;
        let error = sql::error_of(&mut client, "EXECUTE IMMEDIATE @s").await?;
        ensure!(error == 1436, "{block}: {error}");
        ensure!(sql::value(&mut client, "EXECUTE IMMEDIATE 'SELECT 1'").await? == "1");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn procedures_nest_and_recurse_as_on_one_server() -> Result<()> {
    let down =
        "CREATE PROCEDURE down(n INT) IF n > 0 THEN SET @n = @n + 1; CALL down(n - 1); END IF";
    let database = Database::create(&[down, "CREATE PROCEDURE p0() SET @n = 1000"]).await?;
    let mut client = database.connect(0).await?;
    for level in 1..=20 {
        client.query_drop(format!("CREATE PROCEDURE p{level}() CALL p{}()", level - 1)).await?;
    }
    client.query_drop("CALL p20()").await?;
    ensure!(sql::value(&mut client, "SELECT @n").await? == "1000");
    ensure!(sql::error_of(&mut client, "CALL down(1)").await? == 1456);
    sql::run(&mut client, &["SET max_sp_recursion_depth = 255, @n = 0", "CALL down(255)"]).await?;
    ensure!(sql::value(&mut client, "SELECT @n").await? == "255");
    ensure!(sql::error_of(&mut client, "CALL down(256)").await? == 1456);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn generated_statements_of_thousands_of_terms_run() -> Result<()> {
    let database = Database::create(&SETUP).await?;
    let mut client = database.connect(0).await?;
    let branches: String = (1..=5_000).map(|id| format!("WHEN id = {id} THEN {id} ")).collect();
    client.query_drop(format!("UPDATE t SET v = CASE {branches} END")).await?;
    let terms: Vec<String> = (11..3_011).map(|id| format!("id = {id}")).collect();
    client.query_drop(format!("DELETE FROM t WHERE {}", terms.join(" OR "))).await?;
    ensure!(sql::value(&mut client, "SELECT SUM(v) FROM t").await? == "55");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_chain_past_the_limit_is_refused_by_name() -> Result<()> {
    let database = Database::create(&SETUP).await?;
    let mut client = database.connect(0).await?;
    let parts = " UNION ALL SELECT 1, 2".repeat(100_000);
    let join = format!("t JOIN (SELECT 1 a, 2 b{parts}) x ON x.a = t.id");
    sql::rows(&mut client, &format!("EXPLAIN SHARDING SELECT COUNT(*) FROM {join}")).await?;
    let update = format!("EXPLAIN SHARDING UPDATE {join} SET v = 1");
    let said = match client.query_first::<String, _>(update).await {
        Ok(plan) => plan.context("a plan")?,
        Err(error) => error.to_string(),
    };
    ensure!(said.contains("more than 20000"), "{said}");
    ensure!(sql::value(&mut client, "SELECT COUNT(*) FROM t").await? == "20");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_chain_of_prefixes_is_refused_by_name() -> Result<()> {
    let database = Database::create(&[]).await?;
    let mut client = database.connect(0).await?;
    for prefix in
        ["EXPLAIN SHARDING ", "DESC ROUTE ", "SET STATEMENT sort_buffer_size = 65536 FOR "]
    {
        let refused = client.query_drop(prefix.repeat(25_000) + "SELECT 1").await;
        let said = refused.err().context(prefix)?.to_string();
        ensure!(said.contains("more than 16"), "{said}");
    }
    Ok(())
}
