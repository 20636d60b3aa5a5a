//! Runs a statement on the oracle and on the subject, and reports the first difference.

use anyhow::{Context, Result, bail, ensure};
use mysql_async::{Conn, Error, Row, ServerError, Value, prelude::Queryable};

/// A statement's rows, or the server's error.
pub(super) async fn outcome(on: &mut Conn, sql: &[u8]) -> Result<Result<Vec<Row>, ServerError>> {
    match on.query(sql).await {
        Ok(rows) => Ok(Ok(rows)),
        Err(Error::Server(error)) => Ok(Err(error)),
        Err(error) => Err(error.into()),
    }
}

/// Requires the same rows in any order, or the same error number. Returns whether it succeeded.
pub(super) async fn same(oracle: &mut Conn, subject: &mut Conn, sql: &str) -> Result<bool> {
    match (outcome(oracle, sql.as_bytes()).await?, outcome(subject, sql.as_bytes()).await?) {
        (Ok(expected), Ok(found)) => {
            same_rows(expected, found).with_context(|| format!("{sql:.300}")).map(|()| true)
        }
        (Err(expected), Err(found)) if expected.code == found.code => {
            println!("both sides: {expected}");
            Ok(false)
        }
        (expected, found) => {
            bail!("{sql:.300}: expected error {:?}, found {:?}", expected.err(), found.err())
        }
    }
}

/// Compares a query's values as stored: the binary protocol rounds no number, and no text is
/// converted.
pub(crate) async fn same_bytes(oracle: &mut Conn, subject: &mut Conn, sql: &str) -> Result<()> {
    let read = async |on: &mut Conn| {
        on.query_drop("SET character_set_results = binary").await?;
        on.exec::<Row, _, _>(sql, ()).await
    };
    let compared = async { same_rows(read(oracle).await?, read(subject).await?) };
    compared.await.with_context(|| sql.to_owned())
}

fn same_rows(expected: Vec<Row>, found: Vec<Row>) -> Result<()> {
    let columns = expected.first().map(Row::columns).unwrap_or_default();
    let [expected, found] = [expected, found].map(|rows| {
        let texts = |row: Row| row.unwrap().iter().map(text).collect();
        let mut rows: Vec<Vec<String>> = rows.into_iter().map(texts).collect();
        rows.sort();
        rows
    });
    for (expected, found) in expected.iter().zip(&found) {
        ensure!(expected.len() == found.len(), "expected {expected:?}, found {found:?}");
        for ((column, was), is) in columns.iter().zip(expected).zip(found) {
            let (row, column) = (&expected[0], column.name_str());
            ensure!(was == is, "row {row}, column {column}: expected {was:.600}, found {is:.600}");
        }
    }
    ensure!(expected.len() == found.len(), "{} rows, not {}", found.len(), expected.len());
    Ok(())
}

fn text(value: &Value) -> String {
    match value {
        Value::Bytes(bytes) => format!("'{}'", bytes.escape_ascii()),
        Value::Float(number) => format!("{number:?}"),
        Value::Double(number) => format!("{number:?}"),
        other => other.as_sql(true),
    }
}
