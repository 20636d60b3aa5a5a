//! Lifts the constraints and indexes that a recovery cannot compute as the original did. They depend on the
//! writing session's settings, such as its time zone, which a binary log does not record for each row.

use crate::{
    logical::{checks::violated_check, session::Session},
    server_dump::{block_on, is_dumped},
};
use shardline_admin::error::OperationError;
use shardline_binlog::undo::Generated;
use shardline_codec::{definition::TableSchema, virtual_index::zone_dependent_indexes};
use shardline_model::{catalog::ServerAddress, sql::quote_identifier};
use shardline_mysql::account::Account;
use shardline_replicate::verify::virtual_index::{IndexZone, candidate_zones, find_zone};
use shardline_syntax::ddl::ShownTable;

/// The tables with a virtual column or a functional index.
const WITH_VIRTUAL: &str = "SELECT DISTINCT BINARY table_schema, BINARY table_name FROM information_schema.columns \
     WHERE extra LIKE '%VIRTUAL%' /*!80013 UNION SELECT BINARY table_schema, BINARY table_name \
     FROM information_schema.statistics WHERE expression IS NOT NULL */";
const WITH_CONSTRAINT: &str = "SELECT BINARY table_schema, BINARY table_name FROM information_schema.table_constraints \
     WHERE constraint_type IN ('UNIQUE', 'CHECK')";

/// A constraint or an index that the operator must create again.
pub(super) struct Lifted {
    /// The statement that lifts it.
    pub(super) lift: String,
    /// The statement that puts it back.
    pub(super) enforce: String,
}

/// Each index that depends on the zone, by name. Its stand-in has that name, for later DDL.
fn indexes(table: &TableSchema) -> Vec<(String, Lifted)> {
    let dependent = zone_dependent_indexes(table);
    let mut ordinary = table.columns.iter().filter(|it| it.generated == Generated::No);
    let column = ordinary
        .find(|it| ["int", "time", "decimal"].iter().any(|kind| it.data_type.contains(kind)));
    let keys = ShownTable::parse(&table.create).keys().into_iter();
    let plans =
        keys.filter(|key| dependent.iter().any(|it| it.name == key.name)).filter_map(|key| {
            let name = quote_identifier(&key.name);
            let stand_in = format!("KEY {name} ({})", quote_identifier(&column?.name));
            let [lift, enforce] = [&stand_in, &key.line].map(|it| {
                format!(
                    "ALTER TABLE {0} DROP INDEX {name}; ALTER TABLE {0} ADD {it}",
                    table.qualified()
                )
            });
            Some((key.name, Lifted { lift, enforce }))
        });
    plans.collect()
}

/// What has caused `error` in this table.
fn causes(table: &TableSchema, error: &str) -> Vec<Lifted> {
    if let Some(name) = violated_check(error) {
        let [lift, enforce] = ["NOT ENFORCED", "ENFORCED"].map(|it| {
            format!("ALTER TABLE {} ALTER CHECK {} {it}", table.qualified(), quote_identifier(name))
        });
        let is_enforced = ShownTable::parse(&table.create).checks().any(|it| it == (name, true));
        return Vec::from_iter(is_enforced.then_some(Lifted { lift, enforce }));
    }
    let is_named = |index: &str| {
        let table = &table.name;
        [
            format!("for key '{index}'"),
            format!("for key '{table}.{index}'"),
            format!("{table}' is corrupt"),
            format!("{table} is corrupt"),
        ]
        .iter()
        .any(|it| error.contains(it))
    };
    indexes(table).into_iter().filter(|it| is_named(&it.0)).map(|it| it.1).collect()
}

async fn read_tables(server: &mut Session, list: &str) -> Result<Vec<TableSchema>, OperationError> {
    let mut tables = Vec::new();
    for row in server.texts(list).await? {
        if let [database, table] = &row[..]
            && is_dumped(database)
        {
            tables.push(server.read_table(database, table).await?);
        }
    }
    Ok(tables)
}

/// Lifts what `error` names, or returns that error. Blocks the thread.
pub(super) fn lift(
    address: &ServerAddress,
    account: &Account,
    error: OperationError,
) -> Result<Vec<Lifted>, OperationError> {
    let lifted = block_on(async {
        let mut server = unlogged_session(address, account).await?;
        let tables =
            read_tables(&mut server, &format!("{WITH_VIRTUAL} UNION {WITH_CONSTRAINT}")).await?;
        let lifted = Vec::from_iter(tables.iter().flat_map(|it| causes(it, &error.message)));
        for one in &lifted {
            server.run(&one.lift).await?;
        }
        Ok(lifted)
    });
    let lifted =
        lifted.inspect_err(|error| tracing::warn!(%error, "cannot look for a constraint to lift"));
    lifted.ok().filter(|it| !it.is_empty()).ok_or(error)
}

/// A replay may compute index entries in the default zone. This returns all indexes that may be affected, and lifts
/// those that are now wrong in every zone. Blocks the thread.
pub(super) fn review_indexes(
    address: &ServerAddress,
    account: &Account,
) -> Result<Vec<Lifted>, OperationError> {
    block_on(async {
        let mut server = unlogged_session(address, account).await?;
        let zones = candidate_zones(&mut server).await?;
        let mut affected = Vec::new();
        for table in read_tables(&mut server, WITH_VIRTUAL).await? {
            let is_wrong =
                find_zone(&mut server, &table, &zones).await.is_ok_and(|it| it == IndexZone::Mixed);
            for (_, index) in indexes(&table) {
                if is_wrong {
                    server.run(&index.lift).await?;
                }
                affected.push(index);
            }
        }
        Ok(affected)
    })
}

/// Drops what a failed load of a dump has left on a new server. Blocks the thread.
pub(super) fn discard_load(
    address: &ServerAddress,
    account: &Account,
) -> Result<(), OperationError> {
    block_on(async {
        let mut server = unlogged_session(address, account).await?;
        for name in server.texts("SHOW DATABASES").await?.concat().iter().filter(|it| is_dumped(it))
        {
            server.run(&format!("DROP DATABASE {}", quote_identifier(name))).await?;
        }
        Ok(())
    })
}

async fn unlogged_session(
    address: &ServerAddress,
    account: &Account,
) -> Result<Session, OperationError> {
    let mut server = Session::on_server(address, account).await?;
    server
        .run("SET sql_log_bin = 0, foreign_key_checks = 0, innodb_strict_mode = 0 /*M! , system_versioning_alter_history = KEEP */")
        .await?;
    Ok(server)
}
