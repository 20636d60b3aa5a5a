//! Views, sequences and stored programs that change on an import's source.

use super::cluster;
use anyhow::{Context, Result, ensure};
use mysql_async::Conn;
use shardline_tests::{
    UpCluster,
    import::{ImportCommand, Source},
    sql,
    timing::HANG,
    wait,
};

const STEP: &str = "UPDATE shop.gate SET n = n + 1";
/// On MySQL, the import's account needs this for objects whose definer is `root`.
pub(super) const MAY_DROP_ANY: &str = "/*!80016 GRANT SYSTEM_USER ON *.* TO migrator */";

struct Standby {
    source: Source,
    cluster: UpCluster,
    import: ImportCommand,
}

impl Standby {
    async fn start(schema: &[&str]) -> Result<Self> {
        let (source, (cluster, import)) = tokio::try_join!(Source::start("shop"), cluster(1))?;
        let gate = [
            "CREATE DATABASE shop",
            "USE shop",
            "CREATE TABLE gate (id INT PRIMARY KEY, n INT)",
            "INSERT INTO gate VALUES (1, 0)",
        ];
        source.run(&[&gate, schema].concat()).await?;
        let start = format!("start {} --follow-only --yes", source.arguments("shop"));
        import.ends_with(0, &start).await?;
        Ok(Self { source, cluster, import })
    }

    /// Runs statements on the source, and lets the follower see them only after the last.
    async fn overtake(&self, statements: &[&str]) -> Result<()> {
        let _holder = self.lock("gate").await?;
        self.source.run(&[&["USE shop", STEP], statements].concat()).await
    }

    async fn lock(&self, table: &str) -> Result<Conn> {
        let mut holder = self.cluster.connect_shard("s1").await?;
        let lock = format!("SELECT * FROM shop.{table} FOR UPDATE");
        sql::run(&mut holder, &["BEGIN", &lock]).await?;
        Ok(holder)
    }

    async fn until_equal(&self, query: &str) -> Result<()> {
        let wanted = sql::value(&mut self.source.server.connect().await?, query).await?;
        wait::until("the standby follows", HANG, async || {
            let found = sql::value(&mut self.cluster.connect().await?, query).await?;
            ensure!(found == wanted, "{query}: {found}, but {wanted} on the source");
            Ok(())
        })
        .await
    }

    /// Runs each migration, and waits until the standby has the same tables and the same value in `v`.
    async fn migrate(&self, migrations: &[&[&str]]) -> Result<()> {
        let tables = "SELECT GROUP_CONCAT(table_name, ' ', table_type ORDER BY table_name) \
                      FROM information_schema.tables WHERE table_schema = 'shop'";
        for migration in migrations {
            self.overtake(migration).await?;
            for query in ["SELECT n FROM shop.gate", tables, "SELECT * FROM shop.v"] {
                self.until_equal(query).await.context(migration.join("; "))?;
            }
        }
        self.import.ends_with(0, "verify 1").await.map(drop)
    }
}

mod slow {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn tables_and_views_take_each_others_names() -> Result<()> {
        let standby = Standby::start(&["CREATE VIEW v AS SELECT 1 AS id"]).await?;
        let migrations: [&[&str]; 6] = [
            &["DROP VIEW v", "CREATE TABLE v (id INT PRIMARY KEY)", "INSERT INTO v VALUES (2)"],
            &["RENAME TABLE v TO t", "CREATE VIEW v AS SELECT 3 AS id"],
            &["RENAME TABLE v TO w, t TO v"],
            &["CREATE OR REPLACE VIEW w AS SELECT 4 AS id", "RENAME TABLE v TO t, w TO v"],
            &["CREATE VIEW w AS SELECT 5 AS id", "RENAME TABLE v TO x, w TO v, x TO w"],
            &["DROP VIEW v", "RENAME TABLE t TO v"],
        ];
        standby.migrate(&migrations).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn mariadb_sequences_and_views_take_each_others_names() -> Result<()> {
        let standby = Standby::start(&["CREATE VIEW v AS SELECT 1 AS id"]).await?;
        let migrations: [&[&str]; 4] = [
            &["DROP VIEW v", "CREATE SEQUENCE v START WITH 2 NOCACHE", "SELECT NEXTVAL(v)"],
            &["CREATE SEQUENCE w START WITH 9 NOCACHE", "RENAME TABLE v TO x, w TO v, x TO w"],
            &["DROP TABLE v", "CREATE TABLE v (id INT PRIMARY KEY)", "INSERT INTO v VALUES (4)"],
            &["DROP TABLE v", "CREATE SEQUENCE v START WITH 5 NOCACHE", "SELECT NEXTVAL(v)"],
        ];
        standby.migrate(&migrations).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn an_event_arrives_from_another_database() -> Result<()> {
        let create = "CREATE EVENT other.e ON SCHEDULE EVERY 1 DAY STARTS '2037-01-01' DO SELECT 1";
        let standby = Standby::start(&["CREATE DATABASE other", create]).await?;
        standby.overtake(&["ALTER EVENT other.e ON COMPLETION PRESERVE RENAME TO moved"]).await?;
        let events = "SELECT event_name FROM information_schema.events WHERE event_schema = 'shop'";
        standby.until_equal(events).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_write_that_passes_through_uses_the_sources_view() -> Result<()> {
        let (source, (cluster, import)) = tokio::try_join!(Source::start("shop"), cluster(2))?;
        let schema = [
            "CREATE DATABASE shop",
            "USE shop",
            "CREATE TABLE gate (id INT PRIMARY KEY, n INT)",
            "INSERT INTO gate VALUES (1, 0)",
            "CREATE TABLE t (id INT AUTO_INCREMENT PRIMARY KEY, n INT)",
            "INSERT INTO t (n) VALUES (1), (2), (3)",
            "CREATE TRIGGER adds BEFORE INSERT ON t FOR EACH ROW SET NEW.n = NEW.n + @step",
            MAY_DROP_ANY,
            "CREATE VIEW v AS SELECT * FROM t",
            "CREATE VIEW w AS SELECT * FROM t",
        ];
        source.run(&schema).await?;
        import.ends_with(0, &format!("start {} --yes", source.arguments("shop"))).await?;
        let standby = Standby { source, cluster, import };
        let holder = standby.lock("gate").await?;
        let mut client = standby.cluster.connect().await?;
        let script = [
            "USE shop",
            STEP,
            "CREATE OR REPLACE VIEW v AS SELECT * FROM t WHERE id = 3",
            "DELETE FROM v",
            "DROP VIEW w",
            "CREATE TABLE w (id INT PRIMARY KEY, n INT)",
            "INSERT INTO w VALUES (9, 9)",
            "SET @step = 100",
            "INSERT INTO v (n) VALUES (4)",
        ];
        sql::run(&mut client, &script).await?;
        assert_eq!(sql::value(&mut client, "SELECT LAST_INSERT_ID()").await?, "4");
        drop(holder);
        standby.import.ends_with(0, "cutover 1 --yes").await?;
        let rows = "SELECT GROUP_CONCAT(id, ':', n ORDER BY id) FROM t";
        assert_eq!(sql::value(&mut client, rows).await?, "1:1,2:2,4:104");
        assert_eq!(sql::value(&mut client, "SELECT n FROM w").await?, "9");
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn statements_that_pass_through_use_replaced_programs_and_views() -> Result<()> {
        let (source, (cluster, import)) = tokio::try_join!(Source::start("shop"), cluster(2))?;
        let schema = [
            MAY_DROP_ANY,
            "SET GLOBAL log_bin_trust_function_creators = 1",
            "CREATE DATABASE shop",
            "USE shop",
            "CREATE TABLE gate (id INT PRIMARY KEY, n INT)",
            "INSERT INTO gate VALUES (1, 0)",
            "CREATE TABLE t (id INT PRIMARY KEY, n INT)",
            "INSERT INTO t VALUES (1, 1), (2, 2), (3, 3)",
            "CREATE FUNCTION wanted() RETURNS INT NO SQL RETURN @wanted",
            "CREATE VIEW v AS SELECT * FROM t WHERE id >= wanted()",
            "CREATE VIEW w AS SELECT * FROM t WHERE id >= wanted()",
        ];
        source.run(&schema).await?;
        import.ends_with(0, &format!("start {} --yes", source.arguments("shop"))).await?;
        let standby = Standby { source, cluster, import };
        let holder = standby.lock("gate").await?;
        let mut client = standby.cluster.connect().await?;
        let script = [
            "USE shop",
            STEP,
            "SET @wanted = 2, @step = 1000",
            "CREATE PROCEDURE pay() SQL SECURITY INVOKER UPDATE t SET n = n + 10 WHERE id = 1",
            "CALL pay()",
            "DROP PROCEDURE pay",
            "CREATE PROCEDURE pay() SQL SECURITY INVOKER UPDATE t SET n = n + 100 WHERE id = 1",
            "CALL pay()",
            "SELECT * FROM v",
            "CREATE OR REPLACE VIEW v AS SELECT id, n, 'é' AS mark FROM t WHERE id = wanted()",
            "CREATE TRIGGER adds BEFORE UPDATE ON t FOR EACH ROW SET @seen = NEW.n + @step",
            "UPDATE t SET n = 4 WHERE id = 3",
        ];
        sql::run(&mut client, &script).await?;
        assert_eq!(sql::value(&mut client, "SELECT @seen").await?, "1004");
        assert_eq!(sql::rows(&mut client, "SELECT * FROM v").await?, [["2", "2", "é"]]);
        sql::run(&mut client, &["DELETE FROM v", "DROP VIEW w", "CREATE TABLE w (id INT KEY)"])
            .await?;
        assert_eq!(sql::error_of(&mut client, "DELETE FROM w").await?, 1412);
        drop(holder);
        standby.import.ends_with(0, "cutover 1 --yes").await?;
        let rows = "SELECT GROUP_CONCAT(id, ':', n ORDER BY id) FROM t";
        assert_eq!(sql::value(&mut client, rows).await?, "1:111,3:4");
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_database_is_created_again_while_statements_pass_through() -> Result<()> {
        let (source, (cluster, import)) = tokio::try_join!(Source::start("shop"), cluster(1))?;
        source.run(&["CREATE DATABASE shop", "CREATE TABLE shop.t (id INT PRIMARY KEY)"]).await?;
        import.ends_with(0, &format!("start {} --yes", source.arguments("shop"))).await?;
        let mut client = cluster.connect().await?;
        sql::run(&mut client, &["USE shop", "SELECT * FROM t", "DROP DATABASE shop"]).await?;
        assert_eq!(sql::value(&mut client, "SELECT DATABASE() IS NULL").await?, "1");
        let again = ["CREATE DATABASE shop", "USE shop", "CREATE TABLE u (id INT PRIMARY KEY)"];
        sql::run(&mut client, &again).await?;
        assert_eq!(sql::value(&mut client, "SELECT DATABASE()").await?, "shop");
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_cutover_without_the_source_names_outdated_objects_and_keeps_them() -> Result<()> {
        let mut standby = Standby::start(&[
            "CREATE TABLE entry (id INT PRIMARY KEY, n INT)",
            "CREATE TRIGGER first BEFORE INSERT ON entry FOR EACH ROW SET NEW.n = 7",
            "CREATE VIEW v AS SELECT 1 AS id",
        ])
        .await?;
        let holder = standby.lock("entry").await?;
        let changes = [
            "CREATE OR REPLACE VIEW v AS SELECT 2 AS id",
            "CREATE TRIGGER second BEFORE INSERT ON entry FOR EACH ROW SET NEW.n = NEW.n + 1",
            "INSERT INTO entry (id) VALUES (1)",
        ];
        standby.overtake(&changes).await?;
        wait::until("the follower waits behind the changed objects", HANG, async || {
            let waiting = "SELECT 1 FROM information_schema.processlist \
                           WHERE info LIKE '%INSERT INTO%entry%' AND id <> CONNECTION_ID()";
            sql::value(&mut standby.cluster.connect_shard("s1").await?, waiting).await
        })
        .await?;
        standby.source.server.kill().await?;
        drop(holder);

        let refusal = standby.import.ends_with(1, "cutover 1 --old-server lost --yes").await?;
        ensure!(refusal.contains("view shop.v, trigger shop.second"), "{refusal}");
        standby.import.ends_with(0, "cutover 1 --old-server lost --force --yes").await?;
        let mut client = standby.cluster.connect().await?;
        sql::run(&mut client, &["INSERT INTO shop.entry (id) VALUES (2)"]).await?;
        ensure!(sql::value(&mut client, "SELECT n FROM shop.entry WHERE id = 2").await? == "7");
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_rollback_keeps_the_clusters_objects_over_unlogged_changes() -> Result<()> {
        roll_back_after_direct_changes(false).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_rollback_keeps_the_clusters_objects_over_direct_changes() -> Result<()> {
        roll_back_after_direct_changes(true).await
    }

    async fn roll_back_after_direct_changes(are_logged: bool) -> Result<()> {
        let (source, (cluster, import)) =
            tokio::try_join!(Source::start("shop"), super::cluster(1))?;
        let setup = [
            "SET GLOBAL log_bin_trust_function_creators = ON",
            "CREATE DATABASE shop",
            "USE shop",
            "CREATE TABLE t (id INT PRIMARY KEY, v INT)",
            "CREATE VIEW changed AS SELECT 1 x",
            "CREATE VIEW dropped AS SELECT 1 x",
            "CREATE FUNCTION fee() RETURNS INT DETERMINISTIC RETURN 1",
            "CREATE PROCEDURE own() SELECT 1",
            "CREATE EVENT e ON SCHEDULE EVERY 1 DAY STARTS '2037-01-01' DISABLE DO DO 1",
            "CREATE USER weak ACCOUNT LOCK",
            "CREATE USER strong ACCOUNT LOCK",
            "CREATE DEFINER = weak EVENT off ON SCHEDULE EVERY 1 DAY STARTS '2037-01-01' DISABLE DO DO 1",
            "CREATE DEFINER = weak PROCEDURE owned() DO 1",
            "CREATE DEFINER = weak VIEW untouched (a) AS SELECT fee()",
            "CREATE DEFINER = weak VIEW taken AS SELECT 1 x",
            "CREATE VIEW merged AS SELECT id FROM t",
            "CREATE PROCEDURE commented() DO 1",
            "CREATE EVENT kept ON SCHEDULE EVERY 1 DAY STARTS '2037-01-01' DISABLE DO DO 1",
            MAY_DROP_ANY,
            "GRANT SELECT, EXECUTE ON shop.* TO weak",
        ];
        source.run(&setup).await?;
        import.ends_with(0, &format!("start {} --yes", source.arguments("shop"))).await?;
        import.ends_with(0, "cutover 1 --old-server unchanged --yes").await?;
        let in_cluster = ["USE shop", "DROP PROCEDURE own", "CREATE PROCEDURE own() SELECT 2"];
        sql::run(&mut cluster.connect().await?, &in_cluster).await?;
        import.ends_with(0, "verify 1").await?;

        let direct = [
            &format!("SET sql_log_bin = {}", u8::from(are_logged)),
            "USE shop",
            "CREATE OR REPLACE VIEW changed AS SELECT 2 x",
            "DROP VIEW dropped",
            "DROP FUNCTION fee",
            "CREATE FUNCTION fee() RETURNS INT DETERMINISTIC RETURN 2",
            "ALTER EVENT e DO DO 2",
            "ALTER DEFINER = weak EVENT off ENABLE",
            "DROP PROCEDURE owned",
            "CREATE DEFINER = strong PROCEDURE owned() DO 1",
            "CREATE TRIGGER stray BEFORE INSERT ON t FOR EACH ROW SET NEW.v = 9",
            "CREATE VIEW added AS SELECT 1 x",
            "ALTER TABLE t ADD KEY (v)",
            "ALTER ALGORITHM = TEMPTABLE VIEW merged AS SELECT id FROM t",
            "ALTER PROCEDURE commented COMMENT 'c'",
            "ALTER EVENT kept ON COMPLETION PRESERVE",
            "CREATE OR REPLACE DEFINER = migrator VIEW taken AS SELECT 1 x",
        ];
        source.run(&direct).await?;
        sql::run(&mut cluster.connect().await?, &["CREATE VIEW shop.later AS SELECT 1 x"]).await?;
        let status = import.ends_with(0, "rollback 1 --yes").await?;
        // Only the binlog names a dropped object, or a table.
        ensure!(
            status.matches("definition prevails").count() == 9 + usize::from(are_logged),
            "{status}"
        );
        ensure!(status.contains("A client altered shop.t") == are_logged, "{status}");
        ensure!(status.contains("trigger shop.stray") && !status.contains("untouched"), "{status}");

        let mut old = source.server.connect().await?;
        let all = "SELECT changed.x, dropped.x, shop.fee(), \
                   (SELECT GROUP_CONCAT(DISTINCT event_definition, status) FROM information_schema.events), \
                   (SELECT COUNT(*) FROM information_schema.triggers WHERE trigger_schema = 'shop') \
                   FROM shop.changed, shop.dropped";
        assert_eq!(sql::rows(&mut old, all).await?, [["1", "1", "1", "DO 1DISABLED", "0"]]);
        let definer =
            "SELECT definer FROM information_schema.routines WHERE routine_name = 'owned'";
        assert_ne!(sql::value(&mut old, definer).await?, "strong@%");
        assert_eq!(sql::value(&mut old, "CALL shop.own()").await?, "2");
        assert_eq!(sql::value(&mut old, "SELECT x FROM shop.added").await?, "1");
        let definer = "SELECT definer FROM information_schema.views WHERE table_name = 'untouched'";
        assert_eq!(sql::value(&mut old, definer).await?, "weak@%");

        import.ends_with(0, "verify 1 --repair").await?;
        source.run(&["SET sql_log_bin = 0", "ALTER TABLE shop.t COMMENT 'ledger'"]).await?;
        let report = import.ends_with(1, "verify 1").await?;
        ensure!(report.contains("shop.t"), "{report}");
        Ok(())
    }
}
