//! A commit that no replica has never returns OK, whatever is done to the waiting statements.

use anyhow::{Result, ensure};
use mysql_async::{Conn, prelude::Queryable};
use shardline_backup::logical::session::Session;
use shardline_model::catalog::ServerAddress;
use shardline_mysql::{
    account::{Account, endpoint},
    connection::Connection,
};
use shardline_tests::{
    ClusterConfig, Server, groups::ReplicatedCluster, server, sql, timing::HANG, wait,
};
use tokio::task::JoinHandle;

const CLIENTS: usize = 8;
/// The client whose INSERT is in a procedure with an error handler.
const CALLER: usize = 3;

fn insert(mut client: Conn, id: usize) -> JoinHandle<Result<(), mysql_async::Error>> {
    let sql = if id == CALLER {
        format!("CALL d.ignore_errors({id})")
    } else {
        format!("INSERT INTO d.t VALUES ({id})")
    };
    tokio::spawn(async move { client.query_drop(sql).await })
}

#[tokio::test(flavor = "multi_thread")]
async fn kills_time_limits_and_disconnects_acknowledge_nothing() -> Result<()> {
    let config = ClusterConfig { shards: 1, meta: 1, proxies: 1, ..ClusterConfig::default() };
    let mut group = ReplicatedCluster::start(config).await?;
    let mut admin = group.cluster.connect(0).await?;
    let setup = [
        "CREATE DATABASE d",
        "CREATE TABLE d.t (id INT PRIMARY KEY)",
        // The user variable keeps the body in the proxy.
        "CREATE PROCEDURE d.ignore_errors(n INT) BEGIN DECLARE CONTINUE HANDLER FOR SQLEXCEPTION BEGIN END; \
         SELECT 1 INTO @one; INSERT INTO d.t VALUES (n); END",
        "CREATE USER limited IDENTIFIED BY 'secret' WITH MAX_STATEMENT_TIME 1",
        "GRANT ALL ON d.* TO limited",
        "INSERT INTO d.t VALUES (100)",
    ];
    sql::run(&mut admin, &setup).await?;
    let limited = group.cluster.options(0).user(Some("limited")).pass(Some("secret"));
    let mut clients = vec![sql::connect(limited).await?];
    while clients.len() < CLIENTS {
        clients.push(group.cluster.connect(0).await?);
    }
    let ids: Vec<u32> = clients.iter().map(Conn::id).collect();
    let primary = group.server(0, 0).options();
    let wait_for = async |condition: &str, count: usize| {
        let query = format!(
            "SELECT id FROM information_schema.processlist WHERE info LIKE 'INSERT INTO d.t%' \
             AND {condition}"
        );
        wait::until(condition, HANG, || async {
            let found = sql::rows(&mut sql::connect(primary.clone()).await?, &query).await?;
            ensure!(found.len() == count, "{found:?}");
            Ok(())
        })
        .await
    };
    for replica in [1, 2] {
        group.server(0, replica).kill().await?;
    }

    let mut inserts = Vec::new();
    for (id, client) in clients.into_iter().enumerate() {
        inserts.push(insert(client, id));
        wait_for("state RLIKE 'semi-sync|commit'", id + 1).await?;
    }
    sql::run(
        &mut admin,
        &[
            format!("KILL QUERY {}", ids[1]),
            format!("KILL {}", ids[2]),
            format!("KILL QUERY {}", ids[CALLER]),
        ],
    )
    .await?;
    let mut hanging_up = tokio::process::Command::new("mariadb")
        .args(["--no-defaults", "-uroot", "-h127.0.0.1", "-e", "INSERT INTO d.t VALUES (50)"])
        .arg(format!("-P{}", group.cluster.proxies[0].port()))
        .kill_on_drop(true)
        .spawn()?;
    wait_for("state RLIKE 'semi-sync|commit'", CLIENTS + 1).await?;
    hanging_up.kill().await?;

    let bystanders = inserts.split_off(CALLER + 1);
    let mut errors = Vec::new();
    for insert in inserts {
        errors.push(insert.await?.err().map(|error| sql::error_number(&error)));
    }
    ensure!(
        matches!(errors[..], [Some(Some(1180)), Some(Some(1180)), Some(_), Some(Some(1180))]),
        "{errors:?}"
    );
    wait_for("command = 'Killed'", 5).await?;
    ensure!(!bystanders.iter().any(JoinHandle::is_finished), "a commit has stopped waiting");
    ensure!(sql::value(&mut admin, "SELECT COUNT(*) FROM d.t").await? == "1");

    group.wait_redundant().await?;
    for insert in bystanders {
        insert.await??;
    }
    group.checksums(0, "d.t").await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shutdown_acknowledges_nothing() -> Result<()> {
    let config = ClusterConfig { shards: 2, meta: 1, proxies: 1, ..ClusterConfig::default() };
    let mut group = ReplicatedCluster::start(config).await?;
    let setup = [
        "CREATE DATABASE d",
        "CREATE TABLE d.t (id INT PRIMARY KEY) SINGLE ON s1",
        "CREATE TABLE d.scanned (id INT PRIMARY KEY) SINGLE ON s1",
        "INSERT INTO d.scanned VALUES (1)",
        "CREATE TABLE d.other (id INT PRIMARY KEY) SINGLE ON s2",
        "BEGIN",
        "INSERT INTO d.t VALUES (100)",
        "INSERT INTO d.other VALUES (100)",
        "COMMIT",
    ];
    sql::run(&mut group.cluster.connect(0).await?, &setup).await?;
    super::data_check::wait_until_forgotten(&group.cluster).await?;
    let scripts: [&[&str]; 5] = [
        &["INSERT INTO d.t VALUES (1)"],
        &["UPDATE d.scanned SET id = id + 1"],
        &["BEGIN", "INSERT INTO d.t VALUES (200)", "COMMIT"],
        &["BEGIN", "INSERT INTO d.t VALUES (300)", "INSERT INTO d.other VALUES (3)", "COMMIT"],
        &["BEGIN", "INSERT INTO d.other VALUES (4)", "INSERT INTO d.t VALUES (400)", "COMMIT"],
    ];
    let mut clients = Vec::new();
    for script in scripts {
        let mut client = group.cluster.connect(0).await?;
        sql::run(&mut client, &script[..script.len() - 1]).await?;
        clients.push((client, script[script.len() - 1]));
    }
    let primary = group.server(0, 0).options();
    for replica in [1, 2] {
        group.server(0, replica).kill().await?;
    }

    let commits = Vec::from_iter(
        clients
            .into_iter()
            .map(|(mut client, sql)| tokio::spawn(async move { client.query_drop(sql).await })),
    );
    let waiting = "SELECT id FROM information_schema.processlist WHERE state RLIKE 'semi-sync|commit' \
                   AND info RLIKE '^(INSERT INTO d|UPDATE d|COMMIT)'";
    wait::until("the commits wait", HANG, || async {
        let found = sql::rows(&mut sql::connect(primary.clone()).await?, waiting).await?;
        ensure!(found.len() >= scripts.len(), "{found:?}");
        Ok(())
    })
    .await?;
    sql::run(&mut sql::connect(primary).await?, &["SHUTDOWN"]).await?;
    let mut errors = Vec::new();
    for commit in commits {
        errors.push(commit.await?.err().and_then(|error| sql::error_number(&error)));
    }
    // The outcome is unknown, unless s1 had only a branch, which is then compensated.
    ensure!(errors == [1158, 1158, 1180, 1180, 1213].map(Some), "{errors:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shutdown_acknowledges_no_commit_of_a_job() -> Result<()> {
    let primary = Server::start_in_group(Default::default(), 1).await?;
    let setup = [
        "SET GLOBAL read_only = 0",
        "SET sql_log_bin = 0",
        "CREATE DATABASE d",
        "CREATE TABLE d.t (id INT PRIMARY KEY)",
    ];
    sql::run(&mut primary.connect().await?, &setup).await?;
    let socket = Some(primary.socket().display().to_string());
    let address = ServerAddress { host: "127.0.0.1".into(), port: primary.port(), socket };
    let known = server::account();
    let account = Account { user: known.user, password: known.password, roots: None };
    let mut mover = Connection::open(&endpoint(&address, &account)).await?;
    let mut admin = shardline_admin::server::Server::connect("s1", &address, &account).await?;
    let mut copier = Session::on_server(&address, &account).await?;

    let shut_down = async {
        let waiting =
            "SELECT id FROM information_schema.processlist WHERE state RLIKE 'semi-sync|commit'";
        wait::until("the commits wait", HANG, async || {
            let found = sql::rows(&mut primary.connect().await?, waiting).await?;
            ensure!(found.len() == 3, "{found:?}");
            Ok(())
        })
        .await?;
        sql::run(&mut primary.connect().await?, &["SHUTDOWN"]).await
    };
    let (moved, repaired, copied, stopped) = tokio::join!(
        mover.run(b"BEGIN; INSERT INTO d.t VALUES (1); COMMIT"),
        admin.run("INSERT INTO d.t VALUES (2)"),
        copier.run("INSERT INTO d.t VALUES (3)"),
        shut_down
    );
    stopped?;
    ensure!(
        moved.is_err() && repaired.is_err() && copied.is_err(),
        "{moved:?} {repaired:?} {copied:?}"
    );
    Ok(())
}
