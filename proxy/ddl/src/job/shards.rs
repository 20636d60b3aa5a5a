//! The per-shard work of a schema change: table locks that prove no transaction is using its
//! tables, fingerprints of the definitions, and the statement itself.

use super::{attempt_lock, log::is_transient, settings, unlogged_settings::with_settings};
use crate::{
    Cluster,
    shard::{definition::WARNINGS_SQL, table_cache},
};
use shardline_backend::{
    ConnClass, ConnRequest, TextLimits, TextResult,
    state::{SessionState, SqlLiteral},
};
use shardline_error::{
    SqlError,
    failure::{BackendFailure, Failure},
};
use shardline_model::{
    catalog::Catalog,
    change::Change,
    er,
    id::{MoveId, ShardId, TableId},
    schema::{SchemaChange, SchemaObject},
    sql::quote_identifier,
};
use shardline_router::utf8_literal;
use shardline_syntax::ddl::ShownTable;
use shardline_txn_driver::control::{Control, ControlConnection, ControlError};
use std::collections::{BTreeMap, BTreeSet};

/// Limits the wait for a table lock to 1 s; the setting takes whole seconds.
pub(super) const LOCK_WAIT: &str = "SET SESSION lock_wait_timeout = 1";

/// How long online DDL waits for a metadata lock. A transaction that it waits for may use a second connection,
/// which queues behind the DDL, and no server sees that deadlock.
const ONLINE_LOCK_WAIT_S: i64 = 50;

/// With GTIDs, MySQL refuses to lock transactional and nontransactional tables in one statement.
const MIXED_ENGINES: u16 = er::GTID_UNSAFE_NON_TRANSACTIONAL_TABLE;

/// Why a step failed on a shard.
pub(super) enum ShardFailure {
    /// The server returned an error.
    ServerError(SqlError),
    /// The outcome is unknown: the step may have run.
    Lost(String),
}

/// The direction of a schema change.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Direction {
    /// Run the client's statement.
    Forward,
    /// Run the undo statement.
    Back,
}

/// Locks on a schema change's tables, on all shards except joining ones.
pub(super) struct Locks {
    shards: Vec<(ShardId, Vec<ControlConnection>)>,
    tables: bool,
}

impl Locks {
    /// Acquires the locks on all shards, or on none.
    pub(super) async fn take(
        control: &Control,
        catalog: &Catalog,
        tables: &BTreeSet<TableId>,
    ) -> Result<Self, String> {
        let names = tables.iter().filter_map(|table| catalog.table_by_id(*table));
        // Views have no rows, and cannot be locked once their base tables are dropped.
        let names = names.filter(|table| !table.is_view());
        let tables: Vec<(&str, &str)> = names.map(|one| (&*one.database, &*one.name)).collect();
        let names: Vec<String> = tables.iter().map(|table| write_lock(*table)).collect();
        let sql = format!("LOCK TABLES {}", names.join(", "));
        let shards = open_shards(catalog);
        let taken = shards.iter().map(|shard| async {
            let mut connection = control.connection(*shard).await?;
            if !names.is_empty() {
                connection.query(LOCK_WAIT).await?;
                match connection.query(&sql).await {
                    Err(error)
                        if matches!(
                            error.number(),
                            Some(er::NO_SUCH_TABLE | MIXED_ENGINES | er::WRONG_MRG_TABLE)
                        ) =>
                    {
                        return Ok((*shard, lock_by_engine(control, *shard, &tables).await?));
                    }
                    // A lock adds the history partitions that are due, which may be too many.
                    Err(error) if error.number() == Some(er::VERS_HIST_PART_FAILED) => {
                        connection.query(&format!("SET STATEMENT timestamp = 1 FOR {sql}")).await?;
                    }
                    locked => drop(locked?),
                }
            }
            Ok::<_, ControlError>((*shard, vec![connection]))
        });
        let mut locks = Locks { shards: Vec::new(), tables: !names.is_empty() };
        let mut failed = None;
        for taken in futures_util::future::join_all(taken).await {
            match taken {
                Ok(lock) => locks.shards.push(lock),
                Err(error) => {
                    failed = Some(error.to_string());
                }
            }
        }
        match failed {
            None => Ok(locks),
            Some(failed) => {
                locks.release().await;
                Err(failed)
            }
        }
    }

    /// Fingerprints the definitions on all shards. Uses separate connections, because one that
    /// holds LOCK TABLES cannot access other tables.
    pub(super) async fn look(
        &self,
        control: &Control,
        objects: &BTreeSet<SchemaObject>,
    ) -> Result<BTreeMap<ShardId, u64>, ControlError> {
        let looks = self.shards.iter().map(|(shard, _)| async {
            let mut connection = control.connection(*shard).await?;
            let number = look(&mut connection, objects).await?;
            connection.release();
            Ok::<_, ControlError>((*shard, number))
        });
        futures_util::future::try_join_all(looks).await.map(|found| found.into_iter().collect())
    }

    /// Whether a query of one locked table returns a row on any of `shards`.
    pub(super) async fn finds_rows(
        &mut self,
        shards: &[ShardId],
        sql: &str,
    ) -> Result<bool, ControlError> {
        let locks = self.shards.iter_mut().filter(|(shard, _)| shards.contains(shard));
        let connections = Vec::from_iter(locks.flat_map(|(_, connections)| connections));
        for connection in connections {
            match connection.query(sql).await {
                Ok(found) if !found.rows.is_empty() => return Ok(true),
                Err(error) if error.number() != Some(er::TABLE_NOT_LOCKED) => return Err(error),
                Ok(_) | Err(_) => {}
            }
        }
        Ok(false)
    }

    /// Releases the locks. Connections that locked are closed: their lock timeout was changed.
    pub(super) async fn release(self) {
        let tables = self.tables;
        let given = self.shards.into_iter().flat_map(|it| it.1).map(|mut connection| async move {
            if tables {
                let _ = connection.query("UNLOCK TABLES").await;
            } else {
                connection.release();
            }
        });
        futures_util::future::join_all(given).await;
    }
}

fn write_lock((database, table): (&str, &str)) -> String {
    format!("{}.{} WRITE", quote_identifier(database), quote_identifier(table))
}

/// Locks those of `tables` that exist on the shard, with one connection for each storage engine.
/// Nothing can be using a missing table, and the lock of a MERGE table would wait for those of its members.
async fn lock_by_engine(
    control: &Control,
    shard: ShardId,
    tables: &[(&str, &str)],
) -> Result<Vec<ControlConnection>, ControlError> {
    let mut engines = BTreeMap::<String, Vec<String>>::new();
    for (database, table) in tables {
        let sql = format!(
            "SELECT IFNULL(engine, '') FROM information_schema.tables \
             WHERE table_schema = {} AND table_name = {} AND NOT UPPER(engine) <=> 'MRG_MYISAM'",
            utf8_literal(database),
            utf8_literal(table)
        );
        if let Some(engine) = first_text(&control.query(shard, &sql).await?, 0) {
            engines.entry(engine).or_default().push(write_lock((database, table)));
        }
    }
    let mut connections = Vec::new();
    for locks in engines.values() {
        let mut connection = control.connection(shard).await?;
        connection.query(LOCK_WAIT).await?;
        connection.query(&format!("LOCK TABLES {}", locks.join(", "))).await?;
        connections.push(connection);
    }
    Ok(connections)
}

/// Returns the shards that have the full schema: all except joining ones.
pub(super) fn open_shards(catalog: &Catalog) -> Vec<ShardId> {
    catalog.shards.keys().copied().filter(|shard| !catalog.is_joining(*shard)).collect()
}

/// Returns a hash of the definitions of `objects` on a shard.
async fn look(
    connection: &mut ControlConnection,
    objects: &BTreeSet<SchemaObject>,
) -> Result<u64, ControlError> {
    let mut number = FNV_BASIS;
    for object in objects {
        let definition = match object {
            SchemaObject::Database(name) => {
                let sql = format!(
                    "SELECT default_collation_name FROM information_schema.schemata \
                     WHERE schema_name = {}",
                    utf8_literal(name)
                );
                first_text(&connection.query(&sql).await?, 0)
            }
            SchemaObject::Table(database, name) => {
                let sql = format!(
                    "SHOW CREATE TABLE {}.{}",
                    quote_identifier(database),
                    quote_identifier(name)
                );
                match connection.query(&sql).await {
                    Ok(rows) => {
                        first_text(&rows, 1).map(|text| ShownTable::parse(&text).without_counter())
                    }
                    Err(error) if error.number().is_some_and(|one| ABSENT.contains(&one)) => None,
                    Err(error) if error.number() == Some(er::WRONG_MRG_TABLE) => {
                        Some("MERGE".to_owned())
                    }
                    // A server prints some views only in the collation that they were created with, and
                    // others only while their functions exist.
                    Err(error) if !is_transient(&error) => {
                        let sql = format!(
                            "SELECT view_definition FROM information_schema.views \
                             WHERE table_schema = {} AND table_name = {}",
                            utf8_literal(database),
                            utf8_literal(name)
                        );
                        Some(first_text(&connection.query(&sql).await?, 0).ok_or(error)?)
                    }
                    Err(error) => return Err(error),
                }
            }
        };
        number = fnv(number, definition.as_deref().unwrap_or("\0").as_bytes());
        number = fnv(number, b"\n");
    }
    Ok(number)
}

/// Error numbers for a missing table or database.
pub(super) const ABSENT: [u16; 2] = [er::NO_SUCH_TABLE, er::BAD_DB_ERROR];

/// Returns the fingerprint that `objects` have if none of them exists.
pub(super) fn absent(objects: &BTreeSet<SchemaObject>) -> u64 {
    objects.iter().fold(FNV_BASIS, |number, _| fnv(fnv(number, b"\0"), b"\n"))
}

fn first_text(rows: &TextResult, column: usize) -> Option<String> {
    let value = rows.rows.first()?.get(column)?.as_ref()?;
    Some(String::from_utf8_lossy(value).into_owned())
}

/// Returns sequence restarts for tables with ids above the requested AUTO_INCREMENT value. Like a
/// server, the sequence continues after the existing rows.
pub(super) async fn sequence_restarts(
    cluster: &Cluster,
    change: &SchemaChange,
) -> Result<Vec<Change>, ControlError> {
    let mut restarts = Vec::new();
    let catalog = Catalog::clone(&cluster.meta.catalog());
    // A new table has no rows.
    let is_new = change.work.changes.iter().any(|one| matches!(one, Change::CreateTable { .. }));
    for (database, name, next) in change.restarts().filter(|_| !is_new) {
        let sql =
            format!("SHOW CREATE TABLE {}.{}", quote_identifier(database), quote_identifier(name));
        let mut highest = next;
        for shard in open_shards(&catalog) {
            let rows = cluster.distributed.control.query(shard, &sql).await?;
            let text = first_text(&rows, 1).unwrap_or_default();
            let own = ShownTable::parse(&text).next_id();
            highest = highest.max(own.unwrap_or(1));
        }
        if highest > next {
            let (database, name) = (database.to_owned(), name.to_owned());
            restarts.push(Change::RestartSequence { database, name, next: highest });
        }
    }
    Ok(restarts)
}

/// 64-bit FNV-1a, which gives the same hash on every proxy.
fn fnv(number: u64, bytes: &[u8]) -> u64 {
    bytes.iter().fold(number, |number, byte| (number ^ u64::from(*byte)).wrapping_mul(FNV_PRIME))
}

const FNV_BASIS: u64 = 0xcbf2_9ce4_8422_2325;
const FNV_PRIME: u64 = 0x0100_0000_01b3;

/// Runs one of Shardline's own statements on a shard, over a pooled session connection.
pub(super) async fn run_own(
    cluster: &Cluster,
    shard: ShardId,
    SchemaChange { id, work, .. }: &SchemaChange,
    sql: &str,
) -> Result<(), ShardFailure> {
    let state = settings::state_for_definitions(&work.settings);
    send(cluster, (shard, *id), state, sql.as_bytes(), Direction::Forward).await.map(|_| ())
}

/// Runs the forward or undo statement on a shard, with the session's settings and over a pooled
/// session connection. Returns the server's warnings.
pub(super) async fn run(
    cluster: &Cluster,
    shard: ShardId,
    SchemaChange { id, work, online, objects, .. }: &SchemaChange,
    way: Direction,
) -> Result<TextResult, ShardFailure> {
    let (mut state, sql) = match (way, &work.back) {
        (Direction::Forward, _) => (settings::state(&work.settings), work.forward.as_slice()),
        (Direction::Back, Some(back)) => {
            (settings::state_for_undo_statement(&work.settings, back), back.as_bytes())
        }
        (Direction::Back, None) => return Ok(TextResult::default()),
    };
    if *online {
        let own = state.variable("lock_wait_timeout").and_then(|it| it.as_str().parse().ok());
        let seconds = own.map_or(ONLINE_LOCK_WAIT_S, |own| ONLINE_LOCK_WAIT_S.min(own));
        let _ = state.set_variable("lock_wait_timeout", SqlLiteral::integer(seconds));
    }
    reopen_tables(cluster, shard, objects).await?;
    send(cluster, (shard, *id), state, sql, way).await
}

async fn reopen_tables(
    cluster: &Cluster,
    shard: ShardId,
    objects: &BTreeSet<SchemaObject>,
) -> Result<(), ShardFailure> {
    let catalog = Catalog::clone(&cluster.meta.catalog());
    for object in objects {
        let SchemaObject::Table(database, name) = object else { continue };
        let Some(table) = catalog.table(database, name) else { continue };
        table_cache::reopen(cluster, shard, table).await.map_err(|failure| match failure {
            Failure::Sql(error) if error.is_from_server() => ShardFailure::ServerError(error),
            _ => ShardFailure::Lost(format!("cannot flush table '{name}'")),
        })?;
    }
    Ok(())
}

async fn send(
    cluster: &Cluster,
    (shard, change): (ShardId, MoveId),
    mut state: SessionState,
    sql: &[u8],
    way: Direction,
) -> Result<TextResult, ShardFailure> {
    let class = ConnClass { database: state.database().is_some(), ..ConnClass::default() };
    let wanted = ConnRequest::from(class);
    let connection = cluster.pools.checkout(shard, wanted).await;
    let mut connection = connection.map_err(|error| match BackendFailure::from(error) {
        // Nothing was sent, and the shard may be back soon.
        BackendFailure::Told(error) => ShardFailure::Lost(error.message_text()),
        BackendFailure::Lost(reason) => ShardFailure::Lost(reason),
    })?;
    if way == Direction::Back && connection.server_version().contains("MariaDB") {
        // The old definition and its rows need not pass these checks.
        for name in ["check_constraint_checks", "innodb_strict_mode"] {
            let _ = state.set_variable(name, SqlLiteral::integer(0));
        }
    }
    let applied = connection.apply(&state).await.map_err(shard_failure);
    let is_dropped = state.database().is_some()
        && matches!(&applied, Err(ShardFailure::ServerError(it)) if it.number == er::BAD_DB_ERROR);
    let done = match applied {
        Ok(()) => run_on(&mut connection, change, &state, sql).await,
        Err(failure) => Err(failure),
    };
    // This thread serves no sessions, so no session may reuse the connection.
    connection.poison();
    if is_dropped {
        // Another session has dropped the default database. A statement with qualified names needs none.
        drop(connection);
        state.set_database(None);
        return Box::pin(send(cluster, (shard, change), state, sql, way)).await;
    }
    done
}

fn shard_failure(error: shardline_backend::BackendError) -> ShardFailure {
    match BackendFailure::from(error) {
        BackendFailure::Told(error) => ShardFailure::ServerError(error),
        BackendFailure::Lost(reason) => ShardFailure::Lost(reason),
    }
}

async fn run_on(
    connection: &mut shardline_backend::PooledConnection,
    change: MoveId,
    state: &SessionState,
    sql: &[u8],
) -> Result<TextResult, ShardFailure> {
    let taken = connection
        .query_rows(attempt_lock::take_sql(change).as_bytes(), TextLimits::default())
        .await;
    attempt_lock::check_taken(&taken.map_err(|error| ShardFailure::Lost(error.to_string()))?)?;
    let sql = if connection.server_version().contains("MariaDB") {
        with_settings(state, sql)
    } else {
        sql.to_vec()
    };
    let ok = connection.query_ok(&sql).await.map_err(shard_failure)?;
    if ok.warnings == 0 {
        return Ok(TextResult::default());
    }
    let warnings = connection.query_rows(WARNINGS_SQL, TextLimits::default()).await;
    Ok(warnings.unwrap_or_default())
}

/// The default collation of a database on a shard.
pub(super) async fn collation(
    control: &Control,
    shard: ShardId,
    database: &str,
) -> Result<Option<String>, ControlError> {
    let sql = crate::information_schema::collation_sql(database);
    Ok(first_text(&control.query(shard, &sql).await?, 0))
}

/// Returns the databases among a schema change's objects.
pub(super) fn databases(change: &SchemaChange) -> impl Iterator<Item = &str> {
    change.objects.iter().filter_map(|object| match object {
        SchemaObject::Database(name) => Some(name.as_str()),
        SchemaObject::Table(..) => None,
    })
}
