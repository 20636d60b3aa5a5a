//! Tests that LOAD DATA LOCAL INFILE gives the same rows, warnings and counts as a single server.

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use mysql_async::{Conn, prelude::Queryable};
use shardline_tests::{Cluster, ClusterConfig, Database, Server, sql};
use std::time::Duration;

/// The result of a LOAD DATA statement.
#[derive(Debug, PartialEq)]
struct Loaded {
    affected: u64,
    info: String,
    warnings: Vec<Vec<String>>,
}

async fn start() -> Result<(Database, Conn)> {
    let database = Database::create(&[]).await?;
    let client = database.connect(0).await?;
    Ok((database, client))
}

/// Supplies a file, split into packets at arbitrary offsets.
fn offer(client: &mut Conn, text: impl Into<Bytes>) {
    let text: Bytes = text.into();
    let length = (text.len() / 7).clamp(1, 30_000);
    let cuts = (0..text.len()).step_by(length).map(|at| at..(at + length).min(text.len()));
    let packets: Vec<_> = cuts.map(|cut| Ok(text.slice(cut))).collect();
    client.set_infile_handler(async move { Ok(stream::iter(packets).boxed()) });
}

async fn load(client: &mut Conn, statement: &str, text: &str) -> Result<Loaded> {
    offer(client, text.to_owned());
    client.query_drop(statement).await.with_context(|| statement.to_owned())?;
    let (affected, info) = (client.affected_rows(), client.info().into_owned());
    let mut warnings = sql::rows(client, "SHOW WARNINGS").await?;
    warnings.sort();
    Ok(Loaded { affected, info, warnings })
}

#[tokio::test(flavor = "multi_thread")]
async fn files_are_read_as_one_server_reads_them() -> Result<()> {
    let (database, mut client) = start().await?;
    let (server, name) = (Server::start().await?, &database.name);
    let mut alone = server.connect().await?;
    sql::run(&mut alone, &[format!("CREATE DATABASE {name}"), format!("USE {name}")]).await?;
    let plain = "1\tone\t1.50\t2024-01-31\n2\ta\\tb\\\\\\n\t\\N\t\\N\n3\t\tx1\t2024-13-01\n\
                 4\tfour\n5\tfive\t5\t2024-05-05\tmore\t6\n1\tagain\t9\t2000-01-01\n6\tsix\t6\t2024-06-06";
    let csv = "id;name;n\r\n11;\"x;\"\"y\"\"\r\nz\";0012.5\r\n2;NULL;7\r\n\"13\";\"NULL\";\r\n";
    let cases = [
        ("t", "LOAD DATA LOCAL INFILE 'a' INTO TABLE t", plain),
        (
            "t",
            &format!(
                "LOAD DATA LOCAL INFILE 'a' REPLACE INTO TABLE {name}.t CHARACTER SET utf8mb4 FIELDS TERMINATED BY ';' \
             OPTIONALLY ENCLOSED BY '\"' LINES TERMINATED BY '\\r\\n' IGNORE 1 LINES (id, name, @n) \
             SET n = @n * 2, d = '2020-02-02'"
            ),
            csv,
        ),
        (
            "t",
            "LOAD DATA LOCAL INFILE 'a' INTO TABLE t LINES STARTING BY '=>' (name, id)",
            "no\nx=>n1\t31\n=>n2\t32\t3\n",
        ),
        ("t", "LOAD DATA LOCAL INFILE 'a' INTO TABLE t", ""),
        ("b", "LOAD DATA LOCAL INFILE 'a' INTO TABLE b (id, name) SET n = 3", plain),
        ("s", "LOAD DATA LOCAL INFILE 'a' IGNORE INTO TABLE s", plain),
    ];
    let columns =
        "(id INT NOT NULL PRIMARY KEY, name VARCHAR(9), n DECIMAL(6,1) DEFAULT 4, d DATE)";
    for (table, clause) in [("t", "SHARD BY HASH (id)"), ("b", "BROADCAST"), ("s", "SINGLE")] {
        client.query_drop(format!("CREATE TABLE {table} {columns} {clause}")).await?;
        alone.query_drop(format!("CREATE TABLE {table} {columns}")).await?;
    }
    for (table, statement, text) in cases {
        let (one, many) =
            (load(&mut alone, statement, text).await?, load(&mut client, statement, text).await?);
        ensure!(many == one, "{statement}\n{many:#?}\non one server: {one:#?}");
        let query = format!("SELECT * FROM {table} ORDER BY id");
        let (one, many) =
            (sql::rows(&mut alone, &query).await?, sql::rows(&mut client, &query).await?);
        ensure!(many == one, "{statement}\n{many:?}\non one server: {one:?}");
    }
    let variable = "SELECT @n";
    ensure!(sql::value(&mut client, variable).await? == sql::value(&mut alone, variable).await?);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn values_that_are_there_are_left_out_or_replaced_on_all_shards() -> Result<()> {
    let (database, mut client) = start().await?;
    let (server, name) = (Server::start().await?, &database.name);
    let mut alone = server.connect().await?;
    sql::run(&mut alone, &[format!("CREATE DATABASE {name}"), format!("USE {name}")]).await?;
    let table =
        "CREATE TABLE u (id INT NOT NULL PRIMARY KEY, mail VARCHAR(20) UNIQUE, n INT DEFAULT 4)";
    client.query_drop(format!("{table} SHARD BY HASH (id)")).await?;
    alone.query_drop(table).await?;
    let lines = |range: std::ops::Range<i32>, names: i32| -> String {
        range.map(|id| format!("{id}\tm{}\t{}\n", id % names, id * 2)).collect()
    };
    let all = "SELECT * FROM u ORDER BY id";
    for (statement, text) in [
        ("LOAD DATA LOCAL INFILE 'f' INTO TABLE u", lines(0..2_500, 900)),
        (
            "LOAD DATA LOCAL INFILE 'f' INTO TABLE u (id, mail)",
            "5000\t\\N\n5001\t\\N\n5002\n".into(),
        ),
        ("LOAD DATA LOCAL INFILE 'f' REPLACE INTO TABLE u", lines(880..910, 900)),
    ] {
        let one = load(&mut alone, statement, &text).await?;
        let many = load(&mut client, statement, &text).await?;
        // How many warnings there are of rows that are left out is each server's own.
        let said = |loaded: &Loaded| loaded.info.split("  Warnings").next().map(str::to_owned);
        ensure!(
            (one.affected, said(&one)) == (many.affected, said(&many)),
            "{statement}\n{many:#?}\non one server: {one:#?}"
        );
        let (one, many) = (sql::rows(&mut alone, all).await?, sql::rows(&mut client, all).await?);
        ensure!(many == one, "{statement}\n{} rows, one server has {}", many.len(), one.len());
    }
    let error = sql::error_of(&mut client, "INSERT INTO u VALUES (9000, 'm5', 1)").await?;
    ensure!(error == 1062, "{error}");
    // In a transaction nothing stays that is taken back.
    sql::run(&mut client, &["BEGIN", "INSERT INTO u VALUES (9001, 'before', 1)"]).await?;
    load(&mut client, "LOAD DATA LOCAL INFILE 'f' INTO TABLE u", "9002\tafter\t1\n").await?;
    ensure!(sql::value(&mut client, "SELECT COUNT(*) FROM u WHERE id > 9000").await? == "2");
    sql::run(&mut client, &["ROLLBACK"]).await?;
    ensure!(sql::value(&mut client, "SELECT COUNT(*) FROM u WHERE id > 9000").await? == "0");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_is_loaded_whole_or_not_at_all() -> Result<()> {
    let (database, mut client) = start().await?;
    let table = "CREATE TABLE t (id BIGINT NOT NULL AUTO_INCREMENT PRIMARY KEY, k INT NOT NULL, v VARCHAR(40)) \
                 SHARD BY HASH (id)";
    let list = "CREATE TABLE l (k INT NOT NULL PRIMARY KEY, v INT) \
                SHARD BY LIST (k) (VALUES IN (1, 2) ON s1, VALUES IN (3) ON s2)";
    sql::run(&mut client, &[table, list]).await?;
    // More than is loaded at a time.
    let rows = 150_000;
    let text: String = (0..rows).map(|k| format!("{k}\t{:040}\n", k * 7)).collect();
    ensure!(text.len() > 5 << 20, "{}", text.len());
    let statement = "LOAD DATA LOCAL INFILE 'f' INTO TABLE t (k, v)";
    let all = "SELECT COUNT(*), COUNT(DISTINCT id), SUM(k), SUM(v) FROM t";
    let nothing = [["0", "0", "NULL", "NULL"]];

    offer(&mut client, text.clone());
    client.query_drop("BEGIN").await?;
    client.query_drop("INSERT INTO t (k) VALUES (1)").await?;
    client.query_drop(statement).await?;
    client.query_drop("ROLLBACK").await?;
    ensure!(sql::rows(&mut client, all).await? == nothing);

    // The last line has no number where one must be.
    let failing = "LOAD DATA LOCAL INFILE 'f' INTO TABLE t (id, v)";
    sql::run(&mut client, &["BEGIN", "INSERT INTO t (k) VALUES (1)"]).await?;
    for transaction in ["the client's", "its own"] {
        offer(&mut client, format!("{text}x\ty\n").replacen("0\t", "\\N\t", 1));
        ensure!(sql::error_of(&mut client, failing).await? == 1235, "in {transaction} transaction");
        let left = sql::value(&mut client, "SELECT COUNT(*) FROM t").await?;
        ensure!(left == if transaction == "its own" { "0" } else { "1" }, "{left} rows left");
        client.query_drop("ROLLBACK").await?;
    }

    let loaded = load(&mut client, statement, &text).await?;
    ensure!(loaded.affected == rows && loaded.warnings.is_empty(), "{loaded:?}");
    let first = sql::value(&mut client, "SELECT k FROM t WHERE id = LAST_INSERT_ID()").await?;
    ensure!(first == "0", "{first} has the first id");
    let sum = rows * (rows - 1) / 2;
    let found = sql::rows(&mut client, all).await?;
    let expected = [rows.to_string(), rows.to_string(), sum.to_string()];
    ensure!(
        found[0][..3] == expected && found[0][3].parse::<f64>()? == (sum * 7) as f64,
        "{found:?}"
    );
    for shard in 0..database.cluster.shards.len() {
        let here =
            sql::value(&mut database.connect_shard(shard).await?, "SELECT COUNT(*) FROM t").await?;
        ensure!(here.parse::<u64>()? > rows / 5, "{here} rows on one of three shards");
    }

    offer(&mut client, "a heading\n1\t1\n4\t4\n");
    let refused = client.query_drop("LOAD DATA LOCAL INFILE 'f' INTO TABLE l IGNORE 1 LINES").await;
    ensure!(refused.as_ref().is_err_and(|it| it.to_string().contains("line 3")), "{refused:?}");
    offer(&mut client, "1\t1\n3\t3\n4\t4\n");
    ensure!(sql::error_of(&mut client, "LOAD DATA LOCAL INFILE 'f' INTO TABLE l").await? == 1526);
    ensure!(sql::value(&mut client, "SELECT COUNT(*) FROM l").await? == "0");
    ensure!(sql::error_of(&mut client, "LOAD DATA INFILE 'f' INTO TABLE l").await? == 1235);
    ensure!(sql::error_of(&mut client, "LOAD DATA LOCAL INFILE 'f' INTO TABLE no").await? == 1146);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn texts_go_where_the_server_reads_them_to_belong() -> Result<()> {
    let (_database, mut client) = start().await?;
    let table = "CREATE TABLE t (k VARCHAR(20) NOT NULL PRIMARY KEY, n INT) SHARD BY HASH (k)";
    client.query_drop(table).await?;
    let keys = ["\u{e9}t\u{e9}", "\u{65e5}\u{672c}", "a\u{1f600}b", "plain"];
    let text: String = keys.iter().map(|key| format!("{key}\t1\n")).collect();
    // A server reads other characters from these bytes, and so another key.
    for charset in ["latin1", "binary"] {
        let statement = format!("LOAD DATA LOCAL INFILE 'f' INTO TABLE t CHARACTER SET {charset}");
        load(&mut client, &statement, &text).await?;
        let stored = sql::rows(&mut client, "SELECT k FROM t").await?.concat();
        ensure!(stored.len() == keys.len(), "{charset}: {stored:?}");
        for key in stored {
            client.exec_drop("DELETE FROM t WHERE k = ?", (&key,)).await?;
            ensure!(client.affected_rows() == 1, "{charset}: {key} is on the wrong shard");
        }
    }
    offer(&mut client, text.clone());
    let narrow = "LOAD DATA LOCAL INFILE 'f' INTO TABLE t CHARACTER SET utf8mb3";
    ensure!(sql::error_of(&mut client, narrow).await? == 1300);
    let twice = "LOAD DATA LOCAL INFILE 'f' INTO TABLE t (k, n, K)";
    ensure!(sql::error_of(&mut client, twice).await? == 1110);
    load(&mut client, "LOAD DATA LOCAL INFILE 'f' INTO TABLE t", &text).await?;
    for key in keys {
        let query = format!("SELECT COUNT(*) FROM t WHERE k = '{key}'");
        ensure!(sql::value(&mut client, &query).await? == "1", "{key} is not where it belongs");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_may_stop_in_the_middle_of_its_file() -> Result<()> {
    let (database, mut client) = start().await?;
    client.query_drop("CREATE TABLE t (id INT NOT NULL PRIMARY KEY) SHARD BY HASH (id)").await?;
    let statement = "LOAD DATA LOCAL INFILE 'f' INTO TABLE t";
    let text: String = (0..800_000).map(|id| format!("{id}\n")).collect();
    let text = Bytes::from(text);

    // It is killed while it has no more to send for now.
    let id = client.id();
    let first = text.clone();
    let late = stream::once(async move { Ok(first) }).chain(stream::once(async {
        tokio::time::sleep(Duration::from_secs(2)).await;
        Ok(Bytes::from_static(b"-1\n"))
    }));
    client.set_infile_handler(async move { Ok(late.boxed()) });
    let mut other = database.connect(0).await?;
    let kill = async {
        tokio::time::sleep(Duration::from_secs(1)).await;
        other.query_drop(format!("KILL QUERY {id}")).await
    };
    let (loaded, killed) = tokio::join!(sql::error_of(&mut client, statement), kill);
    killed?;
    ensure!(loaded? == 1317);
    ensure!(sql::value(&mut client, "SELECT COUNT(*) FROM t").await? == "0");

    // It goes away.
    let (sent, mut gone) = (text.clone(), client);
    let endless = stream::once(async move { Ok(sent) }).chain(stream::pending());
    gone.set_infile_handler(async move { Ok(endless.boxed()) });
    let _ = tokio::time::timeout(Duration::from_secs(1), gone.query_drop(statement)).await;
    drop(gone);
    offer(&mut other, text);
    other.query_drop(statement).await?;
    ensure!(sql::value(&mut other, "SELECT COUNT(*) FROM t").await? == "800000");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_are_asked_for_no_file_unless_the_cluster_says_so() -> Result<()> {
    let config = ClusterConfig { shards: 1, meta: 1, proxies: 1, ..Default::default() };
    let cluster = Cluster::start(config).await?;
    let mut client = cluster.connect(0).await?;
    sql::run(&mut client, &["CREATE DATABASE d", "CREATE TABLE d.t (id INT)"]).await?;
    offer(&mut client, "1\n");
    ensure!(sql::error_of(&mut client, "LOAD DATA LOCAL INFILE 'f' INTO TABLE d.t").await? == 4166);
    ensure!(sql::value(&mut client, "SELECT COUNT(*) FROM d.t").await? == "0");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_may_be_spelled_as_the_server_accepts() -> Result<()> {
    let (_database, mut client) = start().await?;
    for (table, kind, text, keys) in [
        ("d", "DATE", "2025/03/04\n20250305\n25-3-6\n", ["2025-03-04", "2025-03-05", "2025-03-06"]),
        ("n", "DECIMAL(6,2)", " 12.50\n1e1\n+.5\n", ["0.50", "10.00", "12.50"]),
        ("i", "INT", " 7\n8.0\n9 \n", ["7", "8", "9"]),
    ] {
        client
            .query_drop(format!("CREATE TABLE {table} (k {kind} PRIMARY KEY) SHARD BY HASH (k)"))
            .await?;
        load(&mut client, &format!("LOAD DATA LOCAL INFILE 'a' INTO TABLE {table}"), text).await?;
        for key in keys {
            let query = format!("SELECT k FROM {table} WHERE k = '{key}'");
            ensure!(sql::value(&mut client, &query).await? == key, "{query}");
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn malformed_lines_are_reported_for_a_table_with_a_global_index() -> Result<()> {
    let (database, mut client) = start().await?;
    let (server, name) = (Server::start().await?, &database.name);
    let mut alone = server.connect().await?;
    let table = "CREATE TABLE t (id INT PRIMARY KEY, n INT, u INT UNIQUE)";
    sql::run(&mut alone, &[&format!("CREATE DATABASE {name}"), &format!("USE {name}"), table])
        .await?;
    client.query_drop(format!("{table} SHARD BY HASH (id)")).await?;

    for (mode, verb) in [("DEFAULT", "REPLACE"), ("''", "REPLACE"), ("DEFAULT", "")] {
        for text in ["1,1\n2,1,000\n", "1,1,000", "1\n", "1,1,\n", "1,1,,\n"] {
            let statement = format!(
                "LOAD DATA LOCAL INFILE 'f' {verb} INTO TABLE t FIELDS TERMINATED BY ',' (id, n)"
            );
            let mut results = Vec::new();
            for side in [&mut alone, &mut client] {
                sql::run(side, &[&format!("SET sql_mode = {mode}"), "DELETE FROM t"]).await?;
                let loaded = load(side, &statement, text).await.map_err(|it| format!("{it:#}"));
                results.push((loaded, sql::rows(side, "SELECT * FROM t ORDER BY id").await?));
            }
            ensure!(results[0] == results[1], "{mode} {verb} {text:?}: {results:#?}");
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn all_copies_of_a_broadcast_table_get_the_same_computed_values() -> Result<()> {
    let (database, mut client) = start().await?;
    let create = "CREATE TABLE t (n INT, u CHAR(36) DEFAULT (UUID()), at DATETIME(6) DEFAULT NOW(6)) \
                  SHARD BY HASH (n)";
    sql::run(&mut client, &[create, "ALTER TABLE t BROADCAST"]).await?;
    let loaded =
        load(&mut client, "LOAD DATA LOCAL INFILE 'f' INTO TABLE t (n)", "1\n1\n2\n").await?;
    ensure!(loaded.affected == 3, "{loaded:?}");
    ensure!(sql::value(&mut client, "SELECT COUNT(DISTINCT u) FROM t").await? == "3");

    let all = format!("SELECT _shardline_row_id, n, u, at FROM {}.t ORDER BY u", database.name);
    let mut copies = Vec::new();
    for shard in 0..2 {
        copies.push(sql::rows(&mut database.connect_shard(shard).await?, &all).await?);
    }
    ensure!(copies[0].len() == 3 && copies[0] == copies[1], "{copies:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn lines_that_become_inserts_store_what_one_server_stores() -> Result<()> {
    let (database, mut client) = start().await?;
    let (server, name) = (Server::start().await?, &database.name);
    let mut alone = server.connect().await?;
    sql::run(&mut alone, &[format!("CREATE DATABASE {name}"), format!("USE {name}")]).await?;
    let create = "CREATE TABLE t (id INT PRIMARY KEY, u INT UNIQUE, bytes VARBINARY(4) DEFAULT 'x', \
        a INT DEFAULT 5, b DECIMAL(4,2) NOT NULL DEFAULT 6, c VARCHAR(5) NOT NULL DEFAULT 'x', d TEXT, \
        e DATE NOT NULL DEFAULT '2020-01-01', f TIMESTAMP NULL DEFAULT '2020-01-01', \
        g TIMESTAMP(2) NOT NULL DEFAULT '2020-01-01', h ENUM('p', 'q') NOT NULL DEFAULT 'q', \
        i DATETIME DEFAULT NOW(), j INT DEFAULT (id + 1), k YEAR DEFAULT 2020, l BIT(3) DEFAULT 1, \
        m SET('p') DEFAULT 'p', n TIME DEFAULT '01:00', o BINARY(2) NOT NULL DEFAULT 'ab') \
        /*!999999 SHARD BY HASH (id) */";
    let nulls = format!("\t{}\n", ["\\N"; 17].join("\t"));
    let file = [b"1\n2\t2\t\xff\xfe\n3", nulls.as_bytes()].concat();

    let mut results = Vec::new();
    for side in [&mut alone, &mut client] {
        sql::run(side, &[create, "SET timestamp = 1800000000.25"]).await?;
        offer(side, file.clone());
        side.query_drop("LOAD DATA LOCAL INFILE 'a' INTO TABLE t").await?;
        let query = "SELECT id, u, HEX(bytes), a, b, c, d, e, f, g, h + 0, i, j, k, l + 0, m, n, HEX(o) FROM t ORDER BY id";
        let rows = sql::rows(side, query).await?;
        offer(side, format!("4{nulls}"));
        results.push((
            rows,
            sql::error_of(side, "LOAD DATA LOCAL INFILE 'a' REPLACE INTO TABLE t").await?,
        ));
    }
    assert_eq!(results[0].0.len(), 3);
    assert_eq!(results[1], results[0]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn trigger_sees_null_for_an_enum_column() -> Result<()> {
    let (_database, mut client) = start().await?;
    let statements = [
        "CREATE TABLE t (id INT PRIMARY KEY, state ENUM('new', 'done') NOT NULL, u INT UNIQUE) SHARD BY HASH (id)",
        "CREATE TRIGGER fill BEFORE INSERT ON t FOR EACH ROW SET NEW.state = IFNULL(NEW.state, 'done')",
    ];
    sql::run(&mut client, &statements).await?;
    offer(&mut client, "1\t\\N\n2\tnew\n");
    client.query_drop("LOAD DATA LOCAL INFILE 'a' INTO TABLE t (id, state)").await?;
    assert_eq!(
        sql::rows(&mut client, "SELECT state FROM t ORDER BY id").await?,
        [["done"], ["new"]]
    );
    Ok(())
}
