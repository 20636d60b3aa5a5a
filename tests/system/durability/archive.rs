//! The archive survives invalid objects and the loss of its directory, and retention keeps the last
//! good copy.

use super::bucket::Bucket;
use crate::operations::json;
use anyhow::{Context, Result, ensure};
use shardline_backup::archive::restore::RecoveryPlan;
use shardline_tests::{UpCluster, folder::Folder, process, released, sql, wait};
use std::{
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

const LIMIT: Duration = Duration::from_secs(120);
const COPY: &str = "s3://b/archive";

/// A cluster with the table `d.t`, whose archive is copied to a bucket.
struct Fixture {
    cluster: UpCluster,
    bucket: Bucket,
    scratch: Folder,
    /// The time of a recovery point after each inserted row, in Unix milliseconds.
    points: Vec<u64>,
}

impl Fixture {
    async fn start(statements: &[&str]) -> Result<Self> {
        Self::start_with(&["--shards", "1"], statements).await
    }

    async fn start_with(arguments: &[&str], statements: &[&str]) -> Result<Self> {
        let bucket = Bucket::start().await?;
        let cluster = UpCluster::start_with(arguments, None, &bucket.variables()).await?;
        let create = ["CREATE DATABASE d", "USE d", "CREATE TABLE t (id INT PRIMARY KEY)"];
        sql::run(&mut cluster.connect().await?, &[&create, statements].concat()).await?;
        json(&cluster, &["backup", "archive", "set", "--copy-to", COPY]).await?;
        Ok(Self { cluster, bucket, scratch: Folder::new()?, points: Vec::new() })
    }

    fn archive(&self) -> PathBuf {
        self.cluster.dir().join("backups/archive")
    }

    async fn fetch(&self) -> Result<PathBuf> {
        Ok(self.fetch_with_warnings().await?.0)
    }

    async fn fetch_with_warnings(&self) -> Result<(PathBuf, String)> {
        let to = self.scratch.path().join("fetched");
        fs::remove_dir_all(&to).ok();
        let mut command = tokio::process::Command::new(process::shardline()?);
        command.args(["backup", "archive", "fetch", COPY, "--to"]).arg(&to);
        let key = self.scratch.path().join("key");
        if key.exists() {
            command.arg("--identity").arg(key);
        }
        let output = command.envs(self.bucket.variables()).output().await?;
        ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        Ok((to, String::from_utf8(output.stderr)?))
    }

    /// Inserts a row, and waits until it is recoverable from the directory and from the bucket.
    async fn insert(&mut self) -> Result<()> {
        let insert = format!("INSERT INTO d.t VALUES ({})", self.points.len());
        sql::run(&mut self.cluster.connect().await?, &[insert]).await?;
        let inserted_ms = std::time::UNIX_EPOCH.elapsed()?.as_millis() as u64;
        let at_ms = wait::until("the row is in the bucket", LIMIT, async || {
            let at_ms = RecoveryPlan::find(&self.archive(), None)?.at_ms();
            let line = format!("{{\"at_ms\":{at_ms},");
            let has = |bytes: &bytes::Bytes| String::from_utf8_lossy(bytes).contains(&line);
            ensure!(at_ms > inserted_ms && self.bucket.objects.lock().values().any(has));
            Ok(at_ms)
        });
        let at_ms = at_ms.await?;
        self.points.push(at_ms);
        Ok(())
    }

    /// Recovers from the bucket to the point after the row `last`, and counts the rows.
    async fn recover(&self, last: usize) -> Result<UpCluster> {
        let (archive, at_ms) = (self.fetch().await?.display().to_string(), self.points[last]);
        let second = shardline_admin::time::format_utc(at_ms / 1_000);
        let at = format!("{}.{:03}", second.trim_end_matches('Z'), at_ms % 1_000);
        let recovered = UpCluster::start(&["--archive", &archive, "--at", &at], None).await?;
        let rows = sql::value(&mut recovered.connect().await?, "SELECT COUNT(*) FROM d.t").await?;
        ensure!(rows == (last + 1).to_string(), "{rows} rows at point {last}");
        Ok(recovered)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn history_with_invalid_objects_outlives_the_archive_directory() -> Result<()> {
    let mut fixture = Fixture::start(&[
        "CREATE TABLE gone (id INT)",
        "CREATE TABLE changed (id INT, x INT)",
        "CREATE VIEW stale AS SELECT x FROM changed",
        "CREATE VIEW repaired AS SELECT id FROM gone",
        "CREATE TRIGGER broken BEFORE INSERT ON changed FOR EACH ROW SET NEW.x = 1",
        "ALTER TABLE changed DROP x",
        "DROP TABLE gone",
    ])
    .await?;
    wait::until("there is a dump", LIMIT, async || {
        Ok(RecoveryPlan::find(&fixture.archive(), None)?)
    })
    .await?;
    let repair = [
        "CREATE TABLE d.gone AS SELECT 7 AS id",
        "CREATE VIEW d.outermost AS SELECT id FROM d.repaired",
    ];
    sql::run(&mut fixture.cluster.connect().await?, &repair).await?;
    fixture.insert().await?;
    fs::rename(fixture.archive(), fixture.scratch.path().join("lost"))?;
    fixture.insert().await?;

    let (old, _new) = (fixture.recover(0).await?, fixture.recover(1).await?);
    let mut shard = old.connect_shard("s1").await?;
    ensure!(sql::value(&mut shard, "SELECT id FROM d.outermost").await? == "7");
    ensure!(sql::error_of(&mut shard, "SELECT * FROM d.stale").await? == 1356);
    Ok(())
}

mod slow {
    use super::*;

    const DAY_MS: u64 = 86_400_000;

    /// The files in `folder` whose names contain `part`, sorted.
    fn files(folder: &Path, part: &str) -> Result<Vec<PathBuf>> {
        let entries = fs::read_dir(folder)?.flatten();
        let entries = entries.filter(|it| it.file_name().to_string_lossy().contains(part));
        let mut all: Vec<_> = entries.map(|entry| entry.path()).collect();
        all.sort();
        Ok(all)
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_lost_binlog_file_is_listed_as_a_gap() -> Result<()> {
        let mut fixture = Fixture::start(&[]).await?;
        for _ in 0..3 {
            fixture.insert().await?;
            fixture.insert().await?;
            sql::run(&mut fixture.cluster.connect_shard("s1").await?, &["FLUSH BINARY LOGS"])
                .await?;
        }
        let mut logs = files(&fixture.archive().join("shard-1/log-1"), "binlog")?;
        logs.sort();
        fs::remove_file(&logs[1])?;

        let lost_s = fixture.points[3].div_ceil(1_000);
        ensure!(RecoveryPlan::find(&fixture.archive(), Some((lost_s * 1_000).into())).is_err());
        let shown = json(&fixture.cluster, &["backup", "archive", "show"]).await?;
        let mut gaps = shown["gaps"].as_array().context("no gaps")?.iter();
        ensure!(
            gaps.any(|it| it["after_unix_s"].as_u64() < Some(lost_s)
                && Some(lost_s) < it["before_unix_s"].as_u64()),
            "{shown}"
        );
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn recovery_compensates_a_branch_that_the_last_dump_contains() -> Result<()> {
        let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
        let archive = cluster.dir().join("backups/archive");
        json(&cluster, &["backup", "archive", "set"]).await?;
        wait::until("there are dumps", LIMIT, async || Ok(RecoveryPlan::find(&archive, None)?))
            .await?;
        let mut client = cluster.connect().await?;
        sql::run(&mut client, &["CREATE DATABASE bank"]).await?;
        sql::run(&mut cluster.connect_shard("s1").await?, &[released::BLOCK_DECISIONS]).await?;
        released::leave_in_doubt(&mut client).await?;

        // Without its dump, the archive takes another one.
        let (folder, scratch) = (archive.join("shard-2"), Folder::new()?);
        let (first, aside) = (files(&folder, ".zst")?.remove(0), scratch.path().join("dump"));
        fs::rename(&first, &aside)?;
        wait::until("there is a new dump", LIMIT, async || {
            ensure!(RecoveryPlan::find(&archive, None).is_ok());
            Ok(())
        })
        .await?;
        fs::rename(&aside, &first)?;

        let recovered =
            UpCluster::start(&["--archive", &archive.display().to_string()], None).await?;
        released::until_compensated(recovered.options()).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn fetch_names_a_deleted_file() -> Result<()> {
        let mut fixture = Fixture::start(&[]).await?;
        fixture.insert().await?;
        fixture.cluster.stop().await?;
        for part in [".environment", "points-", "catalog-"] {
            fixture.bucket.objects.lock().retain(|name, _| !name.contains(part));
            let (folder, warnings) = fixture.fetch_with_warnings().await?;
            ensure!(warnings.contains(part), "{warnings}");
            ensure!(RecoveryPlan::find(&folder, None).is_err());
        }
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn every_point_survives_each_kind_of_loss() -> Result<()> {
        let mut fixture = Fixture::start(&[]).await?;
        let (archive, older) = (fixture.archive(), fixture.scratch.path().join("older"));
        fixture.insert().await?;
        fixture.cluster.stop().await?;
        ensure!(
            std::process::Command::new("cp").arg("-a").args([&archive, &older]).status()?.success()
        );
        fixture.cluster.restart(&[]).await?;
        fixture.insert().await?;
        ensure!(files(&fixture.fetch().await?, "generation-")?.is_empty(), "nothing was lost");

        fixture.cluster.stop().await?;
        fs::remove_dir_all(&archive)?;
        fs::rename(&older, &archive)?;
        fixture.cluster.restart(&[]).await?;
        fixture.insert().await?;

        fs::remove_file(&files(&archive.join("shard-1/log-1"), "binlog")?[1])?;
        let error = RecoveryPlan::find(&archive, Some(fixture.points[2].into()));
        ensure!(error.is_err_and(|it| it.code == "damaged"), "a gap in the binlog went unnoticed");
        fixture.insert().await?;

        let lost = [files(&archive.join("shard-1"), ".zst")?, files(&archive, "catalog-")?];
        lost.concat().iter().try_for_each(fs::remove_file)?;
        fixture.insert().await?;

        fixture.cluster.stop().await?;
        fs::remove_dir_all(&archive)?;
        fixture.cluster.restart(&[]).await?;
        fixture.insert().await?;
        for point in 0..fixture.points.len() {
            fixture.recover(point).await?;
        }
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_statement_above_the_packet_limit_is_replayed() -> Result<()> {
        let cluster = UpCluster::start(&["--shards", "1"], None).await?;
        let (mut client, archive) =
            (cluster.connect().await?, cluster.dir().join("backups/archive"));
        let create =
            ["CREATE DATABASE d", "CREATE TABLE d.t (id INT PRIMARY KEY, n INT, b LONGBLOB)"];
        sql::run(&mut client, &create).await?;
        json(&cluster, &["backup", "archive", "set"]).await?;
        let archived = async || {
            let now = shardline_base::unix_s();
            wait::until("the archive has caught up", LIMIT, async || {
                let shown = json(&cluster, &["backup", "archive", "show"]).await?;
                ensure!(shown["last_unix_s"].as_u64() > Some(now), "{shown}");
                Ok(())
            })
            .await
        };
        archived().await?;
        let rows =
            (0..130).map(|id| format!("INSERT INTO d.t VALUES ({id}, 0, REPEAT('x', 1 << 20))"));
        sql::run(&mut client, &rows.collect::<Vec<_>>()).await?;
        let changes = ["UPDATE d.t SET n = n + 1", "DELETE FROM d.t WHERE id = 0"];
        sql::run(&mut client, &changes).await?;
        archived().await?;
        let recovered = UpCluster::start(&["--archive", &archive.to_string_lossy()], None).await?;
        let sum = sql::value(&mut recovered.connect().await?, "SELECT SUM(n) FROM d.t").await?;
        ensure!(sum == "129", "{sum}");
        Ok(())
    }

    /// Makes all recovery points, and the bucket's two generations, three days older.
    fn backdate(fixture: &Fixture) -> Result<()> {
        for path in files(&fixture.archive(), "points-")? {
            let (mut text, mut day) = (String::new(), 0);
            for line in fs::read_to_string(&path)?.lines() {
                let mut point: serde_json::Value = serde_json::from_str(line)?;
                let at_ms = point["at_ms"].as_u64().context("a time")? - 3 * DAY_MS;
                (point["at_ms"], day) = (at_ms.into(), at_ms / DAY_MS);
                text += &format!("{point}\n");
            }
            fs::remove_file(&path)?;
            fs::write(path.with_file_name(format!("points-{day}.jsonl")), text)?;
        }
        let mut objects = fixture.bucket.objects.lock();
        // As in a copy that 0.10.0 wrote.
        objects.remove("archive/about/index");
        let started_ms = fixture.points[0] - 3 * DAY_MS;
        for (key, bytes) in std::mem::take(&mut *objects) {
            let inner = key.strip_prefix("archive/generation-").and_then(|it| it.split_once('/'));
            let moved = inner.map(|(_, file)| format!("archive/generation-{started_ms}/{file}"));
            objects.insert(moved.unwrap_or(key), bytes);
        }
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn retention_removes_a_dump_only_when_a_later_one_is_intact() -> Result<()> {
        let mut fixture = Fixture::start(&[]).await?;
        let shard = fixture.archive().join("shard-1");
        fixture.insert().await?;
        // This brings a second dump.
        fs::remove_file(shard.join("log-1.json"))?;
        fixture.insert().await?;
        fixture.cluster.stop().await?;
        backdate(&fixture)?;
        fixture.cluster.restart(&[]).await?;
        fixture.insert().await?;
        let dumps = files(&shard, ".zst")?;
        let first = dumps[0].file_name().context("a name")?.to_string_lossy();
        let objects = fixture.bucket.objects.clone();
        let copies = || objects.lock().keys().filter(|key| key.contains(&*first)).count();
        ensure!(copies() == 3, "one in each generation");

        let intact = fs::read(&dumps[1])?;
        let file = fs::OpenOptions::new().write(true).open(&dumps[1])?;
        let write = |byte: u8| std::os::unix::fs::FileExt::write_all_at(&file, &[byte], 0);
        let keep = |days| ["backup", "archive", "set", "--copy-to", COPY, "--keep-days", days];
        write(!intact[0])?;
        json(&fixture.cluster, &keep("2")).await?;
        let process = &*fixture.cluster.process();
        wait::until("retention has run", LIMIT, async || {
            ensure!(process.log_text().contains("keeping expired archive files"));
            Ok(())
        })
        .await?;
        ensure!(dumps[0].exists() && copies() >= 3);

        write(intact[0])?;
        json(&fixture.cluster, &keep("1")).await?;
        wait::until("only the unexpired second generation has the dump", LIMIT, async || {
            ensure!(!dumps[0].exists() && copies() == 1, "{} copies", copies());
            Ok(())
        })
        .await?;
        let first_s =
            json(&fixture.cluster, &["backup", "archive", "show"]).await?["first_unix_s"].as_u64();
        RecoveryPlan::find(&fixture.archive(), Some((first_s.context("no time")? * 1_000).into()))?;
        fixture.insert().await?;
        fixture.recover(3).await.map(drop)
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn the_archiver_does_not_append_to_a_file_with_a_hole() -> Result<()> {
        let mut fixture = Fixture::start(&["CREATE TABLE d.pad (t TEXT) BROADCAST"]).await?;
        fixture.insert().await?;
        sql::run(
            &mut fixture.cluster.connect().await?,
            &["INSERT INTO d.pad VALUES (REPEAT('x', 99))"],
        )
        .await?;
        fixture.insert().await?;
        fixture.cluster.stop().await?;
        let run = files(&fixture.archive().join("shard-1"), "log-")?.remove(0);
        let file = files(&run, "binlog.")?.pop().expect("a binary log");
        let mut bytes = fs::read(&file)?;
        let at = bytes.windows(99).position(|it| it == [b'x'; 99]).expect("the row");
        bytes[at..at + 99].fill(0);
        fs::write(file, bytes)?;
        fixture.cluster.restart(&[]).await?;
        fixture.insert().await?;
        let archive = fixture.archive().display().to_string();
        let recovered = UpCluster::start(&["--archive", &archive], None).await?;
        ensure!(
            sql::value(&mut recovered.connect().await?, "SELECT COUNT(*) FROM d.t").await? == "3"
        );
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_damaged_dump_is_replaced() -> Result<()> {
        let mut fixture = Fixture::start(&[]).await?;
        fixture.insert().await?;
        let dumps = files(&fixture.archive().join("shard-1"), ".zst")?;
        let file = fs::OpenOptions::new().write(true).open(&dumps[0])?;
        std::os::unix::fs::FileExt::write_all_at(&file, b"damage", 20)?;
        fixture.insert().await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn the_current_key_alone_recovers_the_whole_history() -> Result<()> {
        let mut fixture = Fixture::start(&[]).await?;
        fixture.insert().await?;
        for _ in 0..2 {
            let (secret, public) = shardline_backup::logical::encryption::Identities::generate();
            fs::write(fixture.scratch.path().join("key"), secret)?;
            json(&fixture.cluster, &["backup", "archive", "set", "--encrypt-for", &public]).await?;
            wait::until("the new generation is complete", LIMIT, async || {
                let generation = files(&fixture.fetch().await?, "generation-")?.pop();
                Ok(RecoveryPlan::find(
                    &generation.context("none")?,
                    Some(fixture.points[0].into()),
                )?)
            })
            .await?;
        }
        for (key, bytes) in fixture.bucket.objects.lock().iter_mut() {
            if key.starts_with("archive/shard-") {
                bytes.truncate(1);
            }
        }
        fixture.recover(0).await.map(drop)
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_stalled_copy_raises_the_alarm() -> Result<()> {
        let fixture = Fixture::start(&[]).await?;
        fixture.bucket.objects.lock().insert("archive/about/cluster".into(), "another".into());
        json(&fixture.cluster, &["backup", "archive", "set", "--keep-days", "8"]).await?;
        json(&fixture.cluster, &["alarm", "rule", "set", "archive_behind", "--limit", "1"]).await?;
        wait::until("the alarm", 2 * LIMIT, async || {
            ensure!(
                json(&fixture.cluster, &["alarm", "list"])
                    .await?
                    .to_string()
                    .contains("archive_behind")
            );
            Ok(())
        })
        .await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_replica_that_lacks_rows_is_not_dumped() -> Result<()> {
        let cluster = UpCluster::start(&["--shards", "1", "--replicas", "2"], None).await?;
        let mut client = cluster.connect().await?;
        sql::run(&mut client, &["CREATE DATABASE d", "CREATE TABLE d.t (id INT PRIMARY KEY)"])
            .await?;
        wait::until("the filter is set", LIMIT, async || {
            let filter =
                ["STOP REPLICA", "SET GLOBAL replicate_ignore_table = 'd.t'", "START REPLICA"];
            sql::run(&mut cluster.connect_shard("s1-r1").await?, &filter).await
        })
        .await?;
        sql::run(&mut client, &["INSERT INTO d.t VALUES (1)"]).await?;

        json(&cluster, &["backup", "archive", "set"]).await?;
        let archive = cluster.dir().join("backups/archive");
        wait::until("there is a dump", LIMIT, async || Ok(RecoveryPlan::find(&archive, None)?))
            .await?;
        let recovered = UpCluster::start(&["--archive", &archive.to_string_lossy()], None).await?;
        ensure!(
            sql::value(&mut recovered.connect().await?, "SELECT COUNT(*) FROM d.t").await? == "1"
        );
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_second_cluster_cannot_use_a_running_archive() -> Result<()> {
        let mut fixture = Fixture::start(&[]).await?;
        fixture.insert().await?;
        let archive = fixture.archive().display().to_string();
        let variables = fixture.bucket.variables();
        let drill = UpCluster::start_with(&["--archive", &archive], None, &variables).await?;
        for location in [["--to", &archive], ["--copy-to", COPY]] {
            let set = json(&drill, &[&["backup", "archive", "set"], &location[..]].concat()).await;
            ensure!(format!("{set:?}").contains("another cluster is archiving"), "{set:?}");
        }

        let changed =
            json(&fixture.cluster, &["backup", "archive", "set", "--keep-days", "35"]).await?;
        ensure!(changed["settings"]["copy_to"] == COPY, "{changed}");
        let reset = json(&fixture.cluster, &["backup", "archive", "set", "--reset"]).await?;
        ensure!(reset["settings"]["keep_days"] == 7 && reset["settings"]["copy_to"].is_null());
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_copy_that_two_clusters_have_shared_has_no_latest_point() -> Result<()> {
        let mut fixture = Fixture::start(&[]).await?;
        fixture.insert().await?;
        fixture.cluster.process().terminate(LIMIT).await?;
        let archive = fixture.archive().display().to_string();
        let variables = fixture.bucket.variables();
        let drill = UpCluster::start_with(&["--archive", &archive], None, &variables).await?;
        json(&drill, &["cluster", "resume"]).await?;
        json(&drill, &["backup", "archive", "set", "--copy-to", COPY]).await?;
        wait::until("a successor's copy is recoverable", LIMIT, async || {
            let latest = RecoveryPlan::find(&fixture.fetch().await?, None)?.at_ms();
            ensure!(latest > RecoveryPlan::find(&fixture.archive(), None)?.at_ms());
            Ok(())
        })
        .await?;

        fixture.cluster.restart(&[]).await?;
        fixture.insert().await?;
        let found = RecoveryPlan::find(&fixture.fetch().await?, None).err();
        ensure!(format!("{found:?}").contains("from two clusters"), "{found:?}");
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_hung_compute_node_stops_neither_archive_nor_backup() -> Result<()> {
        let mut fixture = Fixture::start_with(&["--shards", "2", "--compute", "1"], &[]).await?;
        fixture.insert().await?;
        let pid = fs::read_to_string(fixture.cluster.dir().join("shards/c1/data/server.pid"))?;
        ensure!(std::process::Command::new("kill").args(["-STOP", pid.trim()]).status()?.success());
        fixture.insert().await?;
        fixture.recover(1).await?;
        let backup = json(&fixture.cluster, &["backup", "create"]).await?;
        ensure!(backup["rows"] == 2, "{backup}");
        Ok(())
    }
}
