//! The values inside a JSON document keep their types. Only MySQL has more than the text shows.

use super::backup::{back_up, restore};
use crate::operations::ends_with;
use anyhow::{Result, ensure};
use mysql_async::Conn;
use shardline_tests::{
    UpCluster,
    import::{ImportCommand, Source},
    released::{ALLOW_DECISIONS, BLOCK_DECISIONS},
    server::is_mysql,
    sql,
    timing::HANG,
    wait,
};

const VALUES: [(&str, &str); 15] = [
    ("TIME", "'-838:59:59'"),
    ("INT UNSIGNED", "40000"),
    ("BIGINT", "5000000000"),
    ("BIGINT UNSIGNED", "5000000000"),
    ("DECIMAL(18,2)", "1.25"),
    ("DECIMAL(5)", "-3"),
    ("DOUBLE", "1.25"),
    ("TIMESTAMP(3)", "'2020-01-02 03:04:05.6'"),
    ("DATETIME", "'2020-01-02'"),
    ("BINARY(2)", "'ab'"),
    ("VARBINARY(99)", "REPEAT('a', 99)"),
    ("BLOB", "''"),
    ("TEXT", "'base64:type15:YQ=='"),
    ("BIT(1)", "1"),
    ("BIT(64)", "18446744073709551615"),
];

async fn described(client: &mut Conn, table: &str) -> Result<Vec<Vec<String>>> {
    let types: String = (0..VALUES.len())
        .map(|at| format!(", JSON_TYPE(JSON_EXTRACT(j, '$.row[{at}]'))"))
        .collect();
    let mut rows = sql::rows(client, &format!("SELECT j{types} FROM d.{table}")).await?;
    rows.dedup();
    Ok(rows)
}

#[tokio::test(flavor = "multi_thread")]
async fn every_copy_keeps_the_types() -> Result<()> {
    // MariaDB would write a BIT into the text as a raw byte.
    let values = Vec::from_iter(
        VALUES.iter().filter(|it| is_mysql() || !it.0.starts_with("BIT")).enumerate(),
    );
    let columns = Vec::from_iter(values.iter().map(|(at, it)| format!("c{at} {}", it.0))).join(",");
    let literals = Vec::from_iter(values.iter().map(|(_, it)| it.1)).join(",");
    let names = Vec::from_iter(values.iter().map(|(at, _)| format!("c{at}"))).join(",");
    let source = Source::start("d").await?;
    source
        .run(&["CREATE DATABASE d",
            &format!("CREATE TEMPORARY TABLE d.typed ({columns})"),
            &format!("INSERT INTO d.typed VALUES ({literals})"),
            "CREATE TABLE d.t (id INT PRIMARY KEY, j JSON)",
            &format!("INSERT INTO d.t SELECT 1, JSON_OBJECT('a', JSON_ARRAY(JSON_OBJECT('b', NULL)), 'row', JSON_ARRAY({names})) FROM d.typed"),
        ])
        .await?;
    let expected = described(&mut source.server.connect().await?, "t").await?;
    let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
    let check = async |table: &str, step: &str| {
        let found = described(&mut cluster.connect().await?, table).await?;
        ensure!(found == expected, "{step}: {expected:?} became {found:?}");
        Ok(())
    };

    let import = ImportCommand::of(&cluster);
    import.ends_with(0, &format!("start {} --yes --timeout-s 120", source.arguments("d"))).await?;
    source.run(&["INSERT INTO d.t SELECT 2, j FROM d.t"]).await?;
    import.ends_with(0, "cutover 1 --yes --old-server unchanged").await?;
    import.ends_with(0, "finish 1 --yes").await?;
    check("t", "import").await?;

    let mut client = cluster.connect().await?;
    let setup = [
        "USE d",
        "CREATE TABLE audit (j JSON) SINGLE ON s1",
        "CREATE TABLE audited (id INT PRIMARY KEY, j JSON) SHARD BY HASH (id)",
        "CREATE TRIGGER added BEFORE INSERT ON audited FOR EACH ROW INSERT INTO audit VALUES (NEW.j)",
        "CREATE TRIGGER removed AFTER DELETE ON audited FOR EACH ROW INSERT INTO audit VALUES (OLD.j)",
        "CREATE PROCEDURE keep() BEGIN DECLARE v JSON; SELECT j INTO v FROM t LIMIT 1; \
         SET v = JSON_REMOVE(v, '$.none'); INSERT INTO audit VALUES (v); END",
    ];
    sql::run(&mut client, &setup).await?;
    for (table, statement) in [
        (
            "t",
            "ALTER TABLE t SHARD BY RANGE (id) (VALUES LESS THAN (2) ON s1, VALUES LESS THAN (MAXVALUE) ON s2)",
        ),
        ("t", "UPDATE t SET id = 3 WHERE id = 1"),
        ("audited", "INSERT INTO audited SELECT * FROM t"),
        ("audit", "DELETE FROM audited"),
        ("audit", "CALL keep()"),
    ] {
        sql::run(&mut client, &[statement]).await?;
        check(table, statement).await?;
    }

    for query in [
        "SELECT DISTINCT j FROM t",
        "WITH c AS (SELECT j FROM t) SELECT * FROM c",
        "SELECT j FROM t WHERE id = 2 UNION ALL SELECT j FROM t WHERE id = 3",
        "SELECT FIRST_VALUE(j) OVER (ORDER BY id) FROM t",
    ] {
        let create = format!(
            "CREATE PROCEDURE fetched() BEGIN DECLARE v JSON; DECLARE c CURSOR FOR {query}; \
             OPEN c; FETCH c INTO v; INSERT INTO audit VALUES (v); END"
        );
        sql::run(&mut client, &[&create, "CALL fetched()", "DROP PROCEDURE fetched"]).await?;
        check("audit", query).await?;
    }

    // A backup's query must stream from the shards.
    let query =
        format!("EXPLAIN SHARDING SELECT {} FROM t", shardline_model::sql::select_json("j"));
    let plan = sql::rows(&mut client, &query).await?;
    ensure!(plan[0][0].starts_with("scatter"), "{plan:?}");
    let nodes = "FROM JSON_TABLE(j, '$.a[*]' COLUMNS (n FOR ORDINALITY)) AS nodes";
    let own = sql::rows(&mut client, &format!("SELECT (SELECT SUM(n) {nodes}) FROM t")).await?;
    let total =
        sql::rows(&mut client, &format!("SELECT SUM((SELECT SUM(n) {nodes})) FROM t")).await?;
    ensure!(own == [["1"], ["1"]] && total == [["2"]], "{own:?}, {total:?}");

    let mut anchor = cluster.connect_shard("s1").await?;
    sql::run(&mut anchor, &[BLOCK_DECISIONS]).await?;
    sql::run(&mut client, &["BEGIN", "DELETE FROM audit", "DELETE FROM t"]).await?;
    ensure!(sql::error_of(&mut client, "COMMIT").await? == 1213);
    sql::run(&mut anchor, &[ALLOW_DECISIONS]).await?;
    wait::until("the rows are back", HANG, async || check("t", "compensation").await).await?;

    let backup = back_up(&cluster, &[]).await?;
    sql::run(&mut client, &["DROP DATABASE d"]).await?;
    restore(&cluster, &[&backup], &[]).await?;
    check("t", "restore").await
}

#[tokio::test(flavor = "multi_thread")]
async fn programs_build_and_read_documents_as_a_server_does() -> Result<()> {
    let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
    let sides = [
        (cluster.connect().await?, "d", "SHARD BY HASH (id)"),
        (cluster.connect_shard("s1").await?, "plain", ""),
    ];
    let only_mysql = if is_mysql() { ", NEW.flag, NEW.place, NEW.j->>'$[0]'" } else { "" };
    let mut results = Vec::new();
    for (mut client, name, clause) in sides {
        let script = [
            &format!("CREATE DATABASE {name}"),
            &format!("USE {name}"),
            &format!(
                "CREATE TABLE t (id INT PRIMARY KEY, at TIMESTAMP, b BLOB, flag BIT(1), place POINT, j JSON) {clause}"
            ),
            "CREATE TABLE audit (id INT PRIMARY KEY, j JSON)",
            &format!(
                "CREATE TRIGGER added AFTER INSERT ON t FOR EACH ROW INSERT INTO audit \
                 SELECT n, JSON_ARRAY(NEW.at, NEW.b{only_mysql}) FROM JSON_TABLE(NEW.j, '$[*]' COLUMNS (n INT PATH '$')) AS ids"
            ),
            "INSERT INTO t VALUES (1, '2020-01-01', 'x', 1, ST_GeomFromText('POINT(1 2)', 4326), '[1, 2]'), (2, '2020-01-01', NULL, 0, POINT(1, 2), '[3]')",
            "CREATE PROCEDURE total() BEGIN DECLARE v INT; SELECT SQL_CALC_FOUND_ROWS id INTO v FROM t LIMIT 1; \
             SET v = FOUND_ROWS(); INSERT INTO audit VALUES (-v, NULL); END",
            "CALL total()",
        ];
        sql::run(&mut client, &script).await?;
        results.push(
            sql::rows(
                &mut client,
                "SELECT *, JSON_TYPE(JSON_EXTRACT(j, '$[0]')) FROM audit ORDER BY id",
            )
            .await?,
        );
    }
    ensure!(results[0] == results[1], "{results:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_document_that_mysql_cannot_print_fails_a_backup_and_a_dump() -> Result<()> {
    let server = shardline_tests::server::mysql_tool("mysqld")?.display().to_string();
    let config =
        "apiVersion: shardline/v1\nshards: 1\nlocal:\n  options: [--max-allowed-packet=4M]\n";
    let cluster =
        UpCluster::start(&["--compute", "0", "--mariadbd", &server], Some(config)).await?;
    let mut client = cluster.connect().await?;
    sql::run(&mut client, &["CREATE DATABASE d", "CREATE TABLE d.t (id INT PRIMARY KEY, j JSON)"])
        .await?;
    // Each control character is printed as six.
    let text = "REPEAT(CHAR(1 USING utf8mb4), 1000000)";
    for document in
        [format!("JSON_ARRAY({text})"), format!("JSON_EXTRACT(JSON_ARRAY({text}), '$[0]')")]
    {
        sql::run(&mut client, &[format!("REPLACE INTO d.t VALUES (1, {document})")]).await?;
        let report = ends_with(&cluster, 1, &["backup", "create"]).await?;
        ensure!(report.contains("`d`.`t`: the text of a JSON value"), "{document}: {report}");
    }

    ends_with(&cluster, 0, &["backup", "archive", "set"]).await?;
    wait::until("the dump fails", HANG, async || {
        let shown = crate::operations::shardline(&cluster, &["backup", "archive", "show"]).await?;
        ensure!(format!("{shown:?}").contains("the text of a JSON value"), "{shown:?}");
        Ok(())
    })
    .await
}
