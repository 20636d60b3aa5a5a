//! Carries the time zone `SYSTEM` to a machine that has another one, as a named zone. A server does
//! not tell its machine's zone, so the rules are found by converting times.

use super::{sink::Sink, source::Source};
use crate::logical::part::to_hex;
use sha2::{Digest, Sha256};
use shardline_admin::error::OperationError;
use shardline_mysql::connection::text;

/// The name prefix of such a zone.
const PREFIX: &str = "System/";
/// The distance of two samples, in seconds. An offset that lasts for less may be missed.
const STEP_S: i64 = 7 * 86_400;
/// Samples per query.
const BATCH: usize = 500;

/// A Unix time, and the UTC offset at that time, in seconds.
type Sample = (i64, i64);

/// An expression for the zone that a binlog of the dumped server calls `SYSTEM`.
pub(crate) fn in_replay() -> String {
    format!("IF(@@global.time_zone LIKE '{PREFIX}%', @@global.time_zone, 'SYSTEM')")
}

/// Sends statements that define the zone where `SYSTEM` differs. Returns an expression for its name.
pub(super) async fn dump(
    source: &mut Source,
    sink: &mut impl Sink,
) -> Result<String, OperationError> {
    let times = (1..i64::from(i32::MAX) / STEP_S).map(|step| step * STEP_S);
    let samples = sample(source, times.collect()).await?;
    let mut changes: Vec<[Sample; 2]> =
        samples.windows(2).filter(|it| it[0].1 != it[1].1).map(|it| [it[0], it[1]]).collect();
    while changes.iter().any(|[before, after]| after.0 - before.0 > 1) {
        let middles = changes.iter().map(|[before, after]| before.0.midpoint(after.0)).collect();
        for (middle, change) in sample(source, middles).await?.into_iter().zip(&mut changes) {
            change[usize::from(middle.1 != change[0].1)] = middle;
        }
    }

    let name =
        format!("'{PREFIX}{:.8}'", to_hex(&Sha256::digest(format!("{:?}{changes:?}", samples[0]))));
    let checked = samples.iter().step_by(26).chain(changes.as_flattened());
    let differs =
        Vec::from_iter(checked.map(|(time, offset)| format!("{} <> {offset}", offset_sql(*time))));
    let variables = format!(
        "SET @differs = {}, @id = (SELECT IFNULL(MAX(Time_zone_id), 0) + 1 FROM mysql.time_zone)",
        differs.join(" OR ")
    );
    sink.execute(variables.as_bytes()).await?;
    for (table, values) in zone_rows(&name, samples[0].1, &changes) {
        let insert =
            format!("INSERT IGNORE INTO mysql.{table} SELECT {values} FROM DUAL WHERE @differs");
        sink.execute(insert.as_bytes()).await?;
    }
    Ok(format!("IF(@differs, {name}, 'SYSTEM')"))
}

/// The tables and values that define the zone `@id`.
fn zone_rows(
    name: &str,
    first_offset: i64,
    changes: &[[Sample; 2]],
) -> Vec<(&'static str, String)> {
    let mut rows =
        vec![("time_zone", "@id, 'N'".to_owned()), ("time_zone_name", format!("{name}, @id"))];
    let mut offsets = vec![first_offset];
    for [_, (time, offset)] in changes {
        let kind = offsets.iter().take_while(|it| *it != offset).count();
        offsets.extend((kind == offsets.len()).then_some(offset));
        rows.push(("time_zone_transition", format!("@id, {time}, {kind}")));
    }
    for (kind, offset) in offsets.iter().enumerate() {
        rows.push(("time_zone_transition_type", format!("@id, {kind}, {offset}, 0, ''")));
    }
    rows
}

fn offset_sql(unix_s: i64) -> String {
    let utc = format!("'1970-01-01' + INTERVAL {unix_s} SECOND");
    format!("TIMESTAMPDIFF(SECOND, {utc}, CONVERT_TZ({utc}, '+00:00', 'SYSTEM'))")
}

async fn sample(source: &mut Source, times: Vec<i64>) -> Result<Vec<Sample>, OperationError> {
    let mut samples = Vec::new();
    for batch in times.chunks(BATCH) {
        let offsets = Vec::from_iter(batch.iter().copied().map(offset_sql)).join(", ");
        let row = source.row(&format!("SELECT CONCAT_WS(' ', {offsets}) offsets")).await?;
        for (time, offset) in batch.iter().zip(text(&row, 0).unwrap_or_default().split(' ')) {
            samples.push((*time, offset.parse().map_err(|error| source.failed(error))?));
        }
    }
    Ok(samples)
}
