//! No write commits what it has derived from the rows of an aborted transaction.

use anyhow::{Result, ensure};
use futures_util::future::try_join_all;
use shardline_tests::{
    Cluster, ClusterConfig, UpCluster,
    released::{ALLOW_DECISIONS, BLOCK_DECISIONS},
    server::is_mysql,
    sql,
    timing::HANG,
    wait,
};

const SPLIT: &str =
    "SHARD BY RANGE (id) (VALUES LESS THAN (2) ON s1, VALUES LESS THAN (MAXVALUE) ON s2)";
const LOCK_ERRORS: [u16; 2] = [1205, 1213];

async fn start() -> Result<UpCluster> {
    let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
    let setup = [
        "CREATE DATABASE other",
        "CREATE TABLE other.copy (id INT PRIMARY KEY, v INT) SINGLE ON s2",
        "CREATE DATABASE d",
        "USE d",
        &format!("CREATE TABLE t (id INT PRIMARY KEY, v INT) {SPLIT}"),
        "CREATE TABLE one (id INT PRIMARY KEY, v INT, at DATETIME UNIQUE ON UPDATE NOW()) SINGLE ON s2",
        "CREATE TABLE child (id INT PRIMARY KEY, at DATETIME, FOREIGN KEY (at) REFERENCES one (at) ON UPDATE CASCADE) SINGLE ON s2",
        "CREATE TABLE copy (id INT PRIMARY KEY, v INT) SINGLE ON s2",
        "CREATE TABLE spread (id INT PRIMARY KEY, v INT) SHARD BY HASH (id)",
        "CREATE TABLE filled (id INT PRIMARY KEY, v INT) SINGLE ON s2",
        "CREATE TRIGGER fill BEFORE INSERT ON filled FOR EACH ROW BEGIN DECLARE x INT; SELECT v INTO x FROM one; SET NEW.v = x; END",
        "CREATE FUNCTION balance() RETURNS INT READS SQL DATA RETURN (SELECT v FROM one)",
        "INSERT INTO t VALUES (1, 1), (2, 1), (3, 1)",
        "INSERT INTO one VALUES (2, 1, '2020-01-01')",
        "INSERT INTO child VALUES (1, '2020-01-01')",
        "INSERT INTO copy VALUES (0, 1)",
    ];
    sql::run(&mut cluster.connect().await?, &setup).await?;
    Ok(cluster)
}

/// Leaves the value 100 in doubt on the second shard.
async fn leave_in_doubt(cluster: &UpCluster) -> Result<()> {
    sql::run(&mut cluster.connect_shard("s1").await?, &[BLOCK_DECISIONS]).await?;
    let mut client = cluster.connect().await?;
    // The first shard that locks a whole table is the anchor.
    let writes = [
        "BEGIN",
        "UPDATE d.t SET v = 100 WHERE id < 2",
        "UPDATE d.t SET v = 100 WHERE id = 2",
        "UPDATE d.one SET v = 100",
        "INSERT INTO d.t VALUES (7, 100)",
    ];
    sql::run(&mut client, &writes).await?;
    ensure!(sql::error_of(&mut client, "COMMIT").await? == 1213);
    Ok(())
}

async fn compensate(cluster: &UpCluster) -> Result<()> {
    sql::run(&mut cluster.connect_shard("s1").await?, &[ALLOW_DECISIONS]).await?;
    wait::until("the branch is compensated", HANG, async || {
        ensure!(sql::value(&mut cluster.connect().await?, "SELECT v FROM d.one").await? == "1");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_wait_for_their_in_doubt_sources() -> Result<()> {
    let cluster = start().await?;
    leave_in_doubt(&cluster).await?;
    let writes = [
        "INSERT INTO copy SELECT * FROM t WHERE id = 2",
        "INSERT INTO other.copy SELECT * FROM t WHERE id = 2",
        "INSERT INTO spread SELECT * FROM t",
        "INSERT INTO spread VALUES (9, (SELECT v FROM one))",
        "INSERT INTO copy VALUES (9, balance())",
        "UPDATE copy, t SET copy.v = t.v WHERE t.id = 2",
        "DELETE FROM copy WHERE EXISTS (SELECT 1 FROM one WHERE v = 100)",
        "CREATE TEMPORARY TABLE kept SELECT * FROM t",
        "CREATE TEMPORARY TABLE kept SELECT * FROM one",
        "SELECT GET_LOCK('a', 0), v FROM one",
        "CHECKSUM TABLE t",
        // None of these is a duplicate.
        "INSERT INTO t VALUES (7, 1)",
        "INSERT INTO t VALUES (0, 1), (7, 1)",
        "UPDATE t SET id = 7 WHERE id = 1",
        "BEGIN; INSERT INTO t VALUES (7, 1)",
        "BEGIN; INSERT INTO t VALUES (8, 1); INSERT INTO t VALUES (7, 1)",
    ];
    try_join_all(writes.map(async |write| {
        let mut client = cluster.connect().await?;
        let (before, write) = write.rsplit_once("; ").unwrap_or(("DO 0", write));
        sql::run(&mut client, &["USE d", before]).await?;
        ensure!(LOCK_ERRORS.contains(&sql::error_of(&mut client, write).await?), "{write}");
        Ok(())
    }))
    .await?;

    let mut client = cluster.connect().await?;
    sql::run(&mut client, &["USE d", "INSERT INTO copy SELECT * FROM t WHERE id = 3"]).await?;
    sql::run(&mut client, &["SET @n = 0"]).await?;
    sql::error_of(&mut client, "UPDATE one SET v = (@n := @n + v)").await?;
    sql::run(&mut client, &["UPDATE copy SET v = v + @n"]).await?;
    ensure!(sql::value(&mut client, "SELECT SUM(v) FROM copy").await? == "2");
    compensate(&cluster).await?;
    sql::run(&mut client, &writes[..8]).await?;
    ensure!(sql::value(&mut client, "SELECT SUM(v) FROM copy").await? == "4");
    ensure!(sql::value(&mut client, "SELECT YEAR(at) FROM child").await? == "2020");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_compensation_before_the_commit_fails_it() -> Result<()> {
    let cluster = start().await?;
    leave_in_doubt(&cluster).await?;
    let mut open = Vec::new();
    for (level, write) in [
        ("REPEATABLE READ", "INSERT INTO d.filled (id) VALUES (1)"),
        ("REPEATABLE READ", "SAVEPOINT a; UPDATE d.one SET v = (@v := v); ROLLBACK TO a"),
        ("READ COMMITTED", "DELETE FROM d.t WHERE id = 2 AND v = 1"),
    ] {
        let mut client = cluster.connect().await?;
        sql::run(
            &mut client,
            &[&format!("SET TRANSACTION ISOLATION LEVEL {level}"), "BEGIN", write],
        )
        .await?;
        open.push((client, write));
    }
    compensate(&cluster).await?;
    for (mut client, write) in open {
        ensure!(sql::error_of(&mut client, "COMMIT").await? == 1213, "{write}");
    }
    ensure!(sql::rows(&mut cluster.connect().await?, "SELECT v FROM d.filled").await?.is_empty());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn reads_beside_transfers_neither_fail_nor_see_half_of_one() -> Result<()> {
    let cluster = start().await?;
    let transfer = [
        "BEGIN",
        "UPDATE d.t SET v = v - 1 WHERE id = 1",
        "UPDATE d.t SET v = v + 1 WHERE id = 2",
        "COMMIT",
    ];
    let report = ["BEGIN", "SELECT * FROM d.one", "SELECT SUM(v) FROM d.t", "COMMIT"];
    let check =
        "CREATE PROCEDURE d.even(a INT, b INT) IF a + b <> 2 THEN SIGNAL SQLSTATE '45000'; END IF";
    let (sequence, next) =
        if is_mysql() { ("DO 0", "0") } else { ("CREATE SEQUENCE d.s", "NEXTVAL(d.s)") };
    sql::run(&mut cluster.connect().await?, &[check, sequence]).await?;
    let sums = [
        "SET TRANSACTION ISOLATION LEVEL READ COMMITTED; \
         CALL d.even((SELECT v FROM d.t WHERE id = 1), (SELECT v FROM d.t WHERE id = 2))",
        "CALL d.even((SELECT SUM(v) - IS_FREE_LOCK('a') FROM d.t), 0)",
        &format!("SELECT SUM(v), {next} INTO @sum, @next FROM d.t"),
        "CALL d.even(@sum, -1)",
    ];
    let runs = [transfer, report, report, sums]
        .map(async |script| sql::run(&mut cluster.connect().await?, &script.repeat(150)).await);
    try_join_all(runs).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unannounced_abort_fails_the_commit() -> Result<()> {
    let config = ClusterConfig { shards: 2, meta: 1, proxies: 2, ..ClusterConfig::default() };
    let mut cluster = Cluster::start(config).await?;
    let mut client = cluster.connect(0).await?;
    let setup = [
        "CREATE DATABASE d",
        &format!("CREATE TABLE d.t (id INT PRIMARY KEY, v INT) {SPLIT}"),
        "INSERT INTO d.t VALUES (1, 1), (2, 1)",
    ];
    sql::run(&mut client, &setup).await?;
    let mut open = Vec::new();
    for id in [1, 2] {
        let mut client = cluster.connect(0).await?;
        let write = format!("DELETE FROM d.t WHERE id = {id} AND v = 7");
        sql::run(&mut client, &["SET TRANSACTION ISOLATION LEVEL READ COMMITTED", "BEGIN", &write])
            .await?;
        open.push(client);
    }

    // All that remains of a compensated branch on the second shard, from a proxy that was cut off.
    let abort = "INSERT INTO _shardline.gtx (xid, state, participants, decided_at) \
        VALUES (REPEAT('x', 16), 2, x'00000002', UTC_TIMESTAMP(6))";
    let mut anchor = cluster.shards[0].connect().await?;
    sql::run(&mut anchor, &[abort]).await?;
    cluster.proxies[1].process.kill().await?;
    wait::until("the proxy is fenced", HANG, async || {
        let mut anchor = cluster.shards[0].connect().await?;
        ensure!(
            !sql::rows(&mut anchor, "SELECT 1 FROM _shardline.incarnation WHERE dead")
                .await?
                .is_empty()
        );
        Ok(())
    })
    .await?;

    sql::run(&mut open[0], &["COMMIT"]).await?;
    ensure!(sql::error_of(&mut open[1], "COMMIT").await? == 1213);
    Ok(())
}
