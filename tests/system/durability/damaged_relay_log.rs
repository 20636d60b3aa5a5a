//! A replica that Shardline does not run cannot open its relay log.

mod slow {
    use crate::durability::lost_primary::{expect_rows, start, write};
    use anyhow::{Result, ensure};
    use shardline_tests::{sql, timing::HANG, wait};

    #[tokio::test(flavor = "multi_thread")]
    async fn it_is_reported_and_kept_and_does_not_block_a_forced_switchover() -> Result<()> {
        let mut group = start(&[]).await?;
        write(&group, "a").await?;
        group.checksums(0, "d.t").await?;
        group.server(0, 2).kill().await?;
        std::fs::write(group.server(0, 2).folder().join("data/relay.index"), "")?;
        group.server(0, 2).restart().await?;
        group.wait_journal(0, "RESET REPLICA ALL").await?;
        wait::until("the alarm", HANG, || async {
            let alarms = group.run("alarm list").await?;
            ensure!(alarms.contains("Replication broken"), "{alarms}");
            Ok(())
        })
        .await?;

        write(&group, "b").await?;
        group.server(0, 1).kill().await?;
        group.server(0, 0).kill().await?;
        group.server(0, 1).restart().await?;
        let force = "shard switchover s1 --force --yes";
        let refused = format!("{:?}", group.run(force).await);
        ensure!(refused.contains("cannot open its relay log"), "{refused}");
        let healthy = group.server(0, 1).port();
        group.run(&format!("{force} --to {healthy}")).await?;

        let damaged = group.server(0, 2).options();
        wait::until("the reset", HANG, || async {
            sql::run(&mut mysql_async::Conn::new(damaged.clone()).await?, &["RESET REPLICA ALL"])
                .await
        })
        .await?;
        expect_rows(&mut group, "a,b").await
    }
}
