//! A copy onto other servers keeps, refuses or names the server settings on which results depend.

mod slow {
    use crate::{
        import::cluster,
        operations::{ends_with, json},
    };
    use anyhow::{Context, Result, ensure};
    use mysql_async::Conn;
    use shardline_local::settings::ServerTuning;
    use shardline_tests::{Server, UpCluster, import::Source, sql};

    const ONE_SHARD: [&str; 4] = ["--shards", "1", "--compute", "0"];
    const LOAD_ZONE: [&str; 3] = [
        "INSERT INTO mysql.time_zone VALUES (1, 'N')",
        "INSERT INTO mysql.time_zone_name VALUES ('Test/East', 1)",
        "INSERT INTO mysql.time_zone_transition_type VALUES (1, 0, 7200, 0, 'E')",
    ];
    const GLOBALS: &str = "SET GLOBAL div_precision_increment = 2, GLOBAL lc_time_names = 'de_DE'";
    const SCHEMA: [&str; 5] = [
        "CREATE DATABASE d",
        "CREATE TABLE d.t (id INT PRIMARY KEY, at DATETIME DEFAULT '2021-01-03') SHARD BY HASH (id)",
        "INSERT INTO d.t (id) VALUES (1), (2), (3), (4), (5), (6), (7), (8)",
        "CREATE VIEW d.v AS SELECT id, CONVERT_TZ(at, '+00:00', 'Test/East') a, MONTHNAME(at) b FROM d.t",
        "CREATE DATABASE e",
    ];

    async fn cluster_with_own_settings() -> Result<UpCluster> {
        let cluster = UpCluster::start(&ONE_SHARD, None).await?;
        let settings = [&LOAD_ZONE[..], &[GLOBALS]].concat();
        sql::run(&mut cluster.connect_shard("s1").await?, &settings).await?;
        sql::run(&mut cluster.connect().await?, &SCHEMA).await?;
        Ok(cluster)
    }

    async fn start_server(cluster: &UpCluster, options: &[&str]) -> Result<(Server, Conn)> {
        let options = options.iter().map(|it| (*it).to_owned()).collect();
        let server =
            Server::start_with(ServerTuning { options, ..ServerTuning::default() }, 9).await?;
        let password = std::fs::read_to_string(cluster.dir().join("backend.password"))?;
        let account = format!("ALTER USER CURRENT_USER() IDENTIFIED BY '{}'", password.trim());
        let mut connection = server.connect().await?;
        sql::run(&mut connection, &[account]).await?;
        Ok((server, connection))
    }

    async fn check_new_shard(cluster: &UpCluster, mut server: Conn) -> Result<()> {
        let rows = sql::rows(
            &mut server,
            "SELECT CONVERT_TZ('2021-01-03', '+00:00', 'Test/East'), MONTHNAME('2021-01-03'), 1 / 3",
        );
        assert_eq!(rows.await?, [["2021-01-03 02:00:00", "Januar", "0.33"]]);
        let inspect = ["inspect", "run", "--only", "results_differ", "--fail-on", "low"];
        ends_with(cluster, 0, &inspect).await?;

        let unload = ["DELETE FROM mysql.time_zone_name"];
        sql::run(&mut server, &unload).await?;
        let report = ends_with(cluster, 2, &inspect).await?;
        ensure!(report.contains("mysql.time_zone_name is empty"), "{report}");
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_local_shard_gets_the_time_zones_and_variables() -> Result<()> {
        let cluster = cluster_with_own_settings().await?;
        let more = "SET GLOBAL collation_server = 'utf8mb4_bin', GLOBAL innodb_ft_enable_stopword = 0 \
                    /*M! , GLOBAL old_mode = '' */ \
                    /*!80000 , GLOBAL default_collation_for_utf8mb4 = 'utf8mb4_general_ci' */";
        sql::run(&mut cluster.connect_shard("s1").await?, &[more]).await?;
        ends_with(&cluster, 0, &["shard", "add", "s2", "--local"]).await?;
        check_new_shard(&cluster, cluster.connect_shard("s2").await?).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_promoted_replica_computes_as_its_former_primary() -> Result<()> {
        let cluster = cluster_with_own_settings().await?;
        let more = "SET GLOBAL time_zone = 'Test/East', GLOBAL innodb_lock_wait_timeout = 77";
        sql::run(&mut cluster.connect_shard("s1").await?, &[more]).await?;
        let (other, _) = start_server(&cluster, &["--default-time-zone=+02:00"]).await?;
        let address = format!("127.0.0.1:{}", other.port());
        let refusal =
            ends_with(&cluster, 5, &["shard", "add-replica", "s1", "--server", &address]).await?;
        ensure!(refusal.contains("lc_time_names='en_US' instead of 'de_DE'"), "{refusal}");

        ends_with(&cluster, 0, &["shard", "add-replica", "s1", "--local"]).await?;
        ends_with(&cluster, 0, &["shard", "switchover", "s1", "--yes"]).await?;
        let query = "SELECT MONTHNAME(at), id / 3, FROM_UNIXTIME(1), @@innodb_lock_wait_timeout FROM d.t WHERE id = 1";
        let rows = sql::rows(&mut cluster.connect().await?, query).await?;
        assert_eq!(rows, [["Januar", "0.33", "1970-01-01 02:00:01", "77"]]);
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_server_without_the_stopword_table_is_not_added() -> Result<()> {
        let cluster = UpCluster::start(&ONE_SHARD, None).await?;
        let setup = [
            "CREATE TABLE mysql.words (value VARCHAR(30)) ENGINE=InnoDB",
            "SET GLOBAL innodb_ft_server_stopword_table = 'mysql/words'",
        ];
        sql::run(&mut cluster.connect_shard("s1").await?, &setup).await?;

        for [verb, shard] in [["add-replica", "s1"], ["add", "s2"]] {
            let refusal = ends_with(&cluster, 5, &["shard", verb, shard, "--local"]).await?;
            ensure!(refusal.contains("instead of 'mysql/words'"), "{refusal}");
        }
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn another_server_needs_the_variables_and_gets_the_time_zones() -> Result<()> {
        let cluster = cluster_with_own_settings().await?;
        let (other, _) = start_server(&cluster, &["--innodb-ft-min-token-size=4"]).await?;
        let address = format!("127.0.0.1:{}", other.port());
        let refusal =
            ends_with(&cluster, 5, &["shard", "add", "s2", "--primary", &address]).await?;
        for setting in ["innodb_ft_min_token_size='4' instead of '3'", "lc_time_names='en_US'"] {
            ensure!(refusal.contains(setting), "{refusal}");
        }
        drop(other);

        let options = ["--div-precision-increment=2", "--lc-time-names=de_DE"];
        let (equal, connection) = start_server(&cluster, &options).await?;
        let address = format!("127.0.0.1:{}", equal.port());
        ends_with(&cluster, 0, &["shard", "add", "s2", "--primary", &address]).await?;
        check_new_shard(&cluster, connection).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_restore_names_the_settings_that_its_servers_lack() -> Result<()> {
        let source = cluster_with_own_settings().await?;
        let event = [
            "SET time_zone = 'Test/East'",
            "CREATE EVENT e.e ON SCHEDULE EVERY 1 DAY DISABLE DO DO 1",
        ];
        sql::run(&mut source.connect().await?, &event).await?;
        let place = source.dir().join("kept").display().to_string();
        let all = json(&source, &["backup", "create"]).await?;
        ends_with(
            &source,
            0,
            &["backup", "verify", all["id"].as_str().context("no id")?, "--restore"],
        )
        .await?;
        let backup =
            json(&source, &["backup", "create", "--database", "d", "--to", &place]).await?;

        let target = UpCluster::start(&ONE_SHARD, None).await?;
        let id = backup["id"].as_str().context("no id")?;
        let restored = json(&target, &["restore", "start", id, "--from", &place, "--yes"]).await?;
        let notes = restored["notes"].to_string();
        for setting in ["named time zones 'loaded'", "lc_time_names 'de_DE'", "increment '2'"] {
            ensure!(notes.contains(setting), "{notes}");
        }
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn an_import_names_the_settings_that_the_shards_lack() -> Result<()> {
        let (source, (_cluster, import)) = tokio::try_join!(Source::start("shop"), cluster(1))?;
        let schema = [
            "CREATE DATABASE shop",
            "CREATE TABLE shop.t (id INT PRIMARY KEY)",
            "SET GLOBAL max_sp_recursion_depth = 10",
        ];
        source.run(&[&schema[..], &LOAD_ZONE].concat()).await?;

        let checked = import.ends_with(0, &format!("check {}", source.arguments("shop"))).await?;
        for setting in ["has named time zones", "max_sp_recursion_depth='10'"] {
            ensure!(checked.contains(setting), "{checked}");
        }
        Ok(())
    }
}
