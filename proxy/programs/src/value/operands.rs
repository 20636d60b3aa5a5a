//! Where a value's plain literal would mean something else than the value.

use super::{
    DataType, TypedValue, Value,
    typed::{Kind, has_valid_date},
};
use shardline_model::catalog::Column;

impl TypedValue {
    /// Whether it is what an `ENUM` stores for an invalid value.
    pub(crate) fn is_error_value(&self) -> bool {
        self.kind == Kind::ErrorValue
    }

    /// Whether it is the NULL of a character column.
    pub fn is_null_text(&self) -> bool {
        matches!(&self.kind, Kind::Null(sample) if sample.is_text())
    }

    /// Whether it is a date that is in no calendar.
    pub(crate) fn is_invalid_date(&self) -> bool {
        let is_date = matches!(self.kind, Kind::Temporal("DATE" | "TIMESTAMP"));
        is_date
            && matches!(&self.literal, Value::Text(it) if !super::typed::has_valid_date(&format!("'{it}")))
    }

    /// Returns SQL for a comparison with these columns, or with something unknown if there are none.
    /// `None` if its literal will do, from which a route can be derived.
    pub(crate) fn compared_with(&self, columns: &[&Column]) -> Option<String> {
        let mut types = columns.iter().map(|it| DataType::of(&it.column_type));
        let is_number = |it: DataType<'_>| it.storage().is_numeric();
        let has_same_type = match &self.kind {
            Kind::Temporal("TIME") => types.all(|it| it.is("time")),
            Kind::Temporal(_) => types.all(|it| it.is_any(&["date", "datetime", "timestamp"])),
            Kind::Packed(name, _) => types.all(|it| it.is(name)),
            Kind::Member(_) | Kind::ErrorValue => {
                return (!columns.is_empty() && types.all(is_number)).then(|| self.operand());
            }
            _ if matches!(self.literal, Value::Binary(_)) => {
                return types.any(is_number).then(|| self.typed());
            }
            _ => return None,
        };
        (columns.is_empty() || !has_same_type).then(|| self.typed())
    }

    /// Returns SQL for a comparison with these other variables; `None` if their types do not matter.
    pub(crate) fn compared_with_variables(
        &self,
        others: &[&Self],
        is_mariadb: bool,
    ) -> Option<String> {
        let is_date = |it: &&Self| matches!(it.kind, Kind::Temporal(word) if word != "TIME");
        match (&self.kind, &self.literal) {
            _ if others.is_empty() => None,
            (Kind::Member(_) | Kind::ErrorValue, _) => {
                others.iter().all(|it| it.is_number()).then(|| self.operand())
            }
            (Kind::Temporal(_), _) => None,
            // MySQL rejects a constant that is no date, but compares a variable as the zero date. Only
            // a nondeterministic function keeps it from folding the value.
            (_, Value::Text(_))
                if !is_mariadb && others.iter().any(is_date) && !has_valid_date(&self.bare()) =>
            {
                Some(format!("IF(RAND() < 2, {}, NULL)", self.typed()))
            }
            _ => None,
        }
    }

    /// Whether it has a width or a scale that only a function's result can have.
    pub(crate) fn has_no_expression(&self, is_mariadb: bool) -> bool {
        match self.kind {
            Kind::Unsigned { width } | Kind::Decimal { width } => width > 1,
            Kind::Bit { .. } => true,
            _ => self.loses_scale(is_mariadb),
        }
    }

    /// Whether it is a `DOUBLE(m,d)` of MySQL, whose `ROUND` has no fixed scale.
    pub(crate) fn loses_scale(&self, is_mariadb: bool) -> bool {
        !is_mariadb && matches!(self.kind, Kind::Real { scale: Some(_), .. })
    }

    /// Whether it is a value of an `ENUM` or a `SET`.
    pub(crate) fn is_member(&self) -> bool {
        matches!(self.kind, Kind::Member(_))
    }

    /// Whether it is a number of any type.
    pub(crate) fn is_number(&self) -> bool {
        matches!(self.literal, Value::Number(_))
    }
}
