//! Account statements (CREATE USER, GRANT, ...). They change the catalog and reach no server.

mod roles;

use crate::{
    error::{SqlError, failure::Failure},
    execute::answer::Table,
    session::Session,
};
use shardline_meta_client::{ProposeError, RejectionKind};
use shardline_model::{
    catalog::{Catalog, User},
    change::{Change, UserChange},
    privileges::{AccountPrivileges, Grant, Privileges, Scope},
};
use shardline_mysql::password::{with_ed25519, with_password};
use shardline_router::{
    plan::{AccountOptions, AccountStatement, IfExists, Login, LoginMethod, TableName},
    privileges::PrivilegeRequirement,
};
use std::{collections::BTreeMap, sync::Arc};

/// Maximum attempts of a statement that races with other changes to the same accounts.
const ATTEMPTS: usize = 20;
/// ER_USER_CREATE_EXISTS.
const THERE_ALREADY: u16 = 1973;
/// ER_USER_DROP_EXISTS.
const NOT_THERE: u16 = 1974;

impl Session {
    pub(super) async fn account_statement(
        &mut self,
        statement: &AccountStatement,
    ) -> Result<(), Failure> {
        self.exec.commit_implicitly().await?;
        let mut last = String::new();
        for _ in 0..ATTEMPTS {
            let catalog = self.exec.catalog();
            let may = self.check_needs(&self.needs_of(statement), &catalog);
            may.map_err(|error| match statement {
                AccountStatement::GrantRoles { .. } | AccountStatement::RevokeRoles { .. } => {
                    SqlError::denied_to_grant_roles(&self.user, &self.host)
                }
                _ if is_on_everything(statement) => {
                    SqlError::denied_to_grant(&self.user, &self.host)
                }
                _ => error,
            })?;
            let mut book = AccountEditor::new(&catalog, &self.user);
            book.carry_out(statement)?;
            let (changes, notes) = (book.changes.into_values().collect::<Vec<_>>(), book.notes);
            drop(catalog);
            if !changes.is_empty() {
                match self.exec.shared.meta.propose(Change::SetUsers(changes)).await {
                    Ok(_) => {}
                    Err(ProposeError::Rejected(why)) if why.kind == RejectionKind::Moved => {
                        last = why.to_string();
                        continue;
                    }
                    Err(error) => {
                        return Err(SqlError::accounts_not_changed(&error.to_string()).into());
                    }
                }
            }
            for (number, text) in notes {
                self.exec.push_note(number, text);
            }
            return Ok(());
        }
        Err(SqlError::accounts_not_changed(&last).into())
    }

    /// Returns the required privileges. Changing one's own password requires none.
    fn needs_of(&self, statement: &AccountStatement) -> Vec<PrivilegeRequirement> {
        let manages = PrivilegeRequirement::Everywhere(Privileges::CREATE_USER);
        let is_own = |login: &Login| login.user.as_ref().is_none_or(|user| *user == self.user);
        match statement {
            AccountStatement::Alter { accounts, options, .. }
                if *options == AccountOptions::default() && accounts.iter().all(is_own) =>
            {
                Vec::new()
            }
            AccountStatement::SetDefaultRoles { accounts, .. }
                if accounts.iter().flatten().all(|user| *user == self.user) =>
            {
                Vec::new()
            }
            AccountStatement::GrantRoles { roles, .. }
            | AccountStatement::RevokeRoles { roles, .. }
                if self.may_grant_roles(roles) =>
            {
                Vec::new()
            }
            AccountStatement::SetRoles(_) => Vec::new(),
            AccountStatement::GrantRoles { .. } | AccountStatement::RevokeRoles { .. } => {
                vec![PrivilegeRequirement::Everywhere(Privileges::SUPER)]
            }
            AccountStatement::Create { .. }
            | AccountStatement::Alter { .. }
            | AccountStatement::Drop { .. }
            | AccountStatement::Rename { .. }
            | AccountStatement::RevokeAll { .. }
            | AccountStatement::CreateRoles { .. }
            | AccountStatement::DropRoles { .. }
            | AccountStatement::SetDefaultRoles { .. } => vec![manages],
            AccountStatement::Revoke { grant, .. } => vec![needed_to_grant(grant)],
            AccountStatement::Grant { grant, to } => {
                let sets = to.iter().any(|login| login.password.is_some());
                let manages = sets.then_some(manages);
                std::iter::once(needed_to_grant(grant)).chain(manages).collect()
            }
        }
    }

    /// Runs SHOW GRANTS. Showing another account's grants requires SELECT on `mysql`.
    pub(super) fn grants_table(&self, user: Option<&str>) -> Result<Table, SqlError> {
        let user = user.unwrap_or(&self.user);
        let catalog = self.exec.catalog();
        if user != self.user {
            let privileges = Privileges::SELECT;
            let need = PrivilegeRequirement::Database { name: "mysql".to_owned(), privileges };
            self.check_needs(&[need], &catalog)?;
        }
        let Some(found) = catalog.users.get(user) else {
            return Err(SqlError::no_such_grant(user, "%"));
        };
        let mut table = Table::of_text(&[&match found.admission.is_role {
            true => format!("Grants for {user}"),
            false => format!("Grants for {user}@%"),
        }]);
        let taken = if user == self.user { self.roles.as_slice() } else { &[] };
        for line in roles::grants(found, &catalog, taken) {
            table.push([Some(line)]);
        }
        Ok(table)
    }
}

/// Whether the statement grants or revokes global privileges.
fn is_on_everything(statement: &AccountStatement) -> bool {
    match statement {
        AccountStatement::Grant { grant, .. } | AccountStatement::Revoke { grant, .. } => {
            grant.scope == Scope::Everywhere
        }
        _ => false,
    }
}

/// Granting a privilege requires holding it, plus GRANT OPTION.
fn needed_to_grant(grant: &Grant) -> PrivilegeRequirement {
    let privileges = grant.privileges.union(Privileges::GRANT_OPTION);
    match &grant.scope {
        Scope::Everywhere => PrivilegeRequirement::Everywhere(privileges),
        Scope::Database(name) => match literal(name) {
            Some(name) => PrivilegeRequirement::Database { name, privileges },
            // A pattern may match databases that only a global privilege covers.
            None => PrivilegeRequirement::Everywhere(privileges),
        },
        Scope::Table { database, table } => {
            let name = TableName { database: database.clone(), table: table.clone() };
            PrivilegeRequirement::Table { name, privileges }
        }
    }
}

/// Returns the database name if the pattern has no unescaped wildcard.
fn literal(pattern: &str) -> Option<String> {
    let plain = pattern.replace("\\_", "\0").replace("\\%", "\u{1}");
    let is_one = !plain.contains(['%', '_']);
    is_one.then(|| plain.replace('\0', "_").replace('\u{1}', "%"))
}

/// A working copy of the accounts that collects one statement's changes.
struct AccountEditor<'a> {
    catalog: &'a Catalog,
    /// The session's own account.
    own: &'a str,
    changes: BTreeMap<String, UserChange>,
    notes: Vec<(u16, String)>,
}

impl<'a> AccountEditor<'a> {
    fn new(catalog: &'a Catalog, own: &'a str) -> Self {
        Self { catalog, own, changes: BTreeMap::new(), notes: Vec::new() }
    }

    fn user(&self, name: &str) -> Option<User> {
        match self.changes.get(name) {
            Some(change) => change.to.clone(),
            None => self.catalog.users.get(name).map(|user| User::clone(user)),
        }
    }

    fn set(&mut self, name: &str, to: Option<User>) {
        let from: Option<Arc<User>> = self.catalog.users.get(name).cloned();
        let change = UserChange { name: name.to_owned(), from, to };
        self.changes.insert(name.to_owned(), change);
    }

    fn name(&self, login: &Login) -> String {
        login.user.clone().unwrap_or_else(|| self.own.to_owned())
    }

    /// Returns the login account with this name; `None` for a role.
    fn account(&self, name: &str) -> Option<User> {
        self.user(name).filter(|user| !user.admission.is_role)
    }

    /// Applies the statement's password, if any, to the account.
    fn logged_in(&self, user: User, login: &Login) -> Result<User, SqlError> {
        match (&login.password, login.method) {
            (None, _) => Ok(user),
            (Some(password), LoginMethod::Ed25519) => Ok(with_ed25519(user, &password.0)),
            (Some(password), LoginMethod::Usual) => with_password(user, &password.0)
                .map_err(|error| SqlError::internal(format!("cannot store the password: {error}"))),
        }
    }

    fn carry_out(&mut self, statement: &AccountStatement) -> Result<(), SqlError> {
        let mut failed = Vec::new();
        let operation = match statement {
            AccountStatement::Create { accounts, options, there } => {
                for login in accounts {
                    let name = self.name(login);
                    match (self.user(&name), there) {
                        (Some(_), IfExists::Kept) => {
                            let text = format!("Can't create user '{name}'@'%'; it already exists");
                            self.notes.push((THERE_ALREADY, text));
                        }
                        (Some(_), IfExists::Refused | IfExists::Needed) => failed.push(name),
                        (Some(_), IfExists::Replaced) | (None, _) => {
                            let user = self.logged_in(new_user(&name), login)?;
                            self.set(&name, Some(with_options(user, options)));
                        }
                    }
                }
                "CREATE USER"
            }
            AccountStatement::Alter { accounts, options, if_exists } => {
                for login in accounts {
                    let name = self.name(login);
                    match self.account(&name) {
                        Some(user) => {
                            let user = self.logged_in(user, login)?;
                            self.set(&name, Some(with_options(user, options)));
                        }
                        None if *if_exists => {
                            let error = SqlError::account_operation_failed("ALTER USER", &[name]);
                            self.notes.push((error.number, error.message_text()));
                        }
                        None => failed.push(name),
                    }
                }
                "ALTER USER"
            }
            AccountStatement::Drop { accounts, if_exists } => {
                for name in accounts {
                    match self.account(name) {
                        Some(_) => self.set(name, None),
                        None if *if_exists => {
                            let text = format!("Can't drop user '{name}'@'%'; it doesn't exist");
                            self.notes.push((NOT_THERE, text));
                        }
                        None => failed.push(name.clone()),
                    }
                }
                "DROP USER"
            }
            AccountStatement::Rename { pairs } => {
                for (old, new) in pairs {
                    match (self.account(old), self.user(new)) {
                        (Some(user), None) => {
                            self.set(old, None);
                            self.set(new, Some(User { name: new.clone(), ..user }));
                        }
                        _ => failed.push(old.clone()),
                    }
                }
                "RENAME USER"
            }
            AccountStatement::Grant { grant, to } => return self.grant(grant, to),
            AccountStatement::Revoke { grant, from } => return self.revoke(grant, from),
            AccountStatement::RevokeAll { from } => {
                for name in from {
                    match self.user(name) {
                        Some(user) => {
                            self.set(
                                name,
                                Some(User { rights: AccountPrivileges::default(), ..user }),
                            );
                        }
                        None => failed.push(name.clone()),
                    }
                }
                "REVOKE"
            }
            AccountStatement::CreateRoles { roles, admin, there } => {
                failed = self.create_roles(roles, admin.as_deref(), *there)?;
                "CREATE ROLE"
            }
            AccountStatement::DropRoles { roles, if_exists } => {
                failed = self.drop_roles(roles, *if_exists);
                "DROP ROLE"
            }
            AccountStatement::GrantRoles { roles, to, may_grant } => {
                return self.grant_roles(roles, to, *may_grant);
            }
            AccountStatement::RevokeRoles { roles, from, option_alone } => {
                return self.revoke_roles(roles, from, *option_alone);
            }
            AccountStatement::SetDefaultRoles { roles, accounts } => {
                return self.set_default_roles(roles, accounts);
            }
            // SET ROLE changes the session, not an account.
            AccountStatement::SetRoles(_) => return Ok(()),
        };
        match failed.is_empty() {
            true => Ok(()),
            false => Err(SqlError::account_operation_failed(operation, &failed)),
        }
    }

    fn grant(&mut self, grant: &Grant, to: &[Login]) -> Result<(), SqlError> {
        for login in to {
            let name = self.name(login);
            let user = match (self.user(&name), &login.password) {
                (Some(user), _) => user,
                (None, Some(_)) => new_user(&name),
                (None, None) => return Err(SqlError::no_such_account()),
            };
            let mut user = self.logged_in(user, login)?;
            user.rights.grant(grant);
            self.set(&name, Some(user));
        }
        Ok(())
    }

    fn revoke(&mut self, grant: &Grant, from: &[String]) -> Result<(), SqlError> {
        for name in from {
            let mut user = self.user(name).ok_or_else(|| SqlError::no_such_grant(name, "%"))?;
            if !user.rights.revoke(grant) {
                return Err(SqlError::no_such_grant(name, "%"));
            }
            self.set(name, Some(user));
        }
        Ok(())
    }
}

fn new_user(name: &str) -> User {
    User { name: name.to_owned(), ..User::default() }
}

fn with_options(mut user: User, options: &AccountOptions) -> User {
    if let Some(requires) = &options.requires {
        user.admission.requires = requires.clone();
    }
    user.admission.is_locked = options.locked.unwrap_or(user.admission.is_locked);
    user
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_of_one_database_is_its_name() {
        assert_eq!(literal("bank").as_deref(), Some("bank"));
        assert_eq!(literal("my\\_bank").as_deref(), Some("my_bank"));
        assert_eq!(literal("my_bank"), None);
        assert_eq!(literal("my%"), None);
    }
}
