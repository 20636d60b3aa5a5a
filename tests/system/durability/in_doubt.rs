//! No schema change keeps a transaction from being compensated.

use anyhow::{Context, Result, ensure};
use shardline_tests::{
    Cluster, ClusterConfig,
    released::{ALLOW_DECISIONS, BLOCK_DECISIONS},
    sql,
    timing::HANG,
    wait,
};

const ROWS: &str = "SELECT mail, id FROM d.t ORDER BY id";

async fn start(faults: &str, rows: u32) -> Result<Cluster> {
    let config = ClusterConfig { shards: 2, meta: 1, proxies: 1, ..ClusterConfig::default() };
    let mut cluster = Cluster::start(config).await?;
    cluster.proxies[0].process.terminate(HANG).await?;
    cluster.proxies[0].restart_in(vec![("SHARDLINE_FAULTS".into(), faults.into())]).await?;
    cluster.wait_proxy(0).await?;
    let rows = Vec::from_iter((1..=rows).map(|id| format!("({id}, 'm{id}')")));
    let setup = [
        "CREATE DATABASE d",
        "CREATE TABLE d.other (id INT PRIMARY KEY)",
        "CREATE TABLE d.t (id INT PRIMARY KEY, mail VARCHAR(9)) SHARD BY RANGE (id) \
         (VALUES LESS THAN (2) ON s1, VALUES LESS THAN (MAXVALUE) ON s2)",
        &format!("INSERT INTO d.t VALUES {}", rows.join(",")),
    ];
    sql::run(&mut cluster.connect(0).await?, &setup).await?;
    Ok(cluster)
}

/// Leaves a branch on the second shard that can only be compensated.
async fn leave_in_doubt(cluster: &Cluster) -> Result<()> {
    sql::run(&mut cluster.shards[0].connect().await?, &[BLOCK_DECISIONS]).await?;
    let mut client = cluster.connect(0).await?;
    let writes = [
        "SET time_zone = '+08:00'",
        "BEGIN",
        "INSERT INTO d.t (id) VALUES (0)",
        "UPDATE d.t SET mail = 'aborted' WHERE id = 2",
        "DELETE FROM d.t WHERE id = 3",
    ];
    sql::run(&mut client, &writes).await?;
    ensure!(sql::error_of(&mut client, "COMMIT").await? == 1213);
    Ok(())
}

async fn index_entries(cluster: &Cluster) -> Result<Vec<Vec<String>>> {
    let catalog = cluster.catalog().await?;
    let index =
        catalog.global_indexes.values().find(|it| !it.filling).context("no complete index")?;
    let table = &catalog.table_by_id(index.table).context("no index table")?.name;
    sql::rows(&mut cluster.connect(0).await?, &format!("SELECT k1, p1 FROM d.{table} ORDER BY p1"))
        .await
}

#[tokio::test(flavor = "multi_thread")]
async fn ddl_waits_for_a_compensation() -> Result<()> {
    let cluster = start("", 3).await?;
    let mut client = cluster.connect(0).await?;
    let before = sql::rows(&mut client, ROWS).await?;
    leave_in_doubt(&cluster).await?;
    sql::run(&mut client, &["ALTER TABLE d.other ADD n INT", "SET lock_wait_timeout = 1"]).await?;
    for ddl in [
        "ALTER TABLE d.t ADD n INT",
        "RENAME TABLE d.t TO d.u",
        "TRUNCATE d.t",
        "DROP TABLE d.t",
        "DROP DATABASE d",
    ] {
        ensure!(sql::error_of(&mut client, ddl).await? == 1205, "{ddl}");
    }
    sql::run(&mut cluster.shards[0].connect().await?, &[ALLOW_DECISIONS]).await?;
    sql::run(&mut client, &["SET lock_wait_timeout = 50", "ALTER TABLE d.t ADD n INT"]).await?;
    ensure!(sql::rows(&mut client, ROWS).await? == before);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backfill_indexes_no_aborted_change() -> Result<()> {
    let cluster = start("backfill.chunk/2=pause:1500", 3).await?;
    let mut client = cluster.connect(0).await?;
    let before = sql::rows(&mut client, ROWS).await?;
    let create = tokio::spawn(async move {
        sql::run(&mut client, &["CREATE UNIQUE INDEX mail ON d.t (mail)"]).await
    });
    let attempts = || cluster.proxies[0].process.log_text().matches("backfill.chunk").count();
    let attempt = async |number| {
        wait::until("the backfill tries its chunk", HANG, async || {
            let is_filled = cluster.catalog().await?.global_indexes.values().any(|it| !it.filling);
            ensure!(attempts() >= number || is_filled);
            Ok(())
        })
        .await
    };
    attempt(1).await?;
    leave_in_doubt(&cluster).await?;
    attempt(2).await?;
    sql::run(&mut cluster.shards[0].connect().await?, &[ALLOW_DECISIONS]).await?;
    create.await??;
    ensure!(sql::rows(&mut cluster.connect(0).await?, ROWS).await? == before);
    ensure!(index_entries(&cluster).await? == before);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_compensation_computes_columns_in_the_zone_of_the_session() -> Result<()> {
    let cluster = start("", 3).await?;
    let mut client = cluster.connect(0).await?;
    let setup = [
        "SET time_zone = '+08:00'",
        "ALTER TABLE d.t ADD at TIMESTAMP NULL, ADD day DATE AS (DATE(at)) STORED",
        "UPDATE d.t SET at = '2020-01-01 02:00'",
    ];
    sql::run(&mut client, &setup).await?;
    leave_in_doubt(&cluster).await?;
    sql::run(&mut cluster.shards[0].connect().await?, &[ALLOW_DECISIONS]).await?;
    wait::until("the branch is compensated", HANG, async || {
        let days =
            sql::rows(&mut cluster.shards[1].connect().await?, "SELECT day FROM d.t").await?;
        ensure!(days.concat() == ["2020-01-01"; 2], "{days:?}");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_killed_alter_reports_its_outcome() -> Result<()> {
    let cluster = start("schema.shard_done=pause:1500@4,backfill.chunk=pause:1500@1", 3).await?;
    let mut client = cluster.connect(0).await?;
    let kill = format!("KILL QUERY {}", client.id());
    let kill = wait::until("the first shard has the column", HANG, async || {
        sql::rows(&mut cluster.shards[0].connect().await?, "SELECT n FROM d.t").await?;
        sql::run(&mut cluster.connect(0).await?, &[&kill]).await
    });
    tokio::try_join!(sql::run(&mut client, &["ALTER TABLE d.t ADD n INT"]), kill)?;
    ensure!(sql::rows(&mut client, "SELECT n FROM d.t").await?.len() == 3);

    // No rollback could restore the cut values, so the backfill goes on.
    sql::run(&mut client, &["UPDATE d.t SET n = id", "SET sql_mode = ''"]).await?;
    let kill = format!("KILL QUERY {}", client.id());
    let kill = wait::until("the backfill has begun", HANG, async || {
        ensure!(cluster.proxies[0].process.log_text().contains("backfill.chunk"));
        sql::run(&mut cluster.connect(0).await?, &[&kill]).await
    });
    tokio::try_join!(
        sql::run(&mut client, &["ALTER TABLE d.t ADD UNIQUE (n), MODIFY mail CHAR(1)"]),
        kill
    )?;
    ensure!(sql::value(&mut client, "SELECT mail FROM d.t WHERE n = 2").await? == "m");
    Ok(())
}

mod slow {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_backfill_resumes_at_its_checkpoint() -> Result<()> {
        let mut cluster = start("backfill.chunk=pause:1100,backfill.chunk=crash@4", 3_000).await?;
        let mut client = cluster.connect(0).await?;
        let before = sql::rows(&mut client, ROWS).await?;
        ensure!(sql::run(&mut client, &["CREATE UNIQUE INDEX mail ON d.t (mail)"]).await.is_err());
        let deleted = async |cluster: &Cluster| {
            let status = sql::rows(
                &mut cluster.shards[0].connect().await?,
                "SHOW GLOBAL STATUS LIKE 'Handler_delete'",
            )
            .await?;
            anyhow::Ok(status[0][1].parse::<u32>()?)
        };
        let deleted_before = deleted(&cluster).await?;
        cluster.proxies[0].restart().await?;
        let entries =
            wait::until("the index is complete", HANG, || index_entries(&cluster)).await?;
        ensure!(entries == before);
        // Neither emptying the index nor repeating a chunk would stay below this.
        ensure!(deleted(&cluster).await? - deleted_before < 70);
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_operator_resolves_a_branch_whose_outcome_is_forgotten() -> Result<()> {
    let cluster = start("", 3).await?;
    leave_in_doubt(&cluster).await?;
    // What an outdated disk finds on the anchor after the sweep.
    let incarnation = "SELECT CONV(HEX(LEFT(MAX(xid), 8)), 16, 10) FROM _shardline.branch";
    let incarnation = sql::value(&mut cluster.shards[1].connect().await?, incarnation).await?;
    let sweep =
        format!("REPLACE _shardline.forgotten (incarnation, below) VALUES ({incarnation}, ~0)");
    sql::run(&mut cluster.shards[0].connect().await?, &[&sweep, ALLOW_DECISIONS]).await?;

    let rows = wait::until("the branch is resolved", HANG, async || {
        let mut operator = cluster.connect(0).await?;
        for row in sql::rows(&mut operator, "SHOW TRANSACTIONS").await? {
            ensure!(row.concat().contains("no longer recorded"), "{row:?}");
            sql::run(&mut operator, &[format!("CALL shardline.txn_resolve('{}', 'keep')", row[0])])
                .await?;
        }
        sql::rows(&mut operator, ROWS).await
    });
    ensure!(rows.await? == [["m1", "1"], ["aborted", "2"]]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_retry_ends_the_connection_of_an_earlier_attempt() -> Result<()> {
    let cluster = start("", 3).await?;
    for ddl in ["ALTER TABLE d.t ADD n INT", "TRUNCATE d.t"] {
        let (mut client, mut reader) = (cluster.connect(0).await?, cluster.connect(0).await?);
        sql::run(&mut reader, &["BEGIN", "SELECT * FROM d.t"]).await?;
        let change = tokio::spawn(async move { sql::run(&mut client, &[ddl]).await });
        let id = wait::until("the change waits", HANG, async || {
            cluster.catalog().await?.schema_changes.keys().next().copied().context("no change")
        })
        .await?;
        // To the server, this is a connection whose statement is still on its way.
        let mut earlier = cluster.shards[1].connect().await?;
        let lock = format!("SELECT GET_LOCK('_shardline.schema_change.{}', 0)", id.0);
        ensure!(sql::value(&mut earlier, &lock).await? == "1");
        sql::run(&mut reader, &["COMMIT"]).await?;
        change.await??;
        ensure!(sql::run(&mut earlier, &["DO 0"]).await.is_err(), "{ddl}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_takeover_exchanges_the_names_of_equal_tables_once() -> Result<()> {
    let mut cluster = start("schema.shard_done=pause:3600000@5", 3).await?;
    let mut client = cluster.connect(0).await?;
    let before = sql::rows(&mut client, "SELECT * FROM d.t ORDER BY id").await?;
    sql::run(&mut client, &["CREATE TABLE d.n LIKE d.t"]).await?;
    let exchange = ["RENAME TABLE d.t TO d.x, d.n TO d.t, d.x TO d.n"];
    let renamed = tokio::spawn(async move { sql::run(&mut client, &exchange).await });
    wait::until("the first shard has run it", HANG, async || {
        sql::value(&mut cluster.shards[0].connect().await?, "SELECT id FROM d.n").await
    })
    .await?;
    cluster.proxies[0].process.kill().await?;
    ensure!(renamed.await?.is_err());
    cluster.proxies[0].restart().await?;
    wait::until("the change has ended", HANG, async || {
        ensure!(cluster.catalog().await?.schema_changes.is_empty());
        let markers = "SHOW TABLES FROM _shardline LIKE 'renam%'";
        ensure!(sql::rows(&mut cluster.shards[0].connect().await?, markers).await?.is_empty());
        Ok(())
    })
    .await?;
    cluster.wait_proxy(0).await?;
    ensure!(
        sql::rows(&mut cluster.connect(0).await?, "SELECT * FROM d.n ORDER BY id").await? == before
    );
    Ok(())
}
