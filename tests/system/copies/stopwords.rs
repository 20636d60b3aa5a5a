//! Copies keep the stopword setting that a full-text index was built with.

mod slow {
    use crate::{
        online_alter::{reach, start, steer},
        operations::{ends_with, json},
    };
    use anyhow::{Context, Result, ensure};
    use mysql_async::Conn;
    use shardline_tests::{UpCluster, sql};

    const ROWS: &str = "INSERT INTO `é-1` (id, s) VALUES (1, 'about'), (2, 'about'), (3, 'about'), \
                        (4, 'about'), (5, 'about'), (6, 'about'), (7, 'about'), (8, 'about')";

    async fn found(client: &mut Conn) -> Result<String> {
        sql::value(
            client,
            "SELECT COUNT(*) FROM `é-1` WHERE MATCH (s) AGAINST ('about' IN BOOLEAN MODE)",
        )
        .await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn an_index_without_stopwords_finds_them_after_each_copy() -> Result<()> {
        let cluster = UpCluster::start(&["--shards", "1", "--compute", "0"], None).await?;
        let mut client = cluster.connect().await?;
        let setup = [
            "CREATE DATABASE d",
            "USE d",
            "SET innodb_ft_enable_stopword = 0",
            "CREATE TABLE `é-1` (id INT PRIMARY KEY, n INT, s TEXT, FULLTEXT (s)) SHARD BY HASH (id)",
            ROWS,
            "TRUNCATE `é-1`",
            ROWS,
            "SET innodb_ft_enable_stopword = DEFAULT",
        ];
        sql::run(&mut client, &setup).await?;
        assert_eq!(found(&mut client).await?, "8", "after TRUNCATE");

        let job = start(&mut client, "ALTER TABLE `é-1` ADD KEY (n) ASYNC").await?;
        reach(&mut client, &job, "watching").await?;
        steer(&mut client, "finish", &job).await?;
        reach(&mut client, &job, "finished").await?;
        assert_eq!(found(&mut client).await?, "8", "after an online ALTER");

        let backup = json(&cluster, &["backup", "create"]).await?;
        sql::run(&mut client, &["DROP DATABASE d"]).await?;
        json(&cluster, &["restore", "start", backup["id"].as_str().context("no id")?]).await?;
        sql::run(&mut client, &["USE d"]).await?;
        assert_eq!(found(&mut client).await?, "8", "after a restore");

        ends_with(&cluster, 0, &["shard", "add", "s2", "--local"]).await?;
        let mut server = cluster.connect_shard("s2").await?;
        sql::run(&mut server, &["USE d", "SET sql_log_bin = 0", ROWS]).await?;
        assert_eq!(found(&mut server).await?, "8", "on a new shard");

        sql::run(&mut server, &["TRUNCATE `é-1`"]).await?;
        let refusal = ends_with(&cluster, 1, &["shard", "drain", "s1", "--yes"]).await?;
        ensure!(refusal.contains("no stopwords on the source"), "{refusal}");
        Ok(())
    }
}
