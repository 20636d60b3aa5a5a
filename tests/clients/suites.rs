//! Runs the test suites of drivers and ORMs on a single server and on a cluster. The same tests
//! must fail on both, except those listed here with a reason.

use super::{built, source};
use anyhow::{Context, Result, ensure};
use shardline_tests::{UpCluster, server::Server, sql};
use std::{collections::BTreeSet, fs, path::PathBuf, process::Stdio, time::Duration};
use tokio::process::Command;

pub(super) const USER: &str = "suite";
pub(super) const PASSWORD: &str = "suite-password";
pub(super) const LIMIT: Duration = Duration::from_secs(420);
/// Databases that the suites expect to exist.
const DATABASES: [&str; 4] = ["gotest", "test", "test_schema", "test_schema_2"];

/// A third-party test suite.
struct Suite {
    program: PathBuf,
    arguments: Vec<String>,
    /// Working directory.
    folder: PathBuf,
    /// Extracts the name of a failed test from an output line.
    failed: fn(&str) -> Option<&str>,
    /// Extracts the number of tests run from an output line.
    ran: fn(&str) -> usize,
    ran_min: usize,
}

impl Suite {
    /// Runs the suite and returns the names of the failed tests.
    async fn run(&self, port: u16, variables: &[(&str, &str)]) -> Result<BTreeSet<String>> {
        let address = format!("127.0.0.1:{port}");
        let url = format!("mysql+pymysql://{USER}:{PASSWORD}@{address}/test?charset=utf8mb4");
        let folder = tempfile::tempdir()?;
        let options = folder.path().join("options.cnf");
        let login =
            format!("host=127.0.0.1\nport={port}\nuser={USER}\npassword={PASSWORD}\ndatabase=test");
        fs::write(&options, format!("[MySQLdb-tests]\n{login}\ndefault-character-set=utf8mb4\n"))?;
        let run = Command::new(&self.program)
            .args(self.arguments.iter().map(|word| word.replace("{url}", &url)))
            .current_dir(&self.folder)
            .envs([("SL_PORT", port.to_string().as_str()), ("SL_USER", USER)])
            .envs([("SL_PASSWORD", PASSWORD), ("PYTHONDONTWRITEBYTECODE", "1")])
            .envs([("MYSQL_TEST_ADDR", address.as_str()), ("MYSQL_TEST_USER", USER)])
            .env("MYSQL_TEST_PASS", PASSWORD)
            .env("TESTDB", &options)
            .envs(variables.iter().copied())
            .stdin(Stdio::null())
            .kill_on_drop(true)
            .output();
        let output = tokio::time::timeout(LIMIT, run).await.context("the tests do not end")?;
        let output = output.with_context(|| {
            format!("running {} (see `make test-clients`)", self.program.display())
        })?;
        let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        let ran: usize = said.lines().map(self.ran).sum();
        let tail = said.ceil_char_boundary(said.len().saturating_sub(2_000));
        ensure!(ran >= self.ran_min, "only {ran} tests ran: {}", &said[tail..]);
        Ok(said.lines().filter_map(self.failed).map(str::to_owned).collect())
    }

    /// Compares the failures on a server and a cluster, each with its own environment.
    async fn compare(
        &self,
        [alone, spread]: [&[(&str, &str)]; 2],
        explained: &[(&str, &str)],
    ) -> Result<()> {
        let (server, cluster) = sides().await?;
        let one = self.run(server.port(), alone).await.context("on one server")?;
        let all = self.run(cluster.sql_port(), spread).await.context("on the cluster")?;
        let why = |test: &str| explained.iter().find(|(name, _)| test.contains(name));
        let new: Vec<&String> = all.difference(&one).filter(|test| why(test).is_none()).collect();
        ensure!(new.is_empty(), "these fail on the cluster alone: {new:#?}");
        let gone = explained.iter().find(|(name, _)| !all.iter().any(|test| test.contains(name)));
        ensure!(gone.is_none(), "this does not fail any more: {gone:?}");
        Ok(())
    }
}

/// Starts a single server and a cluster with the same accounts and databases.
pub(super) async fn sides() -> Result<(Server, UpCluster)> {
    let server = Server::start().await?;
    let yaml = format!(
        "apiVersion: shardline/v1\nshards: 3\nsettings: {{local_infile: true}}\nusers:\n  \
         root: {{password: ''}}\n  {USER}: {{password: '{PASSWORD}'}}\n"
    );
    let cluster = UpCluster::start(&[], Some(&yaml)).await?;
    let mut direct = server.connect().await?;
    let account = format!("CREATE USER {USER} IDENTIFIED BY '{PASSWORD}'");
    let grant = format!("GRANT ALL ON *.* TO {USER} WITH GRANT OPTION");
    sql::run(&mut direct, &[account, grant]).await?;
    let databases = DATABASES.map(|name| format!("CREATE DATABASE {name}"));
    sql::run(&mut direct, &databases).await?;
    sql::run(&mut cluster.connect().await?, &databases).await?;
    Ok((server, cluster))
}

fn words(words: &[&str]) -> Vec<String> {
    words.iter().map(|word| (*word).to_owned()).collect()
}

/// Parses the count before `word`: `Ran 7 tests in 1.2s`, `7 passed, 2 failed in 1.2s`.
fn count_before(line: &str, word: &str) -> usize {
    let before = line.split_once(word).map(|(before, _)| before.trim_end());
    before.and_then(|before| before.rsplit(' ').next()?.parse().ok()).unwrap_or(0)
}

#[tokio::test(flavor = "multi_thread")]
async fn django_with_its_tables_spread() -> Result<()> {
    let labels = "aggregation annotations backends basic bulk_create datatypes delete expressions get_or_create \
                  lookup many_to_many prefetch_related queries raw_query select_for_update transactions update";
    let suite = Suite {
        program: built("venv-suites/bin/python"),
        arguments: [
            words(&["runtests.py", "--parallel", "1", "--noinput"]),
            words(&labels.split(' ').collect::<Vec<_>>()),
        ]
        .concat(),
        folder: built("django/tests"),
        failed: |line| {
            let rest = line.strip_prefix("FAIL: ").or_else(|| line.strip_prefix("ERROR: "))?;
            Some(rest.split_once(") ").map_or(rest, |(name, _)| name))
        },
        ran: |line| if line.starts_with("Ran ") { count_before(line, "tests in") } else { 0 },
        ran_min: 1_000,
    };
    let path = source("django");
    let settings = |name| [("PYTHONPATH", path.as_str()), ("DJANGO_SETTINGS_MODULE", name)];
    suite.compare([&settings("plain"), &settings("spread")], &[]).await
}

/// Describes a suite that runs under pytest.
fn pytest(folder: PathBuf, more: &[&str], ran_min: usize) -> Suite {
    let options = ["-m", "pytest", "-q", "-rfE", "--tb=line", "-p", "no:cacheprovider"];
    Suite {
        program: built("venv-suites/bin/python"),
        arguments: words(&[&options, more].concat()),
        folder,
        failed: |line| {
            let rest = line.strip_prefix("FAILED ").or_else(|| line.strip_prefix("ERROR "))?;
            rest.split(" - ").next()
        },
        ran: |line| count_before(line, "passed"),
        ran_min,
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn pythons_driver_in_c() -> Result<()> {
    pytest(built("mysqlclient/tests"), &[], 70).compare([&[], &[]], &[]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn sqlalchemys_tests_of_dialects() -> Result<()> {
    let suite = pytest(source("sqlalchemy").into(), &["test_suite.py", "--dburi", "{url}"], 800);
    suite.compare([&[], &[]], &[]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn gos_driver() -> Result<()> {
    // All but TestConnector.., of which one needs a network that swallows packets.
    let run = "^Test([^C]|C[^o]|Co[^n]|Con[^n]|Conn[^e]|Conne[^c]|Connec[^t]|Connect[^o])";
    let suite = Suite {
        program: built("go-driver-tests"),
        arguments: words(&["-test.v", "-test.run", run]),
        folder: source("go").into(),
        failed: |line| line.trim_start().strip_prefix("--- FAIL: ")?.split(' ').next(),
        ran: |line| usize::from(line.starts_with("--- PASS")),
        ran_min: 60,
    };
    suite.compare([&[], &[]], &[]).await
}
