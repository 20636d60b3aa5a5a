//! Keeps the record of a shard on other shards too, so that its disks can be verified after the
//! loss of all metadata. The catalog's copy cannot do that: it is replicated, so
//! each write would change the position that it records. This table is not logged.

use crate::{
    Supervisor,
    group::history::POSITION_INTERVAL,
    member::{Member, MemberError, ORDER_MAX},
    record,
};
use futures_util::future::join_all;
use shardline_admin::{
    error::OperationError,
    secret::hex,
    server::{Server, number},
};
use shardline_base::Shutdown;
use shardline_meta_client::generation::{ClusterIdentity, Generation};
use shardline_model::{
    catalog::Catalog,
    id::{Epoch, ShardId},
    record::Record,
};
use std::{sync::Arc, time::Duration};
use tokio::time::timeout;

/// Creates the table.
pub const CREATE: &str = "CREATE TABLE IF NOT EXISTS mysql.shardline_history (\
     cluster VARBINARY(64) NOT NULL, shard INT UNSIGNED NOT NULL, epoch BIGINT UNSIGNED NOT NULL, \
     record MEDIUMBLOB NOT NULL, PRIMARY KEY (cluster, shard)) ENGINE=InnoDB";
/// Number of other shards that keep a record, and the timeout for writing to one.
const WITNESSES_MAX: usize = 3;
const WRITE_MAX: Duration = Duration::from_secs(1);

impl Supervisor {
    /// Keeps the witnesses of a shard with replicas up to date while this process leads.
    pub(crate) async fn keep_witnesses(&self, id: ShardId, stop: &Shutdown) {
        let mut written = None;
        while stop.or(tokio::time::sleep(POSITION_INTERVAL)).await.is_some() {
            if self.leads() {
                written = self.update_witnesses(id, written).await;
            }
        }
    }

    /// Writes a shard's record to its witnesses, unless they have it. `written` is the version
    /// that all of them have, and so is the result.
    pub(crate) async fn update_witnesses(
        &self,
        id: ShardId,
        written: Option<Epoch>,
    ) -> Option<Epoch> {
        let catalog = self.catalog();
        let (version, sql) = statement(&catalog, id)?;
        if written == Some(version) {
            return written;
        }
        let mut writes = Vec::new();
        for shard in catalog.shards.values() {
            if shard.id != id && !catalog.is_joining(shard.id) && writes.len() < WITNESSES_MAX {
                writes.push(timeout(WRITE_MAX, write(self.member(&shard.primary), &sql)));
            }
        }
        join_all(writes).await.iter().all(|it| matches!(it, Ok(Ok(())))).then_some(version)
    }
}

/// The version of a shard's record, and the statement that stores it.
pub(crate) fn statement(catalog: &Catalog, id: ShardId) -> Option<(Epoch, String)> {
    let Record { version, text } = catalog.records.get(record::KIND)?.get(&id.to_string())?;
    let sql = format!(
        "REPLACE INTO mysql.shardline_history VALUES (x'{}', {}, {}, x'{}')",
        hex(ClusterIdentity::of(catalog)?.id.as_bytes()),
        id.0,
        version.0,
        hex(text.as_bytes())
    );
    Some((*version, sql))
}

/// Runs a [`statement`].
pub(crate) async fn write(mut member: Member, sql: &str) -> Result<(), MemberError> {
    member.connect().await?;
    member.pin();
    member.ask("SET sql_log_bin = 0, lock_wait_timeout = 1, autocommit = 1", ORDER_MAX).await?;
    if !member.is_busy(EXISTS).await? {
        member.ask(CREATE, ORDER_MAX).await?;
    }
    member.ask(sql, ORDER_MAX).await.map(drop)
}

/// The version of a shard's record that a server has; 0 if it has none.
pub(crate) async fn read_version(
    member: &mut Member,
    catalog: &Catalog,
    id: ShardId,
) -> Result<Epoch, MemberError> {
    if !member.is_busy(EXISTS).await? {
        return Ok(Epoch(0));
    }
    let cluster = ClusterIdentity::of(catalog).map(|it| hex(it.id.as_bytes())).unwrap_or_default();
    let sql = format!(
        "SELECT epoch FROM mysql.shardline_history WHERE cluster = x'{cluster}' AND shard = {}",
        id.0
    );
    Ok(Epoch(member.texts(&sql).await?.concat().first().map_or(0, |it| number(it))))
}

const EXISTS: &str = "SELECT 1 FROM information_schema.tables \
     WHERE table_schema = 'mysql' AND table_name = 'shardline_history'";

/// Gives a recovered catalog the records that a server has in a newer version.
///
/// # Errors
/// A query fails.
pub async fn adopt_newer(catalog: &mut Catalog, server: &mut Server) -> Result<(), OperationError> {
    for (shard, record) in read_all(catalog, server).await? {
        let all = Arc::make_mut(&mut catalog.records).entry(record::KIND.to_owned()).or_default();
        if all.get(&shard.to_string()).is_none_or(|known| known.version < record.version) {
            all.insert(shard.to_string(), record);
        }
    }
    Ok(())
}

/// Returns the versions of the records that a server has.
///
/// # Errors
/// A query fails.
pub async fn versions(
    catalog: &Catalog,
    server: &mut Server,
) -> Result<Vec<(ShardId, Epoch)>, OperationError> {
    Ok(read_all(catalog, server).await?.into_iter().map(|(id, it)| (id, it.version)).collect())
}

/// Whether a current catalog has lost this version of a shard's record.
pub fn is_forgotten(catalog: &Catalog, shard: ShardId, version: Epoch) -> bool {
    let known = catalog.records.get(record::KIND).and_then(|all| all.get(&shard.to_string()));
    Generation::of(version.0) == Generation::of(catalog.epoch.0)
        && known.is_some_and(|known| known.version < version)
}

async fn read_all(
    catalog: &Catalog,
    server: &mut Server,
) -> Result<Vec<(ShardId, Record)>, OperationError> {
    let Some(cluster) = ClusterIdentity::of(catalog) else { return Ok(Vec::new()) };
    if server.rows(EXISTS).await?.is_empty() {
        return Ok(Vec::new());
    }
    let sql = format!(
        "SELECT shard, epoch, record FROM mysql.shardline_history WHERE cluster = x'{}'",
        hex(cluster.id.as_bytes())
    );
    let parse = |row: Vec<String>| {
        let [shard, epoch, text] = &row[..] else { return None };
        let record = Record { version: Epoch(number(epoch)), text: text.as_str().into() };
        Some((ShardId(number(shard) as u32), record))
    };
    Ok(server.texts(&sql).await?.into_iter().filter_map(parse).collect())
}
