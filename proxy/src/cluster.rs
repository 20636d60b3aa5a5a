//! Services that all sessions of a proxy share, and [`context::Shared`], which holds them. Nothing
//! here knows about a session or an executor.

pub mod auto_increment;
pub(crate) mod context;
pub(crate) mod definers;
pub(crate) mod guard_waiters;
pub mod holds;
pub(crate) mod memos;
pub mod panics;
pub mod peers;
pub(crate) mod policies;
pub(crate) mod self_checks;
pub(crate) mod sessions;
pub(crate) mod table_locks;
