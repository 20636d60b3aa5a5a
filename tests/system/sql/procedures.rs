//! Tests that cross-shard procedures use the caller's transaction and privileges, and can be
//! killed.

use anyhow::{Context, Result, ensure};
use mysql_async::{Row, prelude::Queryable};
use shardline_tests::{Database, sql};
use std::time::Duration;

async fn start() -> Result<Database> {
    let made = [
        "CREATE TABLE t (id INT NOT NULL PRIMARY KEY, v INT NOT NULL) SHARD BY HASH (id)",
        "CREATE PROCEDURE fill(n INT) BEGIN DECLARE i INT DEFAULT 0; \
         WHILE i < n DO INSERT INTO t VALUES (i, i); SET i = i + 1; END WHILE; END",
    ];
    Database::create(&made).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_procedure_is_part_of_its_callers_transaction() -> Result<()> {
    let database = start().await?;
    let mut client = database.connect(1).await?;
    sql::run(&mut client, &["BEGIN", "CALL fill(30)"]).await?;
    ensure!(sql::value(&mut client, "SELECT COUNT(*) FROM t").await? == "30", "rows");
    sql::run(&mut client, &["ROLLBACK"]).await?;
    ensure!(sql::value(&mut client, "SELECT COUNT(*) FROM t").await? == "0", "rolled back");
    sql::run(&mut client, &["CALL fill(7)"]).await?;
    // The next row is there already: what was done before stays, as on one server.
    ensure!(sql::error_of(&mut client, "CALL fill(9)").await? == 1062, "an error");
    ensure!(sql::value(&mut client, "SELECT COUNT(*) FROM t").await? == "7", "rows");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_prepared_call_takes_parameters_and_gives_results() -> Result<()> {
    let database = start().await?;
    let mut client = database.connect(0).await?;
    let made = [
        "CALL fill(10)",
        "CREATE PROCEDURE above(IN least INT, IN what VARCHAR(20), OUT n INT) BEGIN \
         SELECT id, v, what FROM t WHERE id > least ORDER BY id; SELECT COUNT(*) INTO n FROM t WHERE id > least; END",
    ];
    sql::run(&mut client, &made).await?;
    for (least, expected) in [(6, 3), (8, 1)] {
        let mut results = client.exec_iter("CALL above(?, ?, @n)", (least, "it's 5?")).await?;
        let rows: Vec<Row> = results.collect().await?;
        ensure!(rows.len() == expected, "{rows:?}");
        let first: (i32, i32, String) =
            mysql_async::from_row(rows.into_iter().next().context("a row")?);
        ensure!(first == (least + 1, least + 1, "it's 5?".to_owned()), "{first:?}");
        results.drop_result().await?;
        ensure!(sql::value(&mut client, "SELECT @n").await? == expected.to_string(), "OUT");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_procedure_that_does_not_end_is_killed() -> Result<()> {
    let database = start().await?;
    let mut client = database.connect(0).await?;
    let made = [
        "CREATE PROCEDURE spin() BEGIN DECLARE CONTINUE HANDLER FOR SQLEXCEPTION BEGIN END; \
         WHILE TRUE DO BEGIN END; END WHILE; END",
        "CREATE PROCEDURE sleepy() BEGIN DECLARE CONTINUE HANDLER FOR SQLEXCEPTION BEGIN END; \
         WHILE TRUE DO DO SLEEP(0.01); END WHILE; END",
    ];
    sql::run(&mut client, &made).await?;
    let mut other = database.connect(1).await?;
    for name in ["spin", "sleepy"] {
        let id = sql::value(&mut client, "SELECT CONNECTION_ID()").await?;
        let call = format!("CALL {name}()");
        let (called, killed) = tokio::join!(sql::error_of(&mut client, &call), async {
            tokio::time::sleep(Duration::from_millis(300)).await;
            other.query_drop(format!("KILL QUERY {id}")).await
        });
        killed?;
        ensure!(called? == 1317, "{name}");
        ensure!(sql::value(&mut client, "SELECT 1").await? == "1", "the session goes on");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn handlers_catch_no_kill_and_no_lock_timeout_in_a_function() -> Result<()> {
    let database = start().await?;
    let (mut client, mut holder) = (database.connect(0).await?, database.connect(0).await?);
    let setup = [
        "CREATE TABLE held (id INT PRIMARY KEY, n INT) SHARD BY HASH (id)",
        "INSERT INTO held VALUES (1, 0), (2, 0)",
        "CREATE PROCEDURE transfer() BEGIN DECLARE CONTINUE HANDLER FOR SQLEXCEPTION BEGIN END; \
         DO GET_LOCK(DATABASE(), 0); UPDATE held SET n = n - 1 WHERE id = 1; \
         UPDATE held SET n = n + 1 WHERE id = 2; END",
        "CREATE FUNCTION transfers() RETURNS INT READS SQL DATA BEGIN CALL transfer(); RETURN 1; END",
    ];
    sql::run(&mut client, &setup).await?;
    sql::run(&mut holder, &["BEGIN", "UPDATE held SET n = 5 WHERE id = 1"]).await?;

    let kill = format!("KILL QUERY {}", sql::value(&mut client, "SELECT CONNECTION_ID()").await?);
    let killing =
        shardline_tests::wait::until("the call runs", shardline_tests::timing::HANG, async || {
            let mut other = database.connect(0).await?;
            ensure!(sql::value(&mut other, "SELECT IS_FREE_LOCK(DATABASE())").await? == "0");
            sql::run(&mut other, &[&kill]).await
        });
    ensure!(tokio::try_join!(sql::error_of(&mut client, "CALL transfer()"), killing)?.0 == 1317);

    sql::run(&mut client, &["SET innodb_lock_wait_timeout = 1"]).await?;
    ensure!(sql::error_of(&mut client, "SELECT transfers()").await? == 1205);
    ensure!(sql::value(&mut client, "SELECT n FROM held WHERE id = 2").await? == "0");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_invoker_procedure_has_its_callers_privileges() -> Result<()> {
    let database = start().await?;
    let mut client = database.connect(0).await?;
    let made = [
        "CREATE PROCEDURE emptied() SQL SECURITY INVOKER DELETE FROM t",
        "CREATE PROCEDURE counted() SELECT COUNT(*) FROM t",
        "CREATE USER app IDENTIFIED BY 'secret'",
        "GRANT SELECT ON t TO app",
    ];
    sql::run(&mut client, &made).await?;
    let options = database.options(0).user(Some("app")).pass(Some("secret"));
    let mut app = sql::connect(options).await?;
    ensure!(sql::error_of(&mut app, "CALL counted()").await? == 1370, "EXECUTE is missing");
    sql::run(&mut client, &[format!("GRANT EXECUTE ON {}.* TO app", database.name)]).await?;
    let mut refused = 0;
    for _ in 0..100 {
        // The other proxy's change is on its way.
        match sql::value(&mut app, "CALL counted()").await {
            Ok(count) => {
                ensure!(count == "0", "{count}");
                refused = sql::error_of(&mut app, "CALL emptied()").await?;
                break;
            }
            Err(_) => tokio::time::sleep(Duration::from_millis(20)).await,
        }
    }
    ensure!(refused == 1142, "{refused}");
    Ok(())
}
