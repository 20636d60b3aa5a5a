//! Adapts sqlparser: the servers' dialect, and a traversal of its syntax trees.

pub mod dialect;
pub mod walk;
