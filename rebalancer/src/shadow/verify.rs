//! Compares the two versions of a table before a cutover, chunk by chunk. It always converts old
//! rows to the new definition: a revert writes only rows that convert back unchanged.

use super::{
    ShadowJob,
    column_pair::ColumnPair,
    compare::{is_identical, key_text},
    conversion::{Conversion, Errors, STAGE},
    generated::find_stale,
    replay::Replay,
    sql::is_copy,
};
use crate::{MoveError, session::Session, state::Direction, table::Table};
use shardline_binlog::literal::quote_identifier as quoted;
use shardline_codec::{ColumnCodec, definition::ColumnSchema};
use shardline_model::shadow::RowMapping;
use shardline_mysql::connection::{Row, text};
use shardline_replicate::chunk::Chunker;
use std::collections::BTreeSet;

const WHAT: &str = "verifying the shadow table";
const EXPECTED: &str = "_shardline.shadow_expected";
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
    /// Each new row must have an old one. If both have the same key, the first pass shows that too.
    New,
    Done,
}

/// The parts of a query that compares rows with their copies.
struct Joined {
    /// What must run before it.
    statements: Vec<String>,
    from: String,
    is_equal: String,
}

/// A verification in progress on one shard.
pub(super) struct Verification {
    old: Table,
    new: Table,
    forward: Conversion,
    pass: Pass,
    chunker: Chunker,
    /// The added columns that have one value in all rows.
    added: Vec<ColumnSchema>,
    /// Before a revert, the new table may have values that no conversion has written.
    is_revert: bool,
}

impl Verification {
    pub(super) fn new(
        old: Table,
        new: Table,
        forward: Conversion,
        added: Vec<ColumnSchema>,
        direction: Direction,
    ) -> Self {
        Self {
            chunker: Chunker::new(&old.rows, Vec::new()),
            old,
            new,
            forward,
            pass: Pass::Old,
            added,
            is_revert: direction == Direction::Reverse,
        }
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
        let rows = (CHUNK_BYTES / replay.row_bytes).clamp(16, CHUNK_ROWS_MAX);
        // A chunk that fails is compared again.
        let mut chunker = self.chunker.clone();
        let Some(range) = chunker.next(session, rows).await? else {
            self.pass =
                if self.pass == Pass::Old && !self.has_same_key() { Pass::New } else { Pass::Done };
            self.chunker = Chunker::new(&self.new.rows, Vec::new());
            return Ok(());
        };
        let rows =
            |table: &Table| format!("FROM {} WHERE {}", table.rows.from, table.rows.within(&range));

        let mut queries = if self.pass == Pass::New {
            vec![self.extra(job, &rows(&self.new))]
        } else if !self.has_same_key() {
            vec![self.differing(job, rows(&self.old))]
        } else {
            let (old, new) = (rows(&self.old), rows(&self.new));
            // Pending changes would make the shortcut fail.
            let is_quiet = self.added.is_empty() && !job.pace.is_throttling();
            if is_quiet
                && session.one(WHAT, &self.any_difference(job, &old, &new)).await?.rows.is_empty()
            {
                Vec::new()
            } else {
                vec![self.differing(job, old), self.extra(job, &new)]
            }
        };
        if replay.direction == Direction::Forward
            && self.forward.preserved.is_empty()
            && (self.pass == Pass::New || self.has_same_key())
        {
            let key = || self.forward.identity.iter().map(|it| &it.target);
            let columns = self.forward.local_columns().iter();
            queries.extend(
                columns.map(|it| {
                    find_stale(&it.target, key(), (&rows(&self.new), &self.new.sql_name))
                }),
            );
        }
        session.one(WHAT, &replay.sql.conversion.key_settings()).await?;
        for sql in queries {
            self.expect_no_rows(session, replay, job, &sql).await?;
        }
        self.chunker = chunker;
        Ok(())
    }

    /// Whether a key range has the same rows in both tables.
    fn has_same_key(&self) -> bool {
        let keeps_order = |pair: &ColumnPair| {
            let types = [&pair.source, &pair.target];
            pair.source.name == pair.target.name
                && (pair.is_unchanged() || types.iter().all(|it| it.codec == ColumnCodec::Number))
        };
        self.old.definition.primary_key == self.new.definition.primary_key
            && self.forward.identity.iter().all(keeps_order)
    }

    /// Selects a row unless each old row has an equal new one, and there are no others.
    fn any_difference(&self, job: &ShadowJob, old: &str, new: &str) -> String {
        // A new value that equals the old one did fit.
        let direct = self.forward.for_fitting_rows().map(|(_, it)| it);
        let Joined { mut statements, from, is_equal } =
            self.join(job, direct.as_ref().unwrap_or(&self.forward), old.to_owned());
        statements.push(format!(
            "SELECT 1 FROM (SELECT COUNT(*) AS total, COUNT(IF({is_equal}, 1, NULL)) AS equal {from}) AS counts \
             WHERE equal <> total OR total <> (SELECT COUNT(*) {new})"
        ));
        statements.join("; ")
    }

    /// Fails if the query keeps selecting one row while the changes are applied.
    async fn expect_no_rows(
        &self,
        session: &mut Session,
        replay: &mut Replay,
        job: &ShadowJob,
        sql: &str,
    ) -> Result<(), MoveError> {
        let mut suspects: Vec<Row> = session.one(WHAT, sql).await?.rows;
        for _ in 0..RECHECKS {
            session.one(WHAT, &replay.sql.conversion.key_settings()).await?;
            if suspects.is_empty() {
                break;
            }
            replay.catch_up(session, job).await?;
            let again = BTreeSet::from_iter(session.one(WHAT, sql).await?.rows);
            suspects.retain(|row| again.contains(row));
        }
        if let Some(row) = suspects.first() {
            return Err(self.difference(job, replay.direction, &text(row, 0).unwrap_or_default()));
        }
        Ok(())
    }

    /// Joins converted old rows, as `o`, with their copies, as `n`.
    fn join(&self, job: &ShadowJob, conversion: &Conversion, rows: String) -> Joined {
        let compared = || conversion.pairs.iter().chain(&conversion.preserved);
        let (statements, expected) = if conversion.changes_values() {
            (conversion.stage(&[rows], Errors::Ignored), STAGE.to_owned())
        } else {
            (Vec::new(), derived(compared().map(|pair| &pair.source), &rows))
        };

        let keys = job.shadow.forward.identity.iter().zip(&conversion.identity);
        let keys = keys.map(|(key, pair)| is_copy(key, &new_value(pair), &old_value(pair)));
        let equal = compared().map(|pair| {
            let (old, new) = (old_value(pair), new_value(pair));
            match pair.target.data_type.as_str() {
                // Members may be spelled differently now.
                "enum" | "set" if pair.is_in_place => format!("{old} + 0 <=> {new} + 0"),
                _ if self.is_revert => is_identical(
                    &pair.target,
                    &conversion.with_sign_of_zero(pair, old),
                    &conversion.with_sign_of_zero(pair, new),
                ),
                _ => is_identical(&pair.target, &conversion.with_sign_of_zero(pair, old), &new),
            }
        });
        let from = format!(
            "FROM {expected} AS o LEFT JOIN {} AS n ON {}",
            self.new.sql_name,
            join(keys, " AND ")
        );
        Joined { statements, from, is_equal: join(equal, " AND ") }
    }

    /// Selects the old rows without an equal new one, each with a checksum of both.
    fn differing(&self, job: &ShadowJob, rows: String) -> String {
        let Conversion { pairs, preserved, identity, .. } = &self.forward;
        let Joined { mut statements, from, is_equal } = self.join(job, &self.forward, rows);
        let values =
            pairs.iter().chain(preserved).flat_map(|pair| [old_value(pair), new_value(pair)]);
        statements.push(format!(
            "SELECT {}, CRC32(CONCAT_WS(',', {})) {from} WHERE NOT ({is_equal})",
            key_text(identity.iter().map(|pair| &pair.source), "o"),
            join(values.map(|value| format!("SHA2({value}, 224)")), ", "),
        ));
        statements.join("; ")
    }

    /// Selects the new rows without an old one, or with a wrong value in an added column.
    fn extra(&self, job: &ShadowJob, rows: &str) -> String {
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
        let wrong = self.added.iter().map(|column| {
            let name = quoted(&column.name);
            format!(
                " OR NOT ({})",
                is_identical(column, &format!("n.{name}"), &format!("a.{name}"))
            )
        });
        let (prepare, expected) = match self.expected_row(job) {
            Some(statements) => (statements, format!(" JOIN {EXPECTED} AS a")),
            None => Default::default(),
        };
        // IS NULL on the column itself would also match a zero date.
        format!(
            "{prepare}SELECT {} FROM {} AS n{expected} LEFT JOIN {} AS o ON {} WHERE LENGTH({}) IS NULL{}",
            key_text(identity.iter().map(|pair| &pair.target), "n"),
            derived(identity.iter().map(|pair| &pair.target).chain(&self.added), rows),
            self.old.sql_name,
            join(joined, " AND "),
            old_value(&identity[0]),
            wrong.collect::<String>()
        )
    }

    /// The statements that store one row with the values of the added columns, if there are any.
    fn expected_row(&self, job: &ShadowJob) -> Option<String> {
        let columns = join(
            self.added.iter().map(|it| format!("{} {} NULL", quoted(&it.name), it.declared_type)),
            ", ",
        );
        let values = self.added.iter().map(|column| {
            let constant = job.shadow.forward.constants.iter().find(|it| it.0 == column.name);
            constant.map_or(format!("DEFAULT({})", quoted(&column.name)), |it| it.1.clone())
        });
        (!self.added.is_empty()).then(|| {
            format!(
                "DROP TEMPORARY TABLE IF EXISTS {EXPECTED}; \
             CREATE TEMPORARY TABLE {EXPECTED} ({columns}) ENGINE=InnoDB; \
             INSERT INTO {EXPECTED} SELECT {} FROM {} LIMIT 1; ",
                join(values, ", "),
                self.new.sql_name
            )
        })
    }

    fn difference(&self, job: &ShadowJob, direction: Direction, key: &str) -> MoveError {
        let remedy = match direction {
            Direction::Reverse => "finish the job, and alter the table again",
            Direction::Forward
                if !self.forward.preserved.is_empty()
                    && !self.forward.local_columns().is_empty() =>
            {
                "if its stored generated columns were computed in another time zone, run the \
                 statement in that zone, or with LOCK=EXCLUSIVE"
            }
            Direction::Forward
                if !self.forward.preserved.is_empty()
                    || self.forward.pairs.iter().any(|it| it.is_in_place && !it.is_unchanged()) =>
            {
                "if a copy would round or recompute one of its values, cancel the job, and use \
                 LOCK=EXCLUSIVE to keep the value or ALGORITHM=COPY to change it"
            }
            Direction::Forward => {
                "cancel the job and run the statement again; if this recurs, use LOCK=EXCLUSIVE"
            }
        };
        let reason = format!("row {key} of {} differs from its copy; {remedy}", job.sql_name());
        MoveError::Step { id: job.names.id.clone(), step: "be verified", reason }
    }
}

/// Returns the columns of the table `new` that `mapping` fills with a constant, or with a default
/// that is no expression.
pub(super) async fn added_columns(
    session: &mut Session,
    new: &(String, String),
    mapping: &RowMapping,
) -> Result<Vec<ColumnSchema>, MoveError> {
    let mut columns = session.read_table(&new.0, &new.1).await?.columns;
    columns.retain(|column| {
        let is_it = |name: &String| name.to_lowercase() == column.name.to_lowercase();
        let is_constant =
            !column.has_default_expression || mapping.constants.iter().any(|it| is_it(&it.0));
        is_constant
            && column.expression.is_empty()
            && !mapping.columns.iter().any(|it| is_it(&it.1))
    });
    Ok(columns)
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
