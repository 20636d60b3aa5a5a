//! What the tests of imports share: an old server, the `shardline import` command, and a comparison
//! of both sides that does not rely on the product's.

pub mod checker;

use crate::{Server, UpCluster, server, sql, up::run_shardline};
use anyhow::{Context, Result, ensure};
use mysql_async::{Conn, prelude::Queryable};
use serde_json::Value;
use shardline_local::{program::ServerBinaries, settings::ServerTuning};
use std::{
    ffi::OsString,
    fs,
    hash::{DefaultHasher, Hash, Hasher},
};

/// The password of the account `migrator`.
pub const PASSWORD: &str = "it's a \"migration\" secret";

/// A server as a provider manages it: the account `migrator` has no administrative privilege, and
/// the binlog has no column names.
#[derive(Debug)]
pub struct Source {
    /// The server.
    pub server: Server,
    /// Whether it is MySQL rather than MariaDB.
    pub is_mysql: bool,
}

/// The `shardline import` command for one cluster.
#[derive(Clone, Debug)]
pub struct ImportCommand(pub Vec<OsString>);

impl Source {
    /// Starts a server of the family under test, whose account may use `database`.
    pub async fn start(database: &str) -> Result<Self> {
        Self::start_of(server::programs()?, database, 500, Vec::new()).await
    }

    /// Like [`Self::start`], with these programs, server id and further options.
    pub async fn start_of(
        programs: ServerBinaries,
        database: &str,
        id: u32,
        mut options: Vec<String>,
    ) -> Result<Self> {
        let is_mysql = !programs.is_mariadb();
        options
            .push(format!("--binlog-row-metadata={}", if is_mysql { "MINIMAL" } else { "NO_LOG" }));
        let server = Server::start_of(
            programs,
            ServerTuning { options, ..ServerTuning::default() },
            id,
            Vec::new(),
        )
        .await?;
        // As in a file that an editor on Windows has saved.
        fs::write(server.folder().join("password"), format!("{PASSWORD}\r\n"))?;
        let statements = [
            "SET sql_log_bin = 0".to_owned(),
            format!("CREATE USER migrator IDENTIFIED BY '{}'", PASSWORD.replace('\'', "''")),
            "GRANT REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO migrator".to_owned(),
            "GRANT SELECT ON mysql.* TO migrator".to_owned(),
            format!("GRANT ALL ON {database}.* TO migrator"),
            if is_mysql { "GRANT SHOW_ROUTINE ON *.* TO migrator" } else { "DO 0" }.to_owned(),
        ];
        sql::run(&mut server.connect().await?, &statements).await?;
        Ok(Self { server, is_mysql })
    }

    /// Its address, as `host:port`.
    pub fn address(&self) -> String {
        format!("127.0.0.1:{}", self.server.port())
    }

    /// The arguments of `import check` and `import start` for `database`.
    pub fn arguments(&self, database: &str) -> String {
        let (address, file) = (self.address(), self.server.folder().join("password"));
        format!(
            "--from {address} --user migrator --password-file {} --database {database}",
            file.display()
        )
    }

    /// Runs statements as the server's administrator.
    pub async fn run(&self, statements: &[impl AsRef<str>]) -> Result<()> {
        sql::run(&mut self.server.connect().await?, statements).await
    }
}

impl ImportCommand {
    /// The command for a `shardline up`.
    pub fn of(cluster: &UpCluster) -> Self {
        Self(vec!["--dir".into(), cluster.dir().into()])
    }

    /// Runs `shardline import WORDS`, and returns its exit code, its output and its messages.
    pub async fn output(&self, words: &str) -> Result<(Option<i32>, String, String)> {
        let words = ["import"].into_iter().chain(words.split_whitespace()).map(OsString::from);
        let output = run_shardline(words.chain(self.0.iter().cloned())).await?;
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        Ok((output.status.code(), text(&output.stdout), text(&output.stderr)))
    }

    /// Runs a command that must exit with `code`, and returns all that it printed.
    pub async fn ends_with(&self, code: i32, words: &str) -> Result<String> {
        let (found, output, messages) = self.output(words).await?;
        ensure!(found == Some(code), "import {words}: exit code {found:?}: {output}{messages}");
        Ok(output + &messages)
    }

    /// Runs a command that must succeed, and returns its JSON output.
    pub async fn json(&self, words: &str) -> Result<Value> {
        let (code, output, messages) = self.output(&format!("{words} -o json")).await?;
        ensure!(code == Some(0), "import {words}: exit code {code:?}: {output}{messages}");
        serde_json::from_str(&output).with_context(|| output.clone())
    }
}

/// Returns the name, the number of rows and a checksum of each table and view of a database.
pub async fn checksums(connection: &mut Conn, database: &str) -> Result<Vec<(String, u64, u64)>> {
    sql::run(connection, &["SET NAMES utf8mb4, time_zone = '+00:00'"]).await?;
    let mut all = Vec::new();
    for table in sql::rows(connection, &format!("SHOW FULL TABLES FROM {database}")).await? {
        if table[1] == "SEQUENCE" {
            continue;
        }
        let (mut count, mut sum) = (0, 0_u64);
        let mut rows =
            connection.query_iter(format!("SELECT * FROM {database}.`{}`", table[0])).await?;
        while let Some(row) = rows.next().await? {
            let mut hasher = DefaultHasher::new();
            for value in row.unwrap() {
                match value {
                    mysql_async::Value::Bytes(bytes) => Some(bytes).hash(&mut hasher),
                    _ => None::<Vec<u8>>.hash(&mut hasher),
                }
            }
            (count, sum) = (count + 1, sum.wrapping_add(hasher.finish()));
        }
        all.push((table[0].clone(), count, sum));
    }
    all.sort();
    Ok(all)
}

/// Checks that two servers or clusters have the same rows in a database, and returns their number.
pub async fn compare(one: &mut Conn, other: &mut Conn, database: &str) -> Result<u64> {
    let (one, other) = tokio::try_join!(checksums(one, database), checksums(other, database))?;
    let differing: Vec<_> = one
        .iter()
        .filter(|it| !other.contains(it))
        .chain(other.iter().filter(|it| !one.contains(it)))
        .collect();
    ensure!(differing.is_empty() && !one.is_empty(), "these tables differ: {differing:?}");
    Ok(one.iter().map(|(_, rows, _)| rows).sum())
}
