//! Turns a trigger into a procedure, whose parameters are the columns of NEW and OLD that it uses.

use crate::{
    tokens::substitute,
    value::{TypedValue, Value, variable_type},
};
use shardline_model::{
    catalog::{Column, Table},
    details::Trigger,
    sql::quote_identifier,
};
use shardline_router::lexer::contains_ignoring_case;
use shardline_router::lexer::{SqlMode, TokenKind};

/// A trigger as a procedure.
#[derive(Clone, Debug)]
pub struct TriggerProgram {
    /// The definition, from the keyword PROCEDURE onwards.
    pub text: Vec<u8>,
    /// The meaning of each parameter.
    pub variables: Vec<RowVariable>,
}

/// A column of NEW or OLD.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RowVariable {
    /// NEW rather than OLD.
    pub is_new: bool,
    /// The column's position.
    pub column: usize,
}

/// The value of a [`RowVariable`].
#[derive(Clone, Debug)]
pub struct Argument {
    /// The value.
    pub value: Value,
    /// Whether it was read from the table, and so needs no conversion.
    pub is_stored: bool,
    /// Whether its statement has IGNORE, which adjusts a value that does not fit.
    pub ignores_errors: bool,
}

/// Returns the value of a `CHAR` column as a trigger reads it, if its statement has read another. The
/// trigger's own `PAD_CHAR_TO_FULL_LENGTH` decides on trailing spaces.
pub(crate) fn char_value(read: &TypedValue, column: &Column, trigger: &Trigger) -> Option<Value> {
    let length = column.column_type.strip_prefix("char(")?.split(')').next()?.parse().ok()?;
    let Value::Text(read) = read.clone().into_literal() else { return None };
    let width = if trigger.sql_mode.contains("PAD_CHAR_TO_FULL_LENGTH") { length } else { 0 };
    let text = format!("{:width$}", read.trim_end_matches(' '));
    (text != read).then_some(Value::Text(text))
}

impl TriggerProgram {
    /// Converts a trigger of `table`. `server` is any SQL mode of the servers.
    pub fn of(trigger: &Trigger, table: &Table, server: SqlMode) -> Self {
        let mode = SqlMode {
            utf8: true,
            utf8_names: true,
            ..server.changed_to(&trigger.sql_mode).unwrap_or(server)
        };
        let name = |RowVariable { is_new, column }: RowVariable| {
            quote_identifier(&format!(
                "{}.{}",
                if is_new { "NEW" } else { "OLD" },
                table.columns[column].name
            ))
        };
        let mut variables = Vec::new();
        let body = substitute(trigger.body.as_bytes(), mode, |tokens, at| {
            let row =
                tokens.identifier(at).filter(|_| tokens.kind(at + 1) == Some(TokenKind::Dot))?;
            let is_new = row.eq_ignore_ascii_case("NEW");
            let column =
                tokens.identifier(at + 2).filter(|_| is_new || row.eq_ignore_ascii_case("OLD"))?;
            let variable = RowVariable { is_new, column: table.column_index(&column)? };
            if !variables.contains(&variable) {
                variables.push(variable);
            }
            // MariaDB assigns NULL for `SET NEW.column = DEFAULT`, whatever the column's default.
            let is_reset =
                matches!(tokens.kind(at + 3), Some(TokenKind::Equal | TokenKind::Assign))
                    && tokens.is_keyword(at + 4, "DEFAULT")
                    && tokens.kind(at + 5) != Some(TokenKind::LeftParen);
            let (length, rest) = if is_reset { (5, " = NULL") } else { (3, "") };
            Some((length, Some((name(variable) + rest).into_bytes())))
        });
        let declare = |one: &RowVariable| {
            format!("INOUT {} {}", name(*one), variable_type(&table.columns[one.column]))
        };
        let parameters: Vec<String> = variables.iter().map(declare).collect();
        let head =
            format!("PROCEDURE {} ({}) ", quote_identifier(&trigger.name), parameters.join(", "));
        Self { text: [head.as_bytes(), &body].concat(), variables }
    }

    /// Whether it may call `UNIX_TIMESTAMP`.
    pub fn reads_unix_time(&self) -> bool {
        contains_ignoring_case(&self.text, "UNIX_TIMESTAMP")
    }
}
