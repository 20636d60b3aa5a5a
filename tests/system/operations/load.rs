//! Tests load-based rebalancing plans, which combine the statistics of all proxies.

use anyhow::{Context, Result, ensure};
use mysql_async::Conn;
use shardline_tests::{Cluster, ClusterConfig, server, sql};
use std::collections::BTreeMap;

/// Number of hot keys on the first shard.
const HOT: usize = 8;

/// Returns a plan's load figures: current and predicted.
async fn foretold(client: &mut Conn, call: &str) -> Result<BTreeMap<String, (f64, f64)>> {
    let mut told = BTreeMap::new();
    for row in sql::rows(client, call).await? {
        let [what, now, then] = row.as_slice() else { anyhow::bail!("{row:?}") };
        told.insert(what.clone(), (now.parse()?, then.parse()?));
    }
    Ok(told)
}

#[tokio::test(flavor = "multi_thread")]
async fn busy_keys_are_spread_by_what_all_proxies_have_seen() -> Result<()> {
    let config = ClusterConfig { shards: 2, meta: 1, proxies: 2, ..ClusterConfig::default() };
    let cluster = Cluster::start(config).await?;
    let (mut one, mut other) = (cluster.connect(0).await?, cluster.connect(1).await?);
    let statements = [
        "CREATE DATABASE d",
        "CREATE TABLE d.t (k INT NOT NULL PRIMARY KEY, v INT) SHARD BY HASH (k)",
    ];
    sql::run(&mut one, &statements).await?;
    let none = sql::rows(&mut one, "CALL shardline.rebalance_plan('all', 'by=load')").await;
    let none = none.err().map(|error| format!("{error:#}")).unwrap_or_default();
    ensure!(none.contains("no recent statement used a shard key"), "{none}");

    let values: Vec<String> = (0..200).map(|k| format!("({k}, 0)")).collect();
    sql::run(&mut one, &[&format!("INSERT INTO d.t VALUES {}", values.join(","))]).await?;
    let mut shard = cluster.shards[0].connect().await?;
    let hot = sql::rows(&mut shard, &format!("SELECT k FROM d.t ORDER BY k LIMIT {HOT}")).await?;
    let hot: Vec<String> = hot.into_iter().flatten().collect();
    for _ in 0..10 {
        // A transfer within one shard, which the new placement may spread, and reads.
        let pay = |k: &str| format!("UPDATE d.t SET v = v + 1 WHERE k = {k}");
        sql::run(&mut one, &["BEGIN", &pay(&hot[0]), &pay(&hot[1]), "COMMIT"]).await?;
        for k in &hot {
            sql::rows(&mut other, &format!("SELECT v FROM d.t WHERE k = {k}")).await?;
        }
    }
    let told = foretold(&mut one, "CALL shardline.rebalance_simulate('all', 'by=load')").await?;
    let of = |what: &str| told.get(what).copied().with_context(|| format!("{what} in {told:?}"));
    // The other proxy has served most of them.
    ensure!(of("transactions seen")?.0 > 85.0, "{told:?}");
    let (now, then) = of("load of s1")?;
    ensure!(now > 0.95 && (0.3..0.7).contains(&then), "{told:?}");
    ensure!(of("busiest shard by the mean one")?.1 < 1.4, "{told:?}");
    ensure!(of("statements on one shard")?.1 > 0.9, "{told:?}");
    let plan = sql::rows(&mut other, "CALL shardline.rebalance_plan('all', 'by=load')").await?;
    ensure!((1..HOT).contains(&plan.len()), "{plan:?}");

    // Nobody else is let in as a proxy.
    for password in ["", &server::account().password] {
        let options = cluster.options(1).user(Some("_shardline_peer")).pass(Some(password));
        let refused = sql::connect(options).await.err();
        let refused = refused.map(|error| format!("{error:#}")).unwrap_or_default();
        ensure!(refused.contains("Access denied"), "{password:?}: {refused:?}");
    }
    Ok(())
}
