//! Tests stateful function calls in cases with no single-server equivalent: across proxies, under
//! privileges, and where they are rejected.

use anyhow::{Result, ensure};
use mysql_async::{Conn, OptsBuilder, prelude::Queryable};
use shardline_tests::{Cluster, ClusterConfig, sql, up::client_options};

const REFUSED: u16 = 1235;

#[tokio::test(flavor = "multi_thread")]
async fn calls_mean_the_same_to_all_sessions() -> Result<()> {
    let yaml = "users: {root: {password: ''}, other: {password: '', rights: ['SELECT, EXECUTE ON e.*']}}\n".into();
    let config = ClusterConfig { shards: 2, meta: 1, yaml, ..Default::default() };
    let cluster = Cluster::start(config).await?;
    let (mut here, mut there) = (cluster.connect(0).await?, cluster.connect(1).await?);
    let made = [
        "CREATE DATABASE d",
        "CREATE DATABASE e",
        "USE d",
        "CREATE TABLE t (k INT PRIMARY KEY, v INT, s TEXT, FULLTEXT (s)) SHARD BY HASH (k)",
    ];
    sql::run(&mut here, &made).await?;
    for key in 1..=8 {
        sql::run(&mut here, &[format!("INSERT INTO t (k) VALUES ({key})")]).await?;
    }
    // The first transaction of a database that writes several shards, and has locked rows of them before.
    let first = ["BEGIN", "SELECT k FROM t FOR UPDATE", "UPDATE t SET v = k", "COMMIT"];
    sql::run(&mut here, &first).await?;

    for counted in
        ["SELECT COUNT(*) INTO @n FROM t", "SELECT ((SELECT COUNT(*) FROM t)) INTO @n LIMIT 1"]
    {
        let plan =
            sql::rows(&mut here, &format!("EXPLAIN SHARDING {counted}")).await?.concat().concat();
        ensure!(plan.contains("_shardline_groups"), "rows are brought: {plan}");
    }

    // The other proxy has a plan of before.
    ensure!(sql::error_of(&mut there, "SELECT e.n()").await? == 1305);
    let function =
        "CREATE FUNCTION e.n() RETURNS INT READS SQL DATA RETURN (SELECT COUNT(*) FROM d.t)";
    sql::run(&mut here, &[function]).await?;
    ensure!(sql::value(&mut there, "SELECT e.n()").await? == "8");
    let options: OptsBuilder = client_options(cluster.proxies[0].port()).user(Some("other"));
    // The function reads with its definer's privileges.
    ensure!(sql::value(&mut sql::connect(options).await?, "SELECT e.n()").await? == "8");

    sql::run(&mut here, &["DO GET_LOCK('one', 0)"]).await?;
    ensure!(sql::value(&mut there, "SELECT IS_USED_LOCK('one')").await? == here.id().to_string());
    // The connection that had them goes to the next session.
    sql::run(&mut here, &["DO RELEASE_LOCK('one')"]).await?;
    let mut next = cluster.connect(0).await?;
    sql::run(&mut next, &["SELECT GET_LOCK(CONCAT('k', k), 0) FROM d.t"]).await?;
    ensure!(sql::value(&mut there, "SELECT IS_USED_LOCK('k7')").await? == next.id().to_string());

    sql::run(&mut here, &["CREATE SEQUENCE q", "DO NEXTVAL(q)"]).await?;
    ensure!(sql::value(&mut next, "SELECT NEXTVAL(d.q)").await? == "2");
    ensure!(sql::value(&mut here, "SELECT LASTVAL(q)").await? == "1");
    // A database at home on another shard.
    sql::run(&mut here, &["CREATE DATABASE far", "CREATE SEQUENCE far.q START 10"]).await?;
    let all = "SELECT NEXTVAL(q) + NEXTVAL(far.q) + GET_LOCK('q', 0) FROM t WHERE k = 7";
    ensure!(sql::value(&mut here, all).await? == "14");
    let made = "CREATE TABLE far.t (k INT PRIMARY KEY, v INT) SHARD BY HASH (k)";
    sql::run(&mut here, &[made]).await?;
    for v in [1, 2] {
        here.exec_drop("INSERT INTO far.t VALUES (NEXTVAL(far.q), ?)", (v,)).await?;
    }
    ensure!(sql::value(&mut here, "SELECT v FROM far.t WHERE k = 12").await? == "2");
    // A prepared statement stays in its database.
    sql::run(&mut here, &["USE far"]).await?;
    let counts = here.prep("SELECT COUNT(*) FROM t WHERE k > ?").await?;
    sql::run(&mut here, &["USE d"]).await?;
    ensure!(here.exec_first(counts, (0,)).await? == Some(2));
    what_would_see_one_shard_is_refused(&mut here).await
}

async fn what_would_see_one_shard_is_refused(client: &mut Conn) -> Result<()> {
    let made = [
        "CREATE TRIGGER early BEFORE INSERT ON t FOR EACH ROW SET NEW.v = later()",
        "CREATE TABLE keyless (k INT NOT NULL) SHARD BY HASH (k)",
        "CREATE FUNCTION logged() RETURNS INT READS SQL DATA RETURN (SELECT COUNT(*) FROM keyless)",
        "CREATE TABLE copies (k INT PRIMARY KEY) BROADCAST",
        "INSERT INTO copies VALUES (1)",
        "CREATE FUNCTION dice() RETURNS INT NO SQL RETURN RAND() * 6",
        "CREATE VIEW w AS SELECT k FROM t",
    ];
    sql::run(client, &made).await?;
    // Triggers see all shards, also through a function that is created after them.
    let later = [
        "CREATE FUNCTION later() RETURNS INT READS SQL DATA RETURN (SELECT COUNT(*) FROM w)",
        "INSERT INTO t (k) VALUES (900)",
        "CREATE TRIGGER dice BEFORE INSERT ON copies FOR EACH ROW SET NEW.k = 2 + dice()",
        "INSERT INTO copies VALUES (0)",
        "INSERT INTO keyless VALUES (logged())",
    ];
    sql::run(client, &later).await?;
    let counted = "SELECT v + 1 = (SELECT COUNT(*) FROM t) FROM t WHERE k = 900";
    ensure!(sql::value(client, counted).await? == "1");
    for statement in [
        "CREATE TABLE u (k INT PRIMARY KEY, who VARCHAR(80) DEFAULT (USER()))",
        "LOAD DATA LOCAL INFILE 'x' INTO TABLE t (k) SET v = (SELECT COUNT(*) FROM w)",
        "CREATE TABLE u (at DATETIME ON UPDATE NOW() PRIMARY KEY) SHARD BY HASH (at)",
        "ALTER TABLE copies ADD u CHAR(36) DEFAULT (UUID())",
        "ALTER TABLE t DROP k",
        "SET completion_type = 1",
    ] {
        let error = sql::error_of(client, statement).await?;
        ensure!(error == REFUSED, "{statement}: {error}");
    }
    Ok(())
}
