//! The errors that clients receive, and the ways in which a statement can fail.

pub(crate) mod failure;

pub use shardline_error::{RetryClass, SqlError};
