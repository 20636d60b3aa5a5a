//! Finds a reader's start in the store.

use super::request::Start;
use crate::{
    CdcError,
    identity::Identity,
    store::{Place, Segment, Store},
};
use bytes::Bytes;
use shardline_binlog::{
    encode::{FIRST_OFFSET, code},
    header::HEADER_LENGTH,
};

/// A valid start.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Located {
    /// The start of the segment in which the reader starts, or the end of the binlog.
    pub(crate) segment: Place,
    /// The offset of its first event.
    pub(crate) offset: u64,
    /// The number of transactions that begin before it.
    pub(crate) transactions: u64,
}

pub(crate) fn purged() -> CdcError {
    CdcError::Invalid(
        "the requested position has been purged from the cluster binlog; load a new dump, and \
         raise the retention with `shardline cdc enable`"
            .to_owned(),
    )
}

/// Decompresses a segment away from the session's thread, and returns its events with their offsets.
pub(crate) async fn events_of(segment: Segment) -> Result<Vec<(u64, Bytes)>, CdcError> {
    let mut offset = segment.place.1;
    let read = tokio::task::spawn_blocking(move || segment.events()).await;
    let mut rest = read.map_err(|error| CdcError::Unavailable(error.to_string()))??;
    let mut events = Vec::new();
    while !rest.is_empty() {
        let length = rest
            .get(9..)
            .and_then(|it| it.first_chunk())
            .map(|it| u32::from_le_bytes(*it) as usize);
        let length = length.filter(|length| (HEADER_LENGTH..=rest.len()).contains(length));
        let length =
            length.ok_or_else(|| CdcError::Invalid("a stored event is truncated".to_owned()))?;
        events.push((offset, rest.split_to(length)));
        offset += length as u64;
    }
    Ok(events)
}

/// Returns the type code of an event of [`events_of`].
pub(crate) fn kind(event: &[u8]) -> u8 {
    event[4]
}

pub(crate) fn begins_transaction(event: &[u8]) -> bool {
    matches!(kind(event), code::MARIADB_GTID | code::MYSQL_GTID)
}

/// Returns the offsets of a segment's transactions.
fn transactions(events: &[(u64, Bytes)]) -> Vec<u64> {
    events
        .iter()
        .filter(|(_, event)| begins_transaction(event))
        .map(|(offset, _)| *offset)
        .collect()
}

pub(crate) async fn locate(
    store: &mut Store,
    identity: &Identity,
    start: &Start,
) -> Result<Located, CdcError> {
    let tail = store.head().await?.checkpoint.tail;
    let tail =
        tail.ok_or_else(|| CdcError::Unavailable("the cluster binlog is still starting".into()))?;
    let end = (tail.file.number, tail.file.bytes);
    let at_end = Located { segment: end, offset: end.1, transactions: tail.transactions };
    let place = match start {
        Start::After(gtids) => {
            let count = identity.count_in(gtids).filter(|count| *count <= tail.transactions);
            let count = count.ok_or_else(|| {
                CdcError::Invalid(format!(
                    "the replica's GTID state {gtids} is not in the cluster binlog, which ends at \
                     {}; load a new dump",
                    identity.gtids(tail.transactions)
                ))
            })?;
            return if count == tail.transactions { Ok(at_end) } else { after(store, count).await };
        }
        Start::Position(name, offset) if name.is_empty() => {
            let oldest = store.closed_files().await?.first().map_or(end.0, |file| file.number);
            (oldest, *offset)
        }
        Start::Position(name, offset) => {
            let file = identity.file_number(name).filter(|file| *file <= end.0);
            let unknown = || {
                CdcError::Invalid(format!(
                    "the cluster binlog has no file '{name}'; see SHOW BINARY LOGS"
                ))
            };
            (file.ok_or_else(unknown)?, *offset)
        }
    };
    let place = (place.0, place.1.max(FIRST_OFFSET));
    if place == end { Ok(at_end) } else { at(store, identity, place).await }
}

async fn after(store: &mut Store, count: u64) -> Result<Located, CdcError> {
    let segment = store.segment_after(count).await?.ok_or_else(purged)?;
    let (place, later) = (segment.place, segment.transactions - count);
    let offsets = transactions(&events_of(segment).await?);
    let offset = offsets.len().checked_sub(later as usize).and_then(|at| offsets.get(at));
    Ok(Located { segment: place, offset: *offset.ok_or_else(purged)?, transactions: count })
}

async fn at(
    store: &mut Store,
    identity: &Identity,
    (file, offset): Place,
) -> Result<Located, CdcError> {
    let segment = store.segment_at((file, offset)).await?.ok_or_else(purged)?;
    let (place, total) = (segment.place, segment.transactions);
    let events = events_of(segment).await?;
    if !events.iter().any(|(start, event)| *start == offset || start + event.len() as u64 == offset)
    {
        let file = identity.file_name(file);
        return Err(CdcError::Invalid(format!("no event of '{file}' starts at position {offset}")));
    }
    let later = transactions(&events).iter().filter(|start| **start >= offset).count();
    Ok(Located { segment: place, offset, transactions: total - later as u64 })
}
