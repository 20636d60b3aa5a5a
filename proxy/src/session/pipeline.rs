//! The way of a statement: plan it, wait for holds and locks, rewrite it, dispatch it, retry it.

pub(crate) mod computed;
pub(super) mod held;
mod indexed;
mod large;
mod noting;
pub(super) mod planned;
mod query;
mod reads;
mod repeat;
mod replicas;
mod rewritten;
pub(super) mod rights;
pub(super) mod row_counts;
mod sample;
pub(crate) mod self_check;
mod short;
