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

    #[tokio::test(flavor = "multi_thread")]
    async fn the_old_server_gets_the_values_from_before_a_reverted_alter() -> Result<()> {
        let (source, (cluster, import)) = tokio::try_join!(Source::start("shop"), cluster(2))?;
        let schema = [
            "CREATE DATABASE shop",
            "CREATE TABLE shop.t (id INT KEY, v VARCHAR(9) CHARSET sjis, n INT DEFAULT 9) COMMENT 'shardline: hash(id)'",
            "INSERT INTO shop.t VALUES (1, _sjis 0x5C815F, 1)",
        ];
        source.run(&schema).await?;
        import.ends_with(0, &format!("start {} --yes", source.arguments("shop"))).await?;
        import.ends_with(0, "cutover 1 --old-server unchanged --yes").await?;
        let (mut client, dir) = (cluster.connect().await?, cluster.dir().display().to_string());

        for (id, clause) in
            [(2, "CONVERT TO CHARACTER SET utf8mb4"), (3, "DROP n, ADD n INT DEFAULT 9")]
        {
            sql::run(&mut client, &[format!("ALTER TABLE shop.t {clause} ASYNC")]).await?;
            let job = cluster.catalog().await?.last_ids.job.to_string();
            for words in [&["job", "wait", &job][..], &["rebalance", "rollback", &job, "--yes"]] {
                let output = run_shardline([words, &["--dir", &dir]].concat()).await?;
                ensure!(output.status.success(), "{output:?}");
            }
            sql::run(&mut client, &[format!("INSERT INTO shop.t (id) VALUES ({id})")]).await?;
            let query = format!(
                "SELECT CONCAT(HEX(a.v), ':', a.n) FROM shop.t a, shop.t b WHERE a.id = 1 AND b.id = {id}"
            );
            let found = wait::until("the old server follows", HANG, async || {
                sql::value(&mut source.server.connect().await?, &query).await
            });
            assert_eq!(found.await?, "5C815F:1", "{clause}");
        }
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn mariadb_the_old_server_gets_nothing_of_an_alter_that_is_undone() -> Result<()> {
        let (source, (cluster, import)) = tokio::try_join!(Source::start("shop"), cluster(2))?;
        let gate = [
            "CREATE DATABASE shop",
            "CREATE TABLE shop.gate (id INT KEY)",
            "INSERT INTO shop.gate VALUES (1)",
        ];
        source.run(&gate).await?;
        import.ends_with(0, &format!("start {} --yes", source.arguments("shop"))).await?;
        import.ends_with(0, "cutover 1 --old-server unchanged --yes").await?;
        let (mut client, mut old) = (cluster.connect().await?, source.server.connect().await?);
        sql::run(&mut old, &["BEGIN", "SELECT * FROM shop.gate FOR UPDATE"]).await?;
        let create = "CREATE TABLE shop.t (id INT KEY, n INT) SHARD BY HASH (id)";
        sql::run(&mut client, &["UPDATE shop.gate SET id = 2", create]).await?;
        let mut holder = cluster.connect_shard("s2").await?;
        sql::run(&mut holder, &["BACKUP LOCK shop.t"]).await?;

        let key = "SHOW INDEX FROM shop.t WHERE key_name = 'undone'";
        let interrupt = async {
            wait::until("one shard has the key", HANG, async || {
                sql::value(&mut cluster.connect_shard("s1").await?, key).await
            })
            .await?;
            sql::run(&mut old, &["COMMIT"]).await?;
            wait::until("the import reaches the table", HANG, async || {
                let status = import.ends_with(0, "status 1").await?;
                ensure!(status.contains("a schema change is running"), "{status}");
                Ok(())
            })
            .await?;
            wait::until("the ALTER fails on the other shard, and is undone", HANG, async || {
                let mut second = cluster.connect_shard("s2").await?;
                let waiting =
                    "SELECT id FROM information_schema.processlist WHERE state LIKE '%metadata lock'";
                for id in sql::rows(&mut second, waiting).await?.concat() {
                    sql::run(&mut second, &[format!("KILL QUERY {id}")]).await?;
                }
                ensure!(sql::rows(&mut cluster.connect_shard("s1").await?, key).await?.is_empty());
                Ok(())
            })
            .await?;
            sql::run(&mut holder, &["BACKUP UNLOCK"]).await
        };
        let (error, ()) = tokio::try_join!(
            sql::error_of(&mut client, "ALTER TABLE shop.t ADD UNIQUE undone (id, n)"),
            interrupt
        )?;
        assert_eq!(error, 1317);

        sql::run(&mut client, &["INSERT INTO shop.t VALUES (1, 1)"]).await?;
        wait::until("the old server follows", HANG, async || {
            sql::value(&mut source.server.connect().await?, "SELECT n FROM shop.t").await
        })
        .await?;
        assert!(sql::rows(&mut old, key).await?.is_empty());

        sql::run(&mut old, &["ALTER TABLE shop.t ADD UNIQUE undone (n)"]).await?;
        import.output("verify 1 --repair").await?;
        assert!(sql::rows(&mut old, key).await?.is_empty(), "verification finds such a key too");
        Ok(())
    }
}
