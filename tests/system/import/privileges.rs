//! While statements pass through, an account has the access that the old server gives it.

use super::cluster;
use anyhow::{Context, Result, ensure};
use mysql_async::{Conn, OptsBuilder, consts::StatusFlags, prelude::Queryable};
use shardline_tests::{
    UpCluster,
    import::{ImportCommand, Source},
    sql,
    timing::HANG,
    wait,
};
use std::sync::atomic::{AtomicBool, Ordering};

/// An import of `shop`, whose account can read more than its clients.
async fn start(setup: &[&str]) -> Result<(Source, UpCluster, ImportCommand)> {
    let (source, (cluster, import)) = tokio::try_join!(Source::start("shop"), cluster(1))?;
    let common = [
        "SET GLOBAL log_bin_trust_function_creators = ON",
        "CREATE DATABASE shop",
        "CREATE DATABASE staff",
        "USE shop",
        "CREATE TABLE secret (id INT PRIMARY KEY)",
        "INSERT INTO secret VALUES (42)",
        "CREATE USER clerk IDENTIFIED BY 'a', app IDENTIFIED BY 'a'",
        "CREATE USER owner ACCOUNT LOCK",
        "GRANT ALL ON shop.* TO owner",
        "GRANT SELECT, EXECUTE ON shop.* TO app",
        "GRANT SELECT, EXECUTE ON staff.* TO migrator",
    ];
    source.run(&[&common, setup].concat()).await?;
    import.ends_with(0, &format!("start {} --accounts --yes", source.arguments("shop"))).await?;
    Ok((source, cluster, import))
}

async fn log_in(options: OptsBuilder, user: &str) -> Result<Conn> {
    sql::connect(options.user(Some(user)).pass(Some("a")).db_name(Some("shop"))).await
}

/// The rows of a statement, which must have the same outcome as a prepared one.
async fn outcome(client: &mut Conn, statement: &str) -> Result<Result<Vec<Vec<String>>>> {
    let rows = sql::rows(client, statement).await;
    let prepared = client.exec_drop(statement, ()).await;
    ensure!(prepared.is_ok() == rows.is_ok(), "{statement}: {rows:?}, but {prepared:?}");
    Ok(rows)
}

/// Waits until this many of the source's sessions wait for a metadata lock.
async fn await_lock_waits(source: &Source, count: u32) -> Result<()> {
    let waiting =
        "SELECT COUNT(*) FROM information_schema.processlist WHERE state LIKE '%metadata lock'";
    wait::until("the sessions wait", HANG, async || {
        ensure!(
            sql::value(&mut source.server.connect().await?, waiting).await?.parse::<u32>()?
                >= count
        );
        Ok(())
    })
    .await
}

mod slow {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn privileges_follow_the_sources_definitions_while_the_copy_lags() -> Result<()> {
        let setup = [
            "CREATE TABLE wide (id INT PRIMARY KEY)",
            "CREATE TABLE renamed (id INT PRIMARY KEY, pin INT)",
            "CREATE TABLE swapped (id INT PRIMARY KEY)",
            "CREATE TABLE staff.pay (id INT PRIMARY KEY)",
            "CREATE DEFINER = owner VIEW replaced AS SELECT 1 id",
            "CREATE DEFINER = owner VIEW defined AS SELECT 1 id",
            "CREATE DEFINER = owner FUNCTION f() RETURNS INT NO SQL RETURN 1",
            "GRANT SELECT (id), UPDATE (id) ON wide TO clerk",
            "GRANT SELECT (id) ON renamed TO clerk",
            "GRANT SELECT ON swapped TO clerk",
            "GRANT SELECT, DELETE ON replaced TO clerk",
            "GRANT SELECT ON defined TO clerk",
            "GRANT EXECUTE ON shop.* TO clerk",
            "CREATE USER reader IDENTIFIED BY 'a'",
            "GRANT SELECT ON shop.* TO reader",
        ];
        let (source, cluster, _) = start(&setup).await?;
        // Each statement, and whether it is allowed after the changes.
        let cases = [
            ("clerk", "SELECT id FROM wide", true),
            ("clerk", "SELECT * FROM wide", false),
            ("clerk", "SELECT pin FROM wide", false),
            ("clerk", "UPDATE wide SET pin = 0", false),
            ("clerk", "SELECT code FROM renamed", false),
            ("clerk", "SELECT * FROM swapped", false),
            ("clerk", "SELECT * FROM replaced", false),
            ("clerk", "DELETE FROM replaced", false),
            ("clerk", "SELECT * FROM defined", true),
            ("clerk", "SELECT f()", false),
            ("clerk", "SET @a = f()", false),
            ("clerk", "SELECT added()", false),
            ("clerk", "SELECT outer_call()", false),
            ("clerk", "SELECT `count`()", false),
            ("clerk", "SELECT as_owner(), ABS(-1), COUNT(*) FROM defined", true),
            ("app", "SELECT * FROM replaced", true),
            ("app", "SELECT outer_call()", true),
            ("app", "SELECT * FROM of_staff", false),
            ("app", "SELECT accounts()", false),
            ("reader", "SELECT as_owner()", false),
        ];
        // Fills the proxy's caches.
        for (user, statement, _) in cases {
            let _ = log_in(cluster.options(), user).await?.query_drop(statement).await;
        }

        let invoker = "RETURNS INT READS SQL DATA SQL SECURITY INVOKER RETURN";
        let changes = [
            "USE shop",
            // The copy never gets these changes.
            "SET sql_log_bin = 0",
            "ALTER TABLE wide ADD pin INT",
            "ALTER TABLE renamed CHANGE pin code INT",
            "DROP TABLE swapped",
            "CREATE SQL SECURITY INVOKER VIEW swapped AS SELECT id FROM secret",
            "CREATE OR REPLACE SQL SECURITY INVOKER VIEW replaced AS SELECT id FROM secret",
            "CREATE OR REPLACE DEFINER = owner VIEW defined AS SELECT id FROM secret",
            "CREATE SQL SECURITY INVOKER VIEW of_staff AS SELECT id FROM staff.pay",
            "DROP FUNCTION f",
            &format!("CREATE FUNCTION f() {invoker} (SELECT id FROM secret)"),
            &format!("CREATE FUNCTION added() {invoker} (SELECT id FROM secret)"),
            &format!("CREATE FUNCTION `count`() {invoker} (SELECT id FROM secret)"),
            &format!("CREATE FUNCTION outer_call() {invoker} added()"),
            &format!("CREATE FUNCTION accounts() {invoker} (SELECT COUNT(*) FROM mysql.db)"),
            "CREATE DEFINER = owner FUNCTION as_owner() RETURNS INT READS SQL DATA RETURN added()",
        ];
        source.run(&changes).await?;
        for (user, statement, is_allowed) in cases {
            let expected =
                outcome(&mut log_in(source.server.options(), user).await?, statement).await?;
            assert_eq!(expected.is_ok(), is_allowed, "on the source: {statement}: {expected:?}");
            let found = outcome(&mut log_in(cluster.options(), user).await?, statement).await?;
            assert_eq!(found.as_ref().ok(), expected.as_ref().ok(), "{statement}: {found:?}");
        }
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_statement_that_waits_for_a_schema_change_is_checked_after_it() -> Result<()> {
        let setup = [
            "CREATE TABLE wide (id INT PRIMARY KEY)",
            "CREATE TABLE swapped (id INT PRIMARY KEY)",
            "CREATE TABLE staff.pay (id INT PRIMARY KEY)",
            "CREATE SQL SECURITY INVOKER VIEW of_staff AS SELECT id FROM staff.pay",
            "GRANT SELECT (id) ON wide TO clerk",
            "GRANT CREATE, INSERT ON shop.* TO app",
        ];
        let (source, cluster, _) = start(&setup).await?;
        let exchange = "RENAME TABLE swapped TO x, of_staff TO swapped, x TO of_staff";
        for (user, statement, change, undo) in [
            (
                "clerk",
                "SELECT * FROM wide",
                "ALTER TABLE wide ADD pin INT, ALGORITHM = COPY",
                "DO 0",
            ),
            ("app", "SELECT * FROM swapped", exchange, exchange),
            ("app", "INSERT INTO secret SELECT * FROM swapped", exchange, exchange),
            ("app", "CREATE TABLE copied SELECT * FROM swapped", exchange, exchange),
        ] {
            let (mut reader, mut admin) =
                (source.server.connect().await?, source.server.connect().await?);
            let mut client = log_in(cluster.options(), user).await?;
            sql::run(&mut reader, &["BEGIN", "SELECT * FROM shop.wide, shop.swapped"]).await?;
            let changes = ["USE shop", "SET sql_log_bin = 0", change];
            let run = async {
                await_lock_waits(&source, 1).await?;
                let commit = async {
                    await_lock_waits(&source, 2).await?;
                    sql::run(&mut reader, &["COMMIT"]).await
                };
                tokio::try_join!(sql::error_of(&mut client, statement), commit)
            };
            let ((), (error, ())) = tokio::try_join!(sql::run(&mut admin, &changes), run)?;
            ensure!([1142, 1143, 1356].contains(&error), "{statement}: {error}");
            sql::run(&mut admin, &[undo]).await?;
        }
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn no_race_with_a_schema_change_reveals_a_row() -> Result<()> {
        let setup = [
            "CREATE TABLE swapped (id INT PRIMARY KEY)",
            "CREATE TABLE staff.pay (id INT PRIMARY KEY)",
            "INSERT INTO staff.pay VALUES (77)",
            "CREATE SQL SECURITY INVOKER VIEW of_staff AS SELECT id FROM staff.pay",
            "CREATE SQL SECURITY INVOKER VIEW v AS SELECT 1 id",
            "CREATE SQL SECURITY INVOKER VIEW nested AS SELECT id FROM v",
            "CREATE FUNCTION f() RETURNS INT NO SQL RETURN 1",
        ];
        let (source, cluster, _) = start(&setup).await?;
        let is_done = AtomicBool::new(false);
        let change = async {
            let mut admin = source.server.connect().await?;
            sql::run(&mut admin, &["USE shop", "SET sql_log_bin = 0"]).await?;
            for value in ["(SELECT id FROM staff.pay)", "1"].repeat(100) {
                let changes = [
                    "RENAME TABLE swapped TO x, of_staff TO swapped, x TO of_staff",
                    &format!("CREATE OR REPLACE SQL SECURITY INVOKER VIEW v AS SELECT {value} id"),
                    "DROP FUNCTION f",
                    &format!(
                        "CREATE FUNCTION f() RETURNS INT READS SQL DATA SQL SECURITY INVOKER RETURN {value}"
                    ),
                ];
                sql::run(&mut admin, &changes).await?;
            }
            is_done.store(true, Ordering::Relaxed);
            Ok(())
        };
        let read = async |query: &str, autocommit: u8| {
            let mut client = log_in(cluster.options(), "app").await?;
            sql::run(&mut client, &[format!("SET autocommit = {autocommit}")]).await?;
            while !is_done.load(Ordering::Relaxed) {
                let rows = sql::rows(&mut client, query).await;
                ensure!(!rows.is_ok_and(|it| it == [["77"]]), "{query} has read staff.pay");
                sql::run(&mut client, &["COMMIT"]).await?;
            }
            // The last definitions are allowed.
            sql::run(&mut client, &[query, "COMMIT"]).await
        };
        tokio::try_join!(
            change,
            read("SELECT * FROM swapped", 1),
            read("SELECT * FROM swapped", 0),
            read("SELECT * FROM nested", 1),
            read("SELECT f()", 1),
            read("SELECT f()", 0),
        )
        .map(drop)
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_table_lock_waits_for_a_load_that_has_its_metadata_locks() -> Result<()> {
        let (source, cluster, _) =
            start(&["CREATE TABLE t (id INT PRIMARY KEY)", "GRANT ALL ON shop.* TO app"]).await?;
        source.run(&["SET GLOBAL local_infile = ON"]).await?;
        let settings = cluster.dir().join("settings.yaml");
        std::fs::write(&settings, "apiVersion: shardline/v1\nsettings:\n  local_infile: true\n")?;
        crate::operations::ends_with(
            &cluster,
            0,
            &["apply", "-f", &settings.display().to_string(), "--yes"],
        )
        .await?;

        let file = cluster.dir().join("rows.txt");
        std::fs::write(&file, "1\n2\n")?;
        let load = format!("LOAD DATA LOCAL INFILE '{}' REPLACE INTO TABLE t", file.display());
        let repeat = async |statements: &[&str]| {
            let handler = mysql_async::WhiteListFsHandler::new([file.clone()]);
            let mut client =
                log_in(cluster.options().local_infile_handler(Some(handler)), "app").await?;
            tokio::time::timeout(HANG, sql::run(&mut client, &statements.repeat(50))).await?
        };
        let loads = [load.as_str()];
        tokio::try_join!(
            repeat(&loads),
            repeat(&["LOCK TABLES t WRITE", "LOCK TABLES t READ", "UNLOCK TABLES"])
        )?;
        assert_eq!(
            sql::value(&mut source.server.connect().await?, "SELECT SUM(id) FROM shop.t").await?,
            "3"
        );
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_checked_statement_commits_and_leaves_no_lock() -> Result<()> {
        let setup = [
            "CREATE TABLE t (id INT PRIMARY KEY)",
            "CREATE TABLE u (id INT NOT NULL, UNIQUE (id))",
            "CREATE DEFINER = owner VIEW v AS SELECT id FROM t",
            "CREATE DEFINER = owner FUNCTION f() RETURNS INT NO SQL RETURN 1",
            "GRANT ALL ON shop.* TO app",
        ];
        let (source, cluster, _) = start(&setup).await?;
        let mut client = log_in(cluster.options(), "app").await?;
        let mut direct = source.server.connect().await?;
        sql::run(&mut direct, &["USE shop", "SET lock_wait_timeout = 30"]).await?;
        let scripts: [&[&str]; 8] = [
            &["INSERT INTO t VALUES (1)"],
            &["INSERT INTO v SELECT f() + 1"],
            &["INSERT INTO u SELECT * FROM t", "INSERT INTO t SELECT MAX(id) + 1 FROM u"],
            &["BEGIN", "INSERT INTO t VALUES (4)", "SELECT * FROM v FOR UPDATE", "COMMIT"],
            &["LOCK TABLES t WRITE", "INSERT INTO t VALUES (f() + 4)", "DO f()", "UNLOCK TABLES"],
            &[
                "CREATE TABLE c (PRIMARY KEY (id)) SELECT id + f() id FROM v",
                "INSERT INTO t SELECT MAX(id) FROM c",
            ],
            &["SET autocommit = 0", "SELECT f()", "INSERT INTO v VALUES (7)", "SET autocommit = 1"],
            &[
                "INSERT INTO t WITH m AS (SELECT MAX(id) id FROM t) SELECT id + 1 FROM m",
                "SELECT *, f() FROM v",
            ],
        ];
        for (done, script) in scripts.into_iter().enumerate() {
            sql::run(&mut client, script).await?;
            let status = client.last_ok_packet().map(|it| it.status_flags());
            ensure!(
                status.is_some_and(|it| !it.contains(StatusFlags::SERVER_STATUS_IN_TRANS)),
                "{script:?}"
            );
            assert_eq!(sql::error_of(&mut client, "INSERT INTO t VALUES (99), (1)").await?, 1062);

            let changes =
                ["ALTER FUNCTION f COMMENT ''", "LOCK TABLES t WRITE, u WRITE", "UNLOCK TABLES"];
            sql::run(&mut direct, &changes).await.with_context(|| format!("after {script:?}"))?;
            assert_eq!(
                sql::value(&mut direct, "SELECT COUNT(*) FROM t").await?,
                (done + 1).to_string()
            );
        }
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_definers_privilege_on_one_routine_is_listed_as_left_out() -> Result<()> {
        let (source, (_cluster, import)) = tokio::try_join!(Source::start("shop"), cluster(1))?;
        let setup = [
            "CREATE DATABASE shop",
            "CREATE USER owner ACCOUNT LOCK",
            "CREATE FUNCTION shop.f() RETURNS INT DETERMINISTIC RETURN 1",
            "GRANT EXECUTE ON FUNCTION shop.f TO owner",
            "CREATE DEFINER = owner VIEW shop.v AS SELECT shop.f() x",
        ];
        source.run(&setup).await?;
        let status =
            import.ends_with(0, &format!("start {} --yes", source.arguments("shop"))).await?;
        ensure!(status.contains("objects of this definer that need it will fail"), "{status}");
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn of_overlapping_patterns_the_sources_choice_applies() -> Result<()> {
        let is_mysql = shardline_tests::server::is_mysql();
        let patterns = ["shop", "s%", "%", "____", "sh_p", "%hop", "sho%"];
        let mut setup = vec!["CREATE ROLE idle".to_owned()];
        let mut users = Vec::new();
        for (reads, deletes) in patterns.iter().flat_map(|one| patterns.map(|other| (*one, other)))
        {
            // These rank equally on one of the families.
            let is_tie = [("%hop", "____"), ("%hop", "sho%")].contains(&(reads, deletes));
            for has_role in [false, true].into_iter().filter(|_| reads < deletes && !is_tie) {
                let user = format!("u{}", users.len());
                setup.extend([
                    format!("CREATE USER {user} IDENTIFIED BY 'a'"),
                    format!("GRANT SELECT ON `{reads}`.* TO {user}"),
                    format!("GRANT DELETE ON `{deletes}`.* TO {user}"),
                ]);
                if has_role {
                    let to = if is_mysql { "TO" } else { "FOR" };
                    setup.push(format!("GRANT idle TO {user}"));
                    setup.push(format!("SET DEFAULT ROLE idle {to} {user}"));
                }
                users.push((user, reads, deletes, has_role));
            }
        }
        let (source, cluster, _) = start(&Vec::from_iter(setup.iter().map(String::as_str))).await?;

        for case in users {
            let mut outcomes = Vec::new();
            for options in [source.server.options(), cluster.options()] {
                let mut client = log_in(options, &case.0).await?;
                let reads = outcome(&mut client, "SELECT * FROM secret").await?.is_ok();
                let deletes = outcome(&mut client, "DELETE FROM secret LIMIT 0").await?.is_ok();
                outcomes.push((reads, deletes));
            }
            assert_eq!(outcomes[0], outcomes[1], "{case:?}");
        }
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_grant_that_reaches_another_database_of_the_cluster_is_named() -> Result<()> {
        let (source, (cluster, import)) = tokio::try_join!(Source::start("shop"), cluster(1))?;
        let setup = [
            "CREATE DATABASE shop",
            "CREATE USER wide IDENTIFIED BY 'a', narrow IDENTIFIED BY 'a'",
            "GRANT SELECT ON `sh%`.* TO wide",
            "GRANT SELECT ON shop.* TO narrow",
        ];
        source.run(&setup).await?;
        sql::run(&mut cluster.connect().await?, &["CREATE DATABASE shares"]).await?;
        let start = format!("start {} --accounts --yes", source.arguments("shop"));
        let status = import.ends_with(0, &start).await?;
        let notes = Vec::from_iter(status.lines().filter(|it| it.contains("such as shares")));
        ensure!(matches!(notes[..], [note] if note.contains("wide")), "{status}");
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn grants_to_every_account_are_named() -> Result<()> {
        let (setup, expected) = match shardline_tests::server::is_mysql() {
            true => (
                &[
                    "CREATE ROLE r",
                    "GRANT INSERT ON shop.* TO r",
                    "SET GLOBAL mandatory_roles = 'r'",
                ][..],
                "account has mandatory_roles as its own",
            ),
            false => {
                (&["GRANT INSERT ON shop.* TO PUBLIC"][..], "has the grants to PUBLIC as its own")
            }
        };
        let (_source, _cluster, import) = start(setup).await?;
        let status = import.ends_with(0, "status 1").await?;
        ensure!(status.contains(expected), "{status}");
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn lists_show_nothing_that_only_the_imports_account_sees() -> Result<()> {
        let setup = [
            "CREATE TABLE t (id INT PRIMARY KEY)",
            "GRANT SELECT ON t TO clerk",
            "CREATE DEFINER = owner PROCEDURE own() DO 1",
            "CREATE PROCEDURE staff.hidden() DO 1",
            "CREATE DEFINER = owner TRIGGER hidden BEFORE INSERT ON secret FOR EACH ROW DO 1",
        ];
        let (source, cluster, import) = start(&setup).await?;
        let compare = async || {
            for user in ["clerk", "app"] {
                for statement in ["SHOW PROCEDURE STATUS WHERE Db <> 'sys'", "SHOW TRIGGERS"] {
                    let mut names = Vec::new();
                    for options in [cluster.options(), source.server.options()] {
                        let rows = sql::rows(&mut log_in(options, user).await?, statement).await?;
                        names.push(Vec::from_iter(rows.iter().map(|row| row[..2].to_vec())));
                    }
                    assert_eq!(names[0], names[1], "{user}: {statement}");
                }
            }

            let mut clerk = log_in(cluster.options(), "clerk").await?;
            sql::run(&mut cluster.connect().await?, &["SELECT * FROM shop.secret"]).await?;
            for statement in [
                "SHOW OPEN TABLES",
                "SELECT * FROM information_schema.user_privileges",
                "SELECT * FROM information_schema.schema_privileges",
            ] {
                let shown = sql::rows(&mut clerk, statement).await?.concat().join(" ");
                ensure!(
                    ["secret", "migrator", "owner"].iter().all(|it| !shown.contains(it)),
                    "{shown}"
                );
            }
            Ok(())
        };

        compare().await?;
        import.ends_with(0, "cutover 1 --old-server unchanged --yes").await?;
        compare().await
    }
}
