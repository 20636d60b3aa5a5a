//! Runs typical ORM and tool workloads on a single server and a cluster, and compares the output.

use super::{
    built, source,
    suites::{LIMIT, PASSWORD, USER, sides},
};
use anyhow::{Context, Result, ensure};
use shardline_tests::{port::Port, sql};
use std::{path::Path, process::Stdio, time::Duration};
use tokio::process::Command;

/// A client program that prints `ok` as its last line on success.
struct Program {
    command: String,
    arguments: Vec<String>,
    /// Databases that must exist before it runs.
    databases: &'static [&'static str],
}

impl Program {
    fn new(
        command: impl AsRef<Path>,
        arguments: &[&str],
        databases: &'static [&'static str],
    ) -> Self {
        Self {
            command: command.as_ref().display().to_string(),
            arguments: arguments.iter().map(|&one| one.to_owned()).collect(),
            databases,
        }
    }

    async fn run(&self, port: u16) -> Result<String> {
        let port = port.to_string();
        let run = Command::new(&self.command)
            .args(self.arguments.iter().map(|one| one.replace("{port}", &port)))
            .envs([("SL_PORT", port.as_str()), ("SL_USER", USER), ("SL_PASSWORD", PASSWORD)])
            .env("PYTHONDONTWRITEBYTECODE", "1")
            .stdin(Stdio::null())
            .kill_on_drop(true)
            .output();
        let output = tokio::time::timeout(LIMIT, run).await.context("it does not end")?;
        let output = output
            .with_context(|| format!("running {} (see `make test-clients`)", self.command))?;
        let said = String::from_utf8_lossy(&output.stdout).into_owned();
        let wrong = String::from_utf8_lossy(&output.stderr);
        let is_whole = said.lines().last().is_some_and(|line| line.contains("ok"));
        ensure!(output.status.success() && is_whole, "{said}{wrong}");
        Ok(said)
    }
}

/// Runs each program on the single server and the cluster, and compares the output.
async fn see_the_same(programs: &[Program]) -> Result<()> {
    let (server, cluster) = sides().await?;
    let (mut one, mut all) = (server.connect().await?, cluster.connect().await?);
    for program in programs {
        let make = program.databases.iter().map(|name| format!("CREATE DATABASE {name}"));
        let make: Vec<String> = make.collect();
        sql::run(&mut one, &make).await?;
        sql::run(&mut all, &make).await?;
        let what = format!("{} {}", program.command, program.arguments.join(" "));
        let alone = program.run(server.port()).await;
        let alone = alone.with_context(|| format!("{what}, on one server"))?;
        let spread = program.run(cluster.sql_port()).await;
        let spread = spread.with_context(|| format!("{what}, on the cluster"))?;
        let differs = alone.lines().zip(spread.lines()).find(|(one, other)| one != other);
        ensure!(
            alone == spread,
            "{what}: {differs:#?}\none server:\n{alone}\nthe cluster:\n{spread}"
        );
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn of_node_go_and_python() -> Result<()> {
    see_the_same(&[
        // It makes its databases itself.
        Program::new("node", &[&source("node/orms.js")], &[]),
        Program::new(built("go-orm"), &[], &["gorm"]),
        Program::new(
            built("venv-suites/bin/python"),
            &[&source("python/migrations.py")],
            &["alembic"],
        ),
    ])
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn hibernate_and_rails() -> Result<()> {
    let classes = format!("{}:{}", built("java").display(), built("java/jars/*").display());
    let hibernate = |url: &str, database: &str, more: &str| {
        let arguments = ["-cp", &classes, "Orm", url, database, more];
        Program::new("java", &arguments, &[])
    };
    let portions = "?useCursorFetch=true";
    see_the_same(&[
        Program { databases: &["hibernate"], ..hibernate("jdbc:mariadb:", "hibernate", "") },
        Program {
            databases: &["hibernate_j"],
            ..hibernate("jdbc:mysql:", "hibernate_j", portions)
        },
        Program::new("ruby", &[&source("ruby/orm.rb")], &["rails"]),
    ])
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn tools_that_people_click_through() -> Result<()> {
    let http = Port::take()?;
    let address = format!("127.0.0.1:{}", http.number());
    let mut pages = Command::new("php")
        .args(["-S", &address, "-t", "/usr/share/adminer/adminer"])
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .kill_on_drop(true)
        .spawn()
        .context("running php")?;
    tokio::time::sleep(Duration::from_millis(500)).await;
    let start = format!("http://{address}/");
    let python = built("venv-suites/bin/python");
    let fill = "CREATE TABLE t (id INT PRIMARY KEY AUTO_INCREMENT, v VARCHAR(20), KEY (v)); \
                CREATE TABLE u (id INT PRIMARY KEY, t INT, FOREIGN KEY (t) REFERENCES t (id)); \
                INSERT INTO t (v) VALUES ('a'), ('b'); INSERT INTO u VALUES (1, 1); \
                CREATE VIEW w AS SELECT v FROM t; SELECT * FROM t; SELECT 'ok'";
    let login =
        ["-h", "127.0.0.1", "-P", "{port}", "-u", USER, &format!("-p{PASSWORD}"), "adminer"];
    let options = ["--myclirc", "/dev/null", "--csv", "-e", fill];
    let outcome = see_the_same(&[
        Program::new("mycli", &[&login[..], &options].concat(), &["adminer"]),
        Program::new(python, &[&source("crawl.py"), &start], &[]),
    ])
    .await;
    pages.kill().await?;
    outcome
}
