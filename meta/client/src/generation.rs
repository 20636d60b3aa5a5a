//! Which cluster a catalog belongs to, and how often its metadata service has been recovered.
//!
//! Each recovery begins a new [`Generation`], whose epochs, incarnations and Raft terms all start
//! at [`Generation::first`]. No number of a lost service is issued again, and any number shows
//! whether its sender was replaced.

use serde::{Deserialize, Serialize};
use shardline_model::{catalog::Catalog, change::Change, id::Epoch};

/// The numbers of one generation: 100 catalog changes per second for 30 years.
const SPAN: u64 = 100_000_000_000;
/// The kind and name of the record with the [`ClusterIdentity`].
const IDENTITY: &str = "cluster-identity";

/// Reads the newest incarnation that a server has seen, which shows the generation that uses it.
/// It waits at most 1 s for a table lock.
pub const NEWEST_INCARNATION: &str = "/*M! SET STATEMENT lock_wait_timeout = 1 FOR */ \
     SELECT /*+ SET_VAR(lock_wait_timeout = 1) */ MAX(id) FROM _shardline.incarnation";

/// The time between two recoveries of the metadata service; 0 before the first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Generation(u64);

impl Generation {
    /// Returns the generation of an epoch, an incarnation or a Raft term.
    pub fn of(number: u64) -> Self {
        Self(number / SPAN)
    }

    /// Returns the generation that a recovery on this node begins. It ends in the last digit of the
    /// node's id, so that of two simultaneous recoveries one replaces the other.
    #[must_use]
    pub fn next(self, node_id: u64) -> Self {
        Self((self.0 / 10 + 1) * 10 + node_id % 10)
    }

    /// Returns its lowest number.
    pub fn first(self) -> u64 {
        self.0 * SPAN
    }

    /// Whether `newest`, a server's result of [`NEWEST_INCARNATION`], is of a later generation.
    pub fn is_replaced_by(self, newest: Option<&str>) -> bool {
        newest.and_then(|text| text.parse().ok()).is_some_and(|number| Self::of(number) > self)
    }
}

/// Distinguishes a cluster from another that was bootstrapped over the same servers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterIdentity {
    /// Random hexadecimal digits, which a recovery keeps.
    pub id: String,
    /// The newest epoch that the last recovery knew of; `None` if there was none.
    pub recovered_from: Option<Epoch>,
}

impl ClusterIdentity {
    /// Reads the identity; `None` until a proxy has found the shards unused by another cluster.
    pub fn of(catalog: &Catalog) -> Option<Self> {
        serde_json::from_str(&catalog.records.get(IDENTITY)?.get(IDENTITY)?.text).ok()
    }

    /// Returns the change that stores it, provided that its record is still as in `catalog`.
    pub fn put(&self, catalog: &Catalog) -> Change {
        let record = catalog.records.get(IDENTITY).and_then(|all| all.get(IDENTITY));
        let (from, text) = (record.map(|it| it.version), serde_json::json!(self).to_string());
        Change::PutRecord { kind: IDENTITY.into(), name: IDENTITY.into(), from, text }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recoveries_on_different_nodes_are_ordered() {
        let [one, three] = [1, 3].map(|node| Generation::of(5_000).next(node));
        assert!(Generation::default() < one && one < three && three < one.next(1));
        assert_eq!(Generation::of(one.first() + 7), one);
        assert!(one.is_replaced_by(Some(&three.first().to_string())));
        assert!(!one.is_replaced_by(Some(&(one.first() + 7).to_string())));
    }
}
