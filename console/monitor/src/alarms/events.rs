//! Detects server restarts and primary changes by comparing consecutive checks. These can complete
//! before a check observes a failure, so each one raises its own alarm. No I/O.

use crate::{
    inspection::Facts,
    signal::{Events, Signal},
};
use shardline_admin::{server::place, time::format_utc};
use shardline_model::catalog::Catalog;
use std::{collections::BTreeMap, ops::RangeInclusive};

/// Observations from the previous check. Times are seconds on a monotonic clock.
#[derive(Clone, Debug, Default)]
pub struct EventDetector {
    /// The latest time at which each server can have started.
    started_by_s: BTreeMap<String, i64>,
    /// Each shard's primary.
    primaries: BTreeMap<String, String>,
}

impl EventDetector {
    /// Assumes that the catalog's servers are running at `now_s`.
    pub fn new(catalog: &Catalog, now_s: u64) -> Self {
        let mut history = Self::default();
        for shard in catalog.shards.values() {
            history.primaries.insert(shard.name.clone(), place(&shard.primary));
            for server in std::iter::once(&shard.primary).chain(&shard.replicas) {
                history.started_by_s.insert(place(server), now_s.cast_signed());
            }
        }
        history
    }

    /// Compares facts, which were collected during `collected_s`, with the previous ones.
    pub fn step(&mut self, collected_s: RangeInclusive<u64>, facts: &Facts) -> Events {
        let (mut events, before) = (Events::default(), std::mem::take(self));
        let subject = |name: &str| format!("{name} at {}", format_utc(facts.now_unix_s));
        for server in &facts.servers {
            let mut started_by_s = before.started_by_s.get(&server.place).copied();
            if let Some(uptime_s) = server.counter("uptime") {
                // Both clocks are read in whole seconds.
                let started_s = |at_s: &u64| at_s.cast_signed() - uptime_s.cast_signed();
                if started_by_s.is_some_and(|known| started_s(collected_s.start()) - 1 > known) {
                    let evidence = format!("uptime = {uptime_s} s");
                    events.restarts.push(Signal::new(subject(&server.name()), evidence));
                }
                started_by_s = Some(started_s(collected_s.end()) + 1);
            }
            self.started_by_s.extend(started_by_s.map(|at_s| (server.place.clone(), at_s)));
            if server.primary {
                let old = before.primaries.get(&server.shard).filter(|old| **old != server.place);
                if let Some(old) = old {
                    let evidence = format!("the primary was {old} and is now {}", server.place);
                    events.new_primaries.push(Signal::new(subject(&server.shard), evidence));
                }
                self.primaries.insert(server.shard.clone(), server.place.clone());
            }
        }
        events
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::inspection::facts::ServerFacts;

    fn facts(place: &str, uptime_s: Option<u64>) -> Facts {
        let status = uptime_s.map(|uptime_s| ("uptime".to_owned(), uptime_s.to_string()));
        let server = ServerFacts {
            shard: "s1".to_owned(),
            place: place.to_owned(),
            primary: true,
            status: status.into_iter().collect(),
            ..ServerFacts::default()
        };
        Facts { servers: vec![server], ..Facts::default() }
    }

    #[test]
    fn each_restart_and_each_new_primary_is_one_event() {
        let mut history = EventDetector::default();
        let mut counts = |collected_s, place, uptime_s| {
            let events = history.step(collected_s, &facts(place, uptime_s));
            (events.restarts.len(), events.new_primaries.len())
        };
        assert_eq!(counts(0..=0, "a:1", Some(100)), (0, 0));
        assert_eq!(counts(5..=9, "a:1", Some(109)), (0, 0), "a slow check");
        assert_eq!(counts(14..=14, "a:1", Some(113)), (0, 0), "rounding");
        assert_eq!(counts(19..=19, "a:1", Some(3)), (1, 0));
        assert_eq!(counts(24..=24, "a:1", Some(4)), (1, 0), "again, with a higher uptime");
        assert_eq!(counts(29..=29, "a:1", None), (0, 0));
        assert_eq!(counts(34..=34, "a:1", Some(2)), (1, 0), "after it was down");
        assert_eq!(counts(39..=39, "b:1", Some(500)), (0, 1));
        assert_eq!(counts(44..=44, "b:1", Some(505)), (0, 0));
    }
}
