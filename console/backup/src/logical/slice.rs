//! Hands out large tables in key ranges, so that several sessions can share one and no query runs
//! for long. The shards find each bound just before it is needed, so they read a page only once.

use super::{manifest::TableEntry, session::Session, table_reader::TableReader, target::Target};
use shardline_admin::error::OperationError;
use shardline_model::{catalog::TableKind, id::ShardId};
use shardline_replicate::{chunk::KeyedTable, key::KeyRange};
use std::collections::{BTreeMap, VecDeque};
use tokio::sync::Mutex;

/// Target size of a slice.
const SLICE_BYTES: u64 = 32 << 20;
/// Slices grow so that a table has about this many at most.
const SLICES_MAX: u64 = 4_096;

/// An estimate.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct TableSize {
    pub(super) rows: u64,
    pub(super) bytes: u64,
}

impl TableSize {
    /// The size in a backup.
    pub(super) fn of(entry: &TableEntry) -> Self {
        Self { rows: entry.content.rows, bytes: entry.parts.iter().map(|it| it.text_bytes).sum() }
    }
}

/// The part of a table that no slice covers yet.
struct Remainder {
    /// The table's position in the queue's input.
    place: usize,
    size: TableSize,
    /// `None` if the table is one slice.
    key: Option<(TableKind, KeyedTable)>,
    range: KeyRange,
}

#[derive(Default)]
struct State {
    tables: VecDeque<Remainder>,
    /// Opened for the first table that is split.
    servers: BTreeMap<ShardId, Session>,
}

/// The slices of some tables, those of the largest first.
pub(super) struct SliceQueue {
    target: Target,
    state: Mutex<State>,
}

impl SliceQueue {
    pub(super) fn new<'a>(
        target: &Target,
        tables: impl IntoIterator<Item = (&'a TableReader, TableSize)>,
    ) -> Self {
        let tables = tables.into_iter().enumerate().map(|(place, (reader, size))| {
            let key = reader.slice_key().filter(|_| size.bytes >= 2 * SLICE_BYTES);
            let key = key.map(|(table, key)| (table.kind.clone(), key));
            Remainder { place, size, key, range: KeyRange::default() }
        });
        let mut tables = Vec::from_iter(tables);
        tables.sort_by_key(|it| std::cmp::Reverse(it.size.bytes));
        let state = State { tables: tables.into(), ..State::default() };
        Self { target: target.clone(), state: Mutex::new(state) }
    }

    /// Returns a table's position and its next slice, or `None` after the last.
    pub(super) async fn next(&self) -> Result<Option<(usize, KeyRange)>, OperationError> {
        let State { tables, servers } = &mut *self.state.lock().await;
        let Some(table) = tables.front_mut() else {
            for server in std::mem::take(servers).into_values() {
                server.close().await;
            }
            return Ok(None);
        };

        let mut slice = table.range.clone();
        if let Some((kind, key)) = &table.key {
            if servers.is_empty() {
                *servers = self.target.servers(&self.target.catalog().await?).await?;
            }
            let holders = servers.iter_mut().enumerate().filter(|(at, (id, _))| match kind {
                TableKind::Sharded(_) => true,
                TableKind::Broadcast => *at == 0,
                TableKind::Single { shard } => shard == *id,
            });
            let holders = Vec::from_iter(holders.map(|(_, (_, server))| server));
            let pieces = table.size.bytes / SLICE_BYTES * holders.len() as u64;
            let rows = table.size.rows.div_ceil(pieces.clamp(1, SLICES_MAX));
            // Without a row estimate, each row would be a slice.
            for server in holders.into_iter().filter(|_| rows > 0) {
                slice = key.shorten(server, &slice, rows).await?;
            }
        }

        let place = table.place;
        match &slice.until {
            Some(until) => table.range.after.clone_from(until),
            None => drop(tables.pop_front()),
        }
        Ok(Some((place, slice)))
    }
}
