//! Services that all sessions of a proxy share, and [`context::Shared`], which holds them. Nothing
//! here knows about a session or an executor.

pub mod auto_increment;
pub(crate) mod built_in_functions;
pub(crate) mod collations;
pub(crate) mod context;
pub(crate) mod definers;
pub(crate) mod exact_definition;
pub(crate) mod guard_waiters;
pub mod holds;
pub(crate) mod memos;
pub mod panics;
pub mod peers;
pub(crate) mod policies;
pub(crate) mod programs;
pub(crate) mod propagation;
pub(crate) mod schema;
pub(crate) mod schema_change;
pub(crate) mod self_checks;
pub(crate) mod sessions;
pub(crate) mod stream;
pub(crate) mod table_cache;
pub(crate) mod table_locks;

pub use shardline_registry as registry;
pub(crate) use shardline_registry::worker;
