//! Converts values to the types of procedure variables. Most already match. A server converts the
//! rest through a function with a parameter of that type, so errors match a single server's.

use super::{
    ProcedureStepError,
    frame::{
        Conversion, Frame,
        value::{Value, is_of},
    },
};
use crate::{
    error::{SqlError, failure::Failure},
    session::Session,
};
use bytes::Bytes;
use shardline_base::chain;
use shardline_merge::DECIMALS_NOT_FIXED;
use shardline_model::catalog::Column;
use shardline_router::{
    lexer::{Lexer, SqlMode, TokenKind},
    procedure::{Charset, Target, Variable, VariableType, with_digits},
    reserved::{CONVERSIONS, OWN_SCHEMA},
};
use shardline_rowwise::Value as RowValue;
use shardline_txn_driver::setup::Readiness;
use shardline_wire::column::BINARY_CHARSET;
use shardline_wire::{
    column::ColumnDefinition,
    value::{ColumnType, Layout},
};
use xxhash_rust::xxh3::xxh3_64;

/// The server error number for an unknown function.
const NO_FUNCTION: u16 = 1305;

/// A value with its column.
#[derive(Clone, Debug)]
pub(crate) struct Cell {
    pub(crate) column: ColumnDefinition,
    pub(crate) value: Option<Bytes>,
}

impl Cell {
    pub(super) fn integer(value: Option<i64>) -> Self {
        let column = ColumnDefinition::integer("v", false);
        Cell { column, value: value.map(|value| value.to_string().into()) }
    }

    pub(super) fn text(value: Option<Vec<u8>>) -> Self {
        let column =
            ColumnDefinition { kind: ColumnType::VarString, ..ColumnDefinition::text("v", 1_024) };
        Cell { column, value: value.map(Bytes::from) }
    }

    /// Returns a literal that compares like the value, for a number, date, datetime or NULL. `None`
    /// for strings, whose collation matters.
    pub(crate) fn compared(&self) -> Option<String> {
        let kind = self.column.kind;
        let is_number = matches!(kind, ColumnType::Decimal | ColumnType::NewDecimal)
            || (kind == ColumnType::Double && self.column.decimals >= DECIMALS_NOT_FIXED)
            || matches!(
                kind.layout(),
                Some(Layout::Int1 | Layout::Int2 | Layout::Int4 | Layout::Int8)
            );
        let is_moment = matches!(kind, ColumnType::Date | ColumnType::DateTime);
        let compares = self.value.is_none() || is_number || is_moment;
        self.as_sql(&VariableType::Any)
            .ok()
            .filter(|_| compares)
            .map(|value| value.typed().to_owned())
    }

    /// Returns the value as an SQL literal.
    pub(crate) fn literal(&self) -> Result<String, SqlError> {
        self.as_sql(&VariableType::Any).map(|value| value.typed().to_owned())
    }

    /// Converts a result value that is in UTF-8 unless it is binary.
    pub(crate) fn value_of(column: &ColumnDefinition, value: Option<&[u8]>) -> RowValue {
        let Some(value) = value else { return RowValue::Null };
        let text = || String::from_utf8_lossy(value).into_owned();
        match (column.kind.layout(), column.kind) {
            (Some(Layout::Int1 | Layout::Int2 | Layout::Int4 | Layout::Int8), _) => {
                RowValue::Number(
                    text().parse::<i128>().map_or_else(|_| text(), |it| it.to_string()),
                )
            }
            (Some(Layout::Float | Layout::Double), _) if !value.contains(&b'e') => {
                RowValue::Number(text() + "e0")
            }
            (Some(Layout::Float | Layout::Double), _)
            | (_, ColumnType::Decimal | ColumnType::NewDecimal) => RowValue::Number(text()),
            (Some(Layout::Bytes), _)
                if column.charset == BINARY_CHARSET && column.kind != ColumnType::Json =>
            {
                RowValue::Binary(value.to_vec())
            }
            _ => RowValue::Text(text()),
        }
    }

    /// Converts a value for a table's column, which has the column's type if `is_stored`.
    pub(super) fn of_value(value: RowValue, column: &Column, is_stored: bool) -> Self {
        let typed = |kind, text: String| Cell {
            column: ColumnDefinition { kind, ..ColumnDefinition::text("v", 64) },
            value: Some(text.into()),
        };
        match value {
            RowValue::Null => Cell::integer(None),
            // A server prints a FLOAT with 6 digits.
            RowValue::Float(text) if column.collation.is_some() => typed(
                ColumnType::Double,
                text.parse::<f32>().map_or(text, |it| format!("{it:.5e}")),
            ),
            RowValue::Float(text) => typed(ColumnType::Double, text),
            RowValue::Number(text) => match text.parse::<i64>() {
                Ok(number) if !column.column_type.contains("unsigned") => {
                    Cell::integer(Some(number))
                }
                _ if text.parse::<u64>().is_ok() => {
                    Cell { column: ColumnDefinition::integer("v", true), value: Some(text.into()) }
                }
                _ if text.contains('e') => typed(ColumnType::Double, text),
                _ => typed(ColumnType::NewDecimal, text),
            },
            RowValue::Text(text) | RowValue::Encoded { text, .. } => match column.type_name() {
                "date" if is_stored => typed(ColumnType::Date, text),
                "datetime" | "timestamp" if is_stored => typed(ColumnType::DateTime, text),
                "time" if is_stored => typed(ColumnType::Time, text),
                _ => Cell::text(Some(text.into_bytes())),
            },
            RowValue::Binary(bytes) => {
                let mut cell = Cell::text(Some(bytes));
                cell.column.charset = BINARY_CHARSET;
                cell
            }
        }
    }

    pub(super) fn as_sql(&self, kind: &VariableType) -> Result<Value, SqlError> {
        let collation = match kind {
            VariableType::Declared { charset: Charset::Written { collation }, .. } => {
                collation.as_deref()
            }
            VariableType::Declared { .. } | VariableType::Any => None,
        };
        let value = Value::of(&self.column, self.value.as_deref(), collation);
        value.map_err(|error| SqlError::internal(error.to_string()))
    }
}

/// Builds a query for an expression's value. A parenthesized subquery is unwrapped, so that its
/// rows need not be fetched to a compute node.
pub(crate) fn as_query(expression: &[u8], mode: SqlMode) -> Vec<u8> {
    let inner = || {
        let tokens = Lexer::tokenize(expression, mode).ok()?;
        let mut depth = 0_usize;
        let first = tokens.kind(0)? == TokenKind::LeftParen && tokens.is_keyword(1, "SELECT");
        for (index, token) in tokens.iter().enumerate() {
            match token.kind {
                TokenKind::LeftParen => depth += 1,
                TokenKind::RightParen => depth = depth.checked_sub(1)?,
                _ => {}
            }
            if depth == 0 {
                let last = index + 1 == tokens.len();
                let inside = tokens.get(1)?.span.range().start..token.span.range().start;
                return (first && last).then(|| expression.get(inside)).flatten();
            }
        }
        None
    };
    match inner() {
        Some(query) => query.to_vec(),
        None => [b"SELECT ", expression].concat(),
    }
}

impl Session {
    /// Evaluates an expression for a variable of this type.
    pub(super) async fn value_for(
        &mut self,
        kind: &VariableType,
        expression: &[u8],
    ) -> Result<Cell, ProcedureStepError> {
        let query = as_query(expression, self.exec.mode);
        self.cell(&with_digits(&query, self.exec.mode, |_| kind.has_fraction()).unwrap_or(query))
            .await
    }

    /// Assigns values to variables, converting them as needed.
    pub(super) async fn put(
        &mut self,
        frame: &mut Frame,
        values: Vec<(Target, Cell)>,
    ) -> Result<(), ProcedureStepError> {
        let mut others = Vec::new();
        for (target, cell) in values {
            let variable = match target {
                Target::User(name) => {
                    self.set_user(&name, &cell.as_sql(&VariableType::Any)?)?;
                    continue;
                }
                Target::Local(variable) => variable,
            };
            let Some(declared) = frame.procedure.variables.get(variable) else { continue };
            let value = cell.as_sql(&declared.kind)?;
            frame.assigned.insert(variable);
            if is_of(&declared.kind, &cell.column, cell.value.as_deref()) {
                frame.values[variable] = value;
            } else {
                others.push((variable, value));
            }
        }
        for (variable, value) in others {
            let Variable { name, kind } = frame.procedure.variables[variable].clone();
            let conversion = self.conversion(&kind);
            let conversion =
                conversion.ok_or_else(|| SqlError::internal("a variable has no type"))?;
            let converted = self.converted(&conversion, &value).await;
            let converted = converted.map_err(|stopped| stopped.about(&name))?;
            frame.values[variable] = converted.as_sql(&kind)?;
        }
        Ok(())
    }

    pub(super) fn set_user(&mut self, name: &str, value: &Value) -> Result<(), SqlError> {
        let set = self.exec.state.set_user_variable(&name.to_lowercase(), value.literal());
        set.map_err(|error| {
            SqlError::not_supported(error.to_string(), "set fewer or shorter variables")
        })
    }

    /// Returns the conversion to a type under the current settings.
    pub(super) fn conversion(&self, kind: &VariableType) -> Option<Conversion> {
        let VariableType::Declared { text, charset, .. } = kind else { return None };
        let collation = &self.text_collation;
        let declared = match charset {
            Charset::Database if !collation.is_empty() => {
                let charset = collation.split('_').next().unwrap_or(collation);
                format!("{text} CHARACTER SET {charset} COLLATE {collation}")
            }
            Charset::Database | Charset::None | Charset::Written { .. } => text.clone(),
        };
        let sql_mode = self.exec.state.variable("sql_mode").map(|mode| mode.as_str().to_owned());
        let sql_mode = sql_mode.unwrap_or_else(|| "DEFAULT".into());
        let hash = xxh3_64(format!("{declared}\n{sql_mode}").as_bytes());
        Some(Conversion {
            function: format!("{OWN_SCHEMA}.{CONVERSIONS}{hash:016x}"),
            declared,
            sql_mode,
        })
    }

    async fn converted(
        &mut self,
        conversion: &Conversion,
        value: &Value,
    ) -> Result<Cell, ProcedureStepError> {
        let sql = format!("SELECT {}({})", conversion.function, value.typed());
        let names = self.read_utf8()?;
        let mut asked = self.query_any_shard(sql.as_bytes()).await;
        if let Err(Failure::Sql(error)) = &asked
            && lacks_conversion(error)
        {
            let made = self.make_conversions(std::slice::from_ref(conversion)).await;
            asked = match made {
                Ok(()) => self.query_any_shard(sql.as_bytes()).await,
                Err(error) => Err(error.into()),
            };
        }
        self.exec.state.set_names(names);
        let found = match asked {
            Ok(found) => found,
            Err(Failure::Sql(error)) if !self.is_interrupted(&error) => return Err(error.into()),
            Err(failure) => return Err(ProcedureStepError::Ended(failure)),
        };
        let column = found.columns.into_iter().next();
        let column =
            column.ok_or_else(|| SqlError::internal("a type conversion returned no column"))?;
        let value = found.rows.into_iter().next().and_then(|row| row.into_iter().next()).flatten();
        Ok(Cell { column, value })
    }

    /// Creates conversion functions on all shards, outside any open transaction.
    pub(super) async fn make_conversions(&self, all: &[Conversion]) -> Result<(), SqlError> {
        let distributed = &self.exec.shared.distributed;
        let shards = self.exec.catalog().shard_ids();
        for shard in shards {
            let unreachable =
                |reason: &str| SqlError::shard_unreachable(&shard.to_string(), reason);
            if let Readiness::NotReady(reason) = distributed.readiness(shard).await {
                return Err(unreachable(&reason));
            }
            let connection = distributed.control.connection(shard).await;
            // The connection is never returned to the pool, so its sql_mode cannot leak.
            let mut connection = connection.map_err(|error| unreachable(&chain(&error)))?;
            for Conversion { function, declared, sql_mode } in all {
                // Creating an existing function would wait for all transactions that use it.
                if connection.query(&format!("SHOW CREATE FUNCTION {function}")).await.is_ok() {
                    continue;
                }
                let create = format!(
                    "CREATE FUNCTION IF NOT EXISTS {function}(v {declared}) RETURNS {declared} \
                     DETERMINISTIC NO SQL SQL SECURITY INVOKER RETURN v"
                );
                for sql in [format!("SET SESSION sql_mode = {sql_mode}"), create] {
                    let made = connection.query(&sql).await;
                    made.map_err(|error| unreachable(&chain(&error)))?;
                }
            }
        }
        Ok(())
    }
}

impl ProcedureStepError {
    /// Replaces the conversion function's parameter name with the variable's in an error.
    fn about(self, variable: &str) -> Self {
        match self {
            ProcedureStepError::Raised(mut condition) => {
                let text = condition.error.message_text().replace("'v'", &format!("'{variable}'"));
                condition.error.message = text.into_bytes();
                ProcedureStepError::Raised(condition)
            }
            ProcedureStepError::Ended(failure) => ProcedureStepError::Ended(failure),
        }
    }
}

/// Whether the error says that a shard lacks a conversion function.
pub(super) fn lacks_conversion(error: &SqlError) -> bool {
    error.number == NO_FUNCTION
        && error.message_text().contains(&format!("{OWN_SCHEMA}.{CONVERSIONS}"))
}
