//! How the driver of a schema change recognizes that a step is already done.

use super::shards::Direction;
use crate::{cluster::context::Shared, error::SqlError};
use shardline_meta_client::IncarnationState;
use shardline_model::{
    id::Epoch,
    schema::{ApplyDetection, SchemaChange},
};

/// Whether an error means that the shard has already applied, or already undone, the change.
pub(super) fn is_done_already(change: &SchemaChange, error: &SqlError, way: Direction) -> bool {
    match (way, &change.work.told) {
        (Direction::Forward, ApplyDetection::Again(numbers)) => numbers.contains(&error.number),
        (Direction::Forward, ApplyDetection::ByDefinition) => false,
        (Direction::Back, _) => UNDONE_ALREADY.contains(&error.number),
    }
}

/// Server errors meaning that there is nothing to undo.
const UNDONE_ALREADY: [u16; 6] = [1008, 1051, 1060, 1061, 1091, 1146];

/// Whether every proxy has acknowledged the epoch `since` or a newer one.
pub(crate) async fn all_acknowledged(shared: &Shared, since: Epoch) -> bool {
    let Ok(status) = shared.meta.cluster_status().await else { return false };
    let acknowledged =
        status.leases.iter().all(|lease| lease.acknowledged.is_some_and(|epoch| epoch >= since));
    let fenced = status.incarnations.iter().all(|one| one.state != IncarnationState::Ended);
    status.confirmed && status.epoch >= since && acknowledged && fenced
}
