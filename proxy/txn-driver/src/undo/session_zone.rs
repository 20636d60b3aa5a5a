//! Restores stored generated columns whose old values the binary log lacks, by the branch's
//! [`UndoHints`].

use crate::control::{ControlConnection, ControlError};
use shardline_binlog::{
    RowChange, Value,
    undo::{ColumnDefinition, Generated, SqlType, TableDefinition},
};
use shardline_model::{generated::FingerprintSql, sql::quote_string};
use shardline_mysql::connection::text;
use shardline_txn::undo_hints::UndoHints;

/// Returns a change without the values of its stored generated columns.
pub(super) fn without_generated(change: &RowChange, columns: &[ColumnDefinition]) -> RowChange {
    let mut change = change.clone();
    for image in change.before.iter_mut().chain(&mut change.after) {
        for (value, column) in image.iter_mut().zip(columns) {
            value.take_if(|_| column.generated == Generated::Stored);
        }
    }
    change
}

/// Whether a restored row has its old values. `selection` is the table and the row's WHERE clause.
pub(super) async fn has_old_values(
    connection: &mut ControlConnection,
    table: &TableDefinition,
    selection: &str,
    hints: &UndoHints,
) -> Result<bool, ControlError> {
    let columns = |kind| table.columns.iter().filter(move |it| it.generated == kind);
    let is_timestamp = |it: &ColumnDefinition| matches!(it.kind, SqlType::Timestamp { .. });
    let mut sql = FingerprintSql::new(&table.database, &table.table);
    columns(Generated::No).for_each(|it| sql.add_column(&it.name, is_timestamp(it)));
    let items =
        Vec::from_iter(columns(Generated::Stored).map(|it| sql.of(&it.name, is_timestamp(it))));

    let rows =
        connection.query(&format!("SELECT DISTINCT {} FROM {selection}", items.join(","))).await?;
    Ok(rows.rows.iter().any(|row| row.iter().flatten().all(|it| hints.accepts(it))))
}

/// Switches the session to `zone` or else the default one, and returns the change with its
/// timestamps in local time. Daylight saving time may give each another offset.
pub(super) async fn enter(
    connection: &mut ControlConnection,
    zone: Option<&str>,
    change: &RowChange,
) -> Result<RowChange, ControlError> {
    let zone = zone.map_or("@@global.time_zone".to_owned(), quote_string);
    connection.query(&format!("SET time_zone = {zone}")).await?;
    let mut local = change.clone();
    let mut times = Vec::new();
    for value in local.before.iter_mut().chain(&mut local.after).flatten().flatten() {
        if let Value::Timestamp(time) = value
            && time.seconds > 0
        {
            times.push(&mut time.seconds);
        }
    }

    let mut offsets = Vec::new();
    for seconds in times.iter().map(|it| **it).collect::<Vec<_>>() {
        let sql = format!(
            "SELECT TIMESTAMPDIFF(SECOND, '1970-01-01', t) - {seconds}, UNIX_TIMESTAMP(t) = {seconds} \
             FROM (SELECT CONCAT(FROM_UNIXTIME({seconds})) AS t) AS clock"
        );
        let row = connection.query(&sql).await?.rows.pop().unwrap_or_default();
        let offset: i32 = text(&row, 0).and_then(|it| it.parse().ok()).unwrap_or(0);
        let is_writable = seconds.checked_add_signed(offset).is_some_and(|it| it > 0);
        if text(&row, 1).as_deref() != Some("1") || !is_writable {
            // In the hour that occurs twice, only a fixed offset denotes the instant.
            let fits =
                times.iter().all(|it| it.checked_add_signed(offset).is_some_and(|it| it > 0));
            let minutes = if fits { (offset / 60).clamp(-12 * 60, 13 * 60) } else { 0 };
            let sign = if minutes < 0 { '-' } else { '+' };
            connection
                .query(&format!(
                    "SET time_zone = '{sign}{}:{:02}'",
                    minutes.abs() / 60,
                    minutes.abs() % 60
                ))
                .await?;
            offsets = vec![minutes * 60; times.len()];
            break;
        }
        offsets.push(offset);
    }
    for (seconds, offset) in times.into_iter().zip(offsets) {
        *seconds = seconds.saturating_add_signed(offset);
    }
    Ok(local)
}
