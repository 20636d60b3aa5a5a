//! Turns the lines of a LOAD DATA into the rows of an INSERT, for a table that the shards cannot load alone.

use super::{Line, Value};
use data_encoding::HEXLOWER;
use shardline_model::{
    catalog::{Column, Table},
    details::RowEvent,
};

/// Converts lines to the rows of an INSERT.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LoadRows {
    /// The statement text before the first row.
    pub(crate) head: String,
    /// The column of each field.
    pub(crate) columns: Vec<LoadedColumn>,
    /// The file's character set; None means the database default.
    pub charset: Option<String>,
}

/// The SQL with which an INSERT stores in a column what LOAD DATA would.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LoadedColumn {
    /// Whether it takes any bytes.
    is_binary: bool,
    /// For `\N`.
    null: String,
    /// For a field that the line lacks.
    missing: String,
}

impl LoadedColumn {
    pub(crate) fn of(table: &Table, at: usize) -> Self {
        let column = &table.columns[at];
        let name = column.type_name();
        let is_binary = name.ends_with("blob") || name.ends_with("binary") || name == "bit";
        if name == "timestamp" && !column.nullable {
            let now =
                format!("NOW({})", column.column_type.split(['(', ')']).nth(1).unwrap_or_default());
            return Self { is_binary, null: now.clone(), missing: now };
        }

        // A server clears the column's bytes, and leaves its NULL flag as the default has it.
        let is_zero =
            ["decimal", "float", "double", "date", "datetime", "timestamp", "time", "year", "enum"]
                .contains(&name)
                || (name.ends_with("int") && !name.ends_with("point"));
        let missing = match () {
            () if column.generated => "DEFAULT",
            () if table.auto_increment == Some(at)
                || (column.nullable && !has_literal_default(column)) =>
            {
                "NULL"
            }
            () if is_zero => "0",
            () if is_binary || (column.collation.is_some() && name != "json") => "x''",
            () => "NULL",
        };
        // For NULL, an INSERT would store the first member, unless a trigger gets to see it.
        let fires = table.triggers().iter().any(|it| it.is_before && it.event == RowEvent::Insert);
        let null = if name == "enum" && !column.nullable && !fires { "0" } else { "NULL" };
        Self { is_binary, null: null.to_owned(), missing: missing.to_owned() }
    }
}

fn has_literal_default(column: &Column) -> bool {
    column.default.as_deref().is_some_and(|it| {
        let is_computed = it.ends_with([')', '`']) || it.starts_with("CURRENT_TIMESTAMP");
        it != "NULL" && !is_computed
    })
}

impl LoadRows {
    /// Whether existing rows are replaced.
    pub fn replaces(&self) -> bool {
        self.head.starts_with("REPLACE")
    }

    /// Appends a line to `sql`, starting the statement if it is empty. Returns false if the line
    /// has too few fields.
    pub fn write(&self, line: &Line<'_>, charset: &str, sql: &mut Vec<u8>) -> bool {
        sql.extend_from_slice(if sql.is_empty() { self.head.as_bytes() } else { b"," });
        let mut whole = true;
        for (at, column) in self.columns.iter().enumerate() {
            sql.push(if at > 0 { b',' } else { b'(' });
            match line.value(at) {
                None => {
                    whole = false;
                    sql.extend_from_slice(column.missing.as_bytes());
                }
                Some(Value::Null) => sql.extend_from_slice(column.null.as_bytes()),
                Some(Value::Text(text)) => {
                    let charset = if column.is_binary { "binary" } else { charset };
                    sql.extend_from_slice(format!("_{charset} x'").as_bytes());
                    sql.extend(HEXLOWER.encode(text.as_ref()).into_bytes());
                    sql.push(b'\'');
                }
            }
        }
        sql.push(b')');
        whole
    }
}
