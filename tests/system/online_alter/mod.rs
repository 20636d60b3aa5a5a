//! Tests ALTER TABLE through a shadow table: no write is lost, whatever fails meanwhile.

mod context;
mod conversions;
mod hostile;
mod in_place;
mod keys;
mod load;
mod lock_wait;
mod related_tables;
mod stored_columns;

use crate::operations::{ends_with, json};
use anyhow::{Context, Result, ensure};
use load::Load;
use mysql_async::Conn;
use shardline_tests::{Cluster, ClusterConfig, UpCluster, sql, wait};
use std::time::{Duration, Instant};

const PATIENCE: Duration = Duration::from_secs(120);
/// The column of SHOW JOBS.
const PHASE: usize = 3;
const ROWS: u64 = 2_000;
/// Enough rows on each of two shards for a plain ALTER TABLE to use a shadow table.
const MANY_ROWS: u64 = 24_000;

/// A foreign key in each direction, a cascade that MariaDB would not log, and a trigger.
const NEIGHBOURS: [&str; 7] = [
    "CREATE TABLE child (t_id INT NOT NULL, k INT NOT NULL, PRIMARY KEY (k, t_id), \
     FOREIGN KEY (t_id) REFERENCES t (id) ON DELETE CASCADE) SHARD BY HASH (t_id) COLOCATE (t)",
    "CREATE TABLE kind (id INT PRIMARY KEY) BROADCAST",
    "INSERT INTO kind VALUES (1), (2)",
    "ALTER TABLE t ADD kind INT",
    "ALTER TABLE t ADD CONSTRAINT of_kind FOREIGN KEY (kind) REFERENCES kind (id) ON DELETE CASCADE",
    "CREATE TRIGGER capped BEFORE INSERT ON t FOR EACH ROW SET NEW.n = LEAST(NEW.n, 1000000)",
    "INSERT INTO child VALUES (2000, 1)",
];

async fn create(client: &mut Conn, rows: u64) -> Result<()> {
    sql::run(client, &["CREATE DATABASE d", "USE d", load::TABLE]).await?;
    load::fill(client, rows).await
}

async fn in_database(client: Result<Conn>) -> Result<Conn> {
    let mut client = client?;
    sql::run(&mut client, &["USE d"]).await?;
    Ok(client)
}

async fn definitions(client: &mut Conn, tables: &[&str]) -> Result<Vec<String>> {
    let mut all = Vec::new();
    for table in tables {
        all.extend(sql::rows(client, &format!("SHOW CREATE TABLE d.{table}")).await?.concat());
    }
    Ok(all)
}

/// Runs an ASYNC statement, and returns its job's id.
pub(crate) async fn start(client: &mut Conn, alter: &str) -> Result<String> {
    sql::run(client, &[alter]).await?;
    let note = sql::rows(client, "SHOW WARNINGS").await?.concat().pop().context("no note")?;
    Ok(note.chars().filter(char::is_ascii_digit).collect())
}

pub(crate) async fn steer(client: &mut Conn, verb: &str, job: &str) -> Result<()> {
    sql::rows(client, &format!("CALL shardline.rebalance_{verb}({job})")).await.map(drop)
}

pub(crate) async fn reach(client: &mut Conn, job: &str, phase: &str) -> Result<()> {
    let client = tokio::sync::Mutex::new(client);
    let limit = PATIENCE * u32::try_from(rows() / 100_000 + 1)?;
    let row = wait::until(phase, limit, async || {
        let jobs = match sql::rows(*client.lock().await, "SHOW JOBS").await {
            Ok(jobs) => jobs,
            Err(error) => return Ok(vec![format!("{error:#}")]),
        };
        let row = jobs.into_iter().find(|row| row[0] == job).context("no such job")?;
        ensure!([phase, "failed"].contains(&&*row[PHASE]), "{row:?}");
        Ok(row)
    });
    let row = row.await?;
    ensure!(row.get(PHASE).is_some_and(|cell| cell == phase), "{row:?}");
    Ok(())
}

/// Waits until a job has failed with an error that contains `text`.
async fn fails_with(client: &mut Conn, job: &str, text: &str) -> Result<()> {
    reach(client, job, "failed").await?;
    let row = sql::rows(client, "SHOW JOBS").await?.into_iter().find(|row| row[0] == job);
    ensure!(row.as_ref().is_some_and(|it| it.concat().contains(text)), "{row:?}");
    Ok(())
}

fn rows() -> u64 {
    std::env::var("SHARDLINE_ALTER_ROWS").ok().and_then(|rows| rows.parse().ok()).unwrap_or(ROWS)
}

async fn check_no_shadow_is_left(mut server: Conn) -> Result<()> {
    let left = sql::rows(&mut server, "SHOW TABLES FROM _shardline LIKE 'shadow\\_%\\_%'").await?;
    ensure!(left.is_empty(), "{left:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn changes_and_their_reverts_lose_no_write() -> Result<()> {
    let cluster = UpCluster::start(&["--shards", "2"], None).await?;
    let mut client = cluster.connect().await?;
    create(&mut client, rows()).await?;
    let before = definitions(&mut client, &["t"]).await?;
    let load = Load::start(async || in_database(cluster.connect().await).await, rows()).await?;
    for (change, shown) in [
        ("ADD c INT NOT NULL DEFAULT 7 FIRST", "`c` int"),
        ("MODIFY id BIGINT NOT NULL, MODIFY n DECIMAL(12) NOT NULL", "`id` bigint"),
        ("ADD UNIQUE u (s, id)", "UNIQUE KEY `u`"),
        ("DROP PRIMARY KEY, ADD PRIMARY KEY (n, id)", "PRIMARY KEY (`n`,`id`)"),
        ("CONVERT TO CHARACTER SET utf8mb4", "CHARSET=utf8mb4"),
        ("DROP spare", "NOT NULL,\n  PRIMARY"),
    ] {
        let begun = Instant::now();
        let job = start(&mut client, &format!("ALTER TABLE t {change} ASYNC")).await?;
        reach(&mut client, &job, "watching").await?;
        let (took, longest_ms) = (begun.elapsed(), load.longest_ms());
        let after = definitions(&mut client, &["t"]).await?.concat();
        ensure!(after.contains(shown), "{change}: {after}");
        load.advance().await?;
        steer(&mut client, "rollback", &job).await?;
        reach(&mut client, &job, "rolled back").await?;
        println!(
            "{change}: {took:.1?}; longest statement {longest_ms} ms, in the revert {} ms",
            load.longest_ms()
        );
        ensure!(definitions(&mut client, &["t"]).await? == before, "{change} is not reverted");
    }
    load.finish(&mut client).await?;
    // Only a row that was inserted anew lacks its value of the dropped column.
    let lost = sql::value(
        &mut client,
        "SELECT COUNT(*) FROM t WHERE n >= id AND id > 99 AND NOT spare <=> id",
    )
    .await?;
    ensure!(lost == "0", "{lost} rows have lost a value");
    check_no_shadow_is_left(cluster.connect_shard("s1").await?).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_that_one_shard_rejects_leaves_the_old_schema() -> Result<()> {
    let cluster = UpCluster::start(&["--shards", "2"], None).await?;
    let mut client = cluster.connect().await?;
    create(&mut client, MANY_ROWS).await?;
    let before = definitions(&mut client, &["t"]).await?;
    sql::run(&mut client, &["UPDATE t SET n = 99999, spare = NULL WHERE id = 5"]).await?;
    for (change, errors) in [
        ("DROP spare, MODIFY n SMALLINT NOT NULL", &[1264][..]),
        ("MODIFY spare INT NOT NULL", &[1265, 1138]),
        ("MODIFY n BIGINT, ALGORITHM=INPLACE", &[1846]),
        ("MODIFY n BIGINT, ALGORITHM=INSTANT", &[1845, 1846]),
        ("DROP PRIMARY KEY ASYNC", &[1846]),
    ] {
        let error = sql::error_of(&mut client, &format!("ALTER TABLE t {change}")).await?;
        ensure!(errors.contains(&error), "{change}: {error}");
        for shard in ["s1", "s2"] {
            let found = definitions(&mut cluster.connect_shard(shard).await?, &["t"]).await?;
            ensure!(before[1].starts_with(&found[1]), "{change} on {shard}: {found:?}");
        }
    }
    sql::run(&mut client, &["SET autocommit = 0"]).await?;
    let changes = [
        "ALTER TABLE t CHANGE spare kept BIGINT, ADD e ENUM('a','b') NOT NULL, ADD v TEXT NOT NULL, \
         ADD at TIMESTAMP NOT NULL DEFAULT CURRENT_TIMESTAMP",
        "ALTER TABLE t ADD quick INT",
        "ALTER TABLE t FORCE, ALGORITHM=INPLACE, LOCK=NONE",
    ];
    for (change, is_copied) in changes.into_iter().zip([true, false, false]) {
        sql::run(&mut client, &[change]).await?;
        let id = cluster.catalog().await?.last_ids.job.to_string();
        let job = json(&cluster, &["job", "show", &id]).await?;
        ensure!(job["rows_copied"] == if is_copied { MANY_ROWS } else { 0 }, "{job}");
    }
    let same =
        sql::value(&mut client, "SELECT COUNT(*) FROM t WHERE kept = id AND e = 'a' AND v = ''")
            .await?;
    ensure!(sql::value(&mut client, "SELECT COUNT(DISTINCT at) FROM t").await? == "1");
    ensure!(same == (MANY_ROWS - 1).to_string(), "{same}");
    check_no_shadow_is_left(cluster.connect_shard("s2").await?).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_postponed_change_survives_a_switchover_and_keeps_keys_and_triggers() -> Result<()> {
    let cluster = UpCluster::start(&["--shards", "2", "--replicas", "1"], None).await?;
    let mut client = cluster.connect().await?;
    create(&mut client, ROWS).await?;
    sql::run(&mut client, &NEIGHBOURS).await?;
    let others = definitions(&mut client, &["child", "kind"]).await?;
    let alter = "ALTER TABLE t MODIFY n BIGINT NOT NULL ASYNC UNTIL READY";
    let cancelled = start(&mut client, alter).await?;
    reach(&mut client, &cancelled, "ready").await?;
    steer(&mut client, "cancel", &cancelled).await?;
    reach(&mut client, &cancelled, "cancelled").await?;

    sql::run(
        &mut client,
        &["INSERT INTO t (id, n, s, kind) VALUES (5001, 0, '', 1), (5002, 0, '', 1)"],
    )
    .await?;
    let load = Load::start(async || in_database(cluster.connect().await).await, ROWS).await?;
    let job = start(&mut client, alter).await?;
    reach(&mut client, &job, "ready").await?;
    steer(&mut client, "pause", &job).await?;
    reach(&mut client, &job, "paused").await?;
    sql::run(&mut client, &["DELETE FROM kind WHERE id = 1"]).await?;
    load.advance().await?;
    load.finish(&mut client).await?;
    ends_with(&cluster, 0, &["shard", "switchover", "s1"]).await?;
    let totals = "SELECT CONCAT(COUNT(*), ' ', SUM(n)) FROM t";
    let expected = sql::value(&mut client, totals).await?;
    steer(&mut client, "resume", &job).await?;
    reach(&mut client, &job, "ready").await?;

    // Its snapshot is older than the new table's rows.
    let mut early = in_database(cluster.connect().await).await?;
    sql::run(
        &mut early,
        &[
            "CREATE TABLE other (id INT PRIMARY KEY) SHARD BY HASH (id)",
            "BEGIN",
            "SELECT * FROM other",
        ],
    )
    .await?;
    steer(&mut client, "cutover", &job).await?;
    reach(&mut client, &job, "watching").await?;
    ensure!(sql::error_of(&mut early, totals).await? == 1213);
    ensure!(sql::value(&mut client, totals).await? == expected, "rows differ");
    ensure!(definitions(&mut client, &["child", "kind"]).await? == others, "a neighbour changed");
    ensure!(sql::error_of(&mut client, "INSERT INTO child VALUES (7777, 1)").await? == 1452);
    ensure!(sql::error_of(&mut client, "UPDATE t SET kind = 9 WHERE id = 2000").await? == 1452);
    let writes =
        ["INSERT INTO t (id, n, s) VALUES (6000, 2000000, '')", "DELETE FROM t WHERE id = 2000"];
    sql::run(&mut client, &writes).await?;
    ends_with(&cluster, 0, &["shard", "switchover", "s2"]).await?;
    steer(&mut client, "rollback", &job).await?;
    reach(&mut client, &job, "rolled back").await?;
    let effects =
        "SELECT CONCAT(n, ' ', (SELECT COUNT(*) FROM child)) FROM t WHERE id IN (2000, 6000)";
    let effects = sql::value(&mut client, effects).await?;
    ensure!(effects == "1000000 0", "{effects}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn another_proxy_completes_a_change_after_a_crash_in_any_phase() -> Result<()> {
    let config = ClusterConfig { shards: 2, meta: 1, proxies: 2, ..Default::default() };
    let mut cluster = Cluster::start(config).await?;
    let mut client = cluster.connect(0).await?;
    create(&mut client, ROWS).await?;
    sql::run(&mut client, &NEIGHBOURS).await?;
    let points = [
        "chunk=crash@3",
        "held=crash",
        "drained=crash",
        "swap_step=crash@5",
        "swap_step=crash@11",
        "swapped=crash",
        "cleared=crash",
    ];
    for (number, point) in points.into_iter().enumerate() {
        // With the other proxy stopped, this one drives the job.
        for proxy in &mut cluster.proxies {
            if proxy.process.pid().is_ok() {
                proxy.process.terminate(Duration::from_secs(30)).await?;
            }
        }
        let fault = vec![("SHARDLINE_MOVE_FAULTS".into(), format!("shadow.{point}").into())];
        cluster.proxies[0].restart_in(fault).await?;
        cluster.wait_proxy(0).await?;
        let mut client = in_database(cluster.connect(0).await).await?;
        let alter = format!("ALTER TABLE t ADD c{number} INT NOT NULL DEFAULT 1 ASYNC UNTIL READY");
        let job = start(&mut client, &alter).await?;
        let finish = async |client: &mut Conn| {
            for (phase, verb) in [("ready", "cutover"), ("watching", "finish")] {
                sql::run(client, &["UPDATE t SET n = n + 1 WHERE id % 100 = 0"]).await?;
                reach(client, &job, phase).await?;
                steer(client, verb, &job).await?;
            }
            reach(client, &job, "finished").await
        };
        // It ends with the loss of the connection.
        let _ = finish(&mut client).await;
        wait::until(point, PATIENCE, async || {
            ensure!(cluster.connect(0).await.is_err(), "the proxy is alive");
            Ok(())
        })
        .await?;
        cluster.proxies[0].process.kill().await?;
        cluster.proxies[1].restart_in(Vec::new()).await?;
        cluster.wait_proxy(1).await?;
        let mut client = in_database(cluster.connect(1).await).await?;
        let totals = "SELECT CONCAT(COUNT(*), ' ', SUM(n)) FROM t";
        sql::run(&mut client, &["UPDATE t SET n = id + 1"]).await?;
        if point != "cleared=crash" {
            // The cutover may have been asked for, or have happened.
            let _ = steer(&mut client, "cutover", &job).await;
            reach(&mut client, &job, "watching").await?;
            steer(&mut client, "finish", &job).await?;
        }
        reach(&mut client, &job, "finished").await?;
        let found = sql::value(&mut client, &format!("{totals} WHERE c{number} = 1")).await?;
        ensure!(found == format!("{ROWS} {}", ROWS * (ROWS + 3) / 2), "{point}: {found}");
        for shard in &cluster.shards {
            let attached = "SELECT (SELECT COUNT(*) FROM information_schema.triggers WHERE trigger_schema = 'd') + \
                (SELECT COUNT(*) FROM information_schema.referential_constraints WHERE unique_constraint_schema = 'd')";
            let attached = sql::value(&mut shard.connect().await?, attached).await?;
            ensure!(attached == "3", "{point}: {attached} triggers and foreign keys");
            check_no_shadow_is_left(shard.connect().await?).await?;
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_long_statement_delays_only_changes_of_its_own_table() -> Result<()> {
    let cluster = UpCluster::start(&["--shards", "2"], None).await?;
    let (mut client, mut blocker) = (cluster.connect().await?, cluster.connect().await?);
    create(&mut client, 10).await?;
    let other = [
        "CREATE TABLE other (id INT PRIMARY KEY, v INT) SHARD BY HASH (id)",
        "INSERT INTO other VALUES (1, 1)",
    ];
    sql::run(&mut client, &other).await?;
    let update = "UPDATE d.other SET v = v + 1 WHERE id = 1";
    sql::run(&mut blocker, &["BEGIN", update]).await?;
    let mut waiter = cluster.connect().await?;
    let long = tokio::spawn(async move {
        sql::run(&mut waiter, &["SET innodb_lock_wait_timeout = 300", update]).await
    });
    wait::until("the long statement", PATIENCE, async || {
        let sessions = sql::rows(&mut cluster.connect().await?, "SHOW FULL PROCESSLIST").await?;
        ensure!(sessions.concat().iter().any(|cell| cell == update));
        Ok(())
    })
    .await?;
    sql::run(&mut client, &["ALTER TABLE t ADD c INT"]).await?;
    let job = start(&mut client, "ALTER TABLE t MODIFY n BIGINT ASYNC").await?;
    reach(&mut client, &job, "watching").await?;
    sql::run(&mut client, &["SET lock_wait_timeout = 1"]).await?;
    ensure!(sql::error_of(&mut client, "ALTER TABLE other ADD c INT").await? == 1205);
    ensure!(!long.is_finished(), "the statement did not last");
    sql::run(&mut blocker, &["COMMIT"]).await?;
    long.await?
}
