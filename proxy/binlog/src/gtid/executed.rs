//! The executed GTID set: a GTID position on MariaDB, a GTID set on MySQL. No I/O.

use super::{GtidPosition, GtidSet, GtidSource, MariadbGtid, MysqlGtidEvent};
use bytes::Bytes;
use std::{fmt, str::FromStr};

/// A global transaction id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Gtid {
    /// A MariaDB GTID.
    Mariadb(MariadbGtid),
    /// A MySQL GTID: source and transaction number.
    Mysql(GtidSource, u64),
}

impl Gtid {
    /// The GTID of the transaction that `event` starts; `None` if it is not a GTID event.
    pub fn of_event(event: &Bytes) -> Option<Self> {
        let mysqls = || {
            let found = MysqlGtidEvent::of_event(event)?;
            Some(Gtid::Mysql(found.source?, found.number))
        };
        MariadbGtid::of_event(event).map(Gtid::Mariadb).or_else(mysqls)
    }
}

/// The transactions executed up to some point in a binlog.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ExecutedGtids {
    /// MariaDB: the last GTID of each domain.
    Mariadb(GtidPosition),
    /// MySQL: the full GTID set.
    Mysql(GtidSet),
}

impl Default for ExecutedGtids {
    fn default() -> Self {
        ExecutedGtids::Mariadb(GtidPosition::default())
    }
}

impl ExecutedGtids {
    fn is_empty(&self) -> bool {
        match self {
            ExecutedGtids::Mariadb(position) => position.iter().next().is_none(),
            ExecutedGtids::Mysql(set) => set.is_empty(),
        }
    }

    /// Whether `self` contains all of `other`.
    pub fn has(&self, other: &Self) -> bool {
        match (self, other) {
            (ExecutedGtids::Mariadb(own), ExecutedGtids::Mariadb(other)) => own.has(other),
            (ExecutedGtids::Mysql(own), ExecutedGtids::Mysql(other)) => {
                other.without(own).is_empty()
            }
            (_, other) => other.is_empty(),
        }
    }

    /// Advances to include `gtid`.
    pub fn reach(&mut self, gtid: Gtid) {
        match (self, gtid) {
            (ExecutedGtids::Mariadb(own), Gtid::Mariadb(gtid)) => own.reach(gtid),
            (ExecutedGtids::Mysql(own), Gtid::Mysql(source, number)) => own.insert(source, number),
            (own, gtid) => *own = ExecutedGtids::of(gtid),
        }
    }

    /// Creates a position from a single GTID.
    pub fn of(gtid: Gtid) -> Self {
        match gtid {
            Gtid::Mariadb(gtid) => ExecutedGtids::Mariadb(std::iter::once(gtid).collect()),
            Gtid::Mysql(source, number) => {
                let mut set = GtidSet::default();
                set.insert(source, number);
                ExecutedGtids::Mysql(set)
            }
        }
    }
}

impl fmt::Display for ExecutedGtids {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ExecutedGtids::Mariadb(position) => position.fmt(f),
            ExecutedGtids::Mysql(set) => set.fmt(f),
        }
    }
}

/// The text is neither a MariaDB GTID position nor a MySQL GTID set.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid GTID position {0:?}")]
pub struct ParseGtidError(String);

impl FromStr for ExecutedGtids {
    type Err = ParseGtidError;

    fn from_str(text: &str) -> Result<Self, ParseGtidError> {
        let wrong = || ParseGtidError(text.chars().take(80).collect());
        match text.contains(':') {
            true => text.parse().map(ExecutedGtids::Mysql).map_err(|_| wrong()),
            false => text.parse().map(ExecutedGtids::Mariadb).map_err(|_| wrong()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ONE: &str = "3e11fa47-71ca-11e1-9e33-c80aa9429562";

    fn reach(text: &str) -> ExecutedGtids {
        text.replace("one", ONE).parse().expect("a position")
    }

    #[test]
    fn a_later_one_has_an_earlier_one() {
        for (late, early) in [("0-2-9", "0-1-7"), ("one:1-9", "one:1-7"), ("one:1", "")] {
            assert!(reach(late).has(&reach(early)) && !reach(early).has(&reach(late)), "{late}");
        }
        assert_eq!(reach("one:1-3").to_string(), format!("{ONE}:1-3"));
    }
}
