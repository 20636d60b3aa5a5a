//! Determines which rows belong to a move, using the catalog model's placement logic: as an SQL
//! condition for the servers, and as a predicate on keys from the binlog.

use crate::spec::{MoveSpec, MovedRows};
use shardline_model::{
    key::{Key, KeyType},
    placement::{Placement, SLOTS, Units},
    predicate,
    reshard::RowOwner,
};

/// The set of rows in one move, with the shard key's types.
#[derive(Clone, Debug)]
pub(crate) struct Membership {
    rows: MovedRows,
    types: Vec<KeyType>,
}

impl Membership {
    #[cfg(test)]
    pub(crate) fn of(rows: impl Into<MovedRows>, types: &[KeyType]) -> Self {
        Self { rows: rows.into(), types: types.to_vec() }
    }

    pub(crate) fn new(spec: &MoveSpec) -> Self {
        Self { rows: spec.units.clone(), types: spec.key_types.clone() }
    }

    pub(crate) fn types(&self) -> &[KeyType] {
        &self.types
    }

    /// Whether any key column needs collation weights from a server.
    pub(crate) fn has_server_collation(&self) -> bool {
        self.types.iter().any(|key_type| key_type.server_collation().is_some())
    }

    /// Whether a row with this key moves.
    pub(crate) fn contains(&self, key: &Key) -> bool {
        match &self.rows {
            MovedRows::Units(units) => units.contains(key, &self.types),
            MovedRows::Crossing(crossing) => crossing.contains(key),
        }
    }

    /// Whether a row with this key would have no owner after the cutover or after a rollback.
    pub(crate) fn is_homeless(&self, key: &Key) -> bool {
        match &self.rows {
            MovedRows::Units(_) => false,
            MovedRows::Crossing(crossing) => crossing.is_homeless(key),
        }
    }

    /// A condition that is true for exactly the rows that move, in parentheses.
    pub(crate) fn sql(&self, columns: &[&str]) -> String {
        match &self.rows {
            MovedRows::Units(units) => predicate::units_sql(units, &self.types, columns),
            // A reshard supplies its own column names.
            MovedRows::Crossing(crossing) => crossing.sql(),
        }
    }

    /// Whether the condition hashes each row's key, so that no index can be used.
    pub(crate) fn is_computed(&self) -> bool {
        let hashed = |owner: &RowOwner| {
            matches!(owner, RowOwner::ByKey { placement: Placement::Hash(_), .. })
        };
        match &self.rows {
            MovedRows::Units(units) => matches!(units, Units::Slots(_)),
            MovedRows::Crossing(crossing) => hashed(&crossing.from) || hashed(&crossing.to),
        }
    }

    /// Whether this is a reshard, which moves rows without the rows of colocated tables.
    pub(crate) fn is_reshard(&self) -> bool {
        matches!(self.rows, MovedRows::Crossing(_))
    }

    /// Estimates from slot counts the fraction of scanned rows that move; 1 if not hash-sharded.
    pub(crate) fn share(&self) -> f64 {
        let of_slots = |slots: usize| slots as f64 / f64::from(SLOTS);
        match &self.rows {
            MovedRows::Units(Units::Slots(runs)) => {
                of_slots(runs.iter().map(ExactSizeIterator::len).sum())
            }
            MovedRows::Units(
                Units::Interval { .. } | Units::Values(_) | Units::OtherValues { .. },
            ) => 1.0,
            // Of the sender's rows, the receiver gets its share of the new slots.
            MovedRows::Crossing(crossing) => match &crossing.to {
                RowOwner::ByKey { placement: Placement::Hash(map), .. } => {
                    let owners = map.owners();
                    of_slots(owners.iter().filter(|owner| **owner == crossing.target).count())
                }
                RowOwner::ByKey { .. } | RowOwner::Every | RowOwner::One(_) => 1.0,
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slots_tell_how_much_moves() {
        let share = |units: Units| Membership::of(units, &[KeyType::Date]).share();
        assert_eq!(share(Units::Slots(vec![0..4_096, 8_192..12_288])), 0.5);
        assert_eq!(share(Units::Values(Vec::new())), 1.0);
    }
}
