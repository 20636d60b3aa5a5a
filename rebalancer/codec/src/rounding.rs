//! Finds the floating-point values that a server's own copy of a table changes, as `ALTER TABLE` makes one.

use crate::{
    Query,
    definition::{ColumnSchema, TableSchema},
};
use shardline_model::sql::{quote_identifier, quote_qualified};
use shardline_syntax::ddl::ShownTable;

/// Returns a column with digits beyond its scale, which an in-place `ALTER TABLE` has left. The session
/// must have the [`crate::SESSION`] settings.
///
/// # Errors
/// A statement fails.
pub async fn unrounded_column<'t, Q: Query>(
    server: &mut Q,
    table: &'t TableSchema,
) -> Result<Option<&'t ColumnSchema>, Q::Error> {
    let scaled = ShownTable::parse(&table.create).fixed_scale_columns();
    let probe = quote_qualified(&table.database, "_shardline_rounded");
    for column in table.columns.iter().filter(|it| scaled.iter().any(|own| own.name == it.name)) {
        let value = format!("{} * 1e0", quote_identifier(&column.name));
        let statements = [
            format!("DROP TEMPORARY TABLE IF EXISTS {probe}"),
            format!(
                "CREATE TEMPORARY TABLE {probe} (kept DOUBLE, rounded {}) ENGINE=InnoDB",
                column.declared_type
            ),
            // A higher level would lock the rows.
            "SET TRANSACTION ISOLATION LEVEL READ COMMITTED".to_owned(),
            format!(
                "INSERT IGNORE INTO {probe} SELECT {value}, {value} FROM {}",
                table.qualified()
            ),
        ];
        for sql in statements {
            server.query(sql.as_bytes()).await?;
        }
        let differing = format!("SELECT 1 FROM {probe} WHERE kept <> rounded * 1e0 LIMIT 1");
        if !server.query(differing.as_bytes()).await?.is_empty() {
            return Ok(Some(column));
        }
    }
    Ok(None)
}

/// Returns a `FLOAT` column with a negative zero, whose sign MariaDB's `ALGORITHM=COPY` drops.
///
/// # Errors
/// A statement fails.
pub async fn negative_zero_column<'t, Q: Query>(
    server: &mut Q,
    table: &'t TableSchema,
) -> Result<Option<&'t ColumnSchema>, Q::Error> {
    for column in table.stored_columns().filter(|it| it.data_type == "float") {
        let sql = format!(
            "SELECT 1 FROM {1} WHERE {0} * 1e0 = 0 AND ATAN2({0}, -1) < 0 \
             AND VERSION() LIKE '%MariaDB%' LIMIT 1",
            quote_identifier(&column.name),
            table.qualified()
        );
        if !server.query(sql.as_bytes()).await?.is_empty() {
            return Ok(Some(column));
        }
    }
    Ok(None)
}
