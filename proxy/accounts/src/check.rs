//! Checks one privilege requirement against an account's privileges.

use shardline_error::SqlError;
use shardline_model::{
    catalog::Catalog,
    privileges::{Privileges, Scope},
    roles::EffectivePrivileges,
};
use shardline_router::{plan::TableName, privileges::PrivilegeRequirement};

/// Returns a definer's privileges, to which roles do not apply.
pub fn definer_rights<'c>(catalog: &'c Catalog, definer: &str) -> EffectivePrivileges<'c> {
    catalog.effective_privileges(definer, &[])
}

/// Checks one need against the privileges of `account`, which is a user and a host.
pub fn check(
    need: &PrivilegeRequirement,
    rights: &EffectivePrivileges<'_>,
    account: (&str, &str),
) -> Result<(), SqlError> {
    let (user, _) = account;
    let require =
        |holds: bool, error: &dyn Fn() -> SqlError| if holds { Ok(()) } else { Err(error()) };
    match need {
        PrivilegeRequirement::Everywhere(wanted) => match wanted.difference(rights.everywhere()) {
            Privileges::NONE => Ok(()),
            missing => Err(SqlError::denied_globally(&missing.names())),
        },
        PrivilegeRequirement::Database { name, privileges } => {
            require(rights.on(name, None).contains(*privileges), &|| {
                SqlError::denied_on_database(user, name)
            })
        }
        PrivilegeRequirement::Table { name, privileges }
        | PrivilegeRequirement::BaseTable { name, privileges } => {
            let missing = privileges.difference(rights.on(&name.database, Some(&name.table)));
            match missing.names().first() {
                None => Ok(()),
                Some(_) if missing.contains(Privileges::LOCK_TABLES) => {
                    Err(SqlError::denied_on_database(user, &name.database))
                }
                Some(command) => {
                    Err(SqlError::denied_on_table(command, account, &name.database, &name.table))
                }
            }
        }
        PrivilegeRequirement::Columns {
            name: TableName { database, table },
            privileges,
            columns,
        } => {
            let missing = privileges.difference(rights.within_table(database, table));
            if let Some(command) = missing.names().first() {
                return Err(SqlError::denied_on_table(command, account, database, table));
            }
            columns.iter().try_for_each(|(column, privilege)| {
                require(rights.on_column(database, table, column).contains(*privilege), &|| {
                    SqlError::denied_on_column(
                        &privilege.names().join(", "),
                        account,
                        column,
                        table,
                    )
                })
            })
        }
        PrivilegeRequirement::AnyOnTable { name } => {
            let TableName { database, table } = name;
            let on_tables =
                Privileges::all_on(&Scope::Table { database: String::new(), table: String::new() });
            let holds = on_tables.difference(rights.on(database, Some(table))) != on_tables;
            require(holds, &|| SqlError::denied_on_table("SHOW", account, database, table))
        }
        PrivilegeRequirement::Listing { name: TableName { database, table } } => {
            let held = rights.within_table(database, table);
            let holds = held.contains(Privileges::SELECT) || held != rights.on(database, None);
            require(holds, &|| SqlError::denied_on_table("SELECT", account, database, table))
        }
        PrivilegeRequirement::Definer { account } => {
            let holds = account == user || rights.everywhere().contains(Privileges::SUPER);
            require(holds, &|| SqlError::denied_globally(&["SUPER"]))
        }
        PrivilegeRequirement::Function { name } => check_execute(name, rights, account),
        PrivilegeRequirement::Any { database } => {
            require(rights.reaches(database), &|| SqlError::denied_on_database(user, database))
        }
        PrivilegeRequirement::BackendRole => Ok(()),
        PrivilegeRequirement::Nested { .. } => {
            Err(SqlError::internal("a nested privilege check is nested again"))
        }
    }
}

/// Checks the privilege to run a routine.
pub fn check_execute(
    name: &TableName,
    rights: &EffectivePrivileges<'_>,
    account: (&str, &str),
) -> Result<(), SqlError> {
    match rights.on(&name.database, None).contains(Privileges::EXECUTE) {
        true => Ok(()),
        false => Err(SqlError::denied_on_routine(account, &name.database, &name.table)),
    }
}
