//! An import survives kill -9 of the proxies, the source and a shard in each of its phases.

use anyhow::{Result, ensure};
use serde_json::Value;
use shardline_tests::{
    Cluster, ClusterConfig,
    import::{
        ImportCommand, Source,
        checker::{self, Checker},
        compare,
    },
    sql, wait,
};
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(300);

#[derive(Clone, Copy, Debug)]
enum Victim {
    Proxies,
    Source,
    Shard,
}

struct Scene {
    cluster: Cluster,
    source: Source,
    import: ImportCommand,
    victim: Victim,
}

impl Scene {
    async fn kill(&mut self) -> Result<()> {
        match self.victim {
            Victim::Source => {
                self.source.server.kill().await?;
                self.source.server.restart().await
            }
            Victim::Shard => {
                self.cluster.shards[0].kill().await?;
                self.cluster.shards[0].restart().await
            }
            // Either may own the import.
            Victim::Proxies => {
                for proxy in &mut self.cluster.proxies {
                    proxy.process.kill().await?;
                    proxy.restart().await?;
                }
                self.cluster.wait_proxy(0).await
            }
        }
    }

    async fn until(&self, what: &str, holds: impl Fn(&Value) -> bool) -> Result<Value> {
        wait::until(what, PATIENCE, || async {
            let view = self.import.json("status 1").await?;
            ensure!(holds(&view), "{view}");
            Ok(view)
        })
        .await
    }

    /// Kills while a switch holds statements, and asks again if it then fails.
    async fn switch(&mut self, step: &str, state: &str) -> Result<()> {
        // An older transaction makes the switch hold statements again and again.
        let mut older = self.cluster.connect(1).await?;
        sql::run(&mut older, &["BEGIN", "SELECT * FROM shop.big WHERE id = 1"]).await?;
        self.import.json(&format!("{step} --no-wait --yes")).await?;
        wait::until("statements are held", PATIENCE, || async {
            ensure!(self.cluster.catalog().await?.import_routes().any(|(route, _)| route.is_held));
            Ok(())
        })
        .await?;
        drop(older);
        self.kill().await?;
        wait::until(step, PATIENCE, || async {
            if self.until("the step ends", |it| it["pending"].is_null()).await?["state"] != state {
                self.import.json(&format!("{step} --yes")).await?;
            }
            Ok(())
        })
        .await
    }
}

async fn survives(victim: Victim) -> Result<()> {
    let yaml = format!(
        "databases:\n  shop:\n    create: false\n    tables:\n{}      big: {{shard_by: hash(id)}}\n",
        checker::RULES
    );
    let config = ClusterConfig { shards: 2, meta: 1, yaml, ..ClusterConfig::default() };
    let (source, mut cluster) = tokio::try_join!(Source::start("shop"), Cluster::start(config))?;
    let (import, mut old) =
        (ImportCommand(cluster.serve_api(0).await?), source.server.connect().await?);
    let statements = [
        "CREATE DATABASE shop",
        "USE shop",
        "CREATE TABLE big (id INT PRIMARY KEY, v TEXT)",
        "INSERT INTO big WITH RECURSIVE n AS (SELECT 1 i UNION ALL SELECT i + 1 FROM n WHERE i < 100) \
         SELECT a.i * 100 + b.i - 100, REPEAT(a.i, 500) FROM n a, n b",
    ];
    sql::run(&mut old, &statements).await?;
    checker::create_tables(&mut old).await?;
    import
        .json(&format!("start {} --max-mbps 1 --no-wait --yes", source.arguments("shop")))
        .await?;
    let mut scene = Scene { cluster, source, import, victim };
    scene.kill().await?;
    scene.until("the copy runs", |it| it["state"] == "copying").await?;
    let mut checker =
        Checker::start(vec![scene.cluster.options(0), scene.cluster.options(1)], "shop");
    scene.until("rows are copied", |it| it["rows_done"].as_u64() > Some(100)).await?;
    scene.kill().await?;
    scene.until("the verification runs", |it| it["state"] == "verifying").await?;
    scene.kill().await?;
    wait::until("the limit is lifted", PATIENCE, || scene.import.json("throttle 1 --max-mbps 0"))
        .await?;
    let view = scene.until("it is ready", |it| it["state"] == "ready").await?;
    ensure!(view["verification"]["repaired"] == 0, "{view}");
    for (step, state) in [("cutover 1 --old-server unchanged", "cut_over"), ("rollback 1", "ready")]
        .repeat(2)[..3]
        .iter()
    {
        // The other side is in the middle of a schema change.
        checker.wait_for(20).await?;
        sql::run(&mut scene.cluster.connect(0).await?, &["ALTER TABLE shop.big ADD KEY (v(9))"])
            .await?;
        scene.kill().await?;
        checker.wait_for(20).await?;
        wait::until("both sides are equal", PATIENCE, || scene.import.json("verify 1")).await?;
        scene.switch(step, state).await?;
    }
    checker.wait_for(20).await?;
    let outcome = checker.end().await?;
    println!("{victim:?}: {} commits, {} failed", outcome.commits, outcome.failures.len());
    wait::until("both sides are equal", PATIENCE, || scene.import.json("verify 1")).await?;
    scene.import.json("finish 1 --yes").await?;
    let (mut old, mut new) =
        (scene.source.server.connect().await?, scene.cluster.connect(0).await?);
    for side in [&mut old, &mut new] {
        ensure!(
            sql::rows(side, "SHOW INDEX FROM shop.big").await?.len() == 4,
            "a schema change ran twice, or not at all"
        );
    }
    compare(&mut old, &mut new, "shop").await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_survives_its_proxies() -> Result<()> {
    survives(Victim::Proxies).await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_survives_its_source() -> Result<()> {
    survives(Victim::Source).await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_survives_a_shard() -> Result<()> {
    survives(Victim::Shard).await
}
