//! Undoes a single row, and searches for the session settings that restore its generated columns.

use super::{CompensationError, Undo, send, session_zone};
use crate::control::{ControlConnection, ControlError};
use shardline_binlog::{
    ChangeKind, RowChange,
    undo::{self, ColumnDefinition, Generated, RowReport, SqlType, UtcOffset},
};
use shardline_mysql::connection::text;
use shardline_txn::undo_hints::ExpressionSettings;

/// The number of ER_CHECK_CONSTRAINT_VIOLATED. MySQL cannot turn those checks off.
const CHECK_VIOLATED: &str = "3819";
/// ER_BAD_NULL_ERROR. MySQL adds a virtual `NOT NULL` column without computing it.
const BAD_NULL: &str = "ERROR 1048 ";

/// The time zones in which to try an undo. Those that have restored a row come first.
pub(super) struct Zones {
    offsets: Vec<UtcOffset>,
    /// Named zones and unusual offsets; `None` until a row needs them.
    rare: Option<Vec<String>>,
}

impl Undo<'_> {
    /// Undoes one change, or returns why its row does not match. The settings of the transaction come
    /// first, since its index entries were computed with them.
    pub(super) async fn undo_row(
        &self,
        connection: &mut ControlConnection,
        change: &RowChange,
        zones: &mut Zones,
    ) -> Result<Option<String>, CompensationError> {
        let settings = self.settings(change);
        if !settings.is_empty() {
            send(connection, &settings.statement(undo::SQL_MODE)).await?;
            let mismatch = self.search_settings(connection, change, zones).await?;
            send(connection, &ExpressionSettings::default().statement(undo::SQL_MODE)).await?;
            if mismatch.is_none() {
                return Ok(None);
            }
        }
        self.search_settings(connection, change, zones).await
    }

    fn settings(&self, change: &RowChange) -> ExpressionSettings {
        let logged = self.hints.settings(&change.table.database, &change.table.table);
        logged.with_modes_of(&self.server_settings)
    }

    /// Whether an undo without the transaction's settings could store wrong values unnoticed.
    pub(super) fn needs_settings(&self, change: &RowChange) -> bool {
        self.has_generated_columns(change) && !self.settings(change).is_empty()
    }

    /// Generated columns and CHECK constraints may depend on the time zone, so this tries `zones` in
    /// turn, and moves the one that restores the row to the front.
    async fn search_settings(
        &self,
        connection: &mut ControlConnection,
        change: &RowChange,
        zones: &mut Zones,
    ) -> Result<Option<String>, CompensationError> {
        if !self.has_generated_columns(change) {
            let mismatch = self.try_undo(connection, change).await?;
            if !mismatch.as_ref().is_some_and(|reason| reason.contains(CHECK_VIOLATED)) {
                return Ok(mismatch);
            }
        }

        let is_hinted = self.has_fingerprints(change);
        let stripped =
            is_hinted.then(|| session_zone::without_generated(change, self.columns(change)));
        let change = stripped.as_ref().unwrap_or(change);
        // Daylight saving time may give a row's timestamps different offsets.
        let may_span_seasons = self.count_timestamps(change) > 1 && self.has_stored_columns(change);
        if may_span_seasons || self.needs_session_zone(change) {
            let local = session_zone::enter(connection, self.zone(change), change).await?;
            if self.try_undo(connection, &local).await?.is_none() {
                send(connection, &format!("SET time_zone = '{}'", UtcOffset::default())).await?;
                return Ok(None);
            }
        }

        let mut mismatch = None;
        for tried in 0..zones.offsets.len() {
            let Some(local) = zones.offsets[tried].localize(change) else { continue };
            send(connection, &format!("SET time_zone = '{}'", zones.offsets[tried])).await?;
            mismatch = self.try_undo(connection, &local).await?;
            if mismatch.is_none() {
                zones.offsets[..=tried].rotate_right(1);
                break;
            }
        }
        send(connection, &format!("SET time_zone = '{}'", UtcOffset::default())).await?;

        for settings in undo::expression_settings() {
            if mismatch.is_none() {
                break;
            }
            send(connection, &format!("SET {settings}")).await?;
            mismatch = self.try_undo(connection, change).await?.and(mismatch);
            send(connection, &format!("SET {}", undo::DEFAULT_EXPRESSION_SETTINGS)).await?;
        }

        if mismatch.is_some() && self.search_rare_zones(connection, change, zones).await? {
            return Ok(None);
        }
        if mismatch.is_some() && self.may_recompute && self.has_stored_columns(change) {
            let plain = session_zone::without_generated(change, self.columns(change));
            let local = session_zone::enter(connection, self.zone(change), &plain).await?;
            if self.run(connection, &self.plan(&[local])?).await?.0 {
                let RowReport { table, key, .. } = undo::report_row(change, &self.lookup())?;
                tracing::warn!(
                    table,
                    key,
                    "restored a row with other values in its generated columns"
                );
                mismatch = None;
            }
            send(connection, &format!("SET time_zone = '{}'", UtcOffset::default())).await?;
        }
        Ok(mismatch)
    }

    /// Undoes a change that only the table's expressions reject, if any zone suits them.
    async fn search_rare_zones(
        &self,
        connection: &mut ControlConnection,
        change: &RowChange,
        zones: &mut Zones,
    ) -> Result<bool, CompensationError> {
        if self.count_timestamps(change) == 0 {
            return Ok(false);
        }
        let plain = session_zone::without_generated(change, self.columns(change));
        send(connection, "SAVEPOINT shardline_undo").await?;
        let (is_unchanged, reason) = self.run(connection, &self.plan(&[plain])?).await?;
        send(connection, "ROLLBACK TO SAVEPOINT shardline_undo").await?;
        if !is_unchanged && !reason.contains(CHECK_VIOLATED) {
            return Ok(false);
        }
        let names = match &mut zones.rare {
            Some(names) => names,
            None => zones.rare.insert(rare_zones(self).await?),
        };
        let mut found = None;
        for (at, name) in names.iter().enumerate() {
            let local = session_zone::enter(connection, Some(name), change).await?;
            if self.try_undo(connection, &local).await?.is_none() {
                found = Some(at);
                break;
            }
        }
        match found {
            Some(at) => names[..=at].rotate_right(1),
            None if self.may_recompute => {}
            // The branch needs an operator anyway, so its other rows are spared the search.
            None => names.truncate(1),
        }
        send(connection, &format!("SET time_zone = '{}'", UtcOffset::default())).await?;
        Ok(found.is_some())
    }

    /// Like [`Self::overwrite_row`], which would compute generated columns in UTC.
    pub(super) async fn overwrite_generated(
        &self,
        connection: &mut ControlConnection,
        change: &RowChange,
        zones: &mut Zones,
    ) -> Result<(), CompensationError> {
        if self.undo_row(connection, change, zones).await?.is_none() {
            return Ok(());
        }
        let local = session_zone::enter(connection, self.zone(change), change).await?;
        self.overwrite_row(connection, &local).await?;
        // The row now matches its old image. It is removed, so that a search can insert it.
        if local.before.is_some() {
            let inserted = RowChange {
                kind: ChangeKind::Insert,
                before: None,
                after: local.before.clone(),
                ..local
            };
            self.overwrite_row(connection, &inserted).await?;
            send(connection, &format!("SET time_zone = '{}'", UtcOffset::default())).await?;
            let deleted = RowChange { kind: ChangeKind::Delete, after: None, ..change.clone() };
            if let Some(reason) = self.undo_row(connection, &deleted, zones).await? {
                return Err(CompensationError::Never(reason));
            }
        }
        Ok(send(connection, &format!("SET time_zone = '{}'", UtcOffset::default())).await?)
    }

    pub(super) fn has_generated_columns(&self, change: &RowChange) -> bool {
        self.has_stored_columns(change) || self.has_virtual_columns(change)
    }

    /// A functional index has a hidden one.
    fn has_virtual_columns(&self, change: &RowChange) -> bool {
        let table = self.lookup()(&change.table.database, &change.table.table);
        self.columns(change).iter().any(|column| column.generated == Generated::Virtual)
            || table.is_some_and(|it| it.has_functional_index)
    }

    fn zone(&self, change: &RowChange) -> Option<&str> {
        self.hints.zone(&change.table.database, &change.table.table)
    }

    fn columns(&self, change: &RowChange) -> &[ColumnDefinition] {
        self.lookup()(&change.table.database, &change.table.table).map_or(&[], |it| &it.columns)
    }

    fn count_timestamps(&self, change: &RowChange) -> usize {
        self.columns(change)
            .iter()
            .filter(|it| matches!(it.kind, SqlType::Timestamp { .. }))
            .count()
    }

    /// Whether a value to restore may depend on the time zone, and is not in the binlog. MariaDB
    /// 11.8 omits generated columns from before images, and no server logs the index entries of virtual ones.
    pub(super) fn needs_session_zone(&self, change: &RowChange) -> bool {
        self.has_fingerprints(change)
            || (self.has_virtual_columns(change)
                && (self.count_timestamps(change) > 0 || self.zone(change).is_some()))
            || (change.before.iter().flatten().any(Option::is_none)
                && self.has_stored_columns(change))
    }

    /// Whether fingerprints decide the row's generated values, because the logged ones may be wrong.
    fn has_fingerprints(&self, change: &RowChange) -> bool {
        self.hints.has_values() && self.has_stored_columns(change)
    }

    fn has_stored_columns(&self, change: &RowChange) -> bool {
        self.columns(change).iter().any(|column| column.generated == Generated::Stored)
    }

    /// Undoes one change, or changes nothing and returns why.
    async fn try_undo(
        &self,
        connection: &mut ControlConnection,
        change: &RowChange,
    ) -> Result<Option<String>, CompensationError> {
        // No UPDATE can restore an empty geometry.
        let is_spatial = self.columns(change).iter().any(|column| column.kind == SqlType::Geometry);
        let is_complete = change
            .after
            .iter()
            .flatten()
            .zip(change.before.iter().flatten())
            .all(|(after, before)| after.is_some() || before.is_none());
        // An UPDATE may also have changed nothing but a generated value.
        let is_hinted = self.has_fingerprints(change) && change.before.is_some();
        let old_row = RowChange { kind: ChangeKind::Delete, after: None, ..change.clone() };
        let mut statements =
            if (is_spatial || is_hinted) && is_complete && change.kind == ChangeKind::Update {
                let new_row =
                    RowChange { kind: ChangeKind::Insert, before: None, ..change.clone() };
                self.plan(&[old_row.clone(), new_row])?
            } else {
                self.plan(std::slice::from_ref(change))?
            };

        send(connection, "SAVEPOINT shardline_undo").await?;
        let (mut is_undone, mut reason) = self.run(connection, &statements).await?;
        if reason.starts_with(BAD_NULL) {
            // Each statement is still verified.
            for statement in statements.iter_mut().filter(|it| it.sql.starts_with("INSERT INTO")) {
                statement.sql.insert_str("INSERT".len(), " IGNORE");
            }
            send(connection, "ROLLBACK TO SAVEPOINT shardline_undo").await?;
            (is_undone, reason) = self.run(connection, &statements).await?;
        }
        if is_undone {
            let table = self.lookup()(&change.table.database, &change.table.table);
            let Some(table) = table.filter(|_| is_hinted) else { return Ok(None) };
            let selection = undo::report_row(&old_row, &self.lookup())?.selection;
            if session_zone::has_old_values(connection, table, &selection, &self.hints).await? {
                return Ok(None);
            }
            reason = "no time zone reproduces the row's stored generated columns".to_owned();
        }
        send(connection, "ROLLBACK TO SAVEPOINT shardline_undo").await?;
        Ok(Some(reason))
    }
}

/// The time zones in which to try an undo, starting with the offset of the server's default one.
pub(super) async fn time_zones(connection: &mut ControlConnection) -> Result<Zones, ControlError> {
    let sql = "SELECT TIME_FORMAT(TIMEDIFF(CONVERT_TZ(UTC_TIMESTAMP(), '+00:00', \
               @@global.time_zone), UTC_TIMESTAMP()), '%H:%i')";
    let rows = connection.query(sql).await?.rows;
    let default = rows.first().and_then(|row| row.first()?.clone()).unwrap_or_default();
    let mut zones = UtcOffset::all();
    zones.sort_by_cached_key(|zone| zone.to_string().trim_start_matches('+').as_bytes() != default);
    Ok(Zones { offsets: zones, rare: None })
}

/// It uses another connection, since a transaction that has read an Aria table can set no savepoint.
async fn rare_zones(undo: &Undo<'_>) -> Result<Vec<String>, ControlError> {
    let rows = match undo.control.query(undo.shard, undo::NAMED_ZONES).await {
        // The account need not have privileges on that table.
        Err(ControlError::Refused(_)) => Vec::new(),
        result => result?.rows,
    };
    let named = rows.iter().filter_map(|row| text(row, 0));
    let offsets = UtcOffset::unusual().map(|it| it.to_string());
    Ok(["SYSTEM".to_owned()].into_iter().chain(named).chain(offsets).collect())
}
