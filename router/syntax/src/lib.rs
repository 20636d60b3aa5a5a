//! Syntax trees: sqlparser's for queries, in the servers' dialect, and our own for table definitions.

pub mod cursor;
pub mod ddl;
pub mod dialect;
pub mod trigger;
pub mod walk;
