//! Which writes depend on stored generated values that another time zone may have computed.

use crate::{
    lexer::{Lexer, SqlMode},
    write_statement::{Change, Target},
};
use shardline_model::catalog::{Catalog, Table};

/// Whether the binary log may lack the values that an UPDATE or DELETE of the table replaces.
pub fn are_omitted(table: &Table, mode: SqlMode) -> bool {
    mode.is_mariadb() && table.has_unstable_columns()
}

/// Whether SQL may name a generated column of a table that depends on the time zone.
pub fn are_read(table: &Table, sql: &[u8], mode: SqlMode) -> bool {
    table.depends_on_session() && has_name(sql, mode, |name| is_generated(table, name))
}

/// Whether SQL has an identifier that `matches`.
pub fn has_name(sql: &[u8], mode: SqlMode, matches: impl Fn(&str) -> bool) -> bool {
    Lexer::tokenize(sql, mode).is_ok_and(|tokens| {
        (0..tokens.len()).filter_map(|at| tokens.identifier(at)).any(|name| matches(&name))
    })
}

/// Whether a DELETE would test recomputed values, although a global index or an ownership filter needs stored ones.
pub fn needs_stored_values(change: &Change, catalog: &Catalog, mode: SqlMode) -> bool {
    mode.is_mariadb()
        && !change.reads_others
        && change.targets.iter().any(|target| {
            let table = &target.table;
            let is_indexed = are_read(table, &change.selection, mode)
                && catalog.global_indexes_of(table.id).next().is_some();
            target.assignments.is_empty()
                && (is_indexed || is_filtered_by_generated_key(table, catalog))
        })
}

/// Whether the table's ownership filter reads a column that another session may compute differently.
pub fn is_filtered_by_generated_key(table: &Table, catalog: &Catalog) -> bool {
    table.depends_on_session() && table.has_generated_shard_key() && catalog.has_unowned_rows(table)
}

/// Whether a replica would look for a target's rows by the values that this session computes. It compares whole
/// rows if they have no key. On MariaDB, only a DELETE logs such values.
pub fn may_break_replay(target: &Target, mode: SqlMode) -> bool {
    let table = &target.table;
    let is_given =
        |name: &String| table.column(name).is_some_and(|it| !it.nullable && !it.generated);
    table.depends_on_time_zone()
        && (target.assignments.is_empty() || !mode.is_mariadb())
        && table.primary_key().is_empty()
        && !table.unique_keys.iter().any(|key| key.columns.iter().all(is_given))
}

/// Whether a table has a generated column of this name.
pub fn is_generated(table: &Table, name: &str) -> bool {
    table.column(name).is_some_and(|it| it.generated)
}
