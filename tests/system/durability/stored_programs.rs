//! A change of a trigger or a routine reaches all shards or none.

use crate::operations::ends_with;
use anyhow::{Context, Result, ensure};
use shardline_base::Shutdown;
use shardline_meta_client::{ClientConfig, MetaClient};
use shardline_model::catalog::Catalog;
use shardline_tests::{
    Cluster, ClusterConfig, UpCluster, server::is_mysql, sql, timing::HANG, wait,
};

const TRIGGER: &str = "TRIGGER d.g BEFORE INSERT ON d.t FOR EACH ROW";
const FUNCTION: &str = "FUNCTION d.f(x INT) RETURNS INT DETERMINISTIC";

async fn start() -> Result<Cluster> {
    let config = ClusterConfig { shards: 2, meta: 1, proxies: 1, ..ClusterConfig::default() };
    let cluster = Cluster::start(config).await?;
    let setup = [
        "CREATE DATABASE d",
        "CREATE TABLE d.t (id INT PRIMARY KEY, n INT) SHARD BY RANGE (id) \
         (VALUES LESS THAN (2) ON s1, VALUES LESS THAN (MAXVALUE) ON s2)",
        &format!("CREATE {TRIGGER} SET NEW.n = 1"),
        &format!("CREATE {FUNCTION} RETURN 1"),
    ];
    sql::run(&mut cluster.connect(0).await?, &setup).await?;
    Ok(cluster)
}

/// Checks what the trigger stores and the function returns, on each shard.
async fn assert_effects(cluster: &Cluster, expected: [&str; 2]) -> Result<()> {
    let mut client = cluster.connect(0).await?;
    for id in 1..=2 {
        sql::run(&mut client, &[format!("REPLACE INTO d.t VALUES ({id}, 0)")]).await?;
        let rows =
            sql::rows(&mut client, &format!("SELECT n, d.f(id) FROM d.t WHERE id = {id}")).await?;
        ensure!(rows == [expected], "shard {id}: {rows:?}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn programs_keep_their_collations_and_their_names_ignore_accents() -> Result<()> {
    let cluster = start().await?;
    let mut client = cluster.connect(0).await?;
    // The proxy fires a trigger that reads a sharded table.
    for zero in ["0", "(SELECT COUNT(*) FROM d.t WHERE id = 0)"] {
        for names in ["binary", "utf8mb3 COLLATE utf8mb3_bin"] {
            let changes = [
                "ALTER DATABASE d CHARACTER SET latin1",
                &format!("SET NAMES {names}"),
                &format!(
                    "CREATE OR REPLACE {TRIGGER} BEGIN DECLARE a, b VARCHAR(9) DEFAULT _utf8mb4 x'C3A9'; \
                     SET NEW.n = LENGTH(b) * 10 + ('a' = 'A') + {zero}; END"
                ),
                "SET NAMES utf8mb4",
                "ALTER DATABASE d CHARACTER SET utf8mb4",
            ];
            sql::run(&mut client, &changes).await?;
            assert_effects(&cluster, ["10", "1"]).await?;
            sql::run(&mut client, &["TRUNCATE d.t"]).await?;
            assert_effects(&cluster, ["10", "1"]).await?;
        }
    }

    for (created, called) in [("e", "É"), ("ö", "o")] {
        let create =
            format!("CREATE FUNCTION d.{created}() RETURNS INT RETURN (SELECT COUNT(*) FROM d.t)");
        sql::run(&mut client, &["USE d", &create]).await?;
        ensure!(sql::value(&mut client, &format!("SELECT {called}()")).await? == "2");
    }
    sql::run(&mut client, &["CREATE USER reader", "GRANT SELECT ON d.* TO reader"]).await?;
    let mut reader =
        sql::connect(cluster.options(0).user(Some("reader")).pass(None::<&str>).db_name(Some("d")))
            .await?;
    ensure!(sql::error_of(&mut reader, "SELECT é()").await? == 1370);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recreated_trigger_keeps_every_inherited_collation() -> Result<()> {
    let cluster = start().await?;
    let mut client = cluster.connect(0).await?;
    let mut uses = vec![
        ("DECLARE v VARCHARACTER(5) DEFAULT ''", "COLLATION(v)"),
        ("DECLARE u, v CHAR(5) BINARY DEFAULT ''", "COLLATION(v)"),
        ("DO 0", "CONCAT(@@collation_database, @@SESSION.character_set_database)"),
        (
            "DO 0",
            "(SELECT COLLATION(a) FROM JSON_TABLE('[1]', '$[*]' COLUMNS (n INT PATH '$', a CHAR(5) PATH '$')) j)",
        ),
    ];
    if !is_mysql() {
        uses.extend([
            ("DECLARE v CHAR(5) COLLATE DEFAULT DEFAULT ''", "COLLATION(v)"),
            ("DECLARE v ROW (n DECIMAL(3, 1), a TEXT)", "COLLATION(v.a)"),
            ("DECLARE r TEXT; DECLARE c CURSOR (p CHAR(5)) FOR SELECT COLLATION(p); OPEN c(''); FETCH c INTO r", "r"),
        ]);
    }
    let blocks = uses.iter().map(|(declarations, value)| {
        format!("BEGIN {declarations}; SET NEW.s = CONCAT_WS(' ', NEW.s, {value}); END;")
    });
    let setup = [
        "ALTER DATABASE d COLLATE latin1_german1_ci",
        "CREATE TABLE d.u (id INT PRIMARY KEY, s TEXT CHARSET utf8mb4) SINGLE ON s1",
        &format!(
            "CREATE TRIGGER d.h BEFORE INSERT ON d.u FOR EACH ROW BEGIN {} END",
            String::from_iter(blocks)
        ),
        "ALTER DATABASE d COLLATE utf8mb4_bin",
    ];
    sql::run(&mut client, &setup).await?;
    sql::run(&mut client, &["INSERT INTO d.u (id) VALUES (1)"]).await?;
    let expected = sql::value(&mut client, "SELECT s FROM d.u").await?;
    ensure!(expected.starts_with("latin1_german1_ci"), "{expected}");

    sql::run(&mut client, &["TRUNCATE d.u", "INSERT INTO d.u (id) VALUES (1)"]).await?;
    assert_eq!(sql::value(&mut client, "SELECT s FROM d.u").await?, expected);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_replacement_keeps_the_old_program() -> Result<()> {
    let mut cluster = start().await?;
    let mut client = cluster.connect(0).await?;
    for rest in ["SET NEW.missing = 2", "FOLLOWS missing SET NEW.n = 2", "FOLLOWS g SET NEW.n = 2"]
    {
        sql::error_of(&mut client, &format!("CREATE OR REPLACE {TRIGGER} {rest}")).await?;
    }
    sql::run(&mut client, &["CREATE TABLE d.u (n INT)"]).await?;
    let elsewhere = "CREATE OR REPLACE TRIGGER d.g BEFORE INSERT ON d.u FOR EACH ROW SET NEW.n = 2";
    ensure!(sql::error_of(&mut client, elsewhere).await? == 1360);
    sql::run(&mut client, &["CREATE TEMPORARY TABLE d.u (n INT)"]).await?;
    ensure!(sql::error_of(&mut client, elsewhere).await? == 1361);
    sql::error_of(&mut client, &format!("CREATE OR REPLACE {FUNCTION} BEGIN END")).await?;
    ensure!(cluster.catalog().await?.function("d", "f").is_some_and(|it| it.definer.is_some()));
    assert_effects(&cluster, ["1", "1"]).await?;

    let mut caller = cluster.connect(0).await?;
    sql::run(&mut caller, &["BEGIN", "UPDATE d.t SET n = d.f(id) WHERE id = 2"]).await?;
    sql::run(&mut client, &["SET lock_wait_timeout = 1"]).await?;
    ensure!(sql::error_of(&mut client, "DROP FUNCTION d.f").await? == 1205);
    sql::run(&mut caller, &["UPDATE d.t SET n = d.f(id)", "COMMIT"]).await?;

    cluster.shards[1].kill().await?;
    for statement in [
        &format!("CREATE OR REPLACE {TRIGGER} SET NEW.n = 2"),
        &format!("CREATE OR REPLACE {FUNCTION} RETURN 2"),
        "DROP FUNCTION d.f",
    ] {
        sql::error_of(&mut client, statement).await?;
    }
    cluster.shards[1].restart().await?;
    wait::until("the shard is back", HANG, async || assert_effects(&cluster, ["1", "1"]).await)
        .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_trigger_with_a_missing_column_survives_the_recycle_bin() -> Result<()> {
    let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
    ends_with(&cluster, 0, &["table", "retention", "--free-percent-min", "0"]).await?;
    let mut client = cluster.connect().await?;
    let statements = [
        "CREATE DATABASE d",
        "CREATE TABLE d.t (id INT PRIMARY KEY, n INT) SHARD BY HASH (id)",
        "CREATE TRIGGER d.g BEFORE UPDATE ON d.t FOR EACH ROW SET NEW.n = 7",
        "INSERT INTO d.t VALUES (1, 1)",
        "ALTER TABLE d.t CHANGE n m INT",
        "TRUNCATE d.t",
        "INSERT INTO d.t VALUES (2, 2)",
        "DROP TABLE d.t",
    ];
    sql::run(&mut client, &statements).await?;
    ends_with(&cluster, 0, &["table", "undrop", "d.t"]).await?;
    ensure!(sql::error_of(&mut client, "ALTER TABLE d.t MODIFY m BIGINT ASYNC").await? == 1846);
    sql::run(&mut client, &["ALTER TABLE d.t CHANGE m n INT", "UPDATE d.t SET n = 0"]).await?;
    ensure!(sql::rows(&mut client, "SELECT * FROM d.t").await? == [["2", "7"]]);

    let full = [
        "CREATE TABLE d.wide (n TINYINT NOT NULL, v VARBINARY(65532) NOT NULL)",
        "CREATE TRIGGER d.h BEFORE UPDATE ON d.wide FOR EACH ROW SET NEW.n = 7",
        "INSERT INTO d.wide VALUES (1, '')",
        "ALTER TABLE d.wide RENAME COLUMN n TO m",
        "TRUNCATE d.wide",
    ];
    let unindexed = [
        "SET foreign_key_checks = 0",
        "CREATE TABLE d.p (id INT PRIMARY KEY, k CHAR(3) UNIQUE)",
        "CREATE TABLE d.c (k CHAR(3), FOREIGN KEY (k) REFERENCES d.p (k))",
        "INSERT INTO d.c VALUES (NULL)",
        "ALTER TABLE d.p DROP INDEX k, ADD INDEX (k(2)), ADD UNIQUE (k) USING HASH",
        "TRUNCATE d.c",
    ];
    let converted = [
        "SET foreign_key_checks = 0",
        "CREATE TABLE d.p (k CHAR(3) PRIMARY KEY) CHARSET latin1",
        "CREATE TABLE d.c (k CHAR(3), FOREIGN KEY (k) REFERENCES d.p (k)) CHARSET latin1",
        "INSERT INTO d.c VALUES (NULL)",
        "ALTER TABLE d.p CONVERT TO CHARACTER SET utf8mb4",
        "TRUNCATE d.c",
    ];
    // Each server refuses the other change.
    for statements in [&full[..], if is_mysql() { &converted } else { &unindexed }] {
        sql::run(&mut client, statements).await?;
        let notes = sql::rows(&mut client, "SHOW WARNINGS").await?.concat().concat();
        ensure!(notes.contains("bypass the recycle bin"), "{statements:?}: {notes}");
    }
    Ok(())
}

mod slow {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_function_works_after_its_first_call_met_a_stalled_shard() -> Result<()> {
        let cluster = start().await?;
        let mut client = cluster.connect(0).await?;
        let create = "CREATE FUNCTION d.add_row() RETURNS MEDIUMINT DETERMINISTIC \
                      BEGIN REPLACE INTO d.t VALUES (2, 2); RETURN 1; END";
        sql::run(&mut client, &[create]).await?;
        let mut server = cluster.shards[0].connect().await?;
        sql::run(&mut server, &["FLUSH TABLES WITH READ LOCK"]).await?;
        let first =
            tokio::spawn(async move { sql::value(&mut client, "SELECT d.add_row()").await });
        let waiting = "SELECT id FROM information_schema.processlist \
                       WHERE info LIKE 'CREATE FUNCTION IF NOT EXISTS%'";
        let id = wait::until("a helper function is being created", HANG, || async {
            sql::value(&mut cluster.shards[0].connect().await?, waiting).await
        })
        .await?;
        sql::run(&mut server, &[format!("KILL {id}")]).await?;
        wait::until("its creation has ended", HANG, || async {
            let ids = sql::rows(&mut cluster.shards[0].connect().await?, waiting).await?;
            ensure!(!ids.concat().contains(&id));
            Ok(())
        })
        .await?;
        sql::run(&mut server, &["UNLOCK TABLES"]).await?;
        if let Err(error) = first.await? {
            ensure!(!format!("{error:#}").contains("_shardline"), "{error:#}");
        }

        wait::until("the function works", HANG, || async {
            sql::value(&mut cluster.connect(0).await?, "SELECT d.add_row()").await.map(drop)
        })
        .await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_statement_calls_one_version_of_a_function() -> Result<()> {
        let cluster = start().await?;
        let (mut client, mut caller) = (cluster.connect(0).await?, cluster.connect(0).await?);
        let setup = [
            "INSERT INTO d.t VALUES (1, 0), (2, 0)",
            "CREATE TRIGGER d.h BEFORE UPDATE ON d.t FOR EACH ROW SET NEW.n = f(1)",
        ];
        sql::run(&mut client, &setup).await?;
        let verb = match sql::value(&mut client, "SELECT VERSION()").await?.contains("MariaDB") {
            true => "CREATE OR REPLACE",
            false => "DROP FUNCTION d.f; CREATE",
        };
        let changes = Vec::from_iter((2..40).map(|it| format!("{verb} {FUNCTION} RETURN {it}")));
        let changed = tokio::spawn(async move { sql::run(&mut client, &changes).await });
        while !changed.is_finished() {
            for query in ["SELECT d.f(id) FROM d.t", "UPDATE d.t SET n = 0", "SELECT n FROM d.t"] {
                match sql::rows(&mut caller, query).await {
                    Ok(rows) => ensure!(rows.first() == rows.last(), "{query}: {rows:?}"),
                    Err(error) => ensure!(
                        verb.starts_with("DROP") && format!("{error:#}").contains("1305"),
                        error
                    ),
                }
            }
        }
        changed.await?
    }

    /// Runs a statement in a proxy that crashes at a fault point, and waits for its successor.
    async fn interrupt(cluster: &mut Cluster, point: &str, statement: &str) -> Result<()> {
        cluster.proxies[0].process.terminate(HANG).await?;
        let fault = ("SHARDLINE_FAULTS".into(), format!("schema.{point}=crash").into());
        cluster.proxies[0].restart_in(vec![fault]).await?;
        cluster.wait_proxy(0).await?;
        ensure!(sql::run(&mut cluster.connect(0).await?, &[statement]).await.is_err());
        cluster.proxies[0].restart().await?;
        cluster.wait_proxy(0).await?;
        wait::until(statement, HANG, async || {
            ensure!(cluster.catalog().await?.schema_changes.is_empty());
            Ok(())
        })
        .await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_successor_completes_the_change() -> Result<()> {
        let mut cluster = start().await?;
        interrupt(&mut cluster, "shard_done/1", "DROP FUNCTION d.f").await?;
        for (point, statement, expected) in [
            ("shard_done/1", format!("CREATE {FUNCTION} RETURN 2"), ["1", "2"]),
            ("running", format!("CREATE OR REPLACE {TRIGGER} SET NEW.missing = 2"), ["1", "2"]),
            ("shard_done/1", format!("CREATE OR REPLACE {TRIGGER} SET NEW.n = 2"), ["2", "2"]),
            ("shard_done/1", "DROP TRIGGER d.g".to_owned(), ["0", "2"]),
            ("shard_done/1", format!("CREATE {TRIGGER} SET NEW.n = 3"), ["3", "2"]),
        ] {
            interrupt(&mut cluster, point, &statement).await?;
            assert_effects(&cluster, expected).await?;
        }
        ensure!(cluster.catalog().await?.function("d", "f").is_some_and(|it| it.definer.is_some()));
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn function_records_of_earlier_releases_are_completed() -> Result<()> {
    let mut cluster = start().await?;
    let functions = [
        "CREATE FUNCTION d.zone() RETURNS INT NO SQL BEGIN SET time_zone = '+01:00'; RETURN 1; END",
        "CREATE FUNCTION d.checks() RETURNS INT NO SQL BEGIN SET foreign_key_checks = 1; RETURN 1; END",
    ];
    sql::run(&mut cluster.connect(0).await?, &functions).await?;
    let records = |catalog: &Catalog| ["f", "zone", "checks"].map(|it| catalog.function("d", it));
    let expected = records(&*cluster.catalog().await?);

    cluster.proxies[0].process.kill().await?;
    let endpoints = cluster.meta_addresses();
    let meta =
        MetaClient::connect(ClientConfig::new(endpoints.split(',')), &Shutdown::new()).await?;
    for name in ["zone", "checks"] {
        let catalog = meta.catalog();
        let mut record = catalog.function("d", name).context("no record")?;
        record.needs_proxy = false;
        record.variables.clear();
        meta.propose(catalog.with_function("d", name, Some(record)).context("no change")?).await?;
    }
    ensure!(records(&meta.catalog()) != expected);

    cluster.proxies[0].restart().await?;
    wait::until("the records are complete", HANG, || async {
        let found = records(&meta.catalog());
        ensure!(found == expected, "{found:?}");
        Ok(())
    })
    .await
}
