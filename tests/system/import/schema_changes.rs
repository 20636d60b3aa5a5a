//! Schema changes and cascades on the source, during the copy and afterwards.

use super::{cluster, fill};
use anyhow::{Result, ensure};
use shardline_tests::{
    import::{Source, compare},
    replica::{run_tool, tool},
    server::is_mysql,
    sql, wait,
};
use std::{process::Stdio, time::Duration};

const OBJECTS: &str = "SELECT routine_name FROM information_schema.routines WHERE routine_schema = 'shop' \
    UNION ALL SELECT CONCAT(trigger_name, action_order) FROM information_schema.triggers WHERE trigger_schema = 'shop'";

#[tokio::test(flavor = "multi_thread")]
async fn the_copy_follows_schema_changes_in_every_phase() -> Result<()> {
    let (source, (cluster, import)) = tokio::try_join!(Source::start("shop"), cluster(2))?;
    fill(&source).await?;
    let mut old = source.server.connect().await?;
    let statements = [
        "USE shop",
        "CREATE TABLE big_slow (id INT PRIMARY KEY, v LONGTEXT)",
        "INSERT INTO big_slow SELECT id, REPEAT('x', 8000) FROM big",
        "CREATE TABLE big_parent (id INT PRIMARY KEY, code INT NOT NULL UNIQUE)",
        "CREATE TABLE big_child (id INT PRIMARY KEY, code INT, FOREIGN KEY (code) REFERENCES big_parent (code) \
         ON UPDATE CASCADE ON DELETE SET NULL)",
        "INSERT INTO big_parent SELECT id, id FROM big WHERE id <= 20",
        "INSERT INTO big_child SELECT id, id % 20 + 1 FROM big WHERE id <= 60",
    ];
    sql::run(&mut old, &statements).await?;
    import
        .json(&format!("start {} --max-mbps 1 --no-wait --yes", source.arguments("shop")))
        .await?;
    wait::until("the copy runs", Duration::from_secs(180), || async {
        let view = import.json("status 1").await?;
        ensure!(view["state"] == "copying", "{view}");
        Ok(())
    })
    .await?;
    let mut root = cluster.connect().await?;
    let during_copy = [
        "USE shop",
        "UPDATE big_slow SET v = 'before' WHERE id % 100 = 0",
        "ALTER TABLE big_slow CHANGE v w LONGTEXT, ADD n INT DEFAULT 3 FIRST",
        "UPDATE big_slow SET n = id WHERE id % 50 = 0",
        // The cluster does not have this table yet.
        "CREATE TABLE fresh (id INT AUTO_INCREMENT PRIMARY KEY, v INT)",
        "INSERT INTO fresh (v) VALUES (1), (2)",
        "UPDATE fresh SET v = LAST_INSERT_ID() + 10",
        "RENAME TABLE country TO land",
        "UPDATE big_parent SET code = code + 100 WHERE id <= 3",
        "DELETE FROM big_parent WHERE id = 4",
    ];
    sql::run(&mut root, &during_copy).await?;
    ensure!(sql::value(&mut root, "SELECT SUM(v) FROM fresh").await? == "22");
    import.ends_with(0, "throttle 1 --max-mbps 0").await?;
    ensure!(import.json("watch 1").await?["verification"]["repaired"] == 0);

    let file = source.server.folder().join("rows.txt");
    std::fs::write(&file, "1001\tloaded\n1002\tloaded\n")?;
    let load = format!("LOAD DATA LOCAL INFILE '{}' INTO TABLE shop.big", file.display());
    sql::run(&mut old, &["SET GLOBAL local_infile = 1"]).await?;
    let login = (cluster.sql_port(), "root", "");
    run_tool(tool("mariadb", "mysql")?, login, &["--local-infile=1", "-e", &load], Stdio::null())
        .await?;
    let afterwards = [
        "ALTER TABLE big ADD c INT DEFAULT 5 AFTER id, ADD KEY (v)",
        "UPDATE big SET c = id WHERE id > 800",
        "ALTER TABLE big_child ADD made DATETIME(6) DEFAULT CURRENT_TIMESTAMP(6)",
        "UPDATE big_parent SET code = code + 100 WHERE id BETWEEN 5 AND 7",
        "DELETE FROM big_parent WHERE id IN (8, 9)",
        "SET foreign_key_checks = 0",
        "DELETE FROM big_parent WHERE id = 10",
        "SET foreign_key_checks = 1",
        "CREATE TABLE big_copy (id INT PRIMARY KEY, v TEXT)",
        "INSERT INTO big_copy SELECT id, v FROM big",
        "TRUNCATE fresh",
        "DROP TABLE big_slow",
        "DROP PROCEDURE take_ticket",
        "CREATE PROCEDURE nothing() DO 1",
        "CREATE OR REPLACE VIEW a_fewer AS SELECT id FROM big WHERE id > 1000",
        "CREATE TRIGGER first_entry AFTER INSERT ON checked_entry FOR EACH ROW PRECEDES count_entry SET @a = 1",
        "/*M! ALTER DATABASE shop COMMENT 'sales' */",
        "CREATE DATABASE unrelated",
        "CREATE TABLE unrelated.t (a INT)",
        "INSERT INTO unrelated.t VALUES (1)",
    ];
    sql::run(&mut old, &afterwards).await?;
    let view = import.json("verify 1").await?;
    ensure!(
        view["verification"]["differing"] == 0 && view["left_out"] == serde_json::json!([]),
        "{view}"
    );
    // A change in statement format has no rows to apply, so the import verifies by itself.
    sql::run(
        &mut old,
        &["SET binlog_format = STATEMENT", "UPDATE big SET v = 'statement' WHERE id = 3"],
    )
    .await?;
    wait::until("the row is repaired", Duration::from_secs(120), || async {
        ensure!(import.json("status 1").await?["verification"]["repaired"] == 1);
        Ok(())
    })
    .await?;

    import.ends_with(0, "cutover 1 --old-server unchanged --yes").await?;
    let shown = sql::rows(&mut root, "SHOW CREATE DATABASE shop").await?;
    ensure!(is_mysql() || shown[0][1].contains("sales"), "{shown:?}");
    let in_cluster = [
        "ALTER TABLE big DROP c",
        "CREATE TABLE big_new (id INT PRIMARY KEY, v INT)",
        "INSERT INTO big_new VALUES (1, 1), (2, 2), (3, 3)",
        "DELETE FROM big_parent WHERE id = 11",
        "DROP TRIGGER first_entry",
        "CREATE FUNCTION one() RETURNS INT DETERMINISTIC RETURN 1",
    ];
    sql::run(&mut root, &in_cluster).await?;
    import.ends_with(0, "finish 1 --yes").await?;
    let (mut own, mut other) =
        (sql::rows(&mut old, OBJECTS).await?, sql::rows(&mut root, OBJECTS).await?);
    own.sort();
    other.sort();
    ensure!(own == other, "{own:?} {other:?}");
    compare(&mut old, &mut root, "shop").await.map(drop)
}
