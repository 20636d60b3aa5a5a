//! The defaults and members of columns. The catalog has them as `information_schema` prints them, which
//! is exact only for the plainest. The others are read from a server.

use crate::{Host, Run, Value, sql::Expression};
use shardline_model::{
    catalog::{Column, Table},
    details::{ROW_ID, ROW_ID_DEFAULT},
};
use shardline_programs::value::{DataType, TypedValue};
use shardline_router::lexer::SqlMode;

impl<H: Host> Run<'_, H> {
    /// Returns the default of the column at `at`; `None` if it has none.
    pub(crate) async fn default_of(
        &mut self,
        table: &Table,
        at: usize,
    ) -> Result<Option<Expression>, H::Failure> {
        let (column, mode) = (&table.columns[at], self.settings.mode);
        let Some(printed) = column.default.as_deref() else {
            return Ok(column.nullable.then(|| Value::Null.into()));
        };
        if column.name == ROW_ID {
            return Ok(Some(Expression { sql: ROW_ID_DEFAULT.into(), value: None }));
        }
        if !is_exact(column, printed, mode)
            && let Some(exact) = self.host.exact_column(table, at).await?.default
        {
            // MySQL keeps `DEFAULT (0x10)` as it is written, also for a numeric column.
            let bare = exact.trim_matches(['(', ')']).as_bytes();
            if !mode.is_mariadb()
                && column.collation.is_none()
                && let Some(number) = Value::of_bit_literal(bare, DataType::of(&column.column_type))
            {
                return Ok(Some(number.into()));
            }
            return Ok(Some(parse(&in_context(column, exact), mode)));
        }

        // MySQL prints literal defaults without quotes.
        let is_sql = mode.is_mariadb() || is_clock(column, printed);
        Ok(Some(if is_sql { parse(printed, mode) } else { Value::Text(printed.to_owned()).into() }))
    }

    /// Returns the members that a number selects, if a variable cannot have the column's type.
    pub(crate) async fn members_of_number(
        &mut self,
        table: &Table,
        at: usize,
        value: Option<&Value>,
    ) -> Result<Option<Value>, H::Failure> {
        let column = &table.columns[at];
        let Some(Value::Number(number)) = value.filter(|_| column.has_inexact_members()) else {
            return Ok(None);
        };
        let members = self.host.exact_column(table, at).await?.members;
        let members = Vec::from_iter(members.into_iter().map(|it| in_context(column, it)));
        let members = members.iter().map(|it| parse(it, self.settings.mode).sql);
        let function = if is_of_type(column, "enum") { "ELT" } else { "MAKE_SET" };
        let mut sql = format!("IFNULL({function}({number},").into_bytes();
        sql.extend(Vec::from_iter(members).join(&b','));
        sql.extend(b"),'')");
        Ok(self.evaluate(&[sql], "").await?.pop().map(TypedValue::into_literal))
    }
}

/// Whether `information_schema` cannot have replaced a character of a default, rounded it, shifted it to
/// a time zone, or made an expression look like a string.
fn is_exact(column: &Column, printed: &str, mode: SqlMode) -> bool {
    if (mode.is_mariadb() && printed == "NULL") || is_clock(column, printed) {
        return true;
    }
    let has_lossy_type =
        ["float", "timestamp", "binary", "varbinary"].iter().any(|it| is_of_type(column, it));
    // MySQL prints `DEFAULT 'NULL'` and `DEFAULT (NULL)` alike.
    let is_number = printed.bytes().all(|it| it.is_ascii_digit() || it == b'.');
    let is_ambiguous = !mode.is_mariadb() && !is_number;
    // Other character sets have two codes for some ASCII characters, or none.
    let has_plain_charset =
        charset_of(column).is_none_or(|it| it.starts_with("utf8") || it == "latin1");
    printed.is_ascii()
        && !printed.contains('?')
        && has_plain_charset
        && !has_lossy_type
        && !is_ambiguous
}

fn is_clock(column: &Column, printed: &str) -> bool {
    (is_of_type(column, "timestamp") || is_of_type(column, "datetime"))
        && printed.to_ascii_uppercase().starts_with("CURRENT_TIMESTAMP")
}

fn is_of_type(column: &Column, name: &str) -> bool {
    column.column_type.starts_with(name)
}

fn charset_of(column: &Column) -> Option<&str> {
    column.collation.as_deref().and_then(|it| it.split('_').next())
}

/// Makes a literal of an exact definition mean the same outside of its column's definition.
fn in_context(column: &Column, exact: String) -> String {
    let is_moment = exact.starts_with('\'') && !exact.starts_with("'0000");
    match charset_of(column) {
        Some(charset) if exact.starts_with("x'") => format!("_{charset} {exact}"),
        _ if is_of_type(column, "timestamp") && is_moment => {
            format!("CONVERT_TZ({exact}, '+00:00', @@session.time_zone)")
        }
        _ => exact,
    }
}

/// Reads SQL that a server has printed, whatever the session's mode.
fn parse(sql: &str, mode: SqlMode) -> Expression {
    let printed = SqlMode { server_version: mode.server_version, ..SqlMode::default() };
    match Value::of_literal(sql.as_bytes(), printed) {
        Some(value) => value.for_mode(mode).into(),
        None => Expression { sql: sql.into(), value: None },
    }
}
