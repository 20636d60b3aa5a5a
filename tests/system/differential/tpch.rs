//! Compares the 22 TPC-H queries under two sharding layouts.

use crate::differential::{
    answer::Statement,
    number,
    pair::{Bench, Seen},
};
use anyhow::Result;
use shardline_tests::{
    sql,
    tpch::{self, Layout},
};

/// Scale factor: about 12,000 line items.
const SCALE: f64 = 0.002;

pub(crate) async fn run(bench: &Bench) -> Result<Seen> {
    let scale = SCALE * number("SHARDLINE_TPCH", 1) as f64;
    let mut seen = Seen::default();
    for layout in [Layout::ByOrder, Layout::ByPart] {
        let database = format!("tpch_{layout:?}").to_lowercase();
        let mut pair = bench.pair().await?;
        pair.both(&[&format!("CREATE DATABASE {database}"), &format!("USE {database}")]).await?;
        for (plain, sharded) in
            tpch::create(Layout::Plain, scale).iter().zip(tpch::create(layout, scale))
        {
            sql::run(&mut pair.plain, &[plain]).await?;
            sql::run(&mut pair.sharded, &[&sharded]).await?;
        }
        for insert in tpch::fill(scale) {
            pair.set(&insert).await?;
        }
        for (number, query) in (1..).zip(tpch::queries()) {
            let statement = Statement {
                ordered: true,
                strict: false,
                origins: false,
                ..Statement::text(query)
            };
            let rows = pair.seen.rows;
            pair.check(&format!("{database} {number}"), &statement).await?;
            let rows = pair.seen.rows - rows;
            // What query 11 looks for is rarer in more data.
            if rows == 0 && (scale <= SCALE || number != 11) {
                pair.seen.differences.push(format!("{database} {number}: it says nothing"));
            }
        }
        pair.both(&[&format!("DROP DATABASE {database}")]).await?;
        seen.add(pair.close().await?);
    }
    Ok(seen)
}
