//! An exact logical dump of one server, for the archive and for seeding replicas. The servers' own
//! dump tools round `FLOAT` values, and change `ENUM` members, defaults and generated columns.

pub mod checksum;
pub mod environment;
mod memory_tables;
mod mismatched_keys;
mod programs;
mod rows;
mod schema;
pub mod sink;
mod source;
pub mod views;
pub mod zone_rules;

use schema::{Rows, Schema, Table};
use shardline_admin::error::OperationError;
use shardline_binlog::{Family, Position, gtid::executed::ExecutedGtids};
use shardline_model::catalog::{Catalog, ServerAddress};
use shardline_mysql::account::Account;
use sink::Sink;
use source::Source;

/// System databases. They are not dumped, because a new server has its own.
const SYSTEM: [&str; 4] = ["mysql", "sys", "information_schema", "performance_schema"];
/// Followed by its connection id, the named lock of a dump's session. It shows that the session logs
/// nothing, and so never waits for a replica.
pub const SESSION_LOCK: &str = "shardline.dump.";
/// How often the snapshot is taken, if definitions change at the same time.
const SNAPSHOT_ATTEMPTS: usize = 10;

/// Whether a dump includes `database`.
pub fn is_dumped(database: &str) -> bool {
    !SYSTEM.contains(&database)
}

/// The binlog position at which a dump was taken.
#[derive(Debug)]
pub enum DumpPosition {
    /// MariaDB's binlog coordinates.
    At(Position),
    /// MySQL's executed GTID set.
    Had(ExecutedGtids),
}

/// Sends the statements that recreate a server's databases to `sink`, from one snapshot.
///
/// # Errors
/// A statement or the sink fails, or a table is rebuilt or renamed during the dump.
pub async fn dump(
    address: &ServerAddress,
    account: &Account,
    catalog: &Catalog,
    sink: &mut impl Sink,
) -> Result<DumpPosition, OperationError> {
    let mut control = Source::open(address, account).await?;
    let mut snapshot = Source::open(address, account).await?;
    let (schema, position) = open_snapshot(&mut control, &mut snapshot, catalog).await?;

    sink.execute(shardline_codec::SESSION.as_bytes()).await?;
    sink.execute(load_settings(control.connection.family()).as_bytes()).await?;
    for sql in schema.create_tables(control.connection.family()) {
        sink.execute(sql.as_bytes()).await?;
    }
    let (locked, others): (Vec<_>, Vec<_>) = schema.tables.iter().partition(|it| it.needs_lock);
    let mut checks = Vec::new();
    for table in locked {
        checks.extend(rows::dump_table(table, &mut snapshot, &mut control, sink).await?);
    }
    snapshot.unlock_tables();
    for table in others {
        checks.extend(rows::dump_table(table, &mut snapshot, &mut control, sink).await?);
    }
    schema.check_not_swapped(&mut control).await?;
    // An index may rebuild its table, so the checks follow.
    for sql in schema.add_indexes().into_iter().chain(checks) {
        sink.execute(sql.as_bytes()).await?;
    }
    for sql in &schema.programs {
        sink.execute(sql).await?;
    }
    for sql in &schema.read_only {
        sink.execute(sql.as_bytes()).await?;
    }
    Ok(position)
}

/// Reads the definitions that a dump needs.
///
/// # Errors
/// One is unreadable, so that a dump would fail.
pub async fn check_definitions(
    address: &ServerAddress,
    account: &Account,
    catalog: &Catalog,
) -> Result<(), OperationError> {
    Schema::read(&mut Source::open(address, account).await?, catalog).await.map(drop)
}

/// Writes a dump as a script for the command-line client. Blocks the thread.
///
/// # Errors
/// See [`dump`].
pub fn write_script(
    address: &ServerAddress,
    account: &Account,
    catalog: &Catalog,
    out: impl std::io::Write,
) -> Result<DumpPosition, OperationError> {
    block_on(dump(address, account, catalog, &mut sink::Script(out)))
}

/// Some rows of a table.
#[derive(Clone, Debug)]
pub struct RowSelection {
    /// The database name.
    pub database: String,
    /// The table name.
    pub table: String,
    /// An SQL condition.
    pub condition: String,
    /// The table in `_shardline` that the script creates for the rows. Without one, they go into their own.
    pub staging_table: Option<String>,
}

impl RowSelection {
    /// Selects rows that go into their own table.
    pub fn new(database: &str, table: &str, condition: String) -> Self {
        Self {
            database: database.to_owned(),
            table: table.to_owned(),
            condition,
            staging_table: None,
        }
    }
}

/// Writes a script that inserts the selected rows where they are missing. Blocks the thread.
///
/// # Errors
/// A statement fails, or `out` does.
pub fn write_rows(
    address: &ServerAddress,
    account: &Account,
    selections: &[RowSelection],
    out: impl std::io::Write,
) -> Result<(), OperationError> {
    block_on(async {
        let mut control = Source::open(address, account).await?;
        let mut snapshot = Source::open(address, account).await?;
        snapshot.rows("START TRANSACTION WITH CONSISTENT SNAPSHOT").await?;
        let sink = &mut sink::Script(out);
        sink.execute(shardline_codec::SESSION.as_bytes()).await?;
        sink.execute(load_settings(control.connection.family()).as_bytes()).await?;
        for RowSelection { database, table, condition, staging_table } in selections {
            // A server that came back blank has no rows to give.
            let Some(schema) = control.table_if_exists(database, table).await? else { continue };
            let table = Table {
                stopwords: None,
                schema,
                is_versioned: false,
                needs_lock: false,
                rows: Rows::Matching {
                    condition: condition.clone(),
                    staging_table: staging_table.clone(),
                },
            };
            rows::dump_table(&table, &mut snapshot, &mut control, sink).await?;
        }
        Ok(())
    })
}

pub(crate) fn block_on<T>(
    work: impl Future<Output = Result<T, OperationError>>,
) -> Result<T, OperationError> {
    // The caller's runtime may shut down meanwhile, and its timers would then panic.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| OperationError::failed("dump", error.to_string()))?;
    runtime.block_on(work)
}

/// A snapshot does not cover definitions, so they must be the same before and after it is taken.
async fn open_snapshot(
    control: &mut Source,
    snapshot: &mut Source,
    catalog: &Catalog,
) -> Result<(Schema, DumpPosition), OperationError> {
    // Reading fails if an object is dropped meanwhile.
    let mut before = Schema::read(control, catalog).await;
    for _ in 0..SNAPSHOT_ATTEMPTS {
        let locked = before.as_ref().map(Schema::tables_to_lock).unwrap_or_default();
        let position = snapshot.start_snapshot(&locked).await?;
        before = match (before, Schema::read(control, catalog).await) {
            (Ok(before), Ok(after)) if before.has_definitions_of(&after) => {
                return Ok((after, position));
            }
            (_, after) => after,
        };
    }
    before.and(Err(control.failed("its schema keeps changing; retry when DDL has finished")))
}

/// Lifts the checks that existing tables and rows need not pass.
fn load_settings(family: Family) -> String {
    let own = match family {
        Family::Mariadb => {
            "check_constraint_checks = 0, max_statement_time = 0, \
             system_versioning_alter_history = KEEP"
        }
        Family::Mysql => "sql_require_primary_key = 0, sql_generate_invisible_primary_key = 0",
    };
    format!(
        "SET autocommit = 1, foreign_key_checks = 0, innodb_strict_mode = 0, \
         explicit_defaults_for_timestamp = 1, {own} {}",
        shardline_model::session_defaults::assign_vector_defaults()
    )
}
