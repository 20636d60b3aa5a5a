//! Tests branch compensation on real servers: rows are restored exactly and once, or are left
//! unchanged and reported.

pub(crate) mod bench;
mod branch_resolution;
mod resolving;
mod stuck;
