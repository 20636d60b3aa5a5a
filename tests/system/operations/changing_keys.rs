//! A reshard keeps a row that clients move from shard to shard meanwhile.

mod slow {
    use crate::operations::ends_with;
    use anyhow::{Result, ensure};
    use mysql_async::{Conn, prelude::Queryable};
    use shardline_tests::{UpCluster, sql};

    const ROUNDS: u32 = 400;

    /// Commits the updates that `set` returns, and returns their number. Each must find the row.
    async fn update(mut client: Conn, set: impl Fn(u32) -> String) -> Result<u32> {
        let mut committed = 0;
        for round in 0..ROUNDS {
            let update = format!("UPDATE d.t SET {} WHERE id = 1", set(round));
            let attempt = async {
                client.query_drop("BEGIN").await?;
                client.query_drop(&update).await?;
                let found = client.affected_rows();
                client.query_drop("COMMIT").await.map(|()| found)
            };
            match attempt.await {
                Ok(found) => ensure!(found == 1, "{update} changed {found} rows"),
                Err(error) if sql::error_number(&error) == Some(1213) => continue,
                Err(error) => return Err(error.into()),
            }
            committed += 1;
        }
        Ok(committed)
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn an_older_version_never_overwrites_a_row_that_has_just_arrived() -> Result<()> {
        let cluster = UpCluster::start(&["--shards", "3", "--compute", "0"], None).await?;
        let mut client = cluster.connect().await?;
        let script = [
            "CREATE DATABASE d",
            "CREATE TABLE d.t (id INT PRIMARY KEY, k INT NOT NULL, n INT) BROADCAST",
            "INSERT INTO d.t VALUES (1, 1, 0)",
            "ALTER TABLE d.t SHARD BY HASH (k) ASYNC",
        ];
        sql::run(&mut client, &script).await?;
        let job = cluster.catalog().await?.last_ids.job.to_string();
        ends_with(&cluster, 0, &["job", "wait", &job]).await?;

        let count = |_| "n = n + 1".to_owned();
        let (moved, first, second) = tokio::try_join!(
            update(cluster.connect().await?, |round| format!("k = {}, n = n + 1", round * 7 % 40)),
            update(cluster.connect().await?, count),
            update(cluster.connect().await?, count),
        )?;
        ends_with(&cluster, 0, &["rebalance", "rollback", &job, "--yes"]).await?;
        let total = sql::value(&mut client, "SELECT n FROM d.t").await?;
        assert_eq!(total, (moved + first + second).to_string());
        Ok(())
    }
}
