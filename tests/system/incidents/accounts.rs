//! Accounts by host, their limits, the password policy, and what the system tables show them.

use super::{SOON, fails, items, log_in, run, shop};
use anyhow::{Result, ensure};
use mysql_async::Conn;
use shardline_tests::{sql, wait};

fn refusal(login: Result<Conn>) -> Option<u16> {
    login.err()?.chain().find_map(|cause| sql::error_number(cause.downcast_ref()?))
}

#[tokio::test(flavor = "multi_thread")]
async fn an_account_stays_within_its_limits() -> Result<()> {
    let (cluster, mut root, mut app) = shop().await?;
    sql::run(&mut root, &["ALTER USER app WITH MAX_USER_CONNECTIONS 1 MAX_ROWS 10"]).await?;
    ensure!(refusal(log_in(&cluster, "app", "p").await) == Some(1226));
    ensure!(sql::rows(&mut app, "SELECT id FROM orders LIMIT 10").await?.len() == 10);
    for many in [
        "SELECT id FROM orders",
        "SELECT id FROM orders ORDER BY id",
        "SELECT seq FROM seq_1_to_11",
    ] {
        fails(&mut app, many, 1226, "max_rows").await?;
    }
    run(&cluster, "account set app --statement-ms-max 200").await?;
    fails(&mut app, "SELECT SLEEP(600) FROM orders WHERE id = 1", 1969, "").await?;
    let accounts = items(&cluster, "account list").await?;
    ensure!(accounts[0]["user"] == "app" && accounts[0]["rows_max"] == 10, "{accounts:?}");
    app.disconnect().await?;
    wait::until("the connection is free", SOON, || log_in(&cluster, "app", "p")).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn passwords_follow_the_policy() -> Result<()> {
    let (cluster, mut root, _app) = shop().await?;
    run(&cluster, "policy set passwords length_min=8 character_classes_min=2 failed_logins_max=2")
        .await?;
    fails(&mut root, "CREATE USER li IDENTIFIED BY 'a1'", 1819, "8 characters").await?;
    fails(&mut root, "ALTER USER app IDENTIFIED BY 'onlyletters'", 1819, "").await?;

    sql::run(&mut root, &["ALTER USER app PASSWORD EXPIRE"]).await?;
    ensure!(items(&cluster, "account list").await?[0]["state"] == "expired");
    let options = cluster.options().user(Some("app")).pass(Some("p"));
    let mut app = sql::connect(
        options.max_allowed_packet(Some(1 << 20)).wait_timeout(Some(60)).prefer_socket(false),
    )
    .await?;
    fails(&mut app, "SELECT 1", 1820, "").await?;
    sql::run(&mut app, &["SET PASSWORD = PASSWORD('letters and 1')", "SELECT 1"]).await?;

    for _ in 0..2 {
        ensure!(refusal(log_in(&cluster, "app", "wrong").await) == Some(1045));
    }
    ensure!(refusal(log_in(&cluster, "app", "letters and 1").await) == Some(4150));
    sql::run(&mut root, &["ALTER USER app ACCOUNT UNLOCK"]).await?;
    log_in(&cluster, "app", "letters and 1").await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_most_specific_host_wins_and_sees_only_its_columns() -> Result<()> {
    let (cluster, mut root, _app) = shop().await?;
    sql::run(&mut root, &[
        "CREATE TABLE cards (id INT PRIMARY KEY)",
        "CREATE DATABASE payroll",
        "CREATE USER app@'127.0.0.%' IDENTIFIED BY 'near', far@'10.0.0.0/255.0.0.0' IDENTIFIED BY 'p'",
        "GRANT SELECT (id, total), UPDATE (total) ON shop.orders TO app@'127.0.0.%'",
        "GRANT SELECT ON *.* TO far@'10.0.0.0/255.0.0.0'",
    ]).await?;
    ensure!(refusal(log_in(&cluster, "app", "p").await) == Some(1045));
    ensure!(refusal(log_in(&cluster, "far", "p").await) == Some(1045));
    let mut near = log_in(&cluster, "app", "near").await?;
    ensure!(sql::value(&mut near, "SELECT CURRENT_USER()").await? == "app@127.0.0.%");
    sql::run(
        &mut near,
        &["SELECT SUM(total) FROM orders", "UPDATE orders SET total = 2 WHERE id = 1"],
    )
    .await?;
    fails(&mut near, "SELECT id FROM orders WHERE customer = 1", 1143, "customer").await?;
    fails(&mut near, "UPDATE orders SET customer = 1", 1143, "customer").await?;
    sql::run(&mut root, &["GRANT INSERT (id, customer) ON shop.orders TO app@'127.0.0.%'"]).await?;
    fails(
        &mut near,
        "INSERT INTO orders (id) VALUES (1) ON DUPLICATE KEY UPDATE total = 3",
        1143,
        "id",
    )
    .await?;
    sql::run(&mut root, &["REVOKE INSERT (id, customer) ON shop.orders FROM app@'127.0.0.%'"])
        .await?;

    for (query, expected) in [
        ("SHOW TABLES", "orders"),
        ("SHOW COLUMNS FROM orders", "id total"),
        (
            "SELECT schema_name FROM information_schema.schemata ORDER BY 1",
            "information_schema shop",
        ),
        (
            "SELECT table_name FROM information_schema.tables WHERE table_schema <> 'information_schema'",
            "orders",
        ),
        (
            "SELECT column_name FROM information_schema.columns WHERE table_schema = 'shop' ORDER BY 1",
            "id total",
        ),
    ] {
        let names = Vec::from_iter(
            sql::rows(&mut near, query).await?.into_iter().map(|row| row[0].clone()),
        );
        ensure!(names.join(" ") == expected, "{query}: {names:?}");
    }
    let accounts =
        sql::rows(&mut root, "SELECT user, host, select_priv FROM mysql.user ORDER BY 1, 2")
            .await?;
    let expected = [
        ["app", "%", "N"],
        ["app", "127.0.0.%", "N"],
        ["far", "10.0.0.0/255.0.0.0", "Y"],
        ["root", "%", "Y"],
    ];
    ensure!(accounts == expected, "{accounts:?}");
    Ok(())
}
