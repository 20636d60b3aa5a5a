//! What an INSERT must avoid for all copies of a broadcast table to stay equal.

use crate::{
    plan::Refusal,
    planner::{Context, modify},
};
use shardline_model::catalog::{Column, Table};

/// Refuses an INSERT that could make the copies of a broadcast table differ.
pub(crate) fn check_copy(
    context: &Context<'_>,
    table: &Table,
    columns: &[usize],
    empty: bool,
) -> Result<(), Refusal> {
    modify::refuse_volatile(context)?;
    if context.catalog.shards.len() == 1 {
        return Ok(());
    }
    let names_default = (0..context.pieces.len()).any(|at| context.pieces.is_word(at, "DEFAULT"));
    for (index, column) in table.columns.iter().enumerate() {
        let computed = column.default.as_ref().is_some_and(|text| is_computed(column, text));
        let omitted = empty || names_default || !columns.contains(&index);
        if computed && omitted && !column.generated && table.auto_increment != Some(index) {
            return Err(Refusal::not_supported(
                format!(
                    "the default of column '{}' could differ between the copies of broadcast \
                     table '{}'",
                    column.name, table.name
                ),
                "specify a value for the column",
            ));
        }
    }
    Ok(())
}

/// Whether a default is an expression. MariaDB prints `current_timestamp()`, MySQL
/// `CURRENT_TIMESTAMP`.
fn is_computed(column: &Column, default: &str) -> bool {
    let is_time = ["timestamp", "datetime"].iter().any(|name| column.column_type.starts_with(name));
    default.contains('(')
        || default.starts_with(['@', '`'])
        || (is_time && default.to_ascii_lowercase().starts_with("current_timestamp"))
}
