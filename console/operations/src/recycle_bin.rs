//! Lists, restores and purges the tables that DROP TABLE and TRUNCATE put in the recycle bin.

use crate::{Operations, accepted_loss::AcceptedLoss, monitoring::facts::FactDepth};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use shardline_admin::{error::OperationError, server::number};
use shardline_backup::{
    archive::lifted_constraints::STAND_IN_COMMENT, logical::replace::check_not_following,
};
use shardline_base::unix_s;
use shardline_model::{
    catalog::TableKind,
    change::Change,
    id::ShardId,
    recycle::{RECYCLED_MAX, RecycleBin, RecycleChange, RecyclePolicy, RecycledTable},
    repair::lost_commits,
    reserved_names::is_staged,
    retention_clock::RetentionClock,
    sql::{quote_identifier, quote_string},
    swap::INTERNAL_DATABASE,
    version::Requires,
};
use shardline_syntax::ddl::ShownTable;
use std::collections::{BTreeMap, BTreeSet};

/// The recycle bin.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RecycleBinView {
    /// Hours for which a table is kept; 0 if the bin is disabled.
    pub keep_hours: u32,
    /// The oldest tables are purged early while a shard's disk has less free space, in percent.
    pub free_percent_min: u8,
    /// The tables, newest first.
    pub items: Vec<RecycledView>,
}

/// A table in the recycle bin.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RecycledView {
    /// The entry's id.
    pub id: u64,
    /// The table's database.
    pub database: String,
    /// The table's name.
    pub name: String,
    /// `DROP TABLE` or `TRUNCATE`.
    pub statement: String,
    /// When the statement ran, in Unix seconds.
    pub dropped_unix_s: u64,
    /// When the table is purged at the latest, in Unix seconds.
    pub expires_unix_s: u64,
    /// Estimated size on all shards that answered, in bytes.
    pub bytes: u64,
}

/// New limits of the recycle bin. Omitted fields are unchanged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct RecyclePolicyRequest {
    /// Hours for which a table is kept; 0 disables the bin and empties it.
    pub keep_hours: Option<u32>,
    /// Purge the oldest tables early while a shard's disk has less free space, in percent.
    pub free_percent_min: Option<u8>,
}

/// A request to restore a table.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct UndropRequest {
    /// Another name in the same database. The table then has no foreign keys or triggers.
    pub name: Option<String>,
}

/// A restored table.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Undropped {
    /// Its database.
    pub database: String,
    /// Its name.
    pub name: String,
    /// Why it may lack rows.
    #[serde(default)]
    pub notes: Vec<String>,
}

fn expiry(bin: &RecycleBin, table: &RecycledTable) -> u64 {
    table.since_unix_s + u64::from(bin.policy.keep_hours) * 3_600
}

/// Returns the entries to purge now. `is_short` says that a disk lacks space; the oldest table then
/// goes, and the next check sees what that has freed.
fn due(bin: &RecycleBin, now_unix_s: u64, is_short: bool) -> Vec<u64> {
    let surplus = bin.tables.len().saturating_sub(RECYCLED_MAX / 2).max(usize::from(is_short));
    let tables = bin.tables.iter().enumerate();
    // The rows of a failed restore are in its backup.
    let is_useless = |it: &RecycledTable| it.is_purging || is_staged(&it.table.name);
    let is_expired =
        |it: &RecycledTable| bin.policy.keep_hours == 0 || expiry(bin, it) <= now_unix_s;
    let due = tables.filter(|(at, it)| *at < surplus || is_useless(it) || is_expired(it));
    due.map(|(_, table)| table.id).collect()
}

impl Operations {
    /// Returns the recycle bin.
    pub async fn recycle_bin(&self) -> RecycleBinView {
        let (catalog, mut sizes) = (self.control.catalog(), BTreeMap::<String, u64>::new());
        let sql = format!(
            "SELECT table_name, data_length + index_length FROM information_schema.tables \
             WHERE table_schema = '{INTERNAL_DATABASE}' AND table_name LIKE 'recycled%'"
        );
        let bin = &catalog.recycle_bin;
        for shard in catalog.shards.values().filter(|_| !bin.tables.is_empty()) {
            let Ok(mut server) = self.control.server(&shard.name, &shard.primary).await else {
                continue;
            };
            for row in server.texts(&sql).await.unwrap_or_default() {
                let [name, bytes] = row.as_slice() else { continue };
                *sizes.entry(name.clone()).or_default() += number(bytes);
            }
        }
        let items = bin.tables.iter().rev().filter(|it| !it.is_purging).map(|it| RecycledView {
            id: it.id,
            database: it.table.database.clone(),
            name: it.table.name.clone(),
            statement: if it.was_truncated { "TRUNCATE" } else { "DROP TABLE" }.to_owned(),
            dropped_unix_s: it.since_unix_s,
            expires_unix_s: expiry(bin, it),
            bytes: sizes.get(&it.stored_as).copied().unwrap_or(0),
        });
        let RecyclePolicy { keep_hours, free_percent_min } = bin.policy;
        RecycleBinView { keep_hours, free_percent_min, items: items.collect() }
    }

    fn recycled(&self, id: u64) -> Result<RecycledTable, OperationError> {
        let found = self.control.catalog().recycled(id).map(|it| RecycledTable::clone(it));
        found.ok_or_else(|| {
            OperationError::not_found("recycled table", id).hint("run `shardline table recycled`")
        })
    }

    /// Names the shards that have lost commits since a table was recycled. Fails until their rows
    /// of it are repaired.
    fn loss_notes(&self, entry: &RecycledTable) -> Result<Vec<String>, OperationError> {
        let (catalog, check) = (self.control.catalog(), self.control.data_check());
        let is_marked = lost_commits::marked(&catalog).keys().any(|it| entry.shards.contains(it));
        let object = format!("recycled table {}.{}", entry.table.database, entry.table.name);
        let mut findings = check.report.iter().flat_map(|it| &it.objects);
        if is_marked
            && (check.running || findings.any(|it| it.object == object && it.error.is_some()))
        {
            let message = format!("{object} is being repaired after a loss of commits");
            return Err(
                OperationError::precondition("undrop", message).hint("shardline inspect data show")
            );
        }
        let has_lost_rows = |id: &&ShardId| {
            let is_owner = match entry.table.kind {
                TableKind::Single { shard } => shard == **id,
                TableKind::Sharded(_) => true,
                TableKind::Broadcast => entry.shards.len() == 1,
            };
            is_owner
                && AcceptedLoss::of(&catalog, **id)
                    .is_some_and(|it| it.unix_s >= entry.since_unix_s)
        };
        let names = entry.shards.iter().filter(has_lost_rows).map(|id| catalog.shard_name(*id));
        Ok(names.map(|it| format!("shard {it} has lost commits, so its rows of this table may be missing or outdated")).collect())
    }

    /// Fails while the table lacks an index that a point-in-time recovery has lifted.
    async fn require_indexes(&self, entry: &RecycledTable) -> Result<(), OperationError> {
        let sql = format!(
            "SELECT index_name FROM information_schema.statistics WHERE table_schema = '{INTERNAL_DATABASE}' \
             AND table_name = {} AND index_comment LIKE '{STAND_IN_COMMENT}%'",
            quote_string(&entry.stored_as)
        );
        let keys = ShownTable::parse(&entry.definition).keys();
        for shard in self.control.catalog().shards.values() {
            let names =
                self.control.server(&shard.name, &shard.primary).await?.texts(&sql).await?.concat();
            if let Some(key) = keys
                .iter()
                .find(|it| names.contains(&it.name) && !it.line.contains(STAND_IN_COMMENT))
            {
                let (alter, name) =
                    (format!("ALTER TABLE {}", entry.sql_name()), quote_identifier(&key.name));
                let message =
                    format!("a recovery lifted the table's index {name} on shard {}", shard.name);
                return Err(OperationError::precondition("undrop", message).hint(format!(
                    "run on its primary, in the application's time zone: {alter} DROP INDEX {name}, ADD {}{}, FORCE",
                    key.line,
                    ShownTable::parse(&entry.definition).kept_defaults()
                )));
            }
        }
        Ok(())
    }

    /// Restores a table from the bin.
    ///
    /// # Errors
    /// The entry does not exist, its name is taken, or some of its rows have left the cluster.
    pub async fn undrop(
        &self,
        id: u64,
        request: UndropRequest,
    ) -> Result<Undropped, OperationError> {
        let entry = self.recycled(id)?;
        check_not_following(&self.control.catalog(), &entry.table.database)?;
        let notes = self.loss_notes(&entry)?;
        self.require_indexes(&entry).await?;
        let table = entry.table;
        let (database, name) =
            (table.database.clone(), request.name.unwrap_or_else(|| table.name.clone()));
        if self.control.catalog().table(&database, &name).is_some() {
            let message = format!("table {database}.{name} exists");
            return Err(OperationError::precondition("exists", message)
                .hint("restore it under another name with --as NAME, or drop that table first"));
        }
        if name != table.name {
            self.control.note_restored_table(&database, &name).await?;
        }
        let restored = self.statistics.inside()?.undrop(id, &name).await;
        restored.map_err(|error| OperationError::precondition("undrop", error.message_text()))?;
        Box::pin(self.control.record_all_counters()).await;
        self.control.update_restored_tables(&self.control.catalog()).await;
        Ok(Undropped { database, name, notes })
    }

    /// Deletes a table in the bin from all shards.
    ///
    /// # Errors
    /// The entry does not exist or is being restored, or a shard is unreachable. Purging is then
    /// completed later.
    pub async fn purge(&self, id: u64) -> Result<(), OperationError> {
        let name = self.recycled(id)?.sql_name();
        self.control.propose(Change::Recycle(Requires, RecycleChange::Purge(id))).await?;
        for shard in self.control.catalog().shards.values() {
            let mut server =
                shardline_admin::server::Server::connect_primary(shard, &self.control.account)
                    .await?;
            server.run(&format!("DROP TABLE IF EXISTS {name}")).await?;
        }
        self.control.propose(Change::Recycle(Requires, RecycleChange::Forget(id))).await.map(drop)
    }

    /// Sets the limits of the bin.
    ///
    /// # Errors
    /// A limit is out of range.
    pub async fn set_recycle_policy(
        &self,
        request: RecyclePolicyRequest,
    ) -> Result<(), OperationError> {
        let old = self.control.catalog().recycle_bin.policy;
        let policy = RecyclePolicy {
            keep_hours: request.keep_hours.unwrap_or(old.keep_hours),
            free_percent_min: request.free_percent_min.unwrap_or(old.free_percent_min),
        };
        self.control
            .propose(Change::Recycle(Requires, RecycleChange::SetPolicy(policy)))
            .await
            .map(drop)
    }

    /// Purges the tables that have expired, or whose space is needed.
    pub(crate) async fn purge_when_due(&self) -> Result<(), OperationError> {
        let catalog = self.control.catalog();
        let bin = &catalog.recycle_bin;
        if bin.tables.is_empty() {
            return Ok(());
        }
        let used: BTreeSet<ShardId> = bin.tables.iter().flat_map(|it| it.shards.clone()).collect();
        let servers = self.monitoring.facts(FactDepth::Quick).await.servers;
        let is_used =
            |name: &str| catalog.shard_named(name).is_some_and(|it| used.contains(&it.id));
        let mut disks = servers.iter().filter(|it| is_used(&it.shard)).filter_map(|it| it.disk);
        let is_short =
            disks.any(|it| it.free < it.size / 100 * u64::from(bin.policy.free_percent_min));
        for id in due(bin, RetentionClock::of(&catalog).earliest(unix_s()), is_short) {
            tracing::info!(id, is_short, "purging a table from the recycle bin");
            self.purge(id).await?;
        }
        Ok(())
    }
}
