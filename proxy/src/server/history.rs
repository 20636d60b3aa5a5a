//! Stores the last week of statement rates on the shards, so that they outlive the proxies. Each
//! proxy writes its points to the first shard that accepts them, including the unfinished point, so
//! a crash loses little. Readers query all shards and sum the points.

use super::handle::ProxyHandle;
use crate::cluster::context::Shared;
use futures_util::future::join_all;
use shardline_base::{Shutdown, unix_s};
use shardline_model::{er, id::ShardId};
use shardline_stats::{PersistedMarks, Point, spans, step_of};
use shardline_txn_driver::control::{Control, ControlError};
use std::{fmt::Write as _, sync::Arc, time::Duration};

/// Interval between writes, and so the history lost when a proxy crashes.
const PAUSE: Duration = Duration::from_secs(10);
/// Maximum number of points per resolution in one write.
const POINTS_MAX: usize = 300;
/// Maximum number of points read from a shard: one week for 60 proxies.
const READ_MAX: usize = 60_000;
/// Created on demand, not by [`shardline_txn::sql::SETUP`]: transactions do not need it.
const TABLE: &str = "CREATE TABLE IF NOT EXISTS _shardline.history (\
     seconds SMALLINT UNSIGNED NOT NULL, \
     unix_s BIGINT UNSIGNED NOT NULL, \
     incarnation BIGINT UNSIGNED NOT NULL, \
     point BLOB NOT NULL, \
     PRIMARY KEY (seconds, unix_s, incarnation)) ENGINE=InnoDB";

/// Writes this proxy's points periodically until stopped.
pub(crate) async fn run(shared: Arc<Shared>, stop: Shutdown) {
    let mut known = PersistedMarks::default();
    let mut ticks = tokio::time::interval(PAUSE);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    while stop.or(ticks.tick()).await.is_some() {
        let Some(incarnation) = shared.distributed.setup.incarnation() else { continue };
        let (now, points) = (unix_s(), shared.statistics.points_after(&known, POINTS_MAX));
        let Some(sql) = written(incarnation.0, &points) else { continue };
        if stop.or(write(&shared, &sql, now)).await == Some(true) {
            known.add(&points, now);
        }
    }
}

/// Returns the INSERT for `points`, or `None` if there are none.
fn written(incarnation: u64, points: &[Point]) -> Option<String> {
    let mut sql =
        "INSERT INTO _shardline.history (seconds, unix_s, incarnation, point) VALUES ".to_owned();
    for (at, point) in points.iter().enumerate() {
        // The JSON holds only field names and numbers, so it needs no escaping.
        let text = serde_json::to_string(point).ok()?;
        let comma = if at == 0 { "" } else { ", " };
        // Writing to a String does not fail.
        let _ =
            write!(sql, "{comma}({}, {}, {incarnation}, '{text}')", point.seconds, point.unix_s);
    }
    (!points.is_empty()).then(|| sql + " ON DUPLICATE KEY UPDATE point = VALUES(point)")
}

/// Runs `sql` on the first shard that accepts it. Returns false if none does.
async fn write(shared: &Shared, sql: &str, now: u64) -> bool {
    let shards = shared.meta.catalog().shard_ids();
    for shard in shards {
        match write_on(&shared.distributed.control, shard, sql, now).await {
            Ok(()) => return true,
            Err(error) => tracing::debug!(%shard, %error, "cannot write statistics history"),
        }
    }
    false
}

async fn write_on(
    control: &Control,
    shard: ShardId,
    sql: &str,
    now: u64,
) -> Result<(), ControlError> {
    match control.query(shard, sql).await {
        Err(error) if error.number() == Some(er::NO_SUCH_TABLE) => {
            control.query(shard, TABLE).await?;
            control.query(shard, sql).await?;
        }
        written => drop(written?),
    }
    for (seconds, span_s) in spans() {
        let old = now.saturating_sub(span_s);
        let sql = format!(
            "DELETE FROM _shardline.history WHERE seconds = {seconds} AND unix_s < {old} LIMIT 1000"
        );
        control.query(shard, &sql).await?;
    }
    Ok(())
}

impl ProxyHandle {
    /// Returns the rates of all proxies, past and present: seconds per point, the points, and a
    /// note for each shard that failed. Spans of 10 minutes or less have no stored points.
    pub async fn history(&self, span: Duration) -> (u64, Vec<Point>, Vec<String>) {
        let shared = self.shared();
        let (step_s, since) = (step_of(span), unix_s().saturating_sub(span.as_secs()));
        let sql = format!(
            "SELECT point FROM _shardline.history WHERE seconds = {step_s} AND unix_s > {since} \
             ORDER BY unix_s DESC LIMIT {READ_MAX}"
        );
        let ask = |(shard, name): (ShardId, String)| {
            let sql = &sql;
            async move { (name, shared.distributed.control.query(shard, sql).await) }
        };
        let (mut points, mut missing) = (Vec::new(), Vec::new());
        for (name, told) in join_all(shared.named_shards().into_iter().map(ask)).await {
            match told {
                Ok(result) => {
                    let values = result.rows.iter().filter_map(|row| row.first()?.as_ref());
                    // Skip points that a newer version wrote in another format.
                    points.extend(values.filter_map(|text| serde_json::from_slice(text).ok()));
                }
                Err(error) if error.number() == Some(er::NO_SUCH_TABLE) => {}
                Err(error) => {
                    missing.push(format!("history stored on shard {name} is unavailable: {error}"));
                }
            }
        }
        (step_s, Point::added(points), missing)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn points_are_written_as_they_are_read() {
        let mut times = shardline_stats::Histogram::default();
        times.count(Duration::from_millis(3));
        let point = Point { unix_s: 70, seconds: 10, statements: 1, times, ..Point::default() };
        let sql = written(9, &[point.clone(), point.clone()]).unwrap();
        let text = sql.split('\'').nth(1).unwrap();
        assert_eq!(serde_json::from_str::<Point>(text).unwrap(), point);
        assert!(sql.contains("(10, 70, 9, '{") && !sql.contains('\\'), "{sql}");
        assert_eq!(written(9, &[]), None);
    }
}
