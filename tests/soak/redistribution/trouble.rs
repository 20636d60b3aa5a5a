//! Tests conditions that stop a job. Each error message names a remedy, which the test applies.

use crate::redistribution::fixture::{KEYS, Kind, MoveFixture};
use anyhow::{Context, Result, ensure};
use mysql_async::prelude::Queryable;
use shardline_model::{
    id::JobId,
    moves::{DesiredState, JobPhase, StopPoint},
};
use shardline_tests::{ClusterConfig, sql, wait};
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(180);

async fn start() -> Result<MoveFixture> {
    MoveFixture::start(
        Kind::Hash,
        ClusterConfig { meta: 1, proxies: 1, ..ClusterConfig::default() },
    )
    .await
}

/// Returns a failed job's error message.
async fn failure(world: &MoveFixture, job: JobId) -> Result<String> {
    wait::until("the job fails", PATIENCE, async || {
        let catalog = world.jobs.meta.catalog();
        let state = &catalog.jobs.get(&job).context("the job")?.state;
        ensure!(state.phase == JobPhase::Failed, "it is {}", state.phase);
        state.last_error.clone().context("it does not say why")
    })
    .await
}

/// Applies the suggested remedy: cancels the job and starts it again, which must succeed.
async fn cancel_and_start_again(world: &MoveFixture, job: JobId) -> Result<()> {
    world.jobs.wish(job, DesiredState::Cancel).await?;
    world.jobs.try_again(job).await?;
    world.jobs.reaches(job, JobPhase::Cancelled).await?;
    world.check().await?;
    world.jobs.for_good(world.jobs.begin(world.moves(&Kind::Hash.part())?).await?).await?;
    world.check().await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn definitions_stay_as_they_are_while_rows_move() -> Result<()> {
    let world = start().await?;
    let mut client = world.cluster.connect(0).await?;
    let part = world.moves(&Kind::Hash.part())?;
    let job = world.jobs.begin_until(part, DesiredState::GoOn(StopPoint::Ready)).await?;
    world.jobs.reaches(job, JobPhase::Ready).await?;
    for ddl in [
        "ALTER TABLE d.entry ADD extra INT",
        "TRUNCATE TABLE d.account",
        "DROP TABLE d.entry",
        "CREATE INDEX notes ON d.entry (note)",
    ] {
        let refused = client.query_drop(ddl).await.err();
        let refused = refused.map(|error| error.to_string()).unwrap_or_default();
        ensure!(refused.contains("move") || refused.contains("job"), "{ddl}: {refused:?}");
    }
    // Behind the proxies' backs.
    let mut source = world.cluster.shards[0].connect().await?;
    source.query_drop("ALTER TABLE d.entry ADD extra INT").await?;
    let why = failure(&world, job).await?;
    ensure!(why.contains("d.entry") && why.contains("cancel"), "{why}");
    source.query_drop("ALTER TABLE d.entry DROP extra").await?;
    cancel_and_start_again(&world, job).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_purged_log_is_told() -> Result<()> {
    let world = start().await?;
    let part = world.moves(&Kind::Hash.part())?;
    let job = world.jobs.begin_until(part, DesiredState::GoOn(StopPoint::Ready)).await?;
    world.jobs.reaches(job, JobPhase::Ready).await?;
    world.jobs.wish(job, DesiredState::Pause).await?;
    world.jobs.reaches(job, JobPhase::Paused).await?;
    let mut client = world.cluster.connect(0).await?;
    client.query_drop("UPDATE d.account SET v = v + 1 WHERE k < 80").await?;
    // A server that does not know yet that its reader is gone keeps the file.
    wait::until("the log is purged", PATIENCE, async || {
        let mut source = world.cluster.shards[0].connect().await?;
        let purge = "PURGE BINARY LOGS BEFORE NOW() + INTERVAL 1 DAY";
        sql::run(&mut source, &["FLUSH BINARY LOGS", purge]).await?;
        let files = sql::rows(&mut source, "SHOW BINARY LOGS").await?.len();
        ensure!(files == 1, "{files} files");
        Ok(())
    })
    .await?;
    world.jobs.wish(job, DesiredState::GoOn(StopPoint::Ready)).await?;
    let why = failure(&world, job).await?;
    ensure!(why.contains("purged") && why.contains("binlog_expire_logs_seconds"), "{why}");
    cancel_and_start_again(&world, job).await
}

/// A job reports that the target's disk is full, waits, and resumes when there is space. A
/// tablespace that cannot grow makes InnoDB return the same error as for a full disk.
#[tokio::test(flavor = "multi_thread")]
async fn a_full_disk_is_waited_for() -> Result<()> {
    let options = [
        "--innodb-file-per-table=0",
        "--innodb-data-file-path=ibdata1:12M:autoextend:max:64M",
        "--innodb-autoextend-increment=1",
    ];
    let mut config = ClusterConfig { meta: 1, proxies: 1, ..ClusterConfig::default() };
    config.tuning.options = options.map(str::to_owned).to_vec();
    let mut world = MoveFixture::start(Kind::Hash, config).await?;
    let mut client = world.cluster.connect(0).await?;
    let big = "CREATE TABLE d.big (k INT NOT NULL, n INT NOT NULL, pad VARBINARY(8000) NOT NULL, PRIMARY KEY (k, n)) \
         SHARD BY HASH (k) COLOCATE (account)";
    sql::run(&mut client, &[big]).await?;
    for n in 0..10 {
        let rows = (0..KEYS).map(|k| format!("({k}, {n}, REPEAT('x', 8000))"));
        let rows = rows.collect::<Vec<_>>().join(", ");
        sql::run(&mut client, &[&format!("INSERT INTO d.big VALUES {rows}")]).await?;
    }
    let mut target = world.cluster.shards[2].connect().await?;
    // Not a BLOB: MariaDB 11.8 does not answer when the pages of one find no room.
    let filler = "CREATE TABLE test.filler (pad VARBINARY(7000) NOT NULL) ENGINE=InnoDB";
    sql::run(&mut target, &["CREATE DATABASE IF NOT EXISTS test", filler]).await?;
    // Less than a megabyte is left: enough to begin with, not for the rows.
    let rows = ["(REPEAT('x', 7000))"; 128].join(", ");
    let fill = format!("INSERT INTO test.filler VALUES {rows}");
    let mut inserted = 0;
    while sql::run(&mut target, &[&fill]).await.is_ok() {
        inserted += 1;
        ensure!(inserted < 100, "it takes more than it has");
    }
    let job = world.jobs.begin(world.moves(&Kind::Hash.part())?).await?;
    wait::until("the job tells of the disk", PATIENCE, async || {
        let mut other = world.cluster.connect(0).await?;
        let told =
            sql::rows(&mut other, "SELECT waits_for, last_error FROM shardline.moves").await?;
        ensure!(format!("{told:?}").contains("out of disk space"), "it says {told:?}");
        Ok(())
    })
    .await?;
    // A larger disk: nothing can be dropped where nothing can be written.
    drop(target);
    let server = &mut world.cluster.shards[2];
    server.kill().await?;
    server.restart_with("--innodb-data-file-path=ibdata1:12M:autoextend:max:256M").await?;
    world.jobs.reaches(job, JobPhase::Watching).await?;
    world.jobs.wish(job, DesiredState::Finish).await?;
    world.jobs.reaches(job, JobPhase::Finished).await?;
    world.check().await?;
    let count = sql::value(&mut client, "SELECT COUNT(*), SUM(LENGTH(pad)) FROM d.big").await?;
    ensure!(count == (KEYS * 10).to_string(), "{count} rows");
    Ok(())
}
