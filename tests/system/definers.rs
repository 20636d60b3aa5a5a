//! Views and routines run with their definer's privileges, and the backend account has no more than
//! clients' statements need.

use anyhow::{Result, ensure};
use shardline_tests::{Cluster, ClusterConfig, sql, up::client_options};

async fn start() -> Result<(Cluster, mysql_async::Conn, mysql_async::Conn)> {
    let config = ClusterConfig { shards: 2, meta: 1, proxies: 1, ..Default::default() };
    let cluster = Cluster::start(config).await?;
    let mut root = cluster.connect(0).await?;
    let statements = [
        "CREATE DATABASE bank",
        "CREATE DATABASE own",
        "CREATE TABLE bank.t (id INT PRIMARY KEY, v INT) SHARD BY HASH (id)",
        "CREATE TABLE bank.secret (id INT PRIMARY KEY)",
        "INSERT INTO bank.t VALUES (1, 1), (2, 2), (3, 3)",
        "CREATE USER app IDENTIFIED BY 'p'",
        "GRANT SELECT ON bank.t TO app",
        "GRANT ALL PRIVILEGES ON own.* TO app",
    ];
    sql::run(&mut root, &statements).await?;
    let options = client_options(cluster.proxies[0].port()).user(Some("app")).pass(Some("p"));
    let app = sql::connect(options).await?;
    Ok((cluster, root, app))
}

#[tokio::test(flavor = "multi_thread")]
async fn an_own_view_or_routine_grants_nothing() -> Result<()> {
    let (_cluster, mut root, mut app) = start().await?;
    let own = [
        "CREATE VIEW own.v AS SELECT * FROM bank.t",
        "CREATE PROCEDURE own.p() DELETE FROM bank.t",
        "CREATE FUNCTION own.f() RETURNS INT READS SQL DATA RETURN (SELECT COUNT(*) FROM bank.secret)",
    ];
    sql::run(&mut app, &own).await?;
    ensure!(sql::value(&mut app, "SELECT COUNT(*) FROM own.v").await? == "3");
    for (statement, error) in [
        ("UPDATE own.v SET v = 0", 1356),
        ("DELETE FROM own.v WHERE id = 1", 1356),
        ("CALL own.p()", 1142),
        ("SELECT own.f()", 1142),
        ("CREATE DEFINER = root VIEW own.w AS SELECT 1", 1227),
        ("CREATE DEFINER = root PROCEDURE own.q() DO 1", 1227),
        ("SELECT LOAD_FILE('/etc/hostname')", 1227),
    ] {
        let found = sql::error_of(&mut app, statement).await?;
        ensure!(found == error, "{statement}: {found}");
    }
    // What a DBA defines works with the DBA's privileges, unless it says INVOKER.
    let granted = [
        "CREATE VIEW own.theirs AS SELECT * FROM bank.secret",
        "CREATE SQL SECURITY INVOKER VIEW own.invoked AS SELECT * FROM bank.secret",
        "CREATE PROCEDURE own.raise() UPDATE bank.t SET v = v + 1",
        "REVOKE SELECT ON bank.t FROM app",
    ];
    sql::run(&mut root, &granted).await?;
    sql::run(&mut app, &["SELECT * FROM own.theirs", "CALL own.raise()"]).await?;
    for view in ["own.invoked", "own.v"] {
        ensure!(sql::error_of(&mut app, &format!("SELECT * FROM {view}")).await? == 1356, "{view}");
    }
    ensure!(sql::error_of(&mut root, "SELECT * FROM own.v").await? == 1356);
    ensure!(sql::value(&mut root, "SELECT SUM(v) FROM bank.t").await? == "9");
    let shown = sql::rows(&mut root, "SHOW CREATE VIEW own.v").await?.concat().concat();
    ensure!(shown.contains("DEFINER=`app`@`%` SQL SECURITY DEFINER"), "{shown}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_backend_account_reaches_no_file_and_no_account() -> Result<()> {
    let (cluster, mut root, mut app) = start().await?;
    // The proxy does not know what this function does, so only the server can deny it. A process reads
    // the bodies once after its start, but not their security, so both definitions say INVOKER.
    let known = "CREATE FUNCTION own.f() RETURNS INT DETERMINISTIC SQL SECURITY INVOKER RETURN 0";
    sql::run(&mut root, &[known]).await?;
    for shard in &cluster.shards {
        let replaced = [
            "DROP FUNCTION own.f",
            "CREATE FUNCTION own.f() RETURNS INT READS SQL DATA SQL SECURITY INVOKER \
             RETURN (SELECT COUNT(*) FROM mysql.db)",
        ];
        sql::run(&mut shard.connect().await?, &replaced).await?;
    }
    for _ in 0..4 {
        // The same pooled connection serves both.
        ensure!(sql::value(&mut root, "SELECT COUNT(*) > 0 FROM mysql.user").await? == "1");
        // A result of 0 is from the first definition, and any other from `mysql.db`.
        let found = sql::value(&mut app, "SELECT own.f()").await;
        ensure!(
            found.as_ref().is_err_and(|it| format!("{it:#}").contains("ERROR 1142")),
            "{found:?}"
        );
    }
    let global = "SELECT COUNT(*), SUM(file_priv = 'Y' OR super_priv = 'Y') FROM mysql.user \
                  WHERE user LIKE 'shardline-%'";
    let found = sql::rows(&mut cluster.shards[0].connect().await?, global).await?.concat();
    ensure!(found[0] != "0" && found[1] == "0", "{found:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn current_user_in_a_view_is_its_definer() -> Result<()> {
    let (_cluster, mut root, mut app) = start().await?;
    let select = "SELECT * FROM bank.t WHERE id = IF(CURRENT_USER LIKE 'root@%', 1, 2)";
    let views = [
        format!("CREATE VIEW own.of_definer AS {select}"),
        format!("CREATE SQL SECURITY INVOKER VIEW own.of_invoker AS {select}"),
        "CREATE FUNCTION own.seen() RETURNS INT READS SQL DATA RETURN (SELECT id FROM own.of_definer)".to_owned(),
    ];
    sql::run(&mut root, &views).await?;
    sql::run(&mut app, &["SET NAMES utf8mb4 COLLATE utf8mb4_unicode_ci"]).await?;
    ensure!(sql::value(&mut app, "SELECT id FROM own.of_definer").await? == "1");
    ensure!(sql::value(&mut app, "SELECT id FROM own.of_invoker").await? == "2");
    for call in ["SELECT own.seen()", "SELECT own.seen() FROM bank.t WHERE id = 2"] {
        ensure!(sql::value(&mut app, call).await? == "1", "{call}");
    }
    sql::run(&mut app, &["UPDATE own.of_definer SET v = 0"]).await?;
    ensure!(sql::value(&mut app, "SELECT id FROM bank.t WHERE v = 0").await? == "1");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn current_user_in_a_view_of_a_role_is_empty() -> Result<()> {
    let (_cluster, mut root, mut app) = start().await?;
    let setup = [
        "CREATE ROLE reader",
        "GRANT SELECT ON bank.* TO reader",
        "CREATE DEFINER = reader VIEW own.of_role AS SELECT CURRENT_USER() AS name FROM bank.t WHERE id = 1",
    ];
    sql::run(&mut root, &setup).await?;
    ensure!(sql::value(&mut app, "SELECT name FROM own.of_role").await? == "@");
    Ok(())
}
