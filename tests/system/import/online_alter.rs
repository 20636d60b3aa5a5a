//! Online ALTERs on the cluster while the old server follows it.

mod slow {
    use crate::import::cluster;
    use anyhow::{Result, ensure};
    use shardline_tests::{
        import::{Source, compare},
        sql,
        timing::HANG,
        up::run_shardline,
        wait,
    };

    #[tokio::test(flavor = "multi_thread")]
    async fn a_rollback_needs_the_job_ended_and_the_old_server_follows_its_revert() -> Result<()> {
        let (source, (cluster, import)) = tokio::try_join!(Source::start("shop"), cluster(2))?;
        let schema = [
            "CREATE DATABASE shop",
            "CREATE TABLE shop.t (id INT PRIMARY KEY, v INT, u INT) COMMENT 'shardline: hash(id)'",
            "INSERT INTO shop.t VALUES (1, 10, 100), (2, 20, 200)",
        ];
        source.run(&schema).await?;
        import.ends_with(0, &format!("start {} --yes", source.arguments("shop"))).await?;
        import.ends_with(0, "cutover 1 --old-server unchanged --yes").await?;
        let dir = cluster.dir().display().to_string();
        let run = async |words: &[&str]| {
            let output = run_shardline([words, &["--dir", &dir]].concat()).await?;
            ensure!(output.status.success(), "{output:?}");
            Ok(())
        };
        let until_equal = async || {
            wait::until("the old server follows", HANG, async || {
                let mut old = source.server.connect().await?;
                compare(&mut cluster.connect().await?, &mut old, "shop").await
            })
            .await
        };

        let mut client = cluster.connect().await?;
        sql::run(&mut client, &["ALTER TABLE shop.t MODIFY u BIGINT, DROP v ASYNC"]).await?;
        let job = cluster.catalog().await?.last_ids.job.to_string();
        run(&["job", "wait", &job]).await?;
        until_equal().await?;
        let refusal = import.ends_with(1, "rollback 1 --force --yes").await?;
        ensure!(refusal.contains(&format!("job j{job} is altering")), "{refusal}");

        run(&["rebalance", "rollback", &job, "--yes"]).await?;
        sql::run(&mut client, &["INSERT INTO shop.t VALUES (7, 70, 700)"]).await?;
        until_equal().await?;
        import.ends_with(0, "rollback 1 --yes").await?;
        let rows = "SELECT GROUP_CONCAT(v, ':', u ORDER BY id) FROM shop.t";
        assert_eq!(sql::value(&mut client, rows).await?, "10:100,20:200,70:700");
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn the_old_server_gets_the_definition_from_before_a_reverted_alter() -> Result<()> {
        let (source, (cluster, import)) = tokio::try_join!(Source::start("shop"), cluster(2))?;
        let create = "CREATE TABLE shop.t (id INT PRIMARY KEY, v VARCHAR(9), e ENUM('a'), KEY k (v)) \
                      CHARSET latin1 COMMENT 'shardline: hash(id)'";
        source.run(&["CREATE DATABASE shop", create]).await?;
        import.ends_with(0, &format!("start {} --yes", source.arguments("shop"))).await?;
        import.ends_with(0, "cutover 1 --old-server unchanged --yes").await?;
        let (mut client, mut old) = (cluster.connect().await?, source.server.connect().await?);
        let shown = "SHOW CREATE TABLE shop.t";
        let before = sql::rows(&mut old, shown).await?;
        let is_mariadb = sql::value(&mut old, "SELECT VERSION()").await?.contains("MariaDB");
        let hide = if is_mariadb { "ALTER INDEX k IGNORED" } else { "ALTER INDEX k INVISIBLE" };

        let dir = cluster.dir().display().to_string();
        let clauses = [
            "CONVERT TO CHARACTER SET utf8mb4",
            hide,
            "ROW_FORMAT = COMPRESSED, KEY_BLOCK_SIZE = 4",
        ];
        for (id, clause) in clauses.into_iter().enumerate() {
            sql::run(&mut client, &[format!("ALTER TABLE shop.t {clause} ASYNC")]).await?;
            let job = cluster.catalog().await?.last_ids.job.to_string();
            for words in [&["job", "wait", &job][..], &["rebalance", "rollback", &job, "--yes"]] {
                let output = run_shardline([words, &["--dir", &dir]].concat()).await?;
                ensure!(output.status.success(), "{output:?}");
            }
            sql::run(&mut client, &[format!("INSERT INTO shop.t VALUES ({id}, 'Zoë', 'a')")])
                .await?;
            let stored = format!("SELECT HEX(v) FROM shop.t WHERE id = {id}");
            wait::until("the old server follows", HANG, async || {
                sql::value(&mut source.server.connect().await?, &stored).await
            })
            .await?;
            assert_eq!(sql::value(&mut old, &stored).await?, "5A6FEB");
            assert_eq!(sql::rows(&mut old, shown).await?, before, "{clause}");
        }
        Ok(())
    }
}
