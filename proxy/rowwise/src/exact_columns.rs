//! The defaults and members of columns. The catalog has them as `information_schema` prints them, which
//! is exact only for the plainest. The others are read from a server.

use crate::{Host, Run, Value, sql::Expression};
use data_encoding::HEXLOWER_PERMISSIVE;
use shardline_model::{
    catalog::{Column, Table},
    details::{ROW_ID, ROW_ID_DEFAULT},
};
use shardline_programs::value::{DataType, EXACT_MEMBERS};
use shardline_router::lexer::SqlMode;
use std::sync::Arc;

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

    /// Has the steps use a table's exact `ENUM` and `SET` types.
    pub(crate) async fn read_exact_members(
        &mut self,
        table: &Arc<Table>,
    ) -> Result<(), H::Failure> {
        if !table.columns.iter().any(Column::has_inexact_members)
            || self.tables.contains_key(&table.id)
        {
            return Ok(());
        }
        let mut exact = Table::clone(table);
        for (at, column) in table.columns.iter().enumerate().filter(|it| it.1.has_inexact_members())
        {
            let mut members = self.host.exact_column(table, at).await?.members;
            for member in &mut members {
                if let Some(literal) = self.member_literal(column, member).await? {
                    *member = literal;
                }
            }
            let mark = if members.iter().any(|it| it.contains('?')) { EXACT_MEMBERS } else { "" };
            exact.columns[at].column_type =
                format!("{}({}){mark}", column.type_name(), members.join(","));
        }
        self.info(&Arc::new(exact));
        Ok(())
    }

    /// Writes a member as text if every SQL mode reads that alike and utf8mb3 has its characters, and
    /// otherwise in hexadecimal. Returns `None` if it has that form already.
    async fn member_literal(
        &mut self,
        column: &Column,
        member: &str,
    ) -> Result<Option<String>, H::Failure> {
        let is_plain = |text: &str| !text.contains(|it| it == '\\' || it > '\u{ffff}');
        let charset = charset_of(column).unwrap_or("binary");
        if let Some(digits) = member.strip_prefix("x'") {
            let bytes = HEXLOWER_PERMISSIVE.decode(digits.trim_end_matches('\'').as_bytes());
            return Ok(match bytes.map(|it| Value::of_bytes(charset, &it)) {
                Ok(Value::Text(text)) if is_plain(&text) && !text.contains(char::is_control) => {
                    Some(format!("'{}'", text.replace('\'', "''")))
                }
                _ => None,
            });
        }
        if is_plain(member) {
            return Ok(None);
        }

        let (text, end) =
            (parse(member, self.settings.mode).sql, format!(" USING {charset}) AS BINARY)"));
        let sql = [b"SELECT CAST(CONVERT(", &text[..], end.as_bytes()].concat();
        Ok(match self.host.query(&sql).await?.concat().pop() {
            Some(Value::Binary(bytes)) => {
                Some(format!("x'{}'", HEXLOWER_PERMISSIVE.encode(&bytes)))
            }
            _ => None,
        })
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
