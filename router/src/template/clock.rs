//! Determines whether a statement depends on the statement timestamp.

use super::{BindInput, PlanForm, Template};
use crate::{parse::Pieces, planner::functions};
use shardline_model::catalog::Column;

impl Template {
    /// Whether it calls a function like NOW(), or writes a table that may set a timestamp itself.
    pub fn reads_clock(&self, input: &BindInput<'_>) -> bool {
        *self.reads_clock.get_or_init(|| {
            let written = self.access_set_form().written.iter();
            let mut written =
                written.filter_map(|name| input.catalog.table(&name.database, &name.table));
            // A stored function may read the clock too.
            matches!(&self.form, PlanForm::Read(read) if read.is_indivisible)
                || written.any(|table| table.columns.iter().any(may_take_time))
                || Pieces::of(input.sql, self.mode)
                    .is_ok_and(|pieces| functions::reads_clock(&pieces))
        })
    }
}

/// Whether a default, ON UPDATE or trigger may store the time. The catalog records only defaults.
pub(crate) fn may_take_time(column: &Column) -> bool {
    ["timestamp", "datetime"].iter().any(|kind| column.column_type.starts_with(kind))
        || column.default.as_ref().is_some_and(|default| default.contains('('))
}
