//! Tests distributed DDL: it is atomic across shards whichever process crashes, and no statement
//! sees two schemas. The differential tests compare its responses.

use anyhow::{Context, Result, ensure};
use mysql_async::{Conn, prelude::Queryable};
use shardline_tests::{Cluster, ClusterConfig, rows, sql, timing, wait};
use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

const ROWS: i64 = 90;
/// Timeout for a crashed proxy's lease to expire, its fencing, and the DDL itself.
const TAKEOVER_MAX: Duration = Duration::from_secs(90);

async fn start(proxies: usize) -> Result<Cluster> {
    let config = ClusterConfig { meta: 1, proxies, ..Default::default() };
    let cluster = Cluster::start(config).await?;
    let mut client = cluster.connect(0).await?;
    let values: Vec<String> = (0..ROWS).map(|id| format!("({id}, {id})")).collect();
    let insert = format!("INSERT INTO t VALUES {}", values.join(","));
    let create = "CREATE TABLE t (id INT NOT NULL PRIMARY KEY, n INT) SHARD BY HASH (id)";
    sql::run(&mut client, &["CREATE DATABASE d", "USE d", create, &insert]).await?;
    client.disconnect().await?;
    Ok(cluster)
}

async fn client(cluster: &Cluster, proxy: usize) -> Result<Conn> {
    let mut client = cluster.connect(proxy).await?;
    sql::run(&mut client, &["USE d"]).await?;
    Ok(client)
}

/// Returns the columns of `t` on each shard, followed by those in the catalog.
async fn columns(cluster: &Cluster) -> Result<Vec<String>> {
    let mut found = Vec::new();
    for shard in &cluster.shards {
        let mut direct = shard.connect().await?;
        let columns = "SELECT GROUP_CONCAT(column_name ORDER BY ordinal_position) \
                       FROM information_schema.columns WHERE table_schema='d' AND table_name='t'";
        let keys = "SELECT COALESCE(GROUP_CONCAT(DISTINCT index_name ORDER BY index_name), '') \
                    FROM information_schema.statistics WHERE table_schema='d' AND table_name='t'";
        let (columns, keys) =
            (sql::value(&mut direct, columns).await?, sql::value(&mut direct, keys).await?);
        found.push(format!("{columns}; {keys}"));
    }
    let catalog = cluster.catalog().await?;
    let table = catalog.table("d", "t").context("the table is gone")?;
    let names: Vec<_> = table.columns.iter().map(|column| column.name.as_str()).collect();
    found.push(names.join(","));
    Ok(found)
}

/// Checks that all shards and the catalog have the same columns, and returns them.
async fn agreed(cluster: &Cluster) -> Result<String> {
    let found = columns(cluster).await?;
    let (catalog, shards) = found.split_last().context("no columns")?;
    ensure!(shards.windows(2).all(|pair| pair[0] == pair[1]), "shards differ: {found:?}");
    let shard = shards.first().context("no shard")?;
    ensure!(shard.starts_with(&format!("{catalog};")), "the catalog differs: {found:?}");
    Ok(shard.clone())
}

async fn at_rest(cluster: &Cluster) -> Result<()> {
    wait::until("the end of schema changes", TAKEOVER_MAX, async || {
        let left = cluster.catalog().await?.schema_changes.len();
        ensure!(left == 0, "{left} are under way");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn what_one_shard_refuses_no_shard_keeps() -> Result<()> {
    let cluster = start(1).await?;
    let mut one = client(&cluster, 0).await?;
    let before = agreed(&cluster).await?;
    let last = cluster.shards.len() - 1;
    let mut refused_late = false;
    for value in 0..30 {
        let twin = 5_000 + value;
        sql::run(&mut one, &["DELETE FROM t WHERE id >= 1000".to_owned()]).await?;
        let pair = format!("INSERT INTO t VALUES ({twin}, 77777)");
        let mut direct = cluster.shards[last].connect().await?;
        sql::run(&mut one, &[pair]).await?;
        let there = format!("SELECT COUNT(*) FROM d.t WHERE id = {twin}");
        if sql::value(&mut direct, &there).await? == "1" {
            let other = format!("UPDATE d.t SET n = 77777 WHERE id < {ROWS} LIMIT 1");
            sql::run(&mut direct, &[other]).await?;
            refused_late = true;
            break;
        }
    }
    ensure!(refused_late, "no key of the last shard");
    for statement in [
        "ALTER TABLE t ADD UNIQUE KEY u (n, id), ADD UNIQUE KEY w (id, n), ADD COLUMN extra INT, ADD CONSTRAINT c CHECK (n < 77777)",
        "ALTER TABLE t MODIFY n SMALLINT, ADD INDEX i (n)",
    ] {
        let error = sql::error_of(&mut one, statement).await?;
        ensure!([4025, 3819, 1264].contains(&error), "{statement}: {error}");
        ensure!(agreed(&cluster).await? == before, "something is left of {statement}");
    }
    sql::run(&mut one, &["UPDATE t SET n = 1 WHERE n = 77777", "ALTER TABLE t MODIFY n SMALLINT"])
        .await?;
    let jobs = sql::rows(&mut one, "SHOW JOBS").await?;
    let text = format!("{jobs:?}");
    ensure!(text.contains("schema") && text.contains("rolled back"), "{text}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn open_transactions_on_the_table_come_to_their_end_first() -> Result<()> {
    let cluster = start(2).await?;
    let (mut one, mut two) = (client(&cluster, 0).await?, client(&cluster, 1).await?);
    let mut other = client(&cluster, 1).await?;
    sql::run(&mut other, &["CREATE TABLE o (id INT NOT NULL PRIMARY KEY) SHARD BY HASH (id)"])
        .await?;
    // One on another table does not matter.
    sql::run(&mut other, &["BEGIN", "INSERT INTO o VALUES (1)"]).await?;
    sql::run(&mut one, &["BEGIN", "UPDATE t SET n = n + 1 WHERE id = 1"]).await?;
    let began = Instant::now();
    let alter = tokio::spawn(async move {
        sql::run(&mut two, &["ALTER TABLE t ADD COLUMN c INT NOT NULL DEFAULT 5 FIRST"]).await?;
        Ok::<_, anyhow::Error>(Instant::now())
    });
    tokio::time::sleep(Duration::from_millis(1_500)).await;
    // The transaction goes on by the old definition, on every shard.
    sql::run(&mut one, &["INSERT INTO t VALUES (1001, 1), (1002, 2), (1003, 3)"]).await?;
    ensure!(sql::value(&mut one, "SELECT COUNT(*) FROM t").await? == "93", "rows");
    ensure!(!alter.is_finished(), "it did not wait");
    sql::run(&mut one, &["COMMIT"]).await?;
    let ended = alter.await??;
    ensure!(ended - began >= Duration::from_millis(1_500), "it did not wait");
    sql::run(&mut one, &["INSERT INTO t VALUES (6, 1004, 4)"]).await?;
    sql::run(&mut other, &["COMMIT"]).await?;
    let sum = sql::value(&mut one, "SELECT SUM(c) FROM t").await?;
    ensure!(sum == (5 * 93 + 6).to_string(), "{sum}");
    agreed(&cluster).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn two_proxies_change_one_table_at_once() -> Result<()> {
    let cluster = start(2).await?;
    let mut workers = Vec::new();
    for number in 0..4 {
        let mut client = client(&cluster, number % 2).await?;
        workers.push(tokio::spawn(async move {
            for round in 0..4 {
                let name = format!("c{number}_{round}");
                let add = format!("ALTER TABLE t ADD COLUMN {name} INT");
                let own = format!("CREATE TABLE x{name} (a INT)");
                sql::run(&mut client, &[add, own, format!("DROP TABLE x{name}")]).await?;
            }
            client.disconnect().await?;
            Ok::<_, anyhow::Error>(())
        }));
    }
    for worker in workers {
        worker.await??;
    }
    let columns = agreed(&cluster).await?;
    ensure!(columns.matches("c").count() == 16, "{columns}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn numbers_begin_again_on_every_proxy() -> Result<()> {
    let cluster = start(2).await?;
    let (mut one, mut other) = (client(&cluster, 0).await?, client(&cluster, 1).await?);
    let create = "CREATE TABLE n (id BIGINT AUTO_INCREMENT PRIMARY KEY, v INT) SHARD BY HASH (id)";
    sql::run(&mut one, &[create, "INSERT INTO n (v) VALUES (1)"]).await?;
    // Both have numbers left.
    sql::run(&mut other, &["INSERT INTO n (v) VALUES (2)", "TRUNCATE TABLE n"]).await?;
    for client in [&mut one, &mut other] {
        sql::run(client, &["INSERT INTO n (v) VALUES (3)"]).await?;
    }
    let ids = sql::value(&mut one, "SELECT GROUP_CONCAT(id ORDER BY id) FROM n").await?;
    ensure!(ids == "1,1001", "{ids}");
    // A number that is taken is not given again.
    sql::run(&mut other, &["ALTER TABLE n AUTO_INCREMENT = 5"]).await?;
    sql::run(&mut one, &["INSERT INTO n (v) VALUES (4)"]).await?;
    let highest = sql::value(&mut one, "SELECT MAX(id) FROM n").await?;
    ensure!(highest == "1002", "{highest}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn single_tables_are_made_beside_those_that_they_refer_to() -> Result<()> {
    let cluster = start(1).await?;
    let mut client = client(&cluster, 0).await?;
    for number in 0..3 {
        let database = format!("f{number}");
        let statements = [
            format!("CREATE DATABASE {database}"),
            format!("CREATE TABLE {database}.parent (id INT PRIMARY KEY)"),
            format!(
                "CREATE TABLE d.c{number} (p INT, FOREIGN KEY (p) REFERENCES {database}.parent (id))"
            ),
            format!("INSERT INTO {database}.parent VALUES (1)"),
            format!("INSERT INTO d.c{number} VALUES (1)"),
        ];
        sql::run(&mut client, &statements).await?;
        let refused = client.query_drop(format!("INSERT INTO d.c{number} VALUES (2)")).await;
        ensure!(
            refused.as_ref().is_err_and(|error| sql::error_number(error) == Some(1452)),
            "{refused:?}"
        );
    }
    Ok(())
}

/// Client statistics of the test that races statements against DDL.
#[derive(Default)]
struct Seen {
    statements: AtomicU64,
    longest_us: AtomicU64,
}

impl Seen {
    fn note(&self, began: Instant) {
        let took = u64::try_from(began.elapsed().as_micros()).unwrap_or(u64::MAX);
        self.longest_us.fetch_max(took, Ordering::Relaxed);
        self.statements.fetch_add(1, Ordering::Relaxed);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn statements_meet_one_schema_while_it_changes() -> Result<()> {
    let cluster = start(2).await?;
    let stop = Arc::new(AtomicBool::new(false));
    let seen = Arc::new(Seen::default());
    let mut workers = Vec::new();
    for number in 0..4_i64 {
        let mut client = client(&cluster, number as usize % 2).await?;
        let (stop, seen) = (stop.clone(), seen.clone());
        workers.push(tokio::spawn(async move {
            let mut key = 10_000 * (number + 1);
            while !stop.load(Ordering::Relaxed) {
                key += 3;
                race(&mut client, number, key, &seen).await?;
            }
            client.disconnect().await?;
            Ok::<_, anyhow::Error>(())
        }));
    }
    let mut one = client(&cluster, 0).await?;
    for _ in 0..8 {
        // By position the shard key is another column than before.
        sql::run(&mut one, &["ALTER TABLE t ADD COLUMN c INT NOT NULL DEFAULT 5 FIRST"]).await?;
        tokio::time::sleep(Duration::from_millis(100)).await;
        sql::run(&mut one, &["ALTER TABLE t DROP COLUMN c"]).await?;
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    stop.store(true, Ordering::Relaxed);
    for worker in workers {
        worker.await??;
    }
    let (count, longest) =
        (seen.statements.load(Ordering::Relaxed), seen.longest_us.load(Ordering::Relaxed));
    println!("{count} statements, the longest took {} ms", longest / 1_000);
    ensure!(count > 100, "only {count} statements");
    ensure!(
        u128::from(longest) < timing::limit_ms(10_000).as_micros(),
        "a statement took {longest} us"
    );
    agreed(&cluster).await?;
    let catalog = cluster.catalog().await?;
    let mut direct = BTreeMap::new();
    for (number, shard) in cluster.shards.iter().enumerate() {
        direct.insert(format!("s{}", number + 1), shard.connect().await?);
    }
    rows::check(&catalog, &mut direct, "d", "t").await?;
    Ok(())
}

async fn race(client: &mut Conn, number: i64, key: i64, seen: &Seen) -> Result<()> {
    let began = Instant::now();
    match number % 2 {
        0 => {
            let rows: Vec<mysql_async::Row> = client.query("SELECT * FROM t").await?;
            let width = rows.first().map_or(0, mysql_async::Row::len);
            ensure!(rows.iter().all(|row| row.len() == width), "rows of two schemas");
            ensure!(rows.len() >= ROWS as usize, "{} rows", rows.len());
        }
        _ => {
            // By position; the other schema wants another number of values.
            let two =
                format!("INSERT INTO t VALUES ({key}, 1), ({}, 1), ({}, 1)", key + 1, key + 2);
            match client.query_drop(&two).await {
                Ok(()) => {}
                Err(error) if matches!(sql::error_number(&error), Some(1136)) => {
                    let three = format!(
                        "INSERT INTO t VALUES (0, {key}, 1), (0, {}, 1), (0, {}, 1)",
                        key + 1,
                        key + 2
                    );
                    match client.query_drop(&three).await {
                        Ok(()) => {}
                        Err(error) => match sql::error_number(&error) {
                            Some(1136 | 1213 | 1205) => {}
                            _ => return Err(error.into()),
                        },
                    }
                }
                Err(error) => match sql::error_number(&error) {
                    Some(1213 | 1205) => {}
                    _ => return Err(error.into()),
                },
            }
        }
    }
    seen.note(began);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn another_proxy_goes_on_when_one_is_killed() -> Result<()> {
    let mut cluster = start(2).await?;
    let points = ["schema.running=crash", "schema.shard_done/1=crash", "schema.before_end=crash"];
    for (number, point) in points.into_iter().enumerate() {
        cluster.proxies[0].process.kill().await?;
        cluster.proxies[0].restart_in(vec![("SHARDLINE_FAULTS".into(), point.into())]).await?;
        cluster.wait_proxy(0).await?;
        let mut one = client(&cluster, 0).await?;
        let alter = format!("ALTER TABLE t ADD COLUMN c{number} INT NOT NULL DEFAULT 1 FIRST");
        let killed = one.query_drop(alter).await;
        ensure!(killed.is_err(), "{point}: the proxy was to die");
        // A statement waits for the end of it, and finds it done.
        let mut two = client(&cluster, 1).await?;
        let sum = format!("SELECT SUM(c{number}) FROM t");
        wait::until("the column", TAKEOVER_MAX, async || {
            let mut two = client(&cluster, 1).await?;
            let found = sql::value(&mut two, &sum).await?;
            ensure!(found == ROWS.to_string(), "{found}");
            Ok(())
        })
        .await
        .with_context(|| point.to_owned())?;
        at_rest(&cluster).await?;
        let columns = agreed(&cluster).await?;
        ensure!(columns.starts_with(&format!("c{number},")), "{point}: {columns}");
        sql::run(&mut two, &[format!("ALTER TABLE t DROP COLUMN c{number}")]).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_takeover_completes_a_truncate_only_if_it_has_begun() -> Result<()> {
    let mut cluster = start(2).await?;
    for (point, rows) in [("schema.running=crash", ROWS), ("schema.shard_done/1=crash", 0)] {
        cluster.proxies[0].process.kill().await?;
        cluster.proxies[0].restart_in(vec![("SHARDLINE_FAULTS".into(), point.into())]).await?;
        cluster.wait_proxy(0).await?;
        ensure!(client(&cluster, 0).await?.query_drop("TRUNCATE t").await.is_err(), "{point}");

        let count = wait::until("the takeover", TAKEOVER_MAX, async || {
            sql::value(&mut client(&cluster, 1).await?, "SELECT COUNT(*) FROM t").await
        });
        assert_eq!(count.await?, rows.to_string(), "{point}");
        at_rest(&cluster).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shard_that_dies_in_the_middle_gets_its_part_later() -> Result<()> {
    let mut cluster = start(1).await?;
    cluster.proxies[0].process.kill().await?;
    let pause = "schema.shard_done/1=pause:2500@1";
    cluster.proxies[0].restart_in(vec![("SHARDLINE_FAULTS".into(), pause.into())]).await?;
    cluster.wait_proxy(0).await?;
    let mut one = client(&cluster, 0).await?;
    let alter = tokio::spawn(async move {
        sql::run(&mut one, &["ALTER TABLE t ADD COLUMN c INT NOT NULL DEFAULT 1"]).await
    });
    tokio::time::sleep(Duration::from_millis(1_200)).await;
    cluster.shards[2].kill().await?;
    tokio::time::sleep(Duration::from_millis(2_500)).await;
    ensure!(!alter.is_finished(), "it ended while a shard was away");
    cluster.shards[2].restart().await?;
    let ended = tokio::time::timeout(Duration::from_secs(60), alter).await?;
    ended??;
    agreed(&cluster).await?;
    let mut one = client(&cluster, 0).await?;
    ensure!(sql::value(&mut one, "SELECT SUM(c) FROM t").await? == ROWS.to_string(), "rows");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn all_kinds_of_changes_run_as_jobs() -> Result<()> {
    let cluster = start(1).await?;
    let mut one = client(&cluster, 0).await?;
    sql::run(
        &mut one,
        &[
            "ALTER DATABASE d COLLATE latin1_swedish_ci",
            "CREATE TABLE p (a INT NOT NULL PRIMARY KEY, s VARCHAR(9)) SHARD BY HASH (a)",
            "CREATE TABLE k (a INT NOT NULL, b INT NOT NULL, PRIMARY KEY (a, b), \
             CONSTRAINT f FOREIGN KEY (a) REFERENCES p (a)) SHARD BY HASH (a) COLOCATE p",
            "INSERT INTO p VALUES (1,'x'),(2,'y'),(3,'z'),(4,'w')",
            "INSERT INTO k VALUES (1,1),(2,1),(3,1),(4,1)",
            "ALTER TABLE k DROP FOREIGN KEY f",
            "ALTER TABLE k ADD CONSTRAINT g FOREIGN KEY (a) REFERENCES p (a) ON DELETE CASCADE",
            "RENAME TABLE p TO tmp, k TO p, tmp TO k",
            "RENAME TABLE k TO tmp, p TO k, tmp TO p",
            "ALTER TABLE p RENAME COLUMN s TO v, RENAME TO q",
            "CREATE INDEX i ON q (v)",
            "DROP INDEX i ON q",
            "TRUNCATE TABLE k",
            "CREATE TABLE l LIKE q",
        ],
    )
    .await?;
    ensure!(sql::value(&mut one, "SELECT GROUP_CONCAT(v ORDER BY a) FROM q").await? == "x,y,z,w");
    let error = sql::error_of(&mut one, "DROP TABLE q").await?;
    ensure!([1451, 1217, 3730].contains(&error), "{error}");
    sql::run(&mut one, &["DROP TABLE q, k, l", "DROP DATABASE d"]).await?;
    ensure!(cluster.catalog().await?.schema_changes.is_empty(), "one is left");
    let jobs = sql::rows(&mut one, "SHOW JOBS").await?;
    ensure!(jobs.len() > 10, "{jobs:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn what_a_shard_lost_and_names_in_latin1_stop_nobody() -> Result<()> {
    let config = ClusterConfig { meta: 1, proxies: 1, ..Default::default() };
    let cluster = Cluster::start(config).await?;
    let mut client = cluster.connect(0).await?;
    sql::run(
        &mut client,
        &[
            "CREATE DATABASE d",
            "USE d",
            "CREATE TABLE t (id INT NOT NULL PRIMARY KEY) SHARD BY HASH (id)",
            "CREATE TABLE `t\u{e4}` (id INT NOT NULL PRIMARY KEY) SHARD BY HASH (id)",
            "INSERT INTO `t\u{e4}` VALUES (1), (2), (3), (4)",
        ],
    )
    .await?;
    let mut shard = cluster.shards[1].connect().await?;
    sql::run(&mut shard, &["DROP TABLE d.t"]).await?;
    shard.disconnect().await?;
    sql::run(&mut client, &["SET NAMES latin1"]).await?;
    let ids: Vec<i32> = client.query(&b"SELECT id FROM t\xe4 ORDER BY id"[..]).await?;
    ensure!(ids == [1, 2, 3, 4], "{ids:?}");
    client.query_drop(&b"CREATE TABLE u\xe4 (id INT)"[..]).await?;
    client.query_drop(&b"DROP TABLE t\xe4"[..]).await?;
    sql::run(&mut client, &["SET NAMES utf8mb4", "SELECT * FROM `u\u{e4}`"]).await?;
    ensure!(sql::error_of(&mut client, "SELECT * FROM `t\u{e4}`").await? == 1146, "dropped");
    let begun = std::time::Instant::now();
    sql::run(&mut client, &["DROP DATABASE d"]).await?;
    ensure!(begun.elapsed() < timing::limit_ms(30_000), "{:?}", begun.elapsed());
    Ok(client.disconnect().await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn ddl_returns_only_when_no_proxy_uses_the_old_definition() -> Result<()> {
    let cluster = start(2).await?;
    let (mut one, mut two) = (client(&cluster, 0).await?, client(&cluster, 1).await?);
    for (ddl, next) in [
        ("ALTER TABLE t ADD c INT FIRST", "INSERT INTO t VALUES (0, 1000, 0)"),
        ("RENAME TABLE t TO u", "DELETE FROM u WHERE id = 1000"),
        ("CREATE VIEW v AS SELECT id FROM u", "SELECT COUNT(*) FROM v"),
        ("CREATE DATABASE e", "USE e"),
    ] {
        sql::run(&mut one, &[ddl]).await?;
        sql::run(&mut two, &[next]).await?;
    }
    // A proxy that cannot get the new catalog must have stopped serving.
    cluster.proxies[1].process.freeze()?;
    sql::run(&mut one, &["CREATE TABLE w (id INT PRIMARY KEY)"]).await?;
    ensure!(cluster.status().await?.proxies.len() == 1, "a proxy without the table has a lease");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_name_without_a_database_is_in_the_default_one() -> Result<()> {
    let cluster = start(1).await?;
    let mut client = cluster.connect(0).await?;
    let setup = [
        "CREATE DATABASE stage",
        "CREATE DATABASE live",
        "CREATE TABLE stage.t (id INT PRIMARY KEY) SHARD BY HASH (id)",
        "INSERT INTO stage.t VALUES (1), (2), (3), (4)",
    ];
    sql::run(&mut client, &setup).await?;
    ensure!(sql::error_of(&mut client, "ALTER TABLE stage.t RENAME u").await? == 1046);
    sql::run(&mut client, &["USE live", "ALTER TABLE stage.t RENAME t"]).await?;
    ensure!(sql::value(&mut client, "SELECT SUM(id) FROM live.t").await? == "10");
    ensure!(sql::error_of(&mut client, "SELECT * FROM stage.t").await? == 1146);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn history_is_removed_only_on_all_shards_and_with_the_drop_privilege() -> Result<()> {
    let cluster = start(1).await?;
    let mut client = cluster.connect(0).await?;
    let setup = [
        "CREATE DATABASE past",
        "CREATE TABLE past.h (id INT PRIMARY KEY, n INT) WITH SYSTEM VERSIONING \
         PARTITION BY SYSTEM_TIME LIMIT 1 AUTO",
        "INSERT INTO past.h VALUES (1, 1)",
        "CREATE USER app@'%' IDENTIFIED BY 'secret'",
        "GRANT SELECT, INSERT, UPDATE, DELETE ON past.* TO app@'%'",
    ];
    sql::run(&mut client, &[&setup[..], &["UPDATE past.h SET n = n + 1"; 4]].concat()).await?;
    for partition in ["p0", "p1"] {
        let drop = format!("ALTER TABLE past.h DROP PARTITION {partition}");
        ensure!(sql::error_of(&mut client, &drop).await? == 1235);
    }
    let options = mysql_async::OptsBuilder::from_opts(client.opts().clone());
    let mut app = sql::connect(options.user(Some("app")).pass(Some("secret"))).await?;
    let (delete, count) =
        ("DELETE HISTORY FROM past.h", "SELECT COUNT(*) FROM past.h FOR SYSTEM_TIME ALL");
    ensure!(sql::error_of(&mut app, delete).await? == 1142);
    ensure!(sql::value(&mut client, count).await? == "5");

    sql::run(&mut client, &["GRANT DROP ON past.h TO app@'%'"]).await?;
    sql::run(&mut app, &[delete]).await?;
    ensure!(sql::value(&mut client, count).await? == "1");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_name_with_a_four_byte_character_is_rejected() -> Result<()> {
    let cluster = start(1).await?;
    let mut client = cluster.connect(0).await?;
    let setup = ["CREATE DATABASE n", "USE n", "CREATE TABLE t (id INT PRIMARY KEY)"];
    sql::run(&mut client, &setup).await?;
    for statement in [
        "CREATE DATABASE `😀`",
        "CREATE TABLE `😀` LIKE t",
        "CREATE TABLE `😀` SELECT 1 AS id",
        "CREATE VIEW `😀` AS SELECT 1",
        "RENAME TABLE t TO `a😀`",
        "ALTER TABLE t RENAME `a😀`",
    ] {
        ensure!(sql::error_of(&mut client, statement).await? == 1300, "{statement}");
    }
    ensure!(sql::value(&mut client, "SHOW TABLES").await? == "t");
    Ok(())
}
