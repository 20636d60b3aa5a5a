//! Creating, dropping and granting roles.

use super::{AccountEditor, new_user};
use shardline_error::SqlError;
use shardline_model::{catalog::User, er, roles::Membership};
use shardline_router::plan::{IfExists, RoleChoice};

impl AccountEditor<'_> {
    fn role(&self, name: &str) -> Option<User> {
        self.user(name).filter(|user| user.admission.is_role)
    }

    /// Returns the named account, or the session's own for `None`.
    fn account_or_own(&self, name: Option<&str>) -> Result<User, SqlError> {
        // Roles can be granted to roles too.
        self.user(name.unwrap_or(self.own)).ok_or_else(SqlError::no_such_account)
    }

    /// Creates the roles. Returns the names that failed because they already exist.
    pub(super) fn create_roles(
        &mut self,
        roles: &[String],
        admin: Option<&str>,
        there: IfExists,
    ) -> Result<Vec<String>, SqlError> {
        let mut failed = Vec::new();
        for name in roles {
            match (self.user(name), there) {
                (Some(_), IfExists::Kept) => {
                    let text = format!("Can't create role '{name}'; it already exists");
                    self.notes.push((er::USER_CREATE_EXISTS + ROLES_AFTER_USERS, text));
                    continue;
                }
                (Some(found), IfExists::Replaced) if found.admission.is_role => {}
                (Some(_), _) => {
                    failed.push(name.clone());
                    continue;
                }
                (None, _) => {}
            }
            let mut role = new_user(name);
            role.admission.is_role = true;
            self.set(name, Some(role));
            let mut admin = self.account_or_own(admin)?;
            let membership = Membership { may_grant: true, is_default: false };
            admin.rights.roles.insert(name.clone(), membership);
            self.set(&admin.name.clone(), Some(admin));
        }
        Ok(failed)
    }

    /// Drops the roles and revokes them from all accounts. Returns the unknown names.
    pub(super) fn drop_roles(&mut self, roles: &[String], if_exists: bool) -> Vec<String> {
        let mut failed = Vec::new();
        for name in roles {
            if self.role(name).is_none() {
                match if_exists {
                    true => {
                        let text = format!("Can't drop role '{name}'; it doesn't exist");
                        self.notes.push((er::USER_DROP_EXISTS + ROLES_AFTER_USERS, text));
                    }
                    false => failed.push(name.clone()),
                }
                continue;
            }
            self.set(name, None);
            let all: Vec<String> = self.catalog.users.keys().cloned().collect();
            for holder in all {
                if let Some(mut user) = self.user(&holder)
                    && user.rights.roles.remove(name).is_some()
                {
                    self.set(&holder, Some(user));
                }
            }
        }
        failed
    }

    pub(super) fn grant_roles(
        &mut self,
        roles: &[String],
        to: &[Option<String>],
        may_grant: bool,
    ) -> Result<(), SqlError> {
        for role in roles {
            self.role(role).ok_or_else(|| SqlError::invalid_role(role))?;
            for account in to {
                let mut user = self.account_or_own(account.as_deref())?;
                if self.reaches(role, &user.name) {
                    return Err(SqlError::role_of_itself(role, &user.name));
                }
                user.rights.roles.entry(role.clone()).or_default().may_grant |= may_grant;
                self.set(&user.name.clone(), Some(user));
            }
        }
        Ok(())
    }

    /// Whether `role` is `other` or inherits it, directly or indirectly.
    fn reaches(&self, role: &str, other: &str) -> bool {
        let (mut seen, mut next) = (Vec::new(), vec![role.to_owned()]);
        while let Some(name) = next.pop() {
            if name == other {
                return true;
            }
            if !seen.contains(&name) {
                next.extend(
                    self.role(&name).into_iter().flat_map(|role| role.rights.roles.into_keys()),
                );
                seen.push(name);
            }
        }
        false
    }

    pub(super) fn revoke_roles(
        &mut self,
        roles: &[String],
        from: &[Option<String>],
        option_alone: bool,
    ) -> Result<(), SqlError> {
        for role in roles {
            self.role(role).ok_or_else(|| SqlError::invalid_role(role))?;
            for account in from {
                let mut user = self.account_or_own(account.as_deref())?;
                let Some(membership) = user.rights.roles.get_mut(role) else {
                    return Err(SqlError::role_not_granted(role, &user.name));
                };
                membership.may_grant = false;
                if !option_alone {
                    user.rights.roles.remove(role);
                }
                self.set(&user.name.clone(), Some(user));
            }
        }
        Ok(())
    }

    pub(super) fn set_default_roles(
        &mut self,
        choice: &RoleChoice,
        accounts: &[Option<String>],
    ) -> Result<(), SqlError> {
        for account in accounts {
            let mut user = self.account_or_own(account.as_deref())?;
            if let RoleChoice::Named(names) = choice
                && let Some(stranger) =
                    names.iter().find(|name| !user.rights.roles.contains_key(*name))
            {
                return Err(SqlError::invalid_role(stranger));
            }
            for (name, role) in &mut user.rights.roles {
                role.is_default = match choice {
                    RoleChoice::None => false,
                    RoleChoice::All { except } => !except.contains(name),
                    RoleChoice::Default => role.is_default,
                    RoleChoice::Named(names) => names.contains(name),
                };
            }
            self.set(&user.name.clone(), Some(user));
        }
        Ok(())
    }
}

/// Offset from the error number of a note about a user to that of the same note about a role.
const ROLES_AFTER_USERS: u16 = 2;
