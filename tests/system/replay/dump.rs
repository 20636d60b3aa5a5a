//! Tests dumps through the proxy: restoring into an empty cluster (sharding is preserved) and into
//! a plain server, consistency across shards, and sharding a plain server's dump by the rules in
//! `cluster.yaml`.

use anyhow::{Context, Result, bail, ensure};
use mysql_async::{Conn, prelude::Queryable};
use shardline_model::catalog::TableKind;
use shardline_tests::{Server, UpCluster, server::mysql_tool, sql};
use std::{
    fs,
    path::Path,
    process::Stdio,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::process::Command;

/// Timeout for a tool.
const LIMIT: Duration = Duration::from_secs(120);
const TABLES: [&str; 4] = ["customers", "orders", "countries", "notes"];
const CUSTOMERS: u32 = 120;

const SCHEMA: [&str; 6] = [
    "CREATE DATABASE shop",
    "USE shop",
    "CREATE TABLE customers (id BIGINT NOT NULL AUTO_INCREMENT PRIMARY KEY, name VARCHAR(40) CHARACTER SET utf8mb4, \
     raw VARBINARY(40), born DATE, seen TIMESTAMP NULL, balance DECIMAL(12,2) NOT NULL) SHARD BY HASH (id)",
    "CREATE TABLE orders (customer_id BIGINT NOT NULL, line INT NOT NULL, amount DOUBLE, PRIMARY KEY (customer_id, line), \
     CONSTRAINT fk FOREIGN KEY (customer_id) REFERENCES customers (id)) SHARD BY HASH (customer_id) COLOCATE (customers)",
    "CREATE TABLE countries (code CHAR(2) PRIMARY KEY, name VARCHAR(40)) BROADCAST",
    "CREATE TABLE notes (id INT AUTO_INCREMENT PRIMARY KEY, body TEXT)",
];

/// Connection parameters of a tool.
#[derive(Clone, Copy)]
pub(crate) struct Target<'a> {
    port: u16,
    user: &'a str,
    password: &'a str,
}

impl<'a> Target<'a> {
    /// The proxy, as root.
    pub(crate) fn of(cluster: &UpCluster) -> Self {
        Target { port: cluster.sql_port(), user: "root", password: "" }
    }

    fn arguments(&self) -> [String; 5] {
        [
            "--no-defaults".to_owned(),
            "--protocol=tcp".to_owned(),
            "--host=127.0.0.1".to_owned(),
            format!("--port={}", self.port),
            format!("--user={}", self.user),
        ]
    }
}

/// Runs a tool to completion. Returns its output, or its error output as the error.
pub(crate) async fn run(
    program: &Path,
    target: Target<'_>,
    arguments: &[&str],
    input: Stdio,
) -> Result<Vec<u8>> {
    let tool = Command::new(program)
        .args(target.arguments())
        .args(arguments)
        .env("MYSQL_PWD", target.password)
        .stdin(input)
        .kill_on_drop(true)
        .output();
    let output = tokio::time::timeout(LIMIT, tool).await.context("the tool does not end")?;
    let output = output.with_context(|| format!("running {}", program.display()))?;
    let said = String::from_utf8_lossy(&output.stderr);
    if !output.status.success() {
        bail!("{} {arguments:?}: {}: {said}", program.display(), output.status);
    }
    Ok(output.stdout)
}

async fn load(target: Target<'_>, dump: &Path) -> Result<()> {
    let input = Stdio::from(fs::File::open(dump)?);
    let client = Path::new("mariadb");
    run(client, target, &["--skip-ssl"], input)
        .await
        .with_context(|| dump.display().to_string())?;
    Ok(())
}

async fn fill(connection: &mut Conn) -> Result<()> {
    sql::run(connection, &SCHEMA).await?;
    let insert = "INSERT INTO customers (name, raw, born, seen, balance) VALUES (?, ?, ?, ?, 100)";
    for number in 0..CUSTOMERS {
        let raw: Vec<u8> = (0..16).map(|byte| (byte * 17 + number) as u8).collect();
        let name = format!("Zoë \\ '{number}' \"名\" 😀");
        let born =
            (number % 7 > 0).then(|| format!("19{:02}-02-{:02}", number % 100, 1 + number % 28));
        connection.exec_drop(insert, (name, raw, born, "2026-03-29 01:30:00")).await?;
    }
    let statements = [
        "INSERT INTO orders SELECT id, 1, id / 7 FROM customers",
        "INSERT INTO orders SELECT id, 2, -id FROM customers",
        "INSERT INTO countries VALUES ('de', 'Deutschland'), ('fr', 'République'), ('jp', '日本')",
        "INSERT INTO notes (body) VALUES ('one'), (REPEAT('x', 20000)), (NULL)",
    ];
    sql::run(connection, &statements).await
}

async fn contents(connection: &mut Conn) -> Result<Vec<Vec<Vec<String>>>> {
    let mut all = Vec::new();
    sql::run(connection, &["SET time_zone = '+00:00', NAMES utf8mb4"]).await?;
    for table in TABLES {
        let raw = if table == "customers" { "*, HEX(raw)" } else { "*" };
        all.push(
            sql::rows(connection, &format!("SELECT {raw} FROM shop.{table} ORDER BY 1, 2")).await?,
        );
    }
    Ok(all)
}

async fn same_on(expected: &[Vec<Vec<String>>], connection: &mut Conn) -> Result<()> {
    let found = contents(connection).await?;
    for ((table, one), other) in TABLES.iter().zip(expected).zip(&found) {
        ensure!(one == other, "{table} has {} rows, and {} before", other.len(), one.len());
    }
    Ok(())
}

/// Returns each table's distribution type.
async fn kinds(cluster: &UpCluster) -> Result<Vec<&'static str>> {
    let catalog = cluster.catalog().await?;
    let kind = |name: &&str| match catalog.table("shop", name).map(|table| &table.kind) {
        Some(TableKind::Sharded(_)) => "sharded",
        Some(TableKind::Broadcast) => "broadcast",
        Some(TableKind::Single { .. }) => "single",
        None => "missing",
    };
    Ok(TABLES.iter().map(kind).collect())
}

async fn plain_server() -> Result<Server> {
    let server = Server::start().await?;
    let mut root = server.connect().await?;
    sql::run(&mut root, &["CREATE USER dumper", "GRANT ALL ON *.* TO dumper"]).await?;
    root.disconnect().await?;
    Ok(server)
}

#[tokio::test(flavor = "multi_thread")]
async fn dumps_restore_into_a_cluster_and_into_a_server() -> Result<()> {
    let ways = [&["--skip-ssl"][..], &["--skip-ssl", "--single-transaction", "--hex-blob"]];
    dump_and_restore(Path::new("mariadb-dump"), &ways).await
}

#[tokio::test(flavor = "multi_thread")]
async fn dumps_by_mysqldump_restore_into_a_cluster_and_into_a_server() -> Result<()> {
    // Without --column-statistics=0 the tool asks for tables that MariaDB does not have.
    let arguments = ["--ssl-mode=DISABLED", "--column-statistics=0", "--single-transaction"];
    dump_and_restore(&mysql_tool("mysqldump")?, &[&arguments]).await
}

fn with_bom_and_crlf(text: &[u8]) -> Vec<u8> {
    let lines = Vec::from_iter(text.split(|byte| *byte == b'\n'));
    ["\u{feff}".as_bytes(), &lines.join(&b"\r\n"[..])].concat()
}

/// Dumps with each list of arguments in `ways`, and restores each dump.
async fn dump_and_restore(program: &Path, ways: &[&[&str]]) -> Result<()> {
    let source = UpCluster::start(&[], None).await?;
    let mut root = source.connect().await?;
    fill(&mut root).await?;
    let expected = contents(&mut root).await?;
    let (target, plain) = (UpCluster::start(&[], None).await?, plain_server().await?);
    let on_plain = Target { port: plain.port(), user: "dumper", password: "" };
    let folder = target.dir();
    for (number, arguments) in ways.iter().enumerate() {
        let mut arguments = arguments.to_vec();
        arguments.extend(["--databases", "shop"]);
        let text = run(program, Target::of(&source), &arguments, Stdio::null()).await?;
        let dump = folder.join(format!("dump-{number}.sql"));
        // The second dump has been through an editor on Windows.
        fs::write(&dump, if number == 1 { with_bom_and_crlf(&text) } else { text })?;
        for to in [Target::of(&target), on_plain] {
            load(to, &dump)
                .await
                .with_context(|| format!("{} {arguments:?}", program.display()))?;
        }
        same_on(&expected, &mut target.connect().await?).await.context("in the cluster")?;
        same_on(&expected, &mut plain.connect().await?).await.context("on the server")?;
        ensure!(kinds(&target).await? == ["sharded", "sharded", "broadcast", "single"]);
        sql::run(&mut target.connect().await?, &["DROP DATABASE shop"]).await?;
        sql::run(&mut plain.connect().await?, &["DROP DATABASE shop"]).await?;
    }
    let asks = ["--skip-ssl", "--single-transaction", "--master-data", "--databases", "shop"];
    let refused = run(Path::new("mariadb-dump"), Target::of(&source), &asks, Stdio::null()).await;
    let told = refused.err().context("--master-data told a place in one shard's binlog")?;
    ensure!(format!("{told:#}").contains("shardline cdc enable"), "{told:#}");
    Ok(())
}

/// Runs transfers until stopped.
async fn transfer(mut connection: Conn, stop: Arc<AtomicBool>) -> Result<u64> {
    let mut done = 0;
    while !stop.load(Ordering::Relaxed) {
        let (from, to) =
            (1 + done % u64::from(CUSTOMERS), 1 + (done * 7 + 3) % u64::from(CUSTOMERS));
        connection.query_drop("BEGIN").await?;
        let take = format!("UPDATE shop.customers SET balance = balance - 1 WHERE id = {from}");
        let give = format!("UPDATE shop.customers SET balance = balance + 1 WHERE id = {to}");
        connection.query_drop(take).await?;
        connection.query_drop(give).await?;
        connection.query_drop("COMMIT").await?;
        done += 1;
    }
    Ok(done)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dump_is_of_one_moment_while_money_moves() -> Result<()> {
    let source = UpCluster::start(&[], None).await?;
    let mut root = source.connect().await?;
    fill(&mut root).await?;
    let plain = plain_server().await?;
    let on_plain = Target { port: plain.port(), user: "dumper", password: "" };
    let stop = Arc::new(AtomicBool::new(false));
    let moving = tokio::spawn(transfer(source.connect().await?, stop.clone()));
    // LOCK TABLES keeps the transfers off, the snapshot does not.
    for arguments in [vec!["--single-transaction"], vec![]] {
        let mut all = vec!["--skip-ssl"];
        all.extend(&arguments);
        all.extend(["--databases", "shop"]);
        let text = run(Path::new("mariadb-dump"), Target::of(&source), &all, Stdio::null()).await?;
        let dump = source.dir().join("moving.sql");
        fs::write(&dump, text)?;
        load(on_plain, &dump).await?;
        let sum =
            sql::value(&mut plain.connect().await?, "SELECT SUM(balance) FROM shop.customers")
                .await?;
        ensure!(sum == format!("{CUSTOMERS}00.00"), "{arguments:?}: {sum}");
    }
    stop.store(true, Ordering::Relaxed);
    ensure!(moving.await?? > 0, "nothing moved");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_servers_dump_is_spread_by_the_rules() -> Result<()> {
    let plain = plain_server().await?;
    let mut root = plain.connect().await?;
    let schema = [
        "CREATE DATABASE shop",
        "CREATE TABLE shop.customers (id BIGINT NOT NULL PRIMARY KEY, name VARCHAR(40))",
        "CREATE TABLE shop.countries (code CHAR(2) PRIMARY KEY)",
    ];
    sql::run(&mut root, &schema).await?;
    let rows: Vec<String> = (1..=90).map(|id| format!("({id}, 'n{id}')")).collect();
    let insert = format!("INSERT INTO shop.customers VALUES {}", rows.join(", "));
    sql::run(&mut root, &[insert.as_str(), "INSERT INTO shop.countries VALUES ('de'), ('fr')"])
        .await?;
    let on_plain = Target { port: plain.port(), user: "dumper", password: "" };
    let arguments = ["--skip-ssl", "--databases", "shop"];
    let text = run(Path::new("mariadb-dump"), on_plain, &arguments, Stdio::null()).await?;
    let yaml = "apiVersion: shardline/v1\nshards: 3\nusers:\n  root: {password: ''}\ndatabases:\n  shop:\n    \
                tables:\n      customers: {shard_by: hash(id)}\n      countries: {broadcast: true}\n";
    let cluster = UpCluster::start(&[], Some(yaml)).await?;
    let dump = cluster.dir().join("plain.sql");
    fs::write(&dump, text)?;
    load(Target::of(&cluster), &dump).await?;
    let catalog = cluster.catalog().await?;
    let kind = |name| catalog.table("shop", name).map(|table| table.kind.clone());
    ensure!(matches!(kind("customers"), Some(TableKind::Sharded(_))), "{:?}", kind("customers"));
    ensure!(kind("countries") == Some(TableKind::Broadcast), "{:?}", kind("countries"));
    let mut root = cluster.connect().await?;
    ensure!(sql::value(&mut root, "SELECT COUNT(*) FROM shop.customers").await? == "90");
    ensure!(sql::value(&mut root, "SELECT COUNT(*) FROM shop.countries").await? == "2");
    Ok(())
}
