//! MariaDB computes a constant `DEFAULT (expression)` when it creates or alters the table, and prints
//! only the expression. That text may have another value in another session, or even in the same.
//! `DEFAULT(column)` computes it again, and overwrites the open table's value. Only `COM_FIELD_LIST`
//! shows the stored one.

use super::{PROBE_KEY, direct_connection, shown::PrintedTable, string_literal};
use crate::{
    Query, ReadError,
    query::{Row, bytes, text},
};
use shardline_model::{
    er,
    sql::{quote_identifier, quote_qualified},
};
use shardline_mysql::connection::{Connection, Error};
use shardline_syntax::ddl::set_default;
use std::ops::Range;

const PROBE: &str = "_shardline_default";

/// A default whose expression does not give the stored value.
pub(super) struct ChangedDefault {
    column: String,
    /// The expression's place in the printed definition.
    pub(super) span: Range<usize>,
    /// A default that has the stored value in every session.
    pub(super) exact: String,
}

/// Returns the `ALTER TABLE` clauses, each after a comma, that replace such expressions by their values.
///
/// # Errors
/// A statement fails, as when the table does not exist.
pub async fn stored_default_clauses<Q: Query>(
    server: &mut Q,
    database: &str,
    table: &str,
) -> Result<String, ReadError<Q::Error>> {
    let show = format!("SHOW CREATE TABLE {}", quote_qualified(database, table));
    let create = server.query(show.as_bytes()).await?.concat();
    let shown = PrintedTable::parse(bytes(&create, 1).to_vec()).map_err(|error| {
        ReadError::Inexact { table: quote_qualified(database, table), reason: error.to_string() }
    })?;
    let changed = changed_defaults(server, (database, table), &shown).await?;
    Ok(changed.iter().map(|it| set_default(&it.column, &it.exact)).collect())
}

/// Returns the defaults that a copy of `shown` would change. Most tables need no query for that.
pub(super) async fn changed_defaults<Q: Query>(
    server: &mut Q,
    (database, table): (&str, &str),
    shown: &PrintedTable,
) -> Result<Vec<ChangedDefault>, ReadError<Q::Error>> {
    let has_any = shown.columns.iter().any(|it| it.constant_default(&shown.sql).is_some());
    let is_wanted = has_any && !shown.is_temporary();
    let Some(endpoint) = is_wanted.then(|| server.endpoint()).flatten() else {
        return Ok(Vec::new());
    };
    let read = async {
        let Some(mut connection) = direct_connection(&endpoint, database).await? else {
            return Ok(Vec::new());
        };
        let changed = compare(&mut connection, table, shown).await;
        connection.quit();
        changed
    };
    Box::pin(read).await.map_err(|error: Error| ReadError::Inexact {
        table: quote_qualified(database, table),
        reason: format!("cannot read the values of its default expressions: {error}"),
    })
}

async fn compare(
    connection: &mut Connection,
    table: &str,
    shown: &PrintedTable,
) -> Result<Vec<ChangedDefault>, Error> {
    // Neither command waits for a table lock.
    let stored = connection.stored_defaults(table).await?;
    let describe = format!("SHOW FULL COLUMNS FROM {}", quote_identifier(table));
    let described = connection.one(&describe).await?.rows;

    let mut changed = Vec::new();
    for column in &shown.columns {
        let name = column.name.as_bytes();
        let (Some(span), Some((_, stored)), Some(row)) = (
            column.constant_default(&shown.sql),
            stored.iter().find(|it| it.0 == name),
            described.iter().find(|row| bytes(row, 0) == name),
        ) else {
            continue;
        };
        let expression = shown.text(span.clone()).unwrap_or_default();
        if differs_in_copy(connection, row, &expression, stored.as_deref()).await? {
            let exact = match stored {
                Some(value) => literal(connection, &column.type_name, &text(row, 2), value).await?,
                None => "NULL".to_owned(),
            };
            changed.push(ChangedDefault { column: column.name.clone(), span, exact });
        }
    }
    Ok(changed)
}

/// Whether a new column like `row` of `SHOW FULL COLUMNS` stores another value for the expression.
async fn differs_in_copy(
    connection: &mut Connection,
    row: &Row,
    expression: &str,
    stored: Option<&[u8]>,
) -> Result<bool, Error> {
    let collation = text(row, 2);
    let collate = if collation.is_empty() { collation } else { format!("COLLATE {collation}") };
    let null = if bytes(row, 3) == b"YES" { "NULL" } else { "NOT NULL" };
    let create = format!(
        "CREATE OR REPLACE TEMPORARY TABLE {PROBE} ({PROBE_KEY} INT DEFAULT 0 PRIMARY KEY, \
         value {} {collate} {null} DEFAULT {expression})",
        text(row, 1)
    );
    match connection.one(&create).await {
        Err(Error::Refused(error)) if error.code == er::INVALID_DEFAULT => return Ok(true),
        created => created?,
    };
    let fresh = connection.stored_defaults(PROBE).await?.pop().and_then(|it| it.1);
    if fresh.as_deref() == stored {
        return Ok(false);
    }

    // The server may compute it for each row, and then does not use the stored value.
    let insert = format!("INSERT INTO {PROBE} () VALUES (); SELECT value FROM {PROBE}");
    Ok(connection.one(&insert).await?.rows.concat() == [fresh])
}

/// Writes a value as the server prints a default of that type.
async fn literal(
    connection: &mut Connection,
    type_name: &str,
    collation: &str,
    value: &[u8],
) -> Result<String, Error> {
    let printed = String::from_utf8_lossy(value);
    Ok(match type_name {
        // A literal would depend on the time zone of the session that uses it.
        "timestamp" if !printed.starts_with("0000") => {
            let seconds = connection.one(&format!("SELECT UNIX_TIMESTAMP('{printed}')")).await?;
            format!("from_unixtime({})", seconds.text(0).unwrap_or_default())
        }
        "timestamp" | "datetime" | "date" | "time" | "uuid" | "inet4" | "inet6" => {
            format!("'{printed}'")
        }
        "bit" => format!("b'{:b}'", value.iter().fold(0_u64, |all, it| all << 8 | u64::from(*it))),
        "decimal" | "float" | "double" | "year" => printed.into_owned(),
        _ if type_name.ends_with("int") && !type_name.ends_with("point") => printed.into_owned(),
        _ => string_literal(value, collation.split('_').next().unwrap_or_default()),
    })
}
