//! The name by which definitions and statements refer to a table.

/// A table's full name.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct TableName {
    /// The database; empty if the input names none.
    pub database: String,
    /// The table.
    pub table: String,
}
