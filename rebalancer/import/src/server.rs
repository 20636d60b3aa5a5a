//! Connections to both sides of an import, in a session that reads and writes values exactly.

use crate::{
    Importer,
    error::{ImportError, Result},
    job::{Position, Settings},
    zones::ZoneSearch,
};
use shardline_binlog::{Family, request::DumpFlags, undo};
use shardline_model::session_defaults::{UNRESTRICTED, assign_vector_defaults};
use shardline_model::{
    catalog::ServerAddress,
    import::{Side, SourceLogin},
    sql::{quote_identifier, quote_string},
};
use shardline_mysql::{
    account::{Account, Endpoint, endpoint},
    connection::{self, Connection, text},
    stream::BinlogStream,
    version::status_statement,
};
use shardline_router::lexer::SqlMode;
use shardline_wire::{auth::sealed::unseal, tls::Roots};
use std::time::Duration;

/// How long the source's replica may take to reach its primary, in seconds.
const REPLICA_WAIT_S: u32 = 30;
/// MySQL shows a binlog position before the transactions up to it are visible, and cannot tell when
/// they are. The verification finds those that take longer than this.
const MYSQL_COMMIT_WAIT: Duration = Duration::from_millis(200);

/// How to reach one server.
#[derive(Clone, Debug)]
pub(crate) struct Address {
    pub(crate) endpoint: Endpoint,
    /// A database server with the same tables: for the cluster, one of its shards.
    pub(crate) direct: Endpoint,
    /// Every database server that takes its rows.
    pub(crate) servers: Vec<Endpoint>,
    /// What errors call it.
    pub(crate) name: String,
    pub(crate) side: Side,
}

/// The servers of an import.
#[derive(Clone, Debug)]
pub(crate) struct Sides {
    pub(crate) cluster: Address,
    /// The server that is read.
    pub(crate) source: Address,
    /// Its primary, if it is a replica.
    primary: Option<Address>,
}

/// An open session.
pub(crate) struct Server {
    pub(crate) connection: Connection,
    direct: Endpoint,
    pub(crate) zones: Option<ZoneSearch>,
    /// Whether it wrote a row for whose generated values it found no time zone.
    pub(crate) has_guessed_zone: bool,
    name: String,
    pub(crate) side: Side,
}

/// Sessions that find the end of a side's binlog.
pub(crate) struct Log {
    server: Server,
    primary: Option<Server>,
    pub(crate) server_id: u64,
}

impl Importer {
    pub(crate) fn cluster_address(&self) -> Result<Address> {
        let missing = "an import needs a backend account that has a password";
        let catalog = self.catalog();
        let shard = catalog.shards.values().find(|shard| !catalog.is_joining(shard.id));
        let shard =
            shard.ok_or_else(|| ImportError::Blocked("the cluster has no shards".into()))?;
        let direct = endpoint(&shard.primary, &self.account);
        let shards = catalog.shards.values().filter(|shard| !catalog.is_joining(shard.id));
        let servers = shards.map(|shard| endpoint(&shard.primary, &self.account)).collect();
        let endpoint = self.host.own_proxy().ok_or_else(|| ImportError::Blocked(missing.into()))?;
        Ok(Address {
            endpoint,
            direct,
            servers,
            name: "the cluster".to_owned(),
            side: Side::Cluster,
        })
    }

    pub(crate) fn source_address(&self, login: &SourceLogin) -> Result<Address> {
        let changed = "the source's password cannot be decrypted, because the backend account's \
                       password has changed; change that back, or cancel the import";
        let password = unseal(&login.sealed_password, &self.account.password);
        let password = password.ok_or_else(|| ImportError::Blocked(changed.into()))?;
        let roots = login.tls_ca.clone().map(|pem| Roots::new(pem.into_bytes())).transpose();
        let roots = roots.map_err(|why| ImportError::Blocked(format!("invalid CA file: {why}")))?;
        let server = ServerAddress { host: login.host.clone(), port: login.port, socket: None };
        let mut endpoint =
            endpoint(&server, &Account { user: login.user.clone(), password, roots });
        // Without TLS, `caching_sha2_password` has no other way. The check warns of that.
        endpoint.options.ask_public_key = true;
        Ok(Address {
            direct: endpoint.clone(),
            servers: vec![endpoint.clone()],
            endpoint,
            name: format!("{}:{}", login.host, login.port),
            side: Side::Source,
        })
    }

    pub(crate) fn sides(&self, settings: &Settings) -> Result<Sides> {
        let primary = settings.primary.is_some().then(|| self.source_address(&settings.primary()));
        Ok(Sides {
            cluster: self.cluster_address()?,
            source: self.source_address(&settings.source)?,
            primary: primary.transpose()?,
        })
    }
}

impl Settings {
    /// The login of the server that takes the source's writes.
    pub fn primary(&self) -> SourceLogin {
        match self.primary.clone() {
            Some((host, port)) => SourceLogin { host, port, ..self.source.clone() },
            None => self.source.clone(),
        }
    }
}

impl Sides {
    /// The server from which `side` is read.
    pub(crate) fn reader(&self, side: Side) -> &Address {
        if side == Side::Source { &self.source } else { &self.cluster }
    }

    /// The server that takes the writes of `side`.
    pub(crate) fn writer(&self, side: Side) -> &Address {
        self.primary.as_ref().filter(|_| side == Side::Source).unwrap_or(self.reader(side))
    }

    pub(crate) async fn log(&self, side: Side) -> Result<Log> {
        let mut server = self.reader(side).open().await?;
        let primary = match self.primary.as_ref().filter(|_| side == Side::Source) {
            Some(primary) => Some(primary.open().await?),
            None => None,
        };
        let server_id = server.value("SELECT @@server_id").await?.parse().unwrap_or(0);
        Ok(Log { server, primary, server_id })
    }
}

/// The side that `side` is not.
pub(crate) fn other(side: Side) -> Side {
    if side == Side::Source { Side::Cluster } else { Side::Source }
}

impl Address {
    pub(crate) fn failed(&self, error: connection::Error) -> ImportError {
        ImportError::Server { server: self.name.clone(), error }
    }

    /// Opens a stream of its binlog.
    pub(crate) async fn stream(&self, from: &Position) -> Result<BinlogStream, connection::Error> {
        let start = shardline_binlog::Position { file: from.0.clone(), offset: from.1 };
        BinlogStream::open(Connection::open(&self.endpoint).await?, DumpFlags::default(), &start)
            .await
    }

    /// Opens a session with the server's defaults.
    pub(crate) async fn open_plain(&self) -> Result<Server> {
        let failed = |error| match self.side {
            Side::Source => {
                self.failed(error).during(format!("log in as {}", self.endpoint.options.user))
            }
            Side::Cluster => self.failed(error),
        };
        let connection = Connection::open(&self.endpoint).await.map_err(failed)?;
        let mut server = Server {
            connection,
            direct: self.direct.clone(),
            zones: None,
            has_guessed_zone: false,
            name: self.name.clone(),
            side: self.side,
        };
        server.run("SET NAMES utf8mb4").await?;
        if self.side == Side::Cluster {
            server.run("SET shardline_importer = 1").await?;
        }
        Ok(server)
    }

    /// Opens a session for copying: any stored value is valid, and foreign keys are not checked.
    pub(crate) async fn open(&self) -> Result<Server> {
        let mut server = self.open_plain().await?;
        server.run(undo::SESSION[1..].join("; ")).await?;
        if self.side == Side::Cluster {
            server
                .run("SET shardline_allow_explicit_ids = 1, shardline_read_from = primary")
                .await?;
        }
        let own = match server.family() {
            Family::Mariadb => "check_constraint_checks = 0, innodb_strict_mode = 0",
            Family::Mysql => "information_schema_stats_expiry = 0",
        };
        server.run(format!("{UNRESTRICTED}, {own} {}", assign_vector_defaults())).await?;
        Ok(server)
    }
}

impl Server {
    /// Its major and minor version, as in 1011.
    pub(crate) fn release_series(&self) -> u32 {
        SqlMode::of_server(self.connection.version()).server_version / 100
    }

    pub(crate) fn family(&self) -> Family {
        self.connection.family()
    }

    pub(crate) fn failed(&self, error: connection::Error) -> ImportError {
        ImportError::Server { server: self.name.clone(), error }
    }

    /// Whether it is a proxy of a cluster, and not a database server.
    pub(crate) fn is_shardline(&self) -> bool {
        self.connection.version().contains("-shardline-")
    }

    /// Opens another session on this side, which bypasses the cluster's proxy.
    pub(crate) async fn open_direct(&mut self) -> Result<Connection> {
        let mut direct = Connection::open(&self.direct).await.map_err(|it| self.failed(it))?;
        direct.run(shardline_codec::SESSION.as_bytes()).await.map_err(|it| self.failed(it))?;
        Ok(direct)
    }

    /// Runs statements, and discards their results.
    pub(crate) async fn run(&mut self, sql: impl AsRef<[u8]>) -> Result<()> {
        let results = self.connection.run(sql.as_ref()).await;
        results.map(drop).map_err(|error| self.failed(error))
    }

    /// Like [`Self::run`]. Returns false if the server answers with one of these errors.
    pub(crate) async fn run_unless(&mut self, sql: &[u8], codes: &[u16]) -> Result<bool> {
        match self.run(sql).await {
            Err(error) if error.code().is_some_and(|code| codes.contains(&code)) => Ok(false),
            done => done.map(|()| true),
        }
    }

    /// Returns the rows of a query; `None` is NULL.
    pub(crate) async fn rows(&mut self, sql: &str) -> Result<Vec<Vec<Option<String>>>> {
        let result = self.connection.one(sql).await.map_err(|error| self.failed(error))?;
        let texts = |row| (0..Vec::len(row)).map(|place| text(row, place)).collect();
        Ok(result.rows.iter().map(texts).collect())
    }

    /// Returns the first `N` columns of a query's rows. NULL is the empty string.
    pub(crate) async fn texts<const N: usize>(&mut self, sql: &str) -> Result<Vec<[String; N]>> {
        let rows = self.rows(sql).await?.into_iter().map(|row| {
            let mut values = row.into_iter();
            std::array::from_fn(|_| values.next().flatten().unwrap_or_default())
        });
        Ok(rows.collect())
    }

    /// Returns the first value of a query; empty if there is none.
    pub(crate) async fn value(&mut self, sql: &str) -> Result<String> {
        Ok(self.texts(sql).await?.pop().map(|[value]| value).unwrap_or_default())
    }

    pub(crate) async fn use_database(&mut self, database: &str) -> Result<()> {
        self.run(format!("USE {}", quote_identifier(database))).await
    }

    /// Runs a statement under another `sql_mode`.
    pub(crate) async fn run_in_mode(&mut self, sql: &[u8], sql_mode: &str) -> Result<()> {
        self.run(format!("SET sql_mode = {}", quote_string(sql_mode))).await?;
        let done = self.run(sql).await;
        self.run(undo::SESSION[1]).await?;
        done
    }

    /// Returns the end of the server's binlog, and its `binlog_do_db` and `binlog_ignore_db`.
    pub(crate) async fn binlog_status(&mut self) -> Result<(Position, [String; 2])> {
        let status = status_statement(self.connection.version());
        let Some([file, offset, only, ignored]) = self.texts(status).await?.pop() else {
            return Err(ImportError::Blocked(format!("{} writes no binlog", self.name)));
        };
        Ok((Position(file, offset.parse().unwrap_or(0)), [only, ignored]))
    }
}

impl shardline_codec::Query for Server {
    type Error = ImportError;

    async fn query(&mut self, sql: &[u8]) -> Result<Vec<connection::Row>> {
        self.connection.query(sql).await.map_err(|error| self.failed(error))
    }

    fn endpoint(&self) -> Option<shardline_codec::Endpoint> {
        Some(self.connection.endpoint().clone())
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.connection.quit();
    }
}

impl Log {
    /// Returns a position after every transaction that the side has acknowledged.
    pub(crate) async fn end(&mut self) -> Result<Position> {
        if let Some(primary) = &mut self.primary {
            let (gtids, wait) = match primary.family() {
                Family::Mariadb => ("gtid_binlog_pos", "MASTER_GTID_WAIT"),
                Family::Mysql => ("gtid_executed", "WAIT_FOR_EXECUTED_GTID_SET"),
            };
            let gtids = quote_string(&primary.value(&format!("SELECT @@global.{gtids}")).await?);
            if self.server.value(&format!("SELECT {wait}({gtids}, {REPLICA_WAIT_S})")).await? != "0"
            {
                let (replica, primary) = (&self.server.name, &primary.name);
                return Err(ImportError::Blocked(format!(
                    "{replica} did not reach {primary} within {REPLICA_WAIT_S} s; check its replication"
                )));
            }
        }
        Ok(self.server.binlog_status().await?.0)
    }

    /// Returns a position before which every transaction is visible to the next read.
    pub(crate) async fn visible(&mut self) -> Result<Position> {
        let snapshot = self.server.texts("SHOW STATUS LIKE 'binlog_snapshot_%'").await?;
        if let [[_, file], [_, offset]] = &snapshot[..]
            && !file.is_empty()
        {
            return Ok(Position(file.clone(), offset.parse().unwrap_or(0)));
        }
        let end = self.server.binlog_status().await?.0;
        tokio::time::sleep(MYSQL_COMMIT_WAIT).await;
        Ok(end)
    }
}
