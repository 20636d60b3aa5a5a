//! Saves rows that a move or a repair is about to delete. Once a shard has lost data, no copy is
//! provably redundant.

use crate::{Supervisor, record::GroupRecord, salvage::write_durably, staging_table::StagingTable};
use shardline_admin::error::OperationError;
use shardline_backup::server_dump::{RowSelection, write_rows};
use shardline_base::{Clock, SystemClock};
use shardline_local::saved::KEEP_DAYS;
use shardline_model::{
    catalog::{Catalog, ServerAddress, Shard, Table, TableKind},
    id::TableId,
    predicate::owner_sql,
    repair::lost_commits,
    retention_clock::RetentionClock,
    sql::quote_identifier,
    supervision::NoteKind,
};
use std::{sync::atomic::Ordering, time::Instant};

/// Rows to save.
#[derive(Clone, Debug)]
pub struct UnsavedRows {
    /// Which ones, without a staging table.
    pub selection: RowSelection,
    /// The table to which a repair can restore them. Without one, their script inserts them directly.
    pub table: Option<TableId>,
}

impl Supervisor {
    /// Saves the copies of a shard's rows that open moves keep on other shards. It skips the servers
    /// in `saved` and adds to them, so that a retry writes no file twice.
    ///
    /// # Errors
    /// Another shard does not respond, or the file cannot be written.
    pub async fn save_moved_rows(
        &self,
        shard: &Shard,
        saved: &mut Vec<ServerAddress>,
    ) -> Result<(), OperationError> {
        let catalog = self.catalog();
        // The repair derives index entries from the rows.
        let moving = catalog
            .tables()
            .filter(|it| catalog.is_moving(it) && !catalog.global_indexes.contains_key(&it.id));
        let selections: Vec<_> =
            moving.filter_map(|table| owned_rows(&catalog, table, shard)).collect();
        let others = catalog
            .shards
            .values()
            .filter(|it| it.id != shard.id && !catalog.is_compute_node(it.id))
            .filter(|it| !saved.contains(&it.primary));
        let (mut intact, mut outdated) = (Vec::new(), Vec::new());
        for other in others {
            let is_intact = self.admit_connection(other.id, Instant::now()).await.is_ok()
                && GroupRecord::of(&self.catalog(), other).problem().is_none()
                && !lost_commits::marked(&self.catalog()).contains_key(&other.id);
            if is_intact { &mut intact } else { &mut outdated }.push(other.primary.clone());
        }
        // A restore keeps the first version of each row that it gets.
        let files = [
            (intact, "moved-rows.sql", "the copies of its rows from open moves"),
            (
                outdated,
                "outdated-rows.sql",
                "the copies of its rows on other shards that have lost data",
            ),
        ];
        for (servers, file, what) in files.into_iter().filter(|it| !it.0.is_empty()) {
            self.save_rows(shard, servers.clone(), selections.clone(), file, what).await?;
            saved.extend(servers);
        }
        Ok(())
    }

    /// Saves rows of a shard before a repair deletes or overwrites them.
    ///
    /// # Errors
    /// The shard does not respond, or the file cannot be written.
    pub async fn save_before_repair(
        &self,
        shard: &Shard,
        rows: UnsavedRows,
    ) -> Result<(), OperationError> {
        let RowSelection { database, table, .. } = &rows.selection;
        let what = format!("rows of {database}.{table} before their repair");
        self.save_rows(shard, vec![shard.primary.clone()], vec![rows], "repaired-rows.sql", &what)
            .await
    }

    /// Saves rows of a shard that belong to another, which may lack them.
    ///
    /// # Errors
    /// The shard does not respond, or the file cannot be written.
    pub async fn save_misplaced_rows(
        &self,
        shard: &Shard,
        rows: UnsavedRows,
    ) -> Result<(), OperationError> {
        let RowSelection { database, table, .. } = &rows.selection;
        let what = format!("rows of {database}.{table} that belong to another shard");
        self.save_rows(shard, vec![shard.primary.clone()], vec![rows], "misplaced-rows.sql", &what)
            .await
    }

    /// Writes a script to a new directory, which the shard's journal names.
    async fn save_rows(
        &self,
        shard: &Shard,
        servers: Vec<ServerAddress>,
        selections: Vec<UnsavedRows>,
        file: &str,
        what: &str,
    ) -> Result<(), OperationError> {
        // Entries are named by the second, and a repair may save many tables in one.
        let entry = format!("{}-{}", shard.name, self.saved_files.fetch_add(1, Ordering::Relaxed));
        let no_place =
            || OperationError::precondition("disk", "this process has no directory for saved data");
        let catalog = self.catalog();
        let saved = self.saved.get().ok_or_else(no_place)?;
        let directory = saved.create(&entry, RetentionClock::of(&catalog))?;

        let copies = Vec::from_iter(servers.into_iter().map(|server| {
            let counter = self.saved_files.fetch_add(1, Ordering::Relaxed);
            let copy = SystemClock.unix_ms() * 1_000 + counter % 1_000;
            let staged = selections.iter().map(|rows| RowSelection {
                staging_table: rows
                    .table
                    .map(|id| StagingTable::new(&catalog, id, copy).to_string()),
                ..rows.selection.clone()
            });
            (server, Vec::from_iter(staged))
        }));
        let (path, account) = (directory.join(file), self.account.clone());
        write_durably(&path, move |file| {
            copies.iter().try_for_each(|(server, rows)| write_rows(server, &account, rows, &file))
        })
        .await
        .inspect_err(|_| drop(std::fs::remove_dir(&directory)))?;

        let text = format!("saved {what}, for {KEEP_DAYS} days, in {}", path.display());
        self.note(shard, NoteKind::Done, &text).await;
        Ok(())
    }
}

fn owned_rows(catalog: &Catalog, table: &Table, owner: &Shard) -> Option<UnsavedRows> {
    let condition = match table.kind {
        TableKind::Sharded(_) => {
            let key: Vec<_> = table.key_column_names().into_iter().map(quote_identifier).collect();
            let placement = &table.group(catalog)?.placement;
            format!("{} = {}", owner_sql(placement, &table.key_types().ok()?, &key), owner.id.0)
        }
        TableKind::Single { shard } if shard == owner.id => "TRUE".to_owned(),
        // The job may purge the other copies before a repair can use them.
        TableKind::Broadcast if catalog.reshard_of(table.id).is_some() => "TRUE".to_owned(),
        TableKind::Single { .. } | TableKind::Broadcast => return None,
    };
    let selection = RowSelection::new(&table.database, &table.name, condition);
    Some(UnsavedRows { selection, table: Some(table.id) })
}
