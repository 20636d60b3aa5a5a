//! Compares the servers' contents byte for byte.

use crate::mover::{
    bench::{Bench, Case},
    columns,
};
use anyhow::{Result, ensure};
use mysql_async::{Conn, Row, Value, prelude::Queryable};
use shardline_binlog::Family;
use shardline_model::predicate;

/// Returns the model's SQL predicate that matches exactly the rows of the units.
pub(crate) fn inside(case: &Case, key: &str) -> String {
    predicate::units_sql(&case.units, std::slice::from_ref(&case.key_type), &[key])
}

/// Returns a select list that exposes every byte of a table's rows.
fn exact(family: Family, table: &str) -> String {
    if table != "t" {
        return "*".to_owned();
    }
    let columns = columns::all(family);
    let exact: Vec<&str> = columns.iter().map(|column| column.exact.as_str()).collect();
    format!("id, HEX(k), `back``tick`, uq, gs, gv, hid, {}", exact.join(", "))
}

async fn rows(
    connection: &mut Conn,
    family: Family,
    table: &str,
    condition: &str,
) -> Result<Vec<Vec<Value>>> {
    let list = exact(family, table);
    let sql = format!("SELECT {list} FROM d.{table} WHERE {condition} ORDER BY 1, 2");
    let rows: Vec<Row> = connection.query(sql).await?;
    Ok(rows.into_iter().map(Row::unwrap).collect())
}

/// Checks that the units' rows are identical on both servers, and returns their count.
pub(crate) async fn same(bench: &Bench, case: &Case) -> Result<usize> {
    let (mut source, mut target) = bench.connect().await?;
    let mut count = 0;
    for (table, key) in &case.tables {
        let inside = inside(case, key);
        let ours = rows(&mut source, bench.family, table, &inside).await?;
        let theirs = rows(&mut target, bench.family, table, &inside).await?;
        count += ours.len();
        ensure!(
            ours.len() == theirs.len(),
            "d.{table}: {} rows, {} on the target",
            ours.len(),
            theirs.len()
        );
        for (ours, theirs) in ours.iter().zip(&theirs) {
            let place = ours.iter().zip(theirs).position(|(ours, theirs)| ours != theirs);
            if let Some(place) = place {
                anyhow::bail!(
                    "d.{table}: column {place} of {:?} is {}, and {} on the target",
                    &ours[..2],
                    ours[place].as_sql(false),
                    theirs[place].as_sql(false)
                );
            }
        }
    }
    Ok(count)
}

/// Returns the rows on one server that are outside the units.
pub(crate) async fn outside(
    connection: &mut Conn,
    case: &Case,
    family: Family,
) -> Result<Vec<Vec<Vec<Value>>>> {
    let mut all = Vec::new();
    for (table, key) in &case.tables {
        let condition = format!("NOT {}", inside(case, key));
        all.push(rows(connection, family, table, &condition).await?);
    }
    Ok(all)
}

/// Counts the units' rows on one server.
pub(crate) async fn count(connection: &mut Conn, case: &Case) -> Result<u64> {
    let mut count = 0;
    for (table, key) in &case.tables {
        let sql = format!("SELECT COUNT(*) FROM d.{table} WHERE {}", inside(case, key));
        let rows: Option<u64> = connection.query_first(sql).await?;
        count += rows.unwrap_or(0);
    }
    Ok(count)
}
