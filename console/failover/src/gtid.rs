//! GTID histories of the servers in a replica group. No I/O.
//!
//! A MariaDB GTID is `domain-server-number`. Numbers increase within a domain whichever server
//! assigns them, so the last number per server and domain describes a whole history. MySQL has a
//! set of numbers per server. Two diverged servers each have GTIDs that the other lacks.

use serde::{Deserialize, Serialize};
use shardline_binlog::gtid::{GtidSet, GtidSource, MariadbGtid, parse_uuid};
use std::{collections::BTreeMap, fmt};

/// The MariaDB GTID domain that marks an incomplete copy.
pub(crate) const INCOMPLETE_DOMAIN: u32 = u32::MAX - 1;
/// The MySQL server UUID that marks an incomplete copy.
pub(crate) const INCOMPLETE_UUID: &str = "ffffffff-ffff-ffff-ffff-ffffffffffff";

/// The server that originates a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GtidOrigin {
    /// A MariaDB `server_id`.
    Number(u32),
    /// A MySQL `server_uuid`.
    Uuid([u8; 16]),
}

impl Default for GtidOrigin {
    fn default() -> Self {
        GtidOrigin::Number(0)
    }
}

impl GtidOrigin {
    /// Parses a `server_id` or a `server_uuid`.
    pub fn parse(text: &str) -> Option<Self> {
        let number = text.parse().ok().map(GtidOrigin::Number);
        number.or_else(|| parse_uuid(text).map(GtidOrigin::Uuid))
    }
}

/// The set of transactions that a server has.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct GtidHistory {
    /// MariaDB: the last sequence number, by domain and server.
    last: BTreeMap<(u32, u32), u64>,
    /// MySQL: the GTID set.
    set: GtidSet,
}

impl GtidHistory {
    /// Parses `gtid_binlog_state`, `gtid_slave_pos`, `Gtid_IO_Pos`, `gtid_executed` or
    /// `Retrieved_Gtid_Set`; `None` if the text is malformed.
    pub fn parse(text: &str) -> Option<Self> {
        if text.contains(':') {
            return Some(Self { set: text.parse().ok()?, ..Self::default() });
        }
        let mut history = GtidHistory::default();
        for one in text.split(',').map(str::trim).filter(|one| !one.is_empty()) {
            let mut parts = one.split('-');
            let (domain, server) = (parts.next()?.parse().ok()?, parts.next()?.parse().ok()?);
            let number: u64 = parts.next()?.parse().ok()?;
            if parts.next().is_some() {
                return None;
            }
            history.add(domain, server, number);
        }
        Some(history)
    }

    /// Adds a MariaDB GTID.
    pub(crate) fn add(&mut self, domain: u32, server: u32, number: u64) {
        let last = self.last.entry((domain, server)).or_default();
        *last = number.max(*last);
    }

    /// The last MariaDB GTIDs that `other` lacks, as domain, server and sequence number.
    pub(crate) fn last_missing_in(&self, other: &GtidHistory) -> Vec<(u32, u32, u64)> {
        let missing = self.last.iter().filter(|(origin, last)| other.last.get(origin) < Some(last));
        missing.map(|((domain, server), last)| (*domain, *server, *last)).collect()
    }

    /// The highest sequence number of a MariaDB domain.
    pub(crate) fn last_number(&self, domain: u32) -> Option<u64> {
        self.last.range((domain, 0)..=(domain, u32::MAX)).map(|(_, number)| *number).max()
    }

    /// By how many sequence numbers it is ahead of `other`, summed over MariaDB's domains.
    pub(crate) fn count_after(&self, other: &GtidHistory) -> u64 {
        let ahead =
            |it: MariadbGtid| it.sequence.saturating_sub(other.last_number(it.domain).unwrap_or(0));
        self.position().map(ahead).fold(0, u64::saturating_add)
    }

    /// The last MariaDB GTID of each domain.
    pub(crate) fn position(&self) -> impl Iterator<Item = MariadbGtid> {
        let mut all = Vec::from_iter(self.last.iter());
        all.sort_by_key(|(_, sequence)| **sequence);
        let gtids = all.into_iter().map(|(&(domain, server), &sequence)| {
            (domain, MariadbGtid { domain, server, sequence })
        });
        BTreeMap::from_iter(gtids).into_values()
    }

    /// Whether `self` contains all of `other`.
    pub fn contains(&self, other: &GtidHistory) -> bool {
        other.last.iter().all(|(origin, number)| self.last.get(origin) >= Some(number))
            && other.set.without(&self.set).is_empty()
    }

    /// Whether `self` has a transaction from `writer` that `other` lacks.
    pub fn has_more_of(&self, writer: GtidOrigin, other: &GtidHistory) -> bool {
        match writer {
            GtidOrigin::Number(server) => {
                let mut own = self.last.iter().filter(|((_, origin), _)| *origin == server);
                own.any(|(origin, number)| {
                    other.last.get(origin).is_none_or(|their_last| their_last < number)
                })
            }
            GtidOrigin::Uuid(uuid) => self.set.without(&other.set).contains_uuid(&uuid),
        }
    }

    /// Some GTIDs of `self` that `other` lacks; `None` if there are none.
    pub fn missing_in(&self, other: &GtidHistory) -> Option<String> {
        let missing = self.last.iter().filter(|(origin, number)| {
            other.last.get(origin).is_none_or(|their_last| their_last < *number)
        });
        let found = missing.max_by_key(|(_, number)| **number);
        if let Some(((domain, server), number)) = found {
            return Some(format!("{domain}-{server}-{number}"));
        }
        let rest = self.set.without(&other.set);
        (!rest.is_empty()).then(|| rest.to_string())
    }

    /// The union of both histories.
    #[must_use]
    pub fn with(mut self, other: &GtidHistory) -> Self {
        for (origin, number) in &other.last {
            let last = self.last.entry(*origin).or_default();
            *last = (*number).max(*last);
        }
        self.set.extend(&other.set);
        self
    }

    /// The transactions that are in both histories.
    #[must_use]
    pub fn intersection(&self, other: &GtidHistory) -> Self {
        let both = |(origin, number): (&(u32, u32), &u64)| {
            Some((*origin, *number.min(other.last.get(origin)?)))
        };
        Self {
            last: self.last.iter().filter_map(both).collect(),
            set: self.set.without(&self.set.without(&other.set)),
        }
    }

    /// The transactions that originate from servers other than `writer`.
    #[must_use]
    pub fn except_from(mut self, writer: GtidOrigin) -> Self {
        match writer {
            GtidOrigin::Number(server) => self.last.retain(|(_, origin), _| *origin != server),
            GtidOrigin::Uuid(uuid) => {
                let own = GtidSet::first(GtidSource { uuid, tag: "".into() }, u64::MAX >> 2);
                self.set = self.set.without(&own);
            }
        }
        self
    }

    /// Whether the server was marked as an incomplete copy.
    pub fn is_incomplete(&self) -> bool {
        self.last.keys().any(|(domain, _)| *domain == INCOMPLETE_DOMAIN)
            || self.set.contains_uuid(&[0xff; 16])
    }

    /// The `gtid_binlog_state` of a server at `position`: other origins first, then `position`.
    pub fn followed_by(&self, position: &str) -> String {
        let Some(at) = GtidHistory::parse(position) else { return position.to_owned() };
        let before = GtidHistory {
            last: self
                .last
                .iter()
                .filter(|(origin, _)| !at.last.contains_key(origin))
                .map(|(o, n)| (*o, *n))
                .collect(),
            ..Self::default()
        };
        let parts = [before.to_string(), position.to_owned()];
        parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join(",")
    }

    /// Whether the history has no transactions.
    pub fn is_empty(&self) -> bool {
        self.last.is_empty() && self.set.is_empty()
    }
}

impl TryFrom<String> for GtidHistory {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        Self::parse(&text).ok_or_else(|| format!("{text:?} is not a list of GTIDs"))
    }
}

impl From<GtidHistory> for String {
    fn from(history: GtidHistory) -> Self {
        history.to_string()
    }
}

impl fmt::Display for GtidHistory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (place, ((domain, server), number)) in self.last.iter().enumerate() {
            let comma = if place == 0 { "" } else { "," };
            write!(f, "{comma}{domain}-{server}-{number}")?;
        }
        write!(f, "{}", self.set)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ONE: &str = "3e11fa47-71ca-11e1-9e33-c80aa9429562";
    const TWO: &str = "ffffffff-ffff-ffff-ffff-ffffffffffff";

    fn history(text: &str) -> GtidHistory {
        GtidHistory::parse(&text.replace("one", ONE).replace("two", TWO)).expect("a history")
    }

    #[test]
    fn a_longer_history_contains_a_shorter_one() {
        assert!(history("0-1-7,0-2-9").contains(&history("0-1-7")));
        assert!(history("0-1-7").contains(&GtidHistory::default()));
        assert!(!history("0-1-7").contains(&history("0-1-8")));
        assert!(history("one:1-7,two:1-2").contains(&history("one:1-7")));
        assert!(history("one:1-7").contains(&GtidHistory::default()));
        assert!(!history("one:1-3:5-7").contains(&history("one:1-7")));
    }

    #[test]
    fn histories_that_went_apart_contain_each_other_neither_way() {
        let (old, new) = (history("0-1-101"), history("0-1-100,0-2-105"));
        assert!(!new.contains(&old));
        assert!(!old.contains(&new));
        assert_eq!(old.missing_in(&new).as_deref(), Some("0-1-101"));
        let (old, new) = (history("one:1-101"), history("one:1-100,two:1-5"));
        assert!(!new.contains(&old) && !old.contains(&new));
        assert_eq!(old.missing_in(&new), Some(format!("{ONE}:101")));
    }

    #[test]
    fn what_a_server_has_written_itself_is_told_apart() {
        let (all, some) = (history("0-1-7,0-2-9"), history("0-1-7,0-2-8"));
        assert!(all.has_more_of(GtidOrigin::Number(2), &some));
        assert!(!all.has_more_of(GtidOrigin::Number(1), &some));
        let (all, some) = (history("one:1-7,two:1-9"), history("one:1-7,two:1-8"));
        let writer = |uuid| GtidOrigin::parse(uuid).expect("a UUID");
        assert!(all.has_more_of(writer(TWO), &some));
        assert!(!all.has_more_of(writer(ONE), &some));
        assert_eq!(GtidOrigin::parse("17"), Some(GtidOrigin::Number(17)));
    }

    #[test]
    fn a_position_comes_behind_what_was_before_it() {
        let state = history("0-1-7,0-2-9,1-1-4");
        assert_eq!(state.followed_by("0-2-12,1-3-5"), "0-1-7,1-1-4,0-2-12,1-3-5");
        assert_eq!(GtidHistory::default().followed_by("0-2-12"), "0-2-12");
    }

    #[test]
    fn intersection_and_except_from_work_for_both_families() {
        assert_eq!(history("0-1-7,0-2-9").intersection(&history("0-1-5,0-3-6")), history("0-1-5"));
        assert_eq!(history("one:1-7,two:1").intersection(&history("one:1-5")), history("one:1-5"));
        assert_eq!(history("0-1-7,0-2-9").except_from(GtidOrigin::Number(2)), history("0-1-7"));
        let writer = GtidOrigin::parse(TWO).expect("a UUID");
        assert_eq!(history("one:1-7,two:1-4").except_from(writer), history("one:1-7"));
        assert!(history(&format!("{INCOMPLETE_UUID}:1")).is_incomplete());
    }

    #[test]
    fn texts_go_there_and_back() {
        for text in ["", "0-1-7", "0-1-7,0-2-9,3-1-1", &format!("{ONE}:1-5:7,{TWO}:1")] {
            assert_eq!(history(text).to_string(), text);
        }
        for wrong in ["1", "0-1", "0-1-x", "0-1-2-3", "3E11FA47:1-5"] {
            assert_eq!(GtidHistory::parse(wrong), None, "{wrong}");
        }
    }
}
