//! Keeps the receiving table of one shard current: copies the next chunk, and copies again the rows
//! that the binlog names. Copying a row twice is harmless, so any earlier binlog position will do
//! after a crash or a failover.

use super::{
    ShadowJob,
    conversion::{Conversion, Errors},
    generated::find_stale,
    sql::{CopySql, RowCopy, RowKey},
};
use crate::{
    MoveError, Side,
    binlog_stream::{self, Stream, StreamItem},
    fault,
    in_flight::BinlogMarkers,
    route,
    session::Session,
    state::Direction,
};
use shardline_binlog::{Family, RowChange, TableMap, literal, undo::image::ColumnMapping};
use shardline_codec::Query;
use shardline_model::er;
use shardline_mysql::connection::QueryResult;
use shardline_replicate::{
    checkpoint::CopyProgress,
    copy::{ChunkCopy, Copier},
    key::{KEYS_MAX, KeyRange},
};
use std::collections::BTreeSet;

/// Creates the table that stores, for each direction, the GTID state up to which it is current.
pub(super) const POSITIONS: &str = "CREATE TABLE IF NOT EXISTS _shardline.shadow_position (\
    move_id VARBINARY(64) NOT NULL, \
    direction TINYINT UNSIGNED NOT NULL, \
    gtids LONGBLOB NOT NULL, \
    PRIMARY KEY (move_id, direction)) ENGINE=InnoDB";

const WHAT: &str = "copying rows to the shadow table";
/// The errors for a NULL, of an INSERT and of MySQL's ALTER TABLE.
const BAD_NULL: u16 = er::BAD_NULL_ERROR;
const INVALID_USE_OF_NULL: (u16, [u8; 5]) = (1138, *b"22004");
/// Changed keys are applied early when there are this many.
const PENDING_MAX: usize = 50_000;
/// A duplicate is real if the same one recurs this often in a row; a stale copy causes only one.
const SAME_DUPLICATES_MAX: u32 = 5;
/// The same limit for duplicates of any value.
const DUPLICATES_MAX: u32 = 200;
/// Bounds on the rows of a chunk.
pub(super) const CHUNK_ROWS: std::ops::RangeInclusive<u64> = 16..=100_000;

/// Returns the statement that saves the GTID state up to which a direction is current.
pub(super) fn save_position(job: &ShadowJob, direction: Direction, gtids: &str) -> String {
    let [id, gtids] = [&job.names.id, gtids].map(|text| literal::binary(text.as_bytes()));
    format!(
        "REPLACE INTO _shardline.shadow_position VALUES ({id}, {}, {gtids})",
        direction.number()
    )
}

/// The duplicate key errors since the last progress.
#[derive(Default)]
pub(super) struct Duplicates {
    last: Option<MoveError>,
    same: u32,
    all: u32,
}

impl Duplicates {
    fn note(&mut self, error: MoveError) -> Result<(), MoveError> {
        self.same = if self.last.as_ref() == Some(&error) { self.same + 1 } else { 1 };
        self.all += 1;
        if self.same >= SAME_DUPLICATES_MAX || self.all >= DUPLICATES_MAX {
            return Err(error);
        }
        self.last = Some(error);
        Ok(())
    }
}

/// One direction of the copy on one shard.
pub(super) struct Replay {
    pub(super) direction: Direction,
    pub(super) sql: CopySql,
    pub(super) stream: Stream,
    pub(super) copier: Copier,
    /// The estimated size of a row, in bytes.
    pub(super) row_bytes: u64,
    /// Rows whose copies are out of date.
    pub(super) pending: BTreeSet<RowKey>,
    pub(super) marks: BinlogMarkers,
    /// Duplicates among changed rows, and in the next chunk.
    pub(super) duplicates: [Duplicates; 2],
}

/// Whether a server has rejected a row's value.
fn is_about_value(failure: &MoveError) -> bool {
    // A truncated value, and a CHECK constraint on MySQL.
    const OTHERS: [u16; 2] = [er::WARN_DATA_TRUNCATED, er::CHECK_CONSTRAINT_VIOLATED];
    matches!(failure, MoveError::Refused { error, .. }
        if matches!(error.sql_state, [b'2', b'2' | b'3', ..]) || OTHERS.contains(&error.code))
}

/// Runs statements one by one, and returns the result of the last.
async fn run_all(session: &mut Session, statements: &[String]) -> Result<QueryResult, MoveError> {
    let mut last = QueryResult::default();
    for sql in statements {
        last = session.one(WHAT, sql).await?;
    }
    Ok(last)
}

impl Replay {
    /// Copies rows in a transaction, and leaves it open. Returns their number or, after rolling
    /// back, a duplicate key error.
    async fn write(
        &self,
        session: &mut Session,
        conversion: &Conversion,
        copy: RowCopy,
    ) -> Result<Result<u64, MoveError>, MoveError> {
        if self.direction == Direction::Reverse {
            self.check_revertible(session, &copy.sources).await?;
            self.check_recomputable(session, &copy.replaced).await?;
        }
        // Altering the stage commits, so it comes first.
        if conversion.is_staged() {
            // A revert has checked the values, and a strict mode may reject the old definition itself.
            let errors = match self.direction {
                Direction::Forward => Errors::Reported,
                Direction::Reverse => Errors::Ignored,
            };
            run_all(session, &conversion.stage(&copy.sources, errors)).await?;
        }

        session.one(WHAT, "BEGIN").await?;
        if !copy.deletes.is_empty() {
            session.log_time_zone().await?;
        }
        run_all(session, &copy.deletes).await?;
        session.one(WHAT, &conversion.insert_settings()).await?;
        session.log_time_zone().await?;
        let written = match run_all(session, &copy.inserts).await {
            Err(MoveError::Refused { error, side, what }) if error.code == er::DUP_ENTRY => {
                session.one(WHAT, "ROLLBACK").await?;
                Err(MoveError::Refused { error, side, what })
            }
            Err(MoveError::Refused { mut error, side, what })
                if error.code == BAD_NULL && session.family() == Family::Mysql =>
            {
                (error.code, error.sql_state) = INVALID_USE_OF_NULL;
                return Err(MoveError::Refused { error, side, what });
            }
            Err(failure) if conversion.checks_nothing && is_about_value(&failure) => {
                let reason = format!(
                    "a copy fails for a row that the servers' own ALTER TABLE would not read \
                     ({failure}); use LOCK=EXCLUSIVE without ASYNC"
                );
                return Err(MoveError::Row { table: self.sql.source.name.clone(), reason });
            }
            // An INSERT that returns its rows reports none as affected.
            written => Ok(written.map(|it| it.affected.max(it.rows.len() as u64))?),
        };
        session.one(WHAT, &conversion.key_settings()).await?;
        if written.is_ok() {
            run_all(session, &copy.bookkeeping).await?;
        }
        Ok(written)
    }

    /// Fails if the old definition would change a value of these rows. A later version of a row is
    /// checked when the binlog names it.
    async fn check_revertible(
        &self,
        session: &mut Session,
        sources: &[String],
    ) -> Result<(), MoveError> {
        let conversion = &self.sql.conversion;
        let mut checks =
            Vec::from_iter(conversion.changes_values().then(|| conversion.find_loss(sources)));
        for pair in conversion.local_columns() {
            let key = || conversion.identity.iter().map(|it| &it.source);
            checks.extend(
                sources.iter().map(|rows| vec![find_stale(&pair.source, key(), (rows, "s"))]),
            );
        }
        let mut found = None;
        for statements in checks {
            let loss = run_all(session, &statements).await?;
            found = found.or(loss.text(0).zip(loss.text(1)));
        }
        let Some((key, column)) = found else { return Ok(()) };
        let reason = format!(
            "a revert would change the value of column '{column}' in row {key}; correct the row \
             and resume the job, or finish the job to keep the new definition"
        );
        Err(MoveError::Row { table: self.sql.source.name.clone(), reason })
    }

    /// Fails if a generated column that the change has dropped or redefined has values of another
    /// time zone in these old rows.
    async fn check_recomputable(
        &self,
        session: &mut Session,
        replaced: &[String],
    ) -> Result<(), MoveError> {
        let conversion = &self.sql.conversion;
        for column in conversion.added_local_columns() {
            for rows in replaced {
                let key = conversion.identity.iter().map(|it| &it.target);
                let stale = session.one(WHAT, &find_stale(column, key, (rows, "s"))).await?;
                let Some(key) = stale.text(0) else { continue };
                let reason = format!(
                    "a revert would compute column '{}' of row {key} in another time zone; finish \
                     the job, and define the column again in the zone that wrote the rows",
                    column.name
                );
                return Err(MoveError::Row { table: self.sql.source.name.clone(), reason });
            }
        }
        Ok(())
    }

    /// Copies the next chunk. Returns false if it collides with a stale copy, or the job is paused.
    pub(super) async fn copy_chunk(
        &mut self,
        session: &mut Session,
        job: &ShadowJob,
    ) -> Result<bool, MoveError> {
        let mut copier = self.copier.clone();
        let has_copied =
            copier.step(&mut ShadowCopy { replay: self, session, job }, &job.pace).await?;
        self.copier = copier;
        Ok(has_copied)
    }

    /// Applies all changes that are committed now, and returns their number. Rows that collide with
    /// a stale copy stay in `pending`.
    pub(super) async fn catch_up(
        &mut self,
        session: &mut Session,
        job: &ShadowJob,
    ) -> Result<u64, MoveError> {
        let gtids = binlog_stream::gtid_state(session).await?;
        // A server sends a transaction before it is visible. It commits in binlog order, so all that
        // precede the marker are visible once the marker is.
        let mark = self.marks.next();
        session.one("writing a binlog marker", &job.names.mark(0, mark)).await?;
        let is_source =
            |map: &TableMap| *map.database == *job.table.database && *map.table == *job.table.name;
        let wanted = |map: &TableMap| is_source(map) || route::is_marker_table(map);
        let (mut changes, mut has_arrived, mut pending_max) = (0, false, PENDING_MAX);
        while !has_arrived {
            let StreamItem::Transaction(transaction, position) = self.stream.next(&wanted).await?
            else {
                continue;
            };
            for query in &transaction.statements {
                route::check_rows_are_logged(query, &self.sql.source, &position)?;
            }
            for change in &transaction.changes {
                if is_source(&change.table) {
                    self.note(change)?;
                    changes += 1;
                } else {
                    has_arrived |=
                        route::marker(change, &job.names.id, &job.names.owner) == Some(mark);
                }
            }
            if self.pending.len() >= pending_max {
                self.apply(session).await?;
                pending_max = PENDING_MAX + 2 * self.pending.len();
            }
        }
        match self.apply(session).await? {
            Some(duplicate) => self.duplicates[0].note(duplicate)?,
            None => {
                self.duplicates[0] = Duplicates::default();
                session.one(WHAT, &save_position(job, self.direction, &gtids)).await?;
            }
        }
        Ok(changes)
    }

    fn note(&mut self, change: &RowChange) -> Result<(), MoveError> {
        // Nothing is copied yet, so no copy is stale.
        if !self.copier.progress().done && self.copier.progress().key.is_empty() {
            return Ok(());
        }
        let source = &self.sql.source;
        let places = ColumnMapping::find(&source.definition, &change.table);
        let places = places.map_err(|error| MoveError::row(&error))?;
        for row in change.before.iter().chain(&change.after) {
            self.pending.insert(source.shard_key_literals(&source.image(&places, row)?)?);
        }
        Ok(())
    }

    /// Fails for the first of these rows that the old definition rejects.
    async fn name_rejected_row(
        &self,
        session: &mut Session,
        keys: &[RowKey],
        copied: &str,
    ) -> Result<(), MoveError> {
        let CopySql { source, conversion, .. } = &self.sql;
        for key in keys {
            session.one(WHAT, &format!("ROLLBACK; {}", conversion.key_settings())).await?;
            let copy = self.sql.refresh(std::slice::from_ref(key), copied);
            let Err(failure) = self.write(session, conversion, copy).await else { continue };
            let (true, MoveError::Refused { error, .. }) = (is_about_value(&failure), &failure)
            else {
                return Err(failure);
            };
            let reason = format!(
                "the old definition rejects row {} ({error}); correct the row and resume the job, or \
                 finish the job to keep the new definition",
                source.rows.key.describe(&key[..source.primary.len()])
            );
            return Err(MoveError::Row { table: source.name.clone(), reason });
        }
        Ok(())
    }

    /// Copies the pending rows again. Returns the duplicate key error that keeps some pending.
    async fn apply(&mut self, session: &mut Session) -> Result<Option<MoveError>, MoveError> {
        let until = (!self.copier.progress().done).then(|| self.copier.progress().key.clone());
        let copied = self.sql.source.rows.within(&KeyRange { after: Vec::new(), until });
        let keys: Vec<RowKey> = std::mem::take(&mut self.pending).into_iter().collect();
        let mut collided = Vec::new();
        for batch in keys.chunks(KEYS_MAX) {
            let written =
                self.write(session, &self.sql.conversion, self.sql.refresh(batch, &copied)).await;
            if self.direction == Direction::Reverse && written.as_ref().is_err_and(is_about_value) {
                self.name_rejected_row(session, batch, &copied).await?;
            }
            match written? {
                Ok(_) => drop(session.one(WHAT, "COMMIT").await?),
                Err(_) => collided.extend_from_slice(batch),
            }
        }
        if collided.is_empty() {
            return Ok(None);
        }
        // They may have exchanged unique values across batches.
        match self
            .write(session, &self.sql.conversion, self.sql.refresh(&collided, &copied))
            .await?
        {
            Ok(_) => session.one(WHAT, "COMMIT").await.map(|_| None),
            Err(duplicate) => {
                self.pending.extend(collided);
                Ok(Some(duplicate))
            }
        }
    }
}

struct ShadowCopy<'a> {
    replay: &'a mut Replay,
    session: &'a mut Session,
    job: &'a ShadowJob,
}

impl ChunkCopy for ShadowCopy<'_> {
    type Error = MoveError;

    fn source(&mut self) -> &mut impl Query<Error = MoveError> {
        self.session
    }

    async fn copy(
        &mut self,
        range: KeyRange,
        before: &CopyProgress,
    ) -> Result<Option<CopyProgress>, MoveError> {
        let Self { replay, session, job } = self;
        let table = &replay.sql.source.rows;
        let mut condition = table.within(&range);
        let mut conversion = &replay.sql.conversion;
        let fitting = conversion.for_fitting_rows();
        if let Some((fits, direct)) = &fitting {
            let misfit =
                format!("SELECT 1 FROM {} WHERE {condition} AND NOT ({fits}) LIMIT 1", table.from);
            if session.one(WHAT, &misfit).await?.rows.is_empty() {
                // A row that stops fitting meanwhile is copied when the binlog names it.
                condition = format!("{condition} AND {fits}");
                conversion = direct;
            }
        }

        let copy = replay.sql.copy(conversion, vec![condition]);
        let rows = match replay.write(session, conversion, copy).await? {
            Ok(rows) => rows,
            Err(duplicate) => return replay.duplicates[1].note(duplicate).map(|()| None),
        };
        let next = before.after(range.until, rows, rows * replay.row_bytes);
        fault::point("shadow.chunk").await?;
        let save = job.names.save_table(0, next.done, next.rows, next.bytes, &next.key);
        session.run(WHAT, format!("{save}; COMMIT").as_bytes()).await?;
        replay.duplicates[1] = Duplicates::default();
        Ok(Some(next))
    }
}

/// Reads the GTID state up to which a direction is current; `None` if it has not begun.
pub(super) async fn read_position(
    session: &mut Session,
    job: &ShadowJob,
    direction: Direction,
) -> Result<Option<String>, MoveError> {
    let sql = format!(
        "SELECT gtids FROM _shardline.shadow_position WHERE move_id = {} AND direction = {}",
        literal::binary(job.names.id.as_bytes()),
        direction.number()
    );
    Ok(session.one("reading the copy's position", &sql).await?.text(0))
}

/// The side that errors name: both tables are on the same server.
pub(super) const SIDE: Side = Side::Source;

#[cfg(test)]
mod tests {
    #[test]
    fn the_table_does_not_change_without_a_new_version() {
        shardline_formats::layout::check("shadow-table", 1, &format!("{}\n", super::POSITIONS));
    }
}
