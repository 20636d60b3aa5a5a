//! `START SLAVE UNTIL`, `SHOW BINLOG EVENTS` and `PURGE BINARY LOGS`.

use super::start;
use anyhow::{Result, ensure};
use shardline_binlog::{Position, request::DumpFlags};
use shardline_model::catalog::ServerAddress;
use shardline_mysql::{
    account::{Account, endpoint},
    connection::Connection,
    stream::BinlogStream,
};
use shardline_tests::{
    replica::{Replica, position},
    sql,
    timing::HANG,
    wait,
};

#[tokio::test(flavor = "multi_thread")]
async fn mariadb_replica_stops_at_its_until_gtid() -> Result<()> {
    let (cluster, mut client) = start(&["--shards", "1"], &[]).await?;
    sql::run(&mut client, &["CREATE TABLE t (id INT PRIMARY KEY)"]).await?;
    let replica = Replica::from_dump(cluster.sql_port(), &["d"], true).await?;
    replica.run(&["STOP SLAVE"]).await?;
    let first = sql::value(&mut client, "SELECT @@gtid_binlog_pos").await?;
    let (server, number) = first.rsplit_once('-').unwrap_or_default();
    let after = |rows: u64| anyhow::Ok(format!("{server}-{}", number.parse::<u64>()? + rows));
    let insert = |id: u64| format!("INSERT INTO t VALUES ({id})");
    sql::run(&mut client, &[1, 2, 3, 4].map(insert)).await?;
    position(&mut client).await?;

    // In the middle, where the replica is already, and ahead of the binlog.
    let mut copy = replica.server.connect().await?;
    for rows in [2, 2, 5] {
        replica.run(&[&format!("START SLAVE UNTIL master_gtid_pos = '{}'", after(rows)?)]).await?;
        if rows == 5 {
            sql::run(&mut client, &[5, 6].map(insert)).await?;
        }
        wait::until("the replica stops", HANG, || async {
            let status =
                replica.status(["Slave_IO_Running", "Slave_SQL_Running", "Last_IO_Error"]).await?;
            ensure!(status == ["No", "No", ""], "{status:?}");
            Ok(())
        })
        .await?;
        let reached = sql::rows(&mut copy, "SELECT COUNT(*), @@gtid_slave_pos FROM d.t").await?;
        assert_eq!(reached, [[rows.to_string(), after(rows)?]]);
    }
    replica.run(&["START SLAVE"]).await?;
    replica.compare(&mut client, "d").await
}

#[tokio::test(flavor = "multi_thread")]
async fn events_are_listed_until_their_file_is_purged() -> Result<()> {
    let (cluster, mut client) = start(&["--shards", "2"], &["--max-mib", "8"]).await?;
    let create = "CREATE TABLE t (id INT PRIMARY KEY, v MEDIUMTEXT)";
    sql::run(&mut client, &[create, "INSERT INTO t VALUES (1, '')"]).await?;
    let events = sql::rows(&mut client, "SHOW BINLOG EVENTS").await?;
    let (file, end) = position(&mut client).await?;
    assert_eq!(events[0][..3], [&file, "4", "Format_desc"]);
    assert!(events.windows(2).all(|pair| pair[0][4] == pair[1][1]), "{events:?}");
    assert!(
        events.iter().any(|it| it[2] == "Query" && it[5].starts_with("use `d`; CREATE TABLE t"))
    );
    let [.., map, rows, commit] = &events[..] else { panic!("{events:?}") };
    assert!(map[5].ends_with("(d.t)") && rows[2].starts_with("Write_rows"), "{events:?}");
    assert_eq!([&commit[2], &commit[4]], ["Xid", &end]);
    for clauses in [
        format!("IN '{file}' FROM {} LIMIT 1", rows[1]),
        format!("FROM {} LIMIT 1, 1", map[1]),
        format!("LIMIT 1 OFFSET {}", events.len() - 2),
    ] {
        let found = sql::rows(&mut client, &format!("SHOW BINLOG EVENTS {clauses}")).await?;
        assert_eq!(found, std::slice::from_ref(rows), "{clauses}");
    }
    for clauses in ["IN 'binlog.000001'", "FROM 5"] {
        assert_eq!(
            sql::error_of(&mut client, &format!("SHOW BINLOG EVENTS {clauses}")).await?,
            1220
        );
    }

    // Each of these fills a file.
    for id in 2..=4 {
        sql::run(&mut client, &[format!("INSERT INTO t VALUES ({id}, REPEAT('x', 1100000))")])
            .await?;
    }
    position(&mut client).await?;
    let files = sql::rows(&mut client, "SHOW BINARY LOGS").await?;
    assert_eq!(files.len(), 4);
    sql::run(&mut client, &["CREATE USER reader", "GRANT SELECT ON *.* TO reader"]).await?;
    let mut reader = sql::connect(cluster.options().user(Some("reader"))).await?;
    for statement in ["SHOW BINLOG EVENTS", "PURGE BINARY LOGS BEFORE NOW()"] {
        assert_eq!(sql::error_of(&mut reader, statement).await?, 1227);
    }
    assert_eq!(sql::error_of(&mut client, "PURGE BINARY LOGS TO 'binlog.000002'").await?, 1373);
    assert_eq!(sql::error_of(&mut client, "PURGE BINARY LOGS BEFORE NULL").await?, 1210);
    for (bound, purged) in [
        ("BEFORE NOW() - INTERVAL 1 HOUR".to_owned(), 0),
        (format!("TO '{}'", files[1][0]), 1),
        ("BEFORE '2999-01-01'".to_owned(), 3),
    ] {
        sql::run(&mut client, &[format!("PURGE BINARY LOGS {bound}")]).await?;
        assert_eq!(sql::rows(&mut client, "SHOW BINARY LOGS").await?, files[purged..], "{bound}");
        assert_eq!(
            sql::rows(&mut client, "SHOW BINLOG EVENTS LIMIT 1").await?[0][0],
            files[purged][0]
        );
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn purge_keeps_the_files_that_a_connected_reader_needs() -> Result<()> {
    const ROW_BYTES: usize = 1_100_000;
    const ROWS: usize = 30;
    let (cluster, mut client) = start(&["--shards", "1"], &["--max-mib", "64"]).await?;
    sql::run(&mut client, &["CREATE TABLE t (id INT PRIMARY KEY, v MEDIUMTEXT)"]).await?;
    let (file, offset) = position(&mut client).await?;
    for id in 0..ROWS {
        sql::run(&mut client, &[format!("INSERT INTO t VALUES ({id}, REPEAT('x', {ROW_BYTES}))")])
            .await?;
    }
    position(&mut client).await?;

    // The reader stalls after one event. Its socket holds much less than the closed files.
    let address =
        ServerAddress { host: "127.0.0.1".into(), port: cluster.sql_port(), socket: None };
    let account = Account { user: "root".into(), password: String::new(), roots: None };
    let connection = Connection::open(&endpoint(&address, &account)).await?;
    let flags = DumpFlags { non_blocking: true, ..DumpFlags::default() };
    let mut reader =
        BinlogStream::open(connection, flags, &Position { file, offset: offset.parse()? }).await?;
    reader.wait().await?;
    let purge = "PURGE BINARY LOGS BEFORE '2999-01-01'";
    sql::run(&mut client, &[purge]).await?;
    assert!(sql::rows(&mut client, "SHOW BINARY LOGS").await?.len() > 1);

    let mut rows = 0;
    while let Some(event) = reader.next().await? {
        rows += event.len() / ROW_BYTES;
    }
    assert_eq!(rows, ROWS);
    drop(reader);
    wait::until("the files can be purged", HANG, || async {
        let mut client = cluster.connect().await?;
        sql::run(&mut client, &[purge]).await?;
        ensure!(sql::rows(&mut client, "SHOW BINARY LOGS").await?.len() == 1);
        Ok(())
    })
    .await
}
