//! The runbooks for a lost metadata majority and for lost metadata disks.

use crate::operations::{ends_with, json};
use anyhow::{Context, Result, ensure};
use mysql_async::Conn;
use shardline_model::moves::MoveState;
use shardline_tests::{
    Cluster, ClusterConfig, UpCluster, import::checksums, process::Process, runbook, sql,
    timing::HANG, wait,
};
use std::fs;

const BANK: [&str; 4] = [
    "CREATE DATABASE bank",
    "CREATE TABLE bank.account (id BIGINT AUTO_INCREMENT PRIMARY KEY, balance INT) SHARD BY HASH (id)",
    "INSERT INTO bank.account (balance) VALUES (1), (2), (3), (4), (5), (6), (7), (8), (9), (10)",
    "INSERT INTO bank.account (balance) SELECT a.balance FROM bank.account a, bank.account b",
];
/// Changes that an outdated catalog lacks. The highest id is in no row afterwards.
const LATER: [&str; 5] = [
    "CREATE USER secret_reader IDENTIFIED BY 'example'",
    "CREATE TABLE bank.later (id INT PRIMARY KEY) SHARD BY HASH (id)",
    "INSERT INTO bank.later SELECT id FROM bank.account",
    "INSERT INTO bank.account VALUES (50000, 0)",
    "DELETE FROM bank.account WHERE id = 50000",
];

async fn check_later_changes(client: &mut Conn) -> Result<()> {
    sql::run(
        client,
        &[
            "SHOW GRANTS FOR secret_reader",
            "BEGIN",
            "INSERT INTO bank.account (balance) VALUES (0)",
        ],
    )
    .await?;
    ensure!(client.last_insert_id() > Some(50_000), "an id was issued again");
    sql::run(client, &["ROLLBACK"]).await
}

/// Waits until a process has failed, with `message` at the end of its log.
pub(super) async fn fails_with(process: &mut Process, message: &str) -> Result<()> {
    let status = process.ended(HANG).await?;
    ensure!(!status.success() && process.log_tail().contains(message), "{}", process.log_tail());
    Ok(())
}

pub(super) fn variables(cluster: &Cluster, node: usize) -> Vec<(&'static str, String)> {
    let nodes: Vec<_> =
        (1..).zip(&cluster.meta).map(|(id, it)| format!("{id}={}", it.address())).collect();
    vec![
        ("DATA_DIR", cluster.path(&format!("meta{node}")).display().to_string()),
        ("NODE", nodes[node - 1].clone()),
        ("NODES", nodes.join(",")),
        ("SERVER", format!("127.0.0.1:{}", cluster.shards[0].port())),
        ("PASSWORD_FILE", cluster.path("password").display().to_string()),
    ]
}

#[tokio::test(flavor = "multi_thread")]
async fn an_outdated_survivor_recovers_and_the_old_majority_is_fenced() -> Result<()> {
    let mut cluster =
        Cluster::start(ClusterConfig { shards: 2, proxies: 1, ..ClusterConfig::default() }).await?;
    let ([recover, grow], variables) =
        (runbook::steps("Processes that you run")?, variables(&cluster, 1));
    let mut client = cluster.connect(0).await?;
    sql::run(&mut client, &BANK).await?;
    ensure!(runbook::run(&recover, &variables, 5).await?.contains("its node is running"));
    cluster.meta[0].process.kill().await?;
    ensure!(runbook::run(&recover, &variables, 5).await?.contains("stop every proxy"));
    sql::run(&mut client, &LATER).await?;
    let before = checksums(&mut client, "bank").await?;
    for node in cluster.proxies.iter_mut().chain(&mut cluster.meta[1..]) {
        node.process.kill().await?;
    }

    let report = runbook::run(&recover, &variables, 0).await?;
    ensure!(report.contains("May be lost") && report.contains("cluster resume"), "{report}");
    cluster.meta[0].restart().await?;
    cluster.proxies[0].restart().await?;
    cluster.wait_proxy(0).await?;
    check_later_changes(&mut cluster.connect(0).await?).await?;

    // The old majority returns while it cannot reach the survivor, and a proxy attaches to it.
    cluster.proxies[0].process.terminate(HANG).await?;
    cluster.meta[0].process.kill().await?;
    for node in cluster.meta[1..].iter_mut().chain(&mut cluster.proxies) {
        node.restart().await?;
    }
    fails_with(&mut cluster.proxies[0].process, "the shards hold a newer catalog").await?;
    cluster.meta[0].restart().await?;
    for node in &mut cluster.meta[1..] {
        fails_with(&mut node.process, "was replaced").await?;
    }

    for id in [2, 3] {
        fs::remove_dir_all(cluster.path(&format!("meta{id}")))?;
        cluster.meta[id - 1].restart().await?;
    }
    runbook::run(&grow, &variables, 0).await?;
    cluster.meta[0].process.kill().await?;
    cluster.proxies[0].restart().await?;
    cluster.wait_proxy(0).await?;
    let mut client = cluster.connect(0).await?;
    ensure!(checksums(&mut client, "bank").await? == before);
    sql::run(&mut client, &["UPDATE bank.account SET balance = 0", "DROP TABLE bank.later"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_blank_service_is_refused_and_recovered_from_the_shards() -> Result<()> {
    let config = ClusterConfig { shards: 2, meta: 1, ..ClusterConfig::default() };
    let mut cluster = Cluster::start(config).await?;
    let ([recover, _], variables) =
        (runbook::steps("Processes that you run")?, variables(&cluster, 1));
    let (mut client, mut shard) = (cluster.connect(0).await?, cluster.shards[0].connect().await?);
    sql::run(&mut client, &BANK).await?;
    // Enough changes for both proxies to replace the snapshot.
    let toggle = ["SET GLOBAL event_scheduler = OFF", "SET GLOBAL event_scheduler = ON"];
    sql::run(&mut client, &[&toggle.repeat(150)[..], &LATER].concat()).await?;
    let copy = "SELECT COUNT(*) < 300 AND NOT SUM(INSTR(body, 'secret_reader')) FROM _shardline.catalog_copy";
    ensure!(sql::value(&mut shard, copy).await? == "1", "the copy grows or is readable");
    let before = checksums(&mut client, "bank").await?;

    cluster.meta[0].process.kill().await?;
    fs::remove_dir_all(cluster.path("meta1"))?;
    cluster.meta[0].restart().await?;
    for proxy in &mut cluster.proxies {
        fails_with(&mut proxy.process, "has lost its data").await?;
    }
    cluster.proxies[0].restart().await?;
    fails_with(&mut cluster.proxies[0].process, "recover-metadata").await?;
    cluster.meta[0].process.kill().await?;

    sql::run(&mut shard, &["ALTER TABLE bank.later ADD missed INT"]).await?;
    ensure!(runbook::run(&recover, &variables, 5).await?.contains("other columns: bank.later"));
    sql::run(&mut shard, &["ALTER TABLE bank.later DROP missed"]).await?;
    shard.disconnect().await?;
    runbook::run(&recover, &variables, 0).await?;
    cluster.meta[0].restart().await?;
    cluster.proxies[0].restart().await?;
    cluster.wait_proxy(0).await?;
    let mut client = cluster.connect(0).await?;
    ensure!(checksums(&mut client, "bank").await? == before);
    check_later_changes(&mut client).await?;

    // After another recovery, a shard would refuse this service's proxies even without its copy.
    let register = "INSERT INTO _shardline.incarnation VALUES (2100000000001, 0)";
    sql::run(&mut cluster.shards[1].connect().await?, &[register]).await?;
    cluster.proxies[1].restart().await?;
    let mut late = wait::until("the proxy listens", HANG, || cluster.connect(1)).await?;
    let refused = sql::run(&mut late, &["DELETE FROM bank.later"]).await;
    ensure!(format!("{refused:?}").contains("is fenced"), "{refused:?}");
    Ok(())
}

/// Loses the metadata of a local cluster that has crashed at a point of a cutover.
async fn recover_in_mid_move(point: &str, state: MoveState, arguments: &[&str]) -> Result<()> {
    let fault = format!("{point}=crash");
    let mut cluster =
        UpCluster::start_with(arguments, None, &[("SHARDLINE_MOVE_FAULTS", &fault)]).await?;
    if arguments.contains(&"--replicas") {
        json(&cluster, &["shard", "switchover", "s1"]).await?;
    }
    let mut client = cluster.connect().await?;
    sql::run(&mut client, &[&BANK[..], &LATER].concat()).await?;
    let (before, shards) =
        (checksums(&mut client, "bank").await?, cluster.catalog().await?.shards.clone());
    let start = "rebalance start --table bank.account --slots 0-3999 --to s2 --yes --no-wait";
    let job = json(&cluster, &Vec::from_iter(start.split(' '))).await?["id"].to_string();
    cluster.process().ended(HANG).await?;
    cluster.remove_variable("SHARDLINE_MOVE_FAULTS");
    fs::remove_dir_all(cluster.dir().join("meta"))?;
    ensure!(cluster.restart(&[]).await.is_err(), "it started with an empty catalog");
    fails_with(cluster.process(), "recover-metadata").await?;

    let dir = cluster.dir().display().to_string();
    let mut variables = vec![("DIR", dir.clone()), ("SHARDLINE_DIR", dir)];
    variables.push((
        "SHARDLINE_MARIADBD",
        shardline_tests::server::programs()?.server.display().to_string(),
    ));
    let [recover] = runbook::steps("A local cluster")?;
    runbook::run(&recover, &variables, 0).await?;
    cluster.restart(&[]).await?;
    let mut client = cluster.connect().await?;
    ensure!(checksums(&mut client, "bank").await? == before);
    check_later_changes(&mut client).await?;
    sql::run(&mut client, &["UPDATE bank.account SET balance = balance * 2"]).await?;
    let (before, catalog) = (checksums(&mut client, "bank").await?, cluster.catalog().await?);
    let open = catalog.moves.values().next().context("the move is lost")?;
    ensure!(open.state == state && catalog.shards == shards, "{open:?} {:?}", catalog.shards);
    ensure!(
        catalog.jobs[&open.job].state.owner.is_some_and(|it| it.0 == 1),
        "the job was taken over"
    );

    if state.is_owned_by_source() {
        // The job has this goal already.
        ensure!(json(&cluster, &["rebalance", "cutover", &job]).await?["phase"] == "watching");
    }
    let [resume] = runbook::steps("Resume a recovered cluster")?;
    ensure!(runbook::run(&resume, &variables, 0).await?.contains("paused: events, rotation"));
    wait::until("the job continues", HANG, || async {
        let catalog = cluster.catalog().await?;
        ensure!(catalog.jobs[&open.job].state.owner.is_some_and(|it| it.0 > 1));
        ensure!(catalog.moves.values().all(|it| it.state == MoveState::Outgoing));
        Ok(())
    })
    .await?;
    ensure!(checksums(&mut client, "bank").await? == before);
    ensure!(
        json(&cluster, &["rebalance", "rollback", &job, "--yes"]).await?["phase"] == "rolled back"
    );
    ensure!(checksums(&mut client, "bank").await? == before);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_local_cluster_recovers_just_after_a_cutover() -> Result<()> {
    recover_in_mid_move("cutover.switched", MoveState::Outgoing, &["--shards", "2"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn servers_refuse_an_earlier_generation_and_a_doubtful_primary_must_be_named() -> Result<()> {
    let mut cluster = UpCluster::start(&["--shards", "1", "--replicas", "1"], None).await?;
    sql::run(&mut cluster.connect().await?, &BANK).await?;
    // As the first proxy of a recovered service registers itself.
    let register = "INSERT INTO _shardline.incarnation VALUES (1100000000001, 0)";
    sql::run(&mut cluster.connect_shard("s1").await?, &[register]).await?;
    let refused = ends_with(&cluster, 4, &["shard", "switchover", "s1"]).await?;
    ensure!(refused.contains("recovered metadata service"), "{refused}");

    let mut replica = cluster.connect_shard("s1-r1").await?;
    wait::until("the replica has everything", HANG, || async {
        let newest = "SELECT MAX(id) FROM _shardline.incarnation";
        ensure!(sql::value(&mut cluster.connect_shard("s1-r1").await?, newest).await? != "1");
        Ok(())
    })
    .await?;
    // In its own domain, the extra transaction does not stop replication.
    let extra = "/*M! SET gtid_domain_id = 9 */ /*!80000 SET GLOBAL super_read_only = 0 */";
    sql::run(&mut replica, &[extra, "CREATE DATABASE extra"]).await?;
    let address = format!("127.0.0.1:{}", sql::value(&mut replica, "SELECT @@port").await?);
    cluster.stop().await?;
    let server = shardline_tests::server::programs()?.server.display().to_string();
    let recover = ["cluster", "recover-metadata", "--mariadbd", &server, "--dry-run"];
    let refused = ends_with(&cluster, 5, &recover).await?;
    ensure!(
        refused.contains(&format!("{address} has transactions that the primary lacks")),
        "{refused}"
    );
    ends_with(&cluster, 0, &[&recover[..], &["--primary", &address]].concat()).await.map(drop)
}

mod slow {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn outdated_replica_group_is_fenced_after_the_loss_of_all_metadata() -> Result<()> {
        let mut cluster =
            UpCluster::start(&["--shards", "2", "--replicas", "1", "--compute", "0"], None).await?;
        sql::run(&mut cluster.connect().await?, &BANK[..3]).await?;
        cluster.stop().await?;
        let dir = cluster.dir();
        for server in ["s2", "s2-r1"] {
            let mut copy = std::process::Command::new("cp");
            copy.args(["-a", "data", "image"]).current_dir(dir.join("shards").join(server));
            ensure!(copy.status()?.success());
        }
        cluster.restart(&[]).await?;
        sql::run(&mut cluster.connect().await?, &BANK[3..]).await?;
        wait::until("s1 has the position of s2", HANG, async || {
            let last = "SELECT SUBSTRING_INDEX(@@gtid_binlog_pos, '-', -1)";
            let last = sql::value(&mut cluster.connect_shard("s2").await?, last).await?;
            let kept = "SELECT JSON_EXTRACT(CONVERT(record USING utf8mb4), '$.servers.*.gtids') FROM mysql.shardline_history WHERE shard = 2";
            let kept = sql::value(&mut cluster.connect_shard("s1").await?, kept).await?;
            ensure!(kept.contains(&last), "{kept} lacks {last}");
            Ok(())
        })
        .await?;
        cluster.stop().await?;
        fs::remove_dir_all(dir.join("meta"))?;
        for server in ["s2", "s2-r1"].map(|name| dir.join("shards").join(name)) {
            fs::remove_dir_all(server.join("data"))?;
            fs::rename(server.join("image"), server.join("data"))?;
        }

        let report = ends_with(&cluster, 0, &["cluster", "recover-metadata", "--yes"]).await?;
        ensure!(
            report.contains("s2 stays unavailable") && !report.contains("s1 stays"),
            "{report}"
        );
        cluster.restart(&[]).await?;
        ensure!(ends_with(&cluster, 0, &["shard", "show", "s2"]).await?.contains("is fenced"));
        let forced =
            ends_with(&cluster, 0, &["shard", "switchover", "s2", "--force", "--yes"]).await?;
        ensure!(forced.contains("May be lost"), "{forced}");
        ends_with(&cluster, 0, &["inspect", "data", "show"]).await?;
        sql::run(&mut cluster.connect().await?, &BANK[2..3]).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn commits_in_one_relay_log_survive_the_loss_of_the_primary_and_the_metadata()
    -> Result<()> {
        let mut cluster =
            UpCluster::start(&["--shards", "1", "--replicas", "2", "--compute", "0"], None).await?;
        let mut client = cluster.connect().await?;
        sql::run(&mut client, &BANK[..3]).await?;
        let count = "SELECT COUNT(*) FROM bank.account";
        wait::until("the replicas have the rows", HANG, async || {
            for replica in ["s1-r1", "s1-r2"] {
                ensure!(
                    sql::value(&mut cluster.connect_shard(replica).await?, count).await? == "10"
                );
            }
            Ok(())
        })
        .await?;
        let port = sql::value(&mut cluster.connect_shard("s1-r1").await?, "SELECT @@port").await?;
        let mut blocked = cluster.connect_shard("s1-r2").await?;
        sql::run(&mut blocked, &["LOCK TABLES bank.account READ"]).await?;
        let dir = cluster.dir().to_owned();
        let signal = |name: &str, server: &str| -> Result<()> {
            let pid = fs::read_to_string(dir.join(format!("shards/{server}/data/server.pid")))?;
            let kill = format!("kill -{name} {}", pid.trim());
            ensure!(std::process::Command::new("sh").args(["-c", &kill]).status()?.success());
            Ok(())
        };
        signal("STOP", "s1-r1")?;
        sql::run(&mut client, &BANK[2..3]).await?;
        sql::run(&mut client, &LATER).await?;
        let before = checksums(&mut client, "bank").await?;

        for server in ["s1-r2", "s1"] {
            signal("STOP", server)?;
        }
        cluster.process().kill().await?;
        for server in ["s1-r1", "s1-r2", "s1"] {
            // It may have ended with its parent.
            drop(signal("KILL", server));
        }
        for lost in ["meta", "shards/s1/data"] {
            fs::remove_dir_all(dir.join(lost))?;
        }
        let mut copy = std::process::Command::new("cp");
        ensure!(
            copy.args(["-aL", "template", "shards/s1/data"]).current_dir(&dir).status()?.success()
        );

        let lagging = format!("127.0.0.1:{port}");
        let report = ends_with(
            &cluster,
            0,
            &["cluster", "recover-metadata", "--yes", "--primary", &lagging],
        )
        .await?;
        ensure!(
            report.contains("is ignored") && report.contains("switchover s1 --force"),
            "{report}"
        );
        cluster.restart(&[]).await?;
        ends_with(&cluster, 0, &["shard", "switchover", "s1", "--force", "--yes"]).await?;
        ends_with(&cluster, 0, &["inspect", "data", "show"]).await?;
        let mut client = cluster.connect().await?;
        ensure!(checksums(&mut client, "bank").await? == before);
        check_later_changes(&mut client).await?;
        sql::run(&mut client, &BANK[2..3]).await?;
        ensure!(sql::value(&mut client, count).await? == "30");
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_local_cluster_recovers_during_a_cutover_and_after_a_switchover() -> Result<()> {
        let arguments = ["--shards", "2", "--replicas", "1", "--meta-nodes", "3"];
        recover_in_mid_move("cutover.before_switch", MoveState::Incoming, &arguments).await
    }
}
