//! Decides how a client's table locks are taken on a source. No I/O.

use crate::{SessionFacts, admit::needs_both_sides};
use shardline_error::SqlError;
use shardline_model::{import::ImportRoute, sql::quote_identifier};
use shardline_router::{
    lexer::Lexer,
    plan::{LockedTable, TableName},
    utf8_literal,
};
use std::collections::BTreeSet;

/// What to run on a source.
#[derive(Debug)]
pub enum SourceLock {
    /// Nothing.
    None,
    /// The client's statement, on a connection that then runs its other statements.
    AsWritten,
    /// This statement, on a connection of its own. It takes only read locks.
    Aside(String),
}

/// Plans `sql`, which locks `tables`.
///
/// # Errors
/// It takes a write lock on the source, and also names a table that is not there.
pub fn plan(
    route: &ImportRoute,
    sql: &[u8],
    tables: &[LockedTable],
    session: SessionFacts<'_>,
) -> Result<SourceLock, SqlError> {
    let is_there =
        |it: &&LockedTable| route.has(&it.name.database) && !(session.is_temporary)(&it.name);
    let there = Vec::from_iter(tables.iter().filter(is_there));
    // FLUSH needs a privilege that the import's account may lack.
    let is_lock =
        Lexer::tokenize(sql, session.view.sql_mode).is_ok_and(|it| it.is_keyword(0, "LOCK"));
    if is_lock && there.len() == tables.len() {
        Ok(SourceLock::AsWritten)
    } else if there.iter().any(|it| it.writes) {
        Err(needs_both_sides(route, "statement"))
    } else {
        Ok(for_reading(there.into_iter().map(|it| it.name.clone())))
    }
}

/// Plans read locks on these tables.
pub fn for_reading(tables: impl Iterator<Item = TableName>) -> SourceLock {
    let clause = |TableName { database, table }| {
        format!("{}.{} READ", quote_identifier(&database), quote_identifier(&table))
    };
    let clauses = Vec::from_iter(BTreeSet::from_iter(tables.map(clause)));
    match clauses.is_empty() {
        true => SourceLock::None,
        false => SourceLock::Aside(format!("LOCK TABLES {}", clauses.join(", "))),
    }
}

/// The query for the database and the name of each imported table.
pub fn list_tables(route: &ImportRoute) -> String {
    let databases = Vec::from_iter(route.databases.iter().map(utf8_literal)).join(", ");
    format!(
        "SELECT table_schema, table_name FROM information_schema.tables WHERE table_type = \
         'BASE TABLE' AND CAST(table_schema AS BINARY) IN ({databases}) LIMIT {}",
        u32::MAX
    )
}
