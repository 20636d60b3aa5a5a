//! Estimates how many rows a copy has. Server statistics can be off by half after a bulk load, so
//! rows are counted where that is affordable.

use crate::{error::MoveError, session::Session, table::Table};
use shardline_binlog::literal;

const WHAT: &str = "estimating the rows to copy";
/// Tables with up to this many rows by their statistics are counted. That reads one index, and takes
/// a few percent of the time of the copy.
const COUNTED_ROWS_MAX: f64 = 50e6;
/// Up to this many rows, the count evaluates a hash condition. Beyond it, slots are about even.
const HASHED_ROWS_MAX: f64 = 200e3;

/// Estimates the number of moving rows.
pub(crate) async fn estimated_rows(session: &mut Session, table: &Table) -> Result<f64, MoveError> {
    let text = |name: &str| literal::text("utf8mb4", name.as_bytes());
    let statistics = format!(
        "SELECT TABLE_ROWS FROM information_schema.TABLES \
         WHERE TABLE_SCHEMA = {} AND TABLE_NAME = {}",
        text(&table.definition.database),
        text(&table.definition.table)
    );
    let (rows, name) = (number(session, &statistics).await?, &table.sql_name);
    let (count, share) = (format!("SELECT COUNT(*) FROM {name}"), table.units.share());
    match (table.units.is_computed(), rows <= COUNTED_ROWS_MAX) {
        (true, true) if rows > HASHED_ROWS_MAX => Ok(number(session, &count).await? * share),
        (_, true) => number(session, &format!("{count} WHERE {}", table.rows.filter)).await,
        (true, false) => Ok(rows * share),
        (false, false) => {
            // The optimizer knows how much of an index a condition covers. The column order differs
            // between MariaDB and MySQL; `rows` is the largest number.
            let sql = format!("EXPLAIN SELECT 1 FROM {name} WHERE {}", table.rows.filter);
            let answer = session.one(WHAT, &sql).await?;
            let numbers = (0..answer.rows.first().map_or(0, Vec::len))
                .filter_map(|place| answer.text(place)?.parse::<f64>().ok());
            Ok(numbers.fold(0.0, f64::max))
        }
    }
}

async fn number(session: &mut Session, sql: &str) -> Result<f64, MoveError> {
    Ok(session.one(WHAT, sql).await?.text(0).and_then(|text| text.parse().ok()).unwrap_or(0.0))
}
