//! Schema changes. [`statement`] analyzes a client's statement and registers its change in the catalog,
//! and a [`job`] applies it on the shards. They reach the proxy through [`Cluster`] and [`DdlSession`].

mod host;
pub mod job;
pub mod shard;
pub mod statement;

// These derive the statements that shards get instead of the client's. No I/O.
pub mod alter;
pub mod clauses;
pub mod explicit_defaults;
pub mod foreign_keys;
pub mod held_names;
pub mod index_change;
pub mod index_table;
pub mod information_schema;
pub mod inherited_collation;
pub mod introduced_strings;
pub mod inverse;
pub mod key_changes;
pub mod logged;
pub mod mapping;
pub mod recycle;
pub mod retarget;
mod row_checks;
pub mod row_id;
pub mod sharding;
pub mod spec;
pub mod system_query;
pub mod unique;

pub use host::{Cluster, DdlExecutor, DdlSession, RegisterPrograms};
