//! Determines which rows belong to a move, using the catalog model's placement logic: as an SQL
//! condition for the servers, and as a predicate on keys from the binlog.

use crate::spec::{MovedRows, TableSpec};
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
    pub(crate) fn new(spec: &TableSpec) -> Self {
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
            MovedRows::Units(units) => units.iter().any(|it| it.contains(key, &self.types)),
            MovedRows::All => true,
            MovedRows::Crossing(crossing) => crossing.contains(key),
        }
    }

    /// Whether a row with this key would have no owner after the cutover or after a rollback.
    pub(crate) fn is_homeless(&self, key: &Key) -> bool {
        match &self.rows {
            MovedRows::Units(_) | MovedRows::All => false,
            MovedRows::Crossing(crossing) => crossing.is_homeless(key),
        }
    }

    /// A condition that is true for exactly the rows that move, in parentheses.
    pub(crate) fn sql(&self, columns: &[&str]) -> String {
        match &self.rows {
            MovedRows::Units(units) => {
                let each = units.iter().map(|it| predicate::units_sql(it, &self.types, columns));
                each.reduce(|left, right| format!("({left} OR {right})"))
                    .unwrap_or_else(|| "(1 = 0)".into())
            }
            MovedRows::All => "(1 = 1)".to_owned(),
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
            MovedRows::Units(units) => matches!(units.first(), Some(Units::Slots(_))),
            MovedRows::All => false,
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
            MovedRows::Units(units) => {
                let share = |units: &Units| match units {
                    Units::Slots(runs) => of_slots(runs.iter().map(ExactSizeIterator::len).sum()),
                    Units::Interval { .. } | Units::Values(_) | Units::OtherValues { .. } => 1.0,
                };
                units.iter().map(share).sum::<f64>().min(1.0)
            }
            MovedRows::All => 1.0,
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
        let share = |units: Units| Membership { rows: units.into(), types: Vec::new() }.share();
        assert_eq!(share(Units::Slots(vec![0..4_096, 8_192..12_288])), 0.5);
        assert_eq!(share(Units::Values(Vec::new())), 1.0);
    }
}
