//! A move deletes its source rows only when the copy is exact.

use crate::{copies::hostile::Hostile, operations::ends_with};
use anyhow::{Result, ensure};
use shardline_tests::{UpCluster, sql, timing::HANG, wait};

/// Waits until the newest job is in `phase`, and returns its id and its row of SHOW JOBS.
pub(crate) async fn newest_job(cluster: &UpCluster, phase: &str) -> Result<(String, String)> {
    let row = wait::until(phase, HANG, async || {
        let query = "SELECT * FROM shardline.jobs WHERE kind <> 'schema' ORDER BY id DESC LIMIT 1";
        let row = sql::rows(&mut cluster.connect().await?, query).await?.concat();
        ensure!([phase, "failed"].contains(&&*row[3]), "{row:?}");
        Ok(row)
    })
    .await?;
    ensure!(row[3] == phase, "{row:?}");
    Ok((row[0].clone(), row.join(" ")))
}

pub(crate) async fn steer(cluster: &UpCluster, verb: &str, job: &str) -> Result<()> {
    let call = format!("CALL shardline.rebalance_{verb}({job})");
    sql::rows(&mut cluster.connect().await?, &call).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_hostile_database_moves_and_returns() -> Result<()> {
    let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
    let options = cluster.options();
    let mut hostile = Hostile::create(&options, &[]).await?;
    ends_with(&cluster, 0, &["shard", "add", "s3", "--local"]).await?;
    let start =
        ends_with(&cluster, 0, &["rebalance", "start", "--all", "--until", "ready", "--yes"]);
    tokio::try_join!(start, hostile.write(&options))?;
    let (job, _) = newest_job(&cluster, "ready").await?;
    for (verb, phase) in [("cutover", "watching"), ("rollback", "rolled back")] {
        hostile.write(&options).await?;
        steer(&cluster, verb, &job).await?;
        newest_job(&cluster, phase).await?;
        hostile.assert_equal(&options).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_changed_copy_stops_the_cutover_and_the_rollback() -> Result<()> {
    let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
    let mut client = cluster.connect().await?;
    let setup = [
        "CREATE DATABASE d",
        "CREATE TABLE d.t (id INT PRIMARY KEY, at TIMESTAMP NULL, day DATE AS (DATE(at)) STORED) SHARD BY HASH (id)",
        "SET time_zone = '+08:00'",
        &format!(
            "INSERT INTO d.t (id) VALUES {}",
            Vec::from_iter((0..20).map(|id| format!("({id})"))).join(",")
        ),
        "UPDATE d.t SET at = '2020-01-01 02:00'",
    ];
    sql::run(&mut client, &setup).await?;
    let start = "rebalance start --table d.t --slots 0-16383 --to s2 --until ready --yes";
    ends_with(&cluster, 0, &start.split(' ').collect::<Vec<_>>()).await?;
    let (job, _) = newest_job(&cluster, "ready").await?;
    sql::run(&mut client, &["CREATE TABLE d.other (t INT)", "ALTER TABLE d.other ADD KEY (t)"])
        .await?;
    // A nontransactional write makes the server log the rows that it rolls back.
    if !shardline_tests::server::is_mysql() {
        let partial = [
            "CREATE TABLE d.plain (id INT) ENGINE=MyISAM",
            "BEGIN",
            "INSERT INTO d.other VALUES (1)",
            "SAVEPOINT Here",
            "DELETE FROM d.t",
            "INSERT INTO d.plain VALUES (1)",
            "ROLLBACK TO here",
            "COMMIT",
        ];
        sql::run(&mut cluster.connect_shard("s1").await?, &partial).await?;
    }

    for (copy, verb, phase) in [("s2", "cutover", "watching"), ("s1", "rollback", "rolled back")] {
        let mut shard = cluster.connect_shard(copy).await?;
        let compute_in = |zone| {
            [
                format!("SET sql_log_bin = 0, time_zone = '{zone}'"),
                "UPDATE d.t SET at = at + INTERVAL 1 SECOND".to_owned(),
                "UPDATE d.t SET at = at - INTERVAL 1 SECOND".to_owned(),
            ]
        };
        let trigger = "CREATE TRIGGER d.own BEFORE INSERT ON d.t FOR EACH ROW SET NEW.at = NULL";
        sql::run(&mut shard, &["SET sql_log_bin = 0", trigger]).await?;
        steer(&cluster, verb, &job).await?;
        let (_, outcome) = newest_job(&cluster, "failed").await?;
        ensure!(outcome.contains("has its own trigger"), "{outcome}");
        sql::run(&mut shard, &["DROP TRIGGER d.own"]).await?;

        sql::run(&mut shard, &compute_in("+00:00")).await?;
        steer(&cluster, "resume", &job).await?;
        let (_, outcome) = newest_job(&cluster, "failed").await?;
        ensure!(outcome.contains("has different values"), "{outcome}");
        sql::run(&mut shard, &compute_in("+08:00")).await?;
        steer(&cluster, "resume", &job).await?;
        newest_job(&cluster, phase).await?;
        let days = "SELECT COUNT(*) FROM d.t WHERE day = '2020-01-01'";
        ensure!(sql::value(&mut client, days).await? == "20");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_resharded_table_reuses_no_deleted_id() -> Result<()> {
    let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
    let mut client = cluster.connect().await?;
    let create = "CREATE TABLE d.t (id INT AUTO_INCREMENT PRIMARY KEY) SINGLE ON s1";
    sql::run(&mut client, &["CREATE DATABASE d", create]).await?;
    let split =
        "SHARD BY RANGE (id) (VALUES LESS THAN (1) ON s1, VALUES LESS THAN (MAXVALUE) ON s2)";
    for (id, sharding) in [(10_000, "SINGLE ON s2"), (20_000, split), (30_000, "SINGLE ON s1")] {
        let steps = [
            &format!("INSERT INTO d.t VALUES ({id})"),
            &format!("DELETE FROM d.t WHERE id = {id}"),
            &format!("ALTER TABLE d.t {sharding}"),
            "INSERT INTO d.t VALUES (NULL)",
        ];
        sql::run(&mut client, &steps).await?;
        ensure!(client.last_insert_id() > Some(id), "{sharding}: {:?}", client.last_insert_id());
    }
    // Only the cluster's sequence remembers the id when the table comes to s2.
    for (id, sharding) in [(40_000, "BROADCAST"), (50_000, split)] {
        let steps = [
            "ALTER TABLE d.t SINGLE ON s1",
            &format!("INSERT INTO d.t VALUES ({id})"),
            &format!("DELETE FROM d.t WHERE id = {id}"),
            &format!("ALTER TABLE d.t {}", sharding.replace("s1", "s2")),
            "ALTER TABLE d.t SINGLE ON s2",
            "INSERT INTO d.t VALUES (NULL)",
        ];
        sql::run(&mut client, &steps).await?;
        ensure!(client.last_insert_id() > Some(id), "{sharding}: {:?}", client.last_insert_id());
    }
    Ok(())
}

mod slow {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_changed_definition_on_the_receiver_stops_the_cutover() -> Result<()> {
        let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
        let (at, number) =
            ("at DATETIME DEFAULT CURRENT_TIMESTAMP", "n INT DEFAULT (FLOOR(id / 2))");
        let partitions = "PARTITION BY RANGE (id) (PARTITION p VALUES LESS THAN (10))";
        let create = format!(
            "CREATE TABLE d.t (id INT PRIMARY KEY, {at}, {number}, KEY k (n)) COLLATE utf8mb4_bin {partitions} SHARD BY HASH (id)"
        );
        let setup =
            ["CREATE DATABASE d", &create, "INSERT INTO d.t (id) VALUES (1), (2), (3), (4)"];
        sql::run(&mut cluster.connect().await?, &setup).await?;
        let start = "rebalance start --table d.t --slots 0-16383 --to s2 --until ready --yes";
        ends_with(&cluster, 0, &start.split(' ').collect::<Vec<_>>()).await?;
        let (job, _) = newest_job(&cluster, "ready").await?;

        let mut receiver = cluster.connect_shard("s2").await?;
        let mut verb = "cutover";
        for (change, undo, named) in [
            ("MODIFY at DATETIME", &*format!("MODIFY {at}"), "column 'at'"),
            ("MODIFY n INT DEFAULT (CEILING(id / 2))", &format!("MODIFY {number}"), "column 'n'"),
            (
                "ENGINE=MyISAM REMOVE PARTITIONING",
                &format!("ENGINE=InnoDB {partitions}"),
                "the storage engine",
            ),
            ("REMOVE PARTITIONING", partitions, "the partitioning"),
            (&partitions.replace("10", "20"), partitions, "VALUES LESS THAN"),
            ("COLLATE latin1_bin", "COLLATE utf8mb4_bin", "latin1_bin"),
            ("DROP KEY k", "ADD KEY k (n)", "index 'k'"),
        ] {
            sql::run(&mut receiver, &["SET sql_log_bin = 0", &format!("ALTER TABLE d.t {change}")])
                .await?;
            steer(&cluster, verb, &job).await?;
            let (_, outcome) = newest_job(&cluster, "failed").await?;
            ensure!(
                outcome.contains(named) && outcome.contains("is defined differently"),
                "{change}: {outcome}"
            );
            sql::run(&mut receiver, &[format!("ALTER TABLE d.t {undo}")]).await?;
            verb = "resume";
        }
        steer(&cluster, verb, &job).await?;
        newest_job(&cluster, "watching").await.map(drop)
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn the_data_check_finds_a_shard_with_another_column_order() -> Result<()> {
        let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
        let create =
            "CREATE TABLE d.t (id INT PRIMARY KEY, debit INT, credit INT) SHARD BY HASH (id)";
        sql::run(&mut cluster.connect().await?, &["CREATE DATABASE d", create]).await?;
        ends_with(&cluster, 0, &["inspect", "data", "check"]).await?;

        let reorder = "ALTER TABLE d.t MODIFY debit INT AFTER credit";
        sql::run(&mut cluster.connect_shard("s2").await?, &[reorder]).await?;
        let report = ends_with(&cluster, 2, &["inspect", "data", "check"]).await?;
        ensure!(report.contains("its definition differs"), "{report}");
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn auto_increment_continues_after_a_repaired_row() -> Result<()> {
        let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
        let mut client = cluster.connect().await?;
        let create = "CREATE TABLE d.t (id INT AUTO_INCREMENT PRIMARY KEY) BROADCAST";
        sql::run(&mut client, &["CREATE DATABASE d", create, "INSERT INTO d.t VALUES ()"]).await?;
        let added = "INSERT INTO d.t VALUES (2), (900000)";
        sql::run(&mut cluster.connect_shard("s2").await?, &[added]).await?;
        ends_with(&cluster, 0, &["inspect", "data", "repair", "--from", "s2"]).await?;
        sql::run(&mut client, &["INSERT INTO d.t VALUES ()"]).await?;
        assert_eq!(sql::value(&mut client, "SELECT LAST_INSERT_ID()").await?, "900001");
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn the_data_check_finds_a_replica_with_another_view() -> Result<()> {
        let flags = ["--shards", "1", "--replicas", "1", "--compute", "0"];
        let cluster = UpCluster::start(&flags, None).await?;
        let setup = ["CREATE DATABASE d", "CREATE VIEW d.v AS SELECT 1 AS n"];
        sql::run(&mut cluster.connect().await?, &setup).await?;
        ends_with(&cluster, 0, &["inspect", "data", "check"]).await?;

        let damage = [
            "SET sql_log_bin = 0 /*!80000 , GLOBAL super_read_only = 0 */",
            "ALTER VIEW d.v AS SELECT 2 AS n",
        ];
        sql::run(&mut cluster.connect_shard("s1-r1").await?, &damage).await?;
        let report = ends_with(&cluster, 2, &["inspect", "data", "check"]).await?;
        ensure!(report.contains("view v differs"), "{report}");
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn concurrent_reshards_each_get_their_global_index() -> Result<()> {
        let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
        sql::run(&mut cluster.connect().await?, &["CREATE DATABASE d"]).await?;
        let mut reshards = tokio::task::JoinSet::new();
        let mut clients = Vec::new();
        for name in ["a", "b", "c"] {
            let mut client = cluster.connect().await?;
            let create =
                format!("CREATE TABLE d.{name} (id INT PRIMARY KEY, k INT) SHARD BY HASH (id)");
            sql::run(&mut client, &[create]).await?;
            clients.push((name, client));
        }
        for (name, mut client) in clients {
            let reshard = [format!("ALTER TABLE d.{name} SHARD BY HASH (k)")];
            reshards.spawn(async move { sql::run(&mut client, &reshard).await });
        }
        reshards.join_all().await.into_iter().collect()
    }
}
