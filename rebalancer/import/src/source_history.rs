//! Notices a source that has lost history, as on an older disk image. The copy is then the last one
//! of the lost rows, so it is neither repaired nor dropped. A position alone does not show that,
//! because the source writes other events at it.

use crate::{
    error::{ImportError, Result},
    job::{Checkpoint, Job, Landmark, Position, State},
    server::{Address, Server},
    tracker::Tracker,
};
use shardline_binlog::{EventHeader, EventKind};
use shardline_model::import::ImportRoute;
use shardline_mysql::connection::Error;

/// The offset of a binlog file's first event.
const FILE_START: u64 = 4;
/// The number of events that a stream may send before the one at its start.
const OPENING_EVENTS_MAX: usize = 8;

impl Landmark {
    /// Describes an event that ends at `end` of `file`, if it begins a transaction or a file.
    pub(crate) fn of(header: &EventHeader, file: &str, end: u64) -> Option<Self> {
        use EventKind::{AnonymousGtid, MariadbGtid, MariadbGtidList, MysqlGtid, PreviousGtids};
        let begins = matches!(
            EventKind::from_byte(header.kind)?,
            AnonymousGtid | MariadbGtid | MariadbGtidList | MysqlGtid | PreviousGtids
        );
        let start = end.checked_sub(header.length.into())?;
        (begins && header.end != 0 && !header.flags.is_artificial())
            .then(|| Self(Position(file.to_owned(), start), header.timestamp))
    }
}

/// Fails if the source's binlog no longer leads to the checkpoint.
pub(crate) async fn check(
    address: &Address,
    source: &mut Server,
    checkpoint: &mut Checkpoint,
) -> Result<()> {
    let mut is_whole = !source.binlog_status().await?.0.precedes(&checkpoint.position);
    if let Some(landmark) = checkpoint.landmark.as_ref().filter(|_| is_whole) {
        is_whole = match has_event(address, landmark).await {
            // A file that was purged in order says nothing.
            Err(Error::Purged(_)) => {
                !checkpoint.has_lost_history
                    && source
                        .texts("SHOW BINARY LOGS")
                        .await?
                        .iter()
                        .all(|[file]| *file != landmark.0.0)
            }
            found => found.map_err(|error| address.failed(error))?,
        };
    }
    checkpoint.has_lost_history = !is_whole;
    if is_whole {
        if checkpoint.landmark.is_none() {
            // The follower reports a binlog that cannot be read.
            checkpoint.landmark = last_before(address, &checkpoint.position).await.unwrap_or(None);
        }
        return Ok(());
    }
    Err(ImportError::Blocked(format!(
        "{} has lost history: its binlog no longer leads to {}, so the copy may have rows that it \
         lacks, while its later writes are not copied; stop its clients and save what you need of both, \
         then keep the copy with `import cutover --old-server lost`, or drop it with \
         `import cancel --force`",
        address.name, checkpoint.position
    )))
}

/// Stops passing statements through to a source that has lost history, and serves the copy read-only
/// instead, if that is complete. They pass again when the source is back on its own disk.
pub(crate) async fn update_fence(tracker: &Tracker) -> Result<()> {
    let Job { settings, state, checkpoint, .. } = &tracker.job;
    let is_fenced =
        checkpoint.has_lost_history && *state == State::Ready && checkpoint.partial.is_empty();
    let passes_through = !settings.follows_only && !is_fenced;
    if let Some((route, version)) = tracker.route().await?
        && route.passes_through != passes_through
    {
        let changed = ImportRoute { passes_through, ..route };
        tracker.importer.meta.propose(changed.put(Some(version))).await?;
    }
    Ok(())
}

async fn has_event(address: &Address, landmark: &Landmark) -> Result<bool, Error> {
    let mut stream = address.stream(&landmark.0).await?;
    for _ in 0..OPENING_EVENTS_MAX {
        let Ok(header) = EventHeader::decode(&stream.wait().await?) else { break };
        if let Some(found) = Landmark::of(&header, &landmark.0.0, stream.offset()) {
            return Ok(found == *landmark);
        }
    }
    Ok(false)
}

async fn last_before(
    address: &Address,
    Position(file, end): &Position,
) -> Result<Option<Landmark>, Error> {
    let (mut stream, mut last) = (address.stream(&Position(file.clone(), FILE_START)).await?, None);
    while stream.offset() < *end {
        let Ok(header) = EventHeader::decode(&stream.wait().await?) else { break };
        match EventKind::from_byte(header.kind) {
            Some(EventKind::Heartbeat | EventKind::HeartbeatV2) => break,
            Some(EventKind::Rotate) if last.is_some() => break,
            _ => last = Landmark::of(&header, file, stream.offset()).or(last),
        }
    }
    Ok(last)
}
