//! Writes a row in the server's default time zone, whose offset may differ for each of its
//! `TIMESTAMP` values because of daylight saving time.

use crate::control::{ControlConnection, ControlError};
use shardline_binlog::{RowChange, Value};
use shardline_mysql::connection::text;

/// Switches the session to that zone, and returns the change with its timestamps in local time.
pub(super) async fn enter(
    connection: &mut ControlConnection,
    change: &RowChange,
) -> Result<RowChange, ControlError> {
    connection.query("SET time_zone = @@global.time_zone").await?;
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
