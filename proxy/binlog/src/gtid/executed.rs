//! The executed GTID set: a GTID position on MariaDB, a GTID set on MySQL. No I/O.

use super::{GtidPosition, GtidSet, MariadbGtid, MysqlGtidEvent, Source};
use bytes::Bytes;
use std::{fmt, str::FromStr};

/// A global transaction id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Gtid {
    /// A MariaDB GTID.
    Mariadb(MariadbGtid),
    /// A MySQL GTID: source and transaction number.
    Mysql(Source, u64),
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
pub enum Reach {
    /// MariaDB: the last GTID of each domain.
    Mariadb(GtidPosition),
    /// MySQL: the full GTID set.
    Mysql(GtidSet),
}

impl Default for Reach {
    fn default() -> Self {
        Reach::Mariadb(GtidPosition::default())
    }
}

impl Reach {
    fn is_empty(&self) -> bool {
        match self {
            Reach::Mariadb(position) => position.iter().next().is_none(),
            Reach::Mysql(set) => set.is_empty(),
        }
    }

    /// Whether `self` contains all of `other`.
    pub fn has(&self, other: &Self) -> bool {
        match (self, other) {
            (Reach::Mariadb(own), Reach::Mariadb(other)) => own.has(other),
            (Reach::Mysql(own), Reach::Mysql(other)) => other.without(own).is_empty(),
            (_, other) => other.is_empty(),
        }
    }

    /// Advances to include `gtid`.
    pub fn reach(&mut self, gtid: Gtid) {
        match (self, gtid) {
            (Reach::Mariadb(own), Gtid::Mariadb(gtid)) => own.reach(gtid),
            (Reach::Mysql(own), Gtid::Mysql(source, number)) => own.insert(source, number),
            (own, gtid) => *own = Reach::of(gtid),
        }
    }

    /// Creates a position from a single GTID.
    pub fn of(gtid: Gtid) -> Self {
        match gtid {
            Gtid::Mariadb(gtid) => Reach::Mariadb(std::iter::once(gtid).collect()),
            Gtid::Mysql(source, number) => {
                let mut set = GtidSet::default();
                set.insert(source, number);
                Reach::Mysql(set)
            }
        }
    }
}

impl fmt::Display for Reach {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Reach::Mariadb(position) => position.fmt(f),
            Reach::Mysql(set) => set.fmt(f),
        }
    }
}

/// The text is neither a MariaDB GTID position nor a MySQL GTID set.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid GTID position {0:?}")]
pub struct NoReach(String);

impl FromStr for Reach {
    type Err = NoReach;

    fn from_str(text: &str) -> Result<Self, NoReach> {
        let wrong = || NoReach(text.chars().take(80).collect());
        match text.contains(':') {
            true => text.parse().map(Reach::Mysql).map_err(|_| wrong()),
            false => text.parse().map(Reach::Mariadb).map_err(|_| wrong()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ONE: &str = "3e11fa47-71ca-11e1-9e33-c80aa9429562";

    fn reach(text: &str) -> Reach {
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
