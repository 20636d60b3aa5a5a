//! The mover test fixture: two servers of one family, and moves between them.

use anyhow::Result;
use mysql_async::Conn;
use shardline_binlog::Family;
use shardline_local::settings::ServerTuning;
use shardline_model::{key::KeyType, placement::Units};
use shardline_mysql::account::Endpoint;
use shardline_rebalancer::{FlowSettings, MoveSpec, Mover, TableSpec};
use shardline_tests::{
    Server,
    server::{account, mysql_programs, programs},
    sql,
};
use shardline_wire::client::{Address, ConnectOptions};
use std::time::Duration;

/// Timeout for any step.
pub(crate) const PATIENCE: Duration = Duration::from_secs(60);

/// The source and target servers.
pub(crate) struct Bench {
    pub(crate) source: Server,
    pub(crate) target: Server,
    pub(crate) family: Family,
}

/// Describes the data that a test moves.
#[derive(Clone)]
pub(crate) struct Case {
    pub(crate) tables: Vec<(&'static str, &'static str)>,
    pub(crate) key_type: KeyType,
    pub(crate) units: Units,
}

pub(crate) const BIGINT: KeyType =
    KeyType::Integer { min: i64::MIN as i128, max: i64::MAX as i128 };

impl Bench {
    /// Starts two servers of this family.
    pub(crate) async fn of(family: Family, options: &[&str]) -> Result<Self> {
        let programs = match family {
            Family::Mariadb => programs()?,
            Family::Mysql => mysql_programs()?,
        };
        let options: Vec<String> = options.iter().map(|option| (*option).to_owned()).collect();
        let tuning = ServerTuning { buffer_pool_mib: 128, options, ..ServerTuning::default() };
        let source = Server::start_of(programs.clone(), tuning.clone(), 1, Vec::new());
        let target = Server::start_of(programs, tuning, 2, Vec::new());
        let (source, target) = tokio::try_join!(source, target)?;
        let bench = Self { source, target, family };
        bench.both(&["CREATE DATABASE IF NOT EXISTS d"]).await?;
        Ok(bench)
    }

    pub(crate) async fn mariadb() -> Result<Self> {
        Self::of(Family::Mariadb, &[]).await
    }

    /// Runs statements on both servers.
    pub(crate) async fn both(&self, statements: &[&str]) -> Result<()> {
        for server in [&self.source, &self.target] {
            sql::run(&mut server.connect().await?, statements).await?;
        }
        Ok(())
    }

    pub(crate) async fn connect(&self) -> Result<(Conn, Conn)> {
        Ok((self.source.connect().await?, self.target.connect().await?))
    }

    /// Builds the specification of a move.
    pub(crate) fn spec(&self, case: &Case, id: &str, owner: &str) -> MoveSpec {
        let tables = case.tables.iter().map(|(table, key)| TableSpec {
            proxies_enforce_keys: false,
            database: "d".into(),
            table: (*table).into(),
            key_columns: vec![(*key).into()],
            key_types: vec![case.key_type.clone()],
            units: case.units.clone().into(),
        });
        MoveSpec {
            id: id.into(),
            owner: owner.into(),
            tables: tables.collect(),
            source: endpoint(&self.source),
            target: endpoint(&self.target),
        }
    }

    /// Creates the mover that drives a move.
    pub(crate) fn mover(&self, case: &Case, id: &str, owner: &str) -> Result<Mover> {
        Ok(Mover::new(self.spec(case, id, owner), FlowSettings::default())?)
    }
}

/// Returns the endpoint through which a move connects to a server.
pub(crate) fn endpoint(server: &Server) -> Endpoint {
    let account = account();
    let address = Address::Unix(server.socket().clone());
    let mut options = ConnectOptions::new(address, account.user);
    options.password = account.password;
    Endpoint { options, gate: None }
}
