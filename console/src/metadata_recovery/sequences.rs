//! Derives the cluster's AUTO_INCREMENT sequences from the servers.

use shardline_admin::{
    dialect::Dialect,
    error::OperationError,
    server::{Server, number},
};
use shardline_model::{
    catalog::Catalog,
    id::TableId,
    sql::{quote_identifier, quote_qualified},
};
use std::collections::BTreeMap;

const COUNTERS: &str = "SELECT table_schema, table_name, auto_increment \
     FROM information_schema.tables \
     WHERE table_schema NOT IN ('information_schema', 'mysql', 'performance_schema', 'sys')";

/// Raises each table's next value past those that a server has stored, also in deleted rows.
pub(crate) async fn raise(
    sequences: &mut BTreeMap<TableId, u64>,
    catalog: &Catalog,
    server: &mut Server,
) -> Result<(), OperationError> {
    if Dialect::of_server(server).await? == Dialect::Mysql {
        server.run("SET information_schema_stats_expiry = 0").await?;
    }
    let (mut counters, mut unlisted) = (BTreeMap::new(), 0);
    for row in server.texts(COUNTERS).await? {
        let [database, name, counter] = &row[..] else { continue };
        match catalog.table(database, name) {
            Some(table) => counters.extend([(table.id, number(counter))]),
            None => unlisted = number(counter).max(unlisted),
        }
    }
    for table in catalog.tables() {
        let Some(column) = table.auto_increment.and_then(|at| table.columns.get(at)) else {
            continue;
        };
        let is_changing = super::checks::is_changing(catalog, table);
        let next = match counters.get(&table.id) {
            Some(0) if !is_changing => {
                let (column, name) =
                    (quote_identifier(&column.name), quote_qualified(&table.database, &table.name));
                let last = server.texts(&format!("SELECT MAX({column}) FROM {name}")).await?;
                number(&last.concat().concat()).saturating_add(1)
            }
            Some(counter) => *counter,
            // The server already has the table under its next name.
            None if is_changing => unlisted,
            None => continue,
        };
        let known = sequences.entry(table.id).or_insert(1);
        *known = next.max(*known);
    }
    Ok(())
}
