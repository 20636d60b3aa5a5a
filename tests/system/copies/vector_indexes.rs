//! MariaDB 11.8 gives a vector index the options of the session that creates it.

mod slow {
    use crate::{
        copies::backup::{back_up, restore},
        operations::ends_with,
    };
    use anyhow::{Result, ensure};
    use shardline_tests::{UpCluster, sql};

    #[tokio::test(flavor = "multi_thread")]
    async fn mariadb_copies_keep_the_distance_of_a_vector_index() -> Result<()> {
        let cluster = UpCluster::start(&["--shards", "1", "--compute", "0"], None).await?;
        let mut client = cluster.connect().await?;
        let create = |name: &str| {
            format!(
                "CREATE TABLE d.{name} (id INT PRIMARY KEY, v VECTOR(2) NOT NULL, VECTOR INDEX (v))"
            )
        };
        sql::run(&mut client, &["CREATE DATABASE d", &create("t")]).await?;
        let id = back_up(&cluster, &[]).await?;
        let cosine = "SET GLOBAL mhnsw_default_distance = 'cosine'";
        sql::run(&mut cluster.connect_shard("s1").await?, &[cosine]).await?;

        restore(&cluster, &[&id, "--overwrite"], &["mhnsw_default_distance"]).await?;
        ends_with(&cluster, 0, &["shard", "add", "s2", "--local"]).await?;
        for shard in ["s1", "s2"] {
            let mut server = cluster.connect_shard(shard).await?;
            let shown = sql::rows(&mut server, "SHOW CREATE TABLE d.t").await?.concat().concat();
            ensure!(shown.contains("VECTOR KEY `v` (`v`)\n"), "{shard}: {shown}");
        }

        ends_with(&cluster, 0, &["shard", "add-replica", "s2", "--local"]).await?;
        sql::run(&mut client, &["SET mhnsw_default_distance = 'cosine'"]).await?;
        assert_eq!(sql::error_of(&mut client, &create("u")).await?, 1235);
        Ok(())
    }
}
