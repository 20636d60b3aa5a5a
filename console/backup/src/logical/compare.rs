//! Compares a backup's row checksums with the tables in a cluster.

use super::{
    checksum::RowChecksum,
    manifest::Manifest,
    progress::Progress,
    session::Session,
    slice::{SliceQueue, TableSize},
    table_reader::TableReader,
    target::Target,
    worker_pool::WorkerPool,
};
use parking_lot::Mutex;
use shardline_admin::error::OperationError;
use std::sync::Arc;

struct Comparison {
    tables: Vec<TableReader>,
    slices: SliceQueue,
    found: Mutex<Vec<RowChecksum>>,
    progress: Arc<Progress>,
}

/// Describes each table whose rows differ from the backup, with both row counts.
///
/// # Errors
/// A table does not exist, or a query fails.
pub async fn compare(
    manifest: &Manifest,
    target: &Target,
    workers: usize,
    progress: &Arc<Progress>,
) -> Result<Vec<String>, OperationError> {
    progress.begin("comparing rows", manifest.rows());
    let crew = WorkerPool::start("backup-compare", workers)?;
    let catalog = target.catalog().await?;
    let readings = manifest.tables.iter().map(|entry| TableReader::of(entry, manifest, &catalog));
    let tables: Vec<TableReader> = readings.collect::<Result<_, _>>()?;
    let slices =
        SliceQueue::new(target, tables.iter().zip(manifest.tables.iter().map(TableSize::of)));
    let comparison = Arc::new(Comparison {
        found: Mutex::new(vec![RowChecksum::default(); tables.len()]),
        tables,
        slices,
        progress: progress.clone(),
    });
    let all = (0..workers.max(1)).map(|_| comparison.clone().run(target.login.clone()));
    crew.all(all).await?;
    let found = comparison.found.lock();
    let differs = manifest.tables.iter().zip(found.iter());
    let differs = differs.filter(|(entry, found)| entry.content != **found);
    Ok(differs
        .map(|(entry, found)| {
            let (rows, had) = (found.rows, entry.content.rows);
            format!("{}: content differs ({rows} rows, {had} in the backup)", entry.full_name())
        })
        .collect())
}

impl Comparison {
    async fn run(self: Arc<Self>, login: super::session::Login) -> Result<(), OperationError> {
        let mut session = Session::open(&login).await?;
        while let Some((table, slice)) = self.slices.next().await? {
            let content = self.tables[table].content(&mut session, &slice).await?;
            self.progress.count(content.rows, 0);
            self.found.lock()[table].join(content);
        }
        session.close().await;
        Ok(())
    }
}
