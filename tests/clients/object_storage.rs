//! Tests backups to a bucket on a real S3-compatible server.

use super::built;
use anyhow::{Context, Result, ensure};
use shardline_tests::{UpCluster, folder::Folder, port::Port, sql, up::run_shardline, wait};
use std::{
    fs,
    process::Stdio,
    time::{Duration, SystemTime, UNIX_EPOCH},
};
use tokio::process::{Child, Command};

const KEYS: [&str; 2] = ["backups", "not-a-real-secret"];
const READY: Duration = Duration::from_secs(30);

/// Starts an S3 server over a directory; each subdirectory is a bucket.
fn storage(folder: &Folder, port: u16) -> Result<Child> {
    let address = format!("127.0.0.1:{port}");
    let started = Command::new(built("venv/bin/rclone"))
        .args(["serve", "s3", "--addr", &address, "--auth-key", &KEYS.join(","), "--config", ""])
        .arg(folder.path())
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .kill_on_drop(true)
        .spawn();
    started.context("running rclone (see `make test-clients`)")
}

async fn command(cluster: &UpCluster, words: &[&str]) -> Result<String> {
    let dir = cluster.dir().display().to_string();
    let output = run_shardline(words.iter().copied().chain(["--dir", &dir])).await?;
    let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    ensure!(output.status.success(), "{words:?}: {said}");
    Ok(said)
}

/// A running S3 server and the environment variables needed to use it.
struct Storage {
    folder: Folder,
    endpoint: String,
    _port: Port,
    _process: Child,
}

impl Storage {
    async fn start() -> Result<Self> {
        let (folder, port) = (Folder::new()?, Port::take()?);
        fs::create_dir(folder.path().join("bank"))?;
        let process = storage(&folder, port.number())?;
        wait::until("the storage answers", READY, async || {
            tokio::net::TcpStream::connect(("127.0.0.1", port.number())).await?;
            Ok(())
        })
        .await?;
        let endpoint = format!("http://127.0.0.1:{}", port.number());
        Ok(Self { folder, endpoint, _port: port, _process: process })
    }

    fn variables(&self) -> [(&str, &str); 4] {
        [
            ("AWS_ENDPOINT_URL", &self.endpoint),
            ("AWS_ALLOW_HTTP", "true"),
            ("AWS_ACCESS_KEY_ID", KEYS[0]),
            ("AWS_SECRET_ACCESS_KEY", KEYS[1]),
        ]
    }
}

/// Restores from the archive's encrypted copy after the archive host is lost.
#[tokio::test(flavor = "multi_thread")]
async fn an_archive_comes_back_out_of_a_bucket() -> Result<()> {
    let storage = Storage::start().await?;
    let cluster = UpCluster::start_with(&["--shards", "1"], None, &storage.variables()).await?;
    let mut client = cluster.connect().await?;
    let table = "CREATE TABLE d.t (id INT PRIMARY KEY, v VARCHAR(20)) SHARD BY HASH (id)";
    sql::run(&mut client, &["CREATE DATABASE d", table]).await?;
    let key = cluster.dir().join("archive.key").display().to_string();
    let public = String::from_utf8(run_shardline(["backup", "key", &key]).await?.stdout)?;
    let place = "s3://bank/archive";
    let set = ["backup", "archive", "set", "--copy-to", place, "--encrypt-for", public.trim()];
    command(&cluster, &set).await?;
    sql::run(&mut client, &["INSERT INTO d.t VALUES (1, 'canary')"]).await?;
    let written = SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs();
    wait::until("it is copied", READY * 3, async || {
        let shown = command(&cluster, &["backup", "archive", "show", "-o", "json"]).await?;
        let shown: serde_json::Value = serde_json::from_str(&shown)?;
        let (last, copied) = (shown["last_unix_s"].as_u64(), shown["copied_unix_s"].as_u64());
        ensure!(last > Some(written) && copied > Some(written + 3), "{shown}");
        Ok(())
    })
    .await?;

    let bucket = storage.folder.path().join("bank/archive");
    ensure!(fs::read_to_string(bucket.join("about/cluster"))? == "shardline");
    let piece = fs::read_dir(bucket.join("archive.json"))?.next().context("a piece")??;
    ensure!(fs::read(piece.path())?.starts_with(b"age-encryption.org/v1"), "it is open");
    let fetched = Folder::new()?;
    let to = fetched.path().join("archive").display().to_string();
    let fetch = ["backup", "archive", "fetch", place, "--to", &to];
    let with_key = [&fetch[..], &["--identity", &key]].concat();
    let run = async |words: &[&str]| {
        let mut process = Command::new(shardline_tests::process::shardline()?);
        Ok::<_, anyhow::Error>(process.args(words).envs(storage.variables()).output().await?)
    };
    let refused = run(&fetch).await?;
    ensure!(!refused.status.success(), "it is read without a key");
    ensure!(!fs::exists(&to)?, "a refused fetch leaves files");
    let done = run(&with_key).await?;
    ensure!(done.status.success(), "{}", String::from_utf8_lossy(&done.stderr));
    let back = UpCluster::start(&["--archive", &to], None).await?;
    let mut client = back.connect().await?;
    ensure!(sql::value(&mut client, "SELECT v FROM d.t WHERE id = 1").await? == "canary");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn backups_are_kept_in_a_bucket_and_come_back() -> Result<()> {
    let storage = Storage::start().await?;
    let variables = storage.variables();
    let cluster = UpCluster::start_with(&["--shards", "2", "--demo"], None, &variables).await?;
    let place = "s3://bank/nightly";
    command(&cluster, &["backup", "create", "--to", place, "--timeout-s", "300"]).await?;
    let listed = command(&cluster, &["backup", "list", "-o", "json"]).await?;
    let listed: serde_json::Value = serde_json::from_str(&listed)?;
    let id = listed["items"][0]["id"].as_str().context("a name")?.to_owned();
    let kept = storage.folder.path().join("bank/nightly").join(&id);
    ensure!(kept.join("manifest.json").is_file(), "{} has no manifest", kept.display());
    let verify = ["backup", "verify", &id, "--restore", "--timeout-s", "300"];
    command(&cluster, &verify).await?;

    // Onto another cluster, which is told where it is.
    let other = UpCluster::start_with(&["--shards", "3"], None, &variables).await?;
    let restore = ["restore", "start", &id, "--from", place, "--timeout-s", "300"];
    command(&other, &restore).await?;
    let mut client = other.connect().await?;
    let accounts = sql::value(&mut client, "SELECT COUNT(*) FROM bank.account").await?;
    ensure!(accounts == "30000", "{accounts} accounts");

    command(&cluster, &["backup", "delete", &id, "--yes"]).await?;
    ensure!(!kept.exists() || fs::read_dir(&kept)?.next().is_none(), "files are left");
    Ok(())
}
