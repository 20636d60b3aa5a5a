//! Checks replay plans against the archive's files, so that a lost or damaged file causes the use
//! of an earlier dump, a new dump or an error, but never a recovery with missing transactions.

use super::{
    directory::ArchiveDir,
    dump,
    log_file::{files_after, scan_extent, start, with_unlogged},
    record::{BinlogRun, RecoveryPoint, ShardPosition},
    replay_plan::{BinlogRange, ReplayPlan, plan_replay},
    unresolved::UnresolvedBranches,
};
use shardline_admin::error::OperationError;
use shardline_model::id::ShardId;
use std::{
    collections::BTreeMap,
    fs::File,
    os::unix::{ffi::OsStrExt, fs::FileExt},
    path::Path,
};

/// How a dump is verified.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DumpCheck {
    Size,
    /// Reads the whole file, and the binlog of earlier dumps for [`UnresolvedBranches`].
    Checksum,
}

/// Plans each shard's recovery to `point`, from its newest intact dump. Blocks the thread.
pub(super) fn plan_point(
    place: &ArchiveDir,
    point: &RecoveryPoint,
    check: DumpCheck,
) -> Result<BTreeMap<ShardId, ReplayPlan>, OperationError> {
    place.catalog(point.catalog)?;
    point.shards.iter().map(|(id, at)| Ok((*id, plan_shard(place, *id, at, check)?))).collect()
}

/// Whether some dump and the binlog after it lead to the newest file of `run`.
pub(super) fn reaches_head(place: &ArchiveDir, shard: ShardId, run: &BinlogRun) -> bool {
    let newest = place.bases(shard).ok().and_then(|mut bases| bases.pop());
    let Some(dumped) = newest.map(|base| base.has) else { return false };
    let head = place.logs(shard, run.number).iter().rev().find_map(|file| start(file).ok()?);
    let head = head.map_or_else(|| run.start.clone(), |it| with_unlogged(it, &run.start));
    let gtid = if dumped.has(&head) { dumped } else { head };
    plan_shard(place, shard, &ShardPosition { run: run.number, gtid }, DumpCheck::Size).is_ok()
}

fn plan_shard(
    place: &ArchiveDir,
    shard: ShardId,
    at: &ShardPosition,
    check: DumpCheck,
) -> Result<ReplayPlan, OperationError> {
    let (mut bases, runs) = (place.bases(shard)?, place.runs(shard)?);
    let message = format!("shard {shard} has no dump from before the requested time");
    let mut error = OperationError::precondition("no_dump", message)
        .hint("choose a later time: shardline backup archive show");
    while let Some(plan) = plan_replay(&bases, &runs, at) {
        plan.stretches.iter().try_for_each(|range| check_range(place, shard, range))?;
        match (check == DumpCheck::Checksum).then(|| dump::check(place, shard, &plan.base)) {
            Some(Err(damage)) => error = damage,
            Some(Ok(())) => {
                let earlier = bases.chunks(1).filter(|it| it[0].began_ms < plan.base.began_ms);
                let earlier = earlier.filter_map(|base| plan_replay(base, &runs, at)).collect();
                return Ok(before_unresolved(place, shard, &plan, earlier).unwrap_or(plan));
            }
            None => return Ok(plan),
        }
        tracing::warn!(%shard, %error, "skipping a damaged dump");
        bases.retain(|base| *base != plan.base);
    }
    place.check_records(shard)?;
    // A dump whose file is lost or truncated is not among the bases.
    let recorded = place.records(shard, "dump-")?;
    let lost = plan_replay(&recorded, &runs, at).filter(|_| error.code == "no_dump");
    lost.map_or(Ok(()), |plan| dump::check(place, shard, &plan.base)).and(Err(error))
}

/// Returns the newest of the `earlier` plans that replays the unresolved branches, unless `plan` does.
fn before_unresolved(
    place: &ArchiveDir,
    shard: ShardId,
    plan: &ReplayPlan,
    mut earlier: Vec<ReplayPlan>,
) -> Option<ReplayPlan> {
    earlier.retain(|it| it.stretches.iter().all(|range| check_range(place, shard, range).is_ok()));
    let unresolved = UnresolvedBranches::read(place, shard, earlier.first()?);
    if unresolved.are_replayed_by(plan) {
        return None;
    }
    earlier
        .into_iter()
        .rfind(|it| unresolved.are_replayed_by(it) && dump::check(place, shard, &it.base).is_ok())
}

fn check_range(
    place: &ArchiveDir,
    shard: ShardId,
    range: &BinlogRange,
) -> Result<(), OperationError> {
    let files = files_after(place.logs(shard, range.run), &range.from)?;
    let mut reached = range.from.clone();
    for (at, file) in files.iter().enumerate() {
        if reached.has(&range.to) || !start(file)?.is_some_and(|start| reached.has(&start)) {
            break;
        }
        let end = match files.get(at + 1).filter(|next| rotates_to(file, next) == Some(true)) {
            Some(next) => start(next)?.unwrap_or_default(),
            None => scan_extent(file, None)?.complete,
        };
        reached = with_unlogged(end, &range.from);
    }
    if reached.has(&range.to) {
        return Ok(());
    }
    let folder = place.run_folder(shard, range.run);
    let message = format!("{} lacks the transactions after {reached}", folder.display());
    Err(OperationError::precondition("damaged", message)
        .hint("choose another time, or fetch the archive's copy from S3"))
}

/// Whether a file ends with the rotate event that names `next`, which saves reading all of it.
fn rotates_to(file: &Path, next: &Path) -> Option<bool> {
    let (file, name) = (File::open(file).ok()?, next.file_name()?.as_bytes());
    // The event's checksum follows the name.
    let mut tail = vec![0; name.len() + 4];
    let offset = file.metadata().ok()?.len().checked_sub(tail.len() as u64)?;
    file.read_exact_at(&mut tail, offset).ok()?;
    Some(tail.starts_with(name))
}
