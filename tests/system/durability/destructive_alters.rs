//! ALTER TABLE statements that delete rows or values, although the definition does not show it.

use anyhow::{Result, ensure};
use mysql_async::Conn;
use shardline_tests::{UpCluster, server::is_mysql, sql, wait};
use std::time::Duration;

async fn read(client: &mut Conn, column: &str) -> Result<String> {
    Ok(sql::rows(client, &format!("SELECT {column} FROM t ORDER BY id")).await?.concat().join(","))
}

#[tokio::test(flavor = "multi_thread")]
async fn they_delete_nothing_if_they_fail_and_keep_global_indexes_exact() -> Result<()> {
    let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
    let mut client = cluster.connect().await?;
    let setup = [
        "CREATE DATABASE d",
        "USE d",
        "CREATE TABLE t (id INT PRIMARY KEY, same INT, v INT, w INT) SHARD BY HASH (id)",
        "INSERT INTO t VALUES (1, 0, 1, 1), (2, 0, 2, 2), (3, 0, 3, 3), (4, 0, 4, 4)",
    ];
    sql::run(&mut client, &setup).await?;
    let referenced = [
        "CREATE TABLE parent (id INT PRIMARY KEY) BROADCAST",
        "CREATE DATABASE other",
        "CREATE TABLE other.child (id INT PRIMARY KEY, FOREIGN KEY (id) REFERENCES d.parent (id))",
    ];
    sql::run(&mut client, &referenced).await?;
    let refusal = sql::error_of(&mut client, "DROP DATABASE d").await?;
    ensure!(refusal == if is_mysql() { 3730 } else { 1451 });
    ensure!(read(&mut client, "w").await? == "1,2,3,4");

    let mut failing = vec!["ALTER TABLE t DROP w, ADD w INT, ADD x INT, ADD UNIQUE (same)"];
    // MySQL has no ALTER IGNORE.
    failing.extend((!is_mysql()).then_some("ALTER IGNORE TABLE t ADD UNIQUE (same), ADD x INT"));
    for alter in failing {
        ensure!(sql::error_of(&mut client, alter).await? == 1062, "{alter}");
        ensure!(read(&mut client, "w").await? == "1,2,3,4", "{alter}");
    }

    sql::run(&mut client, &["ALTER TABLE t DROP w, ADD w INT, ADD UNIQUE (v)"]).await?;
    ensure!(read(&mut client, "w IS NULL").await? == "1,1,1,1");

    let partition = "ALTER TABLE t PARTITION BY RANGE (id) \
        (PARTITION a VALUES LESS THAN (2), PARTITION b VALUES LESS THAN (3), \
        PARTITION c VALUES LESS THAN MAXVALUE)";
    sql::run(&mut client, &[partition]).await?;
    let mut deleting = vec!["ALTER TABLE t DROP PARTITION a", "ALTER TABLE t TRUNCATE PARTITION b"];
    deleting.extend((!is_mysql()).then_some("ALTER IGNORE TABLE t ADD CHECK (id <> 3)"));
    for (freed, alter) in (1..).zip(deleting) {
        let reuse = format!("INSERT INTO t (id, v) VALUES (1{freed}, {freed})");
        ensure!(sql::error_of(&mut client, &reuse).await? == 1062, "{alter}");
        sql::run(&mut client, &[alter, &reuse]).await?;
        ensure!(sql::value(&mut client, "SELECT COUNT(*) FROM t").await? == "4", "{alter}");
    }

    let relisted = [
        "DROP TABLE t",
        "CREATE TABLE t (id INT PRIMARY KEY, u INT, v INT, w INT) SHARD BY HASH (id)",
        "INSERT INTO t VALUES (1, 1, 2, 3), (3, 4, 5, 6)",
        // The definition stays the same.
        "ALTER TABLE t DROP v, CHANGE w v INT, ADD w INT",
        "ALTER TABLE t ADD UNIQUE (u)",
        "ALTER TABLE t PARTITION BY LIST (id) (PARTITION p VALUES IN (1, 3))",
        "ALTER TABLE t REORGANIZE PARTITION p INTO (PARTITION p VALUES IN (2, 3))",
        "INSERT INTO t VALUES (2, 1, 7, 8)",
    ];
    sql::run(&mut client, &relisted).await?;
    ensure!(read(&mut client, "v").await? == "7,6");
    let analyzed = sql::rows(&mut client, "ALTER TABLE t ANALYZE PARTITION p").await?;
    ensure!(
        analyzed.last().is_some_and(|row| row == &["d.t", "analyze", "status", "OK"]),
        "{analyzed:?}"
    );
    Ok(())
}

/// The definition and the rows of `t` on each shard.
async fn stored(cluster: &UpCluster) -> Result<Vec<Vec<String>>> {
    let mut all = Vec::new();
    for shard in ["s1", "s2"] {
        let mut server = cluster.connect_shard(shard).await?;
        for query in ["SHOW CREATE TABLE d.t", "SELECT * FROM d.t ORDER BY id"] {
            all.extend(sql::rows(&mut server, query).await?);
        }
    }
    Ok(all)
}

#[tokio::test(flavor = "multi_thread")]
async fn an_alter_that_the_last_shard_rejects_changes_no_shard() -> Result<()> {
    let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
    let mut client = cluster.connect().await?;
    let setup = [
        "CREATE DATABASE d",
        "USE d",
        "CREATE TABLE p (id INT PRIMARY KEY) BROADCAST",
        "INSERT INTO p VALUES (3), (5)",
        "CREATE TABLE t (id INT PRIMARY KEY, k INT, v INT, w INT, FOREIGN KEY (k) REFERENCES p (id)) \
         SHARD BY HASH (id)",
        "INSERT INTO t VALUES (1, 5, 6, 7), (3, 5, 8, 9)",
    ];
    sql::run(&mut client, &setup).await?;
    ensure!(
        sql::value(&mut cluster.connect_shard("s2").await?, "SELECT id FROM d.t").await? == "1"
    );
    let before = stored(&cluster).await?;
    let changes = [
        "ADD UNIQUE (v)",
        "ADD z INT, COMMENT 'new'",
        "RENAME COLUMN w TO w_old, ADD w INT",
        "CHANGE v w INT, CHANGE w v INT",
        "CHANGE w z INT FIRST",
        "DROP w, ADD z INT",
        "DROP w, RENAME COLUMN v TO w",
    ];
    let violations = [
        ("ADD UNIQUE u (k)", 1062),
        ("ADD FOREIGN KEY (id) REFERENCES p (id) ON DELETE CASCADE", 1452),
        ("ADD CHECK (id <> 1)", if is_mysql() { 3819 } else { 4025 }),
    ];
    for change in changes {
        for (violation, expected) in violations {
            let alter = format!("ALTER TABLE t {change}, {violation}");
            let error = sql::error_of(&mut client, &alter).await?;
            let after = stored(&cluster).await?;
            ensure!(error == expected && after == before, "{alter}: {error}, {after:?}");
        }
    }

    sql::run(&mut client, &["DELETE FROM t WHERE id = 3", "SET sql_mode = TRADITIONAL"]).await?;
    let before = stored(&cluster).await?;
    ensure!(sql::error_of(&mut client, "ALTER TABLE t DROP w, ADD z DATE NOT NULL").await? == 1292);
    ensure!(stored(&cluster).await? == before);
    stuck_change_outlasts_an_unrelated_edit(&cluster).await?;
    failures_round_no_value(&cluster).await?;
    rollbacks_ignore_session_settings(&cluster).await
}

async fn stuck_change_outlasts_an_unrelated_edit(cluster: &UpCluster) -> Result<()> {
    let (mut client, mut shard) = (cluster.connect().await?, cluster.connect_shard("s2").await?);
    sql::run(
        &mut client,
        &["CREATE TABLE d.stuck (id INT PRIMARY KEY, old INT) SHARD BY HASH (id)"],
    )
    .await?;
    sql::run(&mut shard, &["ALTER TABLE d.stuck CHANGE old other INT"]).await?;
    let correct = async {
        wait::until("the job shows the rejection", Duration::from_secs(120), async || {
            let jobs = sql::rows(&mut cluster.connect().await?, "SHOW JOBS").await?;
            ensure!(jobs.concat().iter().any(|it| it.contains("Can't DROP")), "{jobs:?}");
            Ok(())
        })
        .await?;
        sql::run(&mut shard, &["ALTER TABLE d.stuck CHANGE other old BIGINT"]).await
    };
    tokio::try_join!(sql::run(&mut client, &["ALTER TABLE d.stuck DROP old"]), correct)?;
    ensure!(sql::rows(&mut shard, "SHOW COLUMNS FROM d.stuck").await?.len() == 1);
    Ok(())
}

async fn failures_round_no_value(cluster: &UpCluster) -> Result<()> {
    let mut client = cluster.connect().await?;
    let create = |more: &str| {
        [
            "USE d".to_owned(),
            "DROP TABLE t".to_owned(),
            format!(
                "CREATE TABLE t (id INT PRIMARY KEY, m DECIMAL(9,2), a INT, same INT {more} SHARD BY HASH (id)"
            ),
            "INSERT INTO t (id, m, a, same) VALUES (1, 5.2, 1000, 7)".to_owned(),
            "INSERT INTO t (id, m, a, same) VALUES (3, 5.3, 1, 7)".to_owned(),
        ]
    };
    let parent = [
        "CREATE TABLE d.price (m DECIMAL(9,2) PRIMARY KEY) SHARD BY HASH (m)",
        "INSERT INTO d.price VALUES (5.2), (5.3)",
    ];
    sql::run(&mut client, &parent).await?;
    sql::run(&mut cluster.connect_shard("s2").await?, &["CREATE TABLE d.unregistered (id INT)"])
        .await?;
    let mut cases = vec![
        (")", "MODIFY m INT, MODIFY a TINYINT, ENGINE = MyISAM", 1264),
        (", g DECIMAL(9,2) AS (m) STORED)", "MODIFY m INT, ADD UNIQUE (g)", 1062),
        (")", "MODIFY m DECIMAL(9,0), ADD FOREIGN KEY (m) REFERENCES price (m)", 1452),
        (")", "DROP a, RENAME unregistered", 1050),
        (")", "MODIFY id VARCHAR(9), ENGINE = MyISAM", 1235),
        (")", "MODIFY same INT AUTO_INCREMENT UNIQUE", 1062),
        ("AUTO_INCREMENT, KEY (same))", "ADD UNIQUE (same)", 1062),
    ];
    cases.extend((!is_mysql()).then_some((
        ") WITH SYSTEM VERSIONING",
        "MODIFY m INT, MODIFY a TINYINT",
        1264,
    )));
    for (more, change, expected) in cases {
        sql::run(&mut client, &create(more)).await?;
        if more.ends_with("VERSIONING") {
            sql::run(
                &mut client,
                &["UPDATE t SET a = 1 WHERE id = 1", "SET system_versioning_alter_history = KEEP"],
            )
            .await?;
        }
        let before = stored(cluster).await?;
        let error = sql::error_of(&mut client, &format!("ALTER TABLE t {change}")).await?;
        let after = stored(cluster).await?;
        ensure!(error == expected && after == before, "{change}: {error}, {after:?}");
    }

    sql::run(
        &mut client,
        &create(", h CHAR(9) AS (CONCAT(m)), g CHAR(9) AS (h) STORED, UNIQUE (g))"),
    )
    .await?;
    for parent in ["missing (id)", "p (id)"] {
        let replace =
            format!("CREATE OR REPLACE TABLE t (id BIGINT, FOREIGN KEY (id) REFERENCES {parent})");
        sql::error_of(&mut client, &replace).await?;
    }
    sql::run(&mut client, &["ALTER TABLE t MODIFY m DECIMAL(12,4)"]).await?;
    ensure!(sql::value(&mut client, "SELECT id FROM t WHERE g = '5.2000'").await? == "1");
    locks_hold_triggers_and_cascades(cluster).await
}

/// The checks before an ALTER TABLE rely on this.
async fn locks_hold_triggers_and_cascades(cluster: &UpCluster) -> Result<()> {
    let (mut holder, mut writer) = (cluster.connect().await?, cluster.connect().await?);
    let setup = [
        "USE d",
        "CREATE TABLE parent (id INT PRIMARY KEY)",
        "CREATE OR REPLACE TABLE t (id INT PRIMARY KEY, up INT, FOREIGN KEY (up) REFERENCES t (id), FOREIGN KEY (id) REFERENCES parent (id) ON DELETE CASCADE)",
        "CREATE TABLE audited (id INT PRIMARY KEY)",
        "CREATE TRIGGER audit AFTER INSERT ON audited FOR EACH ROW INSERT INTO t (id) VALUES (NEW.id)",
        "LOCK TABLES t READ",
    ];
    sql::run(&mut holder, &setup).await?;
    sql::run(&mut writer, &["USE d", "SET lock_wait_timeout = 1", "INSERT INTO parent VALUES (1)"])
        .await?;
    for write in ["INSERT INTO audited VALUES (1)", "DELETE FROM parent"] {
        ensure!(sql::error_of(&mut writer, write).await? == 1205, "{write}");
    }
    sql::run(&mut holder, &["UNLOCK TABLES"]).await
}

async fn rollbacks_ignore_session_settings(cluster: &UpCluster) -> Result<()> {
    let mut client = cluster.connect().await?;
    let setup = [
        "USE d",
        "DROP TABLE t",
        "SET sql_mode = 'STRICT_ALL_TABLES,NO_BACKSLASH_ESCAPES' /*M! , check_constraint_checks = 0 */",
        "CREATE TABLE t (id INT PRIMARY KEY, k INT, `a\n) b` TEXT, e ENUM('a\\b'), at TIMESTAMP NOT NULL, \
         u INT UNIQUE, KEY one (k), KEY two (e) /*M! , CONSTRAINT old CHECK (k > 5) */) \
         COMMENT ' SEQUENCE=1 WITH SYSTEM VERSIONING' SHARD BY HASH (id)",
        "INSERT INTO t VALUES (1, 5, 'too long', 'a\\b', NOW(), 1), (3, 5, 'abc \r\n', 'a\\b', NOW(), 3)",
        "SET explicit_defaults_for_timestamp = 0 /*M! , check_constraint_checks = 1, sql_if_exists = 1 */",
    ];
    sql::run(&mut client, &setup).await?;
    let before = stored(cluster).await?;
    for (change, expected) in [
        ("MODIFY `a\n) b` VARCHAR(3)", 1406),
        ("DROP KEY one, MAX_ROWS = 9, MODIFY at TIMESTAMP NULL, ADD UNIQUE (k)", 1062),
        ("MODIFY e ENUM('a\\b') COMMENT 'new', MODIFY at TIMESTAMP NULL, ADD UNIQUE (k)", 1062),
    ] {
        let alter = format!("ALTER TABLE t {change} /*M! , DROP CONSTRAINT old */");
        let error = sql::error_of(&mut client, &alter).await?;
        let after = stored(cluster).await?;
        ensure!(error == expected && after == before, "{alter}: {error}, {after:?}");
    }

    let mut client = cluster.connect().await?;
    let truncated = [
        "DROP TABLE d.t",
        "CREATE TABLE d.f (f FLOAT DEFAULT 1234567.5)",
        "INSERT INTO d.f VALUES ()",
        "TRUNCATE d.f",
        "INSERT INTO d.f VALUES ()",
    ];
    sql::run(&mut client, &truncated).await?;
    ensure!(sql::value(&mut client, "SELECT f * 1e0 FROM d.f").await? == "1234567.5");
    crate::operations::ends_with(cluster, 0, &["table", "undrop", "d.t"]).await?;
    ensure!(sql::value(&mut client, "SELECT e FROM d.t WHERE u = 3").await? == "a\\b");
    Ok(())
}
