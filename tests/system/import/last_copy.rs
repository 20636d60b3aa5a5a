//! An import never drops data of which it knows no other copy.

use super::cluster;
use anyhow::{Result, ensure};
use shardline_tests::{
    import::{ImportCommand, Source, compare},
    sql,
    timing::HANG,
    wait,
};

#[tokio::test(flavor = "multi_thread")]
async fn start_reverse_replication_and_cancel_keep_last_copies() -> Result<()> {
    let (mut source, (cluster, import)) = tokio::try_join!(Source::start("shop"), cluster(1))?;
    let table = [
        "CREATE DATABASE shop",
        "CREATE TABLE shop.t (id INT PRIMARY KEY)",
        "INSERT INTO shop.t VALUES (1)",
    ];
    source.run(&table).await?;
    let mut shard = cluster.connect_shard("s1").await?;
    sql::run(&mut shard, &table).await?;
    let start = format!("start {} --yes", source.arguments("shop"));
    ensure!(import.ends_with(5, &start).await?.contains("Shard s1 has the table shop.t"));
    sql::run(&mut shard, &["DROP DATABASE shop"]).await?;

    import.ends_with(0, &start).await?;
    import.ends_with(0, "cutover 1 --old-server unchanged --yes").await?;
    source.run(&["CREATE TABLE shop.kept (id INT PRIMARY KEY)"]).await?;
    sql::run(
        &mut cluster.connect().await?,
        &["USE shop", "ALTER DATABASE shop COLLATE utf8mb4_bin"],
    )
    .await?;
    wait::until("the verification reports the table", HANG, || async {
        let view = import.json("status 1").await?;
        ensure!(view["verification"]["differing"] == 1, "{view}");
        Ok(())
    })
    .await?;
    source.run(&["DROP TABLE shop.kept"]).await?;
    import.ends_with(0, "rollback 1 --force --yes").await?;

    source.server.kill().await?;
    ensure!(import.ends_with(5, "cancel 1 --yes").await?.contains("may be the last one"));
    ensure!(sql::value(&mut shard, "SELECT COUNT(*) FROM shop.t").await? == "1");
    import.ends_with(0, "cancel 1 --force --yes").await.map(drop)
}

const BALANCES: [&str; 3] = [
    "CREATE DATABASE shop",
    "CREATE TABLE shop.t (id INT PRIMARY KEY, balance INT)",
    "INSERT INTO shop.t VALUES (1, 0)",
];

async fn wait_for_status(import: &ImportCommand, text: &str) -> Result<()> {
    wait::until(text, HANG, || async {
        let view = import.json("status 1").await?.to_string();
        ensure!(view.contains(text), "{view}");
        Ok(())
    })
    .await
}

mod slow {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn mariadb_rollback_discards_the_cached_values_of_a_sequence() -> Result<()> {
        let (source, (cluster, import)) = tokio::try_join!(Source::start("shop"), cluster(1))?;
        source
            .run(&["CREATE DATABASE shop", "CREATE SEQUENCE shop.s", "DO NEXTVAL(shop.s)"])
            .await?;
        import.ends_with(0, &format!("start {} --yes", source.arguments("shop"))).await?;
        import.ends_with(0, "cutover 1 --old-server unchanged --yes").await?;
        let mut client = cluster.connect().await?;
        sql::run(&mut client, &["DO SETVAL(shop.s, 1000)"]).await?;

        import.ends_with(0, "rollback 1 --yes").await?;
        assert_eq!(sql::value(&mut client, "SELECT NEXTVAL(shop.s)").await?, "1001");
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn mariadb_sequences_of_a_standby_are_never_behind_its_rows() -> Result<()> {
        let (mut source, (cluster, import)) = tokio::try_join!(Source::start("shop"), cluster(1))?;
        let setup = [
            "CREATE DATABASE shop",
            "USE shop",
            "CREATE SEQUENCE plain NOCACHE",
            "CREATE SEQUENCE altered CACHE 10",
            "CREATE SEQUENCE early START 5000 NOCACHE",
            "CREATE SEQUENCE late START -5000 INCREMENT -1 NOCACHE",
            "CREATE SEQUENCE written",
            "CREATE SEQUENCE spent MAXVALUE 2 NOCACHE",
            "DO NEXTVAL(spent), NEXTVAL(spent)",
            "ALTER SEQUENCE early RESTART 10",
            "CREATE TABLE t (id INT PRIMARY KEY)",
        ];
        source.run(&setup).await?;
        let start = format!("start {} --follow-only --yes", source.arguments("shop"));
        import.ends_with(0, &start).await?;
        let changes = [
            "USE shop",
            "INSERT INTO t VALUES (NEXTVAL(plain)), (NEXTVAL(plain))",
            "ALTER SEQUENCE altered RESTART 1000 INCREMENT 7",
            "ALTER SEQUENCE late RESTART -10",
            "INSERT INTO written VALUES (50, 1, 9999, 1, 7, 0, 1, 3)",
            "INSERT INTO t VALUES (NEXTVAL(altered))",
        ];
        source.run(&changes).await?;
        let mut client = cluster.connect().await?;
        wait::until("the last row arrives", HANG, || async {
            let count =
                sql::value(&mut cluster.connect().await?, "SELECT COUNT(*) FROM shop.t").await?;
            ensure!(count == "3", "{count} rows");
            Ok(())
        })
        .await?;

        for call in [
            "SELECT NEXTVAL(shop.plain)",
            "DO SETVAL(shop.plain, 90)",
            "SET @a = NEXT VALUE FOR shop.plain",
        ] {
            assert_eq!(sql::error_of(&mut client, call).await?, 1290, "{call}");
        }

        source.server.kill().await?;
        import.ends_with(0, "cutover 1 --old-server lost --yes").await?;
        sql::run(&mut client, &["USE shop", "DO NEXTVAL(written)"]).await?;
        assert_eq!(sql::value(&mut client, "SELECT NEXTVAL(written)").await?, "57");
        let next = "SELECT NEXTVAL(plain), NEXTVAL(altered), NEXTVAL(early), NEXTVAL(late)";
        assert_eq!(sql::rows(&mut client, next).await?, [["3", "1070", "10", "-10"]]);
        assert_eq!(sql::error_of(&mut client, "SELECT NEXTVAL(spent)").await?, 4084);
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_source_on_an_old_disk_is_not_followed() -> Result<()> {
        let (mut source, (cluster, import)) = tokio::try_join!(Source::start("shop"), cluster(1))?;
        source.run(&BALANCES).await?;
        import
            .ends_with(0, &format!("start {} --follow-only --yes", source.arguments("shop")))
            .await?;
        if !source.is_mysql {
            source.run(&["CREATE SEQUENCE shop.s NOCACHE"]).await?;
            import.ends_with(0, "verify 1").await?;
            source.run(&["DO NEXTVAL(shop.s), NEXTVAL(shop.s)"]).await?;
        }
        source.server.take_image()?;
        // After a restart, both histories have a file of the same name and length.
        source.server.kill().await?;
        source.server.restart().await?;
        source.run(&["INSERT INTO shop.t VALUES (2, 0)"]).await?;
        wait::until("the copy follows", HANG, || import.ends_with(0, "verify 1")).await?;
        tokio::time::sleep(std::time::Duration::from_secs(1)).await;
        source.server.restore_image().await?;
        source.server.restart().await?;
        source.run(&["INSERT INTO shop.t VALUES (3, 0)"]).await?;

        wait_for_status(&import, "has lost history").await?;
        source.run(&["FLUSH BINARY LOGS", "PURGE BINARY LOGS BEFORE '2037-01-01'"]).await?;
        ensure!(import.ends_with(5, "cancel 1 --yes").await?.contains("has lost history"));
        import.ends_with(0, "cutover 1 --old-server lost --yes").await?;
        let ids =
            sql::rows(&mut cluster.connect().await?, "SELECT id FROM shop.t ORDER BY id").await?;
        ensure!(ids == [["1"], ["2"]], "{ids:?}");
        if !source.is_mysql {
            ensure!(
                sql::value(&mut cluster.connect().await?, "SELECT NEXTVAL(shop.s)").await? == "3"
            );
        }
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn an_old_disk_gets_neither_a_rollback_nor_passing_writes() -> Result<()> {
        let (mut source, (cluster, import)) = tokio::try_join!(Source::start("shop"), cluster(1))?;
        source.run(&BALANCES).await?;
        source
            .run(&["CREATE TABLE shop.u LIKE shop.t", "CREATE VIEW shop.v AS SELECT 1 n"])
            .await?;
        import.ends_with(0, &format!("start {} --yes", source.arguments("shop"))).await?;
        import.ends_with(0, "cutover 1 --old-server unchanged --yes").await?;
        source.run(&["CREATE OR REPLACE DEFINER = migrator VIEW shop.v AS SELECT 1 n"]).await?;
        source.server.take_image()?;
        let mut client = cluster.connect().await?;
        let changes = [
            "ALTER TABLE shop.t ADD CHECK (balance >= 0)",
            "ALTER TABLE shop.u ADD UNIQUE (balance)",
            "ALTER VIEW shop.v AS SELECT 2 n",
        ];
        sql::run(&mut client, &changes).await?;
        for _ in 0..2 {
            import.ends_with(0, "verify 1").await?;
        }
        source.server.restore_image().await?;
        source.server.restart().await?;
        wait_for_status(&import, "may have written to any table").await?;
        ensure!(
            import.ends_with(1, "rollback 1 --yes").await?.contains("2 rows or definitions differ")
        );
        import.ends_with(0, "verify 1 --repair").await?;
        import.ends_with(0, "rollback 1 --yes").await?;
        sql::error_of(&mut client, "UPDATE shop.t SET balance = -1").await?;
        ensure!(sql::value(&mut client, "SELECT n FROM shop.v").await? == "2");

        source.server.take_image()?;
        sql::run(&mut client, &["UPDATE shop.t SET balance = 5"]).await?;
        import.ends_with(0, "verify 1").await?;
        source.server.restore_image().await?;
        source.server.restart().await?;
        wait_for_status(&import, "has lost history").await?;
        ensure!(sql::error_of(&mut client, "UPDATE shop.t SET balance = 6").await? == 1290);
        ensure!(sql::value(&mut client, "SELECT balance FROM shop.t").await? == "5");
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn direct_writes_to_the_old_server_are_not_overwritten() -> Result<()> {
        let (source, (cluster, import)) = tokio::try_join!(Source::start("shop"), cluster(1))?;
        source.run(&BALANCES).await?;
        import.ends_with(0, &format!("start {} --yes", source.arguments("shop"))).await?;
        import.ends_with(0, "cutover 1 --old-server unchanged --yes").await?;
        let (mut client, mut old) = (cluster.connect().await?, source.server.connect().await?);
        let own =
            ["INSERT INTO shop.t VALUES (2, 0)", "ALTER TABLE shop.t ADD a DATETIME DEFAULT NOW()"];
        source.run(&["FLUSH BINARY LOGS"]).await?;
        sql::run(&mut client, &own).await?;
        ensure!(!import.ends_with(0, "verify 1").await?.contains("cluster lacks"));

        for change in [
            "UPDATE shop.t SET balance = 1",
            "ALTER TABLE shop.t ADD b DATETIME DEFAULT NOW()",
            "TRUNCATE shop.t",
        ] {
            sql::run(&mut old, &["UPDATE shop.t SET balance = 100 WHERE id = 1"]).await?;
            sql::run(&mut client, &[change]).await?;
            wait_for_status(&import, "no longer follows").await?;
            ensure!(
                sql::value(&mut old, "SELECT balance FROM shop.t WHERE id = 1").await? == "100"
            );
            wait::until("the repair", HANG, || import.ends_with(0, "verify 1 --repair")).await?;
            compare(&mut client, &mut old, "shop").await?;
        }
        ensure!(
            import
                .ends_with(0, "finish 1 --yes")
                .await?
                .contains("The cluster lacks what a client wrote")
        );
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_table_that_was_renamed_on_the_old_server_is_not_replaced() -> Result<()> {
        let (source, (cluster, import)) = tokio::try_join!(Source::start("shop"), cluster(1))?;
        source.run(&BALANCES).await?;
        import.ends_with(0, &format!("start {} --yes", source.arguments("shop"))).await?;
        import.ends_with(0, "cutover 1 --old-server unchanged --yes").await?;
        let (mut client, mut old) = (cluster.connect().await?, source.server.connect().await?);
        let own = [
            "RENAME TABLE shop.t TO shop.u",
            "ALTER TABLE shop.u RENAME shop.t",
            "DELETE FROM shop.t",
        ];
        sql::run(&mut client, &own).await?;
        ensure!(!import.ends_with(0, "verify 1").await?.contains("cluster lacks"));

        source.run(&["CREATE DATABASE other"]).await?;
        for (name, rename) in
            [("a", "RENAME TABLE other.t TO"), ("b", "ALTER TABLE other.t RENAME")]
        {
            let direct = [
                "CREATE TABLE other.t (id INT PRIMARY KEY)",
                "INSERT INTO other.t VALUES (7)",
                &format!("{rename} shop.{name}"),
            ];
            sql::run(&mut old, &direct).await?;
            sql::run(&mut client, &[format!("CREATE TABLE shop.{name} (id INT PRIMARY KEY)")])
                .await?;
            wait_for_status(&import, "no longer follows").await?;
            ensure!(sql::value(&mut old, &format!("SELECT id FROM shop.{name}")).await? == "7");
            wait::until("the repair", HANG, || import.ends_with(0, "verify 1 --repair")).await?;
        }
        Ok(())
    }
}
