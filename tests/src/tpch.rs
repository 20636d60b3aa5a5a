//! The TPC-H tables with generated rows, and its 22 queries: a join-heavy decision-support
//! workload. Schemas, keys and distributions follow the specification, as do the correlations
//! between dates, prices and flags; text columns are shorter.

mod rows;

use std::fmt::Write;

/// Returns the 22 queries in order. Each is one SELECT; the query that the benchmark writes with a
/// view uses a common table expression instead.
pub fn queries() -> Vec<&'static str> {
    let text = include_str!("tpch/queries.sql");
    text.split(";\n").map(str::trim).filter(|query| !query.is_empty()).collect()
}

/// How the tables are sharded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Layout {
    /// No sharding clauses, for a single server.
    Plain,
    /// Line items colocated with orders and `partsupp` with parts, all by hash.
    ByOrder,
    /// Line items and `partsupp` with parts, orders with customers by range, suppliers broadcast.
    ByPart,
}

/// The tables, referenced ones first.
const TABLES: [&str; 8] =
    ["region", "nation", "supplier", "part", "customer", "partsupp", "orders", "lineitem"];

/// Returns CREATE TABLE statements for all tables. A `scale` of 1 is 1 GB.
pub fn create(layout: Layout, scale: f64) -> Vec<String> {
    let third = rows::counts(scale).customers / 3;
    let ranges = format!(
        "(VALUES LESS THAN ({}) ON s1, VALUES LESS THAN ({}) ON s2, VALUES LESS THAN (MAXVALUE) ON s3)",
        third,
        2 * third
    );
    let spread = |table: &str| match (layout, table) {
        (Layout::Plain, _) => String::new(),
        (_, "region" | "nation") | (Layout::ByPart, "supplier") => "BROADCAST".to_owned(),
        (Layout::ByOrder, "supplier") => "SHARD BY HASH (s_suppkey)".to_owned(),
        (_, "part") => "SHARD BY HASH (p_partkey)".to_owned(),
        (_, "partsupp") => "SHARD BY HASH (ps_partkey) COLOCATE (part)".to_owned(),
        (Layout::ByOrder, "customer") => "SHARD BY HASH (c_custkey)".to_owned(),
        (Layout::ByOrder, "orders") => "SHARD BY HASH (o_orderkey)".to_owned(),
        (Layout::ByOrder, _) => "SHARD BY HASH (l_orderkey) COLOCATE (orders)".to_owned(),
        (Layout::ByPart, "customer") => format!("SHARD BY RANGE (c_custkey) {ranges}"),
        (Layout::ByPart, "orders") => "SHARD BY RANGE (o_custkey) COLOCATE (customer)".to_owned(),
        (Layout::ByPart, _) => "SHARD BY HASH (l_partkey) COLOCATE (part)".to_owned(),
    };
    let text = include_str!("tpch/tables.sql");
    let statements = text.split(";\n").map(str::trim).filter(|statement| !statement.is_empty());
    statements.zip(TABLES).map(|(create, table)| format!("{create} {}", spread(table))).collect()
}

/// Returns INSERT statements for all rows, in batches of several hundred.
pub fn fill(scale: f64) -> impl Iterator<Item = String> {
    const ROWS: usize = 500;
    TABLES.into_iter().flat_map(move |table| {
        let mut rows = rows::of(table, scale).peekable();
        std::iter::from_fn(move || {
            rows.peek()?;
            let mut insert = format!("INSERT INTO {table} VALUES ");
            for (number, row) in rows.by_ref().take(ROWS).enumerate() {
                let comma = if number == 0 { "" } else { ", " };
                // Into a String it never fails.
                let _ = write!(insert, "{comma}({row})");
            }
            Some(insert)
        })
    })
}
