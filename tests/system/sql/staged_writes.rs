//! Tests staged writes: under concurrent writes, beyond their limits, and with foreign keys to
//! other shards. The differential tests compare their responses.

use anyhow::{Result, ensure};
use mysql_async::{Conn, prelude::Queryable};
use shardline_tests::{Cluster, ClusterConfig, Database, UpCluster, server, sql};

const ROWS: i64 = 120;

async fn create_tables(client: &mut Conn) -> Result<()> {
    let rows: Vec<String> = (0..ROWS).map(|id| format!("({id}, 10)")).collect();
    let statements = [
        "CREATE TABLE t (id INT NOT NULL PRIMARY KEY, n INT NOT NULL) SHARD BY HASH (id)",
        "CREATE TABLE u (id INT NOT NULL PRIMARY KEY, n INT NOT NULL) SHARD BY HASH (id)",
        &format!("INSERT INTO t VALUES {}", rows.join(",")),
    ];
    sql::run(client, &statements).await
}

async fn start() -> Result<Database> {
    let database = Database::create(&[]).await?;
    create_tables(&mut database.connect(0).await?).await?;
    Ok(database)
}

#[tokio::test(flavor = "multi_thread")]
async fn rows_that_change_their_shard_while_others_do_are_neither_lost_nor_doubled() -> Result<()> {
    let database = start().await?;
    let mut workers = Vec::new();
    for number in 0..4 {
        let mut client = database.connect(0).await?;
        workers.push(tokio::spawn(async move {
            let mut done = 0;
            for round in 0..12 {
                let far = 1_000 * (1 + number * 12 + round);
                let statement = match round % 3 {
                    0 => format!("UPDATE t SET id = id + {far} WHERE id < 500 ORDER BY id LIMIT 3"),
                    1 => "UPDATE t SET n = n + 1 ORDER BY id DESC LIMIT 2".to_owned(),
                    _ => format!(
                        "UPDATE t SET id = id % 1000 WHERE id BETWEEN {far} - 2000 AND {far}"
                    ),
                };
                match client.query_drop(&statement).await {
                    Ok(()) => done += 1,
                    // Rolled back, or not waited for: nothing of it remains.
                    Err(error) => match sql::error_number(&error) {
                        Some(1213 | 1205 | 1062) => {}
                        _ => return Err(error.into()),
                    },
                }
            }
            client.disconnect().await?;
            anyhow::Ok(done)
        }));
    }
    let mut done = 0;
    for worker in workers {
        done += worker.await??;
    }
    ensure!(done >= 12, "{done} of 48 statements succeeded");
    let mut client = database.connect(0).await?;
    let counts: Vec<(i64, i64)> =
        client.query("SELECT COUNT(*), COUNT(DISTINCT id % 1000) FROM t").await?;
    ensure!(counts == [(ROWS, ROWS)], "{counts:?}");
    let mut on_shards = 0;
    for shard in 0..database.cluster.shards.len() {
        let rows =
            sql::rows(&mut database.connect_shard(shard).await?, "SELECT COUNT(*) FROM t").await?;
        on_shards += rows[0][0].parse::<i64>()?;
    }
    ensure!(on_shards == ROWS, "{on_shards} rows on the shards");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn more_rows_than_the_limit_end_the_statement_and_leave_nothing() -> Result<()> {
    let yaml = "limits: {compute_rows_max: 50}\n".to_owned();
    let config = ClusterConfig { meta: 1, proxies: 1, yaml, ..Default::default() };
    let cluster = Cluster::start(config).await?;
    let mut client = cluster.connect(0).await?;
    sql::run(&mut client, &["CREATE DATABASE d", "USE d"]).await?;
    create_tables(&mut client).await?;
    client.query_drop("BEGIN").await?;
    client.query_drop("INSERT INTO u VALUES (1, 1), (2, 2), (3, 3)").await?;
    let number =
        sql::error_of(&mut client, "INSERT INTO u SELECT id + 10, n FROM t LIMIT 60").await?;
    ensure!(number == 1038, "{number}");
    client.query_drop("INSERT INTO u SELECT id + 10, n FROM t WHERE id < 5 LIMIT 5").await?;
    // The first row is new, the last one is there.
    let twice = "INSERT INTO u SELECT 100, 1 FROM t WHERE id = 1 UNION ALL SELECT 3, 1";
    let number = sql::error_of(&mut client, twice).await?;
    ensure!(number == 1062, "{number}");
    client.query_drop("COMMIT").await?;
    let counts: Vec<(i64, i64)> = client.query("SELECT COUNT(*), SUM(id) FROM u").await?;
    ensure!(counts == [(8, 6 + 60)], "{counts:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn foreign_keys_connect_tables_of_every_kind() -> Result<()> {
    let database = start().await?;
    let mut client = database.connect(0).await?;
    sql::run(
        &mut client,
        &[
            "CREATE TABLE b (id INT PRIMARY KEY) BROADCAST",
            "CREATE TABLE s (id INT PRIMARY KEY)",
            "CREATE TABLE a1 (id INT PRIMARY KEY, FOREIGN KEY (id) REFERENCES t (id)) SHARD BY HASH (id) COLOCATE (t)",
            "CREATE TABLE a2 (id INT PRIMARY KEY, x INT, FOREIGN KEY (x) REFERENCES b (id)) SHARD BY HASH (id)",
            "CREATE TABLE a3 (id INT PRIMARY KEY, FOREIGN KEY (id) REFERENCES s (id))",
            "CREATE TABLE a4 (id INT PRIMARY KEY, x INT, KEY (x)) SHARD BY HASH (id)",
        ],
    )
    .await?;
    for statement in [
        "CREATE TABLE r1 (id INT PRIMARY KEY, FOREIGN KEY (id) REFERENCES a4 (id)) SHARD BY HASH (id) COLOCATE (a2)",
        "CREATE TABLE r2 (id INT PRIMARY KEY, x INT, FOREIGN KEY (x) REFERENCES t (id)) SHARD BY HASH (id) COLOCATE (t)",
        "CREATE TABLE r3 (id INT PRIMARY KEY, FOREIGN KEY (id) REFERENCES t (id)) BROADCAST",
        "CREATE TABLE r4 (id INT PRIMARY KEY, FOREIGN KEY (id) REFERENCES t (id))",
        "ALTER TABLE a4 ADD FOREIGN KEY (x) REFERENCES t (id)",
        "ALTER TABLE a4 ADD FOREIGN KEY (x) REFERENCES s (id)",
    ] {
        client.query_drop(statement).await?;
    }
    for table in ["a1", "a3", "r1", "r3", "r4"] {
        let orphan = format!("INSERT INTO {table} VALUES (987654)");
        ensure!(sql::error_of(&mut client, &orphan).await? == 1452, "{table}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn variables_that_mysql_fixes_for_a_transaction_may_be_set() -> Result<()> {
    let server = server::mysql_tool("mysqld")?.display().to_string();
    let cluster =
        UpCluster::start(&["--shards", "2", "--compute", "0", "--mariadbd", &server], None).await?;
    let mut client = cluster.connect().await?;
    let statements = [
        "CREATE DATABASE d",
        "USE d",
        "CREATE TABLE t (id INT AUTO_INCREMENT PRIMARY KEY, n INT UNIQUE, \
         at TIMESTAMP NOT NULL DEFAULT '2020-01-01') SHARD BY HASH (id)",
        "SET explicit_defaults_for_timestamp = 0, binlog_transaction_compression = 1, xa_detach_on_prepare = 0",
        "INSERT INTO t (n) VALUES (1), (2)",
        "BEGIN",
        // Only this session's setting turns the NULL into the current time.
        "INSERT INTO t (n, at) SELECT n + 10, NULL FROM t",
        "UPDATE t SET id = id + 1000 ORDER BY n LIMIT 3",
    ];
    sql::run(&mut client, &statements).await?;
    ensure!(sql::error_of(&mut client, "INSERT INTO t (n) SELECT 'x' FROM t").await? == 1366);
    sql::run(&mut client, &["COMMIT"]).await?;

    let read = "SELECT CONCAT_WS(':', n, id > 1000, YEAR(at) > 2020) FROM t ORDER BY n";
    let rows = sql::rows(&mut client, read).await?.concat();
    ensure!(rows == ["1:1:0", "2:1:0", "11:1:1", "12:0:1"], "{rows:?}");
    Ok(())
}
