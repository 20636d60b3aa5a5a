//! Tests the round trips and rows of small statements, as EXPLAIN ANALYZE SHARDING measures them.

use anyhow::{Context, Result, ensure};
use mysql_async::{Conn, prelude::Queryable};
use shardline_tests::{Cluster, ClusterConfig, UpCluster, sql};

const ROWS: u64 = 2_000;

/// Tables `a` and `b` with the same rows. Each column's values are unique, apart from the last two.
async fn with_tables(proxies: usize) -> Result<(Cluster, Conn)> {
    let config = ClusterConfig { shards: 3, meta: 1, proxies, ..ClusterConfig::default() };
    let cluster = Cluster::start(config).await?;
    let mut client = cluster.connect(0).await?;
    sql::run(&mut client, &["CREATE DATABASE d", "USE d"]).await?;
    let row = |n: u64| {
        let (time, rare) = (1_790_000_000 + n * 86_400, u64::from(n == 7));
        format!(
            "({n}, {n} % {ROWS} + 1, 'm{n}', '0{n}', FROM_UNIXTIME({time}), {n} / 7e0, {n}, \
             '2000-01-01' + INTERVAL {n} DAY, day, 2000 + {rare}, 1 + {rare}, 0)"
        )
    };
    let rows = Vec::from_iter((1..=ROWS).map(row)).join(",");
    for name in ["a", "b"] {
        let create = format!(
            "CREATE TABLE {name} (id INT PRIMARY KEY, next INT, mail VARCHAR(20) UNIQUE, \
             digits VARCHAR(9), seen TIMESTAMP NULL, ratio DOUBLE, flags BIT(16), day DATE, \
             noon DATETIME, born YEAR, kind ENUM('common', 'rare'), n INT, KEY (seen)) \
             SHARD BY HASH (id)"
        );
        sql::run(&mut client, &[create, format!("INSERT INTO {name} VALUES {rows}")]).await?;
    }
    Ok((cluster, client))
}

struct Steps {
    names: Vec<String>,
    rows: u64,
    round_trips: u64,
}

async fn analyze(client: &mut Conn, statement: &str) -> Result<Steps> {
    let mut steps: Vec<(String, u64, u64, u64, u64)> =
        client.query(format!("EXPLAIN ANALYZE SHARDING {statement}")).await?;
    let (total, rows, bytes, round_trips, _) = steps.pop().context("no steps")?;
    let sum = steps.iter().fold((0, 0), |sum, step| (sum.0 + step.1, sum.1 + step.2));
    ensure!(total == "total" && sum == (rows, bytes) && bytes > 0, "{steps:?}");
    Ok(Steps { names: steps.into_iter().map(|step| step.0).collect(), rows, round_trips })
}

#[tokio::test(flavor = "multi_thread")]
async fn small_joins_and_upserts_take_at_most_five_round_trips() -> Result<()> {
    let (_cluster, mut client) = with_tables(1).await?;
    for statement in [
        "SELECT a.id, b.mail FROM a JOIN b ON b.id = a.next WHERE a.id IN (1, 2, 3, 4)",
        "SELECT a.id, b.n FROM a JOIN b ON b.mail = a.mail WHERE a.id IN (1, 2, 3, 4)",
        "SELECT a.id, b.mail FROM a LEFT JOIN b ON b.id = a.next ORDER BY a.id DESC LIMIT 10",
        "INSERT INTO a (id, mail) VALUES (7, 'm7') ON DUPLICATE KEY UPDATE n = n + 1",
    ] {
        // The first runs open connections and create the temporary tables.
        let mut least = u64::MAX;
        for _ in 0..20 {
            least = least.min(analyze(&mut client, statement).await?.round_trips);
        }
        ensure!((1..=5).contains(&least), "{least} round trips: {statement}");
    }
    ensure!(sql::value(&mut client, "SELECT n FROM a WHERE id = 7").await? == "20");
    ensure!(sql::error_of(&mut client, "EXPLAIN ANALYZE SHARDING SELECT x FROM a").await? == 1054);
    ensure!(sql::error_of(&mut client, "EXPLAIN ANALYZE SHARDING DROP TABLE a").await? == 1064);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_foreign_key_costs_round_trips_only_across_shards() -> Result<()> {
    let (_cluster, mut client) = with_tables(1).await?;
    // Another database, whose guard is off.
    let parents = "CREATE TABLE a (id INT PRIMARY KEY) SHARD BY HASH (id)";
    sql::run(&mut client, &["CREATE DATABASE e", "USE e", parents]).await?;
    for id in 1..1_000 {
        client.query_drop(format!("INSERT INTO a VALUES ({id})")).await?;
    }
    let mut costs = Vec::new();
    for (name, key) in [("plain", ""), ("near", "id"), ("far", "parent")] {
        let key = if key.is_empty() {
            String::new()
        } else {
            format!(", FOREIGN KEY ({key}) REFERENCES a (id)")
        };
        let create = format!(
            "CREATE TABLE {name} (id INT PRIMARY KEY, parent INT{key}) SHARD BY HASH (id) COLOCATE (a)"
        );
        client.query_drop(create).await?;
        for (first, begin) in [(1, "COMMIT"), (100, "BEGIN")] {
            client.query_drop(begin).await?;
            // The first runs open connections. The usual count of the others is that of two shards.
            let mut counts = Vec::new();
            for id in first..first + 41 {
                let insert = format!("INSERT INTO {name} VALUES ({id}, {})", id * 7 + 3);
                counts.push(analyze(&mut client, &insert).await?.round_trips);
            }
            counts.sort_unstable();
            costs.push(counts[20]);
            client.query_drop("ROLLBACK").await?;
        }
    }
    // In autocommit mode, the commit of the child row must wait for the parent's lock.
    ensure!(costs == [1, 1, 1, 1, 3, 2], "{costs:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_trigger_runs_on_the_shard_if_it_keeps_to_its_shard_key() -> Result<()> {
    let (_cluster, mut client) = with_tables(1).await?;
    let tables = [
        "CREATE TABLE posting (account INT NOT NULL, amount INT) SHARD BY HASH (account) COLOCATE (a)",
        "CREATE TABLE total (id INT PRIMARY KEY, n INT) SHARD BY HASH (id) COLOCATE (a)",
    ];
    sql::run(&mut client, &tables).await?;
    let insert = "INSERT INTO posting VALUES (1, 5), (2, 5), (3, 5), (4, 5)";
    for (body, is_native) in [
        ("INSERT INTO total VALUES (NEW.account, 1) ON DUPLICATE KEY UPDATE n = n + 1", true),
        ("UPDATE total SET n = n + NEW.amount WHERE n > 0 AND id = NEW.account", true),
        ("BEGIN DECLARE x INT; SELECT n INTO x FROM total WHERE id = NEW.account; END", true),
        ("INSERT INTO total (n, id) VALUES (NEW.account, NEW.account + 10)", false),
        ("UPDATE total SET n = n + 100 WHERE id = NEW.account AND n > 0 OR id = 11", false),
        ("UPDATE total SET id = id + 20 WHERE id = NEW.account", false),
        ("DELETE FROM total WHERE id = NEW.account + 11", false),
        ("BEGIN DECLARE id INT DEFAULT 0; DELETE FROM total WHERE id = NEW.account; END", false),
        ("REPLACE INTO total VALUES (NEW.account, 0), (9, 0)", false),
    ] {
        client
            .query_drop(format!("CREATE TRIGGER t AFTER INSERT ON posting FOR EACH ROW {body}"))
            .await?;
        let plan = sql::rows(&mut client, &format!("EXPLAIN SHARDING {insert}")).await?;
        ensure!(plan[0][0].starts_with("row by row") != is_native, "{body}: {plan:?}");
        sql::run(&mut client, &[insert, "DROP TRIGGER t"]).await?;
    }
    let totals =
        sql::rows(&mut client, "SELECT CONCAT(id, '=', n) FROM total ORDER BY id").await?.concat();
    ensure!(
        totals.join(" ") == "1=0 2=0 3=0 4=0 9=0 11=401 21=106 22=106 23=106 24=106",
        "{totals:?}"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn joins_on_every_comparable_type_fetch_only_matching_rows() -> Result<()> {
    let (_cluster, mut client) = with_tables(1).await?;
    let same = ["mail", "seen", "ratio", "flags", "born", "kind"].map(|column| (column, column));
    for (own, other) in same.into_iter().chain([("digits", "id"), ("day", "noon"), ("noon", "day")])
    {
        let join = format!("SELECT b.id FROM a JOIN b ON b.{other} = a.{own} WHERE a.id = 7");
        ensure!(sql::rows(&mut client, &join).await? == [["7"]], "{join}");
        let Steps { names, rows, .. } = analyze(&mut client, &join).await?;
        ensure!(rows < 10, "{rows} rows in {names:?}: {join}");
        let uses_index = names.iter().any(|name| name.starts_with("read the global index"));
        let last_fetch =
            names.iter().rfind(|name| name.starts_with("fetch b")).context("no fetch")?;
        ensure!(
            uses_index == (own == "mail") && !(uses_index && last_fetch.contains(',')),
            "{names:?}"
        );
    }
    let own = "SELECT x.id FROM a x JOIN a y ON y.id = x.next AND y.id % 2 ORDER BY x.id LIMIT 3";
    ensure!(sql::rows(&mut client, own).await?.concat() == ["2", "4", "6"]);
    let rows = analyze(&mut client, own).await?.rows;
    ensure!(rows < ROWS / 4, "{rows} rows");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_timestamp_in_the_repeated_hour_finds_its_partner() -> Result<()> {
    let (cluster, mut client) = with_tables(1).await?;
    const CHANGE: u64 = 1_700_000_000;
    for shard in &cluster.shards {
        let zone = [
            "INSERT INTO mysql.time_zone VALUES (9000, 'N')".to_owned(),
            "INSERT INTO mysql.time_zone_name VALUES ('Test/Autumn', 9000)".to_owned(),
            "INSERT INTO mysql.time_zone_transition_type VALUES (9000, 0, 0, 0, 'W'), (9000, 1, 3600, 1, 'S')".to_owned(),
            format!("INSERT INTO mysql.time_zone_transition VALUES (9000, 1000, 1), (9000, {CHANGE}, 0)"),
        ];
        sql::run(&mut shard.connect().await?, &zone).await?;
    }
    client.query_drop("SET time_zone = '+00:00'").await?;
    for (table, id, time) in [("a", 1, CHANGE + 1_800), ("b", 2, CHANGE + 1_800)] {
        client
            .query_drop(format!("UPDATE {table} SET seen = FROM_UNIXTIME({time}) WHERE id = {id}"))
            .await?;
    }
    client.query_drop("SET time_zone = 'Test/Autumn'").await?;
    // Without the compute node's own index, whose search key would be a local time too.
    let join = "SELECT b.id FROM a JOIN b IGNORE INDEX (seen) ON b.seen = a.seen WHERE a.id = 1";
    ensure!(sql::rows(&mut client, join).await? == [["2"]]);
    Ok(())
}

/// Returns how many commands that read table `a` the shards get for a statement of the client.
async fn commands(cluster: &Cluster, client: &mut Conn, statement: &str) -> Result<u64> {
    let mut servers = Vec::new();
    for shard in &cluster.shards {
        servers.push(shard.connect().await?);
    }
    let start = ["SET GLOBAL log_output = 'TABLE'", "SET GLOBAL general_log = 1"];
    for server in &mut servers {
        sql::run(server, &["SET GLOBAL general_log = 0", "TRUNCATE mysql.general_log"]).await?;
        sql::run(server, &start).await?;
    }
    client.query_drop(statement).await?;
    let mut count = 0;
    for server in &mut servers {
        let logged = "SELECT COUNT(*) FROM mysql.general_log WHERE argument REGEXP 'FROM[ ]a '";
        count += sql::value(server, logged).await?.parse::<u64>()?;
    }
    Ok(count)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_procedure_on_one_shard_is_one_command_and_can_be_replaced() -> Result<()> {
    let (cluster, mut client) = with_tables(2).await?;
    let step = "SELECT n INTO v FROM a WHERE id = k; UPDATE a SET n = v + 1 WHERE id = k; ";
    let create = |steps: usize| {
        let body = step.repeat(steps);
        format!(
            "CREATE PROCEDURE p(k INT) BEGIN DECLARE v INT; START TRANSACTION; {body}COMMIT; END"
        )
    };
    let mut other = cluster.connect(1).await?;
    sql::run(&mut client, &[&create(4), "CALL p(7)"]).await?;
    other.query_drop("CALL d.p(7)").await?;
    let count = commands(&cluster, &mut client, "CALL p(7)").await?;
    let is_mariadb = sql::value(&mut client, "SELECT VERSION()").await?.contains("MariaDB");
    // MySQL has no anonymous blocks.
    ensure!(count == if is_mariadb { 1 } else { 4 }, "{count} commands");
    sql::run(&mut client, &["DROP PROCEDURE p", &create(1)]).await?;
    other.query_drop("CALL d.p(7)").await?;
    ensure!(sql::value(&mut client, "SELECT n FROM a WHERE id = 7").await? == "13");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn round_trips_of_batched_writes_do_not_grow_with_their_rows() -> Result<()> {
    let (_cluster, mut client) = with_tables(1).await?;
    let mut setup = vec![
        "CREATE TABLE account (id INT PRIMARY KEY, balance INT) SHARD BY HASH (id)".to_owned(),
        "CREATE TABLE history (id BIGINT AUTO_INCREMENT PRIMARY KEY, account INT, amount INT) SHARD BY HASH (id)".to_owned(),
        "CREATE TABLE node (id INT PRIMARY KEY, parent INT, FOREIGN KEY (parent) REFERENCES node (id)) SHARD BY HASH (id)".to_owned(),
        "INSERT INTO node VALUES (0, NULL)".to_owned(),
    ];
    for (event, row) in [("INSERT", "NEW"), ("UPDATE", "NEW"), ("DELETE", "OLD")] {
        setup.push(format!(
            "CREATE TRIGGER on_{event} AFTER {event} ON account FOR EACH ROW \
             INSERT INTO history (account, amount) VALUES ({row}.id, {row}.balance)"
        ));
    }
    sql::run(&mut client, &setup).await?;

    // The rows fill three batches.
    let rows = Vec::from_iter((1..=2_500).map(|id| format!("({id}, {})", id - 1))).join(",");
    for statement in [
        format!("INSERT INTO node VALUES {rows}"),
        format!("INSERT INTO account VALUES {rows}"),
        "UPDATE IGNORE account SET balance = balance + 1".to_owned(),
        "DELETE FROM account".to_owned(),
    ] {
        let steps = analyze(&mut client, &statement).await?;
        ensure!(steps.round_trips < 100, "{}: {} round trips", &statement[..19], steps.round_trips);
    }
    let appended =
        sql::rows(&mut client, "SELECT COUNT(*), SUM(account - amount) FROM history").await?;
    assert_eq!(appended, [["7500", "2500"]]);

    let plan =
        sql::rows(&mut client, "EXPLAIN SHARDING UPDATE account SET balance = 0").await?.concat();
    ensure!(
        plan.iter().any(|it| it.contains("fire trigger on_UPDATE (needs the proxy): appends to")),
        "{plan:?}"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_trigger_on_other_tables_costs_only_its_own_statements_per_row() -> Result<()> {
    let (_cluster, mut client) = with_tables(1).await?;
    let trigger = "CREATE TRIGGER adding AFTER UPDATE ON a FOR EACH ROW UPDATE b SET n = n + NEW.n WHERE id = NEW.next";
    sql::run(&mut client, &[trigger]).await?;

    let steps = analyze(&mut client, "UPDATE a SET n = id WHERE id <= 200").await?;
    ensure!(steps.round_trips < 250, "{} round trips", steps.round_trips);
    assert_eq!(sql::value(&mut client, "SELECT SUM(n) FROM b WHERE n = id - 1").await?, "20100");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_assumption_about_conflicts_restarts_the_statement() -> Result<()> {
    let (_cluster, mut client) = with_tables(1).await?;
    sql::run(&mut client, &["CREATE TABLE c (id INT PRIMARY KEY, n INT) SHARD BY HASH (id)"])
        .await?;
    let source = |first: u64| {
        format!("INTO c SELECT next, 0 FROM a WHERE id BETWEEN {first} AND {first} + 19")
    };
    let ignore = |first| format!("INSERT IGNORE {}", source(first));
    let upsert = |first| format!("INSERT {} ON DUPLICATE KEY UPDATE c.n = c.n + 1", source(first));

    // Each series ends with half of its keys new.
    let series = [
        (ignore(100), 20),
        (ignore(120), 20),
        (ignore(130), 10),
        (upsert(100), 40),
        (upsert(100), 40),
        (upsert(140), 30),
    ];
    for (statement, affected) in series {
        client.query_drop(&statement).await?;
        assert_eq!(client.affected_rows(), affected, "{statement}");
    }
    assert_eq!(sql::rows(&mut client, "SELECT COUNT(*), SUM(n) FROM c").await?, [["60", "50"]]);

    // The assumption expires, so a slow run may not use it every time.
    let mut looks_up = true;
    for first in (200..400).step_by(20) {
        let steps = analyze(&mut client, &ignore(first)).await?;
        looks_up &= steps.names.iter().any(|it| it.starts_with("find the conflicting rows"));
    }
    ensure!(!looks_up, "no INSERT IGNORE assumed that its keys are new");
    Ok(())
}

mod slow {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn writes_with_a_trigger_read_more_rows_than_fit_in_a_buffer() -> Result<()> {
        let (_cluster, mut client) = with_tables(1).await?;
        let setup = [
            "CREATE TABLE wide (id INT PRIMARY KEY, n INT, body MEDIUMTEXT) SHARD BY HASH (id)",
            "CREATE TABLE sizes (id INT PRIMARY KEY, length INT) SHARD BY HASH (id)",
            "CREATE TRIGGER measure AFTER UPDATE ON wide FOR EACH ROW INSERT INTO sizes VALUES (OLD.id + 1, LENGTH(OLD.body))",
        ];
        sql::run(&mut client, &setup).await?;
        let inserts = Vec::from_iter(
            (0..140).map(|id| format!("INSERT INTO wide VALUES ({id}, 0, REPEAT('x', 500000))")),
        );
        sql::run(&mut client, &inserts).await?;

        sql::run(&mut client, &["UPDATE wide SET n = 1"]).await?;
        let found = sql::rows(&mut client, "SELECT COUNT(*), SUM(length) FROM sizes").await?;
        assert_eq!(found, [["140", "70000000"]]);

        let others = [
            "DELETE FROM sizes",
            "UPDATE wide JOIN a ON a.id = wide.id + 1 SET wide.n = a.next",
            "CREATE TABLE copy LIKE wide",
            "CREATE TRIGGER copied AFTER INSERT ON copy FOR EACH ROW INSERT INTO sizes VALUES (-NEW.id, NEW.n)",
            "INSERT INTO copy SELECT * FROM wide",
        ];
        sql::run(&mut client, &others).await?;
        let found = sql::rows(&mut client, "SELECT COUNT(*), SUM(length) FROM sizes").await?;
        assert_eq!(found, [["280", "70010010"]]);
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn last_insert_id_with_an_argument_is_in_the_response() -> Result<()> {
    let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
    let mut client = cluster.connect().await?;
    let schema = [
        "CREATE DATABASE d",
        "USE d",
        "CREATE TABLE t (id INT AUTO_INCREMENT PRIMARY KEY, code INT NOT NULL UNIQUE, n INT) SHARD BY HASH (id)",
        "CREATE TRIGGER added AFTER INSERT ON t FOR EACH ROW SET @added = NEW.id",
        "INSERT INTO t VALUES (7, 2, 40)",
    ];
    sql::run(&mut client, &schema).await?;
    let upsert = "INSERT INTO t (code) VALUES (2) ON DUPLICATE KEY UPDATE id = LAST_INSERT_ID(id)";
    let trigger =
        "CREATE TRIGGER changed BEFORE UPDATE ON t FOR EACH ROW SET @changed = NEW.id + NEW.n";
    for (statement, id) in [
        (upsert, Some(7)),
        (upsert, Some(7)),
        ("UPDATE t SET n = LAST_INSERT_ID(n + 1)", Some(41)),
        ("UPDATE t SET n = n + 1", None),
        // A server does not report the value after a trigger has run.
        (trigger, None),
        (upsert, None),
        ("UPDATE t SET n = LAST_INSERT_ID(n + 1)", None),
    ] {
        sql::run(&mut client, &[statement]).await?;
        assert_eq!(client.last_insert_id(), id, "{statement}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn upsert_finds_the_current_row_of_a_system_versioned_table() -> Result<()> {
    let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
    let mut client = cluster.connect().await?;
    let script = [
        "CREATE DATABASE d",
        "USE d",
        "CREATE TABLE t (id INT PRIMARY KEY, balance INT) WITH SYSTEM VERSIONING SHARD BY HASH (id)",
        "INSERT INTO t VALUES (1, 100)",
        "INSERT INTO t VALUES (2, 200)",
        "INSERT INTO t VALUES (1, 5) ON DUPLICATE KEY UPDATE id = id, balance = balance + VALUES(balance)",
        "INSERT IGNORE INTO t SELECT 3 - id, 7 FROM t",
    ];
    sql::run(&mut client, &script).await?;
    let rows = sql::rows(&mut client, "SELECT * FROM t ORDER BY id").await?;
    assert_eq!(rows, [["1", "105"], ["2", "200"]]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn recovery_aborts_no_commit_of_a_client_that_sets_its_clock() -> Result<()> {
    let cluster = UpCluster::start(&["--shards", "3", "--compute", "0"], None).await?;
    let mut client = cluster.connect().await?;
    let schema = [
        "CREATE DATABASE d",
        "CREATE TABLE d.t (id INT PRIMARY KEY, n INT) BROADCAST",
        "INSERT INTO d.t VALUES (1, 0)",
    ];
    sql::run(&mut client, &schema).await?;
    for clock in ["SET timestamp = 1700000000", "SET timestamp = 2100000000"] {
        sql::run(&mut client, &[clock]).await?;
        for _ in 0..300 {
            sql::run(&mut client, &["BEGIN", "UPDATE d.t SET n = n + 1", "COMMIT"]).await?;
        }
    }
    assert_eq!(sql::rows(&mut client, "SELECT n FROM d.t").await?, [["600"]]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn client_found_rows_counts_the_rows_that_update_ignore_skips() -> Result<()> {
    let (cluster, mut client) = with_tables(1).await?;
    let create = "CREATE TABLE c (id INT PRIMARY KEY, a INT, FOREIGN KEY (a) REFERENCES a (id)) SHARD BY HASH (id)";
    sql::run(&mut client, &[create, "INSERT INTO c VALUES (1, 1), (2, 1), (3, 2)"]).await?;
    let options = mysql_async::OptsBuilder::from_opts(client.opts().clone());
    let mut counting = sql::connect(options.client_found_rows(true)).await?;
    for (client, expected) in [(&mut client, 0), (&mut counting, 3)] {
        client.query_drop("UPDATE IGNORE d.c SET a = -1").await?;
        assert_eq!(client.affected_rows(), expected);
    }
    drop(cluster);
    Ok(())
}
