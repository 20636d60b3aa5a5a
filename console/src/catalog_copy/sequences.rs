//! Derives the cluster's AUTO_INCREMENT sequences from the servers. The copy does not have them.

use shardline_admin::{
    dialect::Dialect,
    error::OperationError,
    server::{Server, number},
};
use shardline_model::{
    catalog::{Catalog, Table, TableKind},
    id::TableId,
    sql::{quote_identifier, quote_qualified, quote_string},
};
use std::collections::BTreeMap;

const COLUMNS: &str = "SELECT table_schema, table_name, column_name \
     FROM information_schema.columns WHERE extra LIKE '%auto_increment%' \
     AND table_schema NOT IN ('information_schema', 'mysql', 'performance_schema', 'sys')";

/// Raises each table's next value past those that a server has stored, also in deleted rows.
pub(crate) async fn raise(
    sequences: &mut BTreeMap<TableId, u64>,
    catalog: &Catalog,
    server: &mut Server,
) -> Result<(), OperationError> {
    disable_cached_statistics(server).await?;
    let (mut counters, mut unlisted) = (BTreeMap::new(), 0);
    for row in server.texts(COLUMNS).await? {
        let [database, name, column] = &row[..] else { continue };
        if let Some(table) = catalog.table(database, name) {
            counters.insert(table.id, next_value(server, database, name, column).await?);
        } else if !catalog.schema_changes.is_empty() {
            unlisted = next_value(server, database, name, column).await?.max(unlisted);
        }
    }
    for table in catalog.tables() {
        let Some(column) = table.auto_increment.and_then(|at| table.columns.get(at)) else {
            continue;
        };
        let next = match counters.get(&table.id) {
            Some(counter) => *counter,
            // The server may already have the table under its next name.
            None if is_changing(catalog, table) => unlisted,
            // The server lacks the table, or its column is a plain one there.
            None if counter(server, &table.database, &table.name).await?.is_none() => continue,
            None => next_value(server, &table.database, &table.name, &column.name).await?,
        };
        let known = sequences.entry(table.id).or_insert(1);
        *known = next.max(*known);
    }
    Ok(())
}

/// Reads the next values of the tables that a sequence numbers, from a server that is in use. One
/// locked or damaged table does not keep the others from being read.
pub(crate) async fn of_distributed_tables(
    catalog: &Catalog,
    server: &mut Server,
) -> Result<BTreeMap<TableId, Result<u64, OperationError>>, OperationError> {
    disable_cached_statistics(server).await?;
    server.run("SET autocommit = 1, lock_wait_timeout = 1").await?;
    let mut all = BTreeMap::new();
    for table in catalog.tables() {
        let (database, name) = (&table.database, &table.name);
        if !matches!(table.kind, TableKind::Single { .. })
            && let Some(column) = table.auto_increment.and_then(|at| table.columns.get(at))
        {
            let next = next_value(server, database, name, &column.name).await;
            if next.is_ok() || !matches!(counter(server, database, name).await, Ok(None)) {
                all.insert(table.id, next);
            }
        }
    }
    Ok(all)
}

async fn disable_cached_statistics(server: &mut Server) -> Result<(), OperationError> {
    match Dialect::of_server(server).await? {
        Dialect::Mysql => server.run("SET information_schema_stats_expiry = 0").await,
        Dialect::Mariadb => Ok(()),
    }
}

/// Skips the values that only a lost primary or a relay log may have.
pub(crate) fn skip_unseen(sequences: &mut BTreeMap<TableId, u64>, catalog: &Catalog) {
    for table in catalog.tables() {
        if let Some(next) = sequences.get_mut(&table.id) {
            *next = shardline_operations::counters::past_margin(table, *next);
        }
    }
}

async fn next_value(
    server: &mut Server,
    database: &str,
    name: &str,
    column: &str,
) -> Result<u64, OperationError> {
    // This comes first: after a restart, MySQL reports an old counter until the table is opened.
    let sql = format!(
        "SELECT MAX({}) FROM {}",
        quote_identifier(column),
        quote_qualified(database, name)
    );
    let last = number(&server.texts(&sql).await?.concat().concat());
    Ok(counter(server, database, name).await?.unwrap_or(0).max(last.saturating_add(1)))
}

/// Returns a table's own counter: 0 if it has none, and `None` if there is no such table.
async fn counter(
    server: &mut Server,
    database: &str,
    name: &str,
) -> Result<Option<u64>, OperationError> {
    let sql = format!(
        "SELECT auto_increment FROM information_schema.tables \
         WHERE table_schema = {} AND table_name = {}",
        quote_string(database),
        quote_string(name)
    );
    Ok(server.texts(&sql).await?.concat().first().map(|text| number(text)))
}

/// Whether the servers may have the table's old or its new definition.
pub(crate) fn is_changing(catalog: &Catalog, table: &Table) -> bool {
    catalog.schema_changes.values().any(|change| change.tables.contains(&table.id))
}
