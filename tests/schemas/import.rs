//! Imports an application's server online, with checking clients, and goes back and forth.

use crate::{application::Application, client::Target, original::Original, restore};
use anyhow::{Context, Result, ensure};
use mysql_async::Conn;
use shardline_tests::{
    UpCluster,
    import::{
        ImportCommand, Source,
        checker::{self, Checker},
        compare,
    },
    sql, timing, wait,
};
use std::time::{Duration, Instant};

/// Adds 200,000 posts with 9 metadata rows each.
async fn enlarge_wordpress(old: &mut Conn) -> Result<()> {
    let statements = [
        "SET sql_mode = ''",
        "CREATE TEMPORARY TABLE a WITH RECURSIVE n AS (SELECT 0 i UNION ALL SELECT i + 1 FROM n WHERE i < 999) SELECT i FROM n",
        "CREATE TEMPORARY TABLE b SELECT i FROM a WHERE i < 200",
        "INSERT INTO wp_posts (post_title, post_name, post_content, post_excerpt, to_ping, pinged, post_content_filtered) \
         SELECT CONCAT('Post ', a.i), CONCAT('post-', b.i, '-', a.i), REPEAT('Some text. ', 10), '', '', '', '' FROM b, a",
        "INSERT INTO wp_postmeta (post_id, meta_key, meta_value) \
         SELECT ID, CONCAT('key ', i), ID * i FROM wp_posts STRAIGHT_JOIN b WHERE i < 9",
    ];
    sql::run(old, &statements).await
}

async fn check(application: Application, rows_min: u64) -> Result<()> {
    let (database, rules) = (application.database(), application.rules()? + checker::RULES);
    let (source, cluster) =
        tokio::try_join!(Source::start(database), UpCluster::start(&[], Some(&rules)))?;
    let (import, mut old) = (ImportCommand::of(&cluster), source.server.connect().await?);
    if application == Application::WordPress {
        application.install(&Target::of_server(&source.server), source.server.folder()).await?;
    } else {
        let dump = source.server.folder().join("dump.sql");
        std::fs::write(&dump, &Original::of(application).await?.dump)?;
        ensure!(Target::of_server(&source.server).source(&dump, None).await?.is_empty());
    }
    sql::run(&mut old, &[format!("USE {database}")]).await?;
    checker::create_tables(&mut old).await?;
    if application == Application::WordPress {
        enlarge_wordpress(&mut old).await?;
    }
    let began = Instant::now();
    import.json(&format!("start {} --no-wait --yes", source.arguments(database))).await?;
    wait::until("the schema exists", Duration::from_secs(600), || async {
        ensure!(import.json("status 1").await?["state"] != "preparing");
        Ok(())
    })
    .await?;
    let mut checker = Checker::start(vec![cluster.options(); 2], database);
    let view = import.json("watch 1").await?;
    ensure!(
        view["verification"]["repaired"] == 0 && view["left_out"] == serde_json::json!([]),
        "{view}"
    );
    let (took, mut pauses) = (began.elapsed(), Vec::new());
    for step in
        ["cutover 1 --old-server unchanged", "rollback 1", "cutover 1 --old-server unchanged"]
    {
        checker.wait_for(50).await?;
        pauses.push(
            import.json(&format!("{step} --yes")).await?["pause_ms"]
                .as_u64()
                .context("no pause")?,
        );
    }
    checker.wait_for(50).await?;
    let outcome = checker.end().await?;
    import.json("finish 1 --yes").await?;
    let rows = compare(&mut old, &mut cluster.connect().await?, database).await?;
    println!("{database}: {rows} rows ready after {took:?}, pauses {pauses:?} ms, {outcome:?}");
    ensure!(rows >= rows_min && outcome.failures.is_empty(), "{rows} rows, {outcome:?}");
    ensure!(
        pauses.iter().all(|ms| Duration::from_millis(*ms) <= timing::limit_ms(1_000)),
        "{pauses:?}"
    );
    ensure!(restore::check_placement(&cluster, &rules, database).await? > 0);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn wordpress_with_two_million_rows() -> Result<()> {
    check(Application::WordPress, 2_000_000).await
}

#[tokio::test(flavor = "multi_thread")]
async fn roundcube_with_its_cascades() -> Result<()> {
    check(Application::Roundcube, 100).await
}
