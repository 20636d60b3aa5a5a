//! The result sets of the procedures that plan and simulate a rebalance.

use super::{some, table_of};
use shardline_proxy::operations::OperationTable;
use shardline_rebalancer::plan::RebalancePlan;

pub(super) fn plan_table(plan: &shardline_rebalancer::plan::RebalancePlan) -> OperationTable {
    let columns = [
        ("tables", false),
        ("what", false),
        ("from_shard", false),
        ("to_shard", false),
        ("row_count", true),
        ("bytes", true),
    ];
    let rows = plan.moves.iter().map(|one| {
        vec![
            some(one.tables.join(",")),
            some(&one.what),
            some(&one.from_name),
            some(&one.to_name),
            some(one.rows),
            some(one.bytes),
        ]
    });
    table_of(&columns, rows.collect())
}

/// Returns a plan's load forecast, before and after the rebalance.
pub(super) fn forecast_table(plan: &RebalancePlan) -> OperationTable {
    let forecast = plan.forecast.clone().unwrap_or_default();
    let (now, then) = (&forecast.now, &forecast.then);
    let row = |what: &str, now: f64, then: f64| {
        vec![some(what), some(format!("{now:.4}")), some(format!("{then:.4}"))]
    };
    let mut rows = vec![
        row("transactions seen", forecast.transactions as f64, forecast.transactions as f64),
        row("statements on one shard", now.single_shard_statements, then.single_shard_statements),
        row(
            "transactions over several shards",
            now.distributed_transactions,
            then.distributed_transactions,
        ),
        row("busiest shard by the mean one", now.busiest_by_mean, then.busiest_by_mean),
    ];
    let loads = forecast.shards.iter();
    rows.extend(loads.map(|one| row(&format!("load of {}", one.shard), one.now, one.then)));
    rows.extend(plan.notes.iter().map(|note| vec![some(note), None, None]));
    table_of(&[("what", false), ("today", true), ("afterwards", true)], rows)
}
