//! Tests that sessions which do not hinder each other on one server do not on several shards.

use anyhow::{Context, Result, ensure};
use mysql_async::{Conn, prelude::Queryable};
use shardline_tests::{Cluster, ClusterConfig, random::number, sql, wait};
use std::{
    collections::BTreeSet,
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::sync::Barrier;

/// A cluster with the table `d.jobs`, whose rows are numbered from 1.
async fn with_jobs(rows: u64) -> Result<Cluster> {
    let config = ClusterConfig { shards: 3, meta: 1, proxies: 1, ..ClusterConfig::default() };
    let cluster = Cluster::start(config).await?;
    let mut client = cluster.connect(0).await?;
    let table = "CREATE TABLE d.jobs (id INT PRIMARY KEY, state INT NOT NULL DEFAULT 0, \
        KEY (state, id)) SHARD BY HASH (id)";
    sql::run(&mut client, &["CREATE DATABASE d", table]).await?;
    for ids in Vec::from_iter(1..=rows).chunks(10_000) {
        let values = Vec::from_iter(ids.iter().map(|id| format!("({id})"))).join(",");
        client.query_drop(format!("INSERT INTO d.jobs (id) VALUES {values}")).await?;
    }
    Ok(cluster)
}

fn take(count: u64) -> String {
    format!(
        "SELECT id FROM d.jobs WHERE state = 0 ORDER BY id LIMIT {count} FOR UPDATE SKIP LOCKED"
    )
}

async fn begin(cluster: &Cluster) -> Result<Conn> {
    let mut client = cluster.connect(0).await?;
    client.query_drop("BEGIN").await?;
    Ok(client)
}

#[tokio::test(flavor = "multi_thread")]
async fn each_worker_gets_the_next_unlocked_rows() -> Result<()> {
    let cluster = with_jobs(212).await?;
    let mut workers = Vec::new();
    // The last but one has to look beyond its first candidates.
    for (count, expected) in [(5, 1..6), (5, 6..11), (190, 11..201), (10, 201..211), (5, 211..213)]
    {
        let mut worker = begin(&cluster).await?;
        let ids: Vec<u64> = worker.query(take(count)).await?;
        ensure!(ids == Vec::from_iter(expected), "{ids:?}");
        workers.push(worker);
    }
    ensure!(begin(&cluster).await?.query::<u64, _>(take(1)).await?.is_empty());
    // A transaction sees its own rows, whether locked, changed or new.
    let own = ["UPDATE d.jobs SET state = 1 WHERE id = 2", "INSERT INTO d.jobs VALUES (0, 0)"];
    sql::run(&mut workers[0], &own).await?;
    let ids: Vec<u64> = workers[0].query(take(3)).await?;
    ensure!(ids == [0, 1, 3], "{ids:?}");
    Ok(())
}

/// `SHARDLINE_QUEUE_ROWS` sets the queue's length; the rate is printed for each third of the jobs.
#[tokio::test(flavor = "multi_thread")]
async fn a_queue_hands_out_each_job_once() -> Result<()> {
    let (rows, jobs) = (number("SHARDLINE_QUEUE_ROWS", 480), number("SHARDLINE_QUEUE_JOBS", 480));
    let cluster = with_jobs(rows).await?;
    let mut done = BTreeSet::new();
    for _ in 0..3 {
        let (mut workers, begun) = (Vec::new(), Instant::now());
        for _ in 0..16 {
            let mut worker = cluster.connect(0).await?;
            workers.push(tokio::spawn(async move {
                let mut own = Vec::new();
                for _ in 0..jobs / 48 {
                    worker.query_drop("BEGIN").await?;
                    // Near the end, the last jobs may be locked for a moment by those who lost them.
                    let Some(id): Option<u64> = worker.query_first(take(1)).await? else {
                        continue;
                    };
                    let finish = format!("UPDATE d.jobs SET state = 1 WHERE id = {id}");
                    sql::run(&mut worker, &[&finish, "COMMIT"]).await?;
                    own.push(id);
                }
                anyhow::Ok(own)
            }));
        }
        for worker in workers {
            for id in worker.await?? {
                ensure!(done.insert(id), "job {id} was handed out twice");
            }
        }
        println!("{:.0} jobs/s of {rows} rows", (jobs / 3) as f64 / begun.elapsed().as_secs_f64());
    }
    ensure!(done.len() as u64 + 48 > jobs, "only {} jobs were done", done.len());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_limit_waits_for_a_row_that_may_come_back() -> Result<()> {
    let cluster = with_jobs(30).await?;
    let (mut holder, mut client) = (begin(&cluster).await?, begin(&cluster).await?);
    holder.query_drop("DELETE FROM d.jobs WHERE id <= 12").await?;
    let update = "UPDATE d.jobs SET state = 1 ORDER BY id LIMIT 12";
    client.query_drop("SET innodb_lock_wait_timeout = 1").await?;
    let error = client.query_drop(update).await.err().context("it did not wait")?;
    ensure!(sql::error_number(&error) == Some(1205), "{error}");
    client.query_drop("SET innodb_lock_wait_timeout = 50").await?;
    let rollback = async {
        // Usually the UPDATE is waiting by now; if not, the result is the same.
        tokio::time::sleep(Duration::from_millis(300)).await;
        holder.query_drop("ROLLBACK").await
    };
    tokio::try_join!(client.query_drop(update), rollback)?;
    let changed: Vec<u64> =
        client.query("SELECT id FROM d.jobs WHERE state = 1 ORDER BY id").await?;
    ensure!(changed == Vec::from_iter(1..=12), "{changed:?}");
    Ok(())
}

/// Runs the statements in two sessions at once, 25 times. `{n}` differs in every run.
async fn race(cluster: &Cluster, statements: &'static [&'static str]) -> Result<()> {
    let (gate, mut sessions) = (Arc::new(Barrier::new(2)), tokio::task::JoinSet::new());
    for session in 0..2 {
        let (mut client, gate) = (cluster.connect(0).await?, gate.clone());
        sessions.spawn(async move {
            for round in 0..25 {
                gate.wait().await;
                for text in statements {
                    let text = text.replace("{n}", &(round * 2 + session).to_string());
                    let text = text.replace("{round}", &round.to_string());
                    client.query_drop(&text).await.context(text)?;
                }
            }
            anyhow::Ok(())
        });
    }
    while let Some(done) = sessions.join_next().await {
        done??;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn rows_that_are_locked_in_one_order_do_not_deadlock() -> Result<()> {
    let cluster = with_jobs(12).await?;
    // The first cross-shard commit raises the guard.
    cluster.connect(0).await?.query_drop("UPDATE d.jobs SET state = 1").await?;
    const LOCK: &str = "SELECT * FROM d.jobs WHERE id IN (1, 3, 4) ORDER BY id FOR UPDATE";
    const CHANGE: &str = "UPDATE d.jobs SET state = state + 1 WHERE id IN (1, 3, 4)";
    race(&cluster, &["BEGIN", LOCK, CHANGE, "COMMIT"]).await?;
    race(&cluster, &["BEGIN", CHANGE, "COMMIT"]).await?;
    race(&cluster, &[CHANGE]).await?;
    let states = "SELECT DISTINCT state FROM d.jobs WHERE id IN (1, 3, 4)";
    ensure!(cluster.connect(0).await?.query::<u64, _>(states).await? == [151]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn commits_of_different_rows_do_not_deadlock() -> Result<()> {
    let cluster = with_jobs(600).await?;
    let mut client = cluster.connect(0).await?;
    let table =
        "CREATE TABLE d.g (id INT PRIMARY KEY, grp INT, n INT, KEY (grp)) SHARD BY HASH (id)";
    sql::run(&mut client, &[table, "INSERT INTO d.g SELECT id, id % 50, 0 FROM d.jobs"]).await?;
    // Without a shard key, both commits need the lock of the whole table on two shards.
    const CHANGE: &str = "UPDATE d.g FORCE INDEX (grp) SET n = n + 1 WHERE grp = {n}";
    for _ in 0..4 {
        race(&cluster, &["BEGIN", CHANGE, "COMMIT"]).await?;
    }
    ensure!(client.query::<u64, _>("SELECT DISTINCT n FROM d.g").await? == [4]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn upserts_by_a_global_key_lock_no_gaps() -> Result<()> {
    let cluster = with_jobs(12).await?;
    let mut client = cluster.connect(0).await?;
    let table = "CREATE TABLE d.u (id INT AUTO_INCREMENT PRIMARY KEY, e VARCHAR(20), n INT, \
        UNIQUE (e)) SHARD BY HASH (id)";
    sql::run(&mut client, &[table, "UPDATE d.jobs SET state = 1"]).await?;
    const OWN: &str = "INSERT INTO d.u (e, n) VALUES ('e{n}', 1) ON DUPLICATE KEY UPDATE n = n + 1";
    const SAME: &str =
        "INSERT INTO d.u (e, n) VALUES ('s{round}', 1) ON DUPLICATE KEY UPDATE n = n + 1";
    race(&cluster, &["BEGIN", OWN, "COMMIT"]).await?;
    race(&cluster, &[SAME]).await?;
    let counts = "SELECT LEFT(e, 1), n, COUNT(*) FROM d.u GROUP BY 1, 2 ORDER BY 1, 2";
    let counts = sql::rows(&mut client, counts).await?;
    ensure!(counts == [["e", "1", "50"], ["s", "2", "25"]], "{counts:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn locking_a_row_by_a_unique_key_locks_nothing_on_other_shards() -> Result<()> {
    let cluster = with_jobs(12).await?;
    let table = "CREATE TABLE d.u (id INT AUTO_INCREMENT PRIMARY KEY, k INT NOT NULL, e VARCHAR(9), \
        n INT, UNIQUE (e)) SHARD BY HASH (k)";
    let fill = "INSERT INTO d.u (k, e) SELECT id, CONCAT('e', id) FROM d.jobs ORDER BY id";
    sql::run(&mut cluster.connect(0).await?, &[table, fill]).await?;
    for (statement, shards) in [
        ("SELECT * FROM d.u WHERE e = 'E5' FOR UPDATE", 1),
        ("SELECT * FROM d.u WHERE id = 5 LOCK IN SHARE MODE", 1),
        ("UPDATE d.u SET n = 1 WHERE id = 5 AND n > 0", 1),
        ("DELETE FROM d.u WHERE id = 5 AND n > 0", 1),
        // A value that no row has must stay absent everywhere.
        ("SELECT * FROM d.u WHERE e = 'none' FOR UPDATE", 3),
    ] {
        let mut client = begin(&cluster).await?;
        client.query_drop(statement).await?;
        let mut locking = 0;
        for shard in &cluster.shards {
            let mut direct = shard.connect().await?;
            sql::run(&mut direct, &["SET innodb_lock_wait_timeout = 1", "BEGIN"]).await?;
            let probes = ["INSERT INTO d.u VALUES (999, 0, 'none', 0)", "DELETE FROM d.u"];
            let (mut waits, gaps) = (false, (1..=12).map(|id| format!("({id}, 0, 'e{id}', 0)")));
            let gaps = format!("INSERT IGNORE INTO d.u VALUES {}", Vec::from_iter(gaps).join(","));
            for probe in [probes[0], &gaps, probes[1]] {
                waits = waits || direct.query_drop(probe).await.is_err();
            }
            direct.query_drop("ROLLBACK").await?;
            locking += u32::from(waits);
        }
        ensure!(locking == shards, "locks on {locking} shards: {statement}");
        client.query_drop("ROLLBACK").await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_cross_shard_commit_succeeds_although_sessions_wait_for_its_rows() -> Result<()> {
    let cluster =
        Cluster::start(ClusterConfig { shards: 3, meta: 1, ..ClusterConfig::default() }).await?;
    let mut holder = cluster.connect(0).await?;
    let table = "CREATE TABLE d.t (id INT PRIMARY KEY, n INT) SHARD BY HASH (id)";
    sql::run(&mut holder, &["CREATE DATABASE d", table]).await?;
    for id in 1..=9 {
        holder.query_drop(format!("INSERT INTO d.t VALUES ({id}, 0)")).await?;
    }
    sql::run(&mut holder, &["BEGIN", "UPDATE d.t SET n = 1"]).await?;
    let waiters: [(usize, &[&str], &[&str]); 5] = [
        (0, &["UPDATE d.t SET n = n + 10 WHERE id = 1"], &[]),
        (1, &["UPDATE d.t SET n = n + 10 WHERE id IN (2, 3, 4)"], &[]),
        (0, &["BEGIN", "INSERT INTO d.t VALUES (5, 0) ON DUPLICATE KEY UPDATE n = n + 10"], &[]),
        (1, &["BEGIN", "SELECT n FROM d.t WHERE id = 6 FOR UPDATE"], &["1"]),
        (
            0,
            &["BEGIN", "SELECT n FROM d.t WHERE id IN (7, 8, 9) LOCK IN SHARE MODE"],
            &["1", "1", "1"],
        ),
    ];
    let mut waiting = tokio::task::JoinSet::new();
    for (proxy, statements, expected) in waiters {
        let mut client = cluster.connect(proxy).await?;
        waiting.spawn(async move {
            let mut rows = Vec::new();
            for statement in statements {
                rows = sql::rows(&mut client, statement).await?.concat();
            }
            ensure!(rows == expected, "{statements:?}: {rows:?}");
            Ok(client.query_drop("COMMIT").await?)
        });
    }
    wait::until("all statements wait", Duration::from_secs(30), || async {
        let mut count = 0;
        for shard in &cluster.shards {
            let status = "SHOW GLOBAL STATUS LIKE 'Innodb_row_lock_current_waits'";
            count +=
                sql::rows(&mut shard.connect().await?, status).await?[0][1].parse::<usize>()?;
        }
        ensure!(count == waiters.len(), "{count} wait");
        Ok(())
    })
    .await?;
    holder.query_drop("COMMIT").await?;
    while let Some(done) = waiting.join_next().await {
        done??;
    }
    let all: Vec<u64> = holder.query("SELECT n FROM d.t ORDER BY id").await?;
    ensure!(all == [11, 11, 11, 11, 11, 1, 1, 1, 1], "{all:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn locking_a_row_by_a_global_key_leaves_the_next_gap_free() -> Result<()> {
    let cluster = with_jobs(12).await?;
    let mut other = cluster.connect(0).await?;
    let setup = [
        "CREATE TABLE d.u (id INT AUTO_INCREMENT PRIMARY KEY, k INT NOT NULL, tag INT UNIQUE, n INT) \
         SHARD BY HASH (k)",
        "INSERT INTO d.u (k, tag) SELECT 1, id * 10 FROM d.jobs ORDER BY id",
        "SET innodb_lock_wait_timeout = 1",
    ];
    sql::run(&mut other, &setup).await?;
    for (statement, affected) in [
        ("SELECT * FROM d.u WHERE tag = 50 FOR UPDATE", 0),
        ("UPDATE d.u AS x SET n = 1 WHERE(x.tag = 50)", 1),
        ("UPDATE d.u SET n = 1 WHERE tag = 50 AND n > 0", 0),
        ("DELETE FROM d.u WHERE tag = 50", 1),
    ] {
        let mut client = begin(&cluster).await?;
        client.query_drop(statement).await?;
        ensure!(client.affected_rows() == affected, "{statement}");
        let insert = ["BEGIN", "INSERT INTO d.u (k, tag) VALUES (1, 51)", "ROLLBACK"];
        sql::run(&mut other, &insert).await.context(statement)?;
        client.query_drop("ROLLBACK").await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn subqueries_of_expressions_lock_as_on_one_server() -> Result<()> {
    let cluster = with_jobs(9).await?;
    let (mut client, mut other) = (cluster.connect(0).await?, cluster.connect(0).await?);
    let state = "(SELECT state FROM jobs WHERE id = 1)";
    let setup = [
        "USE d",
        "CREATE TABLE log (id INT PRIMARY KEY) SHARD BY HASH (id)",
        "CREATE TABLE copy (id INT PRIMARY KEY) SHARD BY HASH (id)",
        &format!(
            "CREATE TRIGGER checks BEFORE INSERT ON log FOR EACH ROW IF {state} < 0 THEN SET @n = 1; END IF"
        ),
        "CREATE TRIGGER counts AFTER INSERT ON copy FOR EACH ROW SET @n = NEW.id",
        "CREATE PROCEDURE takes(n INT) SET @n = n",
        &format!(
            "CREATE PROCEDURE declares() BEGIN DECLARE n INT DEFAULT {state}; SET @n = n; END"
        ),
        "CREATE PROCEDURE selects() SELECT state INTO @n FROM jobs WHERE id = 1",
        &format!(
            "CREATE FUNCTION f() RETURNS INT READS SQL DATA BEGIN SET @n = {state}; RETURN 1; END"
        ),
        &format!("CREATE FUNCTION reader() RETURNS INT READS SQL DATA RETURN {state}"),
        "CREATE FUNCTION writer() RETURNS INT READS SQL DATA BEGIN DELETE FROM log; RETURN 1; END",
        "CREATE TABLE shown (id INT PRIMARY KEY, n INT) SHARD BY HASH (id)",
        "CREATE TRIGGER shows BEFORE INSERT ON shown FOR EACH ROW SET @n = NEW.n",
    ];
    sql::run(&mut client, &setup).await?;
    for (statement, locks) in [
        (format!("SET @n = {state}").as_str(), true),
        ("SET @n = (SELECT SUM(state) FROM (SELECT * FROM jobs ORDER BY id LIMIT 5) AS j)", true),
        (&format!("CALL takes({state})"), true),
        ("CALL declares()", true),
        ("INSERT INTO log VALUES (5)", true),
        ("INSERT INTO copy SELECT id FROM jobs WHERE id = 1 UNION ALL SELECT 0", true),
        ("SET @m = f()", true),
        ("SET @m = reader()", true),
        ("INSERT INTO shown VALUES (1, reader())", true),
        (&format!("INSERT INTO shown VALUES (1, {state})"), true),
        ("SET @m = writer(), @n = reader()", true),
        ("UPDATE jobs SET state = reader() - writer() WHERE id = 2", true),
        ("SELECT f()", false),
        ("SELECT reader()", false),
        ("CALL selects()", false),
    ] {
        sql::run(&mut client, &["BEGIN", statement]).await?;
        let probe = other.query_drop("SELECT * FROM d.jobs WHERE id = 1 FOR UPDATE NOWAIT").await;
        ensure!(probe.is_err() == locks, "{statement}: {probe:?}");
        client.query_drop("ROLLBACK").await?;
    }

    // A locking read sees what was committed after the snapshot.
    sql::run(&mut client, &["BEGIN", "SELECT * FROM jobs"]).await?;
    other.query_drop("UPDATE d.jobs SET state = 7 WHERE id = 1").await?;
    client.query_drop(format!("SET @n = {state}")).await?;
    ensure!(sql::value(&mut client, "SELECT @n").await? == "7");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_setting_of_a_function_reaches_no_other_session() -> Result<()> {
    let cluster = with_jobs(30).await?;
    let mut other = cluster.connect(0).await?;
    let function = "CREATE FUNCTION d.f(n INT) RETURNS INT DETERMINISTIC BEGIN \
        SET time_zone = '+05:00', group_concat_max_len = 4; \
        IF n < 0 THEN SIGNAL SQLSTATE '45000'; END IF; RETURN n; END";
    other.query_drop(function).await?;
    let settings = "SELECT id, FROM_UNIXTIME(id), @@group_concat_max_len FROM d.jobs ORDER BY id";
    let before = sql::rows(&mut other, settings).await?;
    for (statement, succeeds) in [
        ("SELECT d.f(1)", true),
        ("SELECT SUM(d.f(id)) FROM d.jobs WHERE d.f(id) > 0", true),
        ("UPDATE d.jobs SET state = state + 1 WHERE d.f(id) > 0", true),
        ("UPDATE d.jobs SET state = d.f(-id)", false),
        ("SELECT d.f(-id) FROM d.jobs WHERE id = 1", false),
    ] {
        let done = sql::rows(&mut cluster.connect(0).await?, statement).await;
        ensure!(done.is_ok() == succeeds, "{statement}: {done:?}");
        ensure!(sql::rows(&mut other, settings).await? == before, "{statement}");
    }
    Ok(())
}
