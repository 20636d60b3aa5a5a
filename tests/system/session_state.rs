//! Tests session state isolation: many sessions share a few backend connections that are killed
//! repeatedly, and each must behave as on a dedicated connection.

use anyhow::{Context, Result, ensure};
use mysql_async::{Conn, SslOpts, prelude::Queryable};
use shardline_tests::{
    Cluster, ClusterConfig, Server,
    random::{self, Random},
    server::is_mysql,
    sql, wait,
};
use std::time::{Duration, Instant};

const SESSIONS: usize = 12;
const STEPS: usize = 1_500;
/// Number of steps between kills of all backend connections.
const LOSS_EVERY: usize = 100;

const SCHEMA: [&str; 5] = [
    "CREATE DATABASE a",
    "CREATE DATABASE b",
    "CREATE TABLE a.t (id INT NOT NULL PRIMARY KEY, v VARCHAR(20)) /*!999999 SHARD BY HASH (id) */",
    "CREATE TABLE b.t (id INT NOT NULL PRIMARY KEY, v VARCHAR(20))",
    "INSERT INTO b.t VALUES (1, 'one')",
];

/// Generates the next statement of session `own`.
fn statement(random: &mut Random, own: usize) -> String {
    let key = own * 1_000 + random.below(20);
    let number = random.between(0, 9);
    match random.below(26) {
        0 => format!("SET @a = {number}"),
        1 => format!("SET @a = 'text {number}', @b = {number}.50"),
        2 => "SELECT @a, @b, @c".into(),
        3 => format!("SET time_zone = '+0{number}:00'"),
        4 => "SELECT @@time_zone, FROM_UNIXTIME(0)".into(),
        5 => format!(
            "SET sql_mode = '{}'",
            random.of(&["", "ANSI_QUOTES", "PIPES_AS_CONCAT", "STRICT_ALL_TABLES"])
        ),
        6 => "SELECT @@sql_mode, 'a' || 'b'".into(),
        7 => format!(
            "SET NAMES {}",
            random.of(&["latin1", "utf8mb4", "utf8mb4 COLLATE utf8mb4_bin"])
        ),
        8 => "SELECT @@character_set_client, @@collation_connection, 'a' = 'A'".into(),
        9 => format!("USE {}", random.of(&["a", "b"])),
        10 => "SELECT DATABASE(), COUNT(*) FROM t WHERE id < 10".into(),
        11 => format!("SET group_concat_max_len = {}", 1_000 + number),
        12 => "SELECT @@group_concat_max_len, @@sql_select_limit, @@autocommit".into(),
        13 => random
            .of(&[
                "BEGIN",
                "START TRANSACTION READ ONLY",
                "SET autocommit = 0",
                "SET autocommit = 1",
            ])
            .into(),
        14 | 15 => random.of(&["COMMIT", "ROLLBACK", "SAVEPOINT s", "ROLLBACK TO s"]).into(),
        16 | 17 => format!("REPLACE INTO a.t VALUES ({key}, '{number}')"),
        18 => format!("UPDATE a.t SET v = CONCAT(v, 'x') WHERE id = {key}"),
        19 => format!("DELETE FROM a.t WHERE id = {key}"),
        20 => {
            format!("SELECT * FROM a.t WHERE id BETWEEN {0} AND {0} + 999 ORDER BY id", own * 1_000)
        }
        21 => format!("SELECT v FROM a.t WHERE id = {key}"),
        22 => format!("SELECT LAST_INSERT_ID({number})"),
        23 => "SELECT LAST_INSERT_ID(), ROW_COUNT(), FOUND_ROWS()".into(),
        24 => format!("PREPARE p FROM 'SELECT @a, {number}, ?'"),
        _ => "EXECUTE p USING @b".into(),
    }
}

/// Returns the rows, or the error number.
async fn said(client: &mut Conn, statement: &str) -> Result<String> {
    match sql::rows(client, statement).await {
        Ok(rows) => Ok(format!("{rows:?}")),
        Err(error) => {
            let number = error.downcast_ref().and_then(sql::error_number);
            Ok(format!("error {}", number.with_context(|| format!("{error:#}"))?))
        }
    }
}

/// Kills all idle connections from the proxies to the shards.
async fn lose_all(cluster: &Cluster) -> Result<()> {
    for shard in &cluster.shards {
        let mut direct = shard.connect().await?;
        let idle = "SELECT id FROM information_schema.processlist \
                    WHERE command = 'Sleep' AND id <> CONNECTION_ID()";
        for id in sql::rows(&mut direct, idle).await?.concat() {
            // It may be gone already.
            let _ = direct.query_drop(format!("KILL {id}")).await;
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn each_session_sees_its_own_state() -> Result<()> {
    let seed = random::number("SHARDLINE_SEED", 7);
    let yaml = "limits: {shard_connections_max: 14}\n".to_owned();
    let config = ClusterConfig { shards: 2, meta: 1, proxies: 1, yaml, ..Default::default() };
    let (cluster, server) = (Cluster::start(config).await?, Server::start().await?);
    sql::run(&mut cluster.connect(0).await?, &SCHEMA).await?;
    sql::run(&mut server.connect().await?, &SCHEMA).await?;
    let mut sessions = Vec::new();
    for _ in 0..SESSIONS {
        let mut both = (cluster.connect(0).await?, server.connect().await?);
        // They must not wait for one another: nobody would go on.
        let level = ["SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED"];
        sql::run(&mut both.0, &level).await?;
        sql::run(&mut both.1, &level).await?;
        sessions.push(both);
    }
    let mut random = Random::new(seed);
    let mut differences = Vec::new();
    for step in 0..STEPS {
        let own = random.below(SESSIONS);
        let (here, there) = &mut sessions[own];
        let statement = statement(&mut random, own);
        let (ours, theirs) = (said(here, &statement).await?, said(there, &statement).await?);
        if ours != theirs {
            differences.push(format!(
                "step {step}, session {own}: {statement}: {ours}, one server says {theirs}"
            ));
        }
        if step % LOSS_EVERY == LOSS_EVERY - 1 {
            // What a transaction has done is lost with its connection, as on a server.
            for (here, there) in &mut sessions {
                sql::run(here, &["COMMIT"]).await?;
                sql::run(there, &["COMMIT"]).await?;
            }
            lose_all(&cluster).await?;
        }
    }
    ensure!(differences.is_empty(), "with seed {seed}:\n{}", differences.join("\n"));
    Ok(())
}

/// Runs one round of client work that leaves no lasting change.
async fn round(client: &mut Conn, random: &mut Random, own: usize) -> Result<()> {
    let key = own * 1_000 + random.below(100);
    match random.below(8) {
        0 => {
            let count: Option<i64> =
                client.exec_first("SELECT COUNT(*) FROM a.t WHERE v <> ?", ("x",)).await?;
            ensure!(count.is_some());
        }
        1 => {
            let rows: Vec<String> =
                client.exec("SELECT REPEAT('y', 20000) FROM b.t WHERE id = ?", (1,)).await?;
            ensure!(rows.len() == 1 && rows[0].len() == 20_000);
        }
        2 => {
            // As many texts as there are numbers, each prepared.
            let sql = format!("SELECT ? + {}", random.below(100_000));
            let statement = client.prep(sql).await?;
            client.exec_drop(&statement, (1,)).await?;
            client.close(statement).await?;
        }
        3 => {
            sql::run(client, &["BEGIN"]).await?;
            client.exec_drop("REPLACE INTO a.t VALUES (?, 'z')", (key,)).await?;
            sql::run(client, &[random.of(&["COMMIT", "ROLLBACK"])]).await?;
        }
        4 => {
            let temporary = "CREATE TEMPORARY TABLE b.own AS SELECT * FROM b.t";
            sql::run(client, &[temporary, "DROP TEMPORARY TABLE b.own"]).await?;
        }
        5 => {
            let lock = format!("SELECT GET_LOCK('of {own}', 5), RELEASE_LOCK('of {own}')");
            ensure!(sql::rows(client, &lock).await? == [["1", "1"]]);
        }
        6 => ensure!(sql::error_of(client, "SELECT nothing FROM a.t").await? == 1054),
        _ => {
            client.exec_drop("DELETE FROM a.t WHERE id = ?", (key,)).await?;
            client.reset().await?;
        }
    }
    Ok(())
}

/// Repeatedly connects, runs statements, and disconnects cleanly or abruptly.
async fn client(options: mysql_async::Opts, own: usize, until: Instant) -> Result<u64> {
    let (mut random, mut statements) = (Random::part(11, own as u64), 0);
    while Instant::now() < until {
        let mut client = sql::connect(options.clone()).await?;
        for _ in 0..random.below(60) + 1 {
            round(&mut client, &mut random, own).await.with_context(|| format!("client {own}"))?;
            statements += 1;
        }
        if random.percent(70) {
            client.disconnect().await?;
        }
    }
    Ok(statements)
}

/// `SHARDLINE_SOAK_S` sets the duration in seconds; the default is a few seconds.
#[tokio::test(flavor = "multi_thread")]
async fn nothing_leaks_while_many_clients_come_and_go() -> Result<()> {
    let seconds = random::number("SHARDLINE_SOAK_S", 12);
    let config = ClusterConfig { shards: 2, meta: 1, proxies: 1, ..Default::default() };
    let cluster = Cluster::start(config).await?;
    let mut root = cluster.connect(0).await?;
    sql::run(&mut root, &SCHEMA).await?;
    let anybody = SslOpts::default().with_danger_accept_invalid_certs(true);
    let options: mysql_async::Opts = cluster.options(0).ssl_opts(anybody).into();
    let mut memory = Vec::new();
    let mut statements = 0;
    // The first part is for what is kept once: caches, connections, threads.
    for part in [1, 2, 3] {
        let until = Instant::now() + Duration::from_secs(seconds) / 3;
        let clients = (0..200).map(|own| tokio::spawn(client(options.clone(), own, until)));
        for client in clients.collect::<Vec<_>>() {
            statements += client.await??;
        }
        wait::until("all sessions have ended", Duration::from_secs(20), || async {
            let mut root = cluster.connect(0).await?;
            let left = sql::rows(&mut root, "SHOW PROCESSLIST").await?;
            ensure!(left.len() <= 2, "{left:?}");
            let used: Vec<String> = sql::rows(&mut root, "SHOW SHARDS")
                .await?
                .into_iter()
                .map(|row| row[3].clone())
                .collect();
            ensure!(used.iter().all(|count| count == "0"), "connections in use: {used:?}");
            Ok(())
        })
        .await?;
        memory.push(cluster.proxies[0].process.resident_kib()?);
        eprintln!("part {part}: {statements} rounds so far, {} KiB", memory[memory.len() - 1]);
    }
    for shard in &cluster.shards {
        let mut direct = shard.connect().await?;
        let kept = "SHOW GLOBAL STATUS LIKE 'Prepared_stmt_count'";
        let kept: u64 = sql::rows(&mut direct, kept).await?[0][1].parse()?;
        // Connections keep up to 512 each.
        ensure!(kept <= 64 * 512, "{kept} statements stay prepared");
        let tables = sql::rows(&mut direct, "SHOW TABLES FROM b").await?;
        ensure!(tables.len() == 1, "{tables:?}");
    }
    ensure!(statements > 2_000, "only {statements} rounds");
    ensure!(memory[2] < memory[1] + memory[1] / 5 + 16 * 1_024, "memory grows: {memory:?} KiB");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_prepared_statement_keeps_the_syntax_of_its_sql_mode() -> Result<()> {
    let config = ClusterConfig { shards: 2, meta: 1, proxies: 1, ..ClusterConfig::default() };
    let cluster = Cluster::start(config).await?;
    let mut client = cluster.connect(0).await?;
    sql::run(&mut client, &SCHEMA).await?;
    let mode = |name: &str| format!("SET sql_mode = '{name}'");
    let names = |collation: &str| format!("SET NAMES utf8mb4 COLLATE {collation}");
    let settings = "SELECT @@sql_mode, @@collation_connection, 'a' = 'A', 1 || 0";
    // A value, or error 1615.
    for (prepared_with, value, executed_with, expected) in [
        (mode("ANSI_QUOTES"), r#""id""#, mode(""), Some("7")),
        (mode(""), r#""id""#, mode("ANSI"), Some("id")),
        (mode(""), "id || 0", mode("ANSI"), Some("1")),
        (mode("NO_BACKSLASH_ESCAPES"), r"'C:\new\'", mode(""), Some(r"C:\new\")),
        (mode(""), r"'it\'s'", mode("NO_BACKSLASH_ESCAPES"), Some("it's")),
        (mode("ANSI"), "id || 0", mode(""), Some("70")),
        (mode("ANSI"), "id || 'sql_mode'", mode(""), Some("7sql_mode")),
        (mode("HIGH_NOT_PRECEDENCE"), "NOT id BETWEEN 1 AND 2", mode(""), Some("0")),
        (mode("IGNORE_SPACE"), "TRIM (' a')", "SET sql_mode = DEFAULT".to_owned(), Some("a")),
        (
            mode(""),
            "'a_' LIKE 'a\\\\_'",
            mode("NO_BACKSLASH_ESCAPES"),
            (!is_mysql()).then_some("1"),
        ),
        (mode(""), "CAST(1.23456789 AS REAL)", mode("REAL_AS_FLOAT"), Some("1.23456789")),
        (mode(""), "COALESCE('', 'x')", mode("EMPTY_STRING_IS_NULL"), Some("")),
        (names("utf8mb4_bin"), "'a' = 'A'", names("utf8mb4_general_ci"), Some("0")),
        ("SET NAMES utf8mb4".to_owned(), "'é'", "SET NAMES latin1".to_owned(), None),
    ] {
        if value.contains(if is_mysql() { "COALESCE" } else { "REAL" }) {
            // Only the other server has this mode or cast.
            continue;
        }
        let update = format!("UPDATE a.t SET v = {value} WHERE id > 0");
        let hex: String = update.bytes().map(|it| format!("{it:02x}")).collect();
        let prepare = format!("SET @text = CONVERT(x'{hex}' USING utf8mb4)");
        sql::run(&mut client, &[&prepared_with, &prepare, "PREPARE named FROM @text"]).await?;
        let binary = client.prep(&update).await?;
        sql::run(&mut client, &[&executed_with]).await?;
        let before = sql::rows(&mut client, settings).await?;
        for is_binary in [false, true] {
            sql::run(&mut client, &["REPLACE INTO a.t VALUES (7, 'old')"]).await?;
            let done = if is_binary {
                client.exec_drop(&binary, ()).await
            } else {
                client.query_drop("EXECUTE named").await
            };
            let error = done.err().map(|it| sql::error_number(&it));
            ensure!(error == expected.is_none().then_some(Some(1615)), "{update}: {error:?}");
            let stored = sql::value(&mut client, "SELECT v FROM a.t").await?;
            ensure!(stored == expected.unwrap_or("old"), "{update}: {stored}");
        }
        ensure!(sql::rows(&mut client, settings).await? == before, "{update}");
        client.close(binary).await?;
    }

    // The servers differ in the collation of parameters.
    let mut answers = Vec::new();
    for mut client in [client, cluster.shards[0].connect().await?] {
        sql::run(&mut client, &[names("utf8mb4_general_ci")]).await?;
        let compare = client.prep("SELECT IF(? = ?, 'same', 'other')").await?;
        sql::run(&mut client, &[names("utf8mb4_bin")]).await?;
        answers.push(client.exec_first::<String, _, _>(&compare, ("a", "A")).await?);
    }
    ensure!(answers[0] == answers[1], "{answers:?}");
    Ok(())
}
