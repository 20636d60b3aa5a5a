//! Point-in-time recovery keeps the bodies of triggers, from the dump and from the binary log.

use super::restarted_history::wait_until_archived;
use anyhow::{Result, ensure};
use shardline_tests::{UpCluster, folder::Folder, sql, up};

#[tokio::test(flavor = "multi_thread")]
async fn recovered_triggers_fire_and_keep_their_text() -> Result<()> {
    let (cluster, folder) = (UpCluster::start(&["--shards", "1"], None).await?, Folder::new()?);
    let mut client = cluster.connect().await?;
    let setup = [
        "CREATE DATABASE d",
        "CREATE TABLE d.t (id INT PRIMARY KEY, n INT)",
        "CREATE TRIGGER d.dumped BEFORE INSERT ON d.t FOR EACH ROW SET NEW.n = NEW.n + 1",
    ];
    sql::run(&mut client, &setup).await?;
    let archive = folder.path().join("archive");
    let (path, dir) = (archive.display().to_string(), cluster.dir().display().to_string());
    let set = ["backup", "archive", "set", "--to", &path, "--dir", &dir];
    ensure!(up::run_shardline(set).await?.status.success());
    wait_until_archived(&archive).await?;
    let logged = "CREATE TRIGGER d.logged BEFORE INSERT ON d.t FOR EACH ROW SET NEW.n = NEW.n * 10";
    sql::run(&mut client, &[logged, "CREATE DATABASE gone"]).await?;
    // A statement is logged with a default database that no longer exists.
    let mut homeless = cluster.connect_shard("s1").await?;
    sql::run(&mut homeless, &["USE d", "CREATE VIEW v AS SELECT 1", "USE gone"]).await?;
    sql::run(&mut client, &["DROP DATABASE gone"]).await?;
    sql::run(&mut homeless, &["DROP TABLE IF EXISTS t", "DROP VIEW d.v"]).await?;
    wait_until_archived(&archive).await?;
    // The archive ends with a transaction that has only a savepoint.
    let mut shard = cluster.connect_shard("s1").await?;
    sql::run(&mut shard, &["BEGIN"]).await?;
    ensure!(sql::error_of(&mut shard, "INSERT INTO d.t VALUES (9, 9), (9, 9)").await? == 1062);
    sql::run(&mut shard, &["SAVEPOINT s", "COMMIT"]).await?;
    wait_until_archived(&archive).await?;

    let recovered = UpCluster::start(&["--archive", &path], None).await?;
    let mut restored = recovered.connect().await?;
    sql::run(&mut restored, &["INSERT INTO d.t VALUES (1, 1)"]).await?;
    ensure!(sql::value(&mut restored, "SELECT n FROM d.t").await? == "20");
    let mut server = recovered.connect_shard("s1").await?;
    ensure!(sql::rows(&mut server, "SHOW DATABASES LIKE 'gone'").await?.is_empty());
    let query = "SELECT action_statement FROM information_schema.triggers \
                 WHERE trigger_schema = 'd' ORDER BY action_order";
    let bodies = sql::rows(&mut recovered.connect_shard("s1").await?, query).await?;
    ensure!(
        bodies == sql::rows(&mut cluster.connect_shard("s1").await?, query).await?,
        "{bodies:?}"
    );
    Ok(())
}
