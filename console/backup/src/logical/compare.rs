//! Compares a backup's row checksums with the tables in a cluster.

use super::{
    checksum::RowChecksum,
    manifest::Manifest,
    progress::Progress,
    session::Session,
    slice::{Slice, TableReader},
    target::Target,
    worker_pool::WorkerPool,
};
use parking_lot::Mutex;
use shardline_admin::error::OperationError;
use std::{collections::VecDeque, sync::Arc};

struct Comparison {
    tables: Vec<TableReader>,
    slices: Mutex<VecDeque<(usize, Slice)>>,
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
    let (login, entries) = (target.login.clone(), manifest.tables.clone());
    let planned = crew.run(async move {
        let mut session = Session::open(&login).await?;
        let mut slices = VecDeque::new();
        for (place, (entry, reading)) in entries.iter().zip(&tables).enumerate() {
            let bytes = entry.parts.iter().map(|part| part.text_bytes).sum();
            let cut = reading.slices(&mut session, bytes).await?;
            slices.extend(cut.into_iter().map(|slice| (place, slice)));
        }
        session.close().await;
        Ok((tables, slices))
    });
    let (tables, slices) = planned.await?;
    let comparison = Arc::new(Comparison {
        found: Mutex::new(vec![RowChecksum::default(); tables.len()]),
        tables,
        slices: Mutex::new(slices),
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
        loop {
            let next = self.slices.lock().pop_front();
            let Some((table, slice)) = next else { break };
            let content = self.tables[table].content(&mut session, slice).await?;
            self.progress.count(content.rows, 0);
            self.found.lock()[table].join(content);
        }
        session.close().await;
        Ok(())
    }
}
