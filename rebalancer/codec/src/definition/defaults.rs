//! Reads the stored defaults of columns, and keeps them through an `ALTER TABLE`.

use super::stored_default_clauses;
use crate::{ColumnCodec, Query, ReadError, query::text};
use shardline_lexer::SqlMode;
use shardline_model::sql::{quote_identifier, quote_string};
use shardline_syntax::ddl::{AlterTable, Column, ShownTable, set_default};

/// Any `ALTER TABLE` rounds the defaults of `FLOAT` columns to 6 digits, and computes constant default
/// expressions again. Returns the statement with the clauses that prevent it, and any other statement
/// as it is. It must not redefine such a column.
///
/// # Errors
/// A query fails, as when the table does not exist, or does not give a default's value.
pub async fn keeping_defaults<Q: Query>(
    server: &mut Q,
    sql: &str,
) -> Result<String, ReadError<Q::Error>> {
    let mut kept = sql.to_owned();
    let alter = sql
        .starts_with("ALTER TABLE ")
        .then(|| AlterTable::parse(sql.as_bytes(), SqlMode::default()));
    let Some(name) = alter.flatten().map(|it| it.name) else { return Ok(kept) };
    let table = &sql[name.span.clone()];

    let rows = server.query(format!("SHOW CREATE TABLE {table}").as_bytes()).await?;
    let create = rows.first().map(|row| text(row, 1)).unwrap_or_default();
    let shown = ShownTable::parse(&create);
    for (column, printed) in Vec::from_iter(shown.float_defaults()) {
        if let Some(exact) = unrounded_default(server, table, column, printed).await? {
            kept += &set_default(column, &exact);
        }
    }
    if shown.columns().any(|it| it.constant_default(create.as_bytes()).is_some()) {
        let database = match name.database {
            Some(database) => database,
            None => text(&server.query(b"SELECT DATABASE()").await?.concat(), 0),
        };
        kept += &stored_default_clauses(server, &database, &name.table).await?;
    }
    Ok(kept)
}

/// Returns the literal of a `FLOAT` column's default, if the `printed` one is another number.
pub(super) async fn unrounded_default<Q: Query>(
    server: &mut Q,
    table: &str,
    column: &str,
    printed: &str,
) -> Result<Option<String>, ReadError<Q::Error>> {
    let codec = ColumnCodec::Float;
    let default = codec.select(&format!("DEFAULT({})", quote_identifier(column)));
    let value = evaluate(server, table, &default).await?;
    let exact = String::from_utf8_lossy(&codec.literal(Some(&value))).into_owned();
    let bits = |text: &str| text.parse::<f64>().map(|it| (it as f32).to_bits());
    Ok((bits(printed.trim_matches('\'')) != bits(&exact)).then_some(exact))
}

/// Whether all of these columns have a default.
pub(super) async fn have_defaults<Q: Query>(
    server: &mut Q,
    table: &str,
    columns: &[&Column],
) -> Result<bool, Q::Error> {
    const NO_DEFAULT_FOR_FIELD: &str = "1364";
    let calls = columns.iter().map(|it| format!("DEFAULT({})", quote_identifier(&it.name)));
    let select = format!("SELECT {} FROM {table} LIMIT 0", Vec::from_iter(calls).join(", "));
    // That waits for no table lock, but a server may have no room for it.
    let prepare = format!("PREPARE shardline_defaults FROM {}", quote_string(&select));
    if server.query(prepare.as_bytes()).await.is_ok() {
        return server.query(b"DEALLOCATE PREPARE shardline_defaults").await.map(|_| true);
    }
    let Err(error) = server.query(select.as_bytes()).await else { return Ok(true) };
    match server.query(b"SHOW ERRORS").await {
        Ok(rows) if rows.iter().any(|row| text(row, 1) == NO_DEFAULT_FOR_FIELD) => Ok(false),
        _ => Err(error),
    }
}

/// Evaluates a constant over a table. In WHERE, that happens even if it has no rows.
pub(super) async fn evaluate<Q: Query>(
    server: &mut Q,
    table: &str,
    constant: &str,
) -> Result<Vec<u8>, ReadError<Q::Error>> {
    server.query(b"SET @shardline_default = NULL").await?;
    let condition = format!("LENGTH(@shardline_default := {constant}) >= 0");
    server.query(format!("SELECT 1 FROM {table} WHERE {condition} LIMIT 1").as_bytes()).await?;
    let rows = server.query(b"SELECT @shardline_default").await?;
    rows.first().and_then(|row| Some(row.first()?.as_ref()?.to_vec())).ok_or_else(|| {
        ReadError::Inexact { table: table.to_owned(), reason: format!("{constant} has no value") }
    })
}
