//! The lock wait board: a small table on the cluster's first shard, in which proxies publish their
//! long-waiting multi-shard transactions. It is neither read nor written while there are none.
//!
//! A start time is stored as that server's time minus the age that the proxy measured, so all
//! readers agree on the youngest transaction. A wrong clock affects only the choice of victim.

use super::{ProxyTxnId, Victim, WaitingTxn};
use crate::{
    anchor::number,
    control::{Control, ControlError},
    open::{BackendThread, BackendThreads, MultiShardTxnView},
};
use shardline_backend::TextResult;
use shardline_model::id::{Incarnation, ShardId};
use std::{collections::BTreeSet, fmt::Write as _};

/// Maximum bytes of an entry's connection list; a larger entry is not published.
const PLACES_BYTES_MAX: usize = 4_096;
/// Maximum entries read at once.
const ENTRIES_MAX: usize = 1_024;
/// Microseconds since the Unix epoch on the board's server.
const NOW_US: &str = "TIMESTAMPDIFF(MICROSECOND, '1970-01-01', UTC_TIMESTAMP(6))";
/// An entry that was not renewed for this long belongs to a stopped proxy and is ignored.
const STALE_US: u64 = 2_000_000;
/// An entry that was not renewed for this long is deleted.
const REMOVED_US: u64 = 60_000_000;

/// The contents of the board.
#[derive(Debug, Default)]
pub(super) struct Entries {
    /// The waiting transactions of all proxies.
    pub(super) waiting: Vec<WaitingTxn>,
    /// The transactions that were chosen as deadlock victims.
    pub(super) victims: Vec<Victim>,
}

/// One proxy's access to the board.
pub(super) struct Board<'a> {
    pub(super) control: &'a Control,
    pub(super) shard: ShardId,
    pub(super) incarnation: Incarnation,
}

impl Board<'_> {
    /// Publishes or renews this proxy's waiting transactions, and reads all entries.
    pub(super) async fn exchange(
        &self,
        own: &[(MultiShardTxnView, u64)],
        told: &mut BTreeSet<u64>,
    ) -> Result<Entries, ControlError> {
        let mut connection = self.control.connection(self.shard).await?;
        let telling: Vec<_> = own.iter().filter_map(|(view, wait)| entry(view, *wait)).collect();
        let gone: Vec<u64> = told
            .iter()
            .copied()
            .filter(|number| own.iter().all(|(view, _)| view.number != *number))
            .collect();
        told.extend(own.iter().map(|(view, _)| view.number));
        if !gone.is_empty() {
            connection.query(&self.withdraw_sql(&gone)).await?;
            gone.iter().for_each(|number| {
                told.remove(number);
            });
        }
        if !telling.is_empty() {
            connection.query(&self.publish_sql(&telling)).await?;
        }
        let read = connection.query(&read()).await?;
        connection.release();
        Ok(entries(&read))
    }

    /// Removes the entries in `told` from the board.
    pub(super) async fn withdraw(&self, told: &mut BTreeSet<u64>) -> Result<(), ControlError> {
        let numbers: Vec<u64> = told.iter().copied().collect();
        self.control.query(self.shard, &self.withdraw_sql(&numbers)).await?;
        told.clear();
        Ok(())
    }

    /// Marks a victim, so that its own proxy rolls it back.
    pub(super) async fn choose(&self, victim: Victim) -> Result<(), ControlError> {
        let Victim { name, wait } = victim;
        let sql = format!(
            "UPDATE _shardline.lock_wait SET victim = {wait} WHERE incarnation = {} AND number = {} \
             AND wait = {wait}",
            name.incarnation.0, name.number
        );
        self.control.query(self.shard, &sql).await.map(|_| ())
    }

    fn publish_sql(&self, entries: &[String]) -> String {
        let mut sql = "INSERT INTO _shardline.lock_wait \
                       (incarnation, number, wait, places, begun_us, seen_us, victim) VALUES "
            .to_owned();
        for (at, entry) in entries.iter().enumerate() {
            let comma = if at == 0 { "" } else { ", " };
            // Writing to a String cannot fail.
            let _ = write!(sql, "{comma}({}, {entry}, {NOW_US}, 0)", self.incarnation.0);
        }
        // The first assignment still sees the old value of `wait`.
        sql + " ON DUPLICATE KEY UPDATE victim = IF(wait = VALUES(wait), victim, 0), \
               wait = VALUES(wait), places = VALUES(places), seen_us = VALUES(seen_us)"
    }

    fn withdraw_sql(&self, numbers: &[u64]) -> String {
        let list: Vec<String> = numbers.iter().map(u64::to_string).collect();
        let list = if list.is_empty() { "NULL".to_owned() } else { list.join(", ") };
        format!(
            "DELETE FROM _shardline.lock_wait WHERE (incarnation = {} AND number IN ({list})) \
             OR seen_us < {NOW_US} - {REMOVED_US}",
            self.incarnation.0
        )
    }
}

/// Formats an entry's `number, wait, places, begun_us`; `None` if it is too large.
fn entry(view: &MultiShardTxnView, wait: u64) -> Option<String> {
    let places: Vec<String> =
        view.places.iter().map(|place| format!("{}:{}", place.shard.0, place.thread)).collect();
    let places = places.join(",");
    let age = view.age.as_micros();
    let (number, fits) = (view.number, places.len() <= PLACES_BYTES_MAX);
    fits.then(|| format!("{number}, {wait}, '{places}', {NOW_US} - {age}"))
}

fn read() -> String {
    format!(
        "SELECT incarnation, number, wait, begun_us, victim, places FROM _shardline.lock_wait \
         WHERE seen_us > {NOW_US} - {STALE_US} ORDER BY incarnation, number LIMIT {ENTRIES_MAX}"
    )
}

/// Parses the board. Skips malformed entries, which a newer Shardline may have written.
fn entries(result: &TextResult) -> Entries {
    let mut entries = Entries::default();
    for row in &result.rows {
        let value = |at: usize| number(row.get(at)?.as_ref()?);
        let parsed = (|| {
            let name = ProxyTxnId { incarnation: Incarnation(value(0)?), number: value(1)? };
            let places = places_of(row.get(5)?.as_ref()?)?;
            let begun_us = i64::try_from(value(3)?).ok()?;
            Some((WaitingTxn { name, wait: value(2)?, begun_us, places }, value(4)?))
        })();
        let Some((waiting, victim)) = parsed else { continue };
        if victim == waiting.wait {
            entries.victims.push(Victim { name: waiting.name, wait: victim });
        }
        entries.waiting.push(waiting);
    }
    entries
}

fn places_of(text: &[u8]) -> Option<BackendThreads> {
    let place = |part: &str| {
        let (shard, thread) = part.split_once(':')?;
        Some(BackendThread { shard: ShardId(shard.parse().ok()?), thread: thread.parse().ok()? })
    };
    std::str::from_utf8(text).ok()?.split(',').map(place).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::open::{Phase, RunningStatement};
    use bytes::Bytes;
    use std::time::Duration;

    #[test]
    fn connections_survive_the_board() {
        let places: BackendThreads = [(1, 7), (300, u32::MAX)]
            .into_iter()
            .map(|(shard, thread)| BackendThread { shard: ShardId(shard), thread })
            .collect();
        let view = MultiShardTxnView {
            session: 3,
            number: 4,
            phase: Phase::Open,
            places: places.clone(),
            age: Duration::from_millis(2),
            statements: 2,
            wait: Some(RunningStatement { number: 9, elapsed: Duration::ZERO }),
        };
        let told = entry(&view, 9).unwrap();
        assert!(told.starts_with("4, 9, '1:7,300:4294967295', "), "{told}");
        assert!(told.ends_with(" - 2000"), "{told}");
        assert_eq!(places_of(b"1:7,300:4294967295"), Some(places));
        assert_eq!(places_of(b"1:7,"), None);
    }

    #[test]
    fn rows_are_read_and_strange_ones_left_out() {
        let row = |texts: [&'static str; 6]| {
            texts.map(|text| Some(Bytes::from_static(text.as_bytes()))).to_vec()
        };
        let rows = vec![
            row(["1", "2", "3", "4", "0", "1:7,2:8"]),
            row(["1", "5", "6", "4", "6", "1:9,2:10"]),
            row(["2", "5", "6", "4", "5", "1:11"]),
            row(["3", "5", "6", "4", "0", "?"]),
        ];
        let found = entries(&TextResult { rows, ..TextResult::default() });
        assert_eq!(found.waiting.len(), 3);
        let name = ProxyTxnId { incarnation: Incarnation(1), number: 5 };
        assert_eq!(found.victims, [Victim { name, wait: 6 }]);
    }
}
