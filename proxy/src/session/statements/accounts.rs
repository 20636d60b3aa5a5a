//! Account statements (CREATE USER, GRANT, ...). They change the catalog and reach no server.

mod roles;

use crate::session::Session;
use shardline_accounts::{
    editor::{AccountEdit, edit},
    grants::{grants, is_on_everything, needs_of},
    login::is_password_expired,
};
use shardline_base::unix_s;
use shardline_error::{SqlError, failure::Failure};
use shardline_meta_client::{ProposeError, RejectionKind};
use shardline_model::{
    account::AccountName, catalog::User, change::Change, privileges::Privileges,
};
use shardline_results::answer::Table;
use shardline_router::{plan::AccountStatement, privileges::PrivilegeRequirement};
use std::sync::Arc;

/// Maximum attempts of a statement that races with other changes to the same accounts.
const ATTEMPTS: usize = 20;

impl Session {
    pub(super) async fn account_statement(
        &mut self,
        statement: &AccountStatement,
    ) -> Result<(), Failure> {
        self.commit_implicitly().await?;
        let mut last = String::new();
        for _ in 0..ATTEMPTS {
            let catalog = self.exec.catalog();
            let may = self.check_needs(&needs_of(statement, &self.account, &catalog), &catalog);
            may.map_err(|error| match statement {
                AccountStatement::GrantRoles { .. } | AccountStatement::RevokeRoles { .. } => {
                    SqlError::denied_to_grant_roles(&self.user, &self.host)
                }
                _ if is_on_everything(statement) => {
                    SqlError::denied_to_grant(&self.user, &self.host)
                }
                _ => error,
            })?;
            let AccountEdit { changes, notes } =
                edit(statement, &self.account, &catalog, unix_s())?;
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
            if self.exec.governed.has_expired_password {
                let catalog = self.exec.catalog();
                let is_expired = |it: &Arc<User>| is_password_expired(it, &catalog, unix_s());
                self.exec.governed.has_expired_password =
                    catalog.users.get(&self.account).is_none_or(is_expired);
            }
            for (number, text) in notes {
                self.exec.push_note(number, text);
            }
            return Ok(());
        }
        Err(SqlError::accounts_not_changed(&last).into())
    }

    /// Returns the key of an account to show. Another than the session's needs SELECT on `mysql`.
    fn shown_account<'k>(&self, key: &'k str) -> Result<&'k str, SqlError> {
        let catalog = self.exec.catalog();
        // Tools ask for `root@localhost` where the cluster has only `root`.
        let user = if catalog.users.contains_key(key) { key } else { AccountName::of(key).user };
        if user != self.account {
            let privileges = Privileges::SELECT;
            let need = PrivilegeRequirement::Database { name: "mysql".to_owned(), privileges };
            self.check_needs(&[need], &catalog)?;
        }
        Ok(user)
    }

    /// Runs SHOW CREATE USER.
    pub(super) fn create_user_table(&self, user: Option<&str>) -> Result<Table, SqlError> {
        let (key, catalog) =
            (self.shown_account(user.unwrap_or(&self.account))?, self.exec.catalog());
        let found = catalog.users.get(key).filter(|it| !it.admission.is_role);
        let found = found.ok_or_else(SqlError::no_such_account)?;
        let mut table = Table::of_text(&[&format!("CREATE USER for {}", AccountName::of(key))]);
        table.push([Some(shardline_accounts::user_table::create_statement(found))]);
        Ok(table)
    }

    /// Runs SHOW GRANTS.
    pub(super) fn grants_table(&self, user: Option<&str>) -> Result<Table, SqlError> {
        let (key, catalog) = (user.unwrap_or(&self.account), self.exec.catalog());
        let user = self.shown_account(key)?;
        let Some(found) = catalog.users.get(user) else {
            let AccountName { user, host } = AccountName::of(key);
            return Err(SqlError::no_such_grant(user, host));
        };
        let mut table = Table::of_text(&[&match found.admission.is_role {
            true => format!("Grants for {user}"),
            false => format!("Grants for {}", AccountName::of(user)),
        }]);
        let taken = if user == self.account { self.roles.as_slice() } else { &[] };
        for line in grants(found, &catalog, taken) {
            table.push([Some(line)]);
        }
        Ok(table)
    }
}
