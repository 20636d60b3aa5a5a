//! Replicas that lack commits after an operator's intervention, although their GTIDs do not show it.

use crate::durability::lost_primary::{expect_rows, start, write};
use anyhow::Result;
use shardline_tests::{server::is_mysql, sql};

#[tokio::test(flavor = "multi_thread")]
async fn no_replica_is_promoted_after_commits_that_did_not_wait() -> Result<()> {
    let mut group = start(&[]).await?;
    write(&group, "a").await?;
    group.wait_redundant().await?;
    let (_, before) = group.journal_after(0).await?;
    let side = if is_mysql() { "source" } else { "master" };
    let off = format!("SET GLOBAL rpl_semi_sync_{side}_enabled = 0");
    let mut primary = group.server(0, 0).connect().await?;
    for replica in [1, 2] {
        group.server(0, replica).process()?.freeze()?;
    }
    sql::run(&mut primary, &[&off]).await?;
    group.wait_journal(before, "does not wait for replica acknowledgements").await?;
    group.server(0, 0).kill().await?;
    for replica in [1, 2] {
        group.server(0, replica).process()?.thaw()?;
    }
    group.wait_journal(before, "a pause of semisynchronous replication").await?;
    group.run("shard switchover s1 --force --yes").await?;
    expect_rows(&mut group, "a").await
}

mod slow {
    use crate::durability::lost_primary::{expect_rows, start, write};
    use anyhow::{Result, ensure};
    use shardline_tests::{server::is_mysql, sql};

    #[tokio::test(flavor = "multi_thread")]
    async fn replicas_whose_relay_logs_were_discarded_are_not_promoted() -> Result<()> {
        let mut group = start(&[]).await?;
        write(&group, "a").await?;
        group.wait_redundant().await?;
        let set_delay = |seconds: u32| match is_mysql() {
            true => format!(
                "STOP REPLICA; CHANGE REPLICATION SOURCE TO SOURCE_DELAY = {seconds}; START REPLICA"
            ),
            false => format!("STOP SLAVE; CHANGE MASTER TO MASTER_DELAY = {seconds}; START SLAVE"),
        };
        let mut replicas =
            [group.server(0, 1).connect().await?, group.server(0, 2).connect().await?];
        group.cluster.proxies[0].process.freeze()?;
        for replica in &mut replicas {
            sql::run(replica, &[set_delay(3_600)]).await?;
        }
        group.cluster.proxies[0].process.thaw()?;
        group.wait_for_probes().await?;
        write(&group, "b").await?;
        let (_, before) = group.journal_after(0).await?;
        group.server(0, 0).kill().await?;
        group.wait_journal(before, "is delayed").await?;

        for replica in &mut replicas {
            sql::run(replica, &[set_delay(0)]).await?;
        }
        group.wait_journal(before, "may lack acknowledged commits").await?;
        expect_rows(&mut group, "a,b").await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn replicas_that_receive_and_discard_a_commit_between_probes_are_not_promoted()
    -> Result<()> {
        let mut group = start(&[]).await?;
        write(&group, "a").await?;
        group.wait_redundant().await?;
        group.checksums(0, "d.t").await?;
        group.wait_for_probes().await?;
        let (_, before) = group.journal_after(0).await?;
        let mut replicas =
            [group.server(0, 1).connect().await?, group.server(0, 2).connect().await?];

        group.cluster.proxies[0].process.freeze()?;
        for replica in &mut replicas {
            sql::run(replica, &["STOP REPLICA SQL_THREAD"]).await?;
        }
        sql::run(&mut group.server(0, 0).connect().await?, &["INSERT INTO d.t VALUES ('b')"])
            .await?;
        group.server(0, 0).kill().await?;
        let discard =
            if is_mysql() { "CHANGE REPLICATION SOURCE TO SOURCE_DELAY = 0" } else { "DO 0" };
        for replica in &mut replicas {
            sql::run(replica, &["STOP REPLICA", discard, "START REPLICA"]).await?;
        }
        group.cluster.proxies[0].process.thaw()?;

        group.wait_journal(before, "may lack acknowledged commits").await?;
        expect_rows(&mut group, "a,b").await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn no_replica_is_promoted_right_after_the_acknowledging_one_is_removed() -> Result<()> {
        let mut group = start(&[]).await?;
        group.wait_redundant().await?;
        group.server(0, 2).process()?.freeze()?;
        write(&group, "a").await?;
        let remove = format!("shard remove-replica s1 {} --yes", group.server(0, 1).port());
        group.run(&remove).await?;
        group.server(0, 0).kill().await?;
        group.server(0, 2).process()?.thaw()?;
        group.wait_journal(0, "may lack acknowledged commits").await.map(drop)
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_forced_removal_without_a_primary_allows_failover_and_starts_a_repair() -> Result<()>
    {
        let mut group = start(&[]).await?;
        write(&group, "a").await?;
        group.wait_redundant().await?;
        group.server(0, 1).kill().await?;
        group.server(0, 0).kill().await?;
        group.wait_journal(0, "may hold the only copy").await?;
        let remove = format!("shard remove-replica s1 {} --force --yes", group.server(0, 1).port());
        group.run(&remove).await?;
        group.wait_journal(0, "commits that only it acknowledged").await?;
        group.wait_journal(0, "promoted").await?;
        group.server(0, 0).restart().await?;
        write(&group, "b").await?;
        // Nothing else has started a data check.
        let check = group.run("inspect data show").await?;
        ensure!(check.contains("0 inconsistent"), "{check}");
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_replica_that_differs_is_passed_over() -> Result<()> {
        let mut group = start(&[]).await?;
        write(&group, "a").await?;
        group.wait_redundant().await?;
        group.checksums(0, "d.t").await?;
        let damage = [
            "/*!80000 SET GLOBAL super_read_only = 0 */ /*M! DO 0 */",
            "SET sql_log_bin = 0",
            "DELETE FROM d.t",
        ];
        sql::run(&mut group.server(0, 1).connect().await?, &damage).await?;
        ensure!(group.run("inspect data check").await.is_err());

        let preview = group.run("shard switchover s1 --dry-run").await?;
        ensure!(!preview.contains(&group.server(0, 1).port().to_string()), "{preview}");
        group.server(0, 0).kill().await?;
        group.wait_journal(0, "promoted").await?;
        ensure!(group.primary(0).await? == 2);
        Ok(())
    }
}
