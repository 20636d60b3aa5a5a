//! Tests encrypted backups: taking one needs no private key, but reading one does.

use super::LIMIT_S;
use crate::operations::{ends_with, json};
use anyhow::{Context, Result, ensure};
use shardline_tests::{UpCluster, sql};
use std::fs;

#[tokio::test(flavor = "multi_thread")]
async fn only_who_has_the_key_restores() -> Result<()> {
    let cluster = UpCluster::start(&["--shards", "2", "--demo"], None).await?;
    let (key, other) = (cluster.dir().join("backup.key"), cluster.dir().join("other.key"));
    let mut public = String::new();
    for path in [&other, &key] {
        let path = path.display().to_string();
        let made = shardline_tests::up::run_shardline(["backup", "key", &path]).await?;
        public = String::from_utf8(made.stdout)?.trim().to_owned();
    }
    ensure!(public.starts_with("age1"), "{public}");
    let create = ["backup", "create", "--encrypt-for", &public, "--timeout-s", LIMIT_S];
    let made = json(&cluster, &create).await?;
    ensure!(made["encrypted"] == true, "{made}");
    let id = made["id"].as_str().context("a name")?;

    // A currency's name is in no file as it is, nor behind the compression.
    let folder = cluster.dir().join("backups").join(id);
    for file in fs::read_dir(&folder)? {
        let path = file?.path();
        let name = path.display().to_string();
        ensure!(name.ends_with(".age") || name.contains("manifest"), "{name}");
        let begin = fs::read(&path)?;
        ensure!(name.contains("manifest") || begin.starts_with(b"age-encryption.org/v1"), "{name}");
    }
    let verify = ["backup", "verify", id, "--timeout-s", LIMIT_S];
    let checked = json(&cluster, &verify).await?;
    ensure!(checked["verification"]["sealed"] == true, "{checked}");
    let (key, other) = (key.display().to_string(), other.display().to_string());
    let proved =
        json(&cluster, &[&verify[..], &["--identity", &key, "--restore"]].concat()).await?;
    let check = &proved["verification"];
    ensure!(check["state"] == "passed" && check["sealed"] == false, "{proved}");
    ends_with(&cluster, 2, &[&verify[..], &["--identity", &other]].concat()).await?;

    let restore = ["restore", "start", id, "--overwrite", "--yes", "--timeout-s", LIMIT_S];
    let refused = ends_with(&cluster, 5, &restore).await?;
    ensure!(refused.contains("--identity"), "{refused}");
    let refused = ends_with(&cluster, 1, &[&restore[..], &["--identity", &other]].concat()).await?;
    ensure!(refused.contains("for another key"), "{refused}");
    let mut client = cluster.connect().await?;
    sql::run(&mut client, &["DELETE FROM bank.account WHERE customer_id < 1000"]).await?;
    ends_with(&cluster, 0, &[&restore[..], &["--identity", &key]].concat()).await?;
    let mut client = cluster.connect().await?;
    let accounts = sql::value(&mut client, "SELECT COUNT(*) FROM bank.account").await?;
    ensure!(accounts == "30000", "{accounts} accounts");
    Ok(())
}
