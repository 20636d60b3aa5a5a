//! The catalog record from which an interrupted restore resumes. It is named by its backup.

use super::{
    manifest::{Manifest, TableEntry},
    target::Target,
};
use serde::{Deserialize, Serialize};
use shardline_model::{catalog::Catalog, change::Change, id::TableId, reserved_names::is_staged};
use shardline_replicate::checkpoint::Tracker;
use std::collections::BTreeSet;
use tokio::sync::Mutex;
use xxhash_rust::xxh3::xxh3_64;

const KIND: &str = "restore-checkpoint";

/// How far the rows are loaded. It only saves work: a resumed restore compares all rows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Checkpoint {
    /// The tables that are being filled, in the manifest's order.
    tables: Vec<TableId>,
    /// A hash of their definitions, in the backup and in the catalog.
    definitions: u64,
    /// The number of leading data files that are loaded.
    pub(super) files: usize,
}

fn hash(catalog: &Catalog, manifest: &Manifest, tables: &[TableId]) -> Option<u64> {
    let tables: Option<Vec<_>> = tables.iter().map(|id| catalog.table_by_id(*id)).collect();
    Some(xxh3_64(format!("{:?} {:?}", manifest.tables, tables?).as_bytes()))
}

impl Checkpoint {
    /// Starts one for `entries`, which have just been created.
    pub(super) fn new(
        catalog: &Catalog,
        manifest: &Manifest,
        entries: &[TableEntry],
    ) -> Option<Self> {
        let tables = entries.iter().map(|it| Some(catalog.table(&it.database, &it.name)?.id));
        let tables: Vec<_> = tables.collect::<Option<_>>()?;
        Some(Self { definitions: hash(catalog, manifest, &tables)?, tables, files: 0 })
    }

    /// Returns the backup's checkpoint, unless one of its tables has changed since.
    pub(super) fn find(catalog: &Catalog, manifest: &Manifest) -> Option<Self> {
        let saved: Self =
            serde_json::from_str(&catalog.records.get(KIND)?.get(&manifest.id)?.text).ok()?;
        (hash(catalog, manifest, &saved.tables)? == saved.definitions).then_some(saved)
    }

    /// The names under which the tables are being filled.
    pub(super) fn table_names(&self, catalog: &Catalog) -> Vec<String> {
        self.tables.iter().filter_map(|id| Some(catalog.table_by_id(*id)?.name.clone())).collect()
    }

    /// The databases with tables that a restore is filling under their final names, or has left unfilled.
    pub(super) fn unfilled_databases(catalog: &Catalog) -> BTreeSet<String> {
        let records = catalog.records.get(KIND).into_iter().flat_map(|all| all.values());
        let saved = records.filter_map(|it| serde_json::from_str::<Self>(&it.text).ok());
        let tables = saved.flat_map(|it| it.tables).filter_map(|id| catalog.table_by_id(id));
        tables.filter(|it| !is_staged(&it.name)).map(|it| it.database.clone()).collect()
    }

    /// Removes the backup's checkpoint, and any whose tables are gone.
    pub(super) async fn remove(target: &Target, backup: &str) {
        let catalog = Catalog::clone(&target.meta.catalog());
        for (name, record) in catalog.records.get(KIND).cloned().unwrap_or_default() {
            let saved = serde_json::from_str::<Self>(&record.text);
            if name == backup
                || saved.is_ok_and(|it| it.table_names(&catalog).len() < it.tables.len())
            {
                let _ = target
                    .meta
                    .propose(Change::DropRecord {
                        kind: KIND.to_owned(),
                        name,
                        from: record.version,
                    })
                    .await;
            }
        }
    }
}

/// Advances a checkpoint as workers complete files, in any order.
pub(super) struct CheckpointWriter(Mutex<(Checkpoint, Tracker<()>)>);

impl CheckpointWriter {
    /// `is_loaded` has an entry for each data file.
    pub(super) fn new(checkpoint: Checkpoint, is_loaded: &[bool]) -> Self {
        let mut tracker = Tracker::default();
        for is_loaded in is_loaded {
            tracker.begin(usize::from(!is_loaded), ());
        }
        Self(Mutex::new((Checkpoint { files: 0, ..checkpoint }, tracker)))
    }

    /// Saves the checkpoint, with one more `loaded` file. A failure only costs repeated work.
    pub(super) async fn save(&self, target: &Target, backup: &str, loaded: Option<usize>) {
        let (checkpoint, tracker) = &mut *self.0.lock().await;
        loaded.into_iter().for_each(|number| tracker.part_done(number as u64));
        checkpoint.files += std::iter::from_fn(|| tracker.next_done()).count();
        let from =
            target.meta.catalog().records.get(KIND).and_then(|all| Some(all.get(backup)?.version));
        let text = serde_json::to_string(checkpoint).unwrap_or_default();
        let _ = target
            .meta
            .propose(Change::PutRecord {
                kind: KIND.to_owned(),
                name: backup.to_owned(),
                from,
                text,
            })
            .await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn version_1_is_read_and_written() {
        let golden = include_str!("checkpoint-1.json").trim_end();
        let checkpoint = Checkpoint { tables: vec![TableId(4)], definitions: 9, files: 2 };
        assert_eq!(serde_json::to_string(&checkpoint).unwrap(), golden);
        assert_eq!(serde_json::from_str::<Checkpoint>(golden).unwrap(), checkpoint);
    }
}
