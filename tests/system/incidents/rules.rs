//! Statement rules, time limits and routing hints.

use super::{SCHEMA, SOON, fails, items, log_in, run, shop};
use anyhow::{Context, Result, bail, ensure};
use mysql_async::prelude::Queryable;
use shardline_tests::{Cluster, ClusterConfig, sql, up::run_shardline, wait};
use std::ffi::OsString;

const POINT: &str = "SELECT total FROM orders WHERE id = 1";
const FOREVER: &str = "SELECT SLEEP(600) FROM orders WHERE id = 1";
const REJECTED: u16 = 9120;
const LIMITED: u16 = 9121;
const TIMED_OUT: u16 = 1969;

#[tokio::test(flavor = "multi_thread")]
async fn each_action_stops_what_it_names() -> Result<()> {
    let (cluster, mut root, mut app) = shop().await?;
    let set = async |options: &str| run(&cluster, &format!("rule set guard {options}")).await;
    let prepared = app.prep("SELECT total FROM orders WHERE id = ?").await?;

    set("--action block --table shop.orders --account app --dry-run").await?;
    ensure!(sql::value(&mut app, POINT).await? == "1");
    let rules = items(&cluster, "rule list").await?;
    ensure!(rules[0]["state"] == "dry_run" && rules[0]["matched"] == 1, "{rules:?}");

    set("--action block --table shop.orders --account app").await?;
    for statement in
        [POINT, "SELECT 1 FROM (SELECT id FROM shop.orders) t", "UPDATE orders SET total = 2"]
    {
        fails(&mut app, statement, REJECTED, "guard").await?;
    }
    let executed = app.exec_drop(&prepared, (1,)).await.err().context("an error")?;
    ensure!(sql::error_number(&executed) == Some(REJECTED), "{executed}");
    ensure!(sql::value(&mut app, "SELECT 7").await? == "7");
    ensure!(sql::value(&mut root, "SELECT SUM(total) FROM orders").await? == "5000");

    set("--action warn --database shop").await?;
    ensure!(sql::value(&mut app, POINT).await? == "1" && app.get_warnings() == 1);
    ensure!(sql::rows(&mut app, "SHOW WARNINGS").await?[0][2].contains("guard"));

    set("--action refuse_scatter --account app").await?;
    fails(&mut app, "SELECT COUNT(*) FROM orders", REJECTED, "guard").await?;
    fails(&mut app, "UPDATE orders SET total = 2", REJECTED, "guard").await?;
    ensure!(sql::value(&mut app, POINT).await? == "1");

    set("--action refuse_table_copy --limit 100 --account app").await?;
    let join = "SELECT COUNT(*) FROM orders a JOIN orders b ON a.customer = b.customer + b.total";
    fails(&mut app, join, REJECTED, "guard").await?;
    ensure!(sql::value(&mut root, join).await? == "4999");

    set("--action limit_rate --limit 1 --account app").await?;
    let mut rejected = None;
    for _ in 0..100 {
        rejected = rejected.or(app.query_drop(POINT).await.err());
    }
    ensure!(rejected.as_ref().and_then(sql::error_number) == Some(LIMITED), "{rejected:?}");

    set("--action block --account app --for 1s").await?;
    wait::until("the rule expires", SOON, || async {
        sql::value(&mut log_in(&cluster, "app", "p").await?, POINT).await
    })
    .await?;
    ensure!(items(&cluster, "rule list").await?[0]["state"] == "expired");
    run(&cluster, "rule remove guard").await?;
    ensure!(items(&cluster, "rule list").await?.is_empty());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_runaway_digest_is_limited_and_then_stopped() -> Result<()> {
    let (cluster, _root, mut app) = shop().await?;
    app.query_drop(FOREVER.replace("600", "0")).await?;
    let top = items(&cluster, "sql-stats top").await?;
    let sleeps = top.iter().find(|it| it["text"].to_string().contains("SLEEP"));
    let digest = sleeps.and_then(|it| it["id"].as_str()).context("the digest")?;
    run(&cluster, &format!("rule set one --digest {digest} --action limit_concurrency --limit 1"))
        .await?;

    let mut first = log_in(&cluster, "app", "p").await?;
    let runaway = tokio::spawn(async move {
        fails(&mut first, FOREVER, TIMED_OUT, "brief").await.map(|()| first)
    });
    wait::until("it runs", SOON, || async {
        ensure!(items(&cluster, "session list").await?.iter().any(|it| it["digest"] == digest));
        Ok(())
    })
    .await?;
    fails(&mut app, FOREVER, LIMITED, "one").await?;
    ensure!(sql::value(&mut app, POINT).await? == "1");

    run(&cluster, &format!("rule set brief --digest {digest} --action timeout --limit 300"))
        .await?;
    let mut first = runaway.await??;
    // The session goes on, and the place under the concurrency limit is free again.
    fails(&mut first, FOREVER, TIMED_OUT, "brief").await?;
    ensure!(sql::value(&mut first, POINT).await? == "1");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_time_limit_stops_every_kind_of_statement() -> Result<()> {
    let (cluster, mut root, _app) = shop().await?;
    let setup = [
        "CREATE PROCEDURE report() BEGIN DECLARE n INT; \
         SELECT SLOW INTO n FROM orders WHERE id = 1; SELECT n; END",
        "GRANT ALL ON shop.* TO app",
    ];
    let slow = |text: &str| text.replace("SLOW", "SLEEP(600 + total)");
    sql::run(&mut root, &setup.map(slow)).await?;
    run(&cluster, "rule set brief --account app --action timeout --limit 200").await?;
    let statements = [
        "SELECT SLOW FROM orders WHERE id = 1",
        "SELECT @n := SLOW FROM orders WHERE id = 1",
        "SELECT SLOW INTO @n FROM orders WHERE id = 1",
        "SET @n = (SELECT SLOW FROM orders WHERE id = 1)",
        "SELECT SLOW FROM orders WHERE id = 1 FOR UPDATE",
        "SELECT GET_LOCK('l', 0), SLEEP(600)",
        "SELECT SUM(SLOW) FROM orders",
        "SELECT id FROM orders WHERE SLOW ORDER BY id LIMIT 1",
        "SELECT SLOW FROM (SELECT a.total FROM orders a JOIN orders b ON a.id = b.id + 1) t",
        "UPDATE orders SET total = SLOW WHERE id = 1",
        "UPDATE orders SET total = SLOW",
        "UPDATE orders SET id = id + 9000 + SLOW WHERE id = 1",
        "DELETE FROM orders WHERE SLOW = 0",
        "INSERT INTO orders SELECT id + 9000, customer, SLOW FROM orders",
        "CALL report()",
    ];
    for (begin, statement) in ["COMMIT", "BEGIN"].iter().flat_map(|it| statements.map(|s| (it, s)))
    {
        let mut app = log_in(&cluster, "app", "p").await?;
        app.query_drop(*begin).await?;
        let statement = slow(statement);
        let stopped = fails(&mut app, &statement, TIMED_OUT, "brief");
        match tokio::time::timeout(SOON, stopped).await {
            Ok(Ok(())) => app.query_drop("ROLLBACK").await?,
            outcome => bail!("{begin}; {statement}: {outcome:?}"),
        }
    }
    ensure!(sql::value(&mut root, "SELECT SUM(total) FROM orders").await? == "5000");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn rules_and_global_limits_reach_every_proxy() -> Result<()> {
    let config = ClusterConfig { shards: 2, meta: 1, proxies: 2, ..Default::default() };
    let mut cluster = Cluster::start(config).await?;
    let api = cluster.serve_api(0).await?;
    sql::run(&mut cluster.connect(0).await?, &SCHEMA).await?;
    let on_other = async |statement: &str, number: u16, part: &str| {
        let attempt = || async {
            fails(
                &mut sql::connect(cluster.options(1).db_name(Some("shop"))).await?,
                statement,
                number,
                part,
            )
            .await
        };
        wait::until("the other proxy has the change", SOON, attempt).await
    };
    let words = "rule set guard --action refuse_scatter --database shop".split(' ');
    let output = run_shardline(words.map(OsString::from).chain(api)).await?;
    ensure!(output.status.success(), "{output:?}");
    on_other("SELECT COUNT(*) FROM orders", REJECTED, "guard").await?;

    let mut root = cluster.connect(0).await?;
    for (variable, value) in [("max_statement_time", "0.5"), ("max_execution_time", "500")] {
        sql::run(&mut root, &[format!("SET GLOBAL {variable} = {value}")]).await?;
        let shown = sql::value(&mut root, &format!("SELECT @@global.{variable} = {value}")).await?;
        ensure!(shown == "1", "{variable}");
        on_other(&FOREVER.replace("600", "5"), TIMED_OUT, variable).await?;
        if variable == "max_statement_time" {
            sql::run(&mut root, &["SET max_statement_time = 100", "SELECT SLEEP(0.7)"]).await?;
        }
        sql::run(&mut root, &[format!("SET GLOBAL {variable} = DEFAULT")]).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hint_chooses_a_shard_or_a_replica() -> Result<()> {
    let (cluster, mut root, mut app) = shop().await?;
    for shard in ["s1", "s2"] {
        let own = sql::value(
            &mut cluster.connect_shard(shard).await?,
            "SELECT COUNT(*) FROM shop.orders",
        )
        .await?;
        let hinted = format!("/* shardline: shard={shard} */ SELECT COUNT(*) FROM orders");
        ensure!(sql::value(&mut app, &hinted).await? == own);
    }
    let unknown =
        app.query_drop("/* shardline: shard=s9 */ SELECT 1").await.err().context("an error")?;
    ensure!(unknown.to_string().contains("s9"), "{unknown}");
    fails(&mut app, "/* shardline: shard=s1 */ DELETE FROM orders", 1142, "DELETE").await?;
    let on_first =
        sql::value(&mut root, "/* shardline: shard=s1 */ SELECT COUNT(*) FROM orders").await?;
    root.query_drop("/* shardline: shard=s1 */ UPDATE orders SET total = 0").await?;
    ensure!(
        sql::value(&mut root, "SELECT COUNT(*) FROM orders WHERE total = 0").await? == on_first
    );

    run(&cluster, "shard add-replica s1 --local").await?;
    let who = "SELECT @@server_id FROM orders LIMIT 1";
    let primary = sql::value(&mut root, &format!("/* shardline: shard=s1 */ {who}")).await?;
    wait::until("the replica serves the read", SOON, || async {
        let hinted = format!("/* shardline: shard=s1 replica */ {who}");
        ensure!(sql::value(&mut log_in(&cluster, "app", "p").await?, &hinted).await? != primary);
        let servers = items(&cluster, "cluster servers").await?;
        ensure!(
            servers.iter().any(|it| it["role"] == "replica" && it["lag_ms"].is_u64()),
            "{servers:?}"
        );
        Ok(())
    })
    .await
}
