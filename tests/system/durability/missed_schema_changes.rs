//! An outdated disk gets the schema changes and counters that it lacks before it serves.

use super::{
    data_check::wait_until_forgotten,
    standalone::{run, wait_until_recorded},
};
use anyhow::{Context, Result, ensure};
use shardline_formats::{Walker, layout};
use shardline_model::repair::{lost_commits::IndexState, schema_log};
use shardline_operations::{accepted_loss::AcceptedLoss, counters::Marks};
use shardline_tests::{
    Cluster, ClusterConfig, UpCluster, server::is_mysql, sql, timing::HANG, wait,
};
use std::ffi::OsString;

const BY_RANGE: &str =
    "SHARD BY RANGE (id) (VALUES LESS THAN (10) ON s1, VALUES LESS THAN (MAXVALUE) ON s2)";

/// Starts two shards, with these tables in database `d`. Each has one row on each shard.
async fn start(tables: &[&str]) -> Result<(Cluster, Vec<OsString>)> {
    let config = ClusterConfig { shards: 2, meta: 1, proxies: 1, ..ClusterConfig::default() };
    let mut cluster = Cluster::start(config).await?;
    let api = cluster.serve_api(0).await?;
    sql::run(&mut cluster.connect(0).await?, &["CREATE DATABASE d"]).await?;
    for name in tables {
        let create = format!("CREATE TABLE {name} (id INT PRIMARY KEY, v VARCHAR(20)) {BY_RANGE}");
        execute(
            &cluster,
            &[&create, &format!("INSERT INTO {name} VALUES (1, '{name}1'), (11, '{name}11')")],
        )
        .await?;
    }
    Ok((cluster, api))
}

async fn execute(cluster: &Cluster, statements: &[&str]) -> Result<()> {
    sql::run(&mut cluster.connect(0).await?, &[&["USE d"], statements].concat()).await
}

async fn take_image(cluster: &Cluster, shard: usize) -> Result<()> {
    wait_until_forgotten(cluster).await?;
    cluster.shards[shard].take_image()
}

async fn force_image(cluster: &mut Cluster, api: &[OsString], shard: usize) -> Result<()> {
    wait_until_forgotten(cluster).await?;
    wait_until_recorded(cluster, shard).await?;
    cluster.shards[shard].restore_image().await?;
    cluster.shards[shard].restart().await?;
    run(api, 0, &format!("shard switchover s{} --force --yes", shard + 1)).await.map(drop)
}

/// Compares the first answer that a query gets.
async fn expect(cluster: &Cluster, query: &str, expected: &str) -> Result<()> {
    let ask = || async { sql::rows(&mut cluster.connect(0).await?, query).await };
    let found = wait::until(query, HANG, ask).await?.concat().join(" ");
    ensure!(found == expected, "{query}: {found}, not {expected}");
    Ok(())
}

#[test]
fn records_do_not_change_without_a_new_version() {
    let types = Walker::json(&[]).layout::<(schema_log::Entry, IndexState, AcceptedLoss, Marks)>();
    let tables = [schema_log::CREATE[1], shardline_failover::witnesses::CREATE];
    layout::check("repair", 1, &format!("{}\n{types}", tables.join("\n")));
}

#[tokio::test(flavor = "multi_thread")]
async fn changes_are_replayed_and_no_counter_repeats() -> Result<()> {
    let (mut cluster, api) = start(&["a", "b", "emptied", "replaced", "altered"]).await?;
    let before = [
        "CREATE TABLE copied (id INT PRIMARY KEY) BROADCAST",
        "CREATE TABLE ids (id INT AUTO_INCREMENT PRIMARY KEY) SINGLE ON s1",
        "CREATE TABLE binned LIKE ids",
        "CREATE TABLE tiny (id TINYINT AUTO_INCREMENT PRIMARY KEY) SINGLE ON s1",
        "CREATE TRIGGER dropped BEFORE INSERT ON emptied FOR EACH ROW SET NEW.v = 'dropped'",
        "CREATE TRIGGER kept BEFORE INSERT ON emptied FOR EACH ROW SET NEW.v = 'kept'",
    ];
    execute(&cluster, &before).await?;
    if !is_mysql() {
        execute(&cluster, &["CREATE SEQUENCE down INCREMENT -2 NOCACHE"]).await?;
    }
    take_image(&cluster, 0).await?;
    let lost = [
        "INSERT INTO ids VALUES (50000000)",
        "INSERT INTO tiny VALUES (NULL)",
        "RENAME TABLE a TO x, b TO a, x TO b",
        "DROP TRIGGER dropped",
        "TRUNCATE emptied",
        "DROP TABLE replaced",
        &format!("CREATE TABLE replaced (id INT PRIMARY KEY, v VARCHAR(20)) {BY_RANGE}"),
        "ALTER TABLE altered DROP v",
        "ALTER TABLE altered ADD v VARCHAR(20) DEFAULT 'é'",
        "ALTER TABLE a ADD UNIQUE (v)",
        "INSERT INTO copied VALUES (7)",
        "DROP TABLE copied",
        "INSERT INTO binned VALUES (NULL)",
        "DROP TABLE binned",
        "ALTER TABLE b MODIFY v TEXT ASYNC",
    ];
    execute(&cluster, &lost).await?;
    let job =
        sql::value(&mut cluster.connect(0).await?, "SELECT MAX(id) FROM shardline.jobs").await?;
    run(&api, 0, &format!("rebalance cutover {job}")).await?;
    run(&api, 0, &format!("rebalance finish {job} --yes")).await?;
    if !is_mysql() {
        expect(&cluster, "SELECT NEXTVAL(d.down), NEXTVAL(d.down)", "-1 -3").await?;
    }
    wait::until("the counter is recorded", HANG, || async {
        cluster.catalog().await?.records.get("counter-marks").map(drop).context("no mark")
    })
    .await?;
    force_image(&mut cluster, &api, 0).await?;

    run(&api, 0, "inspect data show").await?;
    execute(
        &cluster,
        &[
            "INSERT INTO emptied VALUES (2, '')",
            "INSERT INTO ids VALUES (NULL)",
            "INSERT INTO tiny VALUES (NULL)",
        ],
    )
    .await?;
    let note = run(&api, 0, "table undrop d.emptied --as old").await?;
    ensure!(note.contains("shard s1 has lost commits"), "{note}");
    run(&api, 0, "table undrop d.copied").await?;
    run(&api, 0, "table undrop d.binned").await?;
    execute(&cluster, &["INSERT INTO binned VALUES (NULL)"]).await?;
    expect(&cluster, "SELECT id > 1 FROM d.binned", "1").await?;
    for (table, rows) in [
        ("a", "b1 b11"),
        ("b", "a1 a11"),
        ("emptied", "kept"),
        ("old", "emptied1 emptied11"),
        ("replaced", ""),
        ("altered", "é é"),
    ] {
        expect(&cluster, &format!("SELECT v FROM d.{table} ORDER BY id"), rows).await?;
    }
    ensure!(
        sql::value(&mut cluster.shards[0].connect().await?, "SELECT id FROM d.copied").await?
            == "7"
    );
    expect(&cluster, "SELECT ids.id > 50000000, tiny.id > 1 FROM d.ids, d.tiny", "1 1").await?;
    if !is_mysql() {
        expect(&cluster, "SELECT NEXTVAL(d.down)", "-4000001").await?;
    }
    let journal = run(&api, 0, "shard journal -o json").await?;
    let paths = journal.split([' ', '"']).filter(|word| word.ends_with("repaired-rows.sql"));
    let saved: String = paths.map(std::fs::read_to_string).collect::<Result<_, _>>()?;
    ensure!(
        saved.contains("'altered1'") && journal.contains("AUTO_INCREMENT: d.tiny"),
        "{journal}"
    );
    Ok(())
}

mod slow {
    use super::*;
    use shardline_model::moves::JobPhase;

    async fn expect_error(cluster: &Cluster, statement: &str, text: &str) -> Result<()> {
        let error =
            format!("{:#}", execute(cluster, &[statement]).await.err().context("it succeeded")?);
        ensure!(error.contains(text), "{statement}: {error}");
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn nothing_serves_unrepaired_until_the_operator_says_so() -> Result<()> {
        let (mut cluster, api) = start(&["t"]).await?;
        let indexed = "CREATE TABLE u (id INT PRIMARY KEY, e INT UNIQUE) SHARD BY HASH (id)";
        execute(&cluster, &[indexed]).await?;
        take_image(&cluster, 1).await?;
        let rows = Vec::from_iter((0..20).map(|id| format!("({id}, {})", id + 100))).join(",");
        let insert = format!("INSERT INTO u VALUES {rows}");
        execute(&cluster, &[&insert, "UPDATE t SET v = '5'", "ALTER TABLE t MODIFY v INT"]).await?;
        let job = sql::value(&mut cluster.connect(0).await?, "SELECT MAX(id) FROM shardline.jobs")
            .await?;
        // No index is repaired while its table is being altered.
        execute(&cluster, &["RENAME TABLE t TO renamed", "ALTER TABLE u ADD n INT ASYNC"]).await?;
        force_image(&mut cluster, &api, 1).await?;

        let report = run(&api, 1, "inspect data show").await?;
        ensure!(
            report.contains(&format!("job {job} cannot be replayed on s2"))
                && report.contains("shard s2 does not serve"),
            "{report}"
        );
        expect_error(&cluster, "SELECT * FROM renamed", "is being repaired").await?;
        expect_error(&cluster, "CREATE DATABASE e", "the repair of shard s2").await?;
        run(&api, 5, "inspect data repair --shard s2 --skip-job 1").await?;
        let by_hand = ["SET sql_mode = ''", "ALTER TABLE d.t MODIFY v INT"];
        sql::run(&mut cluster.shards[1].connect().await?, &by_hand).await?;
        let report =
            run(&api, 1, &format!("inspect data repair --shard s2 --skip-job {job}")).await?;
        ensure!(report.contains("incomplete: table d.u takes no writes"), "{report}");
        expect(&cluster, "SELECT v FROM d.renamed ORDER BY id", "5 0").await?;

        let rows =
            sql::rows(&mut cluster.shards[0].connect().await?, "SELECT id, e FROM d.u").await?;
        ensure!(rows.len() > 4);
        for row in &rows {
            expect(&cluster, &format!("SELECT id FROM d.u WHERE e = {}", row[1]), &row[0]).await?;
        }
        let write = "INSERT INTO u (id, e) VALUES (50, 50)";
        expect_error(&cluster, write, "the repair of global index e of d.u").await?;
        run(&api, 0, "inspect data repair --shard s2 --serve-unrepaired --no-wait").await?;
        execute(&cluster, &[write]).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn mariadb_replicas_are_compared_after_a_change_by_hand() -> Result<()> {
        let options = ["--replicas", "1", "--compute", "0"];
        let mut cluster =
            UpCluster::start(&[&["--shards", "2"][..], &options].concat(), None).await?;
        let create = format!("CREATE TABLE d.t (id INT PRIMARY KEY) {BY_RANGE}");
        let setup = ["CREATE DATABASE d", &create, "INSERT INTO d.t VALUES (11)"];
        sql::run(&mut cluster.connect().await?, &setup).await?;
        let (dir, old) = (cluster.dir().join("shards"), cluster.dir().join("old"));
        cluster.stop().await?;
        let copied = tokio::process::Command::new("cp").arg("-a").args([&dir, &old]).status();
        ensure!(copied.await?.success());
        cluster.restart(&options).await?;
        let alter = "ALTER TABLE d.t ADD u CHAR(36) DEFAULT (UUID())";
        let mut client = cluster.connect().await?;
        sql::run(&mut client, &[alter]).await?;
        let job = sql::value(&mut client, "SELECT MAX(id) FROM shardline.jobs").await?;
        wait::until("the position is recorded", HANG, async || {
            let mut primary = cluster.connect_shard("s2").await?;
            let position = sql::value(&mut primary, "SELECT @@gtid_binlog_state").await?;
            let records = cluster.catalog().await?.records.clone();
            ensure!(
                records["server_history"]
                    .values()
                    .any(|it| it.text.contains(&format!("\"{position}\"")))
            );
            Ok(())
        })
        .await?;
        cluster.stop().await?;
        for name in ["s2", "s2-r1"] {
            std::fs::remove_dir_all(dir.join(name))?;
            std::fs::rename(old.join(name), dir.join(name))?;
        }

        cluster.restart(&options).await?;
        let api = ["--dir".into(), cluster.dir().into_os_string()];
        let force = "shard switchover s2 --force --to s2 --yes";
        wait::until("the switchover", HANG, || run(&api, 0, force)).await?;
        wait::until("the repair stops", HANG, async || {
            ensure!(run(&api, 1, "inspect data show").await?.contains("fill it with UPDATE"));
            Ok(())
        })
        .await?;
        let health = run(&api, 0, "cluster show").await?;
        ensure!(health.contains("is being repaired"), "{health}");
        wait::until("the replica follows", HANG, async || {
            let mut primary = cluster.connect_shard("s2").await?;
            ensure!(!sql::rows(&mut primary, "SHOW SLAVE HOSTS").await?.is_empty());
            Ok(())
        })
        .await?;

        let mut primary = cluster.connect_shard("s2").await?;
        sql::run(&mut primary, &[alter]).await?;
        let report =
            run(&api, 2, &format!("inspect data repair --shard s2 --skip-job {job}")).await?;
        ensure!(report.contains("has other values"), "{report}");
        run(&api, 5, "shard switchover s2 --yes").await?;
        sql::run(&mut primary, &["UPDATE d.t SET u = UUID()"]).await?;
        run(&api, 0, "inspect data repair").await?;
        run(&api, 0, "shard switchover s2 --yes").await.map(drop)
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn the_values_of_a_column_whose_drop_was_rolled_back_are_named() -> Result<()> {
        let (mut cluster, api) = start(&["t"]).await?;
        execute(&cluster, &["ALTER TABLE t DROP v, MODIFY id BIGINT ASYNC"]).await?;
        let job = wait::until("the cutover", HANG, || async {
            let catalog = cluster.catalog().await?;
            let mut jobs = catalog.jobs.values();
            Ok(jobs.find(|it| it.state.phase == JobPhase::Watching).context("no job watches")?.id.0)
        })
        .await?;
        take_image(&cluster, 1).await?;
        run(&api, 0, &format!("rebalance rollback {job} --yes")).await?;
        force_image(&mut cluster, &api, 1).await?;

        let report = run(&api, 1, "inspect data repair").await?;
        let old = report.split_whitespace().find(|it| it.starts_with("_shardline.shadow_"));
        let runbook = [
            "ALTER TABLE d.t MODIFY id INT, ADD v VARCHAR(20)",
            &format!(
                "UPDATE d.t JOIN {} AS old USING (id) SET t.v = old.v",
                old.context(report.clone())?
            ),
        ];
        sql::run(&mut cluster.shards[1].connect().await?, &runbook).await?;
        run(&api, 0, &format!("inspect data repair --shard s2 --skip-job {job}")).await?;
        expect(&cluster, "SELECT v FROM d.t ORDER BY id", "t1 t11").await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn mariadb_history_partitions_do_not_block_the_repair() -> Result<()> {
        let (mut cluster, api) = start(&["t"]).await?;
        let setup = [
            "CREATE TABLE h (id INT PRIMARY KEY, n INT) WITH SYSTEM VERSIONING \
             PARTITION BY SYSTEM_TIME LIMIT 1 AUTO",
            "INSERT INTO h VALUES (1, 1)",
        ];
        execute(&cluster, &[&setup[..], &["UPDATE h SET n = n + 1"; 4]].concat()).await?;
        run(&api, 0, "inspect data check").await?;
        take_image(&cluster, 1).await?;
        execute(&cluster, &["INSERT INTO t VALUES (12, 'lost')"]).await?;
        force_image(&mut cluster, &api, 1).await?;
        expect(&cluster, "SELECT id FROM d.t ORDER BY id", "1 11").await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn shard_waits_for_one_that_is_down_unless_it_is_told_to_serve() -> Result<()> {
        let (mut cluster, api) = start(&["t"]).await?;
        take_image(&cluster, 1).await?;
        execute(&cluster, &["TRUNCATE t"]).await?;
        wait_until_recorded(&cluster, 1).await?;
        cluster.shards[0].kill().await?;
        cluster.shards[1].restore_image().await?;
        cluster.shards[1].restart().await?;
        run(&api, 0, "shard switchover s2 --force --yes").await?;
        ensure!(run(&api, 1, "inspect data show").await?.contains("shard s2 does not serve"));
        run(&api, 0, "inspect data repair --shard s2 --serve-unrepaired --no-wait").await?;
        expect(&cluster, "SELECT v FROM d.t WHERE id = 11", "t11").await?;

        // A later repair must not apply the skipped TRUNCATE to newer rows.
        cluster.shards[0].restart().await?;
        run(&api, 0, "inspect data repair").await?;
        take_image(&cluster, 1).await?;
        execute(&cluster, &["INSERT INTO t VALUES (12, 'lost')"]).await?;
        force_image(&mut cluster, &api, 1).await?;
        expect(&cluster, "SELECT v FROM d.t", "t11").await
    }
}
