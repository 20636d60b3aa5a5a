//! Reads from a shard's log what its transactions around a moment have to do with those of other shards.

use super::{
    log_file::{LogFile, behind, broken},
    place::Place,
    record::Reached,
    whole::{Fact, Step, Trail},
};
use shardline_admin::error::OperationError;
use shardline_binlog::{
    Body, ChangeKind, DecodeError, Decoder, Row, Rows, TableMap, Value,
    control::Checksum,
    gtid::executed::{Gtid, Reach},
};
use shardline_model::id::ShardId;
use shardline_txn::{
    outcome::Decision,
    sql::{PREPARED, participants_of, state_number},
    xid::Xid,
};
use std::{
    collections::HashMap,
    hash::{DefaultHasher, Hash, Hasher},
};

/// Steps on each side of the moment: more than a server commits while the shards are asked how far they are.
const STEPS_MAX: usize = 100_000;
/// Rows of clients that are remembered of one transaction. Larger ones cannot be undone anyway.
const ROWS_MAX: usize = 10_000_000;

/// The trail of a shard. It blocks its thread.
pub(super) fn trail(place: &Place, shard: ShardId, at: &Reached) -> Result<Trail, OperationError> {
    let files = place.logs(shard, at.run);
    let first = behind(files.clone(), &at.gtid)?.into_iter().next();
    // The moment may be at the very beginning of its file.
    let first = files.iter().position(|file| Some(file) == first.as_ref()).unwrap_or(0);
    let mut reader = Reader::default();
    for path in &files[first.saturating_sub(1)..] {
        let Some(mut file) = LogFile::open(path)? else { continue };
        let mut decoder = Decoder::new(Checksum::Crc32);
        while let Some(event) = file.next()? {
            if let Some(gtid) = Gtid::of_event(&event) {
                reader.end_step();
                if reader.trail.behind.len() == STEPS_MAX {
                    return Ok(reader.trail);
                }
                reader.is_behind = !at.gtid.has(&Reach::of(gtid.clone()));
                reader.step = Some(Step { gtid, makes: None, needs: Vec::new() });
            }
            match decoder.decode(event).and_then(|event| reader.read(event.body, shard)) {
                Err(error) if error.is_damage() => return Err(broken(path, &error.to_string())),
                // What proxies write can be read.
                Ok(()) | Err(_) => {}
            }
        }
    }
    reader.end_step();
    let breaks_off = place.runs(shard)?.iter().any(|run| run.number > at.run);
    Ok(Trail { breaks_off, ..reader.trail })
}

#[derive(Default)]
struct Reader {
    trail: Trail,
    /// The one that is being read, and its rows.
    step: Option<Step>,
    rows: Vec<u64>,
    is_behind: bool,
    /// The rows of branches that nobody has touched since.
    owners: HashMap<u64, Xid>,
}

impl Reader {
    fn read(&mut self, body: Body, shard: ShardId) -> Result<(), DecodeError> {
        match body {
            Body::Payload(inner) => {
                inner.into_iter().try_for_each(|one| self.read(one.body, shard))
            }
            Body::Rows(rows) => self.read_rows(rows, shard),
            _ => Ok(()),
        }
    }

    fn read_rows(&mut self, rows: Rows, shard: ShardId) -> Result<(), DecodeError> {
        let (table, change) = (rows.table().clone(), rows.change());
        let is_own = &*table.database == "_shardline";
        for images in rows {
            let images = images?;
            for row in images.before.iter().chain(&images.after) {
                let (Some(step), identity) = (&mut self.step, identity(&table, row)) else { break };
                let needed = self.owners.get(&identity).map(|xid| Fact::Commit(*xid));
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

    /// A row of the tables that proxies keep; None for one that says nothing of a transaction.
    fn read_own(&mut self, table: &str, change: ChangeKind, row: &Row, on: ShardId) -> Option<()> {
        let [Some(Value::Bytes(name)), Some(state), third, ..] = &row[..] else { return None };
        // Zeros at the end are not logged.
        let mut bytes = [0; 16];
        bytes.get_mut(..name.len())?.copy_from_slice(name);
        let (xid, step) = (Xid::from_bytes(bytes), self.step.as_mut()?);
        let is =
            |number: u8| [Value::UInt(number.into()), Value::Int(number.into())].contains(state);
        match (table, change, third) {
            ("branch", ChangeKind::Insert, _) if is(PREPARED) => {
                step.makes = Some(Fact::Branch(xid, on));
            }
            ("gtx", ChangeKind::Insert, Some(Value::Bytes(branches)))
                if is(state_number(Decision::Committed)) =>
            {
                step.makes = Some(Fact::Commit(xid));
                let branches = participants_of(branches)?.into_iter();
                step.needs.extend(branches.map(|shard| Fact::Branch(xid, shard)));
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
        // Whoever comes later in the log comes behind this one, which needs them already.
        if step.needs.iter().any(|fact| matches!(fact, Fact::Commit(_))) {
            self.owners.retain(|_, xid| !step.needs.contains(&Fact::Commit(*xid)));
        }
        if let Some(Fact::Branch(xid, _)) = step.makes {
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

/// Tells rows apart: by their primary key, or by all values where the log names none.
fn identity(table: &TableMap, row: &Row) -> u64 {
    let has_key = table.columns.iter().any(|column| column.primary.is_some());
    let key =
        table.columns.iter().zip(row).filter(|(column, _)| column.primary.is_some() == has_key);
    let mut hasher = DefaultHasher::new();
    (&table.database, &table.table).hash(&mut hasher);
    key.flat_map(|(_, value)| value).for_each(|value| value.hash_bits(&mut hasher));
    hasher.finish()
}
