//! Compares the two versions of a table before a cutover, chunk by chunk. It always converts old
//! rows to the new definition: a revert writes only rows that convert back unchanged.

use super::{
    ShadowJob,
    compare::{is_identical, key_text},
    conversion::{ColumnPair, Conversion, Errors, STAGE},
    replay::Replay,
    sql::is_copy,
};
use crate::{
    MoveError,
    chunk::{self, KeyRange},
    session::Session,
    state::Direction,
    table::Table,
};
use shardline_binlog::literal::quote_identifier as quoted;
use shardline_codec::definition::ColumnSchema;
use shardline_mysql::connection::{Row, text};
use std::collections::BTreeSet;

const WHAT: &str = "verifying the shadow table";
/// The approximate size of a chunk, and its maximum number of rows.
const CHUNK_BYTES: u64 = 4 << 20;
const CHUNK_ROWS_MAX: u64 = 20_000;
/// A difference is real if both rows stay as they are through this many catch-ups.
const RECHECKS: usize = 20;

/// Which table is being scanned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Pass {
    /// Each old row must have an equal new one.
    Old,
    /// Each new row must have an old one.
    New,
    Done,
}

/// A verification in progress on one shard.
pub(super) struct Verification {
    old: Table,
    new: Table,
    forward: Conversion,
    pass: Pass,
    /// The last key that this pass has compared.
    after: Vec<String>,
}

impl Verification {
    pub(super) fn new(old: Table, new: Table, forward: Conversion) -> Self {
        Self { old, new, forward, pass: Pass::Old, after: Vec::new() }
    }

    pub(super) fn is_done(&self) -> bool {
        self.pass == Pass::Done
    }

    /// Compares the next chunk.
    pub(super) async fn advance(
        &mut self,
        session: &mut Session,
        replay: &mut Replay,
        job: &ShadowJob,
    ) -> Result<(), MoveError> {
        let table = if self.pass == Pass::Old { &self.old } else { &self.new };
        let rows = (CHUNK_BYTES / replay.row_bytes).clamp(16, CHUNK_ROWS_MAX);
        let sql = chunk::boundary_sql(table, &self.after, rows, false);
        let until = chunk::boundary(session, table, &sql).await?;
        let range = KeyRange { after: self.after.clone(), until };
        let rows =
            format!("FROM {} FORCE INDEX (PRIMARY) WHERE {}", table.sql_name, range.inside(table));
        let sql =
            if self.pass == Pass::Old { self.differing(job, rows) } else { self.extra(&rows) };

        let mut suspects: Vec<Row> = session.one(WHAT, &sql).await?.rows;
        for _ in 0..RECHECKS {
            session.one(WHAT, &replay.sql.conversion.key_settings()).await?;
            if suspects.is_empty() {
                break;
            }
            replay.catch_up(session, job).await?;
            let again = BTreeSet::from_iter(session.one(WHAT, &sql).await?.rows);
            suspects.retain(|row| again.contains(row));
        }
        if let Some(row) = suspects.first() {
            return Err(self.difference(job, replay.direction, &text(row, 0).unwrap_or_default()));
        }

        if range.until.is_none() {
            self.pass = if self.pass == Pass::Old { Pass::New } else { Pass::Done };
        }
        self.after = range.until.unwrap_or_default();
        Ok(())
    }

    /// Selects the old rows without an equal new one, each with a checksum of both.
    fn differing(&self, job: &ShadowJob, rows: String) -> String {
        let Conversion { pairs, preserved, identity, .. } = &self.forward;
        let compared = || pairs.iter().chain(preserved);
        let mut statements = Vec::new();
        let expected = if self.forward.changes_values() {
            statements = self.forward.stage(&[rows], Errors::Ignored);
            STAGE.to_owned()
        } else {
            derived(compared().map(|pair| &pair.source), &rows)
        };

        let keys = job.shadow.forward.identity.iter().zip(identity);
        let joined = keys.map(|(key, pair)| is_copy(key, &new_value(pair), &old_value(pair)));
        let equal =
            compared().map(|pair| is_identical(&pair.target, &old_value(pair), &new_value(pair)));
        let values = compared().flat_map(|pair| [old_value(pair), new_value(pair)]);
        statements.push(format!(
            "SELECT {}, CRC32(CONCAT_WS(',', {})) FROM {expected} AS o LEFT JOIN {} AS n ON {} WHERE NOT ({})",
            key_text(identity.iter().map(|pair| &pair.source), "o"),
            join(values.map(|value| format!("SHA2({value}, 224)")), ", "),
            self.new.sql_name,
            join(joined, " AND "),
            join(equal, " AND ")
        ));
        statements.join("; ")
    }

    /// Selects the new rows without an old one.
    fn extra(&self, rows: &str) -> String {
        let identity = &self.forward.identity;
        let joined = identity.iter().map(|pair| {
            let (old, new) = (old_value(pair), new_value(pair));
            match pair.source.declared_type.rsplit_once(" COLLATE `") {
                Some((_, collation)) if pair.source.declared_type != pair.target.declared_type => {
                    let charset = collation.split(['_', '`']).next().unwrap_or_default();
                    format!("{old} = CONVERT({new} USING {charset}) COLLATE `{collation}")
                }
                _ => format!("{old} = {new}"),
            }
        });
        format!(
            "SELECT {} FROM {} AS n LEFT JOIN {} AS o ON {} WHERE {} IS NULL",
            key_text(identity.iter().map(|pair| &pair.target), "n"),
            derived(identity.iter().map(|pair| &pair.target), rows),
            self.old.sql_name,
            join(joined, " AND "),
            old_value(&identity[0])
        )
    }

    fn difference(&self, job: &ShadowJob, direction: Direction, key: &str) -> MoveError {
        let remedy = match direction {
            Direction::Reverse => "finish the job, and alter the table again",
            Direction::Forward if self.forward.preserved.is_empty() => {
                "cancel the job, and run the statement again"
            }
            Direction::Forward => {
                "if its stored generated columns were computed in another time zone, run the \
                 statement in that zone, or with LOCK=EXCLUSIVE"
            }
        };
        let reason = format!("row {key} of {} differs from its copy; {remedy}", job.sql_name());
        MoveError::Step { id: job.names.id.clone(), step: "be verified", reason }
    }
}

fn old_value(pair: &ColumnPair) -> String {
    format!("o.{}", quoted(&pair.source.name))
}

fn new_value(pair: &ColumnPair) -> String {
    format!("n.{}", quoted(&pair.target.name))
}

fn derived<'a>(columns: impl Iterator<Item = &'a ColumnSchema>, rows: &str) -> String {
    format!("(SELECT {} {rows})", join(columns.map(|column| quoted(&column.name)), ", "))
}

fn join(parts: impl Iterator<Item = String>, separator: &str) -> String {
    parts.collect::<Vec<_>>().join(separator)
}
