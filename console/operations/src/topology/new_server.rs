//! Checks a server before it becomes a shard. Every check runs before the first change, and only
//! objects that Shardline created there are ever dropped.

use super::Topology;
use crate::control::schema_copy;
use shardline_admin::{error::OperationError, server::Server};
use shardline_model::{
    catalog::{Catalog, TableKind},
    sql::{quote_identifier, quote_qualified},
};
use std::hash::{BuildHasher, RandomState};

/// Every server on which Shardline has created objects has this schema.
const OWN_SCHEMA: &str = "_shardline";

impl Topology {
    /// Refuses a primary or replica of the cluster under another address. A named lock taken on
    /// the new server identifies it, which no combination of host name and server id does.
    pub(crate) async fn refuse_same_server(
        &self,
        catalog: &Catalog,
        target: &mut Server,
    ) -> Result<(), OperationError> {
        let lock = format!("'shardline-new-{:016x}'", RandomState::new().hash_one(0));
        target.rows(&format!("SELECT GET_LOCK({lock}, 0)")).await?;
        for shard in catalog.shards.values() {
            for address in std::iter::once(&shard.primary).chain(&shard.replicas) {
                // A server that is down is not the one that has just answered.
                let Ok(mut server) = self.control.server(&shard.name, address).await else {
                    continue;
                };
                if server.texts(&format!("SELECT IS_FREE_LOCK({lock})")).await?.concat() == ["0"] {
                    let (name, host, port) = (&shard.name, &address.host, address.port);
                    let message = format!("that server is already {host}:{port} in shard {name}");
                    return Err(OperationError::precondition("exists", message));
                }
            }
        }
        Ok(())
    }
}

/// Removes what an interrupted `shard add`, or the server's time as a shard, has left on it.
///
/// # Errors
/// The server has objects or rows of another origin; nothing was changed.
pub(super) async fn prepare(catalog: &Catalog, target: &mut Server) -> Result<(), OperationError> {
    let databases: Vec<String> = catalog.databases.keys().cloned().collect();
    schema_copy::refuse_other_databases(&databases, target).await?;
    let schemas = target.texts("SELECT schema_name FROM information_schema.schemata").await?;
    let was_used = schemas.iter().flatten().any(|name| name == OWN_SCHEMA);
    for database in &databases {
        for (kind, name) in schema_copy::objects(database, target).await? {
            let table = catalog.table(database, &name);
            let is_copy = table.is_some_and(|table| table.kind == TableKind::Broadcast);
            let name = quote_qualified(database, &name);
            let first_row = format!("SELECT 1 FROM {name} LIMIT 1");
            let found = if !was_used {
                format!("the {} {name}, which Shardline did not create", kind.to_lowercase())
            } else if kind == "TABLE" && !is_copy && !target.rows(&first_row).await?.is_empty() {
                format!("rows in {name} that do not belong to the cluster")
            } else {
                continue;
            };
            let message = format!("the new server has {found}; nothing was changed");
            return Err(
                OperationError::precondition("not_empty", message).hint("use an empty server")
            );
        }
    }
    target.run(&format!("CREATE DATABASE IF NOT EXISTS {OWN_SCHEMA}")).await?;
    for database in &databases {
        target.run(&format!("DROP DATABASE IF EXISTS {}", quote_identifier(database))).await?;
    }
    Ok(())
}
