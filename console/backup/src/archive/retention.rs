//! Removes the files that only expired recovery points need. Nothing goes unless the last point
//! before the retention period is shown to be recoverable without it.

use super::{
    directory::{ArchiveDir, numbered},
    log_file::files_after,
    point_index::DAY_MS,
    record::RecoveryPoint,
    replay_check::{DumpCheck, plan_point},
};
use shardline_admin::error::OperationError;
use std::path::PathBuf;

/// Removes the files that are needed only for times before `at_ms`. Blocks the thread.
pub(super) fn purge_before(place: &ArchiveDir, at_ms: u64) -> Result<(), OperationError> {
    let Some(oldest) = place.point_before(at_ms)? else { return Ok(()) };
    // Read the dumps only if something is due.
    if obsolete(place, &oldest, DumpCheck::Size)?.is_empty() {
        return Ok(());
    }
    place.expire(&obsolete(place, &oldest, DumpCheck::Checksum)?)
}

impl ArchiveDir {
    /// Reads the oldest recovery point that has its dumps. Points are removed only by whole days, so
    /// they outlast those.
    ///
    /// # Errors
    /// An I/O error occurs.
    pub fn oldest_retained(&self) -> Result<Option<RecoveryPoint>, OperationError> {
        let has_dumps = |point: &RecoveryPoint| {
            point.shards.iter().all(|(shard, at)| {
                let bases = self.bases(*shard).unwrap_or_default();
                bases
                    .iter()
                    .any(|base| base.run < at.run || (base.run == at.run && at.gtid.has(&base.has)))
            })
        };
        let mut found = Vec::new();
        for day in self.days() {
            match self.edges(day)? {
                Some((first, _))
                    if found.iter().any(|it| RecoveryPoint::order(it) < first.order()) => {}
                Some((first, _)) if has_dumps(&first) => found.push(first),
                Some((_, last)) if has_dumps(&last) => {
                    let points = self.points(day)?;
                    found.extend(points.get(points.partition_point(|it| !has_dumps(it))).cloned());
                }
                _ => {}
            }
        }
        Ok(found.into_iter().min_by_key(RecoveryPoint::order))
    }
}

/// The files that neither `oldest` nor a later point needs.
fn obsolete(
    place: &ArchiveDir,
    oldest: &RecoveryPoint,
    check: DumpCheck,
) -> Result<Vec<PathBuf>, OperationError> {
    let plans = plan_point(place, oldest, check)?;
    let day = oldest.at_ms / DAY_MS;
    let mut files = Vec::new();
    for other in place.days() {
        if place.edges(other)?.map_or(other < day, |(_, last)| last.order() < oldest.order()) {
            files.push(place.points_file(other));
        }
    }
    let first = place.edges(day)?.map_or(0, |(first, _)| first.catalog);
    let newest = place.last()?.catalog;
    let epochs = numbered(place.root(), "catalog-", ".json").into_iter();
    // Earlier releases start the numbers again if another cluster takes over the directory.
    let epochs = epochs.filter(|it| *it < first && first <= oldest.catalog.min(newest));
    files.extend(epochs.map(|epoch| place.catalog_file(epoch)));
    for (shard, plan) in plans {
        let kept = plan.base;
        for base in place
            .bases(shard)?
            .iter()
            .filter(|base| base.began_ms < kept.began_ms && base.run <= kept.run)
        {
            files.push(place.base_file(shard, base.began_ms));
            files.push(place.dump(shard, base.began_ms, base.form));
            files.extend(Some(place.environment(shard, base.began_ms)).filter(|it| it.exists()));
        }
        for run in place.runs(shard)?.iter().filter(|run| run.number < kept.run) {
            files.extend(place.logs(shard, run.number));
        }
        let logs = place.logs(shard, kept.run);
        let needed = files_after(logs.clone(), &kept.has)?;
        let first = logs.iter().position(|file| Some(file) == needed.first()).unwrap_or(0);
        // The search for a consistent cut starts one file earlier.
        files.extend(logs.into_iter().take(first.saturating_sub(1)));
    }
    Ok(files)
}
