//! The decisions of compute plans and staged writes: which rows to fetch and lock, and in which
//! order. No I/O; `docs/internals/query-planning.md` has the design.

pub mod definition;
pub mod fetch_order;
pub mod keys;
pub mod row_choice;
