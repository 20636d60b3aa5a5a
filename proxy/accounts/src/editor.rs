//! Computes what an account statement (CREATE USER, GRANT, ...) changes in the catalog.

mod roles;

use shardline_error::SqlError;
use shardline_model::{
    account::{ACCOUNTS_VERSION, AccountName, PasswordAge},
    catalog::{Catalog, User},
    change::UserChange,
    er,
    privileges::{AccountPrivileges, Grant, Scope},
};
use shardline_mysql::password::{with_ed25519, with_password};
use shardline_policy::{PasswordPolicy, Policy};
use shardline_router::plan::{AccountOptions, AccountStatement, IfExists, Login, LoginMethod};
use std::{collections::BTreeMap, sync::Arc};

/// The effect of an account statement.
#[derive(Debug)]
pub struct AccountEdit {
    /// The accounts that it creates, changes or drops.
    pub changes: Vec<UserChange>,
    /// The notes for the client, each with its error number.
    pub notes: Vec<(u16, String)>,
}

/// Computes the effect of `statement`, which the account `own` runs. Privileges are not checked.
///
/// # Errors
/// Those of a server, or the statement needs a later cluster version.
pub fn edit(
    statement: &AccountStatement,
    own: &str,
    catalog: &Catalog,
    now_unix_s: u64,
) -> Result<AccountEdit, SqlError> {
    let mut editor =
        AccountEditor { catalog, own, now_unix_s, changes: BTreeMap::new(), notes: Vec::new() };
    editor.carry_out(statement)?;
    let (changes, mut notes) = (Vec::from_iter(editor.changes.into_values()), editor.notes);
    for change in changes.iter().filter(|change| change.from.is_none()) {
        let name = AccountName::of(&change.name);
        if name.user != change.name {
            shardline_policy::check_version(catalog).map_err(|fix| {
                SqlError::not_supported("accounts with a host are not enabled yet", fix)
            })?;
        }
        if name.needs_name_lookup() {
            let text = format!(
                "No client can log in as {name}: host names are not resolved. Use an address"
            );
            notes.push((er::WARN_HOSTNAME_WONT_WORK, text));
        }
    }
    Ok(AccountEdit { changes, notes })
}

/// A working copy of the accounts that collects one statement's changes.
struct AccountEditor<'a> {
    catalog: &'a Catalog,
    /// The session's own account.
    own: &'a str,
    now_unix_s: u64,
    changes: BTreeMap<String, UserChange>,
    notes: Vec<(u16, String)>,
}

impl AccountEditor<'_> {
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
        let Some(password) = &login.password else { return Ok(user) };
        let policy = PasswordPolicy::of(self.catalog);
        policy.check_password(&password.0).map_err(|reason| SqlError::weak_password(&reason))?;
        let changed_unix_s =
            if self.catalog.version >= ACCOUNTS_VERSION { self.now_unix_s } else { 0 };
        let user = User { password_age: PasswordAge { changed_unix_s, is_expired: false }, ..user };
        match login.method {
            LoginMethod::Ed25519 => Ok(with_ed25519(user, &password.0)),
            LoginMethod::Usual => with_password(user, &password.0)
                .map_err(|error| SqlError::internal(format!("cannot store the password: {error}"))),
        }
    }

    fn with_options(&self, mut user: User, options: &AccountOptions) -> User {
        let login = &mut user.admission;
        if let Some(requires) = &options.requires {
            login.requires = requires.clone();
        }
        login.is_locked = options.locked.unwrap_or(login.is_locked);
        let limits = &mut login.limits;
        limits.connections_max = options.connections_max.unwrap_or(limits.connections_max);
        limits.statement_ms_max = options.statement_ms_max.unwrap_or(limits.statement_ms_max);
        limits.rows_max = options.rows_max.unwrap_or(limits.rows_max);
        // Before version 10 no password expires, so PASSWORD EXPIRE NEVER changes nothing.
        let is_stored =
            |days: &Option<u16>| self.catalog.version >= ACCOUNTS_VERSION || *days != Some(0);
        if let Some(days) = options.password_lifetime_days.filter(is_stored) {
            login.password_lifetime_days = days;
            if days.is_some_and(|days| days > 0) && user.password_age.changed_unix_s == 0 {
                user.password_age.changed_unix_s = self.now_unix_s;
            }
        }
        user.password_age.is_expired |= options.expires_password;
        user
    }

    fn carry_out(&mut self, statement: &AccountStatement) -> Result<(), SqlError> {
        let mut failed = Vec::new();
        let operation = match statement {
            AccountStatement::Create { accounts, options, there } => {
                for login in accounts {
                    let name = self.name(login);
                    match (self.user(&name), there) {
                        (Some(_), IfExists::Kept) => {
                            let text = format!(
                                "Can't create user {}; it already exists",
                                AccountName::of(&name).in_message()
                            );
                            self.notes.push((er::USER_CREATE_EXISTS, text));
                        }
                        (Some(_), IfExists::Refused | IfExists::Needed) => failed.push(name),
                        (Some(_), IfExists::Replaced) | (None, _) => {
                            if login.password.is_none() {
                                let policy = PasswordPolicy::of(self.catalog);
                                policy
                                    .check_password("")
                                    .map_err(|it| SqlError::weak_password(&it))?;
                            }
                            let user = self.logged_in(new_user(&name), login)?;
                            self.set(&name, Some(self.with_options(user, options)));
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
                            self.set(&name, Some(self.with_options(user, options)));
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
                            let text = format!(
                                "Can't drop user {}; it doesn't exist",
                                AccountName::of(name).in_message()
                            );
                            self.notes.push((er::USER_DROP_EXISTS, text));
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
            AccountStatement::Grant { grants, to } => return self.grant(grants, to),
            AccountStatement::Revoke { grants, from } => return self.revoke(grants, from),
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

    fn grant(&mut self, grants: &[Grant], to: &[Login]) -> Result<(), SqlError> {
        for grant in grants {
            let Scope::Column { database, table, column } = &grant.scope else { continue };
            let found = self.catalog.table(database, table);
            let found = found.ok_or_else(|| SqlError::no_such_table(database, table))?;
            if !found.columns.iter().any(|it| it.name.to_lowercase() == *column) {
                return Err(SqlError::no_column_to_grant(column, table));
            }
        }
        for login in to {
            let name = self.name(login);
            let user = match (self.user(&name), &login.password) {
                (Some(user), _) => user,
                (None, Some(_)) => new_user(&name),
                (None, None) => return Err(SqlError::no_such_account()),
            };
            let mut user = self.logged_in(user, login)?;
            grants.iter().for_each(|grant| user.rights.grant(grant));
            self.set(&name, Some(user));
        }
        Ok(())
    }

    fn revoke(&mut self, grants: &[Grant], from: &[String]) -> Result<(), SqlError> {
        for name in from {
            let AccountName { user, host } = AccountName::of(name);
            let missing = || SqlError::no_such_grant(user, host);
            let mut user = self.user(name).ok_or_else(missing)?;
            if !grants.iter().all(|grant| user.rights.revoke(grant)) {
                return Err(missing());
            }
            self.set(name, Some(user));
        }
        Ok(())
    }
}

fn new_user(name: &str) -> User {
    User { name: name.to_owned(), ..User::default() }
}
