//! Refuses to remove a drained shard that has the only copy of something that a drain does not
//! move: rows in the recycle bin, unregistered tables, misplaced rows, the decision of an
//! in-doubt transaction, or broadcast rows and definitions that another shard has lost.

use super::Topology;
use crate::control::schema_copy::NOT_OURS;
use shardline_admin::{error::OperationError, server::Server};
use shardline_model::{
    catalog::{Catalog, Shard, Table, TableKind},
    id::ShardId,
    recycle::RecycledTable,
    repair::lost_commits::Stage,
    reserved_names::is_staged,
    sql::quote_qualified,
};
use std::time::{Duration, Instant};

/// Maximum number of names in an error.
const NAMES_MAX: usize = 10;
/// How often, and at which interval, to look for branches that are about to be cleaned up.
const LOOKS_MAX: u32 = 25;
const LOOK_PAUSE: Duration = Duration::from_millis(200);

fn refuse(shard: &Shard, what: &str, names: &[String], hint: &str) -> Result<(), OperationError> {
    if names.is_empty() {
        return Ok(());
    }
    let more = if names.len() > NAMES_MAX { ", ..." } else { "" };
    let names = names[..names.len().min(NAMES_MAX)].join(", ");
    let message = format!("cannot remove {}: only it has {what}: {names}{more}", shard.name);
    Err(OperationError::precondition("last_copy", message).hint(hint))
}

fn needs(entry: &RecycledTable, shard: ShardId, catalog: &Catalog) -> bool {
    let is_there = match (&entry.table.kind, &entry.group) {
        (TableKind::Single { shard: owner }, _) => *owner == shard,
        (_, Some(group)) => group.placement.shards().contains(&shard),
        (_, None) => entry.shards.iter().filter(|it| catalog.shards.contains_key(it)).eq([&shard]),
    };
    is_there && !entry.is_purging && !is_staged(&entry.table.name)
}

impl Topology {
    /// Fails unless a shard's primary is verified, and repaired after any loss.
    pub(super) async fn require_intact(&self, shard: &Shard) -> Result<(), OperationError> {
        // A new cluster has nothing to lose, and its first primary may still be read-only.
        if self.control.catalog().databases.is_empty() {
            return Ok(());
        }
        let verify = async {
            Server::connect_primary(shard, &self.control.account).await?;
            Ok::<_, OperationError>(
                self.supervisor()?.admit_connection(shard.id, Instant::now()).await?,
            )
        };
        let reason = match verify.await {
            Err(error) => error.message,
            Ok(()) if Stage::Rows.is_pending(&self.control.catalog(), shard.id) => {
                "its repair has not finished".to_owned()
            }
            Ok(()) => return Ok(()),
        };
        let message = format!("shard {} may lack data: {reason}", shard.name);
        Err(OperationError::precondition("last_copy", message)
            .hint("retry when it serves; see `shardline shard journal`"))
    }

    /// A server that does not respond is not checked.
    pub(super) async fn refuse_last_copies(
        &self,
        catalog: &Catalog,
        shard: &Shard,
    ) -> Result<(), OperationError> {
        let recycled = catalog.recycle_bin.tables.iter().filter(|it| needs(it, shard.id, catalog));
        let names: Vec<_> =
            recycled.map(|it| format!("{}.{}", it.table.database, it.table.name)).collect();
        let hint = "wait until they expire, delete them with `shardline table purge`, or restore \
                    them with `shardline table undrop` and drain the shard again";
        refuse(shard, "some rows of these tables in the recycle bin", &names, hint)?;
        // A server that is gone for good must remain removable.
        let Ok(mut server) = self.control.server(&shard.name, &shard.primary).await else {
            return Ok(());
        };
        // Only a server that this process runs loses its files.
        if self.local.get().is_some() && shard.primary.socket.is_some() {
            let hint = "register them with CREATE DATABASE IF NOT EXISTS and drain the shard \
                        again, or drop them on its server";
            let names = tables_with_rows(catalog, &mut server, |table| table.is_none()).await?;
            refuse(shard, "the rows of these unregistered tables", &names, hint)?;

            let hint = "list them with `shardline inspect data check`; insert those that you need \
                        through a proxy, then delete them on its server";
            let is_owned =
                |table: Option<&Table>| table.is_some_and(|it| it.kind != TableKind::Broadcast);
            let names = tables_with_rows(catalog, &mut server, is_owned).await?;
            refuse(shard, "some misplaced rows of these tables", &names, hint)?;
        }
        for other in catalog.shards.values() {
            if !catalog.is_joining(other.id) {
                let mut server = self.control.server(&other.name, &other.primary).await?;
                if other.id != shard.id && !catalog.is_compute_node(other.id) {
                    self.require_intact(other).await?;
                }
                let xids = anchored_on(shard.id, &mut server).await?;
                let hint = "retry when they are resolved: shardline txn list";
                refuse(shard, "the decisions of these unfinished transactions", &xids, hint)?;
            }
        }
        Ok(())
    }
}

/// The server's tables that have rows, and whose catalog entry `is_wanted`.
async fn tables_with_rows(
    catalog: &Catalog,
    server: &mut Server,
    is_wanted: fn(Option<&Table>) -> bool,
) -> Result<Vec<String>, OperationError> {
    let list = format!(
        "SELECT table_schema, table_name FROM information_schema.tables \
         WHERE table_type NOT IN ('VIEW', 'SEQUENCE') AND table_schema NOT IN {NOT_OURS}"
    );
    let mut found = Vec::new();
    for row in server.texts(&list).await? {
        let [database, table] = &row[..] else { continue };
        let any = format!("SELECT 1 FROM {} LIMIT 1", quote_qualified(database, table));
        if is_wanted(catalog.table(database, table).map(AsRef::as_ref))
            && !server.rows(&any).await?.is_empty()
        {
            found.push(format!("{database}.{table}"));
        }
    }
    Ok(found)
}

/// The transactions with this anchor whose branches stay prepared on the server.
async fn anchored_on(anchor: ShardId, server: &mut Server) -> Result<Vec<String>, OperationError> {
    let exists = "SELECT 1 FROM information_schema.tables \
                  WHERE table_schema = '_shardline' AND table_name = 'branch'";
    if server.rows(exists).await?.is_empty() {
        return Ok(Vec::new());
    }
    let list =
        format!("SELECT HEX(xid) FROM _shardline.branch WHERE state = 1 AND anchor = {}", anchor.0);
    let mut xids = server.texts(&list).await?.concat();
    for _ in 0..LOOKS_MAX {
        if xids.is_empty() {
            break;
        }
        tokio::time::sleep(LOOK_PAUSE).await;
        let now = server.texts(&list).await?.concat();
        xids.retain(|xid| now.contains(xid));
    }
    Ok(xids)
}
