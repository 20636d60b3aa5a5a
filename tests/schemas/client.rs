//! Runs the programs that the tests use against a server or a proxy: the command-line client,
//! `mariadb-dump` and PHP.

use anyhow::{Context, Result, ensure};
use shardline_tests::{Server, UpCluster, server};
use std::{
    fs::{self, File},
    path::Path,
    process::{Output, Stdio},
    time::Duration,
};
use tokio::process::Command;

/// Timeout for one program. It only detects a hang.
const LIMIT: Duration = Duration::from_secs(1_800);
/// Characters of a refused statement that a failure shows.
const STATEMENT_CHARS_MAX: usize = 160;
/// Bytes of a failed program's output that are shown after its errors.
const OUTPUT_BYTES_MAX: usize = 500;

/// A server or a proxy on loopback, and an account there.
pub(crate) struct Target {
    pub(crate) port: u16,
    pub(crate) user: String,
    pub(crate) password: String,
}

impl Target {
    pub(crate) fn of_server(server: &Server) -> Self {
        let account = server::account();
        Self { port: server.port(), user: account.user, password: account.password }
    }

    pub(crate) fn of_cluster(cluster: &UpCluster) -> Self {
        Self { port: cluster.sql_port(), user: "root".to_owned(), password: String::new() }
    }

    fn command(&self, program: &str) -> Command {
        let mut command = Command::new(program);
        command.args(["--no-defaults", "--host=127.0.0.1", "--default-character-set=utf8mb4"]);
        command.args([format!("--port={}", self.port), format!("--user={}", self.user)]);
        command.env("MYSQL_PWD", &self.password).stdin(Stdio::null());
        command
    }

    /// Dumps a database as an operator would.
    pub(crate) async fn dump(&self, database: &str) -> Result<Vec<u8>> {
        let mut command = self.command("mariadb-dump");
        succeed(command.args(["--routines", "--triggers", "--events", "--databases", database]))
            .await
    }

    /// Runs all statements of a file, and returns each one that failed with its error.
    pub(crate) async fn source(&self, file: &Path, database: Option<&str>) -> Result<Vec<String>> {
        let input = File::open(file).with_context(|| format!("opening {}", file.display()))?;
        let mut command = self.command("mariadb");
        let output = finish(command.arg("--force").args(database).stdin(input)).await?;
        let (errors, script) = (String::from_utf8_lossy(&output.stderr), fs::read(file)?);
        let lines: Vec<&[u8]> = script.split(|byte| *byte == b'\n').collect();
        let with_statement = |error: &str| {
            let number = error.split_once(" at line ").and_then(|(_, rest)| rest.split_once(':'));
            let index = number.and_then(|(number, _)| number.parse::<usize>().ok()?.checked_sub(1));
            let line =
                String::from_utf8_lossy(index.and_then(|at| lines.get(at)).unwrap_or(&&[][..]));
            format!("{}\n    {error}", line.chars().take(STATEMENT_CHARS_MAX).collect::<String>())
        };
        let refused: Vec<String> =
            errors.lines().filter(|line| line.starts_with("ERROR")).map(with_statement).collect();
        ensure!(output.status.success() || !refused.is_empty(), "mariadb: {errors}");
        Ok(refused)
    }
}

async fn finish(command: &mut Command) -> Result<Output> {
    let program = command.as_std().get_program().display().to_string();
    let output = tokio::time::timeout(LIMIT, command.kill_on_drop(true).output()).await;
    let output = output.with_context(|| format!("{program} does not end"))?;
    output.with_context(|| format!("running {program} (see `make test-schemas`)"))
}

/// Runs a program that must succeed, and returns its standard output.
pub(crate) async fn succeed(command: &mut Command) -> Result<Vec<u8>> {
    let Output { status, stdout, stderr } = finish(command).await?;
    let last = String::from_utf8_lossy(&stdout[stdout.len().saturating_sub(OUTPUT_BYTES_MAX)..]);
    let arguments: Vec<_> = command.as_std().get_args().collect();
    let errors = String::from_utf8_lossy(&stderr);
    ensure!(
        status.success(),
        "{arguments:?}: {status}
{errors}
its last output: {last}"
    );
    Ok(stdout)
}
