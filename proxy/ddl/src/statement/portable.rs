//! Makes DDL mean the same on every MariaDB server, and for a copy of its table in another database.

use crate::{DdlExecutor, inherited_collation::with_database_charset, introduced_strings};
use shardline_backend::state::SqlLiteral;
use shardline_router::plan::{Ddl, DdlKind};
use shardline_syntax::ddl::{AlterTable, Element};

const EXPLICIT_DEFAULTS: &str = "explicit_defaults_for_timestamp";

/// Returns the statement with what it leaves to its context spelled out, if there is any.
pub fn rewrite(exec: &impl DdlExecutor, ddl: &Ddl) -> Option<Ddl> {
    let (DdlKind::CreateTable { table, .. }
    | DdlKind::CreateTableAs { table, .. }
    | DdlKind::AlterTable { table, .. }) = &ddl.kind
    else {
        return None;
    };
    if !exec.mode().is_mariadb() {
        return None;
    }
    let introduced = introduced_strings::rewrite_defaults(&ddl.sql, exec.mode());
    let sql = introduced.as_deref().unwrap_or(&ddl.sql);
    let catalog = exec.catalog();
    let database = catalog.databases.get(&table.database);
    let spelled = database.and_then(|it| with_database_charset(sql, exec.mode(), &it.collation));
    spelled.or(introduced).map(|sql| Ddl { kind: ddl.kind.clone(), sql })
}

/// A session's own value of a variable, or `None` for the servers' global one.
pub struct SessionValue(Option<SqlLiteral>);

/// Without `explicit_defaults_for_timestamp`, an ALTER may give an existing TIMESTAMP column `ON UPDATE`,
/// depending on the connection's previous statement. This turns the variable on for a statement that
/// defines no such column, and returns what it was.
pub fn keep_timestamps(exec: &mut impl DdlExecutor, ddl: &Ddl) -> Option<SessionValue> {
    let is_alter = matches!(ddl.kind, DdlKind::AlterTable { .. } | DdlKind::Reshard { .. });
    let defines_timestamp = |alter: AlterTable| {
        alter.elements().filter_map(Element::column).any(|it| it.type_name == "timestamp")
    };
    if !is_alter
        || !exec.mode().is_mariadb()
        || AlterTable::parse(&ddl.sql, exec.mode()).is_some_and(defines_timestamp)
    {
        return None;
    }
    let own = SessionValue(exec.state().variable(EXPLICIT_DEFAULTS).cloned());
    exec.state_mut().set_variable(EXPLICIT_DEFAULTS, SqlLiteral::integer(1)).ok().map(|()| own)
}

/// Undoes [`keep_timestamps`].
pub fn restore_timestamp_defaults(exec: &mut impl DdlExecutor, own: Option<SessionValue>) {
    match own {
        // The session had room for this value.
        Some(SessionValue(Some(own))) => {
            drop(exec.state_mut().set_variable(EXPLICIT_DEFAULTS, own))
        }
        Some(SessionValue(None)) => exec.state_mut().set_variable_default(EXPLICIT_DEFAULTS),
        None => {}
    }
}
