//! Tests that a backup keeps cross-shard foreign keys, triggers, events and tables without a key.

use super::{back_up, restore};
use crate::operations::ends_with;
use anyhow::{Result, ensure};
use shardline_tests::{UpCluster, sql};

#[tokio::test(flavor = "multi_thread")]
async fn constraints_triggers_and_events_are_restored() -> Result<()> {
    let source = UpCluster::start(&["--shards", "2"], None).await?;
    let mut client = source.connect().await?;
    let make = [
        "CREATE DATABASE d",
        "USE d",
        "CREATE TABLE parent (id VARCHAR(9) PRIMARY KEY, k INT) SHARD BY HASH (k)",
        "CREATE TABLE child (id INT PRIMARY KEY, p VARCHAR(9), FOREIGN KEY (p) REFERENCES parent (id)) SHARD BY HASH (id)",
        "CREATE TABLE audit (id INT) SHARD BY HASH (id)",
        "CREATE TRIGGER added AFTER INSERT ON child FOR EACH ROW INSERT INTO audit VALUES (NEW.id)",
        "INSERT INTO parent VALUES ('a', NULL), ('b', 2)",
        "INSERT INTO child VALUES (1, 'a'), (2, 'b'), (3, 'b')",
        "SET time_zone = '-03:00', sql_mode = 'ANSI_QUOTES'",
        "CREATE EVENT cleanup ON SCHEDULE EVERY 1 DAY STARTS '2036-01-01' DO BEGIN DELETE FROM \"audit\"; END",
    ];
    sql::run(&mut client, &make).await?;
    let id = back_up(&source).await?;
    let target = UpCluster::start(&["--shards", "3"], None).await?;
    restore(&source, &id, &target).await?;

    let mut restored = target.connect().await?;
    let event = "SHOW CREATE EVENT d.cleanup";
    let (was, is) = (sql::rows(&mut client, event).await?, sql::rows(&mut restored, event).await?);
    ensure!(was[0][..4] == is[0][..4], "{was:?} became {is:?}");
    ensure!(sql::error_of(&mut restored, "DELETE FROM d.parent").await? == 1451);
    ensure!(sql::error_of(&mut restored, "INSERT INTO d.parent VALUES ('a', 7)").await? == 1062);
    sql::run(&mut restored, &["INSERT INTO d.child VALUES (4, 'a')"]).await?;
    let audited = sql::rows(&mut restored, "SELECT * FROM d.audit ORDER BY id").await?.concat();
    ensure!(audited == ["1", "2", "3", "4"], "{audited:?}");

    // One table, beside the others.
    let child = ["restore", "start", &id, "--table", "d.child"];
    ensure!(ends_with(&source, 5, &child).await?.contains("--as"));
    ends_with(&source, 0, &[&child[..], &["--as", "earlier"]].concat()).await?;
    sql::run(&mut client, &["DROP TABLE child", "INSERT INTO earlier VALUES (9, 'none')"]).await?;
    ends_with(&source, 0, &child).await?;
    ensure!(sql::error_of(&mut client, "INSERT INTO child VALUES (9, 'none')").await? == 1452);
    sql::run(&mut client, &["INSERT INTO child VALUES (5, 'a')"]).await?;
    let counts =
        ["earlier", "child", "audit"].map(|table| format!("(SELECT COUNT(*) FROM {table})"));
    let counts = sql::rows(&mut client, &format!("SELECT {}", counts.join(", "))).await?.concat();
    ensure!(counts == ["4", "4", "4"], "{counts:?}");
    Ok(())
}

mod slow {
    use super::*;
    use anyhow::bail;
    use shardline_tests::{timing::HANG, wait};

    #[tokio::test(flavor = "multi_thread")]
    async fn a_key_of_an_unfinished_alter_is_left_out() -> Result<()> {
        let stalled = [("SHARDLINE_FAULTS", "backfill.chunk=pause:3600000")];
        let cluster = UpCluster::start_with(&["--shards", "2"], None, &stalled).await?;
        let mut client = cluster.connect().await?;
        let make = [
            "CREATE DATABASE d",
            "USE d",
            "CREATE TABLE t (id INT PRIMARY KEY, n INT, KEY kept (n)) SHARD BY HASH (id)",
            "INSERT INTO t VALUES (1, 1), (2, 2), (3, 3), (4, 4)",
        ];
        sql::run(&mut client, &make).await?;
        let meanwhile = async {
            for shard in ["s1", "s2"] {
                wait::until("the shard has its part of the key", HANG, async || {
                    let key = "SHOW INDEX FROM d.t WHERE key_name = 'added'";
                    sql::value(&mut cluster.connect_shard(shard).await?, key).await
                })
                .await?;
            }
            back_up(&cluster).await
        };
        let id = tokio::select! {
            id = meanwhile => id?,
            ended = sql::run(&mut client, &["CREATE UNIQUE INDEX added ON t (n)"]) => bail!("{ended:?}"),
        };

        ends_with(&cluster, 0, &["restore", "start", &id, "--table", "d.t", "--as", "u"]).await?;
        let create = sql::rows(&mut cluster.connect().await?, "SHOW CREATE TABLE d.u")
            .await?
            .concat()
            .concat();
        ensure!(create.contains("`kept`") && !create.contains("`added`"), "{create}");
        Ok(())
    }
}
