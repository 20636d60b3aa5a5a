//! The consistency conditions of clause 3.3.2, as totals for each warehouse or district. The last
//! two compare rows of different warehouses, so they fail if a transaction commits in part.

use super::schema::Scale;
use anyhow::{Result, ensure};
use mysql_async::Opts;
use shardline_tests::sql;
use std::collections::BTreeMap;

/// The grouping columns, an aggregate, and its rows. `$LOADED` is the last order of the load.
type Total = (&'static str, &'static str, &'static str);

const CONDITIONS: [[Total; 2]; 11] = [
    [("w_id", "SUM(w_ytd)", "warehouse"), ("d_w_id", "SUM(d_ytd)", "district")],
    [
        ("d_w_id, d_id", "MAX(d_next_o_id - 1)", "district"),
        ("o_w_id, o_d_id", "MAX(o_id)", "orders"),
    ],
    [
        ("no_w_id, no_d_id", "MAX(no_o_id)", "new_order"),
        ("o_w_id, o_d_id", "MAX(o_id)", "orders WHERE o_carrier_id IS NULL"),
    ],
    [
        ("no_w_id, no_d_id", "MAX(no_o_id) - MIN(no_o_id) + 1", "new_order"),
        ("no_w_id, no_d_id", "COUNT(*)", "new_order"),
    ],
    [("o_w_id, o_d_id", "SUM(o_ol_cnt)", "orders"), ("ol_w_id, ol_d_id", "COUNT(*)", "order_line")],
    [
        ("o_w_id, o_d_id", "COUNT(*)", "orders WHERE o_carrier_id IS NULL"),
        ("no_w_id, no_d_id", "COUNT(*)", "new_order"),
    ],
    [
        ("o_w_id, o_d_id", "SUM(o_ol_cnt)", "orders WHERE o_carrier_id IS NULL"),
        ("ol_w_id, ol_d_id", "COUNT(*)", "order_line WHERE ol_delivery_d IS NULL"),
    ],
    [("d_w_id, d_id", "SUM(d_ytd)", "district"), ("h_w_id, h_d_id", "SUM(h_amount)", "history")],
    [
        ("c_w_id, c_d_id", "SUM(c_balance + c_ytd_payment)", "customer"),
        ("ol_w_id, ol_d_id", "SUM(ol_amount)", "order_line WHERE ol_delivery_d IS NOT NULL"),
    ],
    [
        ("c_w_id, c_d_id", "SUM(c_ytd_payment)", "customer"),
        ("h_c_w_id, h_c_d_id", "SUM(h_amount)", "history"),
    ],
    [
        ("s_w_id", "SUM(s_ytd)", "stock"),
        ("ol_supply_w_id", "SUM(ol_quantity)", "order_line WHERE ol_o_id > $LOADED"),
    ],
];

/// Checks that both totals of each condition are equal, summed over the endpoints.
pub(super) async fn check(endpoints: &[Opts], scale: Scale) -> Result<()> {
    for condition in CONDITIONS {
        let mut differences: BTreeMap<Vec<String>, i64> = BTreeMap::new();
        for endpoint in endpoints {
            let mut session = sql::connect(endpoint.clone()).await?;
            for ((group, total, rows), sign) in condition.into_iter().zip([1, -1]) {
                let rows = rows.replace("$LOADED", &scale.customers.to_string());
                let query = format!("SELECT {total}, {group} FROM {rows} GROUP BY {group}");
                for mut row in sql::rows(&mut session, &query).await? {
                    // Both totals have the same number of decimals.
                    let total: i64 = row.remove(0).replace('.', "").parse()?;
                    *differences.entry(row).or_default() += sign * total;
                }
            }
        }
        ensure!(!differences.is_empty(), "{condition:?} have no rows");
        differences.retain(|_, difference| *difference != 0);
        ensure!(differences.is_empty(), "{condition:?} differ: {differences:?}");
    }
    Ok(())
}
