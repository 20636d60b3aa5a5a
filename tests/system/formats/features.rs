//! What release 0.10.0 stored for an open import, shadow ALTER and move, the cluster binlog, the
//! recycle bin, rules and the SQL audit.

use super::{check_bank, released_backups};
use crate::operations::{ends_with, json};
use anyhow::{Context, Error, Result, ensure};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::Value;
use shardline_base::Shutdown;
use shardline_formats::fixture;
use shardline_import::job::{Control, Job};
use shardline_meta::recovery::NodeDirectory;
use shardline_meta_client::{ClientConfig, MetaClient};
use shardline_model::{
    binlog::BinlogSettings, catalog::Catalog, change::Change, event::Event, import::ImportRoute,
};
use shardline_policy::{SqlAuditPolicy, StatementRule};
use shardline_tests::{
    UpCluster, folder::Folder, released::V0_10, sql, timing::HANG, up::run_shardline, wait,
};
use std::fs;

/// The release's last archived catalog.
fn archived_catalog() -> Value {
    fixture::json_lines("91425739/backups/archive/catalog-166.json").remove(0)
}

fn check_records<T: Serialize + DeserializeOwned>(catalog: &Catalog, kind: &str) -> Result<()> {
    for record in catalog.records[kind].values() {
        let read: T = serde_json::from_str(&record.text)?;
        fixture::assert_contains(&read, &serde_json::from_str(&record.text)?);
    }
    Ok(())
}

#[tokio::test]
async fn the_log_snapshot_records_and_audit_files_read_whole() -> Result<()> {
    let (folder, archived) = (Folder::new()?, archived_catalog());
    fixture::assert_contains(&serde_json::from_value::<Catalog>(archived.clone())?, &archived);
    // The snapshot is newer than the whole log.
    for (file, epochs) in [("log.redb", 166..200), ("snapshot", 4_000..6_000)] {
        fs::write(folder.path().join(file), fixture::bytes(&format!("91425739/up/{file}.gz")))?;
        let node = NodeDirectory::open(folder.path().to_owned()).await?;
        let catalog = node.survivor.map_err(Error::msg)?.latest.catalog;
        ensure!(epochs.contains(&catalog.epoch.0), "{file}: {}", catalog.epoch);
        let read = serde_json::to_value(&catalog)?;
        for part in "version shards databases groups rules users moves global_indexes schema_changes recycle_bin".split(' ') {
            fixture::assert_contains(&read[part], &archived[part]);
        }
        check_records::<Job>(&catalog, "import")?;
        check_records::<Control>(&catalog, "import-control")?;
        check_records::<ImportRoute>(&catalog, "import-route")?;
        check_records::<BinlogSettings>(&catalog, "binlog")?;
        check_records::<Event>(&catalog, "events")?;
        check_records::<SqlAuditPolicy>(&catalog, "policy")?;
        check_records::<StatementRule>(&catalog, "statement-rule")?;
    }
    let files = fixture::path("91425739/sql-audit").display().to_string();
    let entries =
        fixture::json_lines("91425739/sql-audit/sql-audit-00000000000000000001.jsonl").len();
    let verified = run_shardline(["sql-audit", "verify", "--files", &files]).await?;
    let printed = String::from_utf8_lossy(&verified.stdout);
    ensure!(
        verified.status.success() && printed.contains(&format!("{entries} entries")),
        "{verified:?}"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_archive_recovers_with_its_jobs_recycle_bin_and_cluster_binlog() -> Result<()> {
    let (_folder, path, _) = released_backups(V0_10)?;
    let cluster = UpCluster::start(&["--archive", &format!("{path}/archive")], None).await?;
    check_bank(V0_10, &cluster).await?;
    let (mut client, catalog) = (cluster.connect().await?, cluster.catalog().await?);
    ensure!(!catalog.has_imports(), "a second cluster would write to the import's source");
    json(&cluster, &["table", "undrop", "shop.dropped"]).await?;
    sql::run(&mut client, &["UPDATE shop.item SET price = price + 1"]).await?;
    json(&cluster, &["cluster", "resume", "jobs"]).await?;
    let moving = catalog.moves.values().next().context("a move")?.job.0.to_string();
    ends_with(&cluster, 0, &["rebalance", "finish", &moving, "--yes"]).await?;
    ends_with(&cluster, 0, &["rebalance", "cutover", "17"]).await?;
    ends_with(&cluster, 0, &["job", "wait", "17"]).await?;
    let total =
        "SELECT SUM(price) FROM shop.item JOIN shop.dropped USING (id) JOIN legacy.note USING (id)";
    ensure!(sql::value(&mut client, total).await? == "650.00");

    // A recovered cluster has the binlog's tables, but not its settings.
    let meta =
        MetaClient::connect(ClientConfig::new(cluster.run_file()?.meta), &Shutdown::new()).await?;
    let text =
        serde_json::from_value(archived_catalog()["records"]["binlog"]["binlog"]["text"].take())?;
    meta.propose(Change::PutRecord {
        kind: "binlog".into(),
        name: "binlog".into(),
        from: None,
        text,
    })
    .await?;
    let logs = || async { sql::rows(&mut cluster.connect().await?, "SHOW BINARY LOGS").await };
    let first = wait::until("the proxy has the binlog", HANG, logs).await?.concat().remove(0);
    let mut reader = tokio::process::Command::new("mariadb-binlog");
    reader.args([
        "--no-defaults",
        "-R",
        "--raw",
        "-h127.0.0.1",
        "-uroot",
        &format!("-P{}", cluster.sql_port()),
        &first,
    ]);
    ensure!(reader.current_dir(&path).status().await?.success());
    let served = fs::read(format!("{path}/{first}"))?;
    ensure!(
        served.starts_with(&fixture::bytes("91425739/cluster-binlog.gz")),
        "the binlog differs"
    );
    Ok(())
}
