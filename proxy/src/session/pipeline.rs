//! The way of a statement: plan it, wait for holds and locks, rewrite it, dispatch it, retry it.

mod annotate;
mod compensated_rows;
pub(crate) mod compute_plan;
pub(super) mod cutover_wait;
mod dispatch;
mod fast_path;
pub(super) mod import;
mod index_lookup;
mod large_statement;
pub(super) mod planned;
pub(super) mod policy;
pub(super) mod privileges;
mod query;
mod read_consistency;
mod rejection;
mod replaced_rows;
mod replicas;
mod retry;
mod rewrite;
pub(crate) mod row_by_row;
pub(super) mod row_counts;
pub(super) mod sample;
pub(crate) mod self_check;
mod time_zone_log;
mod unique_checks;
mod unlocked_reads;
mod views;
