//! Extracts cross-shard transaction dependencies from a shard's binlog around a recovery point.

use super::{
    consistent_cut::{BinlogWindow, LocalTransaction, TxnEvent},
    directory::ArchiveDir,
    log_file::{LogFile, broken, files_after},
    record::ShardPosition,
};
use shardline_admin::error::OperationError;
use shardline_binlog::{
    ChangeKind, DecodeError, Decoder, EventBody, EventHeader, Row, Rows, TableMap, Value,
    control::Checksum,
    gtid::executed::{ExecutedGtids, Gtid},
};
use shardline_model::{
    catalog::{Catalog, Table},
    id::ShardId,
};
use shardline_txn::{
    outcome::Decision,
    sql::{PREPARED, participants_of, state_number},
    xid::Xid,
};
use std::{
    collections::HashMap,
    hash::{DefaultHasher, Hash, Hasher},
};

/// Transactions read on each side of the point: more than a server commits during one sample.
const STEPS_MAX: usize = 100_000;
/// Maximum user rows tracked per transaction. Its lock rows are always tracked.
const ROWS_MAX: usize = 10_000_000;

/// Reads a shard's binlog window around `at`. Blocks the thread.
pub(super) fn read_window(
    place: &ArchiveDir,
    catalog: &Catalog,
    shard: ShardId,
    at: &ShardPosition,
) -> Result<BinlogWindow, OperationError> {
    let files = place.logs(shard, at.run);
    let first = files_after(files.clone(), &at.gtid)?.into_iter().next();
    // Start one file earlier: the point may be at the very start of its file.
    let first = files.iter().position(|file| Some(file) == first.as_ref()).unwrap_or(0);
    let mut reader = WindowReader::default();
    for path in &files[first.saturating_sub(1)..] {
        let Some(mut file) = LogFile::open(path)? else { continue };
        let mut decoder = Decoder::new(Checksum::Crc32);
        while let Some(event) = file.next()? {
            if let Some(gtid) = Gtid::of_event(&event) {
                reader.end_step();
                if reader.trail.behind.len() == STEPS_MAX {
                    return Ok(reader.trail);
                }
                reader.is_behind = !at.gtid.has(&ExecutedGtids::of(gtid.clone()));
                let logged_s =
                    EventHeader::decode(&event).map_or(u64::MAX, |it| it.timestamp.into());
                reader.step =
                    Some(LocalTransaction { gtid, logged_s, makes: None, needs: Vec::new() });
            }
            match decoder.decode(event).and_then(|event| reader.read(event.body, catalog, shard)) {
                Err(error) if error.is_corruption() => {
                    return Err(broken(path, &error.to_string()));
                }
                // Ignore unsupported events: everything that proxies write can be decoded.
                Ok(()) | Err(_) => {}
            }
        }
    }
    reader.end_step();
    let breaks_off = place.runs(shard)?.iter().any(|run| run.number > at.run);
    Ok(BinlogWindow { breaks_off, ..reader.trail })
}

#[derive(Default)]
struct WindowReader {
    trail: BinlogWindow,
    /// The transaction being read. `rows` holds the hashes of its rows.
    step: Option<LocalTransaction>,
    rows: Vec<u64>,
    is_behind: bool,
    /// Maps each row written by a branch, and not changed since, to the branch's transaction.
    owners: HashMap<u64, Xid>,
}

impl WindowReader {
    fn read(
        &mut self,
        body: EventBody,
        catalog: &Catalog,
        shard: ShardId,
    ) -> Result<(), DecodeError> {
        match body {
            EventBody::Payload(inner) => {
                inner.into_iter().try_for_each(|one| self.read(one.body, catalog, shard))
            }
            EventBody::Rows(rows) => {
                let rows = match catalog.table(&rows.table().database, &rows.table().table) {
                    Some(table) => rows.with_precisions(|column| precision(table, column)),
                    None => rows,
                };
                self.read_rows(rows, shard)
            }
            _ => Ok(()),
        }
    }

    fn read_rows(&mut self, rows: Rows, shard: ShardId) -> Result<(), DecodeError> {
        let (table, change) = (rows.table().clone(), rows.change());
        let is_own = &*table.database == "_shardline";
        if is_own && &*table.table == shardline_model::time_zone_log::TABLE {
            // Unrelated transactions share its rows.
            return Ok(());
        }
        for images in rows {
            // The checksum has matched, so this is the old temporal format in a table that the catalog lacks,
            // or has with other columns. DDL waits for branches, so none of the point has such rows.
            if images.is_err() && !is_own {
                break;
            }
            let images = images?;
            for row in images.before.iter().chain(&images.after) {
                let (Some(step), identity) = (&mut self.step, identity(&table, row)) else { break };
                let needed = self.owners.get(&identity).map(|xid| TxnEvent::Commit(*xid));
                step.needs.extend(needed.filter(|fact| !step.needs.contains(fact)));
                if is_own || self.rows.len() < ROWS_MAX {
                    self.rows.push(identity);
                }
                if is_own {
                    self.read_own(&table.table, change, row, shard);
                }
            }
        }
        Ok(())
    }

    /// Interprets a row of a `_shardline` table; `None` if it records no transaction state.
    fn read_own(&mut self, table: &str, change: ChangeKind, row: &Row, on: ShardId) -> Option<()> {
        let (xid, state) = xid_and_state(row)?;
        let step = self.step.as_mut()?;
        match (table, change, row.get(2)?) {
            ("branch", ChangeKind::Insert, _) if state == PREPARED => {
                step.makes = Some(TxnEvent::Branch(xid, on));
            }
            ("gtx", ChangeKind::Insert, Some(Value::Bytes(branches)))
                if state == state_number(Decision::Committed) =>
            {
                step.makes = Some(TxnEvent::Commit(xid));
                let branches = participants_of(branches)?.into_iter();
                step.needs.extend(branches.map(|shard| TxnEvent::Branch(xid, shard)));
                self.trail.remembered.insert(xid);
            }
            ("gtx", ChangeKind::Delete, _) if !self.is_behind => {
                self.trail.remembered.remove(&xid);
            }
            _ => return None,
        }
        Some(())
    }

    fn end_step(&mut self) {
        let Some(step) = self.step.take() else { return };
        // Later transactions follow this one, so they inherit its dependency on these commits.
        if step.needs.iter().any(|fact| matches!(fact, TxnEvent::Commit(_))) {
            self.owners.retain(|_, xid| !step.needs.contains(&TxnEvent::Commit(*xid)));
        }
        if let Some(TxnEvent::Branch(xid, _)) = step.makes {
            self.owners.extend(self.rows.iter().map(|row| (*row, xid)));
        }
        self.rows.clear();
        let before = &mut self.trail.before;
        if self.is_behind {
            self.trail.behind.push(step);
        } else if step.makes.is_some() || !step.needs.is_empty() {
            if before.len() == STEPS_MAX {
                before.pop_front();
            }
            before.push_back(step);
        }
    }
}

/// The number in a column's type, such as `datetime(3)`.
fn precision(table: &Table, column: usize) -> u8 {
    let declared = table.columns.get(column).and_then(|it| it.column_type.split(['(', ')']).nth(1));
    declared.and_then(|digits| digits.parse().ok()).unwrap_or(0)
}

/// The first two columns of a branch or a decision.
pub(super) fn xid_and_state(row: &Row) -> Option<(Xid, u8)> {
    let (name, state) = match &row[..] {
        [Some(Value::Bytes(name)), Some(Value::UInt(state)), ..] => (name, u8::try_from(*state)),
        [Some(Value::Bytes(name)), Some(Value::Int(state)), ..] => (name, u8::try_from(*state)),
        _ => return None,
    };
    // The binlog omits trailing zero bytes.
    let mut bytes = [0; 16];
    bytes.get_mut(..name.len())?.copy_from_slice(name);
    Some((Xid::from_bytes(bytes), state.ok()?))
}

/// Hashes a row's primary key, or all its values if the binlog has no key metadata.
fn identity(table: &TableMap, row: &Row) -> u64 {
    let has_key = table.columns.iter().any(|column| column.primary.is_some());
    let key =
        table.columns.iter().zip(row).filter(|(column, _)| column.primary.is_some() == has_key);
    let mut hasher = DefaultHasher::new();
    (&table.database, &table.table).hash(&mut hasher);
    key.flat_map(|(_, value)| value).for_each(|value| value.hash_bits(&mut hasher));
    hasher.finish()
}
