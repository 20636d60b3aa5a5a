//! Checks that a database which a failed restore left has not been put to use since. Only then may a
//! restore replace it without the operator's consent.

use super::{
    manifest::TableEntry,
    objects::{KINDS, list_sql},
    progress::Progress,
    replace::{DISPLACED_PREFIX, tables_of},
    restore::has_own_rows,
    row_values::split_generated,
    session::Session,
    slice::TableReader,
    store::StoredBackup,
    target::Target,
    worker_pool::WorkerPool,
};
use shardline_admin::error::OperationError;
use shardline_model::{reserved_names::is_staged, sql::quote_qualified};
use std::{io, sync::Arc};
use xxhash_rust::xxh3::xxh3_128;

/// Bounds on a filter's 64-bit words. With one for each row, it overlooks 1 in 70,000 other rows.
const WORDS_MIN: u64 = 1 << 16;
const WORDS_MAX: u64 = 1 << 24;

/// A Bloom filter of a table's rows in a backup, without their generated values.
struct RowFilter {
    words: Vec<u64>,
    has_generated: bool,
}

impl RowFilter {
    fn read(backup: &StoredBackup, table: &TableEntry) -> io::Result<Self> {
        let words = vec![0; table.content.rows.clamp(WORDS_MIN, WORDS_MAX) as usize];
        let mut filter = Self { words, has_generated: !table.generated.is_empty() };
        for part in &table.parts {
            let mut reader = backup.read(part)?;
            while let Some(row) = reader.next_row()? {
                for (word, bit) in filter.bits(row) {
                    filter.words[word] |= bit;
                }
            }
        }
        Ok(filter)
    }

    fn bits(&self, row: &[u8]) -> [(usize, u64); 4] {
        let hash =
            if self.has_generated { xxh3_128(&split_generated(row).0) } else { xxh3_128(row) };
        [0, 32, 64, 96].map(|shift| {
            let at = (hash >> shift) as u32 as usize;
            (at / 64 % self.words.len(), 1 << (at % 64))
        })
    }

    fn may_contain(&self, row: &[u8]) -> bool {
        self.bits(row).iter().all(|(word, bit)| self.words[*word] & bit != 0)
    }
}

/// Refuses a database that has a row or an object which is not from `backup`.
///
/// # Errors
/// It has one, or cannot be read.
pub async fn check_unused(
    backup: Arc<StoredBackup>,
    target: Target,
    database: String,
    progress: Arc<Progress>,
) -> Result<(), OperationError> {
    progress.begin("checking the rows of the earlier restore", 0);
    let name = database.clone();
    let pool = WorkerPool::start("restore-check", 1)?;
    let checked =
        pool.run(async move { check_tables(&backup, &target, &database, &progress).await }).await;
    checked.map_err(|error| {
        let message = format!(
            "cannot replace database {name} without --overwrite; nothing was changed: {}",
            error.message
        );
        OperationError { message, ..error }
    })
}

async fn check_tables(
    backup: &StoredBackup,
    target: &Target,
    database: &str,
    progress: &Progress,
) -> Result<(), OperationError> {
    let catalog = target.catalog().await?;
    let mut session = Session::open(&target.login).await?;
    for kind in KINDS {
        let definitions = backup.manifest.definitions.iter();
        let known =
            Vec::from_iter(definitions.filter(|it| it.kind == kind && it.database == database));
        let names = session.texts(&list_sql(kind, database)).await?.concat();
        if let Some(name) = names.iter().find(|name| known.iter().all(|it| it.name != **name)) {
            let message = format!("{kind} {database}.{name} is not from the backup");
            return Err(OperationError::precondition("occupied", message));
        }
    }
    for table in Vec::from_iter(tables_of(&catalog, database)) {
        let name = quote_qualified(database, &table.name);
        let entry = backup
            .manifest
            .tables
            .iter()
            .find(|it| it.database == database && it.name == table.name);
        let is_sequence = entry.is_some_and(|it| it.definition().is_sequence);
        let written = if is_sequence { "next_not_cached_value <> start_value" } else { "TRUE" };
        if table.is_view()
            || is_staged(&table.name)
            || table.name.starts_with(DISPLACED_PREFIX)
            || entry.is_some_and(|it| !has_own_rows(it))
            || session
                .rows(format!("SELECT 1 FROM {name} WHERE {written} LIMIT 1"))
                .await?
                .is_empty()
        {
            continue;
        }

        let used = || {
            OperationError::precondition(
                "occupied",
                format!("{name} has rows that are not from the backup"),
            )
        };
        let entry = entry.ok_or_else(used)?;
        let reader = TableReader::of(entry, &backup.manifest, &catalog)?;
        let filter = RowFilter::read(backup, entry)
            .map_err(|it| OperationError::precondition("damaged", it.to_string()))?;
        let bytes = entry.parts.iter().map(|part| part.text_bytes).sum();
        let mut rows = 0;
        for slice in reader.slices(&mut session, bytes).await? {
            let check = |row: &[u8]| {
                rows += 1;
                if rows <= entry.content.rows && filter.may_contain(row) {
                    progress.check()
                } else {
                    Err(used())
                }
            };
            reader.rows(&mut session, slice, check).await?;
        }
    }
    session.close().await;
    Ok(())
}
