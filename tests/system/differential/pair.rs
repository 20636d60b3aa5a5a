//! The two sides: one plain server, and a cluster with a proxy.

use crate::differential::{
    answer::{self, Answer, Statement},
    compare::{Verdict, compare},
};
use anyhow::{Context, Result, bail, ensure};
use mysql_async::{Conn, OptsBuilder, Value, prelude::Queryable};
use shardline_tests::{Cluster, ClusterConfig, Server, sql};

/// The fixture of a differential run.
pub(crate) struct Bench {
    pub(crate) cluster: Cluster,
    pub(crate) plain: Server,
}

/// The database of the suite, on both sides.
pub(crate) const DATABASE: &str = "shop";

impl Bench {
    pub(crate) async fn start(shards: usize) -> Result<Self> {
        let config = ClusterConfig { shards, meta: 1, proxies: 1, ..ClusterConfig::default() };
        let (cluster, plain) = tokio::join!(Cluster::start(config), Server::start());
        let bench = Self { cluster: cluster?, plain: plain? };
        let mut pair = bench.connect(None, "root").await?;
        pair.both(&[&format!("CREATE DATABASE {DATABASE}")]).await?;
        let setup = [
            "CREATE USER limited",
            "GRANT ALL PRIVILEGES ON `%`.* TO limited",
            "SET GLOBAL shardline_self_check_ratio = 0.3",
        ];
        sql::run(&mut pair.sharded, &setup).await?;
        pair.close().await?;
        Ok(bench)
    }

    /// Records any mismatches from the proxy's self-check, which runs some reads twice.
    pub(crate) async fn check_itself(&self, seen: &mut Seen) -> Result<()> {
        let mut sharded = sql::connect(self.cluster.options(0)).await?;
        let status = "SHOW STATUS LIKE 'Shardline_self_check%'";
        let found: Vec<(String, u64)> = sharded.query(status).await?;
        let [(_, checked), (_, different)] = found.as_slice() else {
            bail!("{status} says {found:?}");
        };
        ensure!(*checked > 100, "only {checked} reads were answered twice");
        if *different > 0 {
            seen.differences
                .push(format!("{different} of {checked} reads that were answered twice"));
        }
        Ok(sharded.disconnect().await?)
    }

    /// Adapts a three-shard table definition, replacing missing shards with the first.
    pub(crate) fn placed(&self, sql: String) -> String {
        let lacking = self.cluster.shards.len() + 1..=3;
        lacking.fold(sql, |sql, shard| sql.replace(&format!("ON s{shard}"), "ON s1"))
    }

    /// Opens a session on each side.
    pub(crate) async fn pair(&self) -> Result<Pair> {
        self.nth_pair(shardline_tests::random::number("SHARDLINE_LIMITED", 0)).await
    }

    /// Every other session has no global privileges, so it runs without the backend's privileged role.
    pub(crate) async fn nth_pair(&self, number: u64) -> Result<Pair> {
        self.connect(Some(DATABASE), if number.is_multiple_of(2) { "root" } else { "limited" })
            .await
    }

    async fn connect(&self, database: Option<&str>, user: &str) -> Result<Pair> {
        let plain = self.plain.connect().await?;
        let options: OptsBuilder = self.cluster.options(0).user(Some(user));
        let sharded = sql::connect(options).await?;
        let mut pair = Pair { plain, sharded, seen: Seen::default() };
        if let Some(database) = database {
            pair.both(&[&format!("USE {database}")]).await?;
        }
        Ok(pair)
    }
}

/// The statistics and differences that a pair has recorded.
#[derive(Clone, Debug, Default)]
pub(crate) struct Seen {
    pub(crate) statements: usize,
    pub(crate) errors: usize,
    pub(crate) rows: usize,
    pub(crate) refusals: Vec<String>,
    pub(crate) differences: Vec<String>,
}

impl Seen {
    pub(crate) fn add(&mut self, other: Seen) {
        self.statements += other.statements;
        self.errors += other.errors;
        self.rows += other.rows;
        self.refusals.extend(other.refusals);
        self.differences.extend(other.differences);
    }
}

/// A pair of equivalent sessions, one on each side.
pub(crate) struct Pair {
    pub(crate) plain: Conn,
    pub(crate) sharded: Conn,
    pub(crate) seen: Seen,
}

impl Pair {
    /// Runs statements that must succeed on both sides.
    pub(crate) async fn both(&mut self, statements: &[&str]) -> Result<()> {
        sql::run(&mut self.plain, statements).await.context("on the plain server")?;
        sql::run(&mut self.sharded, statements).await.context("on the cluster")
    }

    /// Runs a statement on both sides and compares the results. `label` names its origin.
    pub(crate) async fn check(&mut self, label: &str, statement: &Statement) -> Result<()> {
        self.check_with(label, statement, false).await?;
        Ok(())
    }

    /// Like `check`, but with `shape` the row values may differ. Returns the plain answer.
    pub(crate) async fn check_with(
        &mut self,
        label: &str,
        statement: &Statement,
        shape: bool,
    ) -> Result<(Answer, Verdict)> {
        let (plain, mut sharded) = self.answers(label, statement).await?;
        if shape {
            for (plain, sharded) in plain.sets.iter().zip(&mut sharded.sets) {
                if plain.rows.len() == sharded.rows.len() {
                    sharded.rows.clone_from(&plain.rows);
                }
            }
        }
        let mut verdict = compare(statement, &plain, &sharded);
        if matches!(verdict, Verdict::Different(_)) && self.finds_no_extreme(statement).await? {
            verdict = Verdict::Same;
        }
        self.seen.statements += 1;
        self.seen.errors += usize::from(plain.error.is_some());
        self.seen.rows += plain.sets.iter().map(|set| set.rows.len()).sum::<usize>();
        let text = String::from_utf8_lossy(&statement.sql);
        let params = match &statement.params {
            Some(params) => {
                let shown: Vec<String> = params.iter().map(|value| value.as_sql(true)).collect();
                format!("\n  with {}", shown.join(" | "))
            }
            None => String::new(),
        };
        match &verdict {
            Verdict::Same => {}
            Verdict::Refused(message) => {
                self.seen.refusals.push(format!("{label}: {text}{params}\n  refused: {message}"));
            }
            Verdict::Different(how) => {
                self.seen.differences.push(format!("{label}: {text}{params}\n  {how}"));
            }
        }
        Ok((plain, verdict))
    }

    /// Whether the plain server's index lookup of MIN or MAX finds nothing. MariaDB does so,
    /// regardless of the rows, for a string key that is compared with a number.
    async fn finds_no_extreme(&mut self, statement: &Statement) -> Result<bool> {
        let sql = [b"EXPLAIN ", statement.sql.as_slice()].concat();
        let explained =
            answer::run(&mut self.plain, &Statement { sql, ..statement.clone() }).await?;
        let rows = explained.sets.iter().flat_map(|set| &set.rows);
        let known = Value::from("No matching min/max row");
        Ok(rows.flatten().any(|value| *value == known))
    }

    async fn answers(&mut self, label: &str, statement: &Statement) -> Result<(Answer, Answer)> {
        let (plain, sharded) = tokio::join!(
            answer::run(&mut self.plain, statement),
            answer::run(&mut self.sharded, statement)
        );
        let text = String::from_utf8_lossy(&statement.sql);
        match (plain, sharded) {
            (Ok(plain), Ok(sharded)) => Ok((plain, sharded)),
            (Err(error), _) => bail!("{label}: {text}: the plain server's connection: {error}"),
            (_, Err(error)) => bail!("{label}: {text}: the proxy's connection: {error}"),
        }
    }

    pub(crate) async fn close(self) -> Result<Seen> {
        self.plain.disconnect().await?;
        self.sharded.disconnect().await?;
        Ok(self.seen)
    }

    /// Runs a statement on both sides and does not compare.
    pub(crate) async fn set(&mut self, statement: &str) -> Result<()> {
        self.plain.query_drop(statement).await.with_context(|| format!("plain: {statement}"))?;
        self.sharded.query_drop(statement).await.with_context(|| format!("cluster: {statement}"))
    }
}
