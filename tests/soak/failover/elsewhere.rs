//! Tests an externally managed replica: it joins empty, and is rebuilt if it diverges.

use crate::failover::fixture::FailoverFixture;
use anyhow::{Context, Result, ensure};
use mysql_async::{Conn, OptsBuilder};
use shardline_local::settings::ServerTuning;
use shardline_tests::{server, sql, wait};
use std::{fs, time::Duration};

const PATIENCE: Duration = Duration::from_secs(60);
/// Startup options of the servers in a replica group.
const OF_A_GROUP: [&str; 4] = [
    "--read-only=ON",
    "--rpl-semi-sync-master-enabled=ON",
    "--rpl-semi-sync-master-timeout=4294967295",
    "--rpl-semi-sync-master-wait-no-slave=ON",
];

async fn has(connection: &mut Conn, clients: &str) -> Result<()> {
    let all = "SELECT GROUP_CONCAT(client ORDER BY client) FROM f.entry";
    let found = sql::value(connection, all).await?;
    ensure!(found == clients, "it has {found}, not {clients}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_that_others_run_gets_a_copy() -> Result<()> {
    let named = std::env::var_os("SHARDLINE_MARIADBD");
    ensure!(named.is_none(), "use SHARDLINE_TEST_SERVER: both servers must be of one kind");
    let world = FailoverFixture::start(0).await?;
    let options = OF_A_GROUP.map(str::to_owned).to_vec();
    let tuning = ServerTuning { buffer_pool_mib: 32, options, ..ServerTuning::default() };
    let server = server::Server::start_with(tuning, 777).await?;
    let password = fs::read_to_string(world.cluster.dir().join("backend.password"))?;
    let mut own = server.connect().await?;
    let account = format!("'shardline'@'127.0.0.1' IDENTIFIED BY '{}'", password.trim());
    let made = [
        "SET SESSION sql_log_bin = 0".to_owned(),
        format!("CREATE OR REPLACE USER {account}"),
        "GRANT ALL ON *.* TO 'shardline'@'127.0.0.1' WITH GRANT OPTION".to_owned(),
    ];
    sql::run(&mut own, &made).await?;
    let mut client = world.cluster.connect().await?;
    sql::run(&mut client, &["INSERT INTO f.entry VALUES (1, 1, 1)"]).await?;
    let port = server.port();
    world.command(&["add-replica", "s1", "--server", &format!("127.0.0.1:{port}")]).await?;
    sql::run(&mut client, &["INSERT INTO f.entry VALUES (1, 2, 1)"]).await?;
    let login = || {
        let options = OptsBuilder::default().ip_or_hostname("127.0.0.1").tcp_port(port);
        sql::connect(
            options.prefer_socket(false).user(Some("shardline")).pass(Some(password.trim())),
        )
    };
    wait::until("it follows", PATIENCE, || async { has(&mut login().await?, "1,2").await }).await?;

    let strange = [
        "SET GLOBAL gtid_strict_mode = OFF",
        "SET GLOBAL rpl_semi_sync_master_enabled = OFF",
        "INSERT INTO f.entry VALUES (1, 3000, 1)",
    ];
    world.command(&["failover", "suggest"]).await?;
    sql::run(&mut login().await?, &strange).await?;
    // The supervisor may kill this connection as soon as it sees a replication thread stop.
    drop(sql::run(&mut login().await?, &["STOP SLAVE"]).await);
    world.journal_says("requires the auto policy").await?;
    // This statement waits for the replica's acknowledgement, and holds a lock that the copy needs.
    let mut altering = world.cluster.connect_shard("s1").await?;
    let altered = tokio::spawn(async move {
        sql::run(&mut altering, &["ALTER TABLE f.entry COMMENT 'altered'"]).await
    });
    let mut primary = world.cluster.connect_shard("s1").await?;
    world.command(&["failover", "auto"]).await?;
    if let Err(error) = world.journal_says("was rebuilt from a copy of the primary").await {
        let on_primary = sql::rows(&mut primary, "SHOW PROCESSLIST").await?;
        let on_replica = sql::rows(&mut login().await?, "SHOW PROCESSLIST").await?;
        return Err(error.context(format!("primary: {on_primary:?}, replica: {on_replica:?}")));
    }
    ensure!(altered.await?.is_err(), "a statement was acknowledged without a replica");
    sql::run(&mut client, &["INSERT INTO f.entry VALUES (1, 3, 1)"]).await?;
    wait::until("it follows again", PATIENCE, || async { has(&mut login().await?, "1,2,3").await })
        .await
        .context(world.journal().await?)
}
