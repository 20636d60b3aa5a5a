//! The decisions of compute plans and staged writes: which rows to fetch and lock, in which order,
//! and how to write them on another server. No I/O; `docs/internals/query-planning.md` has the
//! design.

pub mod definition;
pub mod fetch_order;
pub mod keys;
pub mod literal;
pub mod row_choice;
