//! Other kinds of source: MySQL, a replica behind TLS, and another cluster.

use super::{cluster, every_type_rows, fill};
use crate::operations::ends_with;
use anyhow::{Result, ensure};
use shardline_local::certificates::CertificateAuthority;
use shardline_tests::{
    UpCluster,
    folder::Folder,
    import::{
        ImportCommand, Source,
        checker::{self, Checker},
        compare,
    },
    replica::run_tool,
    server, sql,
    timing::HANG,
    wait,
};
use std::{fs, process::Stdio, time::Duration};

/// Cuts over, rolls back, cuts over and finishes under checking clients.
async fn switch_back_and_forth(
    cluster: &UpCluster,
    import: &ImportCommand,
    source: &Source,
) -> Result<()> {
    let options = cluster.options().user(Some("app")).pass(Some("app secret"));
    let (mut checker, mut root) = (Checker::start(vec![options], "shop"), cluster.connect().await?);
    for (round, step) in
        ["cutover 1 --old-server unchanged", "rollback 1", "cutover 1 --old-server unchanged"]
            .iter()
            .enumerate()
    {
        checker.wait_for(15).await?;
        sql::run(&mut root, &["SET sql_mode = ''", &every_type_rows(&round.to_string())]).await?;
        import.ends_with(0, "verify 1").await?;
        import.ends_with(0, &format!("{step} --yes")).await?;
    }
    let outcome = checker.end().await?;
    ensure!(outcome.failures.is_empty(), "{outcome:?}");
    import.ends_with(0, "finish 1 --yes").await?;
    compare(&mut source.server.connect().await?, &mut root, "shop").await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn mysql_is_imported_into_mariadb_shards() -> Result<()> {
    let source = Source::start_of(
        server::mysql_programs()?,
        "shop",
        500,
        vec!["--collation-server=utf8mb4_0900_ai_ci".into()],
    );
    let (source, (cluster, import)) = tokio::try_join!(source, cluster(2))?;
    fill(&source).await?;
    let shown = import
        .ends_with(0, &format!("start {} --accounts --yes", source.arguments("shop")))
        .await?;
    ensure!(
        shown.contains("0 differ, 0 repaired")
            && shown.lines().all(|it| !it.starts_with("left out") || it.contains("administrator")),
        "{shown}"
    );
    // This client asks for MariaDB's column definitions, which MySQL does not send.
    let login = (cluster.sql_port(), "root", "");
    let output =
        run_tool("mariadb", login, &["-N", "-e", "SELECT COUNT(*) FROM shop.big"], Stdio::null())
            .await?;
    ensure!(output == b"900\n");
    switch_back_and_forth(&cluster, &import, &source).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_is_read_over_tls_while_its_primary_serves() -> Result<()> {
    let folder = Folder::new()?;
    let failed = |failure: shardline_admin::exit::Failure| anyhow::anyhow!(failure.message);
    let (authority, other) = (
        CertificateAuthority::generate().map_err(failed)?,
        CertificateAuthority::generate().map_err(failed)?,
    );
    let own = authority.sign(&["127.0.0.1".to_owned()]).map_err(failed)?;
    let files = [
        ("ca", &authority.certificate),
        ("other", &other.certificate),
        ("cert", &own.certificate),
        ("key", &own.key),
    ];
    let path = |name: &str| folder.path().join(name).display().to_string();
    files.iter().try_for_each(|(name, pem)| fs::write(path(name), pem))?;
    let tls = vec![format!("--ssl-cert={}", path("cert")), format!("--ssl-key={}", path("key"))];
    let follows = [&tls[..], &["--log-slave-updates".into(), "--read-only".into()]].concat();
    let start =
        async |id, options| Source::start_of(server::programs()?, "shop", id, options).await;
    let (primary, replica, (cluster, import)) =
        tokio::try_join!(start(500, tls), start(501, follows), cluster(2))?;
    let account = server::account();
    let change = format!(
        "CHANGE MASTER TO MASTER_HOST = '127.0.0.1', MASTER_PORT = {}, MASTER_USER = '{}', MASTER_PASSWORD = '{}', MASTER_SSL = 0",
        primary.server.port(),
        account.user,
        account.password
    );
    replica.run(&[&*change, "START SLAVE"]).await?;
    fill(&primary).await?;
    primary
        .run(&["ALTER USER migrator REQUIRE SSL", "CREATE TABLE shop.last (a INT PRIMARY KEY)"])
        .await?;
    wait::until("the replica has the schema", Duration::from_secs(60), || {
        replica.run(&["SELECT * FROM shop.last"])
    })
    .await?;
    let start = format!(
        "start {} --primary {} --accounts --yes",
        replica.arguments("shop"),
        primary.address()
    );
    import.ends_with(4, &start).await?;
    import.ends_with(4, &format!("{start} --tls-ca {}", path("other"))).await?;
    import.ends_with(0, &format!("{start} --tls-ca {}", path("ca"))).await?;
    switch_back_and_forth(&cluster, &import, &primary).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_second_cluster_follows_and_takes_over() -> Result<()> {
    let ((mut first, _), (second, import)) = tokio::try_join!(cluster(2), cluster(1))?;
    let (mut near, mut far) = (first.connect().await?, second.connect().await?);
    let statements = [
        "CREATE USER follower IDENTIFIED BY 'far'",
        "GRANT REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO follower",
        "GRANT SELECT, SHOW VIEW, TRIGGER, EVENT, EXECUTE, CREATE TEMPORARY TABLES ON shop.* TO follower",
        "CREATE DATABASE shop",
        "USE shop",
        "CREATE TABLE big (id INT KEY, f FLOAT DEFAULT 1234567.8, s SET('a', 'why?'))",
        "CREATE TABLE small (id INT KEY, e ENUM('a', 'why?'))",
    ];
    sql::run(&mut near, &statements).await?;
    checker::create_tables(&mut near).await?;
    let file = first.dir().with_file_name("password");
    fs::write(&file, "far")?;
    let start = format!(
        "start --from 127.0.0.1:{} --user follower --password-file {} --database shop --follow-only --yes",
        first.sql_port(),
        file.display()
    );
    ensure!(import.ends_with(5, &start).await?.contains("cdc enable"));
    ends_with(&first, 0, &["cdc", "enable"]).await?;
    let mut checker = Checker::start(vec![first.options()], "shop");
    import.ends_with(0, &start).await?;
    sql::run(&mut near, &["ALTER TABLE checked_note ADD KEY (entry, id)"]).await?;
    for _ in 0..5 {
        checker.wait_for(5).await?;
        ensure!(
            sql::value(&mut far, "SELECT SUM(balance) FROM shop.checked_account").await? == "0"
        );
    }
    let write = "UPDATE shop.checked_account SET balance = 1";
    ensure!(sql::error_of(&mut far, write).await? == 1290);
    ensure!(sql::error_of(&mut far, "DROP TABLE shop.checked_note").await? == 1290);
    checker.end().await?;
    import.ends_with(0, "verify 1").await?;
    compare(&mut near, &mut far, "shop").await?;
    first.stop().await?;
    ensure!(import.json("cutover 1 --old-server lost --yes").await?["state"] == "finished");
    sql::run(&mut far, &[write, "INSERT INTO shop.big (id, s) VALUES (1, 2)"]).await?;
    ensure!(
        sql::value(&mut far, "SELECT CONCAT(f * 1e0, s) FROM shop.big").await? == "1234567.75why?"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn mysql_definitions_and_documents_keep_their_meaning() -> Result<()> {
    let source = Source::start_of(server::mysql_programs()?, "shop", 500, Vec::new());
    let (source, (cluster, import)) = tokio::try_join!(source, cluster(2))?;
    let mut old = source.server.connect().await?;
    let setup = [
        "CREATE DATABASE shop",
        "USE shop",
        "CREATE TABLE parent (id INT PRIMARY KEY, f FLOAT, d DOUBLE)",
        "INSERT INTO parent VALUES (1, 1e-5, -1.2345678901234567e-14), (2, NULL, -1.2345678901234567e-300)",
        r"CREATE TABLE big (id INT PRIMARY KEY, city TEXT DEFAULT ('Zürich\\'), j JSON, u INT UNIQUE,
          x VARBINARY(2) DEFAULT 0xff00, iban VARCHAR(34) CHECK (CONCAT(iban, '') REGEXP '^[A-Z]{2},?'),
          CHECK (id > 9) NOT ENFORCED)",
        // The parameter gets the collation of the default database.
        "CREATE DATABASE other CHARACTER SET latin1",
        "USE other",
        "CREATE FUNCTION shop.bytes(n INT, s VARCHAR(9)) RETURNS INT DETERMINISTIC SQL SECURITY INVOKER \
         RETURN LENGTH(s)",
        "USE shop",
    ];
    sql::run(&mut old, &setup).await?;
    import.ends_with(0, &format!("start {} --follow-only --yes", source.arguments("shop"))).await?;
    sql::run(&mut old, &["ALTER TABLE big ADD ignored INT REFERENCES parent (id)"]).await?;
    import.ends_with(0, "cutover 1 --old-server unchanged --yes").await?;
    let insert = r#"INSERT INTO shop.big (id, ignored, j) VALUES (1, 5, '{"b":1.50,"a":[]}')"#;
    sql::run(&mut cluster.connect().await?, &[insert]).await?;
    let mut client = cluster.connect().await?;
    sql::run(&mut client, &["UPDATE shop.big SET iban = 'DE89'"]).await?;
    ensure!(sql::run(&mut client, &["UPDATE shop.big SET iban = '89'"]).await.is_err());
    for mut side in [source.server.connect().await?, cluster.connect().await?] {
        ensure!(sql::value(&mut side, "SELECT shop.bytes(0, 'é')").await? == "1");
    }
    import.ends_with(0, "rollback 1 --yes").await?;
    ensure!(sql::value(&mut old, "SELECT city FROM big").await? == r"Zürich\");

    // No repair helps: the keys are equal in MariaDB's closest collation, and it does not round.
    let inexact = [
        "CREATE TABLE letter (id CHAR(1) COLLATE utf8mb4_0900_ai_ci PRIMARY KEY)",
        "INSERT INTO letter VALUES ('\u{10d0}'), ('\u{1c90}')",
        "CREATE TABLE rounded (at DATETIME(1) PRIMARY KEY, whole DATETIME AS (at))",
        "INSERT INTO rounded (at) VALUES ('2020-12-31 23:59:59.9')",
    ];
    sql::run(&mut old, &inexact).await?;
    let shown = import.ends_with(1, "verify 1 --repair").await?;
    ensure!(shown.contains("letter") && shown.contains("rounded"), "{shown}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rollback_to_mysql_refuses_calls_that_would_change() -> Result<()> {
    let source = Source::start_of(server::mysql_programs()?, "shop", 500, Vec::new());
    let (source, (cluster, import)) = tokio::try_join!(source, cluster(1))?;
    source
        .run(&["CREATE DATABASE shop", "SET GLOBAL log_bin_trust_function_creators = ON"])
        .await?;
    import.ends_with(0, &format!("start {} --yes", source.arguments("shop"))).await?;
    import.ends_with(0, "cutover 1 --old-server unchanged --yes").await?;
    let create = "CREATE FUNCTION shop.is_uuid(x INT) RETURNS INT DETERMINISTIC RETURN 7";
    sql::run(&mut cluster.connect().await?, &[create]).await?;

    let refusal = import.ends_with(1, "rollback 1 --yes").await?;
    ensure!(refusal.contains("function shop.is_uuid is left out"), "{refusal}");

    let changes = [
        "DROP FUNCTION shop.is_uuid",
        "CREATE TABLE shop.t (id INT PRIMARY KEY, v TEXT)",
        "CREATE TRIGGER shop.g BEFORE INSERT ON shop.t FOR EACH ROW SET NEW.v = SFORMAT('{}', 1)",
    ];
    sql::run(&mut cluster.connect().await?, &changes).await?;
    let refusal = import.ends_with(1, "rollback 1 --yes").await?;
    ensure!(refusal.contains("trigger shop.g") && refusal.contains("SFORMAT()"), "{refusal}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn programs_of_mysql_keep_their_behavior_or_stop_the_import() -> Result<()> {
    let source = Source::start_of(server::mysql_programs()?, "shop", 500, Vec::new());
    let (source, (cluster, import)) = tokio::try_join!(source, cluster(1))?;
    let create = "CREATE FUNCTION shop.f() RETURNS INT DETERMINISTIC SQL SECURITY INVOKER \
                  BEGIN RETURN 100 /*M! +5 */; END";
    let rounded = "CREATE FUNCTION shop.booked() RETURNS DATETIME DETERMINISTIC SQL SECURITY INVOKER \
                   BEGIN DECLARE d DATETIME DEFAULT '2026-12-31 23:59:59.9'; RETURN d; END";
    let masked = "CREATE VIEW shop.masked AS SELECT REGEXP_REPLACE('ab', '(a)', '$1-') AS x";
    source.run(&["CREATE DATABASE shop", create, rounded, masked]).await?;
    let (code, report, _) = import.output(&format!("check {}", source.arguments("shop"))).await?;
    ensure!(code != Some(0) && report.contains("view shop.masked would behave"), "{report}");

    source.run(&["DROP VIEW shop.masked"]).await?;
    import.ends_with(0, &format!("start {} --yes", source.arguments("shop"))).await?;
    import.ends_with(0, "cutover 1 --old-server unchanged --yes").await?;
    let found = sql::rows(&mut cluster.connect().await?, "SELECT shop.f(), shop.booked()").await?;
    assert_eq!(found, [["100", "2027-01-01 00:00:00"]]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_table_that_is_copied_back_to_mysql_keeps_what_mariadb_lacks() -> Result<()> {
    let source = Source::start_of(server::mysql_programs()?, "shop", 500, Vec::new());
    let (source, (cluster, import)) = tokio::try_join!(source, cluster(1))?;
    let setup = [
        "CREATE DATABASE shop",
        "CREATE TABLE shop.t (id INT PRIMARY KEY, j JSON, a INT CHECK (a > 0), u INT)",
        r#"INSERT INTO shop.t VALUES (1, '{"a": [1, "é"]}', 1, 1)"#,
        "CREATE TABLE shop.place (id INT PRIMARY KEY, g POINT SRID 4326)",
    ];
    source.run(&setup).await?;
    let report = import.ends_with(0, &format!("start {} --yes", source.arguments("shop"))).await?;
    ensure!(report.contains("On MariaDB, shop.t would lose the JSON_TYPE"), "{report}");
    import.ends_with(0, "cutover 1 --old-server unchanged --yes").await?;
    let (mut client, mut old) = (cluster.connect().await?, source.server.connect().await?);

    for change in ["MODIFY u BIGINT", "CONVERT TO CHARACTER SET utf8mb4 COLLATE utf8mb4_unicode_ci"]
    {
        sql::run(&mut client, &[format!("ALTER TABLE shop.t {change}")]).await?;
        let status = import.ends_with(0, "verify 1").await?;
        ensure!(status.contains("shop.t was created again"), "{status}");
        let shown = sql::rows(&mut old, "SHOW CREATE TABLE shop.t").await?.concat().concat();
        ensure!(shown.contains("`j` json") && shown.contains("`u` bigint"), "{shown}");
    }

    sql::run(&mut client, &["ALTER TABLE shop.place ADD at DATETIME DEFAULT NOW()"]).await?;
    let refusal = import.ends_with(1, "rollback 1 --yes").await?;
    ensure!(refusal.contains("shop.place must be copied") && refusal.contains("SRID"), "{refusal}");
    import.ends_with(0, "verify 1 --repair").await?;
    import.ends_with(0, "rollback 1 --yes").await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cutover_from_mysql_stops_for_typed_json_values() -> Result<()> {
    let source = Source::start_of(server::mysql_programs()?, "shop", 500, Vec::new());
    let (source, (cluster, import)) = tokio::try_join!(source, cluster(1))?;
    let setup = [
        "CREATE DATABASE shop",
        "CREATE TABLE shop.t (id INT PRIMARY KEY, j JSON)",
        r#"INSERT INTO shop.t VALUES (1, '[1.25, 5000000000, "2020-01-02"]'), (2, NULL)"#,
    ];
    source.run(&setup).await?;
    import.ends_with(0, &format!("start {} --yes", source.arguments("shop"))).await?;

    let cutover = "cutover 1 --old-server unchanged --yes";
    for value in [
        "CAST(1.50 AS JSON)",
        "JSON_ARRAY(JSON_OBJECT('a', DATE'2020-01-02'))",
        "JSON_ARRAY(x'00')",
    ] {
        source.run(&[format!("REPLACE INTO shop.t VALUES (3, {value})")]).await?;
        let refusal = import.ends_with(1, cutover).await?;
        ensure!(
            refusal.contains("shop.t.j is left out")
                && refusal
                    .contains("SET col = CONCAT('[', col, ']') and then SET col = col->'$[0]'"),
            "{refusal}"
        );
        source
            .run(&["UPDATE shop.t SET j = CONCAT('[', j, ']')", "UPDATE shop.t SET j = j->'$[0]'"])
            .await?;
        import.ends_with(0, "verify 1").await?;
        let status = import.json("status 1").await?;
        ensure!(status["left_out"].as_array().is_some_and(Vec::is_empty), "{value}: {status}");
    }
    let computed = "ALTER TABLE shop.t ADD g JSON AS (JSON_ARRAY(id * 1.5))";
    source.run(&[computed]).await?;
    let refusal = import.ends_with(1, cutover).await?;
    ensure!(refusal.contains("shop.t.g is left out"), "{refusal}");
    source.run(&["ALTER TABLE shop.t DROP g"]).await?;

    // The cutover waits for this transaction, which commits after the verification.
    let mut client = cluster.connect().await?;
    sql::run(&mut client, &["USE shop", "BEGIN", "INSERT INTO t VALUES (4, CAST(1.50 AS JSON))"])
        .await?;
    let commit = async {
        wait::until("the verification has ended", HANG, || async {
            let status = import.json("status 1").await?;
            ensure!(status["left_out"].as_array().is_some_and(Vec::is_empty), "{status}");
            Ok(())
        })
        .await?;
        sql::run(&mut client, &["COMMIT"]).await
    };
    let (refusal, ()) = tokio::try_join!(import.ends_with(1, cutover), commit)?;
    ensure!(refusal.contains("shop.t.j is left out"), "{refusal}");
    source.run(&["DELETE FROM shop.t WHERE id = 4"]).await?;
    import.ends_with(0, cutover).await?;
    import.ends_with(0, "rollback 1 --yes").await?;

    source.run(&["REPLACE INTO shop.t VALUES (3, CAST(1.50 AS JSON))"]).await?;
    import.ends_with(1, cutover).await?;
    import.ends_with(0, &format!("{cutover} --force")).await?;
    import.ends_with(0, "rollback 1 --yes").await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_standby_of_mysql_reports_typed_json_values_without_a_verification() -> Result<()> {
    let source = Source::start_of(server::mysql_programs()?, "shop", 500, Vec::new());
    let (source, (_cluster, import)) = tokio::try_join!(source, cluster(1))?;
    source
        .run(&["CREATE DATABASE shop", "CREATE TABLE shop.t (id INT PRIMARY KEY, j JSON)"])
        .await?;
    import.ends_with(0, &format!("start {} --follow-only --yes", source.arguments("shop"))).await?;

    for (statement, column) in [
        ("INSERT INTO shop.t VALUES (1, JSON_ARRAY(DATE'2020-01-02'))", "shop.t.j"),
        ("ALTER TABLE shop.t ADD added JSON DEFAULT (JSON_ARRAY(1.50))", "shop.t.added"),
    ] {
        source.run(&[statement]).await?;
        wait::until("the column is reported", HANG, || async {
            let status = import.json("status 1").await?;
            ensure!(status["left_out"].to_string().contains(column), "{status}");
            Ok(())
        })
        .await?;
    }
    let refusal = import.ends_with(1, "cutover 1 --old-server lost --yes").await?;
    ensure!(refusal.contains("has lost the JSON_TYPE"), "{refusal}");
    import.ends_with(0, "cutover 1 --old-server lost --yes --force").await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_check_names_what_mysql_shards_cannot_have() -> Result<()> {
    let mysqld = server::mysql_programs()?.server.display().to_string();
    let arguments = ["--shards", "1", "--compute", "0", "--mariadbd", &mysqld];
    let (source, cluster) =
        tokio::try_join!(Source::start("shop"), UpCluster::start(&arguments, None))?;
    let setup = [
        "CREATE DATABASE shop",
        "CREATE TABLE shop.plain (id INT PRIMARY KEY, j JSON, n TEXT COMPRESSED)",
        "CREATE TABLE shop.typed (id INT PRIMARY KEY, u UUID)",
        "CREATE TABLE shop.noted (id INT PRIMARY KEY, n TEXT DEFAULT 'x')",
        "CREATE TABLE shop.fine (id INT PRIMARY KEY, d DECIMAL(50,38))",
        "CREATE TABLE shop.checked (id INT PRIMARY KEY, CHECK (id > 0))",
        "CREATE TABLE shop.checked_too (id INT PRIMARY KEY, CHECK (id > 1))",
        "CREATE TABLE shop.zoned (id INT PRIMARY KEY, n INT AS (id + CONNECTION_ID()))",
        "SET sql_mode = SIMULTANEOUS_ASSIGNMENT",
        "CREATE PROCEDURE shop.p() DO 1",
    ];
    source.run(&setup).await?;
    let check = format!("check {}", source.arguments("shop"));
    let (code, report, _) = ImportCommand::of(&cluster).output(&check).await?;
    ensure!(code != Some(0) && !report.contains("shop.plain cannot"), "{report}");
    ensure!(report.contains("On MySQL, shop.plain would lose the JSON type"), "{report}");
    ensure!(report.contains("On MySQL, shop.plain would lose the compression"), "{report}");
    ensure!(report.contains("shop.noted cannot be imported"), "{report}");
    ensure!(report.contains("shop.fine cannot be imported"), "{report}");
    ensure!(report.contains("has a CHECK constraint named CONSTRAINT_1 too"), "{report}");
    ensure!(report.contains("shop.zoned cannot be imported"), "{report}");
    ensure!(report.contains("shop.typed cannot be imported"), "{report}");
    ensure!(report.contains("procedure shop.p would behave differently"), "{report}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn mariadb_shards_refuse_what_only_mysql_can_have() -> Result<()> {
    let source = Source::start_of(server::mysql_programs()?, "shop", 500, Vec::new());
    let (source, (cluster, import)) = tokio::try_join!(source, cluster(1))?;
    let create = "CREATE TABLE shop.t (id INT PRIMARY KEY, a INT INVISIBLE NOT NULL)";
    let checked =
        "CREATE TABLE shop.u (id INT PRIMARY KEY, j JSON, CHECK (JSON_SCHEMA_VALID('{}', j)))";
    source.run(&["CREATE DATABASE shop", create, checked]).await?;
    let (code, report, _) = import.output(&format!("check {}", source.arguments("shop"))).await?;
    // Later versions have the function.
    let version = sql::value(&mut cluster.connect_shard("s1").await?, "SELECT VERSION()").await?;
    ensure!(report.contains("shop.u cannot be imported") == version.starts_with("10."), "{report}");
    ensure!(code != Some(0) && report.contains("shop.t cannot be imported"), "{report}");
    Ok(())
}
