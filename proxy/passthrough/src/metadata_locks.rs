//! The queries that take metadata locks on what a statement names, so that no definition changes
//! between its privilege check and its execution. No I/O.
//!
//! A server also locks all that a view or a function uses, and keeps the locks of a query that fails
//! after it has opened its tables. No query here evaluates a view or a function.

use shardline_model::{er, privileges::Privileges, sql::quote_qualified};
use shardline_router::{
    is_system_schema,
    lexer::{Lexer, SqlMode},
    plan::TableName,
    privileges::PrivilegeRequirement,
};
use std::collections::BTreeMap;

/// `ER_KEY_DOES_NOT_EXITS`, for a view or a table without a primary key.
pub const NO_PRIMARY_KEY: u16 = er::KEY_DOES_NOT_EXITS;
/// `ER_BAD_FIELD_ERROR` and `ER_UNKNOWN_TABLE`: the query has its locks, and has failed as intended.
pub const LOCKED: [u16; 2] = [er::BAD_FIELD_ERROR, er::UNKNOWN_TABLE];

/// The tables and views that a statement names, each with whether it needs a lock for writing. A
/// weaker lock than the statement's own would deadlock with a schema change that waits for it.
#[derive(Debug, Default)]
pub struct TableLocks(BTreeMap<TableName, bool>);

impl TableLocks {
    /// The locks of `sql`, which has these `needs`.
    pub fn of(sql: &[u8], mode: SqlMode, needs: &[PrivilegeRequirement]) -> Self {
        let is_for_update = Lexer::tokenize(sql, mode).is_ok_and(|tokens| {
            (1..tokens.len())
                .any(|at| tokens.is_keyword(at - 1, "FOR") && tokens.is_keyword(at, "UPDATE"))
        });
        let mut locks = Self::default();
        for (name, privileges) in named_tables(needs) {
            *locks.0.entry(name.clone()).or_default() |=
                is_for_update || privileges != Privileges::SELECT;
        }
        locks
    }

    /// The locks for the query of a `CREATE TABLE .. SELECT`.
    pub fn of_query(needs: &[PrivilegeRequirement]) -> Self {
        let read =
            named_tables(needs).filter(|(_, privileges)| privileges.contains(Privileges::SELECT));
        Self(read.map(|(name, _)| (name.clone(), false)).collect())
    }

    /// The names of the tables.
    pub fn names(&self) -> impl Iterator<Item = &TableName> {
        self.0.keys()
    }

    /// Whether the statement writes or locks the rows of any.
    pub fn has_write_lock(&self) -> bool {
        self.0.values().any(|writes| *writes)
    }

    /// Succeeds only if all are base tables. Otherwise it fails with [`NO_PRIMARY_KEY`], and locks nothing.
    pub fn base_tables_query(&self) -> String {
        self.query("1", " FORCE INDEX (PRIMARY)")
    }

    /// Ends with an error in [`LOCKED`].
    pub fn query_of_any(&self) -> String {
        self.query("absent.x", "")
    }

    fn query(&self, item: &str, hint: &str) -> String {
        let select = |(name, writes): (&TableName, &bool)| {
            let table = quote_qualified(&name.database, &name.table);
            let locking = if *writes { " FOR UPDATE" } else { "" };
            format!("(SELECT {item} FROM {table} t{hint} WHERE 0{locking})")
        };
        Vec::from_iter(self.0.iter().map(select)).join(" UNION ALL ")
    }
}

/// Locks the name of a stored function, and ends with an error in [`LOCKED`].
pub fn function_query(name: &TableName) -> String {
    format!("SELECT absent.x, {}()", quote_qualified(&name.database, &name.table))
}

fn named_tables(needs: &[PrivilegeRequirement]) -> impl Iterator<Item = (&TableName, Privileges)> {
    let named = needs.iter().filter_map(|need| match need {
        PrivilegeRequirement::Table { name, privileges }
        | PrivilegeRequirement::Columns { name, privileges, .. } => Some((name, *privileges)),
        _ => None,
    });
    named.filter(|(name, _)| !is_system_schema(&name.database))
}
