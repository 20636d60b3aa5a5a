//! Tests tables that exist on a shard's server but not in the catalog.

use super::{ends_with, json};
use anyhow::{Result, ensure};
use shardline_tests::{UpCluster, server, sql, timing::HANG, wait};

#[tokio::test(flavor = "multi_thread")]
async fn they_are_refused_by_name_until_their_database_is_created() -> Result<()> {
    let mut cluster = UpCluster::start(&["--shards", "2"], None).await?;
    let mut client = cluster.connect().await?;
    let existing = [
        "CREATE DATABASE old CHARACTER SET latin1",
        "CREATE TABLE old.t (id INT AUTO_INCREMENT PRIMARY KEY, v INT)",
        "INSERT INTO old.t (v) VALUES (1), (2), (3)",
        "CREATE VIEW old.large AS SELECT id FROM old.t WHERE v > 1",
    ];
    sql::run(&mut cluster.connect_shard("s1").await?, &existing).await?;
    for statement in [
        "SELECT * FROM old.t",
        "INSERT INTO old.t (v) VALUES (4)",
        "UPDATE old.t SET v = 0",
        "DELETE FROM old.t",
    ] {
        // MySQL reports a missing database first.
        let error = sql::error_of(&mut client, statement).await?;
        ensure!(error == 1146 || (error == 1049 && server::is_mysql()), "{statement}: {error}");
    }
    let said = ends_with(&cluster, 0, &["backup", "create"]).await?;
    ensure!(said.contains("warning") && said.contains("old.t"), "{said}");

    let mut many = vec!["CREATE DATABASE other".to_owned()];
    many.extend(
        (0..202).map(|table| format!("CREATE TABLE other.t{table} (id INT) ENGINE=MEMORY")),
    );
    sql::run(&mut cluster.connect_shard("s2").await?, &many).await?;
    let omitted = &json(&cluster, &["backup", "create"]).await?["omitted"];
    ensure!(omitted[0] == "old.t" && omitted[200] == "(and 3 more tables)", "{omitted}");
    sql::run(&mut cluster.connect_shard("s2").await?, &["DROP DATABASE other"]).await?;

    sql::run(&mut client, &["CREATE DATABASE IF NOT EXISTS old"]).await?;
    ends_with(&cluster, 0, &["shard", "add", "s3", "--local"]).await?;
    sql::run(&mut client, &["INSERT INTO old.t (v) VALUES (4)"]).await?;
    for _ in 0..6 {
        let mut client = cluster.connect().await?;
        ensure!(sql::value(&mut client, "SELECT SUM(id) FROM old.t").await? == "10");
        ensure!(sql::value(&mut client, "SELECT COUNT(*) FROM old.large").await? == "3");
    }
    let backup = json(&cluster, &["backup", "create"]).await?;
    ensure!(backup["rows"] == 4 && backup["omitted"] == serde_json::json!([]), "{backup}");
    cluster.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn existing_programs_are_checked_and_backed_up() -> Result<()> {
    let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
    let mut existing = vec![
        "CREATE USER own@localhost",
        "GRANT ALL ON old.* TO own@localhost",
        "CREATE DATABASE old CHARACTER SET utf8mb4",
        "USE old",
        "CREATE TABLE t (id INT PRIMARY KEY)",
        "CREATE TABLE log (id INT PRIMARY KEY)",
        "CREATE PROCEDURE note(id INT) INSERT INTO log VALUES (id)",
        "CREATE DEFINER = own@localhost TRIGGER noted AFTER INSERT ON t FOR EACH ROW CALL note(NEW.id)",
        "CREATE FUNCTION total() RETURNS INT SQL SECURITY INVOKER RETURN (SELECT SUM(id) FROM log)",
        "CREATE SQL SECURITY INVOKER VIEW invoked AS SELECT id FROM log",
        "CREATE DEFINER = own@localhost VIEW defined AS SELECT total() AS total",
        "CREATE EVENT nightly ON SCHEDULE EVERY 1 DAY STARTS '2037-01-01' DO DELETE FROM t",
        "INSERT INTO t VALUES (7)",
    ];
    if !server::is_mysql() {
        existing.push("CREATE SEQUENCE ids");
        existing.push("CREATE TABLE numbered (id INT PRIMARY KEY DEFAULT NEXTVAL(ids), who TEXT DEFAULT USER())");
    }
    sql::run(&mut cluster.connect_shard("s2").await?, &existing).await?;
    let mut client = cluster.connect().await?;
    sql::run(&mut client, &["CREATE DATABASE IF NOT EXISTS old"]).await?;
    let warnings = sql::rows(&mut client, "SHOW WARNINGS").await?.concat().concat();
    ensure!(warnings.contains("EVENT nightly") && !warnings.contains("cannot"), "{warnings}");
    sql::run(
        &mut client,
        &["USE old", "CREATE USER u IDENTIFIED BY 'secret'", "GRANT SELECT ON invoked TO u"],
    )
    .await?;

    let mut user =
        mysql_async::Conn::new(cluster.options().user(Some("u")).pass(Some("secret"))).await?;
    sql::run(&mut user, &["USE old"]).await?;
    ensure!(sql::error_of(&mut user, "SELECT total()").await? == 1370);
    sql::run(&mut client, &["GRANT EXECUTE ON old.* TO u", "GRANT SELECT ON defined TO u"]).await?;
    ensure!(sql::error_of(&mut client, "ALTER TABLE log SHARD BY HASH (id)").await? == 1235);
    if !server::is_mysql() {
        ensure!(
            sql::error_of(&mut client, "ALTER TABLE numbered SHARD BY HASH (id)").await? == 1235
        );
    }
    wait::until("the jobs to end", HANG, async || {
        ensure!(cluster.catalog().await?.moves.is_empty());
        Ok(())
    })
    .await?;

    let backup = json(&cluster, &["backup", "create"]).await?;
    for is_restored in [false, true] {
        if is_restored {
            let id = backup["id"].as_str().unwrap_or_default();
            let said =
                ends_with(&cluster, 0, &["restore", "start", id, "--overwrite", "--yes"]).await?;
            ensure!(
                server::is_mysql() || said.contains("DEFAULT user() of old.numbered.who"),
                "{said}"
            );
        }
        ensure!(sql::error_of(&mut user, "SELECT total()").await? == 1142);
        ensure!(sql::error_of(&mut user, "SELECT id FROM invoked").await? == 1356);
        ensure!(sql::error_of(&mut user, "SELECT total FROM defined").await? == 1356);
        sql::run(&mut client, &["INSERT INTO t VALUES (1)"]).await?;
        ensure!(sql::value(&mut client, "SELECT total FROM defined").await? == "8");
    }
    let status = "SELECT status FROM information_schema.events";
    ensure!(sql::value(&mut client, status).await? == "DISABLED");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn outdated_sharding_declarations_do_not_stop_a_restore() -> Result<()> {
    let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
    let mut client = cluster.connect().await?;
    let schema = [
        "CREATE DATABASE d",
        "USE d",
        "CREATE TABLE a (id INT PRIMARY KEY) COMMENT 'shardline: hash(id)'",
        "CREATE TABLE b (id INT PRIMARY KEY) COMMENT 'shardline: hash(id) colocate a'",
        "ALTER TABLE a RENAME COLUMN id TO k",
        "CREATE TABLE c (id BIGINT PRIMARY KEY) SHARD BY RANGE (id) \
         (VALUES LESS THAN (99999999999) ON s1, VALUES LESS THAN (MAXVALUE) ON s2)",
        "INSERT INTO c VALUES (5)",
        "ALTER TABLE c MODIFY id INT",
    ];
    sql::run(&mut client, &schema).await?;
    let before = sql::rows(&mut client, "SHOW CREATE TABLE b").await?;
    let backup = json(&cluster, &["backup", "create"]).await?;
    let id = backup["id"].as_str().unwrap_or_default();
    let said = ends_with(&cluster, 0, &["restore", "start", id, "--overwrite", "--yes"]).await?;
    ensure!(said.contains("d.c is a single table"), "{said}");
    ensure!(sql::rows(&mut client, "SHOW CREATE TABLE b").await? == before);
    ensure!(sql::value(&mut client, "SELECT id FROM c").await? == "5");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn leftovers_and_unregistered_children_change_no_rows() -> Result<()> {
    let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
    let mut both = vec!["CREATE DATABASE d", "CREATE TABLE d.t (id INT PRIMARY KEY)"];
    both.extend((!server::is_mysql()).then_some("CREATE SEQUENCE d.ids"));
    let leftover = ["CREATE TRIGGER d.zero BEFORE INSERT ON d.t FOR EACH ROW SET NEW.id = 0"];
    let live = [
        "INSERT INTO d.t VALUES (1)",
        "CREATE TABLE d.parent (id INT PRIMARY KEY)",
        "CREATE DATABASE e",
        "CREATE TABLE e.child (id INT PRIMARY KEY, FOREIGN KEY (id) REFERENCES d.parent (id) ON DELETE CASCADE)",
        "INSERT INTO d.parent VALUES (1)",
    ];
    sql::run(&mut cluster.connect_shard("s1").await?, &[&both, &leftover[..]].concat()).await?;
    let mut owner = cluster.connect_shard("s2").await?;
    sql::run(&mut owner, &[&both, &live[..]].concat()).await?;

    let mut client = cluster.connect().await?;
    sql::run(&mut client, &["CREATE DATABASE IF NOT EXISTS d"]).await?;
    let warnings = sql::rows(&mut client, "SHOW WARNINGS").await?.concat().concat();
    ensure!(
        warnings.contains("`t` is not registered") && warnings.contains("e.child"),
        "{warnings}"
    );
    ensure!(sql::rows(&mut owner, "SHOW TRIGGERS FROM d").await?.is_empty());
    ensure!(
        server::is_mysql() || sql::error_of(&mut client, "SELECT NEXTVAL(d.ids)").await? == 1146
    );

    sql::run(&mut client, &["CREATE TABLE d.other (id INT PRIMARY KEY) SINGLE ON s1"]).await?;
    let transaction =
        ["BEGIN", "INSERT INTO d.other VALUES (1), (2)", "DELETE FROM d.parent", "COMMIT"];
    let refused = sql::run(&mut client, &transaction).await;
    ensure!(refused.is_err_and(|error| format!("{error:#}").contains("e.child")));
    sql::run(&mut client, &["ROLLBACK", "CREATE DATABASE IF NOT EXISTS e"]).await?;
    sql::run(&mut client, &transaction).await
}
