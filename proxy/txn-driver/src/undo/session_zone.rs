//! Restores generated columns that the binary log omits, by computing them in the time zone of the
//! branch's session. Row events lack that zone too, so a branch logs it as the name of a savepoint.

use crate::control::{ControlConnection, ControlError};
use parking_lot::Mutex;
use shardline_backend::PooledConnection;
use shardline_binlog::{RowChange, Value};
use shardline_model::{catalog::Catalog, id::Epoch, sql::quote_string};
use shardline_mysql::connection::text;
use shardline_txn::sql::Packet;

/// Decides which branches log their time zone.
#[derive(Debug, Default)]
pub(crate) struct ZoneLogger {
    /// Whether any table has a generated column, in the catalog of this epoch.
    is_needed: Mutex<(Epoch, bool)>,
}

impl ZoneLogger {
    /// Adds the zone to a prepare packet, if a compensation may need it.
    pub(crate) fn add_to(
        &self,
        packet: Packet,
        connection: &PooledConnection,
        catalog: &Catalog,
    ) -> Packet {
        match connection.applied().variable("time_zone") {
            Some(zone)
                if connection.server_version().contains("MariaDB") && self.is_needed(catalog) =>
            {
                packet.logging_time_zone(&zone.plain_text())
            }
            _ => packet,
        }
    }

    fn is_needed(&self, catalog: &Catalog) -> bool {
        let mut cached = self.is_needed.lock();
        if cached.0 != catalog.epoch {
            let mut columns = catalog.tables().flat_map(|table| &table.columns);
            *cached = (catalog.epoch, columns.any(|column| column.generated));
        }
        cached.1
    }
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
