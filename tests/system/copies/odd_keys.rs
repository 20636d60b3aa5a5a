//! Primary keys that a server compares otherwise than it stores them.

use crate::operations::ends_with;
use anyhow::{Result, ensure};
use shardline_tests::{
    UpCluster,
    import::{ImportCommand, Source},
    server::is_mysql,
    sql,
};

#[tokio::test(flavor = "multi_thread")]
async fn no_row_falls_between_two_chunks() -> Result<()> {
    let source = Source::start("d").await?;
    let collation = if is_mysql() { "utf8mb4_0900_bin" } else { "utf8mb4_nopad_bin" };
    let unicode = if is_mysql() { "utf8mb4_0900_ai_ci" } else { "utf8mb4_unicode_nopad_ci" };
    let spellings = ["a\u{1}b", "ab", "ß", "ss"];
    let spelled = Vec::from_iter((0..6_000).map(|x| format!("('{}', {x}, {x})", spellings[x % 4])));
    let members = Vec::from_iter((0..64).map(|it| format!("'m{it}'"))).join(",");
    let rows = Vec::from_iter((0..2_100).map(|x| format!(r"('a', {x}), ('a\t', {x}), ('b', {x})")))
        .join(",");
    let setup = [
        "CREATE DATABASE d",
        "USE d",
        "SET sql_mode = ''",
        &format!("CREATE TABLE padded (k CHAR(8) COLLATE {collation}, x INT, PRIMARY KEY (k, x))"),
        &format!(r"INSERT INTO padded VALUES {rows}, ('b\r', 1)"),
        &format!(
            "CREATE TABLE spelled (k CHAR(6) COLLATE {unicode}, x INT, u INT, PRIMARY KEY (k, x))"
        ),
        &format!("INSERT INTO spelled VALUES {}", spelled.join(",")),
        &format!("CREATE TABLE flags (k SET({members}), x INT, PRIMARY KEY (k, x))"),
        "INSERT INTO flags VALUES ('m1', 1), ('m63', 1), ('m0,m63', 1)",
        "CREATE TABLE days (k DATE PRIMARY KEY, x INT)",
        "INSERT INTO days VALUES (0, 1)",
    ];
    source.run(&setup).await?;
    let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
    let import = ImportCommand::of(&cluster);
    import.ends_with(0, &format!("start {} --follow-only --yes", source.arguments("d"))).await?;
    source.run(&["UPDATE d.flags SET x = 2"]).await?;
    import.ends_with(0, "cutover 1 --old-server unchanged --yes").await?;
    import.ends_with(0, "finish 1 --yes").await?;

    let mut client = cluster.connect().await?;
    // UUID() forces a shadow table, but MySQL itself rejects it.
    let (unsteady, name) = if is_mysql() { ("", "'d'") } else { ("DEFAULT UUID()", "DATABASE()") };
    let copies = [
        "USE d",
        "SET sql_mode = ''",
        "ALTER TABLE padded SHARD BY HASH (x)",
        "ALTER TABLE spelled SHARD BY HASH (x)",
        "CREATE UNIQUE INDEX u ON spelled (u)",
        &format!("ALTER TABLE days ADD u CHAR(36) {unsteady}, ADD name CHAR(9) DEFAULT {name}"),
    ];
    sql::run(&mut client, &copies).await?;
    for (query, expected) in [
        ("COUNT(*) FROM padded", "6301"),
        ("COUNT(*) FROM spelled", "6000"),
        ("SUM(x) FROM flags", "6"),
        ("name FROM days", "d"),
    ] {
        let found = sql::value(&mut client, &format!("SELECT {query}")).await?;
        ensure!(found == expected, "{query}: {found}");
    }
    for u in (0..6_000).step_by(61) {
        let duplicate = format!("INSERT INTO spelled VALUES ('z', {}, {u})", u + 1);
        ensure!(sql::error_of(&mut client, &duplicate).await? == 1062);
    }
    Ok(())
}

mod slow {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_temporary_table_cuts_no_fetched_multibyte_string() -> Result<()> {
        let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
        let mut client = cluster.connect().await?;
        let statements = [
            "CREATE DATABASE d CHARSET utf8mb4",
            "USE d",
            "CREATE TABLE a (id INT PRIMARY KEY, n VARCHAR(2), w CHAR(2) CHARSET utf16) \
             SHARD BY HASH (id)",
            "CREATE TABLE c (n VARCHAR(2) PRIMARY KEY, v INT) BROADCAST",
            "INSERT INTO a VALUES (1, 'éß', 'ab'), (2, '中文', 'cd')",
            "INSERT INTO c VALUES ('éß', 0)",
            "INSERT INTO c SELECT n, id FROM a ON DUPLICATE KEY UPDATE v = 7",
            "SET sql_buffer_result = 1",
            "UPDATE a SET id = id + 10",
        ];
        sql::run(&mut client, &statements).await?;
        let joined = "SELECT a.n, w, v FROM a JOIN c USING (n) ORDER BY id";
        assert_eq!(sql::rows(&mut client, joined).await?, [["éß", "ab", "7"], ["中文", "cd", "2"]]);
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn staged_writes_keep_rows_whose_key_is_a_zero_date() -> Result<()> {
        let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
        let mut client = cluster.connect().await?;
        let setup = ["CREATE DATABASE d", "USE d", "SET sql_mode = 'STRICT_ALL_TABLES'"];
        sql::run(&mut client, &setup).await?;
        for (kind, distribution) in [("DATE", "BROADCAST"), ("DATETIME(2)", "SHARD BY HASH (k)")] {
            let statements = [
                &format!(
                    "CREATE TABLE t (a {kind}, n INT, k INT NOT NULL, u INT, PRIMARY KEY (a, n), \
                     UNIQUE KEY (u)) {distribution}"
                ),
                "INSERT INTO t VALUES (0, 1, 1, 1), (0, 2, 2, 2), (0, 3, 3, 3)",
                "DELETE FROM t WHERE k % 2 = 7 ORDER BY k LIMIT 1",
                "DELETE FROM t WHERE k % 2 = 0 ORDER BY k LIMIT 1",
                "UPDATE t SET u = u + 10 ORDER BY k LIMIT 1",
                "INSERT INTO t SELECT a, n, k, u FROM t AS s WHERE k = 3 ON DUPLICATE KEY UPDATE u = 4",
            ];
            sql::run(&mut client, &statements).await?;
            let rows = sql::rows(&mut client, "SELECT n, u FROM t ORDER BY n").await?;
            assert_eq!(rows, [["1", "11"], ["3", "4"]], "{kind}");
            let duplicate = "INSERT INTO t VALUES (0, 9, 9, 4)";
            assert_eq!(sql::error_of(&mut client, duplicate).await?, 1062);
            sql::run(&mut client, &["INSERT INTO t VALUES (0, 9, 9, 1)", "DROP TABLE t"]).await?;
        }
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn legacy_keys_are_found_by_bytes_that_look_like_ascii() -> Result<()> {
        let cluster = UpCluster::start(&["--shards", "3", "--compute", "0"], None).await?;
        let mut client = cluster.connect().await?;
        sql::run(&mut client, &["CREATE DATABASE d", "USE d"]).await?;
        for (charset, byte) in [("sjis", "5C"), ("swe7", "5B"), ("swe7", "7E")] {
            let keys = Vec::from_iter((1..10).map(|n| format!("_{charset} x'{byte}3{n}'")));
            let rows = Vec::from_iter(keys.iter().map(|key| format!("({key}, {key})")));
            let statements = [
                format!(
                    "CREATE TABLE t (k VARCHAR(9) PRIMARY KEY, u VARCHAR(9)) CHARSET {charset} SHARD BY HASH (k)"
                ),
                format!("INSERT INTO t VALUES {}", rows.join(",")),
                "CREATE UNIQUE INDEX u ON t (u)".to_owned(),
            ];
            sql::run(&mut client, &statements).await?;
            for (key, column) in keys.iter().flat_map(|key| [(key, "k"), (key, "u")]) {
                let query = format!("SELECT COUNT(*) FROM t WHERE {column} = {key}");
                ensure!(sql::value(&mut client, &query).await? == "1", "{query}");
            }
            ends_with(&cluster, 0, &["inspect", "data", "check"]).await?;
            sql::run(&mut client, &["DROP TABLE t"]).await?;
        }
        Ok(())
    }
}
