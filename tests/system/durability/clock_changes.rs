//! Neither a wrong clock nor a long outage makes retention delete what is still needed.

mod slow {
    use crate::{durability::restarted_history::wait_until_archived, operations::ends_with};
    use anyhow::{Context, Result, ensure};
    use shardline_backup::archive::restore::RecoveryPlan;
    use shardline_tests::{UpCluster, folder::Folder, released, sql, timing::HANG, wait};
    use std::{
        fs::{self, File},
        time::{Duration, SystemTime},
    };

    const MONTH_S: i64 = 30 * 86_400;

    fn faketime_library() -> Result<String> {
        let mut all = fs::read_dir("/usr/lib")?
            .flatten()
            .map(|it| it.path().join("faketime/libfaketimeMT.so.1"));
        Ok(all.find(|it| it.exists()).context("install libfaketime")?.display().to_string())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn the_archive_and_the_recycle_bin_survive_a_wrong_clock() -> Result<()> {
        let folder = Folder::new()?;
        let [offset, archive] =
            ["offset", "archive"].map(|it| folder.path().join(it).display().to_string());
        fs::write(&offset, "+0")?;
        let variables = [
            ("LD_PRELOAD", &*faketime_library()?),
            ("FAKETIME_TIMESTAMP_FILE", &offset),
            ("FAKETIME_DONT_FAKE_MONOTONIC", "1"),
            ("FAKETIME_FORCE_MONOTONIC_FIX", "0"),
        ];
        let mut cluster =
            UpCluster::start_with(&["--shards", "1", "--compute", "0"], None, &variables).await?;
        sql::run(
            &mut cluster.connect().await?,
            &["CREATE DATABASE d", "CREATE TABLE d.t (id INT PRIMARY KEY)"],
        )
        .await?;
        ends_with(&cluster, 0, &["backup", "archive", "set", "--to", &archive]).await?;
        wait_until_archived(archive.as_ref()).await?;
        let first_ms = RecoveryPlan::find(archive.as_ref(), None)?.at_ms();
        ends_with(&cluster, 0, &["backup", "schedule", "set", "--keep", "5"]).await?;

        for (step, offset_s) in [-MONTH_S, MONTH_S, 0].into_iter().enumerate() {
            cluster.stop().await?;
            fs::write(&offset, format!("{offset_s:+}"))?;
            cluster.restart(&[]).await?;
            let writes = [
                format!("INSERT INTO d.t VALUES ({step})"),
                format!("CREATE TABLE d.dropped{step} SELECT 1 AS id"),
                format!("DROP TABLE d.dropped{step}"),
            ];
            sql::run(&mut cluster.connect().await?, &writes).await?;
            // Schedules and the recycle bin are checked every 15 s.
            let until_s = shardline_base::unix_s().saturating_add_signed(offset_s + 20);
            wait::until("the archive has caught up", HANG, || async {
                let last_s = RecoveryPlan::find(archive.as_ref(), None)?.at_ms() / 1_000;
                ensure!((until_s..until_s + 3_600).contains(&last_s), "{last_s}");
                Ok(())
            })
            .await?;
        }

        let catalog = cluster.catalog().await?;
        ensure!(catalog.recycle_bin.tables.len() == 3);
        for record in catalog.records["backup"].values() {
            let backup: serde_json::Value = serde_json::from_str(&record.text)?;
            ensure!(backup["began_unix_s"].as_u64() <= Some(shardline_base::unix_s()), "{backup}");
        }
        cluster.stop().await?;
        RecoveryPlan::find(archive.as_ref(), Some(first_ms.into()))?;
        let recovered = UpCluster::start(&["--archive", &archive], None).await?;
        ensure!(
            sql::value(&mut recovered.connect().await?, "SELECT COUNT(*) FROM d.t").await? == "3"
        );
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn undo_data_outlives_binlog_expiry() -> Result<()> {
        let mut cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
        let mut client = cluster.connect().await?;
        sql::run(&mut client, &["CREATE DATABASE bank"]).await?;
        sql::run(&mut cluster.connect_shard("s1").await?, &[released::BLOCK_DECISIONS]).await?;
        released::leave_in_doubt(&mut client).await?;
        let backdate = [
            "SET sql_log_bin = 0",
            "UPDATE _shardline.branch SET prepared_at = prepared_at - INTERVAL 30 DAY",
        ];
        sql::run(&mut cluster.connect_shard("s2").await?, &backdate).await?;
        let data = cluster.dir().join("shards/s2/data");
        let age_logs = || -> Result<()> {
            let time = SystemTime::now() - Duration::from_secs(MONTH_S.unsigned_abs());
            for name in fs::read_to_string(data.join("binlog.index"))?.lines() {
                File::open(data.join(name))?.set_modified(time)?;
            }
            Ok(())
        };
        cluster.stop().await?;
        age_logs()?;
        cluster.restart(&[]).await?;

        let expect_expiry = async |seconds: &str| {
            wait::until("the expiry changes", HANG, || async {
                let mut server = cluster.connect_shard("s2").await?;
                ensure!(
                    sql::value(&mut server, "SELECT @@binlog_expire_logs_seconds").await?
                        == seconds
                );
                Ok(())
            })
            .await
        };
        expect_expiry("0").await?;
        age_logs()?;
        sql::run(&mut cluster.connect_shard("s2").await?, &["FLUSH BINARY LOGS"]).await?;
        sql::run(&mut cluster.connect_shard("s1").await?, &[released::ALLOW_DECISIONS]).await?;
        released::until_compensated(cluster.options()).await?;
        expect_expiry("259200").await
    }
}
