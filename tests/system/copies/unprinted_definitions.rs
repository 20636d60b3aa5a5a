//! Copies of definitions that `SHOW CREATE` fails for, or prints incompletely.

mod slow {
    use crate::{
        import::cluster,
        operations::{ends_with, json},
    };
    use anyhow::{Context, Result, ensure};
    use shardline_tests::{UpCluster, import::Source, server, sql};

    const TWO_SHARDS: [&str; 4] = ["--shards", "2", "--compute", "0"];

    async fn backup(cluster: &UpCluster) -> Result<String> {
        let backup = json(cluster, &["backup", "create"]).await?;
        Ok(backup["id"].as_str().context("no id")?.to_owned())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn an_unprintable_view_stops_no_backup_dump_or_data_check() -> Result<()> {
        let cluster = UpCluster::start(&TWO_SHARDS, None).await?;
        let mut client = cluster.connect().await?;
        let function = "CREATE FUNCTION d.`max`(x INT) RETURNS INT DETERMINISTIC RETURN 77";
        let setup = [
            "CREATE DATABASE d",
            "CREATE TABLE d.t (id INT PRIMARY KEY, n INT, KEY k (n)) SHARD BY HASH (id)",
            "INSERT INTO d.t VALUES (5, 5)",
            function,
            "CREATE VIEW d.called AS SELECT d.`max`(id) m, HEX(_latin1 x'e9') a, HEX('é\\\\') b FROM d.t",
            "CREATE VIEW d.hinted AS SELECT id FROM d.t FORCE INDEX (k)",
            "DROP FUNCTION d.`max`",
            "ALTER TABLE d.t DROP INDEX k",
        ];
        sql::run(&mut client, &setup).await?;

        let id = backup(&cluster).await?;
        ends_with(&cluster, 0, &["inspect", "data", "check"]).await?;
        ends_with(&cluster, 0, &["shard", "add-replica", "s1", "--local"]).await?;
        let refusal = ends_with(&cluster, 1, &["shard", "add", "s3", "--local"]).await?;
        ensure!(
            refusal.contains("d.hinted") && refusal.contains("drop or replace it"),
            "{refusal}"
        );

        sql::run(&mut client, &["DROP DATABASE d"]).await?;
        let restored = json(&cluster, &["restore", "start", &id]).await?;
        ensure!(
            restored["notes"].to_string().contains("cannot restore VIEW d.hinted"),
            "{restored}"
        );
        sql::run(&mut client, &[function]).await?;
        assert_eq!(
            sql::rows(&mut client, "SELECT * FROM d.called").await?,
            [["77", "E9", "C3A95C"]]
        );
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn an_overwrite_repairs_a_merge_table_whose_member_is_gone() -> Result<()> {
        let cluster = UpCluster::start(&TWO_SHARDS, None).await?;
        let mut client = cluster.connect().await?;
        let setup = [
            "CREATE DATABASE d",
            "CREATE TABLE d.m (id INT PRIMARY KEY) ENGINE=MyISAM",
            "CREATE TABLE d.u (id INT PRIMARY KEY) ENGINE=MERGE UNION=(d.m) INSERT_METHOD=LAST",
            "INSERT INTO d.u VALUES (1)",
        ];
        sql::run(&mut client, &setup).await?;
        let id = backup(&cluster).await?;

        for damage in ["DELETE FROM d.m", "DROP TABLE d.m", "ALTER TABLE d.m ADD n INT"] {
            sql::run(&mut client, &[damage]).await?;
            json(&cluster, &["restore", "start", &id, "--overwrite", "--yes"]).await?;
            assert_eq!(sql::rows(&mut client, "SELECT * FROM d.u").await?, [["1"]], "{damage}");
        }

        let refusal =
            ends_with(&cluster, 5, &["restore", "start", &id, "--table", "d.u", "--as", "old"])
                .await?;
        ensure!(refusal.contains("d.u has no rows of its own"), "{refusal}");
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_merge_table_must_be_on_the_shard_of_its_members() -> Result<()> {
        let cluster = UpCluster::start(&TWO_SHARDS, None).await?;
        let mut client = cluster.connect().await?;
        let setup = [
            "CREATE DATABASE d",
            "USE d",
            "CREATE TABLE near (id INT) ENGINE=MyISAM SINGLE ON s1",
            "CREATE TABLE far (id INT) ENGINE=MyISAM SINGLE ON s2",
            "CREATE TABLE u (id INT) ENGINE=MERGE UNION=(d.near) SINGLE ON s1",
        ];
        sql::run(&mut client, &setup).await?;

        for statement in [
            "CREATE TABLE v (id INT) ENGINE=MERGE UNION=(near, far) SINGLE ON s1",
            "ALTER TABLE u UNION=(d.far, d.near)",
        ] {
            assert_eq!(sql::error_of(&mut client, statement).await?, 1235, "{statement}");
        }
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn an_import_refuses_a_merge_table_also_if_it_is_created_later() -> Result<()> {
        let (source, (_cluster, import)) = tokio::try_join!(Source::start("shop"), cluster(1))?;
        let merge = "CREATE TABLE shop.u (id INT PRIMARY KEY) ENGINE=MERGE UNION=(shop.m)";
        let schema = [
            "CREATE DATABASE shop",
            "CREATE TABLE shop.m (id INT PRIMARY KEY) ENGINE=MyISAM",
            merge,
        ];
        source.run(&schema).await?;
        let arguments = source.arguments("shop");
        let checked = import.ends_with(5, &format!("check {arguments}")).await?;
        ensure!(checked.contains("its rows belong to other tables"), "{checked}");

        let cutover = "cutover 1 --old-server unchanged --yes";
        source.run(&["DROP TABLE shop.u"]).await?;
        import.ends_with(0, &format!("start {arguments} --follow-only --yes")).await?;
        source.run(&[merge]).await?;
        let refusal = import.ends_with(1, cutover).await?;
        ensure!(refusal.contains("its rows belong to other tables"), "{refusal}");
        source.run(&["DROP TABLE shop.u"]).await?;
        import.ends_with(0, cutover).await.map(drop)
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn restored_views_keep_their_separators() -> Result<()> {
        let cluster = UpCluster::start(&TWO_SHARDS, None).await?;
        let mut client = cluster.connect().await?;
        let setup = [
            "CREATE DATABASE d CHARSET utf8mb4",
            "CREATE TABLE d.t (id INT PRIMARY KEY, a CHAR(1)) SHARD BY HASH (id)",
            "INSERT INTO d.t VALUES (1, 'a'), (2, 'b')",
            r"CREATE VIEW d.v AS SELECT GROUP_CONCAT(a ORDER BY id SEPARATOR '·\\') g FROM d.t",
            "CREATE VIEW d.b AS SELECT GROUP_CONCAT(BINARY a ORDER BY id SEPARATOR 'é') g FROM d.t",
            "CREATE VIEW d.x AS SELECT GROUP_CONCAT(BINARY a ORDER BY id SEPARATOR x'FF') g FROM d.t",
        ];
        sql::run(&mut client, &setup).await?;
        // MySQL itself stores the byte in a view as a character.
        let joined = if server::is_mysql() { "61C3BF62" } else { "61FF62" };
        assert_eq!(sql::value(&mut client, "SELECT HEX(g) FROM d.x").await?, joined);

        json(&cluster, &["restore", "start", &backup(&cluster).await?, "--overwrite", "--yes"])
            .await?;
        assert_eq!(sql::value(&mut client, "SELECT * FROM d.v").await?, r"a·\b");
        assert_eq!(sql::value(&mut client, "SELECT HEX(g) FROM d.b").await?, "61C3A962");
        assert_eq!(sql::value(&mut client, "SELECT HEX(g) FROM d.x").await?, joined);
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn mariadb_keeps_reference_systems_and_an_empty_database_comment() -> Result<()> {
        let cluster = UpCluster::start(&TWO_SHARDS, None).await?;
        let mut client = cluster.connect().await?;
        let setup = [
            "CREATE DATABASE d",
            "CREATE TABLE d.t (id INT PRIMARY KEY, p POINT REF_SYSTEM_ID=4326 NOT NULL, \
             q GEOMETRYCOLLECTION REF_SYSTEM_ID=7, r POLYGON) SHARD BY HASH (id)",
        ];
        sql::run(&mut client, &setup).await?;
        let id = backup(&cluster).await?;
        sql::run(&mut client, &["ALTER DATABASE d COMMENT 'later'"]).await?;

        json(&cluster, &["restore", "start", &id, "--overwrite", "--yes"]).await?;
        ends_with(&cluster, 0, &["shard", "add", "s3", "--local"]).await?;
        for shard in ["s1", "s3"] {
            let server = &mut cluster.connect_shard(shard).await?;
            let systems = "SELECT srid FROM information_schema.geometry_columns \
                           WHERE f_table_schema = 'd' ORDER BY g_geometry_column";
            assert_eq!(sql::rows(server, systems).await?.concat(), ["4326", "7", "0"]);
            let comment =
                "SELECT schema_comment FROM information_schema.schemata WHERE schema_name = 'd'";
            assert_eq!(sql::value(server, comment).await?, "");
        }
        Ok(())
    }
}
