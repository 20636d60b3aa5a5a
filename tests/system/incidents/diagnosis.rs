//! Slow statements, a digest's diagnosis, lock waits, load history and the support bundle.

use super::{SCHEMA, SOON, items, log_in, run, shop};
use crate::operations::json;
use anyhow::{Context, Result, ensure};
use mysql_async::prelude::Queryable;
use shardline_tests::{Cluster, ClusterConfig, sql, up::run_shardline, wait};
use std::ffi::OsString;

#[tokio::test(flavor = "multi_thread")]
async fn slow_statements_add_up_and_survive_a_restart() -> Result<()> {
    let (mut cluster, mut root, mut app) = shop().await?;
    let formula = "=1+1";
    sql::run(
        &mut root,
        &[
            "SET GLOBAL long_query_time = 0.05",
            &format!("CREATE USER '{formula}' IDENTIFIED BY 'hush-hush'"),
            &format!("GRANT SELECT ON shop.* TO '{formula}'"),
        ],
    )
    .await?;
    ensure!(json(&cluster, &["policy", "show"]).await?["slow_sql"]["threshold_ms"] == 50);
    log_in(&cluster, formula, "hush-hush")
        .await?
        .query_drop("SELECT SLEEP(0.1), 'row data'")
        .await?;
    // The window function, and with it the sleep, runs on the compute node.
    app.query_drop(
        "SELECT SLEEP(0.5 * SIGN(MAX(n))) FROM (SELECT ROW_NUMBER() OVER () AS n FROM orders) t",
    )
    .await?;
    let found =
        items(&cluster, "sql-stats slow --account app --search ROW_NUMBER --since 1h").await?;
    let [slow] = &found[..] else { anyhow::bail!("{found:?}") };
    let timings = slow["timings"].as_object().context("timings")?;
    let sum: f64 = timings.values().filter_map(serde_json::Value::as_f64).sum();
    // Each of the seven figures is rounded to 0.1 ms.
    ensure!((sum - slow["ms"].as_f64().context("ms")?).abs() < 0.4, "{slow}");
    ensure!(timings["compute_ms"].as_f64() >= Some(500.0), "{slow}");

    let bundle = cluster.dir().join("bundle.json");
    run(&cluster, &format!("diagnose --to {}", bundle.display())).await?;
    let bundle = std::fs::read_to_string(bundle)?;
    ensure!(bundle.contains("SELECT SLEEP(?)"), "the bundle has the digests");
    let token = std::fs::read_to_string(cluster.dir().join("console.token"))?;
    for secret in ["hush-hush", "row data", token.trim()] {
        ensure!(!bundle.contains(secret), "the bundle has {secret}");
    }

    wait::until("the history is stored", SOON, || async {
        let stored = "SELECT COUNT(*) FROM _shardline.slow_history";
        let mut count = 0;
        for shard in ["s1", "s2"] {
            count += sql::value(&mut cluster.connect_shard(shard).await?, stored)
                .await
                .unwrap_or_default()
                .parse()
                .unwrap_or(0);
        }
        ensure!(count >= items(&cluster, "sql-stats slow").await?.len());
        Ok(())
    })
    .await?;
    cluster.stop().await?;
    cluster.restart(&[]).await?;
    let kept = items(&cluster, "sql-stats slow --account app --shard s2 --database shop").await?;
    ensure!(
        kept.iter().any(|it| it["timings"] == slow["timings"] && it["sample"].is_null()),
        "{kept:?}"
    );
    ensure!(items(&cluster, "sql-stats slow --account app --until 1h").await?.is_empty());
    let csv = run(&cluster, "sql-stats slow --csv").await?;
    ensure!(csv.contains("'=1+1") && !csv.contains(",=1+1"), "{csv}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn following_a_digests_advice_removes_it() -> Result<()> {
    let (cluster, mut root, mut app) = shop().await?;
    run(&cluster, "policy set slow_sql threshold_ms=0").await?;
    let query = "SELECT total FROM orders WHERE customer = 7";
    app.query_drop(query).await?;
    let slow = items(&cluster, "sql-stats slow --account app --search customer").await?;
    let digest = slow.first().and_then(|it| it["digest"].as_str()).context("a digest")?;
    let before = json(&cluster, &["sql-stats", "diagnose", digest]).await?;
    ensure!(
        before["rows_examined"].as_u64() > Some(1_000) && before["digest"]["rows"] == 1,
        "{before}"
    );
    let advice = before["advice"].as_array().context("advice")?;
    ensure!(advice.iter().any(|it| it["kind"] == "missing_index"), "{before}");
    let global =
        advice.iter().find(|it| it["kind"] == "global_index").and_then(|it| it["command"].as_str());
    root.query_drop(global.with_context(|| before.to_string())?).await?;
    let after = json(&cluster, &["sql-stats", "diagnose", digest]).await?;
    ensure!(!after["advice"].to_string().contains("_index\""), "{after}");

    let structure = json(&cluster, &["table", "describe", "`shop`.`orders`"]).await?;
    ensure!(
        structure["columns"][0]["is_shard_key"] == true
            && structure["indexes"][1]["global"] == true,
        "{structure}"
    );
    wait::until("the load is sampled", SOON, || async {
        let load = json(&cluster, &["cluster", "load"]).await?;
        ensure!(load["servers"][1]["points"][0]["connections"].is_u64(), "{load}");
        ensure!(load["shards"][0]["statements_per_s"].is_f64(), "{load}");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lock_chain_across_shards_has_one_head() -> Result<()> {
    let (cluster, mut head, mut middle) = shop().await?;
    let mut keys = Vec::new();
    for shard in ["s1", "s2"] {
        let key = sql::value(
            &mut head,
            &format!("/* shardline: shard={shard} */ SELECT MIN(id) FROM orders"),
        )
        .await?;
        keys.push(format!("UPDATE orders SET total = total + 1 WHERE id = {key}"));
    }
    let (mut last, head_id) = (log_in(&cluster, "app", "p").await?, head.id());
    sql::run(&mut head, &["BEGIN", &keys[0]]).await?;
    sql::run(&mut middle, &["BEGIN", &keys[1]]).await?;
    let (rest, second) = ([keys[0].as_str(), "COMMIT"], [&keys[1]]);
    let intervention = async {
        let waits = wait::until("both wait", SOON, || async {
            let waits = items(&cluster, "txn waits").await?;
            ensure!(waits.len() == 2, "{waits:?}");
            Ok(waits)
        })
        .await?;
        let heads = Vec::from_iter(waits.iter().filter(|it| it["is_head"] == true));
        ensure!(
            heads.len() == 1 && heads[0]["blocked"] == 2 && heads[0]["shard"] == "s1",
            "{waits:?}"
        );
        ensure!(heads[0]["blocker"]["session"]["id"] == head_id, "{waits:?}");
        run(&cluster, &format!("session kill {head_id}")).await
    };
    tokio::try_join!(sql::run(&mut middle, &rest), sql::run(&mut last, &second), intervention)?;
    ensure!(sql::value(&mut last, "SELECT SUM(total) FROM orders").await? == "5003");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stuck_transaction_is_listed_and_resolved() -> Result<()> {
    let mut cluster =
        Cluster::start(ClusterConfig { shards: 2, meta: 1, proxies: 1, ..Default::default() })
            .await?;
    let api = cluster.serve_api(0).await?;
    sql::run(&mut cluster.connect(0).await?, &SCHEMA).await?;
    cluster.proxies[0].process.terminate(SOON).await?;
    cluster.proxies[0]
        .restart_in(vec![("SHARDLINE_FAULTS".into(), "commit.before_decide=crash".into())])
        .await?;
    cluster.wait_proxy(0).await?;
    ensure!(
        cluster
            .connect(0)
            .await?
            .query_drop("UPDATE shop.orders SET total = 2 WHERE id < 20")
            .await
            .is_err()
    );
    for shard in &cluster.shards {
        shard
            .connect()
            .await?
            .query_drop("UPDATE shop.orders SET total = 3 WHERE total = 2")
            .await?;
    }
    cluster.proxies[0].restart().await?;
    let command = async |line: &str| {
        let output = run_shardline(line.split(' ').map(OsString::from).chain(api.clone())).await?;
        ensure!(output.status.success(), "{line}: {output:?}");
        Ok(serde_json::from_slice::<serde_json::Value>(&output.stdout)?)
    };
    let xid = wait::until("it is stuck", SOON, || async {
        let all = command("txn list -o json").await?;
        let stuck =
            all["items"].as_array().and_then(|all| all.iter().find(|it| it["state"] == "stuck"));
        Ok(stuck.and_then(|it| it["xid"].as_str()).with_context(|| all.to_string())?.to_owned())
    })
    .await?;
    command(&format!("txn resolve {xid} restore --yes -o json")).await?;
    ensure!(
        sql::value(&mut cluster.connect(0).await?, "SELECT SUM(total) FROM shop.orders").await?
            == "5000"
    );
    Ok(())
}
