//! Tests that OK packets, including session state changes, match those of a single server.

use super::{peer::USER, plain_server};
use anyhow::{Result, ensure};
use bytes::BytesMut;
use shardline_tests::{Cluster, ClusterConfig};
use shardline_wire::{
    Capabilities, Status,
    client::{Address, Backend, ConnectOptions, connect},
    command::Command,
    response::{self, ErrPacket, OkPacket},
};

const STATEMENTS: [&str; 26] = [
    "CREATE DATABASE d",
    "USE d",
    "CREATE TABLE t (id INT PRIMARY KEY, v INT) /*!999999 SHARD BY HASH (id) */",
    // With CLIENT_IGNORE_SPACE, a space may follow the name of a built-in function.
    "DO (SELECT COUNT (*) FROM t WHERE id = 1)",
    "SET character_set_client = koi8r",
    "SET character_set_results = latin1, character_set_connection = latin1",
    "SET NAMES utf8mb4",
    "SET time_zone = '+02:00'",
    "SET @a = 1",
    "SET autocommit = 0",
    "INSERT INTO t VALUES (1, 1)",
    "COMMIT",
    "SET autocommit = 1",
    "BEGIN",
    "INSERT INTO t VALUES (2, 1), (3, 1), (4, 1)",
    "UPDATE t SET v = 2",
    "ROLLBACK",
    "SET session_track_system_variables = 'sql_mode,sort_buffer_size'",
    "SET sort_buffer_size = 65536, time_zone = '+00:00'",
    "SET sql_mode = 'ANSI_QUOTES'",
    "SET autocommit = 1",
    "DELETE FROM t WHERE id = 1",
    "SET session_track_schema = OFF",
    "USE d",
    "DO 1",
    "DROP DATABASE IF EXISTS absent",
];

async fn log_in(port: u16) -> Result<Backend> {
    let mut options = ConnectOptions::new(Address::Tcp("127.0.0.1".into(), port), USER);
    options.capabilities =
        Capabilities::CLIENT | Capabilities::SESSION_TRACK | Capabilities::IGNORE_SPACE;
    Ok(connect(&options).await?)
}

async fn answer(backend: &mut Backend, sql: &str) -> Result<OkPacket> {
    let mut payload = BytesMut::new();
    Command::Query(sql.as_bytes()).encode(&mut payload);
    backend.connection.set_sequence(0);
    backend.connection.queue_packet(&payload);
    backend.connection.flush().await?;
    let packet = backend.connection.read_packet().await?;
    ensure!(packet.first() == Some(&response::OK), "{sql}: {:?}", ErrPacket::decode(&packet));
    let mut ok = OkPacket::decode(&packet, backend.capabilities)?;
    // This flag depends on a server's plan.
    ok.status = ok.status.difference(Status::NO_INDEX_USED);
    // A server lists variables in the order of its hash table.
    ok.session.sort_by_key(|change| format!("{change:?}"));
    Ok(ok)
}

#[tokio::test(flavor = "multi_thread")]
async fn ok_packets_report_what_one_server_reports() -> Result<()> {
    let yaml = format!("users:\n  {USER}: {{password: ''}}\n  root: {{password: ''}}\n");
    let config = ClusterConfig { shards: 2, meta: 1, proxies: 1, yaml, ..Default::default() };
    let (cluster, server) = (Cluster::start(config).await?, plain_server().await?);
    let mut plain = log_in(server.port()).await?;
    let mut sharded = log_in(cluster.proxies[0].port()).await?;
    let mut differences = Vec::new();
    for sql in STATEMENTS {
        let (theirs, ours) = (answer(&mut plain, sql).await?, answer(&mut sharded, sql).await?);
        if theirs != ours {
            differences.push(format!("{sql}\n  {theirs:?}\n  got {ours:?}"));
        }
    }
    ensure!(differences.is_empty(), "{}", differences.join("\n"));
    Ok(())
}
