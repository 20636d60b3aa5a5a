//! Commits wait for a replica after the binary log's number has gained a digit.

mod slow {
    use crate::durability::lost_primary::{expect_rows, start, write};
    use anyhow::{Result, ensure};
    use shardline_tests::{sql, timing::HANG, wait};

    #[tokio::test(flavor = "multi_thread")]
    async fn commits_wait_after_file_999999() -> Result<()> {
        let mut group = start(&[]).await?;
        let data = group.server(0, 0).folder().join("data");
        std::fs::write(data.join("binlog.999950"), "")?;
        group.cut_power(&[0]).await?;
        group.wait_redundant().await?;
        write(&group, "a").await?;
        wait::until("the rollover", HANG, || async {
            ensure!(data.join("binlog.1000000").exists());
            Ok(())
        })
        .await?;
        write(&group, "b").await?;

        for replica in [1, 2] {
            group.server(0, replica).kill().await?;
        }
        let mut client = group.cluster.connect(0).await?;
        let insert =
            tokio::spawn(
                async move { sql::run(&mut client, &["INSERT INTO d.t VALUES ('c')"]).await },
            );
        let primary = group.server(0, 0).options();
        wait::until("a commit waits", HANG, || async {
            let waiting = "SELECT 1 FROM information_schema.processlist WHERE state LIKE 'Waiting for semi-sync ACK%'";
            sql::value(&mut mysql_async::Conn::new(primary.clone()).await?, waiting).await
        })
        .await?;
        ensure!(!insert.is_finished());
        group.wait_redundant().await?;
        insert.await??;
        expect_rows(&mut group, "a,b,c").await
    }
}
