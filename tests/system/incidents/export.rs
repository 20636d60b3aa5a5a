//! Rebuilding a cluster from its export.

use super::{log_in, run, shop};
use crate::operations::ends_with;
use anyhow::{Result, ensure};
use shardline_tests::{UpCluster, sql};

#[tokio::test(flavor = "multi_thread")]
async fn an_export_applied_to_an_empty_cluster_gives_an_equal_export() -> Result<()> {
    let (cluster, mut root, _app) = shop().await?;
    sql::run(&mut root, &[
        "CREATE TABLE lines_ (id INT PRIMARY KEY) SHARD BY HASH (id) COLOCATE (orders)",
        "CREATE TABLE rates (id INT PRIMARY KEY) BROADCAST",
        "CREATE TABLE notes (id INT PRIMARY KEY) SINGLE ON s2",
        "CREATE TABLE branches (region VARCHAR(9) COLLATE utf8mb4_bin PRIMARY KEY) SHARD BY LIST (region) (VALUES IN ('north') ON s1, DEFAULT ON s2)",
        "CREATE USER clerk@'10.%' IDENTIFIED BY 'p' WITH MAX_ROWS 9 PASSWORD EXPIRE INTERVAL 90 DAY",
        "GRANT SELECT (id) ON shop.orders TO clerk@'10.%'",
    ]).await?;
    for change in [
        "shard add-replica s2 --local",
        "rule set guard --action limit_rate --limit 500 --account clerk",
        "policy set sql_audit logins=true",
        "alarm rule set lock_wait --limit 5",
        "alarm receiver set ops --url http://127.0.0.1:9/hook",
    ] {
        run(&cluster, change).await?;
    }
    let shown = run(&cluster, "table show shop.branches").await?;
    ensure!(shown.contains("VALUES IN ('north')"), "{shown}");
    let plain = run(&cluster, "export").await?;
    ensure!(!plain.contains("/hook") && !plain.contains("password_hash"), "{plain}");
    let export = run(&cluster, "export --secrets").await?;
    for part in
        ["hash(id)", "north", "single: s2", "replicas_of", "guard", "lock_wait", "/hook", "10.%"]
    {
        ensure!(export.contains(part), "no {part} in {export}");
    }

    let empty = UpCluster::start(&["--shards", "1"], None).await?;
    let file = empty.dir().join("export.yaml");
    let path = file.to_string_lossy();
    std::fs::write(&file, export.replace("single: s2", "single: s9"))?;
    let refused = ends_with(&empty, 3, &["plan", "-f", &path]).await?;
    ensure!(refused.contains("unknown shard s9"), "{refused}");
    std::fs::write(&file, &export)?;
    run(&empty, &format!("apply -f {path} --yes")).await?;
    let again = run(&empty, "export --secrets").await?;
    ensure!(again == export, "{export}\nbecame\n{again}");
    log_in(&empty, "app", "p").await.map(drop)
}
