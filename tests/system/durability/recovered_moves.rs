//! Open moves continue after a point-in-time recovery.

mod slow {
    use crate::{durability::restarted_history::wait_until_archived, operations::ends_with};
    use anyhow::{Result, ensure};
    use shardline_tests::{UpCluster, folder::Folder, sql};

    #[tokio::test(flavor = "multi_thread")]
    async fn moves_resume_on_servers_with_the_original_addresses() -> Result<()> {
        let mut cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
        let (folder, mut client) = (Folder::new()?, cluster.connect().await?);
        let archive = folder.path().join("archive");
        let path = archive.display().to_string();
        ends_with(&cluster, 0, &["backup", "archive", "set", "--to", &path]).await?;
        wait_until_archived(&archive).await?;
        sql::run(&mut client, &["CREATE DATABASE d"]).await?;
        let mut jobs = Vec::new();
        for (table, until, verb) in
            [("d.a", "ready", "cutover"), ("d.b", "moved", "rollback --yes")]
        {
            let create = format!(
                "CREATE TABLE {table} (id INT PRIMARY KEY) SHARD BY RANGE (id) \
             (VALUES LESS THAN (10) ON s1, VALUES LESS THAN (MAXVALUE) ON s2)"
            );
            sql::run(&mut client, &[create, format!("INSERT INTO {table} VALUES (1), (2)")])
                .await?;
            let start = format!(
                "rebalance start --table {table} --range 0..10 --to s2 --until {until} --yes"
            );
            ends_with(&cluster, 0, &Vec::from_iter(start.split(' '))).await?;
            let job = sql::value(&mut client, "SELECT MAX(id) FROM shardline.jobs").await?;
            jobs.push((table, format!("rebalance {verb} {job}")));
        }
        wait_until_archived(&archive).await?;
        cluster.stop().await?;
        std::fs::remove_dir_all(cluster.dir())?;
        cluster.restart(&["--archive", &path]).await?;

        let mut client = cluster.connect().await?;
        for (table, _) in &jobs {
            sql::run(&mut client, &[format!("UPDATE {table} SET id = 3 WHERE id = 2")]).await?;
        }
        ends_with(&cluster, 0, &["cluster", "resume"]).await?;
        for (table, command) in jobs {
            ends_with(&cluster, 0, &Vec::from_iter(command.split(' '))).await?;
            ensure!(
                sql::rows(&mut client, &format!("SELECT id FROM {table} ORDER BY id")).await?
                    == [["1"], ["3"]]
            );
        }
        Ok(())
    }
}
