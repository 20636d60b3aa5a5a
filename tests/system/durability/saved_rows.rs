//! Saved rows return to the shard that owns them now.

mod slow {
    use crate::durability::{
        data_check::wait_until_forgotten,
        standalone::{run, wait_until_recorded},
    };
    use anyhow::{Result, ensure};
    use mysql_async::prelude::Queryable;
    use shardline_tests::{
        Cluster, ClusterConfig, UpCluster,
        replica::{ACCOUNT, Replica},
        sql,
        timing::HANG,
        wait,
    };
    use std::ffi::OsString;

    async fn start() -> Result<Cluster> {
        Cluster::start(ClusterConfig { shards: 2, meta: 1, proxies: 1, ..Default::default() }).await
    }

    /// Returns the id of the latest job.
    async fn pause_after_cutover(cluster: &Cluster, api: &[OsString]) -> Result<String> {
        let job = sql::value(&mut cluster.connect(0).await?, "SELECT MAX(id) FROM shardline.jobs")
            .await?;
        wait::until("the cutover", HANG, async || {
            ensure!(run(api, 0, "job list").await?.contains("watching"));
            Ok(())
        })
        .await?;
        run(api, 0, &format!("rebalance pause {job}")).await?;
        Ok(job)
    }

    /// Runs every script with this name on s2.
    async fn load(cluster: &Cluster, api: &[OsString], file: &str) -> Result<()> {
        let journal = run(api, 0, "shard journal -o json").await?;
        ensure!(journal.contains(file), "{journal}");
        for path in journal.split([' ', '"']).filter(|word| word.ends_with(file)) {
            cluster.shards[1].connect().await?.query_drop(std::fs::read(path)?).await?;
        }
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn rows_are_restored_after_a_reshard_without_replacing_newer_ones() -> Result<()> {
        let mut cluster = start().await?;
        let api = cluster.serve_api(0).await?;
        let mut client = cluster.connect(0).await?;
        let setup = [
            "CREATE DATABASE d",
            "CREATE TABLE d.t (id INT AUTO_INCREMENT PRIMARY KEY, k INT NOT NULL, n INT, UNIQUE (k, n)) \
         SHARD BY RANGE (k) (VALUES LESS THAN (10) ON s1, VALUES LESS THAN (MAXVALUE) ON s2)",
            "INSERT INTO d.t VALUES (1, 1, 1), (2, 2, 2), (3, 3, 3), (4, 4, 4), (5, 5, 5)",
            "CREATE TRIGGER d.g BEFORE INSERT ON d.t FOR EACH ROW SET NEW.n = 2",
        ];
        sql::run(&mut client, &setup).await?;
        cluster.shards[1].take_image()?;
        run(&api, 0, "rebalance start --table d.t --range 0..10 --to s2 --yes").await?;
        let job = sql::value(&mut client, "SELECT MAX(id) FROM shardline.jobs").await?;
        run(&api, 0, &format!("rebalance pause {job}")).await?;
        wait_until_recorded(&cluster, 1).await?;
        cluster.shards[1].restore_image().await?;
        cluster.shards[1].restart().await?;
        run(&api, 0, "shard switchover s2 --force --yes").await?;
        run(&api, 0, &format!("rebalance finish {job} --yes")).await?;
        run(&api, 0, "inspect data repair").await?;

        let mut client = cluster.connect(0).await?;
        let later = [
            "ALTER TABLE d.t SHARD BY RANGE (k) (VALUES LESS THAN (5) ON s1, VALUES LESS THAN (MAXVALUE) ON s2)",
            // One row has the key of a saved one on another shard, and one has its unique values.
            "INSERT INTO d.t VALUES (1, 50, 0), (9, 2, 0)",
        ];
        sql::run(&mut client, &later).await?;
        load(&cluster, &api, "moved-rows.sql").await?;
        let mut server = cluster.shards[1].connect().await?;
        let staging = sql::value(&mut server, "SHOW TABLES FROM _shardline LIKE 'saved%'").await?;
        let unissued_id = format!("INSERT INTO _shardline.{staging} VALUES (500000, 6, 6)");
        sql::run(&mut server, &[unissued_id]).await?;
        let rows = "SELECT GROUP_CONCAT(id, ':', k, ':', n ORDER BY id) FROM d.t";
        ensure!(sql::value(&mut client, rows).await? == "1:50:2,9:2:2");
        let report = run(&api, 2, "inspect data repair").await?;
        ensure!(
            report.contains("has other values") && report.contains("violates a unique key"),
            "{report}"
        );
        ensure!(
            sql::value(&mut client, rows).await? == "1:50:2,3:3:3,4:4:4,5:5:5,9:2:2,500000:6:6"
        );
        sql::run(&mut client, &["INSERT INTO d.t (k) VALUES (0)"]).await?;
        ensure!(sql::value(&mut client, "SELECT id > 500000 FROM d.t WHERE k = 0").await? == "1");

        sql::run(&mut client, &["DELETE FROM d.t WHERE k IN (0, 3, 5, 6)"]).await?;
        run(&api, 0, "inspect data repair").await?;
        ensure!(sql::value(&mut client, rows).await? == "1:50:2,4:4:4,9:2:2");
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn all_shards_return_from_images_before_a_reshard() -> Result<()> {
        let mut cluster = start().await?;
        let api = cluster.serve_api(0).await?;
        let mut client = cluster.connect(0).await?;
        let rows = Vec::from_iter((0..40).map(|id| format!("({id}, 1234567.5)"))).join(",");
        let tables = [
            ("d.a", "SHARD BY HASH (id)", "SINGLE ON s2"),
            ("d.b", "SINGLE ON s2", "SHARD BY HASH (id)"),
            ("d.c", "SHARD BY HASH (id)", "BROADCAST"),
        ];
        sql::run(&mut client, &["CREATE DATABASE d"]).await?;
        for (name, before, _) in tables {
            let create = format!("CREATE TABLE {name} (id INT PRIMARY KEY, f FLOAT) {before}");
            sql::run(&mut client, &[create, format!("INSERT INTO {name} VALUES {rows}")]).await?;
        }
        wait_until_forgotten(&cluster).await?;
        cluster.shards.iter_mut().try_for_each(|it| it.take_image())?;
        sql::run(
            &mut client,
            &tables.map(|(name, _, after)| format!("ALTER TABLE {name} {after}")),
        )
        .await?;
        for shard in 0..2 {
            wait_until_recorded(&cluster, shard).await?;
            cluster.shards[shard].restore_image().await?;
            cluster.shards[shard].restart().await?;
        }
        for shard in ["s1", "s2"] {
            run(&api, 0, &format!("shard switchover {shard} --force --yes")).await?;
        }

        let report = run(&api, 1, "inspect data repair --from s1").await?;
        ensure!(report.contains("run misplaced-rows.sql"), "{report}");
        load(&cluster, &api, "misplaced-rows.sql").await?;
        load(&cluster, &api, "repaired-rows.sql").await?;
        run(&api, 0, "inspect data repair").await?;
        for (name, ..) in tables {
            let sums = format!("SELECT COUNT(*), SUM(id) FROM {name} WHERE f = 1234567.5");
            let read = async || sql::rows(&mut cluster.connect(0).await?, &sums).await;
            ensure!(
                wait::until("the shards serve", HANG, read).await? == [["40", "780"]],
                "{name}"
            );
        }
        run(&api, 0, "inspect data check").await.map(drop)
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_misplaced_row_is_deleted_only_if_its_owner_has_it() -> Result<()> {
        let mut cluster = start().await?;
        let api = cluster.serve_api(0).await?;
        let setup = [
            "CREATE DATABASE d",
            "CREATE TABLE d.t (id INT PRIMARY KEY, name CHAR(9)) SINGLE ON s1",
            "INSERT INTO d.t VALUES (1, 'same'), (2, 'other')",
        ];
        sql::run(&mut cluster.connect(0).await?, &setup).await?;
        let mut other = cluster.shards[1].connect().await?;
        sql::run(
            &mut other,
            &["INSERT INTO d.t VALUES (1, 'same'), (2, 'OTHER'), (3, 'last copy')"],
        )
        .await?;
        for (command, left) in [("check", "1,2,3"), ("repair", "2,3"), ("repair --from s1", "3")] {
            run(&api, 2, &format!("inspect data {command}")).await?;
            ensure!(
                sql::value(&mut other, "SELECT GROUP_CONCAT(id) FROM d.t").await? == left,
                "{command}"
            );
        }
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn restored_rows_respect_the_current_definition_and_keys() -> Result<()> {
        let mut cluster = start().await?;
        let api = cluster.serve_api(0).await?;
        let mut client = cluster.connect(0).await?;
        let placement =
            "SHARD BY RANGE (id) (VALUES LESS THAN (10) ON s1, VALUES LESS THAN (MAXVALUE) ON s2)";
        let setup = [
            "CREATE DATABASE d",
            &format!("CREATE TABLE d.p (id INT PRIMARY KEY) {placement}"),
            "CREATE TABLE d.t (id INT PRIMARY KEY, name CHAR(9) UNIQUE, note CHAR(9), CHECK (id > 0), \
         FOREIGN KEY (id) REFERENCES d.p (id)) SHARD BY RANGE (id) COLOCATE (p)",
            "INSERT INTO d.p VALUES (1), (2), (3), (50)",
            "INSERT INTO d.t VALUES (50, 'taken', '')",
        ];
        sql::run(&mut client, &setup).await?;
        let mut other = cluster.shards[1].connect().await?;
        let rows = "INSERT INTO d.t VALUES (1, 'new', ''), (2, NULL, 'too long'), (3, 'late', ''), (4, NULL, ''), (5, NULL, 'bad')";
        sql::run(&mut other, &["SET foreign_key_checks = 0", rows]).await?;
        run(&api, 2, "inspect data repair").await?;
        sql::run(&mut other, &["DELETE FROM d.t WHERE id < 10"]).await?;
        run(&api, 0, "inspect data repair").await?;

        let later = [
            "UPDATE d.t SET name = 'LATE'",
            "ALTER TABLE d.t MODIFY note CHAR(3), ADD CHECK (note <> 'bad'), ADD n INT",
            "RENAME TABLE d.t TO d.u",
        ];
        sql::run(&mut client, &later).await?;
        load(&cluster, &api, "misplaced-rows.sql").await?;
        let report = run(&api, 1, "inspect data repair").await?;
        let staging = staging_table(&report);
        sql::run(&mut other, &[format!("ALTER TABLE {staging} ADD n INT")]).await?;
        let report = run(&api, 2, "inspect data repair").await?;
        ensure!(report.contains("has no parent") && report.contains("does not fit"), "{report}");
        ensure!(
            sql::value(&mut client, "SELECT GROUP_CONCAT(id ORDER BY id) FROM d.u").await?
                == "1,4,50"
        );
        ensure!(sql::value(&mut client, "SELECT id FROM d.u WHERE name = 'new'").await? == "1");
        Ok(())
    }

    /// Has the repair save `rows` of `d.t`, which belong to s1, and removes them from s2.
    async fn misplace(cluster: &Cluster, api: &[OsString], rows: &str) -> Result<()> {
        let mut other = cluster.shards[1].connect().await?;
        sql::run(&mut other, &[format!("INSERT INTO d.t VALUES {rows}")]).await?;
        run(api, 2, "inspect data repair").await?;
        sql::run(&mut other, &["DELETE FROM d.t"]).await
    }

    fn staging_table(report: &str) -> &str {
        report.split(' ').find(|it| it.contains("saved_rows_")).unwrap_or(report)
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn each_file_keeps_its_own_definition_and_rows() -> Result<()> {
        let mut cluster = start().await?;
        let api = cluster.serve_api(0).await?;
        let mut client = cluster.connect(0).await?;
        let create = "CREATE TABLE d.t (id INT PRIMARY KEY, name VARCHAR(3)) SINGLE ON s1";
        sql::run(&mut client, &["CREATE DATABASE d", create]).await?;
        misplace(&cluster, &api, "(1, 'old')").await?;
        sql::run(&mut client, &["ALTER TABLE d.t MODIFY name VARCHAR(20)"]).await?;
        misplace(&cluster, &api, "(1, 'new'), (2, 'much longer')").await?;

        let journal = run(&api, 0, "shard journal -o json").await?;
        let mut paths = Vec::from_iter(
            journal.split([' ', '"']).filter(|it| it.ends_with("misplaced-rows.sql")),
        );
        paths.sort_by_key(|it| it.rsplit_once("saved-at-").map(|(entry, time)| (time, entry)));
        // Neither the order of loading nor a later ALTER TABLE, which resets CREATE_TIME, decides.
        for path in paths.into_iter().rev() {
            let mut shard = cluster.shards[1].connect().await?;
            shard.query_drop(std::fs::read(path)?).await?;
            shard.query_drop("DO SLEEP(1)").await?;
        }
        let report = run(&api, 2, "inspect data repair").await?;
        ensure!(report.contains("has other values"), "{report}");
        let rows = sql::rows(&mut client, "SELECT name FROM d.t ORDER BY id").await?;
        ensure!(rows == [["old"], ["much longer"]], "{rows:?}");
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn an_interrupted_restore_does_not_undo_later_deletes() -> Result<()> {
        let mut cluster = start().await?;
        let api = cluster.serve_api(0).await?;
        let mut client = cluster.connect(0).await?;
        let setup = [
            "CREATE DATABASE d",
            "CREATE TABLE d.t (id INT PRIMARY KEY) SINGLE ON s1",
            "INSERT INTO d.t VALUES (5)",
        ];
        sql::run(&mut client, &setup).await?;
        misplace(&cluster, &api, "(1), (9)").await?;
        load(&cluster, &api, "misplaced-rows.sql").await?;
        sql::run(&mut client, &["BEGIN", "SELECT * FROM d.t WHERE id = 9 FOR UPDATE"]).await?;
        run(&api, 1, "inspect data repair").await?;
        sql::run(&mut client, &["COMMIT", "DELETE FROM d.t WHERE id = 1"]).await?;
        ensure!(client.affected_rows() == 1, "the first row was not restored");

        let report = run(&api, 1, "inspect data repair").await?;
        let rows = "SELECT GROUP_CONCAT(id ORDER BY id) FROM d.t";
        ensure!(sql::value(&mut client, rows).await? == "5");
        let marker = report.split(' ').find(|it| it.contains(".begun_")).unwrap_or(&report);
        let review = [
            format!("DELETE FROM {} WHERE id = 1", staging_table(&report)),
            format!("DROP TABLE {marker}"),
        ];
        sql::run(&mut cluster.shards[1].connect().await?, &review).await?;
        run(&api, 0, "inspect data repair").await?;
        ensure!(sql::value(&mut client, rows).await? == "5,9");
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn rows_from_another_cluster_need_a_review() -> Result<()> {
        let (mut origin, mut cluster) = tokio::try_join!(start(), start())?;
        let (origin_api, api) = (origin.serve_api(0).await?, cluster.serve_api(0).await?);
        for (cluster, name) in [(&origin, "t"), (&cluster, "unrelated")] {
            let create = format!("CREATE TABLE d.{name} (id INT PRIMARY KEY) SINGLE ON s1");
            sql::run(&mut cluster.connect(0).await?, &["CREATE DATABASE d", &create]).await?;
        }
        misplace(&origin, &origin_api, "(1)").await?;
        load(&cluster, &origin_api, "misplaced-rows.sql").await?;
        let report = run(&api, 1, "inspect data repair").await?;
        let mut client = cluster.connect(0).await?;
        ensure!(sql::rows(&mut client, "SELECT id FROM d.unrelated").await?.is_empty());

        let review = format!("ALTER TABLE {} COMMENT 'reviewed'", staging_table(&report));
        sql::run(&mut cluster.shards[1].connect().await?, &[review]).await?;
        run(&api, 0, "inspect data repair").await?;
        ensure!(sql::value(&mut client, "SELECT id FROM d.unrelated").await? == "1");
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn mariadb_scripts_of_each_version_are_restored() -> Result<()> {
        let mut cluster = start().await?;
        let api = cluster.serve_api(0).await?;
        let mut client = cluster.connect(0).await?;
        let create = "CREATE TABLE d.t (id INT PRIMARY KEY, name VARCHAR(9), f FLOAT) SINGLE ON s1";
        sql::run(&mut client, &["CREATE DATABASE d", create]).await?;
        for version in [1, 2] {
            let mut shard = cluster.shards[1].connect().await?;
            let file = format!("golden/saved-rows-{version}.sql");
            shard.query_drop(shardline_formats::fixture::bytes(&file)).await?;
            if version > 1 {
                let report = run(&api, 1, "inspect data repair").await?;
                let review = format!("ALTER TABLE {} COMMENT 'reviewed'", staging_table(&report));
                sql::run(&mut shard, &[review]).await?;
            }
            run(&api, 0, "inspect data repair").await?;
            let read = "SELECT CONCAT_WS(':', id, HEX(name), f + 0e0) FROM d.t ORDER BY id";
            let rows = sql::rows(&mut client, read).await?;
            ensure!(rows == [["1:C3A9:1234567.5"], ["2"]], "{file}: {rows:?}");
            sql::run(&mut client, &["DELETE FROM d.t"]).await?;
        }
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_reshard_rolls_back_onto_a_disk_from_before_the_first_move() -> Result<()> {
        let mut cluster = start().await?;
        let api = cluster.serve_api(0).await?;
        let mut client = cluster.connect(0).await?;
        let setup = [
            "CREATE DATABASE d",
            "CREATE TABLE d.t (id INT PRIMARY KEY) SINGLE ON s1",
            "INSERT INTO d.t VALUES (1)",
        ];
        sql::run(&mut client, &setup).await?;
        cluster.shards[0].take_image()?;
        sql::run(&mut client, &["ALTER TABLE d.t SINGLE ON s2 ASYNC"]).await?;
        let job = pause_after_cutover(&cluster, &api).await?;
        sql::run(&mut client, &["INSERT INTO d.t VALUES (2)"]).await?;
        wait_until_recorded(&cluster, 0).await?;
        cluster.shards[0].restore_image().await?;
        cluster.shards[0].restart().await?;
        run(&api, 0, "shard switchover s1 --force --yes").await?;
        run(&api, 0, &format!("rebalance rollback {job} --yes")).await?;
        run(&api, 0, "inspect data repair").await?;
        ensure!(
            sql::value(&mut cluster.shards[0].connect().await?, "SELECT SUM(id) FROM d.t").await?
                == "3"
        );
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn the_copy_of_an_intact_shard_is_preferred() -> Result<()> {
        let mut cluster =
            Cluster::start(ClusterConfig { shards: 3, meta: 1, proxies: 1, ..Default::default() })
                .await?;
        let api = cluster.serve_api(0).await?;
        let mut client = cluster.connect(0).await?;
        let create = "CREATE TABLE d.t (id INT PRIMARY KEY, n INT) BROADCAST";
        sql::run(&mut client, &["CREATE DATABASE d", create]).await?;
        cluster.shards[1].take_image()?;
        sql::run(&mut client, &["INSERT INTO d.t (id, n) VALUES (1, 1), (2, 2)"]).await?;
        wait_until_forgotten(&cluster).await?;
        cluster.shards[0].take_image()?;
        let later = [
            "UPDATE d.t SET n = 70",
            "DELETE FROM d.t WHERE id = 2",
            "ALTER TABLE d.t SINGLE ON s2 ASYNC",
        ];
        sql::run(&mut client, &later).await?;
        let job = pause_after_cutover(&cluster, &api).await?;
        for shard in 0..2 {
            wait_until_recorded(&cluster, shard).await?;
            cluster.shards[shard].restore_image().await?;
            cluster.shards[shard].restart().await?;
        }
        for shard in ["s2", "s1"] {
            run(&api, 0, &format!("shard switchover {shard} --force --yes")).await?;
        }
        run(&api, 0, &format!("rebalance finish {job} --yes")).await?;
        load(&cluster, &api, "moved-rows.sql").await?;
        run(&api, 0, "inspect data repair").await?;
        ensure!(
            sql::value(&mut cluster.shards[1].connect().await?, "SELECT SUM(n) FROM d.t").await?
                == "70"
        );
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn rows_with_regenerated_keys_need_a_review() -> Result<()> {
        let mut cluster = start().await?;
        let api = cluster.serve_api(0).await?;
        let mut client = cluster.connect(0).await?;
        let setup = [
            "SET time_zone = '+09:00'",
            "CREATE DATABASE d",
            "CREATE TABLE d.t (n INT) SINGLE ON s2",
            "CREATE TABLE d.u (id INT PRIMARY KEY, ts TIMESTAMP NULL, CHECK (HOUR(ts) = 1)) BROADCAST",
            "INSERT INTO d.t VALUES (1)",
        ];
        sql::run(&mut client, &setup).await?;
        cluster.shards[1].take_image()?;
        let later = [
            "INSERT INTO d.t VALUES (20)",
            "INSERT INTO d.u VALUES (1, '2020-01-01 01:00')",
            "ALTER TABLE d.t BROADCAST",
            "ALTER TABLE d.t SINGLE ON s2 ASYNC",
        ];
        sql::run(&mut client, &later).await?;
        let job = pause_after_cutover(&cluster, &api).await?;
        wait_until_recorded(&cluster, 1).await?;
        cluster.shards[1].restore_image().await?;
        cluster.shards[1].restart().await?;
        run(&api, 0, "shard switchover s2 --force --yes").await?;
        run(&api, 0, &format!("rebalance finish {job} --yes")).await?;
        run(&api, 0, "inspect data repair").await?;
        let mut owner = cluster.shards[1].connect().await?;
        ensure!(sql::value(&mut owner, "SELECT id FROM d.u").await? == "1");

        load(&cluster, &api, "moved-rows.sql").await?;
        let report = run(&api, 1, "inspect data repair").await?;
        // If they are also from another cluster, both reviews are requested at once.
        let own = staging_table(&report);
        let mut parts = Vec::from_iter(own.rsplit('_'));
        parts[1] = "0a1b2c3d";
        parts.reverse();
        let staging = parts.join("_");
        sql::run(&mut owner, &[format!("RENAME TABLE {own} TO {staging}")]).await?;
        let report = run(&api, 1, "inspect data repair").await?;
        ensure!(report.contains("another cluster") && report.contains("other keys"), "{report}");
        let review = [
            format!("DELETE FROM {staging} WHERE n = 1"),
            format!("ALTER TABLE {staging} COMMENT 'reviewed'"),
        ];
        sql::run(&mut owner, &review).await?;
        run(&api, 0, "inspect data repair").await?;
        ensure!(sql::value(&mut owner, "SELECT SUM(n) FROM d.t").await? == "21");
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_restored_broadcast_row_is_in_the_cluster_binlog_once() -> Result<()> {
        let cluster = UpCluster::start(&["--shards", "2"], None).await?;
        let api = ["--dir".into(), cluster.dir().into_os_string()];
        let (mut client, mut shard) =
            (cluster.connect().await?, cluster.connect_shard("s2").await?);
        sql::run(
            &mut client,
            &[
                "CREATE DATABASE d",
                "CREATE TABLE d.t (id INT PRIMARY KEY, n INT DEFAULT 1 CHECK (n > 0), \
                 half FLOAT AS (n / 2) STORED) BROADCAST",
            ],
        )
        .await?;
        sql::run(
            &mut shard,
            &[
                "SET unique_checks = 1 /*M! , check_constraint_checks = 0 */",
                "INSERT INTO d.t (id, n) VALUES (1, /*M! - */ 4)",
            ],
        )
        .await?;
        run(&api, 0, "inspect data repair --from s1").await?;
        sql::run(&mut client, &ACCOUNT).await?;
        run(&api, 0, "cdc enable").await?;
        let replica = Replica::from_dump(cluster.sql_port(), &["d"], false).await?;

        let journal = run(&api, 0, "shard journal -o json").await?;
        let path = journal.split([' ', '"']).find(|word| word.ends_with("repaired-rows.sql"));
        shard.query_drop(std::fs::read(path.unwrap_or_default())?).await?;
        run(&api, 0, "inspect data repair").await?;
        sql::run(&mut client, &["INSERT INTO d.t (id) VALUES (2)"]).await?;
        ensure!(sql::value(&mut client, "SELECT SUM(id) FROM d.t").await? == "3");
        replica.compare(&mut client, "d").await.map(drop)
    }
}
