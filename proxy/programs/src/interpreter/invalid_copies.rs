//! A server copies a stored value to a column of the same type without checking it. The literal of an
//! invalid one needs another SQL mode.

use super::Interpreter;
use crate::{Host, StepError, value::TypedValue};
use shardline_backend::state::SqlLiteral;
use shardline_error::{SqlError, failure::Failure};
use shardline_model::{catalog::Column, er};
use shardline_router::lexer::Lexer;
use std::collections::BTreeSet;

/// The columns to which a statement copies invalid values.
#[derive(Clone, Default)]
pub struct InvalidCopies {
    /// Those that get the error value of an `ENUM`.
    enums: BTreeSet<String>,
    /// Those that get a date such as February 31.
    dates: BTreeSet<String>,
}

impl InvalidCopies {
    /// Notes that a column gets a stored value, if that is an invalid one of its type.
    pub fn add(&mut self, column: &Column, value: &TypedValue) {
        match column.type_name() {
            "enum" if value.is_error_value() => self.enums.insert(column.name.clone()),
            "date" | "datetime" if value.is_invalid_date() && !value.bare().contains("-00") => {
                self.dates.insert(column.name.clone())
            }
            _ => false,
        };
    }

    /// Whether a column gets such a value.
    pub fn has(&self, column: &Column) -> bool {
        self.enums.contains(&column.name) || self.dates.contains(&column.name)
    }

    /// Whether none does.
    pub fn is_empty(&self) -> bool {
        self.enums.is_empty() && self.dates.is_empty()
    }
}

impl<H: Host> Interpreter<'_, H> {
    /// Runs the write `sql` so that it accepts the copies, and nothing else that it would reject.
    pub async fn with_invalid_copies<T>(
        &mut self,
        sql: &[u8],
        copies: &InvalidCopies,
        run: impl AsyncFnOnce(&mut H) -> Result<T, StepError>,
    ) -> Result<T, StepError> {
        let own = self.state().variable("sql_mode").cloned();
        let current = self.host.query_any_shard(b"SELECT CAST(@@sql_mode AS BINARY) LIMIT 1").await;
        let names = current.map_err(StepError::Ended)?.rows.concat().pop().flatten();
        let names = String::from_utf8_lossy(names.as_deref().unwrap_or_default());
        let is_strict = |name: &&str| name.starts_with("STRICT_") || *name == "TRADITIONAL";
        let was_strict = names.split(',').any(|it| is_strict(&it))
            && !Lexer::leading_tokens(sql, self.mode(), 2).is_keyword(1, "IGNORE");
        let mut modes = Vec::from_iter(names.split(',').filter(|it| !it.is_empty()));
        modes.retain(|it| copies.enums.is_empty() || !is_strict(it));
        // MySQL checks even a copy, and so does MariaDB in these modes.
        if !copies.dates.is_empty() && self.mode().is_mariadb() && !names.contains("NO_ZERO_") {
            modes.push("ALLOW_INVALID_DATES");
        }
        let mode = SqlLiteral::text(modes.join(",").as_bytes(), None).map_err(SqlError::from)?;

        let scope = self.host.begin_scope(false)?;
        self.state_mut().restore_variable("sql_mode", Some(mode));
        let mut done = run(self.host).await;
        self.state_mut().restore_variable("sql_mode", own);
        if done.is_ok() && !copies.enums.is_empty() {
            let is_expected = |it: &SqlError| {
                let names_column = |name: &String| it.message_text().contains(&format!("'{name}'"));
                it.number == er::WARN_DATA_TRUNCATED && copies.enums.iter().any(names_column)
            };
            let mut others = self.host.diagnostics().conditions();
            others.retain(|it| !is_expected(it));
            if others.is_empty() {
                self.host.diagnostics().clear();
            } else if was_strict {
                done = Err(others.remove(0).into());
            }
        }
        let ended = self.host.end_scope(scope, done.map_err(Failure::from)).await;
        ended.map_err(|failure| self.raise(failure))
    }
}
