//! A replica that an operator has made to skip a transaction.

use crate::durability::lost_primary::{expect_rows, start, write};
use anyhow::{Result, ensure};
use shardline_tests::{groups::ReplicatedCluster, server::is_mysql, sql, timing::HANG};

const BY_COUNTER: [&str; 2] = ["SET GLOBAL sql_slave_skip_counter = 1", "START SLAVE"];

/// Stops the supervisor and the first replica, and commits `change` on the primary. Then runs `skip` on
/// the replica, with `POSITION` as the primary's, until the replica has passed the change.
async fn skip(group: &mut ReplicatedCluster, change: &[&str], skip: &[&str]) -> Result<()> {
    group.wait_redundant().await?;
    group.checksums(0, "d.t").await?;
    let (mut primary, mut replica) =
        (group.server(0, 0).connect().await?, group.server(0, 1).connect().await?);
    group.wait_for_probes().await?;

    group.cluster.proxies[0].process.freeze()?;
    sql::run(&mut replica, &["STOP REPLICA"]).await?;
    sql::run(&mut primary, change).await?;
    let (last, wait) = if is_mysql() {
        (
            "SELECT CONCAT(@@server_uuid, ':', SUBSTRING_INDEX(@@gtid_executed, '-', -1))",
            "WAIT_FOR_EXECUTED_GTID_SET",
        )
    } else {
        ("SELECT @@gtid_binlog_pos", "MASTER_GTID_WAIT")
    };
    let position = sql::value(&mut primary, last).await?;
    sql::run(
        &mut replica,
        &Vec::from_iter(skip.iter().map(|it| it.replace("POSITION", &position))),
    )
    .await?;
    let waited = format!("SELECT {wait}('{position}', {})", HANG.as_secs());
    ensure!(sql::value(&mut replica, &waited).await? == "0");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_that_skipped_the_last_commit_is_not_promoted() -> Result<()> {
    let mut group = start(&[]).await?;
    let by_injection = [
        "SET gtid_next = 'POSITION'",
        "BEGIN",
        "COMMIT",
        "SET gtid_next = AUTOMATIC",
        "START REPLICA",
    ];
    let way = if is_mysql() { &by_injection[..] } else { &BY_COUNTER };
    skip(&mut group, &["INSERT INTO d.t VALUES ('a')"], way).await?;
    group.server(0, 0).kill().await?;
    group.cluster.proxies[0].process.thaw()?;

    // MySQL's own log proves the skip.
    let refusal =
        if is_mysql() { "may lack acknowledged commits" } else { "may have skipped writes" };
    group.wait_journal(0, refusal).await?;
    group.run("shard switchover s1 --force --yes").await?;
    ensure!(group.primary(0).await? == 2);
    expect_rows(&mut group, "a").await?;
    group.wait_journal(0, "was rebuilt").await
}

mod slow {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_replica_that_is_given_a_gtid_is_rebuilt() -> Result<()> {
        let injection = "SET gtid_next = 'POSITION'; BEGIN; COMMIT; SET gtid_next = AUTOMATIC";
        let ways: &[(&str, bool)] = if is_mysql() {
            &[("SET GLOBAL gtid_purged = '+POSITION'", false), (injection, true)]
        } else {
            &[("SET GLOBAL gtid_slave_pos = 'POSITION'", false)]
        };
        for (way, restarts) in ways {
            let mut group = start(&[]).await?;
            skip(&mut group, &["INSERT INTO d.t VALUES ('a')"], &[way, "START REPLICA"]).await?;
            if *restarts {
                group.server(0, 1).kill().await?;
                group.server(0, 1).restart().await?;
            }
            group.cluster.proxies[0].process.thaw()?;
            group.wait_journal(0, "rebuilding replica").await?;
            expect_rows(&mut group, "a").await?;
        }
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_replica_that_skips_a_transaction_is_rebuilt() -> Result<()> {
        let by_position = ["SET GLOBAL gtid_slave_pos = 'POSITION'", "START SLAVE"];
        let by_filter = [
            "CHANGE MASTER TO IGNORE_DOMAIN_IDS = (0)",
            "START SLAVE",
            "DO MASTER_GTID_WAIT('POSITION', 60)",
            "STOP SLAVE",
            "FLUSH LOCAL BINARY LOGS",
            "CHANGE MASTER TO IGNORE_DOMAIN_IDS = ()",
            "START SLAVE",
        ];
        let inserts = ["INSERT INTO d.t VALUES ('a')", "INSERT INTO d.t VALUES ('b')"];
        let by_reset = [&["RESET SLAVE", "RESET MASTER"], &by_position[..]].concat();
        for way in [&BY_COUNTER[..], &by_position, &by_filter, &by_reset] {
            let mut group = start(&[]).await?;
            skip(&mut group, &inserts, way).await?;
            group.cluster.proxies[0].process.thaw()?;
            group.wait_journal(0, "was rebuilt").await?;
            expect_rows(&mut group, "a,b").await?;
        }
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn an_empty_transaction_is_no_skip() -> Result<()> {
        let mut group = start(&[]).await?;
        let empty = [
            "INSERT INTO d.t VALUES ('a')",
            "BEGIN",
            "BEGIN NOT ATOMIC DECLARE CONTINUE HANDLER FOR 1062 BEGIN END; \
             INSERT INTO d.t VALUES ('undone'), ('a'); END",
            "SAVEPOINT s",
            "COMMIT",
        ];
        skip(&mut group, &empty, &["START SLAVE"]).await?;
        let logged = "SELECT @@gtid_binlog_pos = @@gtid_slave_pos";
        ensure!(sql::value(&mut group.server(0, 1).connect().await?, logged).await? == "0");
        group.cluster.proxies[0].process.thaw()?;
        group.wait_for_probes().await?;
        write(&group, "b").await?;
        expect_rows(&mut group, "a,b").await?;

        group.server(0, 0).kill().await?;
        group.wait_journal(0, "promoted").await?;
        let (journal, _) = group.journal_after(0).await?;
        ensure!(!journal.contains("skipped"), "{journal}");
        Ok(())
    }
}
