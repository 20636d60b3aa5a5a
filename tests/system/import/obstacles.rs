//! What the check reports, and imports whose application never uses the proxy.

use super::{cluster, fill};
use anyhow::{Result, ensure};
use shardline_tests::{
    import::{Source, compare},
    sql,
};

#[tokio::test(flavor = "multi_thread")]
async fn the_check_names_each_obstacle_and_changes_nothing() -> Result<()> {
    let (source, (cluster, import)) = tokio::try_join!(Source::start("shop"), cluster(2))?;
    let (arguments, mut root) = (source.arguments("shop"), cluster.connect().await?);
    let has_all = |shown: &str, expected: &[&str]| {
        let missing: Vec<_> = expected.iter().filter(|text| !shown.contains(**text)).collect();
        ensure!(missing.is_empty(), "{missing:?} is not in:\n{shown}");
        Ok(())
    };
    has_all(&import.ends_with(5, &format!("check {arguments}")).await?, &["has no database shop"])?;
    has_all(
        &import.ends_with(5, &format!("check {arguments} --database other")).await?,
        &["GRANT SELECT, SHOW VIEW, TRIGGER, EVENT, EXECUTE ON `other`.*"],
    )?;
    has_all(
        &import.ends_with(4, &format!("check {}", arguments.replace("migrator", "nobody"))).await?,
        &["nobody"],
    )?;
    has_all(
        &import.ends_with(3, &format!("check {arguments} --database mysql")).await?,
        &["system database"],
    )?;
    source
        .run(&[
            "CREATE DATABASE shop",
            "CREATE TABLE shop.keyless (a INT UNIQUE)",
            "CREATE TABLE shop.big_without_id (a INT PRIMARY KEY)",
            "CREATE TABLE shop.old (a INT PRIMARY KEY) ENGINE = MyISAM",
            "CREATE TABLE shop.gone (a INT PRIMARY KEY)",
            "CREATE TRIGGER shop.g BEFORE INSERT ON shop.old FOR EACH ROW DO USER(), CONNECTION_ID()",
            "SET GLOBAL sql_mode = CONCAT(@@sql_mode, ',PIPES_AS_CONCAT')",
            "SET GLOBAL log_bin_trust_function_creators = OFF",
            "CREATE VIEW shop.broken AS SELECT a FROM shop.gone",
            "DROP TABLE shop.gone",
            "CREATE TABLE shop.stamped (a INT PRIMARY KEY, who VARCHAR(99) DEFAULT (USER()))",
            "SET GLOBAL binlog_row_image = MINIMAL, GLOBAL binlog_expire_logs_seconds = 600",
            "REVOKE REPLICATION SLAVE ON *.* FROM migrator",
        ])
        .await?;
    let expected = [
        "obstacle: shop.keyless cannot be imported: it has no primary key",
        "obstacle: shop.big_without_id cannot have its rule",
        "obstacle: The source has binlog_row_image='MINIMAL'",
        "obstacle: The binlog cannot be read",
        "obstacle: shop.stamped cannot be imported: a column default",
        "warning: The view shop.broken cannot be read",
        "obstacle: The source has sql_mode=",
        "warning: The trigger shop.g calls USER()",
        "warning: The trigger shop.g calls CONNECTION_ID()",
        "warning: shop.old uses MyISAM",
        "warning: The account cannot drop and create the triggers of shop",
        "warning: After a rollback, the triggers and events of shop",
        "warning: The source keeps its binlog for 600 s",
    ];
    has_all(&import.ends_with(5, &format!("check {arguments}")).await?, &expected)?;
    import.ends_with(5, &format!("start {arguments} --yes -o json")).await?;
    ensure!(sql::error_of(&mut root, "USE shop").await? == 1049);
    has_all(&import.ends_with(0, "status").await?, &["No imports"])?;
    import.ends_with(1, "cutover 1 --yes").await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_old_server_becomes_read_only_for_clients_that_still_use_it() -> Result<()> {
    let (source, (cluster, import)) = tokio::try_join!(Source::start("shop"), cluster(1))?;
    fill(&source).await?;
    let (start, mut root) =
        (format!("start {} --yes", source.arguments("shop")), cluster.connect().await?);
    let view = import.json(&start).await?;
    ensure!(
        view["notes"].to_string().contains("The objects of owner belong to the locked account"),
        "{view}"
    );
    import.ends_with(5, &start).await?;
    let grants = ["CREATE USER narrow", "GRANT SELECT ON shop.ticket TO narrow"];
    sql::run(&mut root, &grants).await?;
    let mut narrow = sql::connect(cluster.options().user(Some("narrow"))).await?;
    for query in [
        "SHOW TABLES FROM shop",
        "SELECT table_name FROM information_schema.tables WHERE table_schema = 'shop'",
    ] {
        let listed = sql::rows(&mut narrow, query).await?;
        ensure!(listed == [["ticket"]], "{query}: {listed:?}");
    }
    let mut direct = source.server.connect().await?;
    let added = "SELECT COUNT(*) FROM information_schema.events WHERE event_name = 'added'";
    for (statement, count) in [
        ("CREATE EVENT shop.added ON SCHEDULE EVERY 1 DAY DO DO 1", "1"),
        ("DROP EVENT IF EXISTS shop.added", "0"),
    ] {
        sql::run(&mut root, &[statement]).await?;
        ensure!(sql::value(&mut direct, added).await? == count, "{statement}");
    }
    ensure!(import.ends_with(1, "cutover 1 --yes").await?.contains("cannot be made read-only"));
    let mut old = source.server.connect().await?;
    let status = "SELECT status FROM information_schema.events WHERE event_schema = 'shop'";
    import.ends_with(0, "cancel 1 --yes").await?;
    ensure!(sql::value(&mut old, status).await? == "ENABLED");
    ensure!(sql::error_of(&mut root, "USE shop").await? == 1049);

    let privileges = if source.is_mysql {
        "SYSTEM_VARIABLES_ADMIN, CONNECTION_ADMIN"
    } else {
        "READ_ONLY ADMIN"
    };
    source.run(&[format!("GRANT {privileges} ON *.* TO migrator")]).await?;
    let options = source.server.options().user(Some("app")).pass(Some("app secret"));
    let (mut app, insert) =
        (sql::connect(options).await?, "INSERT INTO shop.ticket (v) VALUES (1)");
    import.ends_with(0, &start).await?;
    ensure!(import.json("cutover 2 --yes").await?["made_read_only"] == true);
    ensure!(sql::error_of(&mut app, insert).await? == 1290);
    sql::run(&mut root, &[insert]).await?;
    let disabled = sql::run(&mut root, &["CALL shardline.cdc_disable()"]).await;
    ensure!(disabled.is_err_and(|error| format!("{error:#}").contains("import 2 follows")));
    ensure!(import.json("rollback 2 --yes").await?["made_read_only"] == false);
    sql::run(&mut app, &[insert]).await?;
    ensure!(sql::value(&mut app, "SELECT COUNT(*) FROM shop.ticket").await? == "2");
    import.ends_with(0, "cancel 2 --yes").await?;

    // Every insert that the old server has acknowledged must arrive.
    let writer = tokio::spawn(async move {
        for _ in 0..50_000 {
            if let Err(error) = sql::run(&mut app, &[insert]).await {
                return format!("{error:#}");
            }
            tokio::time::sleep(std::time::Duration::from_millis(5)).await;
        }
        String::new()
    });
    ensure!(
        import.json(&format!("{start} --advise --until finished")).await?["state"] == "finished"
    );
    ensure!(writer.await?.contains("1290"));
    compare(&mut old, &mut root, "shop").await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_old_server_keeps_what_a_forced_cutover_leaves_out() -> Result<()> {
    let (source, (cluster, import)) = tokio::try_join!(Source::start("shop"), cluster(1))?;
    let schema = [
        "CREATE DATABASE shop",
        "CREATE TABLE shop.gone (a INT PRIMARY KEY)",
        "CREATE VIEW shop.broken AS SELECT a FROM shop.gone",
        "RENAME TABLE shop.gone TO shop.t",
    ];
    source.run(&schema).await?;
    import.ends_with(0, &format!("start {} --yes", source.arguments("shop"))).await?;
    let cutover = "cutover 1 --old-server unchanged --yes";
    ensure!(import.ends_with(1, cutover).await?.contains("view shop.broken is left out"));
    import.ends_with(0, &format!("{cutover} --force")).await?;
    sql::run(&mut cluster.connect().await?, &["CREATE VIEW shop.added AS SELECT 1 AS a"]).await?;
    ensure!(import.json("rollback 1 --yes").await?["left_out"][0]["name"] == "shop.broken");
    let views =
        "SELECT table_name FROM information_schema.views WHERE table_schema = 'shop' ORDER BY 1";
    let views = sql::rows(&mut source.server.connect().await?, views).await?;
    ensure!(views == [["added"], ["broken"]], "{views:?}");
    Ok(())
}

mod slow {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_view_keeps_a_table_apart_from_a_cte_of_its_name() -> Result<()> {
        let (source, (cluster, import)) = tokio::try_join!(Source::start("shop"), cluster(2))?;
        let schema = [
            "CREATE DATABASE shop",
            "CREATE TABLE shop.big (id INT PRIMARY KEY)",
            "INSERT INTO shop.big VALUES (10), (20), (30)",
            "CREATE VIEW shop.v AS WITH big AS (SELECT id FROM shop.big WHERE id > 15) \
             SELECT (SELECT SUM(id) FROM big) AS part, (SELECT SUM(id) FROM shop.big) AS total",
        ];
        source.run(&schema).await?;

        import
            .ends_with(0, &format!("start {} --follow-only --yes", source.arguments("shop")))
            .await?;
        let rows = sql::rows(&mut cluster.connect().await?, "SELECT * FROM shop.v").await?;
        assert_eq!(rows, [["50", "60"]]);
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn keys_and_triggers_across_databases_stop_the_cutover() -> Result<()> {
        let (source, (_cluster, import)) = tokio::try_join!(Source::start("shop"), cluster(1))?;
        let schema = [
            "CREATE DATABASE shop",
            "CREATE DATABASE cards",
            "CREATE TABLE shop.t (id INT PRIMARY KEY)",
            "CREATE TABLE cards.c (id INT PRIMARY KEY, CONSTRAINT f FOREIGN KEY (id) REFERENCES shop.t (id))",
            "CREATE TRIGGER shop.g AFTER INSERT ON shop.t FOR EACH ROW INSERT INTO cards.c VALUES (NEW.id)",
            "CREATE EVENT cards.e ON SCHEDULE EVERY 1 DAY STARTS '2037-01-01' DO DELETE FROM shop.t",
            "GRANT PROCESS ON *.* TO migrator",
            "CREATE VIEW cards.v AS SELECT id FROM shop.t",
            "GRANT EVENT, SELECT, SHOW VIEW ON cards.* TO migrator",
        ];
        source.run(&schema).await?;
        let arguments = source.arguments("shop");
        let checked = import.ends_with(0, &format!("check {arguments}")).await?;
        ensure!(checked.contains("a foreign key of cards.c uses the database shop"), "{checked}");
        import.ends_with(0, &format!("start {arguments} --follow-only --yes")).await?;

        for (object, remedy) in [
            ("a foreign key of cards.c", "ALTER TABLE cards.c DROP FOREIGN KEY f"),
            ("event cards.e uses the database shop", "DROP EVENT cards.e"),
            ("trigger shop.g uses the database cards", "DROP TRIGGER shop.g"),
            ("view cards.v uses the database shop", "DROP VIEW cards.v"),
        ] {
            let refusal = import.ends_with(1, "cutover 1 --old-server unchanged --yes").await?;
            ensure!(refusal.contains(object), "{refusal}");
            source.run(&[remedy]).await?;
        }
        import.ends_with(0, "cutover 1 --old-server unchanged --yes").await.map(drop)
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn mariadb_packages_and_defaults_of_other_databases_are_named() -> Result<()> {
        let (source, (_cluster, import)) = tokio::try_join!(Source::start("shop"), cluster(1))?;
        let schema = [
            "CREATE DATABASE shop",
            "CREATE DATABASE cards",
            "CREATE TABLE shop.t (id INT PRIMARY KEY)",
            "CREATE SEQUENCE shop.s",
            "CREATE TABLE cards.c (id INT PRIMARY KEY DEFAULT NEXTVAL(shop.s))",
            "SET sql_mode = ORACLE",
            "CREATE PACKAGE cards.p AS PROCEDURE x; END",
            "CREATE PACKAGE BODY cards.p AS PROCEDURE x AS BEGIN DELETE FROM shop.t; END; END",
            "GRANT SELECT ON *.* TO migrator",
        ];
        source.run(&schema).await?;

        let checked = import.ends_with(0, &format!("check {}", source.arguments("shop"))).await?;
        for object in ["a default of cards.c", "package cards.p"] {
            ensure!(checked.contains(&format!("{object} uses the database shop")), "{checked}");
        }
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_comment_may_colocate_a_table_with_one_that_sorts_later() -> Result<()> {
        let (source, (cluster, import)) = tokio::try_join!(Source::start("shop"), cluster(2))?;
        let schema = [
            "CREATE DATABASE shop",
            "CREATE TABLE shop.c (id INT PRIMARY KEY) COMMENT 'shardline: hash(id)'",
            "CREATE TABLE shop.b (id INT PRIMARY KEY) COMMENT 'shardline: hash(id) colocate(c)'",
            "CREATE TABLE shop.a (id INT PRIMARY KEY) COMMENT 'shardline: hash(id) colocate(b)'",
        ];
        source.run(&schema).await?;

        import
            .ends_with(0, &format!("start {} --follow-only --yes", source.arguments("shop")))
            .await?;
        let catalog = cluster.catalog().await?;
        let groups = ["a", "b", "c"].map(|it| Some(catalog.table("shop", it)?.sharding()?.group));
        ensure!(groups[0].is_some() && groups == [groups[0]; 3], "{groups:?}");
        Ok(())
    }
}
