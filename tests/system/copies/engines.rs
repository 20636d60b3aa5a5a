//! Tables of every storage engine that the servers have, in backups and in the archive.

mod slow {
    use crate::{durability::restarted_history::wait_until_archived, operations::json};
    use anyhow::{Context, Result, ensure};
    use mysql_async::Conn;
    use shardline_tests::{UpCluster, sql};

    const ENGINES: [&str; 5] = ["MEMORY", "ARCHIVE", "MyISAM", "CSV", "Aria"];

    /// Creates a filled and an empty table of each engine, and returns their names.
    async fn create_tables(client: &mut Conn) -> Result<Vec<String>> {
        sql::run(client, &["CREATE DATABASE d", "USE d"]).await?;
        let known = sql::rows(
            client,
            "SELECT engine FROM information_schema.engines WHERE support <> 'NO'",
        )
        .await?
        .concat();
        let mut names = Vec::new();
        for engine in ENGINES.into_iter().filter(|it| known.iter().any(|name| name == it)) {
            let id =
                if engine == "CSV" { "NOT NULL DEFAULT 0" } else { "AUTO_INCREMENT PRIMARY KEY" };
            for (suffix, counter) in [("", 1), ("_empty", 100)] {
                let name = format!("t_{}{suffix}", engine.to_lowercase());
                let columns = format!("id INT {id}, s VARCHAR(9) NOT NULL");
                sql::run(
                    client,
                    &[format!(
                        "CREATE TABLE {name} ({columns}) ENGINE={engine} AUTO_INCREMENT={counter}"
                    )],
                )
                .await?;
                names.push(name);
            }
            let insert =
                format!("INSERT INTO t_{} VALUES (5, 'a'), (9, '')", engine.to_lowercase());
            sql::run(client, &[insert]).await?;
        }
        ensure!(names.len() >= 8, "{names:?}");
        Ok(names)
    }

    /// Adds a row with a generated id to each table, and returns all rows.
    async fn extend_and_read(cluster: &UpCluster, names: &[String]) -> Result<Vec<Vec<String>>> {
        let (mut client, mut rows) = (cluster.connect().await?, Vec::new());
        for name in names {
            sql::run(&mut client, &[format!("INSERT INTO d.{name} (s) VALUES ('new')")]).await?;
            let query = format!("SELECT '{name}', id, s FROM d.{name} ORDER BY id");
            rows.extend(sql::rows(&mut client, &query).await?);
        }
        Ok(rows)
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_restore_loads_tables_of_every_engine() -> Result<()> {
        let cluster = UpCluster::start(&["--shards", "1", "--compute", "0"], None).await?;
        let mut client = cluster.connect().await?;
        let names = create_tables(&mut client).await?;
        let backup = json(&cluster, &["backup", "create"]).await?;
        let wanted = extend_and_read(&cluster, &names).await?;

        sql::run(&mut client, &["DROP DATABASE d"]).await?;
        json(&cluster, &["restore", "start", backup["id"].as_str().context("no id")?, "--yes"])
            .await?;
        let found = extend_and_read(&cluster, &names).await?;
        ensure!(found == wanted, "{found:?} instead of {wanted:?}");
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_recovery_loads_tables_of_every_engine() -> Result<()> {
        let cluster = UpCluster::start(&["--shards", "1", "--compute", "0"], None).await?;
        let names = create_tables(&mut cluster.connect().await?).await?;
        json(&cluster, &["backup", "archive", "set"]).await?;
        let archive = cluster.dir().join("backups/archive");
        wait_until_archived(&archive).await?;

        let recovered =
            UpCluster::start(&["--archive", &archive.display().to_string()], None).await?;
        let found = extend_and_read(&recovered, &names).await?;
        let wanted = extend_and_read(&cluster, &names).await?;
        ensure!(found == wanted, "{found:?} instead of {wanted:?}");
        Ok(())
    }

    /// Without that statement, a replica or a recovery from an earlier dump keeps the old rows.
    #[tokio::test(flavor = "multi_thread")]
    async fn a_dump_lets_the_server_log_that_a_restart_emptied_a_memory_table() -> Result<()> {
        let mut cluster = UpCluster::start(&["--shards", "1", "--compute", "0"], None).await?;
        create_tables(&mut cluster.connect().await?).await?;
        cluster.stop().await?;
        cluster.restart(&[]).await?;

        json(&cluster, &["backup", "archive", "set"]).await?;
        wait_until_archived(&cluster.dir().join("backups/archive")).await?;
        let mut server = cluster.connect_shard("s1").await?;
        let files = sql::rows(&mut server, "SHOW BINARY LOGS").await?;
        let mut events = Vec::new();
        for file in files {
            let query = format!("SHOW BINLOG EVENTS IN '{}'", file[0]);
            events.extend(sql::rows(&mut server, &query).await?.concat());
        }
        let is_emptied = |it: &String| it.contains("TRUNCATE TABLE `d`.`t_memory`");
        ensure!(events.iter().any(is_emptied), "the binary log lacks the TRUNCATE");
        Ok(())
    }
}
