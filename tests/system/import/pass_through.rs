//! Clients of a proxy and direct clients of the old server, while statements pass through.

use super::cluster;
use anyhow::{Result, ensure};
use mysql_async::{Conn, prelude::Queryable};
use shardline_tests::{import::Source, sql};

const WRITE: &str = "UPDATE shop.t SET v = v + 1 WHERE id = 1";
const READ: &str = "SELECT v FROM shop.t WHERE id = 1";

#[tokio::test(flavor = "multi_thread")]
async fn locks_and_snapshots_include_direct_clients() -> Result<()> {
    let (source, (cluster, import)) = tokio::try_join!(Source::start("shop"), cluster(2))?;
    source
        .run(&[
            "SET GLOBAL local_infile = ON",
            "CREATE DATABASE shop",
            "CREATE TABLE shop.t (id INT PRIMARY KEY, v INT)",
            "CREATE TABLE shop.gone (id INT PRIMARY KEY)",
            "INSERT INTO shop.t VALUES (1, 0)",
            "INSERT INTO shop.gone VALUES (1)",
            "CREATE PROCEDURE shop.shows(name VARCHAR(9)) BEGIN DECLARE n DECIMAL(5,2) DEFAULT 1.5; \
             SELECT n, name, id FROM t; END",
            "CREATE PROCEDURE shop.member(e ENUM('a', 'b')) SELECT e + 0",
            "CREATE FUNCTION shop.sets() RETURNS INT DETERMINISTIC BEGIN SET @z = 42; RETURN 1; END",
            "CREATE PROCEDURE shop.books(day DATE) BEGIN DECLARE last DATE; \
             DECLARE EXIT HANDLER FOR SQLEXCEPTION ROLLBACK; START TRANSACTION; \
             INSERT INTO gone VALUES (2); SET last = CONCAT(LAST_DAY(day), ' '); \
             INSERT INTO gone VALUES (DAY(last) + sets()); SELECT last; COMMIT; END",
        ])
        .await?;
    import.json(&format!("start {} --yes", source.arguments("shop"))).await?;
    let (mut app, mut direct) = tokio::try_join!(cluster.connect(), source.server.connect())?;
    sql::run(&mut direct, &["SET lock_wait_timeout = 1, innodb_lock_wait_timeout = 1"]).await?;
    sql::run(&mut app, &["CREATE DATABASE other", "CREATE TABLE other.t (id INT PRIMARY KEY)"])
        .await?;
    assert_eq!(sql::rows(&mut app, "CALL shop.shows('a')").await?, [["1.50", "a", "1"]]);
    assert_eq!(sql::value(&mut app, "CALL shop.books('2024-02-03')").await?, "2024-02-29");
    assert_eq!(sql::value(&mut direct, "SELECT SUM(id) FROM shop.gone").await?, "33");
    sql::run(&mut app, &["USE shop", "BEGIN", WRITE]).await?;
    assert_eq!(sql::rows(&mut app, "SELECT sets(), 2").await?, [["1", "2"]]);
    sql::run(&mut app, &["ROLLBACK"]).await?;
    assert_eq!(sql::error_of(&mut app, "CALL member('b')").await?, 1370);
    table_locks(&mut app, &mut direct).await?;
    snapshots(&mut app, &mut direct).await?;

    sql::run(&mut app, &["DROP TABLE shop.gone"]).await?;
    import.json("verify 1").await?;
    let words = ["table", "undrop", "shop.gone"].map(Into::into);
    let output =
        shardline_tests::up::run_shardline(words.into_iter().chain(import.0.clone())).await?;
    let message = String::from_utf8_lossy(&output.stderr);
    ensure!(message.contains("follows the source of import 1"), "{message}");

    // A session does not outlive its locks.
    sql::run(&mut app, &["LOCK TABLES shop.t WRITE"]).await?;
    let holders = "SELECT id FROM information_schema.processlist WHERE user = 'migrator'";
    for row in sql::rows(&mut direct, holders).await? {
        let _ = direct.query_drop(format!("KILL {}", row[0])).await;
    }
    let before = sql::value(&mut direct, READ).await?;
    ensure!(app.query_drop(WRITE).await.is_err() && app.query_drop(WRITE).await.is_err());
    ensure!(sql::value(&mut direct, READ).await? == before);
    Ok(())
}

async fn table_locks(app: &mut Conn, direct: &mut Conn) -> Result<()> {
    app.set_infile_handler(async {
        let lines = futures_util::stream::iter([Ok(bytes::Bytes::from_static(b"2\t2\n"))]);
        Ok(futures_util::StreamExt::boxed(lines))
    });
    let load = "LOAD DATA LOCAL INFILE 'rows' INTO TABLE shop.t";
    let cases: [&[&str]; 6] = [
        &["LOCK TABLES shop.t WRITE", load, WRITE, "ALTER TABLE shop.t DISABLE KEYS"],
        &["SET autocommit = 0", "LOCK TABLES shop.t WRITE", WRITE, "COMMIT", WRITE, "ROLLBACK"],
        &["SET autocommit = 1", "LOCK TABLES shop.t AS a READ", "SELECT * FROM shop.t AS a"],
        &["LOCK TABLES shop.t READ, other.t WRITE", READ, "DELETE FROM other.t"],
        &["FLUSH TABLES shop.t WITH READ LOCK", READ],
        &["FLUSH TABLES WITH READ LOCK", "SELECT * FROM shop.t AS a"],
    ];
    for statements in cases {
        sql::run(app, statements).await?;
        ensure!(sql::error_of(direct, WRITE).await? == 1205, "{statements:?}");
        sql::run(app, &["UNLOCK TABLES"]).await?;
        sql::run(direct, &[WRITE]).await?;
    }
    ensure!(sql::rows(direct, "SELECT v FROM shop.t ORDER BY id").await? == [["8"], ["2"]]);
    sql::run(app, &["LOCK TABLES shop.t WRITE"]).await?;
    ensure!(app.exec_first("SELECT v FROM shop.t WHERE id = ?", (1,)).await? == Some(8));
    sql::run(app, &["BEGIN"]).await?;
    sql::run(direct, &[WRITE, "LOCK TABLES shop.t READ"]).await?;
    sql::run(app, &["SET lock_wait_timeout = 1"]).await?;
    ensure!(sql::error_of(app, "LOCK TABLES shop.t WRITE").await? == 1205);
    ensure!(sql::error_of(app, "LOCK TABLES shop.t WRITE, other.t WRITE").await? == 1235);
    sql::run(direct, &["UNLOCK TABLES", WRITE]).await
}

async fn snapshots(app: &mut Conn, direct: &mut Conn) -> Result<()> {
    const START: &str = "START TRANSACTION WITH CONSISTENT SNAPSHOT";
    let before = sql::value(direct, READ).await?;
    sql::run(app, &[START, "SAVEPOINT s"]).await?;
    sql::run(direct, &[WRITE]).await?;
    ensure!(sql::value(app, READ).await? == before);
    // A snapshot that was not used ends with its transaction.
    sql::run(app, &["ROLLBACK TO s", "COMMIT", START, "DELETE FROM other.t", "COMMIT"]).await?;
    sql::run(direct, &[WRITE]).await?;
    ensure!(sql::value(app, READ).await? == sql::value(direct, READ).await?);
    Ok(())
}

mod slow {
    use super::*;
    use shardline_tests::{timing::HANG, wait};

    #[tokio::test(flavor = "multi_thread")]
    async fn a_trigger_leaves_no_state_to_another_session() -> Result<()> {
        let (source, (cluster, import)) = tokio::try_join!(Source::start("shop"), cluster(2))?;
        source
            .run(&[
                "CREATE DATABASE shop",
                "CREATE TABLE shop.t (n INT PRIMARY KEY)",
                "CREATE PROCEDURE shop.large(n INT) SET @who = n, @text = REPEAT('y', n)",
                "CREATE TRIGGER shop.fills BEFORE INSERT ON shop.t FOR EACH ROW CALL shop.large(NEW.n)",
                "CREATE PROCEDURE shop.zone() SET time_zone = '+05:17'",
            ])
            .await?;
        import.json(&format!("start {} --yes", source.arguments("shop"))).await?;
        let state = async || {
            let read = "SELECT @who IS NULL, @@time_zone = '+05:17', COUNT(*) FROM shop.t";
            sql::rows(&mut cluster.connect().await?, read).await
        };

        // A session whose variables exceed the limit ends.
        let mut client = cluster.connect().await?;
        sql::run(&mut client, &["INSERT INTO shop.t VALUES (5000000)"]).await?;
        assert!(client.ping().await.is_err());
        assert_eq!(state().await?, [["1", "0", "1"]]);

        let changes = ["DROP PROCEDURE shop.large", "CREATE PROCEDURE shop.large(n INT) CALL zone"];
        source.run(&changes).await?;
        import.json("verify 1").await?;
        let mut client = cluster.connect().await?;
        let writes =
            ["BEGIN", "INSERT INTO shop.t VALUES (1)", "INSERT INTO shop.t VALUES (2)", "COMMIT"];
        sql::run(&mut client, &writes).await?;
        assert_eq!(state().await?, [["1", "0", "3"]]);
        sql::run(&mut client, &["INSERT INTO shop.t VALUES (3)"]).await?;
        assert_eq!(state().await?, [["1", "0", "4"]]);
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn mariadb_lastval_follows_a_trigger_during_the_copy() -> Result<()> {
        let (source, (cluster, import)) = tokio::try_join!(Source::start("shop"), cluster(2))?;
        source
            .run(&[
                "CREATE DATABASE shop",
                "USE shop",
                "CREATE TABLE a_large (id INT PRIMARY KEY) SELECT seq id, REPEAT('x', 1000) v FROM seq_1_to_100000",
                "CREATE SEQUENCE s NOCACHE",
                "CREATE TABLE t (id INT PRIMARY KEY, note TEXT)",
                "CREATE TABLE plain (id INT PRIMARY KEY)",
                "CREATE TRIGGER numbers BEFORE INSERT ON t FOR EACH ROW \
                 SET NEW.note = 'it''s #', NEW.id = NEXT VALUE FOR s, @taken = NEW.id",
            ])
            .await?;
        import
            .json(&format!("start {} --max-mbps 1 --no-wait --yes", source.arguments("shop")))
            .await?;
        wait::until("the copy begins", HANG, || async {
            ensure!(import.json("status 1").await?["state"] == "copying");
            Ok(())
        })
        .await?;
        let (mut first, mut second) = tokio::try_join!(cluster.connect(), cluster.connect())?;
        const STATE: &str = "SELECT LASTVAL(shop.s), @taken + 0";

        sql::run(&mut first, &["INSERT INTO shop.t VALUES (0, '')"]).await?;
        sql::run(&mut second, &["BEGIN", "INSERT INTO shop.t VALUES (0, '')", "COMMIT"]).await?;
        sql::run(&mut first, &["INSERT INTO shop.plain VALUES (LASTVAL(shop.s))"]).await?;
        let locked =
            ["LOCK TABLES shop.plain WRITE", "INSERT INTO shop.plain VALUES (7)", "UNLOCK TABLES"];
        sql::run(&mut second, &locked).await?;
        assert_eq!(sql::rows(&mut first, STATE).await?, [["1", "1"]]);
        assert_eq!(sql::rows(&mut second, STATE).await?, [["2", "2"]]);
        assert_eq!(
            sql::rows(&mut first, "SELECT id FROM shop.plain ORDER BY id").await?,
            [["1"], ["7"]]
        );
        assert_eq!(import.json("status 1").await?["state"], "copying");
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn schema_statements_assign_variables_of_their_own_session() -> Result<()> {
        let (source, (cluster, import)) = tokio::try_join!(Source::start("shop"), cluster(2))?;
        source
            .run(&[
                "CREATE DATABASE shop",
                "CREATE TABLE shop.t (n INT PRIMARY KEY)",
                "CREATE FUNCTION shop.sets(n INT) RETURNS INT DETERMINISTIC RETURN @v := n",
            ])
            .await?;
        import.json(&format!("start {} --yes", source.arguments("shop"))).await?;
        let (mut client, mut other) = tokio::try_join!(cluster.connect(), cluster.connect())?;

        for (statement, value) in [
            ("CREATE TABLE shop.a (PRIMARY KEY (n)) SELECT @v := 1 AS n", "1"),
            ("CREATE TABLE shop.b (PRIMARY KEY (n)) SELECT shop.sets(2) AS n", "2"),
            ("SHOW TABLES FROM shop WHERE (@v := 3) > 0", "3"),
            ("SHOW VARIABLES WHERE (@v := 4) = 0", "4"),
        ] {
            sql::run(&mut client, &[statement]).await?;
            for read in ["SELECT IFNULL(@v, 0)", "SELECT IFNULL(@v, 0) + COUNT(*) FROM shop.t"] {
                assert_eq!(sql::value(&mut other, read).await?, "0", "{statement}");
                assert_eq!(sql::value(&mut client, read).await?, value, "{statement}");
            }
        }
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn triggers_use_the_state_of_the_writing_session() -> Result<()> {
        let (source, (cluster, import)) = tokio::try_join!(Source::start("shop"), cluster(2))?;
        source
            .run(&[
                "CREATE DATABASE shop",
                "CREATE TABLE shop.ids (id INT AUTO_INCREMENT PRIMARY KEY)",
                "CREATE TABLE shop.t (v INT PRIMARY KEY, parent INT)",
                "CREATE TRIGGER shop.mails BEFORE UPDATE ON shop.t FOR EACH ROW \
                 SET NEW.v = /* me @ home */ 'x@😀' LIKE '%@%' OR 'it''s' = 'c@-' OR @'q' OR @`q r`",
                "CREATE PROCEDURE shop.counts() SET @calls = COALESCE(@calls, 0) + 1",
                "CREATE FUNCTION shop.adds(v INT) RETURNS INT DETERMINISTIC \
                 BEGIN CALL counts(); RETURN @sum := COALESCE(@sum, 0) + v; END",
                "CREATE TRIGGER shop.fills BEFORE INSERT ON shop.t FOR EACH ROW \
                 BEGIN SET @own = adds(NEW.v), NEW.parent = LAST_INSERT_ID(); END",
            ])
            .await?;
        import.json(&format!("start {} --yes", source.arguments("shop"))).await?;
        let (mut first, mut second) = tokio::try_join!(cluster.connect(), cluster.connect())?;
        const STATE: &str = "SELECT @own + 0, @sum + 0, @calls + 0";

        // Reading the triggers' definitions opens no snapshot.
        sql::run(&mut first, &["BEGIN", "INSERT INTO shop.ids VALUES ()"]).await?;
        sql::run(&mut second, &["INSERT INTO shop.ids VALUES ()"]).await?;
        assert_eq!(sql::value(&mut first, "SELECT COUNT(*) FROM shop.ids").await?, "2");
        sql::run(&mut first, &["COMMIT"]).await?;
        sql::run(&mut first, &["INSERT INTO shop.t (v) VALUES (1), (2)"]).await?;
        sql::run(&mut second, &["INSERT INTO shop.t (v) VALUES (10)"]).await?;
        assert_eq!(sql::rows(&mut first, STATE).await?, [["3", "3", "2"]]);
        assert_eq!(sql::rows(&mut second, STATE).await?, [["10", "10", "1"]]);

        // A failed statement keeps its assignments, for its own session only.
        assert_eq!(sql::error_of(&mut first, "INSERT INTO shop.t (v) VALUES (10)").await?, 1062);
        sql::run(&mut second, &["BEGIN", "INSERT INTO shop.t (v) VALUES (20)", "COMMIT"]).await?;
        assert_eq!(sql::rows(&mut first, STATE).await?, [["13", "13", "3"]]);
        assert_eq!(sql::rows(&mut second, STATE).await?, [["30", "30", "2"]]);

        for insert in ["INSERT INTO shop.t (v) VALUES (30)", "INSERT INTO shop.t (v) VALUES (40)"] {
            sql::run(&mut second, &["SET @calls = 0", insert]).await?;
            assert_eq!(sql::value(&mut second, "SELECT @calls + 0").await?, "1");
        }
        let parents = "SELECT GROUP_CONCAT(parent ORDER BY v) FROM shop.t";
        assert_eq!(sql::value(&mut first, parents).await?, "1,1,2,2,2,2");
        Ok(())
    }
}
