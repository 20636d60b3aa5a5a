//! Reads the copy of a table that stays, before another is deleted. A server that serves may still have
//! lost the table's file, or have a damaged page.

use crate::{error::MoveError, session::Session};
use shardline_binlog::literal;
use shardline_model::sql::{quote_identifier, quote_qualified};
use shardline_mysql::connection::text;
use shardline_replicate::chunk::{Chunker, KeyedTable};

/// Rows read per statement, without and with long values.
const ROWS: u64 = 20_000;
const LONG_ROWS: u64 = 1_000;
const WHAT: &str = "reading the serving copy";

/// Reads at most `chunks_max` chunks of rows, with the values that are stored off their pages.
pub(crate) async fn read(
    session: &mut Session,
    database: &str,
    table: &str,
    rows: &KeyedTable,
    chunks_max: u64,
) -> Result<(), MoveError> {
    let read = async {
        let columns = long_columns(session, database, table).await?;
        let lengths =
            Vec::from_iter(columns.iter().map(|it| format!("SUM(LENGTH({it}))"))).join(", ");
        let mut chunker = Chunker::new(rows, Vec::new());
        let chunk_rows = if columns.is_empty() { ROWS } else { LONG_ROWS };
        for _ in 0..chunks_max {
            let Some(range) = chunker.next(session, chunk_rows).await? else { break };
            if !columns.is_empty() {
                let sql =
                    format!("SELECT {lengths} FROM {} WHERE {}", rows.from, rows.within(&range));
                session.one(WHAT, &sql).await?;
            }
        }
        Ok::<_, MoveError>(())
    };
    read.await.map_err(|error| {
        if error.is_retryable() {
            return error;
        }
        MoveError::LastCopy { table: quote_qualified(database, table), cause: error.to_string() }
    })
}

/// The quoted names of the columns whose values InnoDB may store off the row's page.
async fn long_columns(
    session: &mut Session,
    database: &str,
    table: &str,
) -> Result<Vec<String>, MoveError> {
    let [database, table] = [database, table].map(|it| literal::text("utf8mb4", it.as_bytes()));
    let sql = format!(
        "SELECT column_name FROM information_schema.columns \
         WHERE table_schema = {database} AND table_name = {table} AND extra NOT LIKE '%VIRTUAL%' \
         AND (character_octet_length >= 255 OR data_type REGEXP 'json|geom|point|linestring|polygon')"
    );
    let rows = session.one(WHAT, &sql).await?.rows;
    Ok(rows.iter().filter_map(|row| text(row, 0)).map(|it| quote_identifier(&it)).collect())
}
