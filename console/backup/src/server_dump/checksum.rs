//! Verifies a loaded dump. Both servers hash each row without the codec, so any value that the load
//! has changed shows, such as a stored generated one that its expression no longer gives.

use shardline_admin::error::OperationError;
use shardline_codec::definition::TableSchema;
use shardline_model::sql::quote_string;
use shardline_mysql::connection::{Connection, text};
use shardline_replicate::verify::row_hash;

/// The names of the tables that differ, separated by zero bytes.
const DIFFERING: &str = "@shardline_differing";

/// The sum of the hashes of a table's rows.
pub(super) struct TableChecksum {
    /// The expression for a row's hash, a 60-bit number.
    pub(super) expression: String,
    sum: u128,
}

impl TableChecksum {
    pub(super) fn new(table: &TableSchema) -> Self {
        let expression = match table.stored_columns().next() {
            Some(_) => format!("CAST(CONV(LEFT({}, 15), 16, 10) AS UNSIGNED)", row_hash(table)),
            None => "1".to_owned(),
        };
        Self { expression, sum: 0 }
    }

    /// Adds a selected value of the expression.
    pub(super) fn add(&mut self, hash: Option<&[u8]>) {
        self.sum += hash.and_then(|it| str::from_utf8(it).ok()?.parse().ok()).unwrap_or(0);
    }

    /// The statement that records a difference. `history` is the clause after the table's name.
    pub(super) fn statement(&self, table: &str, history: &str) -> String {
        let Self { expression, sum } = self;
        format!(
            "SET {DIFFERING} = CONCAT_WS(x'00', {DIFFERING}, (SELECT {} FROM {table}{history} \
             HAVING IFNULL(SUM({expression}), 0) <> {sum}))",
            quote_string(table)
        )
    }
}

/// Returns the quoted names of the tables whose rows differ, in the session that has loaded a dump.
///
/// # Errors
/// The query fails.
pub async fn differing_tables(loader: &mut Connection) -> Result<Vec<String>, OperationError> {
    let read = loader.one(&format!("SELECT CAST({DIFFERING} AS BINARY)")).await;
    let read = read.map_err(|it| OperationError::failed("load", format!("cannot verify: {it}")))?;
    let names = read.rows.first().and_then(|row| text(row, 0)).unwrap_or_default();
    Ok(names.split('\0').filter(|it| !it.is_empty()).map(str::to_owned).collect())
}

/// What to tell the operator about such a table.
pub fn difference_note(table: &str) -> String {
    format!(
        "the copy of {table} has other values than the original, which no INSERT can store: stored \
         generated values that their expressions no longer give, digits beyond the scale of a FLOAT \
         or DOUBLE, or empty geometries"
    )
}
