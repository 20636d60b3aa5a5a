//! Checks a server before it becomes a shard. Every check runs before the first change, and only
//! objects that this cluster created there are ever dropped.

use super::Topology;
use crate::control::schema_copy;
use shardline_admin::{error::OperationError, server::Server};
use shardline_meta_client::generation::ClusterIdentity;
use shardline_model::{
    catalog::{Catalog, Shard, TableKind},
    sql::{quote_identifier, quote_qualified, quote_string},
};
use std::{
    hash::{BuildHasher, RandomState},
    time::Duration,
};

/// Every server on which Shardline has created objects has this schema.
const OWN_SCHEMA: &str = "_shardline";
/// Its table that names the cluster which may empty the server.
const OWNER_TABLE: &str = "owner";
/// Timeout for marking the server of a shard that is being removed.
const MARK_MAX: Duration = Duration::from_secs(5);

/// SQL for this cluster's mark. It names the server too, so it is void in a copy of the data.
fn owner_mark(catalog: &Catalog) -> String {
    let cluster = ClusterIdentity::of(catalog).map_or_else(|| catalog.cluster.clone(), |it| it.id);
    format!("UNHEX(SHA2(CONCAT_WS(' ', {}, @@hostname, @@datadir), 256))", quote_string(&cluster))
}

async fn mark(catalog: &Catalog, server: &mut Server) -> Result<(), OperationError> {
    let table = format!("{OWN_SCHEMA}.{OWNER_TABLE}");
    let columns = "id INT PRIMARY KEY, mark BINARY(32) NOT NULL";
    server.run("SET autocommit = 1").await?;
    server.run(&format!("CREATE DATABASE IF NOT EXISTS {OWN_SCHEMA}")).await?;
    server.run(&format!("CREATE TABLE IF NOT EXISTS {table} ({columns}) ENGINE=InnoDB")).await?;
    server.run(&format!("REPLACE INTO {table} VALUES (1, {})", owner_mark(catalog))).await
}

/// Whether this cluster has used the server.
///
/// # Errors
/// Another cluster has used it, and may still do so.
async fn was_used(catalog: &Catalog, server: &mut Server) -> Result<bool, OperationError> {
    let list = format!(
        "SELECT table_name FROM information_schema.tables WHERE table_schema = '{OWN_SCHEMA}'"
    );
    let tables = server.texts(&list).await?.concat();
    let has = |name: &str| tables.iter().any(|table| table == name);
    let mut marks = Vec::new();
    if has(OWNER_TABLE) {
        let is_own =
            format!("SELECT mark = {} FROM {OWN_SCHEMA}.{OWNER_TABLE}", owner_mark(catalog));
        marks.extend(server.texts(&is_own).await?.concat());
    }
    if has("catalog_copy") {
        let id = quote_string(&ClusterIdentity::of(catalog).map(|it| it.id).unwrap_or_default());
        let is_own = format!("SELECT DISTINCT cluster = {id} FROM {OWN_SCHEMA}.catalog_copy");
        marks.extend(server.texts(&is_own).await?.concat());
    }
    let is_unmarked = marks.is_empty() && tables.iter().any(|table| table != OWNER_TABLE);
    if is_unmarked || marks.iter().any(|is_own| is_own != "1") {
        let message = "the new server may be a shard of another cluster; nothing was changed";
        return Err(OperationError::precondition("not_empty", message).hint(
            "use an empty server; if no cluster needs this one, drop its databases and _shardline",
        ));
    }
    Ok(!marks.is_empty())
}

impl Topology {
    /// Marks the server of a shard that is being removed, so that it can be added again.
    pub(super) async fn mark_former_shard(&self, catalog: &Catalog, shard: &Shard) {
        let marked = async {
            mark(catalog, &mut Server::connect_primary(shard, &self.control.account).await?).await
        };
        if tokio::time::timeout(MARK_MAX, marked).await != Ok(Ok(())) {
            tracing::info!(
                shard = shard.name,
                "the server must be emptied before it is added again"
            );
        }
    }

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
    let was_used = was_used(catalog, target).await?;
    for database in &databases {
        for (kind, name) in schema_copy::objects(database, target).await? {
            let table = catalog.table(database, &name);
            // A sequence has a row on every shard.
            let is_copy = table.is_some_and(|table| {
                table.kind == TableKind::Broadcast
                    || table.column("next_not_cached_value").is_some()
            });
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
    clear(catalog, target).await
}

/// Marks a server that has passed those checks, and drops the cluster's databases on it.
pub(super) async fn clear(catalog: &Catalog, target: &mut Server) -> Result<(), OperationError> {
    mark(catalog, target).await?;
    for database in catalog.databases.keys() {
        target.run(&format!("DROP DATABASE IF EXISTS {}", quote_identifier(database))).await?;
    }
    Ok(())
}
