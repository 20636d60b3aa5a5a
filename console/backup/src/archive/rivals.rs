//! Finds generations of a fetched copy that two clusters wrote, such as an original and a recovery of it.

use super::directory::{ArchiveDir, GENERATION};
use shardline_admin::error::OperationError;
use shardline_meta_client::generation::ClusterIdentity;
use std::ops::RangeInclusive;

/// Which cluster wrote a generation, and from when until when in Unix milliseconds.
struct Writer {
    place: ArchiveDir,
    cluster: String,
    period: RangeInclusive<u64>,
}

impl Writer {
    /// `None` if the generation is damaged, or an earlier release wrote it.
    fn of(place: ArchiveDir) -> Option<Self> {
        let last = place.last().ok()?;
        let cluster = ClusterIdentity::of(&place.catalog(last.catalog).ok()?)?.id;
        let name = place.root().file_name().and_then(|it| it.to_str());
        let began_ms = name.and_then(|it| it.strip_prefix(GENERATION)?.parse().ok());
        Some(Self { cluster, period: began_ms.unwrap_or(0)..=last.at_ms, place })
    }

    fn rivals(&self, other: &Self) -> bool {
        self.cluster != other.cluster
            && self.period.start() < other.period.end()
            && other.period.start() < self.period.end()
    }
}

/// Fails if the latest point is from a cluster that shared the copy with another. One that has
/// succeeded another does not.
pub(super) fn refuse_overlap(root: &ArchiveDir) -> Result<(), OperationError> {
    let generations = root.generations();
    if generations.len() == 1 {
        return Ok(());
    }
    let writers = Vec::from_iter(generations.into_iter().filter_map(Writer::of));
    let Some(latest) = writers.iter().max_by_key(|it| it.period.end()) else { return Ok(()) };
    let mut own = writers.iter().filter(|it| it.cluster == latest.cluster);
    match own.find_map(|own| writers.iter().find(|other| own.rivals(other))) {
        Some(other) => Err(refusal(&latest.place, &other.place)),
        None => Ok(()),
    }
}

/// The error for two generations between which only the operator can choose.
pub(super) fn refusal(one: &ArchiveDir, other: &ArchiveDir) -> OperationError {
    let [one, other] = [one, other].map(|it| it.root().display());
    let message = format!("{one} and {other} are from two clusters that ran at that time");
    OperationError::precondition("occupied", message)
        .hint("move the generation-* directories elsewhere, and name the archive that you want")
}
