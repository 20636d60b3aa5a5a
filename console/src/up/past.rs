//! A cluster that begins as another one was: its servers are loaded from an archive before anybody else sees them, and
//! its metadata service gets the catalog of that moment.

use shardline_admin::{
    exit::{Failure, Reason},
    server::{Server, number},
};
use shardline_backup::archive::bring::{Home, Past, lives, transplanted};
use shardline_base::chain;
use shardline_config::Seed;
use shardline_local::{
    Account, Programs,
    directory::{Folder, FolderState},
};
use shardline_meta_client::MetaClient;
use shardline_model::{
    catalog::{Catalog, Table},
    id::{Incarnation, ShardId, TableId},
    sql::quote_identifier,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// What the metadata service gets.
pub(super) struct Brought {
    catalog: Catalog,
    lives: BTreeSet<Incarnation>,
    /// Numbers that rows have already.
    numbers: BTreeMap<TableId, u64>,
}

/// Refuses a folder that has a cluster, or one that was not brought back to the end.
pub(super) fn check(
    folder: &Folder,
    old: Option<&FolderState>,
    past: Option<&Past>,
) -> Result<(), Failure> {
    let root = folder.root().display();
    match old {
        Some(old) if old.progress.bringing_back => {
            let message = format!("the cluster in {root} was not brought back to the end");
            Err(Failure::new(Reason::Precondition, message)
                .hint(format!("remove it and begin anew: shardline down --purge --dir {root}")))
        }
        Some(_) if past.is_some() => {
            let message = format!("there is a cluster in {root} already");
            Err(Failure::new(Reason::Precondition, message)
                .hint("name a new folder with --dir: what is there is not replaced"))
        }
        Some(_) | None => Ok(()),
    }
}

/// Makes the folders of servers whose files the archive has.
pub(super) async fn unpack(
    past: &Past,
    folder: &Folder,
    programs: &Programs,
    account: &Account,
) -> Result<(), Failure> {
    let (past, folder) = (past.clone(), folder.clone());
    let (programs, account) = (programs.clone(), account.clone());
    let unpacked = tokio::task::spawn_blocking(move || {
        past.unpack(&programs, &account, |shard| folder.shard_data(shard))
    });
    let broken = |error| Failure::new(Reason::Failed, format!("a worker ended: {error}"));
    Ok(unpacked.await.map_err(broken)??)
}

/// Loads the servers. The seed keeps what is this cluster's own: where its shards are, and the users of its file.
pub(super) async fn bring(
    past: &Past,
    folder: &Folder,
    seed: &mut Seed,
    account: &Account,
) -> Result<Brought, Failure> {
    (seed.rules, seed.shared, seed.failover) = (None, None, None);
    seed.users.retain(|user| user.password.as_deref().is_some_and(|password| !password.is_empty()));
    let mut homes: BTreeMap<ShardId, Home> = BTreeMap::new();
    for shard in past.catalog.shards.values() {
        let own = seed.shards.iter().find(|own| own.name == shard.name).ok_or_else(|| {
            Failure::new(Reason::Failed, format!("there is no server for shard {}", shard.name))
        })?;
        let scratch = folder.path("shards").join(&shard.name).join("past");
        homes.insert(shard.id, Home { address: own.primary.clone(), scratch });
    }
    let login = shardline_mysql::account::Account {
        user: account.user.clone(),
        password: account.password.clone(),
        roots: None,
    };
    past.bring(&homes, &login).await?;
    let catalog = transplanted(&past.catalog, &homes);
    let mut brought = Brought { catalog, lives: BTreeSet::new(), numbers: BTreeMap::new() };
    for home in homes.values() {
        let mut server = Server::connect("restored", &home.address, &login).await?;
        brought.lives.extend(lives(&mut server).await?);
        let databases = brought.catalog.databases.values();
        let tables = databases.flat_map(|database| database.tables.values());
        let tables: Vec<(Arc<Table>, String)> =
            tables.filter_map(|table| Some((table.clone(), counted(table)?))).collect();
        for (table, column) in tables {
            let sql = format!(
                "SELECT MAX({}) FROM {}.{}",
                quote_identifier(&column),
                quote_identifier(&table.database),
                quote_identifier(&table.name)
            );
            let rows = server.texts(&sql).await?;
            let last = rows.first().and_then(|row| row.first()).map_or(0, |last| number(last));
            let known = brought.numbers.entry(table.id).or_default();
            *known = last.max(*known);
        }
    }
    Ok(brought)
}

/// The column to which the cluster gives numbers.
fn counted(table: &Table) -> Option<String> {
    table.columns.get(table.auto_increment?).map(|column| column.name.clone())
}

impl Brought {
    /// Gives it all to a new metadata service.
    pub(super) async fn plant(self, meta: &MetaClient) -> Result<(), Failure> {
        let failed = |error: &dyn std::error::Error| {
            Failure::new(Reason::Failed, format!("writing the catalog: {}", chain(error)))
        };
        meta.plant(Arc::new(self.catalog), self.lives).await.map_err(|error| failed(&error))?;
        for (table, last) in self.numbers {
            let moved = meta.reserve(table, 0, Some(last.saturating_add(1))).await;
            moved.map_err(|error| failed(&error))?;
        }
        Ok(())
    }
}
