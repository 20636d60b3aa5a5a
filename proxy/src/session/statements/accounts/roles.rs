//! Activating roles. Active roles add their privileges to the account's.

use crate::session::Session;
use shardline_accounts::grants::defaults;
use shardline_error::SqlError;
use shardline_model::{privileges, sql::quote_identifier};
use shardline_router::plan::RoleChoice;

impl Session {
    /// SET ROLE.
    pub(crate) fn set_roles(&mut self, choice: &RoleChoice) -> Result<(), SqlError> {
        let catalog = self.exec.catalog();
        let account = catalog.users.get(&self.account);
        let roles = account.map_or(&privileges::NOTHING.roles, |user| &user.rights.roles).clone();
        self.roles = match choice {
            RoleChoice::Named(names) => {
                match names.iter().find(|name| !roles.contains_key(*name)) {
                    Some(stranger) => return Err(SqlError::invalid_role(stranger)),
                    None => names.clone(),
                }
            }
            RoleChoice::None => Vec::new(),
            RoleChoice::All { except } => {
                roles.into_keys().filter(|name| !except.contains(name)).collect()
            }
            RoleChoice::Default => defaults(account.map(AsRef::as_ref)),
        };
        self.note_roles();
        Ok(())
    }

    /// Activates the account's default roles, as at login.
    pub(crate) fn take_default_roles(&mut self) {
        self.roles = defaults(self.exec.catalog().users.get(&self.account).map(AsRef::as_ref));
        self.note_roles();
    }

    fn note_roles(&mut self) {
        self.known_rights = None;
        self.exec.values_mut().current_role = match self.exec.mode().is_mariadb() {
            true => self.roles.first().cloned(),
            false if self.roles.is_empty() => Some("NONE".to_owned()),
            false => {
                let name = |role: &String| format!("{}@`%`", quote_identifier(role));
                Some(self.roles.iter().map(name).collect::<Vec<_>>().join(","))
            }
        };
    }
}
