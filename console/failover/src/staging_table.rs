//! The names of the tables in `_shardline` into which scripts load saved rows. The rows' owner may have
//! changed by then, so the data repair takes them from there. No I/O.

use shardline_meta_client::generation::ClusterIdentity;
use shardline_model::{catalog::Catalog, id::TableId};
use std::fmt;

const PREFIX: &str = "saved_rows_";
/// Digits of the cluster's id in a name.
const CLUSTER_DIGITS: usize = 8;

/// `saved_rows_TABLE_CLUSTER_COPY`, or `saved_rows_TABLE` from a script that names no cluster.
/// Those of one table are ordered by the time at which they were saved.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct StagingTable {
    /// The table whose rows it has.
    pub table: TableId,
    /// A number for each copy of its rows, which rises with time, and the cluster in which `table` has that id.
    origin: Option<(u64, String)>,
}

fn cluster_of(catalog: &Catalog) -> String {
    ClusterIdentity::of(catalog)
        .map(|it| it.id.chars().take(CLUSTER_DIGITS).collect())
        .unwrap_or_default()
}

impl StagingTable {
    /// Copies need tables of their own, because they may differ in their columns and in their values.
    pub(crate) fn new(catalog: &Catalog, table: TableId, copy: u64) -> Self {
        Self { table, origin: Some((copy, cluster_of(catalog))) }
    }

    /// Returns `None` for the name of any other table.
    pub fn parse(name: &str) -> Option<Self> {
        let parts = Vec::from_iter(name.strip_prefix(PREFIX)?.split('_'));
        let origin = match parts[1..] {
            [] => None,
            [cluster, copy] if cluster.bytes().all(|it| it.is_ascii_hexdigit()) => {
                Some((copy.parse().ok()?, cluster.to_owned()))
            }
            _ => return None,
        };
        Some(Self { table: TableId(parts[0].parse().ok()?), origin })
            .filter(|it| it.to_string() == name)
    }

    /// Whether another cluster has saved the rows, so that their table's id may mean another table.
    pub fn is_foreign(&self, catalog: &Catalog) -> bool {
        self.origin.as_ref().is_some_and(|(_, cluster)| *cluster != cluster_of(catalog))
    }
}

impl fmt::Display for StagingTable {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{PREFIX}{}", self.table.0)?;
        self.origin.iter().try_for_each(|(copy, cluster)| write!(out, "_{cluster}_{copy}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_names_in_stored_scripts_are_read() {
        let catalog = Catalog::default();
        for (name, is_foreign) in [
            ("saved_rows_7", false),
            ("saved_rows_7__1798900000000001", false),
            ("saved_rows_7_0a1b2c3d_1798900000000001", true),
        ] {
            let staging = StagingTable::parse(name).expect(name);
            assert_eq!((staging.table, staging.is_foreign(&catalog)), (TableId(7), is_foreign));
        }
        for name in ["saved_rows_", "saved_rows_07", "saved_rows_7_old", "saved_rows_7_`_1"] {
            assert_eq!(StagingTable::parse(name), None, "{name}");
        }
    }
}
