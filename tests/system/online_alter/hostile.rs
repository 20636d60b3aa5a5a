//! Sends the hostile database through shadow tables, their reverts and index backfills.

use super::{check_no_shadow_is_left, reach, start, steer};
use crate::copies::hostile::{Hostile, connect};
use crate::operations::ends_with;
use anyhow::{Result, ensure};
use shardline_tests::{UpCluster, sql};

#[tokio::test(flavor = "multi_thread")]
async fn the_hostile_database_is_altered_reverted_and_indexed() -> Result<()> {
    let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
    let options = cluster.options();
    let mut hostile = Hostile::create(&options, &[]).await?;
    let (mut client, mut oracle) = (connect(&options).await?, hostile.connect_oracle().await?);
    let (old, new) = ("extra INT DEFAULT 5", "extra VARCHAR(9) DEFAULT '5'");
    let mut jobs = Vec::new();
    for table in hostile.unversioned_tables() {
        for side in [&mut client, &mut oracle] {
            sql::run(side, &[format!("ALTER TABLE {table} ADD {old}")]).await?;
        }
        let alter = format!("ALTER TABLE {table} MODIFY {new} ASYNC UNTIL READY");
        jobs.push((start(&mut client, &alter).await?, table));
    }
    for (verb, phase, column) in [("cutover", "watching", new), ("rollback", "rolled back", old)] {
        hostile.write(&options).await?;
        // The oracle has no revert. Its opposite ALTER would compute all local days again.
        jobs.retain(|(_, table)| verb == "cutover" || !["days", "broadcast"].contains(table));
        for (job, table) in &jobs {
            steer(&mut client, verb, job).await?;
            sql::run(&mut oracle, &[format!("ALTER TABLE {table} MODIFY {column}")]).await?;
        }
        for (job, _) in &jobs {
            reach(&mut client, job, phase).await?;
        }
        hostile.assert_equal(&options).await?;
    }
    hostile.assert_global_indexes_find_all(&options).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revert_restores_dropped_values_of_rows_that_changed_their_shard() -> Result<()> {
    let cluster = UpCluster::start(&["--shards", "3", "--compute", "0"], None).await?;
    let mut client = cluster.connect().await?;
    let rows = Vec::from_iter((1..=300).map(|id| format!("({id}, 1, {id}.1, x'8790')")));
    let setup = [
        "CREATE DATABASE d",
        "CREATE TABLE d.t (id INT PRIMARY KEY, owner INT NOT NULL, f FLOAT, s CHAR(1) CHARSET cp932) SHARD BY HASH (owner)",
        &format!("INSERT INTO d.t VALUES {}", rows.join(",")),
    ];
    sql::run(&mut client, &setup).await?;
    let values = "SELECT id, f * 1e0, HEX(s) FROM d.t WHERE s IS NOT NULL ORDER BY id";
    let before = sql::rows(&mut client, values).await?;
    let job = start(&mut client, "ALTER TABLE d.t DROP f, DROP s ASYNC").await?;
    reach(&mut client, &job, "watching").await?;
    let writes = [
        "UPDATE d.t SET owner = id",
        "INSERT INTO d.t VALUES (0, 0)",
        "UPDATE d.t SET owner = owner + 7",
    ];
    sql::run(&mut client, &writes).await?;
    steer(&mut client, "rollback", &job).await?;
    reach(&mut client, &job, "rolled back").await?;
    ensure!(sql::rows(&mut client, values).await? == before);
    check_no_shadow_is_left(cluster.connect_shard("s1").await?).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shadow_table_in_another_zone_changes_no_day() -> Result<()> {
    let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
    let mut client = cluster.connect().await?;
    sql::run(&mut client, &["CREATE DATABASE d", "USE d"]).await?;
    for (table, zone) in [("same", "+09:00"), ("other", "+00:00")] {
        let setup = [
            "SET time_zone = '+09:00'",
            &format!(
                "CREATE TABLE {table} (id INT PRIMARY KEY, n INT, at TIMESTAMP DEFAULT '2020-01-02 05:00', \
                 kept DATE AS (DATE(at)) STORED) SHARD BY HASH (id)"
            ),
            &format!(
                "CREATE TABLE indexed_{table} (id INT PRIMARY KEY, at TIMESTAMP DEFAULT '2020-01-02 05:00', \
                 day DATE AS (DATE(at)), KEY (day)) SHARD BY HASH (id)"
            ),
            &format!("INSERT INTO {table} (id) VALUES (1)"),
            &format!("INSERT INTO indexed_{table} (id) VALUES (1)"),
            &format!("SET time_zone = '{zone}'"),
        ];
        sql::run(&mut client, &setup).await?;
        let job =
            start(&mut client, &format!("ALTER TABLE indexed_{table} ADD u INT ASYNC")).await?;
        match reach(&mut client, &job, "watching").await {
            Ok(()) => ensure!(table == "same"),
            Err(error) => {
                ensure!(table == "other" && error.to_string().contains("index 'day'"), error)
            }
        }

        let job = start(&mut client, &format!("ALTER TABLE {table} DROP kept ASYNC")).await?;
        reach(&mut client, &job, "watching").await?;
        sql::run(&mut client, &["SET time_zone = '+09:00'", &format!("UPDATE {table} SET n = 1")])
            .await?;
        let find = format!("SELECT id FROM indexed_{table} WHERE day = '2020-01-02'");
        ensure!(sql::value(&mut client, &find).await? == "1");
        if table == "same" {
            steer(&mut client, "rollback", &job).await?;
            reach(&mut client, &job, "rolled back").await?;
            ensure!(sql::value(&mut client, "SELECT kept FROM same").await? == "2020-01-02");
        } else {
            let report = ends_with(&cluster, 1, &["rebalance", "rollback", &job, "--yes"]).await?;
            ensure!(report.contains("column 'kept'"), "{report}");
        }
    }
    let geometry = "ALTER TABLE same ADD place POINT NOT NULL ASYNC";
    ensure!(sql::error_of(&mut client, geometry).await? == 1846);
    Ok(())
}
