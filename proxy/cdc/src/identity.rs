//! The server id, GTIDs and file names of the cluster binlog. All derive from its id, so a position
//! in one binlog is never valid in a later one.

use shardline_binlog::{
    Family,
    gtid::{GtidSet, GtidSource, MariadbGtid, executed::ExecutedGtids},
};
use shardline_model::binlog::BinlogSettings;
use std::{
    hash::{BuildHasher, RandomState},
    time::SystemTime,
};
use xxhash_rust::xxh3::xxh3_64;

/// The MariaDB replication domain. It is not 0, so that a replica's own transactions stay apart.
pub const DOMAIN: u32 = 100;

/// Returns when the binlog with this id was enabled.
pub fn enabled_unix_s(id: u64) -> u64 {
    (id >> 22) / 1_000
}

/// Returns the id of a new binlog: the time in milliseconds, then 22 random bits.
pub fn new_id() -> u64 {
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    (now.as_millis() as u64) << 22 | RandomState::new().hash_one(now) >> 42
}

/// The server that the cluster appears to be.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The flavor of its events.
    pub family: Family,
    /// Its `server_id`: above those of real servers, and below those of Shardline's own readers.
    pub server_id: u32,
    /// Its `server_uuid`. The first half is the same for all binlogs of a cluster.
    pub source: GtidSource,
}

impl Identity {
    /// Derives the identity of a binlog of the named cluster.
    pub fn new(settings: &BinlogSettings, cluster: &str) -> Self {
        let halves = u128::from(xxh3_64(cluster.as_bytes())) << 64 | u128::from(settings.id);
        let mut uuid = halves.to_be_bytes();
        uuid[6] = uuid[6] & 0x0f | 0x40;
        Self {
            family: if settings.is_mariadb { Family::Mariadb } else { Family::Mysql },
            server_id: settings.id as u32 & 0x3fff_ffff | 0x4000_0000,
            source: GtidSource { uuid, tag: "".into() },
        }
    }

    /// Returns the name of a file.
    pub fn file_name(&self, number: u32) -> String {
        format!("shardline-{:08x}.{number:06}", self.server_id)
    }

    /// Returns the number of a file, if the name is one of this binlog's.
    pub fn file_number(&self, name: &str) -> Option<u32> {
        let number = name.rsplit('.').next()?.parse().ok()?;
        (self.file_name(number) == name).then_some(number)
    }

    /// Returns the GTID state after the first `count` transactions.
    pub fn gtids(&self, count: u64) -> ExecutedGtids {
        let last = MariadbGtid { domain: DOMAIN, server: self.server_id, sequence: count };
        match self.family {
            Family::Mariadb => {
                ExecutedGtids::Mariadb((count > 0).then_some(last).into_iter().collect())
            }
            Family::Mysql => ExecutedGtids::Mysql(GtidSet::first(self.source.clone(), count)),
        }
    }

    /// Returns the body of MariaDB's GTID list event after the first `count` transactions.
    pub(crate) fn gtid_list(&self, count: u64, flags: u32) -> Vec<u8> {
        let mut body = (u32::from(count > 0) | flags).to_le_bytes().to_vec();
        if count > 0 {
            body.extend([DOMAIN, self.server_id].into_iter().flat_map(u32::to_le_bytes));
            body.extend(count.to_le_bytes());
        }
        // A server pads an empty list.
        body.resize(body.len().max(6), 0);
        body
    }

    /// Returns how many transactions a reader with this GTID state has; `None` if it has followed
    /// another binlog of this cluster instead.
    pub fn count_in(&self, gtids: &ExecutedGtids) -> Option<u64> {
        match gtids {
            ExecutedGtids::Mariadb(position) => {
                match position.iter().find(|it| it.domain == DOMAIN) {
                    Some(last) => (last.server == self.server_id).then_some(last.sequence),
                    None => Some(0),
                }
            }
            ExecutedGtids::Mysql(set) => {
                let own = set.leading().find(|(source, _)| **source == self.source);
                let is_stale = set.leading().any(|(it, _)| it.uuid[..8] == self.source.uuid[..8]);
                own.map(|(_, count)| count).or((!is_stale).then_some(0))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use shardline_model::id::ShardId;

    fn identity(id: u64, is_mariadb: bool) -> Identity {
        let (shard, moves_to) = (ShardId(1), None);
        let settings =
            BinlogSettings { id, is_mariadb, shard, moves_to, keep_hours: 1, max_mib: 1 };
        Identity::new(&settings, "bank")
    }

    #[test]
    fn positions_of_an_earlier_binlog_are_rejected() {
        for is_mariadb in [true, false] {
            let (old, new) = (identity(1, is_mariadb), identity(2, is_mariadb));
            assert_eq!(new.count_in(&new.gtids(7)), Some(7));
            assert_eq!(new.count_in(&new.gtids(0)), Some(0));
            assert_eq!(new.count_in(&old.gtids(7)), None);
            assert_eq!(new.file_number(&new.file_name(1_000_000)), Some(1_000_000));
            assert_eq!(new.file_number(&old.file_name(1)), None);
        }
    }
}
