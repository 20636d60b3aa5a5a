//! Checks the names that a schema change adds to the catalog.

use shardline_error::SqlError;
use shardline_router::plan::{DdlKind, TableName};

/// Servers store names in utf8mb3. MariaDB rejects any other character, and MySQL stores `?` for
/// it, so the table would have another name there than in the catalog.
pub fn check_new_names(kind: &DdlKind) -> Result<(), SqlError> {
    let check = |name: &str| {
        if name.chars().all(|it| it.len_utf8() < 4) {
            Ok(())
        } else {
            Err(SqlError::invalid_name(name))
        }
    };
    let check_table = |name: &TableName| check(&name.database).and(check(&name.table));
    match kind {
        DdlKind::CreateDatabase { name, .. } => check(name),
        DdlKind::CreateTable { table, .. }
        | DdlKind::CreateTableAs { table, .. }
        | DdlKind::CreateView { view: table, .. }
        | DdlKind::AlterTable { renamed: Some(table), .. } => check_table(table),
        DdlKind::RenameTables { pairs } => pairs.iter().try_for_each(|(_, new)| check_table(new)),
        _ => Ok(()),
    }
}
