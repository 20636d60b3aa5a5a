//! Sends the hostile database through an import: the copy, the binlog, and the way back.

use super::hostile::{DATABASE, Feature, Hostile};
use anyhow::{Context, Result, ensure};
use mysql_async::{Conn, prelude::Queryable};
use shardline_tests::{
    UpCluster,
    import::{ImportCommand, Source},
    sql,
};

#[tokio::test(flavor = "multi_thread")]
async fn an_import_is_exact() -> Result<()> {
    let source = Source::start(DATABASE).await?;
    let old = source.server.options();
    let refused =
        [Feature::UnloggedValues, Feature::History, Feature::Keyless, Feature::StaleViews];
    let mut hostile = Hostile::create(&old, &refused).await?;
    let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
    let (import, from) = (ImportCommand::of(&cluster), source.arguments(DATABASE));
    import.ends_with(0, &format!("start {from} --accounts --advise --yes --timeout-s 300")).await?;
    hostile.write(&old).await?;
    import.ends_with(0, "cutover 1 --yes --old-server unchanged").await?;
    hostile.assert_equal(&cluster.options()).await.context("imported")?;
    hostile.write_rows(&cluster.options()).await?;
    hostile.assert_equal(&cluster.options()).await.context("written")?;
    let verified = &import.json("verify 1").await?["verification"];
    ensure!(verified["differing"] == 0 && verified["repaired"] == 0, "{verified}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_changed_copy_stops_the_cutover() -> Result<()> {
    let source = Source::start("d").await?;
    let setup = [
        "CREATE DATABASE d",
        "CREATE TABLE d.t (id INT PRIMARY KEY, f FLOAT, s CHAR(1) CHARSET cp932, e ENUM('a','b'), \
         p POINT, j JSON, b BLOB, hidden INT INVISIBLE)",
        "INSERT INTO d.t VALUES (1, 1234567.5, x'8790', 'a', POINT(1, 2), '[1]', REPEAT('x', 999))",
    ];
    source.run(&setup).await?;
    if !shardline_tests::server::is_mysql() {
        source.run(&["SET check_constraint_checks = 0", "UPDATE d.t SET j = '{invalid'"]).await?;
    }
    let cluster = UpCluster::start(&["--shards", "1", "--compute", "0"], None).await?;
    let import = ImportCommand::of(&cluster);
    import.ends_with(0, &format!("start {} --yes", source.arguments("d"))).await?;
    let changes = [
        "f = 1234567.4",
        "s = x'81e0'",
        "e = 2",
        "p = POINT(1, 3)",
        "j = '[2]'",
        "b = INSERT(b, 900, 1, 'y')",
        "hidden = 0",
    ];
    let changes = changes.map(|it| format!("UPDATE d.t SET {it}"));
    let cutover = "cutover 1 --yes --old-server unchanged";
    for damage in changes
        .iter()
        .map(String::as_str)
        .chain(["ALTER TABLE d.t MODIFY hidden TINYINT INVISIBLE"])
    {
        shardline_tests::sql::run(
            &mut cluster.connect_shard("s1").await?,
            &["/*M! SET check_constraint_checks = 0 */", damage],
        )
        .await?;
        let (code, _, message) = import.output(cutover).await?;
        ensure!(
            code != Some(0) && message.contains("1 rows or definitions differ"),
            "{damage}: {message}"
        );
        import.ends_with(0, "verify 1 --repair").await?;
    }
    import.ends_with(0, cutover).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn programs_keep_their_strings_and_database_collation_on_both_sides() -> Result<()> {
    let source = Source::start("d").await?;
    let mut old = source.server.connect().await?;
    let setup: [&[u8]; 19] = [
        b"CREATE DATABASE d COLLATE latin1_bin",
        b"USE d",
        b"CREATE TABLE t (id INT PRIMARY KEY, same INT, raw VARBINARY(9), letter VARBINARY(9))",
        b"CREATE FUNCTION is_same(a VARCHAR(9)) RETURNS INT DETERMINISTIC RETURN a = 'A'",
        b"CREATE TRIGGER compared BEFORE INSERT ON t FOR EACH ROW \
          BEGIN DECLARE a VARCHAR(9) DEFAULT 'a'; SET NEW.same = a = 'A', NEW.raw = _binary'\xff\x80'; END",
        b"ALTER DATABASE d COLLATE utf8mb4_general_ci",
        b"SET NAMES latin1",
        b"CREATE TRIGGER spelled BEFORE INSERT ON t FOR EACH ROW SET NEW.letter = _utf8mb4'\xd0\x96'",
        b"CREATE VIEW v AS SELECT _utf8mb4 0xD096 AS letter",
        b"CREATE EVENT e ON SCHEDULE EVERY 1 YEAR DISABLE DO DO 'caf\xe9'",
        b"SET NAMES sjis",
        b"CREATE TRIGGER kanji BEFORE INSERT ON t FOR EACH ROW SET NEW.raw = CONCAT(NEW.raw, '\x95\x5c')",
        b"CREATE FUNCTION kana() RETURNS VARBINARY(9) DETERMINISTIC RETURN '\x82\xa0'",
        b"SET NAMES utf8mb3",
        b"CREATE FUNCTION emoji() RETURNS VARBINARY(9) DETERMINISTIC RETURN _utf8mb4'\xf0\x9f\x98\x80'",
        b"SET collation_connection = utf16_general_ci",
        b"CREATE TRIGGER wide BEFORE INSERT ON t FOR EACH ROW SET NEW.same = NEW.same + LENGTH('a')",
        b"SET NAMES utf8mb4",
        b"SET GLOBAL div_precision_increment = 8",
    ];
    for statement in setup {
        old.query_drop(statement).await?;
    }
    let observe = async |client: &mut Conn, id: u32| {
        sql::run(client, &[format!("INSERT INTO d.t (id) VALUES ({id})")]).await?;
        let query = format!(
            "SELECT same, HEX(raw), HEX(t.letter), HEX(v.letter), d.is_same('a'), HEX(d.emoji()), \
             HEX(d.kana()) FROM d.t, d.v WHERE id = {id}"
        );
        let collation = "SELECT default_collation_name FROM information_schema.schemata WHERE schema_name = 'd'";
        let event =
            "SELECT event_definition FROM information_schema.events WHERE event_schema = 'd'";
        let settings = [sql::value(client, collation).await?, sql::value(client, event).await?];
        anyhow::Ok((sql::rows(client, &query).await?, settings))
    };
    let expected = observe(&mut old, 1).await?;

    let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
    let (import, from) = (ImportCommand::of(&cluster), source.arguments("d"));
    let report = format!("{:?}", import.output(&format!("check {from}")).await?);
    ensure!(report.contains("div_precision_increment"), "{report}");
    import.ends_with(0, &format!("start {from} --yes")).await?;
    import.ends_with(0, "cutover 1 --yes --old-server unchanged").await?;
    let found = observe(&mut cluster.connect().await?, 2).await?;
    ensure!(found == expected, "the cluster has {found:?}, not {expected:?}");
    import.ends_with(0, "rollback 1 --yes").await?;
    let found = observe(&mut old, 3).await?;
    ensure!(found == expected, "the old server has {found:?}, not {expected:?}");
    Ok(())
}

mod slow {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn stored_days_survive_a_cutover_and_a_rollback_under_updates() -> Result<()> {
        const ZONE: &str = "SET time_zone = '+03:00'";
        let source = Source::start("d").await?;
        let rows = Vec::from_iter((0..100).map(|id| format!("({id}, '2020-01-01 01:00', 0)")));
        let setup = [
            "CREATE DATABASE d",
            "CREATE TABLE d.t (id INT PRIMARY KEY, ts TIMESTAMP NULL, day DATE AS (DATE(ts)) STORED, n INT)",
            ZONE,
            &format!("INSERT INTO d.t (id, ts, n) VALUES {}", rows.join(",")),
        ];
        source.run(&setup).await?;
        let cluster = UpCluster::start(&["--shards", "1", "--compute", "0"], None).await?;
        let import = ImportCommand::of(&cluster);
        import.ends_with(0, &format!("start {} --yes", source.arguments("d"))).await?;

        let mut client = cluster.connect().await?;
        sql::run(&mut client, &[ZONE]).await?;
        let (is_done, mut updates) = (std::cell::Cell::new(false), 0_u32);
        let switches = async {
            let switched = async {
                import.ends_with(0, "cutover 1 --yes --old-server unchanged").await?;
                import.ends_with(0, "rollback 1 --yes").await
            };
            let switched = switched.await;
            is_done.set(true);
            switched
        };
        let writes = async {
            while !is_done.get() && updates < 100_000 {
                client
                    .query_drop(format!("UPDATE d.t SET n = n + 1 WHERE id = {}", updates % 100))
                    .await?;
                updates += 1;
            }
            ensure!(is_done.get(), "the switches did not end");
            Ok(())
        };
        let (switched, written) = tokio::join!(switches, writes);
        switched.and(written)?;

        let read = "SELECT day, SUM(n) FROM d.t GROUP BY day";
        let found = sql::rows(&mut source.server.connect().await?, read).await?;
        ensure!(found == [["2020-01-01", &updates.to_string()]], "{updates}: {found:?}");
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_difference_between_shards_stops_the_cutover() -> Result<()> {
        let source = Source::start("d").await?;
        let setup = [
            "CREATE DATABASE d",
            "CREATE TABLE d.rate (id INT PRIMARY KEY, percent INT)",
            "CREATE TABLE d.account (id INT PRIMARY KEY, number INT UNIQUE, balance INT DEFAULT 0)",
            "INSERT INTO d.rate VALUES (1, 10)",
            "INSERT INTO d.account (id, number) VALUES (1, 1), (2, 2), (3, 3), (4, 4), (5, 5), (6, 6)",
        ];
        source.run(&setup).await?;
        let rules = "apiVersion: shardline/v1\nshards: 2\ndatabases:\n  d:\n    create: false\n    tables:\n      \
                     rate: {broadcast: true}\n      account: {shard_by: hash(id)}\n";
        let cluster = UpCluster::start(&["--compute", "0"], Some(rules)).await?;
        let import = ImportCommand::of(&cluster);
        import.ends_with(0, &format!("start {} --yes", source.arguments("d"))).await?;

        let cutover = "cutover 1 --yes --old-server unchanged";
        for shard in ["s1", "s2"] {
            let mut server = cluster.connect_shard(shard).await?;
            for damage in [
                "UPDATE d.rate SET percent = 99",
                "DELETE FROM d.INDEX",
                "ALTER TABLE d.account ALTER balance SET DEFAULT 1",
                "ALTER TABLE d.account MODIFY number INT AFTER balance",
                "ALTER DATABASE d COLLATE ascii_bin",
            ] {
                let index = sql::value(&mut server, "SHOW TABLES FROM d LIKE '\\_%'").await?;
                sql::run(&mut server, &[damage.replace("INDEX", &index)]).await?;
                let (code, _, message) = import.output(cutover).await?;
                ensure!(
                    code != Some(0) && message.contains("rows or definitions differ"),
                    "{shard}: {damage}: {message}"
                );
                import.ends_with(0, "verify 1 --repair").await?;
            }
        }

        for shard in ["s1", "s2"] {
            let mut server = cluster.connect_shard(shard).await?;
            sql::run(&mut server, &["ALTER DATABASE d COLLATE ascii_bin"]).await?;
        }
        let message = import.ends_with(1, cutover).await?;
        ensure!(message.contains("1 rows or definitions differ"), "{message}");
        import.ends_with(0, "verify 1 --repair").await?;
        let collation = "SELECT default_collation_name FROM information_schema.schemata \
                         WHERE schema_name = 'd'";
        let wanted = sql::value(&mut source.server.connect().await?, collation).await?;
        for shard in ["s1", "s2"] {
            let found = sql::value(&mut cluster.connect_shard(shard).await?, collation).await?;
            ensure!(found == wanted, "{shard}: {found}");
        }

        let mut server = cluster.connect_shard("s2").await?;
        let id = sql::value(&mut server, "SELECT MIN(id) FROM d.account").await?;
        sql::run(&mut server, &[format!("DELETE FROM d.account WHERE id = {id}")]).await?;
        let misplace = format!("INSERT INTO d.account (id, number) VALUES ({id}, {id})");
        sql::run(&mut cluster.connect_shard("s1").await?, &[misplace]).await?;
        let message = import.ends_with(1, cutover).await?;
        ensure!(message.contains("rows or definitions differ"), "{message}");
        import.ends_with(0, "verify 1 --repair").await?;

        let index = sql::value(&mut server, "SHOW TABLES FROM d LIKE '\\_%'").await?;
        sql::run(&mut server, &[format!("RENAME TABLE d.{index} TO _shardline.aside")]).await?;
        let message = import.ends_with(1, cutover).await?;
        ensure!(message.contains("cannot compare the shards: d.account"), "{message}");
        sql::run(&mut server, &[format!("RENAME TABLE _shardline.aside TO d.{index}")]).await?;
        import.ends_with(0, cutover).await.map(drop)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn bodies_keep_their_comments_and_views_their_escaped_strings() -> Result<()> {
    let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
    let mut answers = Vec::new();
    for (mut side, name, placement) in [
        (cluster.connect().await?, "d", "SHARD BY HASH (id)"),
        (cluster.connect_shard("s1").await?, "plain", ""),
    ] {
        let setup = [
            &format!("CREATE DATABASE {name}"),
            &format!("USE {name}"),
            &format!("CREATE TABLE t (id INT PRIMARY KEY, n INT) {placement}"),
            "INSERT INTO t VALUES (1, 1)",
            "CREATE PROCEDURE p() SELECT 1 /* ticket */",
            "CREATE EVENT e ON SCHEDULE EVERY 1 YEAR DISABLE DO -- approved\nDO 1 /* ticket */",
            "CREATE TRIGGER g BEFORE INSERT ON t FOR EACH ROW SET NEW.n = 2 /* ticket */",
            "SET NAMES latin1 COLLATE latin1_bin",
            "CREATE VIEW v AS SELECT CONCAT('o''neil', n) = CONCAT('O''NEIL', n) AS c FROM t",
            "SET NAMES utf8mb4 COLLATE utf8mb4_bin",
            "CREATE VIEW introduced AS SELECT _utf8mb4'é' a, _utf8mb4 x'C3A9' b, 'é' c FROM t",
            "SET NAMES utf8mb4",
        ];
        sql::run(&mut side, &setup).await?;
        let mut found = Vec::new();
        for query in [
            "SELECT c FROM v",
            "SELECT CONCAT(a = 'É', b = 'É', c = 'É' COLLATE utf8mb4_bin, COLLATION(c)) FROM introduced",
            "SELECT routine_definition FROM information_schema.routines WHERE routine_schema = DATABASE()",
            "SELECT event_definition FROM information_schema.events WHERE event_schema = DATABASE()",
            "SELECT action_statement FROM information_schema.triggers WHERE trigger_schema = DATABASE()",
        ] {
            found.push(sql::value(&mut side, query).await?);
        }
        answers.push(found);
    }
    assert_eq!(answers[0], answers[1]);
    Ok(())
}
