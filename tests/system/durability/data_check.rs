//! The data check finds and repairs damage across shards, and finds nothing else.

use crate::operations::{ends_with, json};
use anyhow::{Result, ensure};
use shardline_formats::{Walker, layout};
use shardline_operations::{
    control::restored_tables::RestoredTable,
    data_check::report::{DataCheckReport, StoredRequest},
};
use shardline_tests::{
    Cluster, ClusterConfig, UpCluster, groups::ReplicatedCluster, sql, timing::HANG, wait,
};
use std::sync::atomic::{AtomicBool, Ordering};

const BY_RANGE: &str =
    "SHARD BY RANGE (id) (VALUES LESS THAN (1000) ON s1, VALUES LESS THAN (MAXVALUE) ON s2)";

fn insert(table: &str, ids: impl Iterator<Item = u32>, row: impl Fn(u32) -> String) -> String {
    format!("INSERT INTO {table} VALUES ({})", Vec::from_iter(ids.map(row)).join("),("))
}

/// Waits until no transaction could still be compensated.
pub(super) async fn wait_until_forgotten(cluster: &Cluster) -> Result<()> {
    wait::until("no branch is prepared", HANG, || async {
        for shard in &cluster.shards {
            let prepared = "SELECT 1 FROM _shardline.branch WHERE state = 1";
            ensure!(sql::rows(&mut shard.connect().await?, prepared).await?.is_empty());
        }
        Ok(())
    })
    .await
}

#[test]
fn records_do_not_change_without_a_new_version() {
    layout::check("data-check", 1, &Walker::json(&[]).layout::<(StoredRequest, DataCheckReport)>());
    layout::check("restored-table", 2, &Walker::json(&[]).layout::<RestoredTable>());
}

#[tokio::test(flavor = "multi_thread")]
async fn forced_switchover_is_followed_by_a_repair_that_survives_a_crash() -> Result<()> {
    let config = ClusterConfig { shards: 2, meta: 1, proxies: 1, ..ClusterConfig::default() };
    let mut group = ReplicatedCluster::start(config).await?;
    let mut client = group.cluster.connect(0).await?;
    let setup = [
        "CREATE DATABASE d",
        "USE d",
        &format!("CREATE TABLE t (id INT PRIMARY KEY, e INT UNIQUE) {BY_RANGE}"),
        &format!(
            "CREATE TABLE c (id INT PRIMARY KEY, t INT, FOREIGN KEY (t) REFERENCES t (id)) {BY_RANGE}"
        ),
        "CREATE TABLE b (id INT PRIMARY KEY, n INT) BROADCAST",
        "INSERT INTO b VALUES (1, 1), (2, 2)",
    ];
    sql::run(&mut client, &setup).await?;
    wait_until_forgotten(&group.cluster).await?;
    group.checksums(0, "d.b, _shardline.branch").await?;
    group.server(0, 2).kill().await?;
    let lost = [
        &insert("t", 990..1010, |id| format!("{id}, {id}")),
        "INSERT INTO c VALUES (2000, 995), (2001, 1005)",
        "DELETE FROM b WHERE id = 1",
        "REPLACE INTO b VALUES (2, 20), (3, 30)",
    ];
    sql::run(&mut client, &lost).await?;
    wait_until_forgotten(&group.cluster).await?;
    group.server(0, 1).kill().await?;
    group.server(0, 0).kill().await?;
    group.server(0, 2).restart().await?;
    ensure!(group.run("shard switchover s1 --force --yes").await?.contains("inspect data show"));
    // No repair can commit before the shard has a replica again.
    group.cut_power(&[]).await?;
    group.wait_redundant().await?;

    let report = wait::until("the repair", HANG, || async {
        let catalog = group.cluster.catalog().await?;
        ensure!(
            catalog.records.get("lost-commits").is_none_or(|all| all.is_empty()),
            "{:?}",
            catalog.records.get("data-check")
        );
        Ok(serde_json::from_str::<DataCheckReport>(&catalog.records["data-check"]["report"].text)?)
    })
    .await?;
    ensure!(report.inconsistent == 1, "{report:?}");
    ensure!(report.objects[0].rows == ["(id=2000, t=995) on s2: the row has no parent in d.t"]);
    ensure!(group.checksums(0, "d.b").await? == group.checksums(1, "d.b").await?);
    let mut client = group.cluster.connect(0).await?;
    ensure!(sql::value(&mut client, "SELECT SUM(n) FROM d.b").await? == "50");
    for e in 1000..1010 {
        ensure!(
            sql::value(&mut client, &format!("SELECT COUNT(*) FROM d.t WHERE e = {e}")).await?
                == "1"
        );
        ensure!(
            sql::error_of(&mut client, &format!("INSERT INTO d.t VALUES (1, {e})")).await? == 1062
        );
    }
    sql::run(&mut client, &[insert("d.t", 990..1000, |id| format!("{id}, {id}"))]).await?;
    group.run("inspect data check").await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn damage_is_found_by_row_and_repaired_exactly() -> Result<()> {
    let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
    let mut client = cluster.connect().await?;
    let setup = [
        "CREATE DATABASE d",
        "USE d",
        &format!(
            "CREATE TABLE t (k ENUM('z','a'), id INT, e VARCHAR(20) CHARSET latin1 UNIQUE, f FLOAT UNIQUE, \
             p VARBINARY(20), at TIMESTAMP(3) NULL, PRIMARY KEY (k, id), UNIQUE (p(6), at)) {BY_RANGE}"
        ),
        &insert("t", 770..1010, |id| {
            format!(
                "{}, {id}, 'é{id}', {id}.1, x'ff00{id:04}', '2020-01-01 00:00:00.5'",
                id % 2 + 1
            )
        }),
        "INSERT INTO t (k, id) VALUES ('a', 1)",
        "CREATE TABLE b (f FLOAT, s VARCHAR(9) CHARSET cp932, u TEXT CHARSET utf16, x BLOB, j JSON, \
         g POINT, i BIT(9), m SET('a','b'), y YEAR, d DECIMAL(30,9), t TIME(6), n INT) BROADCAST",
        "INSERT INTO b VALUES (1234567.5, x'8790', '😀', x'ff00', '{\"a\": 1}', POINT(1, 2), 257, 'a,b', 0, -1.5, '-01:00:00.5', NULL)",
    ];
    sql::run(&mut client, &setup).await?;
    ensure!(json(&cluster, &["inspect", "data", "check"]).await?["report"]["checked"] == 8);

    let (mut first, mut second) =
        (cluster.connect_shard("s1").await?, cluster.connect_shard("s2").await?);
    let checksum = sql::rows(&mut first, "CHECKSUM TABLE d.b").await?;
    let damage = [
        "UPDATE d.t SET e = 'new', f = 0.1, p = 'p' WHERE id = 999",
        "INSERT INTO d.t (k, id, e) VALUES ('a', 2, 'É1005')",
        "UPDATE d.b SET f = 1234567.625",
    ];
    sql::run(&mut first, &damage).await?;
    let found = ends_with(&cluster, 2, &["inspect", "data", "check"]).await?;
    ensure!(found.contains("0 rows repaired · 8 inconsistent"), "{found}");
    let found = ends_with(&cluster, 2, &["inspect", "data", "repair"]).await?;
    ensure!(found.contains("6 rows repaired · 2 inconsistent"), "{found}");
    ensure!(
        found.contains("id=2, e='É1005') on s1: duplicate of the row (k='a', id=1005)"),
        "{found}"
    );
    ends_with(&cluster, 2, &["inspect", "run", "--only", "data_inconsistent", "--fail-on", "high"])
        .await?;

    sql::run(&mut client, &["DELETE FROM t WHERE id = 2"]).await?;
    ends_with(&cluster, 0, &["inspect", "data", "repair", "--from", "s2"]).await?;
    for server in [&mut first, &mut second] {
        ensure!(sql::rows(server, "CHECKSUM TABLE d.b").await? == checksum);
    }
    for (e, id) in [("new", "999"), ("é1005", "1005")] {
        ensure!(sql::value(&mut client, &format!("SELECT id FROM t WHERE e = '{e}'")).await? == id);
    }

    // This number is stored as a negative zero.
    sql::run(&mut first, &["UPDATE d.b SET f = 0"]).await?;
    sql::run(&mut second, &["UPDATE d.b SET f = -1e-300"]).await?;
    ends_with(&cluster, 0, &["inspect", "data", "repair", "--from", "s2"]).await?;
    ensure!(sql::value(&mut first, "SELECT ATAN2(f, -1) < 0 FROM d.b").await? == "1");

    // A branch in doubt may explain a difference, so nothing is repaired meanwhile.
    let in_doubt = [
        "INSERT INTO _shardline.branch VALUES ('x', 1, 2, '', 0, '', NOW() + INTERVAL 1 DAY)",
        "UPDATE d.t SET e = NULL WHERE id = 999",
    ];
    sql::run(&mut first, &in_doubt).await?;
    let found = ends_with(&cluster, 1, &["inspect", "data", "repair"]).await?;
    ensure!(found.contains(" 0 rows repaired") && found.contains("is unresolved"), "{found}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_writes_cause_no_findings_and_no_repairs() -> Result<()> {
    // Every transaction stays half committed for a while.
    let slow = [("SHARDLINE_FAULTS", "commit.before_decide=pause:150")];
    let cluster = UpCluster::start_with(&["--shards", "2", "--compute", "0"], None, &slow).await?;
    let setup = [
        "CREATE DATABASE d",
        "USE d",
        "CREATE TABLE t (id INT PRIMARY KEY, e INT UNIQUE) SHARD BY HASH (id)",
        "CREATE TABLE c (id INT PRIMARY KEY, t INT, FOREIGN KEY (t) REFERENCES t (id) ON DELETE CASCADE) SHARD BY HASH (id)",
        "CREATE TABLE b (id INT PRIMARY KEY, n INT) BROADCAST",
    ];
    let mut client = cluster.connect().await?;
    sql::run(&mut client, &setup).await?;
    let is_done = AtomicBool::new(false);
    let writes = async {
        for round in (0..).take_while(|_| !is_done.load(Ordering::Relaxed)) {
            let ids = round * 8..round * 8 + 8;
            let transaction = [
                "BEGIN",
                "DELETE FROM t",
                &insert("t", ids.clone(), |id| format!("{id}, {}", id * 7)),
                &insert("c", ids, |id| format!("{}, {id}", id * 3)),
                &format!("REPLACE INTO b VALUES (1, {round})"),
                "COMMIT",
            ];
            sql::run(&mut client, &transaction).await?;
        }
        anyhow::Ok(())
    };
    let checks = async {
        for _ in 0..5 {
            let report =
                json(&cluster, &["inspect", "data", "repair", "--from", "s1"]).await?["report"]
                    .take();
            ensure!(report["checked"] == 6 && report["repaired"] == 0, "{report}");
        }
        is_done.store(true, Ordering::Relaxed);
        Ok(())
    };
    tokio::try_join!(writes, checks).map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repair_waits_for_equal_members() -> Result<()> {
    let cluster = UpCluster::start(&["--shards", "3", "--compute", "0"], None).await?;
    let setup = [
        "CREATE DATABASE d",
        "CREATE TABLE d.b (id INT PRIMARY KEY, v ENUM('a', 'b')) BROADCAST",
        "INSERT INTO d.b VALUES (1, 'a')",
    ];
    sql::run(&mut cluster.connect().await?, &setup).await?;
    let mut copy = cluster.connect_shard("s3").await?;
    sql::run(&mut copy, &["ALTER TABLE d.b MODIFY v ENUM('b', 'a')"]).await?;
    let report = ends_with(&cluster, 2, &["inspect", "data", "repair", "--from", "s1"]).await?;
    ensure!(report.contains("different members"), "{report}");
    ensure!(sql::value(&mut copy, "SELECT v FROM d.b").await? == "a");
    Ok(())
}

mod slow {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_repair_of_definitions_hides_no_loss_and_keeps_to_the_catalog() -> Result<()> {
        let cluster = UpCluster::start(&["--shards", "3", "--compute", "0"], None).await?;
        let setup = [
            "CREATE DATABASE d COLLATE utf8mb4_general_ci",
            "USE d",
            "CREATE TABLE t (id INT PRIMARY KEY, n INT) SHARD BY HASH (id)",
            "CREATE TABLE lost (id INT PRIMARY KEY) SINGLE ON s2",
            "CREATE TRIGGER a BEFORE INSERT ON t FOR EACH ROW SET NEW.n = NEW.n + 10",
            "CREATE TRIGGER b BEFORE INSERT ON t FOR EACH ROW SET NEW.n = NEW.n * 2",
            "CREATE VIEW v AS SELECT id FROM t WHERE n > 2",
            "CREATE PROCEDURE p() DO 1",
        ];
        let mut client = cluster.connect().await?;
        sql::run(&mut client, &setup).await?;
        let (mut first, mut second) =
            (cluster.connect_shard("s1").await?, cluster.connect_shard("s2").await?);
        let damage = [
            "DROP TRIGGER d.a",
            "DROP PROCEDURE d.p",
            "CREATE OR REPLACE SQL SECURITY INVOKER VIEW d.v AS SELECT id FROM d.t WHERE n > 7",
        ];
        sql::run(&mut second, &damage).await?;

        // The wrong choice changes nothing.
        let report = ends_with(&cluster, 2, &["inspect", "data", "repair", "--from", "s2"]).await?;
        ensure!(report.contains("PROCEDURE d.p: s1 has it, but s2 does not"), "{report}");
        sql::run(&mut first, &["SHOW CREATE TRIGGER d.a", "SHOW CREATE PROCEDURE d.p"]).await?;
        ensure!(sql::rows(&mut first, "SHOW CREATE VIEW d.v").await?[0][1].contains("> 2"));

        sql::run(&mut second, &["ALTER DATABASE d COLLATE utf8mb4_bin"]).await?;
        let report = ends_with(&cluster, 2, &["inspect", "data", "check"]).await?;
        ensure!(report.contains("DATABASE d: its collation differs"), "{report}");
        ends_with(&cluster, 0, &["inspect", "data", "repair", "--from", "s1"]).await?;
        sql::run(&mut client, &[insert("t", 1..31, |id| format!("{id}, 1"))]).await?;
        ensure!(sql::rows(&mut client, "SELECT DISTINCT n FROM t").await? == [["22"]]);

        // A backup and an overwrite consider all shards.
        sql::run(&mut first, &["DROP TRIGGER d.a", "DROP PROCEDURE d.p"]).await?;
        let backup = json(&cluster, &["backup", "create"]).await?["id"].take();
        let restore =
            ["restore", "start", backup.as_str().unwrap_or_default(), "--overwrite", "--yes"];
        ends_with(&cluster, 0, &restore).await?;
        sql::run(&mut client, &[insert("t", 31..61, |id| format!("{id}, 1"))]).await?;
        ensure!(sql::rows(&mut client, "SELECT DISTINCT n FROM t").await? == [["22"]]);
        for change in ["ADD extra INT", "DROP extra, MODIFY n BIGINT", "MODIFY n INT NOT NULL"] {
            sql::run(&mut second, &[format!("ALTER TABLE d.t {change}")]).await?;
            let refusal = ends_with(&cluster, 1, &["backup", "create"]).await?;
            ensure!(refusal.contains("differs between shards s1 and s2"), "{change}: {refusal}");
        }

        sql::run(&mut second, &["DROP TABLE d.lost"]).await?;
        let report = ends_with(&cluster, 2, &["inspect", "data", "repair", "--from", "s1"]).await?;
        ensure!(report.contains("restore them from a backup"), "{report}");
        ensure!(sql::rows(&mut client, "SELECT * FROM lost").await.is_err());
        Ok(())
    }
}
