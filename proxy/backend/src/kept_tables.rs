//! The empty temporary tables that a connection keeps between statements. They hide real tables, so
//! such a connection has a pool class of its own.

use shardline_model::id::Epoch;

/// A temporary table that a later statement may reuse.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeptTable {
    /// The quoted name, with the database.
    pub name: String,
    /// Equal for tables that were created in the same way.
    pub signature: String,
}

/// A connection's kept tables.
#[derive(Clone, Debug, Default)]
pub struct KeptTables {
    /// The catalog's last epoch that affected plans, when they were created.
    pub planned: Epoch,
    /// The tables, least recently used first.
    pub tables: Vec<KeptTable>,
}
