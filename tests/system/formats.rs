//! A backup, an archive and the `_shardline` tables that the released builds wrote, on real servers.

mod features;

use crate::{mover::bench::endpoint, operations::ends_with};
use anyhow::{Context, Result, ensure};
use mysql_async::prelude::Queryable;
use shardline_formats::fixture;
use shardline_model::{key::KeyType, placement::Units};
use shardline_rebalancer::{FlowSettings, MoveSpec, Mover, TableSpec};
use shardline_tests::{Cluster, ClusterConfig, Server, UpCluster, folder::Folder, released, sql};
use std::{fs, process::Command};

fn text(release: released::Release, name: &str) -> Result<String> {
    Ok(String::from_utf8(fixture::bytes(&format!("{}/{name}", release.commit)))?)
}

/// Copies the released backups, so that nothing is written into the checkout. Returns the
/// directory's guard, its path, and the name of the logical backup.
fn released_backups(release: released::Release) -> Result<(Folder, String, String)> {
    let folder = Folder::new()?;
    let path = folder.path().join("backups");
    ensure!(
        Command::new("cp")
            .arg("-r")
            .arg(fixture::path(release.commit).join("backups"))
            .arg(&path)
            .status()?
            .success()
    );
    let names = fs::read_dir(&path)?.map(|entry| Ok(entry?.file_name().display().to_string()));
    let names: Vec<String> = names.collect::<Result<_>>()?;
    let id = names.into_iter().find(|name| name != "archive").context("a backup")?;
    Ok((folder, path.display().to_string(), id))
}

async fn check_bank(release: released::Release, cluster: &UpCluster) -> Result<()> {
    let mut client = cluster.connect().await?;
    let found = released::checksums(&mut client).await?;
    ensure!(found == text(release, "checksums.tsv")?, "{found}");
    let duplicate = "INSERT INTO bank.account VALUES (99, 'XX00000017', NULL, 0)";
    ensure!(sql::error_of(&mut client, duplicate).await? == 1062, "the global index is lost");
    sql::run(&mut client, &["INSERT INTO bank.entry (account_id) VALUES (1)"]).await?;
    ensure!(client.last_insert_id() > Some(40), "AUTO_INCREMENT values are used again");
    Ok(())
}

shardline_tests::test_each_release!(
    the_released_backup_restores_with_equal_checksums_and_a_newer_one_is_refused
);

async fn the_released_backup_restores_with_equal_checksums_and_a_newer_one_is_refused(
    release: released::Release,
) -> Result<()> {
    let (_folder, path, id) = released_backups(release)?;
    let cluster = UpCluster::start(&["--shards", "2"], None).await?;
    let restore = ["restore", "start", &id, "--from", &path];

    let manifest = format!("{path}/{id}/manifest.json");
    let released = fs::read(&manifest)?;
    fs::write(&manifest, r#"{"format": 99}"#)?;
    let refused = ends_with(&cluster, 5, &restore).await?;
    ensure!(refused.contains("version 99") && refused.contains("version 4"), "{refused}");
    ensure!(!refused.contains("damaged") && !refused.contains("corrupt"), "{refused}");

    fs::write(&manifest, released)?;
    ends_with(&cluster, 0, &[&restore[..], &["--configuration"]].concat()).await?;
    let catalog = cluster.catalog().await?;
    ensure!(catalog.users.contains_key("report") && catalog.access.users.contains_key("auditor"));
    check_bank(release, &cluster).await
}

shardline_tests::test_each_release!(the_released_archive_recovers_with_equal_checksums);

async fn the_released_archive_recovers_with_equal_checksums(
    release: released::Release,
) -> Result<()> {
    let (_folder, path, _) = released_backups(release)?;
    let (archive, time) = (format!("{path}/archive"), text(release, "archive-time.txt")?);
    check_bank(
        release,
        &UpCluster::start(&["--archive", &archive, "--at", time.trim()], None).await?,
    )
    .await
}

shardline_tests::test_each_release!(the_released_shardline_tables_are_read_and_used);

async fn the_released_shardline_tables_are_read_and_used(release: released::Release) -> Result<()> {
    let mut servers = Vec::new();
    for (id, dump) in [(1, "_shardline-s1.sql"), (3, "_shardline-s3.sql")] {
        let server = Server::start_with(ClusterConfig::default().tuning, id).await?;
        server.connect().await?.query_drop(text(release, dump)?).await?;
        servers.push(server);
    }

    // The open rebalance moved these slots from s1 to s3, and cut over at this epoch.
    let (id, epoch) = if release == released::V0_1 { ("m12", 109) } else { ("m10", 99) };
    let spec = MoveSpec {
        id: id.into(),
        owner: "i2".into(),
        tables: vec![TableSpec {
            proxies_enforce_keys: false,
            database: "bank".into(),
            table: "account".into(),
            key_columns: vec!["id".into()],
            key_types: vec![KeyType::Integer { min: i64::MIN.into(), max: i64::MAX.into() }],
            units: Units::Slots(Vec::from_iter(Some(5_462..8_192))).into(),
        }],
        source: endpoint(&servers[0]),
        target: endpoint(&servers[1]),
    };
    let switches = Mover::new(spec, FlowSettings::default())?.read_cutover_records().await?;
    ensure!((switches.forward, switches.reverse) == (Some(epoch), None), "{switches:?}");

    let config = ClusterConfig { meta: 1, proxies: 1, ..ClusterConfig::default() };
    let cluster = Cluster::start_over(servers, config).await?;
    let mut client = cluster.connect(0).await?;
    let distributed = [
        "CREATE DATABASE d",
        "CREATE TABLE d.t (id INT PRIMARY KEY) SHARD BY HASH (id)",
        "INSERT INTO d.t SELECT seq FROM d.seq_1_to_20",
    ];
    sql::run(&mut client, &distributed).await?;
    ensure!(sql::value(&mut client, "SELECT COUNT(*) FROM d.t").await? == "20");
    Ok(())
}
