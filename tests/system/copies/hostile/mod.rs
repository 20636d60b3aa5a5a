//! The hostile database: a seeded schema and workload with everything that a copy tends to change.
//! One plain server, the oracle, runs the same statements and is never copied. Nothing here uses
//! the product's code.

pub(crate) mod columns;
pub(crate) mod compare;
mod programs;
mod tables;

use anyhow::{Context, Result, ensure};
use compare::{outcome, same};
use mysql_async::{Conn, OptsBuilder};
use shardline_tests::{
    Server,
    random::{self, Random},
    sql,
};
use tables::Table;

/// The database's name.
pub(crate) const DATABASE: &str = "hostile";
/// The settings that each group of statements starts with.
const SETTINGS: &str = "SET NAMES utf8mb4 COLLATE utf8mb4_general_ci, time_zone = '+00:00', \
     sql_mode = 'ALLOW_INVALID_DATES,NO_AUTO_VALUE_ON_ZERO'";

/// The SQL modes of the workload and of its stored programs.
pub(crate) fn sql_modes() -> Vec<&'static str> {
    let mode = |rest: &'static str| rest.split('\'').next();
    [SETTINGS, programs::SCHEMA]
        .iter()
        .flat_map(|it| it.split("sql_mode = '").skip(1))
        .filter_map(mode)
        .collect()
}

/// A part of the database that some operation refuses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Feature {
    /// System-versioned single tables, on MariaDB.
    History,
    /// A table without a key.
    Keyless,
    /// Views of a dropped table, column and function.
    StaleViews,
    /// Generated values that the binlog lacks: those of rows written outside UTC, on MariaDB 11.8.
    /// That server's own replicas compute them again in UTC.
    UnloggedValues,
}

/// The oracle, and the state of the workload.
pub(crate) struct Hostile {
    oracle: Server,
    random: Random,
    tables: Vec<Table>,
    is_mariadb: bool,
    /// The number of calls of [`Hostile::write`].
    round: usize,
}

impl Hostile {
    /// Creates and fills the database, `without` some features, on a new oracle and on `subject`:
    /// a proxy or a server. Also creates the account `owner`, the definer of the stored programs.
    pub(crate) async fn create(subject: &OptsBuilder, without: &[Feature]) -> Result<Self> {
        let seed = random::number("SHARDLINE_SEED", 1);
        println!("SHARDLINE_SEED={seed}");
        let (oracle, mut random) = (Server::start().await?, Random::new(seed));
        let mut own = oracle.connect().await?;
        let is_mariadb = sql::value(&mut own, "SELECT VERSION()").await?.contains("MariaDB");
        let start = [
            "CREATE DATABASE hostile COLLATE utf8mb4_unicode_ci",
            "CREATE USER owner IDENTIFIED BY 'a long password 1'",
            "GRANT ALL ON hostile.* TO owner",
        ];
        sql::run(&mut own, &start).await?;
        sql::run(&mut sql::connect(subject.clone()).await?, &start).await?;
        let texts = columns::texts(&mut connect(&oracle.options()).await?, &mut random).await?;
        let mut tables = tables::generate(&mut random, texts, is_mariadb, without);
        let omits_values = sql::value(&mut own, "SELECT VERSION()").await?.starts_with("11.8.");
        for table in &mut tables {
            table.writes_in_utc = omits_values && without.contains(&Feature::UnloggedValues);
        }
        let mut schema: Vec<_> = tables.iter().map(|it| it.create().into_bytes()).collect();
        schema.extend(programs::generate(&mut random, is_mariadb, without));
        for (side, options) in [("oracle", &oracle.options()), ("subject", subject)] {
            let mut connection = connect(options).await?;
            for statement in &schema {
                let done = outcome(&mut connection, statement).await?;
                done.with_context(|| format!("{side}: {}", String::from_utf8_lossy(statement)))?;
            }
        }
        let mut hostile = Self { oracle, random, tables, is_mariadb, round: 0 };
        hostile.write(subject).await?;
        hostile.assert_equal(subject).await.context("before any copy")?;
        Ok(hostile)
    }

    /// Runs new inserts, updates, deletes and calls on both sides, and compares their outcomes.
    /// They use every default, member and trigger, so a damaged definition shows in the next
    /// [`Hostile::assert_equal`].
    pub(crate) async fn write(&mut self, subject: &OptsBuilder) -> Result<()> {
        self.write_rows(subject).await?;
        let (mut own, mut other) =
            (connect(&self.oracle.options()).await?, connect(subject).await?);
        for statement in programs::calls(self.round, self.is_mariadb) {
            same(&mut own, &mut other, &statement).await?;
        }
        Ok(())
    }

    /// The part of [`Hostile::write`] that uses no stored program or sequence.
    pub(crate) async fn write_rows(&mut self, subject: &OptsBuilder) -> Result<()> {
        self.round += 1;
        let (mut own, mut other) =
            (connect(&self.oracle.options()).await?, connect(subject).await?);
        for table in &mut self.tables {
            for statement in table.writes(&mut self.random, self.round) {
                let succeeded = same(&mut own, &mut other, &statement).await?;
                ensure!(succeeded, "the oracle rejects {statement}");
            }
        }
        Ok(())
    }

    /// Compares the stored bytes of all rows, the columns, the views and the settings of the stored
    /// programs. Only reads. `subject` is a proxy, or any server of a cluster with one shard.
    pub(crate) async fn assert_equal(&self, subject: &OptsBuilder) -> Result<()> {
        let (mut own, mut other) =
            (connect(&self.oracle.options()).await?, connect(subject).await?);
        for query in programs::READS {
            ensure!(same(&mut own, &mut other, query).await?, "the oracle rejects {query}");
        }
        for query in self.tables.iter().map(Table::select) {
            compare::same_bytes(&mut own, &mut other, &query).await?;
        }
        Ok(())
    }

    /// Compares the definitions on two shards' servers: each empties its tables and runs the same
    /// writes, in a transaction that is rolled back. Call it last.
    pub(crate) async fn assert_same_shards(&mut self, mut old: Conn, mut new: Conn) -> Result<()> {
        let (old, new) = (&mut old, &mut new);
        let views = "SELECT table_name, REPLACE(view_definition, '`hostile`.', ''), security_type, \
             collation_connection FROM information_schema.views WHERE table_schema = 'hostile'";
        let mut script = ["USE hostile", SETTINGS, "BEGIN", views].map(str::to_owned).to_vec();
        let names = self.tables.iter().map(|it| it.name).chain(["prices", "orders", "journal"]);
        script.extend(names.filter(|it| *it != "broadcast").map(|it| format!("DELETE FROM {it}")));
        self.tables.retain(|table| !table.is_versioned());
        for table in &mut self.tables {
            script.extend(table.writes(&mut self.random, 0));
        }
        script.push("INSERT INTO prices (id, price) VALUES (1, 9)".to_owned());
        for sql in script.iter().map(String::as_str).chain(programs::READS) {
            ensure!(same(old, new, sql).await?, "both shards reject {sql}");
        }
        for query in self.tables.iter().map(Table::select) {
            compare::same_bytes(old, new, &query).await?;
        }
        same(old, new, "ROLLBACK").await.map(drop)
    }

    pub(crate) async fn connect_oracle(&self) -> Result<Conn> {
        connect(&self.oracle.options()).await
    }

    /// The quoted names of the generated tables without history.
    pub(crate) fn unversioned_tables(&self) -> Vec<&'static str> {
        self.tables.iter().filter(|it| !it.is_versioned()).map(|it| it.name).collect()
    }

    /// Gives each of the wide sharded tables a global index on a random column, and looks up all
    /// values of that column, before and after more writes.
    pub(crate) async fn assert_global_indexes_find_all(
        &mut self,
        subject: &OptsBuilder,
    ) -> Result<()> {
        let (mut own, mut other) = (self.connect_oracle().await?, connect(subject).await?);
        let mut lookups = Vec::new();
        for table in &self.tables[..3] {
            let mut columns = table.columns.clone();
            shuffle(&mut self.random, &mut columns);
            for column in columns {
                let (table, name) = (table.name, &column.name);
                let create = format!("CREATE INDEX found ON {table} ({name})");
                // Not every type can be a key.
                if let Err(error) =
                    outcome(&mut other, format!("{create} GLOBAL").as_bytes()).await?
                {
                    println!("{create}: {error}");
                    continue;
                }
                // A server compares some values differently with an index. MySQL indexes no TEXT.
                drop(outcome(&mut own, create.as_bytes()).await?);
                lookups.extend(
                    column
                        .values
                        .iter()
                        .map(|it| format!("SELECT id FROM {table} WHERE {name} = {it}")),
                );
                break;
            }
        }
        ensure!(!lookups.is_empty(), "no index was created");
        for is_first in [true, false] {
            for lookup in &lookups {
                same(&mut own, &mut other, lookup).await?;
            }
            if is_first {
                self.write_rows(subject).await?;
            }
        }
        self.assert_equal(subject).await
    }

    /// Creates what the stale views lack on both sides, and compares the views.
    pub(crate) async fn assert_stale_views_recover(&self, subject: &OptsBuilder) -> Result<()> {
        let (mut own, mut other) =
            (connect(&self.oracle.options()).await?, connect(subject).await?);
        for sql in programs::REPAIR {
            ensure!(same(&mut own, &mut other, sql).await?, "the oracle rejects {sql}");
        }
        Ok(())
    }
}

/// Connects with the settings of the workload.
pub(crate) async fn connect(options: &OptsBuilder) -> Result<Conn> {
    let mut connection = sql::connect(options.clone().db_name(Some(DATABASE))).await?;
    sql::run(&mut connection, &[SETTINGS]).await?;
    Ok(connection)
}

fn shuffle<T>(random: &mut Random, items: &mut [T]) {
    for at in 1..items.len() {
        items.swap(at, random.below(at + 1));
    }
}
