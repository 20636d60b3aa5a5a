//! After a background reshard, leaves to the shards the unique keys that they can now enforce, as a
//! synchronous `ALTER TABLE` does itself. Until the job is finished, a rollback needs their global
//! indexes.

use crate::Operations;
use shardline_admin::{error::OperationError, server::Server};
use shardline_backup::logical::session::Session;
use shardline_model::{
    catalog::{Catalog, ServerAddress, Table},
    global_index::GlobalIndex,
    id::{JobId, TableId},
    moves::{JobKind, JobPhase},
    sql::{quote_identifier, quote_qualified},
};
use shardline_mysql::account::Account;
use shardline_syntax::ddl::ShownTable;
use std::{collections::BTreeSet, time::Duration};

const LOOK_PAUSE: Duration = Duration::from_secs(2);
const RETRY_PAUSE: Duration = Duration::from_secs(600);

/// The index that `stored_in` holds and its table, if the shards could enforce it but do not.
fn needless(catalog: &Catalog, stored_in: TableId) -> Option<(&Table, &GlobalIndex)> {
    let index = catalog.global_indexes.get(&stored_in).filter(|it| it.unique && !it.filling)?;
    let table = catalog.table_by_id(index.of).filter(|it| catalog.reshard_of(it.id).is_none())?;
    let has = |name: &&str| index.is_whole() && index.columns.iter().any(|it| it == name);
    let is_enforced = table.unique_keys.iter().any(|key| key.name == index.name);
    (table.key_column_names().iter().all(has) && !is_enforced).then_some((table, index))
}

impl Operations {
    /// Runs until it is dropped.
    pub(crate) async fn localize_unique_keys(&self) {
        let (mut seen, mut due) = (BTreeSet::<JobId>::new(), BTreeSet::<TableId>::new());
        loop {
            tokio::time::sleep(LOOK_PAUSE).await;
            if !self.recovery.leads() {
                continue;
            }
            let catalog = self.control.catalog();
            due.retain(|index| needless(&catalog, *index).is_some());
            let next = due
                .iter()
                .filter_map(|index| needless(&catalog, *index))
                .find(|(table, _)| !catalog.is_moving(table) && catalog.schema_changes.is_empty());
            if let Some((table, index)) = next {
                match self.recreate_key(table, index).await {
                    Ok(()) => due.retain(|other| *other != index.table),
                    Err(error) => {
                        tracing::warn!(table = table.name, %error, "keeping a needless global index");
                        tokio::time::sleep(RETRY_PAUSE).await;
                    }
                }
            }
            seen.retain(|job| catalog.jobs.contains_key(job));
            for job in catalog.jobs.values() {
                if let (JobKind::Full { table }, JobPhase::Finished) = (job.kind, job.state.phase)
                    && seen.insert(job.id)
                {
                    due.extend(catalog.global_indexes_of(table).map(|index| index.table));
                }
            }
        }
    }

    /// Drops and adds the key in one statement, so that the proxy chooses its form again.
    async fn recreate_key(&self, table: &Table, index: &GlobalIndex) -> Result<(), OperationError> {
        let (mut proxy, kept) = (self.connect_to_proxy().await?, self.kept_defaults(table).await?);
        let (table, name) =
            (quote_qualified(&table.database, &table.name), quote_identifier(&index.name));
        let shown = proxy.texts(&format!("SHOW CREATE TABLE {table}")).await?.concat().pop();
        let mut keys = ShownTable::parse(&shown.unwrap_or_default()).keys().into_iter();
        let key = keys.find(|key| key.is_unique && key.name == index.name && !index.is_primary());
        let Some(key) = key.map(|key| key.line) else { return Ok(()) };
        proxy.run("SET lock_wait_timeout = 5").await?;
        proxy.run(&format!("ALTER TABLE {table} DROP INDEX {name}, ADD {key}{kept}")).await
    }

    /// Only a server can read a table's exact defaults.
    async fn kept_defaults(&self, table: &Table) -> Result<String, OperationError> {
        let catalog = self.control.catalog();
        let shard = catalog.shards.values().find(|it| !catalog.is_joining(it.id));
        let shard =
            shard.ok_or_else(|| OperationError::not_found("shard of table", &table.name))?;
        let mut server = Session::on_server(&shard.primary, &self.control.account).await?;
        Ok(server.read_table(&table.database, &table.name).await?.kept_defaults())
    }

    /// Opens a session on this process's proxy.
    async fn connect_to_proxy(&self) -> Result<Server, OperationError> {
        let login = self.recovery.own_login()?;
        let address = ServerAddress { host: login.host, port: login.port, socket: None };
        let account = Account { user: login.user, password: login.password, roots: None };
        Server::connect("(all)", &address, &account).await
    }
}
