//! Fills every table of a database with rows that satisfy its keys. A value depends only on its
//! column and its row's number, so a child can compute its parent's key in any order of tables.

use anyhow::{Context, Result, bail, ensure};
use mysql_async::Conn;
use shardline_model::sql::{quote_identifier, quote_string};
use shardline_tests::sql;
use std::collections::{BTreeMap, BTreeSet};

/// Rows that are added to each table. Children refer to these rows of their parents.
const ROWS: u64 = 60;
/// Rows that are added to a large table, which is enough for `advise` to count it as large.
const LARGE_ROWS: u64 = 1_500;
/// Maximum length of a chain of foreign keys through the same value.
const CHAIN_MAX: usize = 16;

/// A table's name and a column's.
type ColumnName = (String, String);

struct Column {
    data_type: String,
    /// The whole type, such as `enum('a','b')`.
    column_type: String,
    length: u64,
    is_nullable: bool,
    is_in_unique_key: bool,
    is_referenced: bool,
    parent: Option<ColumnName>,
}

/// Adds rows to all tables of the connection's database, and more to the `large` ones.
pub(crate) async fn fill(connection: &mut Conn, large: &BTreeSet<&str>) -> Result<()> {
    let columns = read_columns(connection).await?;
    sql::run(connection, &["SET NAMES utf8mb4, foreign_key_checks = 0"]).await?;
    for table in columns.keys().map(|(table, _)| table).collect::<BTreeSet<_>>() {
        let own: Vec<&ColumnName> = columns.keys().filter(|name| name.0 == *table).collect();
        let mut rows = Vec::new();
        for row in 0..if large.contains(table.as_str()) { LARGE_ROWS } else { ROWS } {
            let values: Result<Vec<_>> =
                own.iter().map(|name| value(&columns, name, row)).collect();
            rows.push(format!("({})", values?.join(", ")));
        }
        let names: Vec<String> = own.iter().map(|name| quote_identifier(&name.1)).collect();
        let (table, names) = (quote_identifier(table), names.join(", "));
        let insert = format!("INSERT INTO {table} ({names}) VALUES {}", rows.join(", "));
        sql::run(connection, &[insert]).await?;
    }
    for (name, column) in &columns {
        let Some(parent) = &column.parent else { continue };
        let [table, key, parent_table, parent_key] =
            [&name.0, &name.1, &parent.0, &parent.1].map(|name| quote_identifier(name));
        let orphans = format!(
            "SELECT COUNT(*) FROM {table} c LEFT JOIN {parent_table} p ON p.{parent_key} = c.{key} \
             WHERE c.{key} IS NOT NULL AND p.{parent_key} IS NULL"
        );
        ensure!(sql::value(connection, &orphans).await? == "0", "{name:?} has orphans");
    }
    Ok(())
}

/// Returns writes that test every foreign key on the generated rows: children change their parent,
/// to one that exists and to one that does not, and parents change their key and are deleted.
pub(crate) async fn foreign_key_writes(connection: &mut Conn) -> Result<Vec<String>> {
    let columns = read_columns(connection).await?;
    let (mut updates, mut deletes) = (Vec::new(), Vec::new());
    for (row, (name, column)) in (0..ROWS).cycle().zip(&columns) {
        let (table, key) = (quote_identifier(&name.0), quote_identifier(&name.1));
        if column.parent.is_none() && !column.is_referenced {
            continue;
        }
        let [old, other] = [row, (row + 1) % ROWS].map(|row| value(&columns, name, row));
        let (old, other, unused) = (old?, other?, literal(column, LARGE_ROWS + row)?);
        updates.push(format!("UPDATE {table} SET {key} = {unused} WHERE {key} = {old}"));
        if column.parent.is_some() {
            updates.push(format!("UPDATE {table} SET {key} = {other} WHERE {key} = {old}"));
        }
        if column.is_referenced {
            deletes.push(format!("DELETE FROM {table} WHERE {key} = {other}"));
        }
    }
    Ok([updates, deletes].concat())
}

async fn read_columns(connection: &mut Conn) -> Result<BTreeMap<ColumnName, Column>> {
    let mut columns = BTreeMap::new();
    let query = "SELECT TABLE_NAME, COLUMN_NAME, DATA_TYPE, COLUMN_TYPE, CHARACTER_MAXIMUM_LENGTH, \
         IS_NULLABLE FROM information_schema.COLUMNS \
         WHERE TABLE_SCHEMA = DATABASE() AND IS_GENERATED = 'NEVER'";
    for row in sql::rows(connection, query).await? {
        let column = Column {
            data_type: row[2].clone(),
            column_type: row[3].clone(),
            length: row[4].parse().unwrap_or(0),
            is_nullable: row[5] == "YES",
            is_in_unique_key: false,
            is_referenced: false,
            parent: None,
        };
        columns.insert((row[0].clone(), row[1].clone()), column);
    }
    let query = "SELECT TABLE_NAME, COLUMN_NAME, REFERENCED_TABLE_NAME, REFERENCED_COLUMN_NAME \
         FROM information_schema.KEY_COLUMN_USAGE WHERE TABLE_SCHEMA = DATABASE()";
    for row in sql::rows(connection, query).await? {
        let (name, parent) = ((row[0].clone(), row[1].clone()), (row[2].clone(), row[3].clone()));
        let column = columns.get_mut(&name).with_context(|| format!("no column {name:?}"))?;
        if parent.0 == "NULL" {
            column.is_in_unique_key = true;
            continue;
        }
        column.parent = Some(parent.clone());
        columns.get_mut(&parent).with_context(|| format!("no column {parent:?}"))?.is_referenced =
            true;
    }
    Ok(columns)
}

/// Returns the literal for a column of a row.
fn value(
    columns: &BTreeMap<ColumnName, Column>,
    name: &ColumnName,
    mut row: u64,
) -> Result<String> {
    let mut column = &columns[name];
    if column.is_nullable && !column.is_referenced && (row + name.1.len() as u64).is_multiple_of(5)
    {
        return Ok("NULL".to_owned());
    }
    for _ in 0..CHAIN_MAX {
        let Some(parent) = &column.parent else {
            let is_distinct = column.is_in_unique_key || column.is_referenced;
            return literal(column, if is_distinct { row } else { row / 3 });
        };
        // 7 shares no factor with ROWS, so the first ROWS children have different parents.
        (column, row) = (&columns[parent], (7 * row + 3) % ROWS);
    }
    bail!("the foreign keys of {name:?} form a cycle")
}

/// Returns value number `n` of a column's type, beyond the values that an installation has.
fn literal(column: &Column, n: u64) -> Result<String> {
    let data_type = column.data_type.as_str();
    Ok(match data_type {
        "tinyint" => (40 + n % 80).to_string(),
        "smallint" | "mediumint" => (10_000 + n).to_string(),
        "int" | "bigint" => (5_000_000 + n).to_string(),
        "decimal" | "float" | "double" => format!("{n}.25"),
        "date" => format!("'2024-01-01' + INTERVAL {n} DAY"),
        "datetime" | "timestamp" => format!("'2024-01-01 12:00:00' + INTERVAL {n} MINUTE"),
        "enum" => (1 + n % (column.column_type.matches("','").count() as u64 + 1)).to_string(),
        _ if column.length == 0 => bail!("no values for type {}", column.column_type),
        _ if column.length < 3 => quote_string(&(n % 10).to_string()),
        _ if column.length < 20 => quote_string(&format!("{n:03x}")),
        _ if data_type.ends_with("blob") || data_type.ends_with("binary") => {
            format!("CONCAT('{n}', x'00ff275c0a1a')")
        }
        _ => quote_string(&format!("{n} É's \\ \"表\";")),
    })
}
