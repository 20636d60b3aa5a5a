//! The rules of a server's time zone, for a copy on a machine that has another one. A server does
//! not name its machine's zone, so they are found by converting times.

use super::source::{Source, texts};
use serde::{Deserialize, Serialize};
use shardline_admin::error::OperationError;

/// The distance of two samples, in seconds. An offset that lasts for less may be missed.
const STEP_S: i64 = 7 * 86_400;
/// Samples per query.
const BATCH: usize = 500;

/// A Unix time, and the UTC offset at that time, in seconds.
type Sample = (i64, i32);

/// An expression that differs between two zones whose offsets differ in one of these years.
pub fn fingerprint_sql(zone: &str, years: &[u16]) -> String {
    let times = years.iter().flat_map(|year| {
        ["01-15", "03-20", "07-15"]
            .map(|day| format!("CONVERT_TZ('{year}-{day}', '+00:00', {zone})"))
    });
    format!("CRC32(CONCAT({}))", Vec::from_iter(times).join(", "))
}

/// A zone's first offset, and each change of it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ZoneRules(Vec<Sample>);

impl ZoneRules {
    /// Reads the zone that an SQL expression names, for the range of the server's `TIMESTAMP`.
    pub(super) async fn read(source: &mut Source, zone: &str) -> Result<Self, OperationError> {
        let [late] = texts(&source.row(&format!("SELECT FROM_UNIXTIME({})", u32::MAX - 1)).await?);
        let end = i64::from(if late.is_empty() { u32::MAX / 2 } else { u32::MAX });
        let samples =
            sample(source, zone, (1..end / STEP_S).map(|it| it * STEP_S).collect()).await?;
        let mut changes: Vec<[Sample; 2]> =
            samples.windows(2).filter(|it| it[0].1 != it[1].1).map(|it| [it[0], it[1]]).collect();
        while changes.iter().any(|[before, after]| after.0 - before.0 > 1) {
            let middles =
                changes.iter().map(|[before, after]| before.0.midpoint(after.0)).collect();
            for (middle, change) in
                sample(source, zone, middles).await?.into_iter().zip(&mut changes)
            {
                change[usize::from(middle.1 != change[0].1)] = middle;
            }
        }
        Ok(Self(samples.into_iter().take(1).chain(changes.iter().map(|it| it[1])).collect()))
    }

    /// Whether the children of this process have this zone anyway.
    pub fn is_local(&self) -> bool {
        let Ok(local) = jiff::tz::TimeZone::try_system() else { return false };
        let edges = self.0.iter().flat_map(|(time, _)| [time - 1, *time]);
        (STEP_S..i32::MAX.into()).step_by(STEP_S as usize).chain(edges).all(|time| {
            let own = self.0.get(self.0.partition_point(|it| it.0 <= time).saturating_sub(1));
            let other = jiff::Timestamp::from_second(time).map(|it| local.to_offset(it).seconds());
            own.map(|it| it.1) == other.ok()
        })
    }

    /// The contents of a file for the variable `TZ` (RFC 8536, version 2).
    pub fn to_tzif(&self) -> Vec<u8> {
        let (mut offsets, mut times, mut kinds) = (Vec::new(), Vec::new(), Vec::new());
        for (time, offset) in &self.0 {
            let kind = offsets.iter().take_while(|it| *it != offset).count();
            offsets.extend((kind == offsets.len()).then_some(*offset));
            times.extend(time.to_be_bytes());
            kinds.push(kind as u8);
        }
        let (mut types, mut names) = (Vec::new(), String::new());
        for offset in &offsets {
            types.extend(offset.to_be_bytes().into_iter().chain([0, names.len() as u8]));
            names += &format!("{:+05}\0", offset / 3_600 * 100 + offset % 3_600 / 60);
        }
        let header = |changes: usize| {
            let counts =
                [0, 0, 0, changes, offsets.len(), names.len()].map(|it| (it as u32).to_be_bytes());
            [&b"TZif2"[..], &[0; 15], counts.as_flattened()].concat()
        };
        types.extend(names.bytes());
        [header(0), types.clone(), header(kinds.len()), times, kinds, types, b"\n\n".to_vec()]
            .concat()
    }
}

async fn sample(
    source: &mut Source,
    zone: &str,
    times: Vec<i64>,
) -> Result<Vec<Sample>, OperationError> {
    let offset = |unix_s: &i64| {
        let utc = format!("'1970-01-01' + INTERVAL {unix_s} SECOND");
        format!("TIMESTAMPDIFF(SECOND, {utc}, CONVERT_TZ({utc}, '+00:00', {zone}))")
    };
    let mut samples = Vec::new();
    for batch in times.chunks(BATCH) {
        let offsets = Vec::from_iter(batch.iter().map(offset)).join(", ");
        let [offsets] =
            texts(&source.row(&format!("SELECT CONCAT_WS(' ', {offsets}) offsets")).await?);
        for (time, offset) in batch.iter().zip(offsets.split(' ')) {
            samples.push((*time, offset.parse().map_err(|error| source.failed(error))?));
        }
    }
    Ok(samples)
}
