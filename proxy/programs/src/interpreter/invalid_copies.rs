//! A server copies a stored value to a column of the same type without checking it. The literal of an
//! invalid one needs another SQL mode.

use super::{Interpreter, strict_mode::is_strict_mode};
use crate::{Host, StepError, value::TypedValue};
use shardline_error::{SqlError, failure::Failure};
use shardline_model::{catalog::Column, er};
use shardline_router::lexer::Lexer;
use std::collections::BTreeSet;

/// The invalid values that a statement copies.
#[derive(Clone, Default)]
pub struct InvalidCopies {
    /// Those of the statement's own expressions.
    of_statement: BTreeSet<InvalidCopy>,
    /// Those that triggers have assigned to the current row.
    of_row: BTreeSet<InvalidCopy>,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct InvalidCopy {
    column: String,
    /// A day such as February 31; `None` for the error value of an `ENUM`.
    day: Option<String>,
}

impl InvalidCopy {
    fn of(column: &Column, value: &TypedValue) -> Option<Self> {
        let day = match column.type_name() {
            "enum" if value.is_error_value() => None,
            "date" | "datetime" if value.is_invalid_date() => {
                Some(invalid_day(value.bare().as_bytes())?.to_owned())
            }
            _ => return None,
        };
        Some(Self { column: column.name.clone(), day })
    }
}

/// Returns the day that a quoted string starts with, if only `ALLOW_INVALID_DATES` accepts it.
fn invalid_day(quoted: &[u8]) -> Option<&str> {
    let day = str::from_utf8(quoted.strip_prefix(b"'")?.get(..10)?).ok()?;
    let in_long_month = format!("{}-01-{}", day.get(..4)?, day.get(8..)?);
    let first_of_month = format!("{}01", day.get(..8)?);
    let is_valid = |text: &str| text.parse::<jiff::civil::Date>().is_ok();
    (!is_valid(day) && is_valid(&in_long_month) && is_valid(&first_of_month)).then_some(day)
}

impl InvalidCopies {
    /// Notes that a column gets a stored value, if that is an invalid one of its type.
    pub fn add(&mut self, column: &Column, value: &TypedValue) {
        self.of_statement.extend(InvalidCopy::of(column, value));
    }

    /// Like [`Self::add`], until [`Self::begin_row`].
    pub fn add_for_row(&mut self, column: &Column, value: &TypedValue) {
        self.of_row.extend(InvalidCopy::of(column, value));
    }

    /// Forgets the previous row's copies.
    pub fn begin_row(&mut self) {
        self.of_row.clear();
    }

    /// Whether a column gets such a value.
    pub fn has(&self, column: &Column) -> bool {
        self.all().any(|it| it.column == column.name)
    }

    /// Whether none does.
    pub fn is_empty(&self) -> bool {
        self.all().next().is_none()
    }

    fn all(&self) -> impl Iterator<Item = &InvalidCopy> {
        self.of_statement.iter().chain(&self.of_row)
    }

    fn enum_columns(&self) -> Vec<&str> {
        Vec::from_iter(self.all().filter(|it| it.day.is_none()).map(|it| &*it.column))
    }

    /// Whether a statement has a copied date and, with `alone`, no other invalid one.
    fn has_dates_of(&self, sql: &[u8], alone: bool) -> bool {
        let copied = BTreeSet::from_iter(self.all().filter_map(|it| it.day.as_deref()));
        let days = BTreeSet::from_iter((0..sql.len()).filter_map(|at| invalid_day(&sql[at..])));
        !days.is_disjoint(&copied) && (!alone || days.is_subset(&copied))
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
        let mut modes = self.sql_modes().await?;
        let was_strict = modes.iter().any(|it| is_strict_mode(it))
            && !Lexer::leading_tokens(sql, self.mode(), 2).is_keyword(1, "IGNORE");
        let enums = copies.enum_columns();
        modes.retain(|it| enums.is_empty() || !is_strict_mode(it));
        // MySQL checks even a copy, and so does MariaDB in these modes.
        if copies.has_dates_of(sql, was_strict)
            && self.mode().is_mariadb()
            && !modes.iter().any(|it| it.starts_with("NO_ZERO_"))
        {
            modes.push("ALLOW_INVALID_DATES".to_owned());
        }

        let scope = self.host.begin_scope(false)?;
        let mut done = self.with_sql_modes(&modes, run).await;
        if done.is_ok() && !enums.is_empty() {
            let is_expected = |it: &SqlError| {
                let names_column = |name: &&str| it.message_text().contains(&format!("'{name}'"));
                it.number == er::WARN_DATA_TRUNCATED && enums.iter().any(names_column)
            };
            let other = self.host.diagnostics().warnings().find(|it| !is_expected(it));
            match other {
                None => self.host.diagnostics().clear(),
                Some(other) if was_strict => done = Err(other.into()),
                Some(_) => {}
            }
        }
        let ended = self.host.end_scope(scope, done.map_err(Failure::from)).await;
        ended.map_err(|failure| self.raise(failure))
    }
}
