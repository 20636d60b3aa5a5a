//! A proxy follows the cluster's limits and settings, also when it started before the bootstrap.

use anyhow::{Result, ensure};
use mysql_async::Conn;
use shardline_base::Shutdown;
use shardline_config::{bootstrap::apply_seed, seed};
use shardline_meta_client::{ClientConfig, MetaClient};
use shardline_tests::{
    Server,
    port::Port,
    process::{self, Process},
    server, sql,
    timing::HANG,
    up::client_options,
    wait,
};

async fn start(server: &Server, verb: &str, arguments: &str) -> Result<Process> {
    let arguments = [verb].into_iter().chain(arguments.split(' ')).map(Into::into).collect();
    let log = server.folder().join(format!("{verb}.log"));
    let process = Process::start(verb, &process::shardline()?, arguments, Vec::new(), &log).await?;
    wait::until("it listens", HANG, || async {
        ensure!(process.log_text().contains("listening on"), "{}", process.log_tail());
        Ok(())
    })
    .await?;
    Ok(process)
}

#[tokio::test(flavor = "multi_thread")]
async fn an_early_proxy_gets_the_defaults_and_follows_every_change() -> Result<()> {
    let (server, meta_port, port) = (Server::start().await?, Port::take()?, Port::take()?);
    let (folder, node) = (server.folder().display(), format!("127.0.0.1:{}", meta_port.number()));
    std::fs::write(server.folder().join("password"), server::account().password)?;
    let _meta =
        start(&server, "meta", &format!("--node-id 1 --listen {node} --data-dir {folder}/meta"))
            .await?;
    let arguments = format!(
        "--meta {node} --listen 127.0.0.1:{} --backend-password-file {folder}/password",
        port.number()
    );
    let _proxy = start(&server, "proxy", &arguments).await?;
    let meta = MetaClient::connect(ClientConfig::new([node]), &Shutdown::new()).await?;
    let configure = async |more: &str| {
        let yaml = format!(
            "apiVersion: shardline/v1\nshards: {{s1: {{primary: '127.0.0.1:{}'}}}}\n\
             users: {{root: {{password: ''}}}}\n{more}",
            server.port()
        );
        let file = shardline_config::parse(&yaml, |_| None).expect("valid");
        apply_seed(&meta, &seed::from_file(&file).expect("complete")).await.expect("applied");
        let epoch = meta.catalog().epoch;
        wait::until("the proxy has the catalog", HANG, || async {
            ensure!(meta.cluster_status().await?.is_acknowledged(epoch));
            Ok(())
        })
        .await
    };
    let connect = || Conn::new(client_options(port.number()));
    let defaults = "SELECT CONCAT(@@shardline_read_consistency, ' ', @@shardline_read_from)";

    configure("").await?;
    let mut first = connect().await?;
    ensure!(sql::value(&mut first, defaults).await? == "atomic primary");
    sql::run(&mut first, &["CREATE DATABASE d", "CREATE TABLE d.t (id INT PRIMARY KEY)"]).await?;

    configure(
        "settings: {read_consistency: committed, read_from: nearest, auditor: false}\n\
               limits: {sessions_max: 2, shard_connections_max: 1, shard_waiters_max: 0, \
               packet_bytes_max: 2048}",
    )
    .await?;
    let mut second = connect().await?;
    ensure!(sql::value(&mut second, defaults).await? == "committed nearest");
    ensure!(sql::value(&mut first, defaults).await? == "atomic primary");
    ensure!(connect().await.err().as_ref().and_then(sql::error_number) == Some(1040));
    sql::run(&mut first, &["BEGIN", "INSERT INTO d.t VALUES (1)"]).await?;
    let insert = ["INSERT INTO d.t VALUES (2)"];
    ensure!(sql::run(&mut second, &insert).await.is_err(), "the pool has a second connection");

    configure("").await?;
    let mut third = connect().await?;
    ensure!(sql::value(&mut third, defaults).await? == "atomic primary");
    sql::run(&mut second, &insert).await?;
    let long = [format!("DO '{}'", "x".repeat(4_096))];
    ensure!(sql::run(&mut second, &long).await.is_err(), "the packet limit was not applied");
    sql::run(&mut third, &long).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_proxy_without_a_backend_password_keeps_running() -> Result<()> {
    let (server, meta_port, port) = (Server::start().await?, Port::take()?, Port::take()?);
    let (folder, node) = (server.folder().display(), format!("127.0.0.1:{}", meta_port.number()));
    let _meta =
        start(&server, "meta", &format!("--node-id 1 --listen {node} --data-dir {folder}/meta"))
            .await?;
    let proxy =
        start(&server, "proxy", &format!("--meta {node} --listen 127.0.0.1:{}", port.number()))
            .await?;
    // Its background tasks have started by the time that it answers.
    wait::until("it refuses an unknown account", HANG, || async {
        let refused = Conn::new(client_options(port.number())).await.err();
        ensure!(refused.as_ref().and_then(sql::error_number) == Some(1045));
        Ok(())
    })
    .await?;
    ensure!(!proxy.log_text().contains("essential task ended"), "{}", proxy.log_tail());
    Ok(())
}
