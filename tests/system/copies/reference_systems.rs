//! MySQL's user-defined spatial reference systems decide how a geometry reads, so copies need them.

mod slow {
    use crate::operations::{ends_with, json};
    use anyhow::{Context, Result, ensure};
    use shardline_tests::{
        UpCluster,
        import::{ImportCommand, Source},
        server::mysql_programs,
        sql,
    };

    const CREATE: &str = r#"CREATE SPATIAL REFERENCE SYSTEM 910000 NAME 'bank''s é' DEFINITION
        'GEOGCS["b",DATUM["d",SPHEROID["s",6378137,298.257223563]],PRIMEM["Greenwich",0],UNIT["degree",0.017453292519943278],AXIS["Lat",NORTH],AXIS["Lon",EAST]]'"#;
    const TABLE: [&str; 3] = [
        "CREATE DATABASE d",
        "CREATE TABLE d.g (id INT PRIMARY KEY, p GEOMETRY)",
        "INSERT INTO d.g VALUES (1, ST_GeomFromText('POINT(10 20)', 910000))",
    ];

    #[tokio::test(flavor = "multi_thread")]
    async fn mysql_copies_keep_a_reference_system_or_name_it() -> Result<()> {
        let mysqld = mysql_programs()?.server.display().to_string();
        let arguments = ["--shards", "1", "--compute", "0", "--mariadbd", &mysqld];
        let source = Source::start_of(mysql_programs()?, "d", 500, Vec::new());
        let (source, cluster) = tokio::try_join!(source, UpCluster::start(&arguments, None))?;
        source.run(&[&[CREATE][..], &TABLE].concat()).await?;
        let (import, from) = (ImportCommand::of(&cluster), source.arguments("d"));
        let (code, report, _) = import.output(&format!("check {from}")).await?;
        ensure!(code != Some(0) && report.contains("reference systems='910000:"), "{report}");

        // It replaces a built-in system, and the second one has other axes under the same id.
        let built_in = CREATE
            .replace("CREATE", "CREATE OR REPLACE")
            .replace("910000 NAME 'bank", "4205 NAME 'own");
        let swapped = CREATE.replace(
            r#"AXIS["Lat",NORTH],AXIS["Lon",EAST]"#,
            r#"AXIS["Lon",EAST],AXIS["Lat",NORTH]"#,
        );
        let mut shard = cluster.connect_shard("s1").await?;
        sql::run(&mut shard, &[built_in, swapped]).await?;
        ensure!(import.output(&format!("check {from}")).await?.0 != Some(0));
        sql::run(&mut shard, &[CREATE.replace("CREATE", "CREATE OR REPLACE")]).await?;

        import.ends_with(0, &format!("start {from} --yes")).await?;
        source.run(&[CREATE.replace("910000 NAME 'bank", "910001 NAME 'later")]).await?;
        let refusal = import.ends_with(1, "cutover 1 --old-server unchanged --yes").await?;
        ensure!(refusal.contains("910001:"), "{refusal}");
        import.ends_with(0, "cancel 1 --yes").await?;
        let mut client = cluster.connect().await?;
        sql::run(&mut client, &[&["DROP DATABASE IF EXISTS d"][..], &TABLE].concat()).await?;
        ends_with(&cluster, 0, &["shard", "add", "s2", "--local"]).await?;
        sql::run(&mut client, &["ALTER TABLE d.g SINGLE ON s2"]).await?;
        assert_eq!(sql::value(&mut client, "SELECT ST_AsText(p) FROM d.g").await?, "POINT(10 20)");
        let all = "SELECT * FROM information_schema.st_spatial_reference_systems WHERE srs_id IN (4205, 910000) ORDER BY srs_id";
        let original = sql::rows(&mut cluster.connect_shard("s1").await?, all).await?;
        assert_eq!(sql::rows(&mut cluster.connect_shard("s2").await?, all).await?, original);

        // Only the second primary lacks it.
        let later = CREATE.replace("910000 NAME 'bank", "910001 NAME 'later");
        sql::run(&mut shard, &[later]).await?;
        let (code, report, _) = import.output(&format!("check {from}")).await?;
        ensure!(code != Some(0) && report.contains("910001:"), "{report}");
        let inspected = json(&cluster, &["inspect", "run"]).await?.to_string();
        ensure!(inspected.contains("AND srs_id = 910001"), "{inspected}");

        let place = cluster.dir().join("kept").display().to_string();
        let backup = json(&cluster, &["backup", "create", "--to", &place]).await?;
        let (id, other) =
            (backup["id"].as_str().context("no id")?, UpCluster::start(&arguments, None).await?);
        let restored =
            ends_with(&other, 0, &["restore", "start", id, "--from", &place, "--yes"]).await?;
        ensure!(restored.contains("reference systems '4205:"), "{restored}");
        Ok(())
    }
}
