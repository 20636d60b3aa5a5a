//! Tests the PROXY protocol, by which a load balancer passes on a client's address.

use anyhow::{Result, ensure};
use mysql_async::{Conn, prelude::Queryable};
use shardline_tests::{Cluster, ClusterConfig, sql};
use std::net::{Ipv4Addr, SocketAddr};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, copy_bidirectional},
    net::{TcpListener, TcpStream},
};

/// A version 2 header for the client 192.0.2.7, port 50000.
const HEADER: &[u8] =
    b"\r\n\r\n\0\r\nQUIT\n\x21\x11\x00\x0c\xc0\x00\x02\x07\xc0\x00\x02\x08\xc3\x50\x0c\xea";

/// Forwards clients to the proxy one at a time, each preceded by `header`.
async fn balancer(proxy: u16, header: &'static [u8]) -> Result<SocketAddr> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
    let address = listener.local_addr()?;
    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            let mut server = TcpStream::connect((Ipv4Addr::LOCALHOST, proxy)).await?;
            server.write_all(header).await?;
            // One of them closes in the end.
            let _ = copy_bidirectional(&mut client, &mut server).await;
        }
        Ok::<(), std::io::Error>(())
    });
    Ok(address)
}

async fn start(networks: &str) -> Result<Cluster> {
    let yaml = format!("settings: {{proxy_protocol_from: [{networks}]}}\n");
    let config = ClusterConfig { shards: 1, meta: 1, proxies: 1, yaml, ..ClusterConfig::default() };
    Cluster::start(config).await
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_are_known_by_their_own_addresses() -> Result<()> {
    let cluster = start("'10.0.0.0/8', 127.0.0.1").await?;
    let port = cluster.proxies[0].port();
    let line: &[u8] = b"PROXY TCP4 192.0.2.7 192.0.2.8 50000 3306\r\n";
    for header in [HEADER, line] {
        let address = balancer(port, header).await?;
        let mut client = Conn::new(cluster.options(0).tcp_port(address.port())).await?;
        ensure!(sql::value(&mut client, "SELECT USER()").await? == "root@192.0.2.7", "USER()");
        let own = sql::rows(&mut client, "SHOW PROCESSLIST").await?;
        ensure!(own.iter().any(|row| row[2] == "192.0.2.7:50000"), "{own:?}");
        client.disconnect().await?;
    }
    // Others come as themselves.
    let mut client = cluster.connect(0).await?;
    ensure!(sql::value(&mut client, "SELECT USER()").await? == "root@127.0.0.1", "USER()");
    client.query_drop("SELECT 1").await?;

    let mut broken = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await?;
    broken.write_all(b"PROXY TCP4 nobody nowhere 1 2\r\n").await?;
    let mut told = Vec::new();
    broken.read_to_end(&mut told).await?;
    ensure!(told.windows(5).any(|part| part == b"08S01"), "{}", String::from_utf8_lossy(&told));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn strangers_do_not_speak_for_others() -> Result<()> {
    let cluster = start("10.0.0.0/8").await?;
    let address = balancer(cluster.proxies[0].port(), HEADER).await?;
    let refused = Conn::new(cluster.options(0).tcp_port(address.port())).await;
    ensure!(refused.is_err(), "a header of anybody is believed");
    Ok(())
}
