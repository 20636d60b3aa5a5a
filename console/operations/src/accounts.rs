//! SQL accounts for the console, the CLI and the API. Changes go through the editor that runs
//! account statements, so both obey the same policies.

use crate::Operations;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use shardline_accounts::{editor::edit, login::is_password_expired};
use shardline_admin::error::OperationError;
use shardline_base::unix_s;
use shardline_model::{
    account::AccountName,
    catalog::{Catalog, User},
    change::Change,
};
use shardline_router::{
    plan::{AccountOptions, AccountStatement, IfExists, Login, LoginMethod, Password},
    privileges::parse_grant_lines,
};

/// An SQL account or role.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AccountView {
    /// User name.
    pub user: String,
    /// The addresses that it may log in from; `%` for all.
    pub host: String,
    /// `open`, `locked`, `expired` (its password) or `role`.
    pub state: String,
    /// Privileges in GRANT syntax, and roles.
    pub privileges: Vec<String>,
    /// Maximum number of sessions on one proxy; 0 for no limit.
    pub connections_max: u32,
    /// Maximum duration of a statement, in milliseconds; 0 for no limit.
    pub statement_ms_max: u64,
    /// Maximum number of rows that a query returns; 0 for no limit.
    pub rows_max: u64,
}

/// Creates or changes an SQL account. An omitted field keeps its value.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct AccountRequest {
    /// The addresses that it may log in from; the default is `%`.
    pub host: Option<String>,
    /// The password. A new account needs one.
    pub password: Option<String>,
    /// All its privileges in GRANT syntax, such as `SELECT ON shop.*`. A new account has none.
    pub privileges: Option<Vec<String>>,
    /// Whether logins are rejected.
    pub locked: Option<bool>,
    /// Maximum number of sessions on one proxy; 0 for no limit.
    pub connections_max: Option<u32>,
    /// Maximum duration of a statement, in milliseconds; 0 for no limit.
    pub statement_ms_max: Option<u64>,
    /// Maximum number of rows that a query returns; 0 for no limit.
    pub rows_max: Option<u64>,
}

/// Names the host of the account to drop.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct DropAccountRequest {
    /// The account's host; the default is `%`.
    pub host: Option<String>,
}

fn view(account: &User, catalog: &Catalog) -> AccountView {
    let (name, login) = (AccountName::of(&account.name), &account.admission);
    let states = [
        (login.is_role, "role"),
        (login.is_locked, "locked"),
        (is_password_expired(account, catalog, unix_s()), "expired"),
    ];
    let mut privileges = shardline_config::notation::lines(&account.rights);
    privileges.retain(|line| line != "USAGE ON *.*");
    AccountView {
        user: name.user.to_owned(),
        host: name.host.to_owned(),
        state: states.iter().find(|(is, _)| *is).map_or("open", |(_, state)| state).to_owned(),
        privileges,
        connections_max: login.limits.connections_max,
        statement_ms_max: login.limits.statement_ms_max,
        rows_max: login.limits.rows_max,
    }
}

impl Operations {
    /// Lists the SQL accounts and roles by user name.
    pub fn accounts(&self) -> Vec<AccountView> {
        let catalog = self.control.catalog();
        let mut all = Vec::from_iter(catalog.users.values().map(|it| view(it, &catalog)));
        all.sort_by(|a, b| (&a.user, &a.host).cmp(&(&b.user, &b.host)));
        all
    }

    /// Creates or changes an account.
    ///
    /// # Errors
    /// A privilege is invalid, or the password is missing or fails the password policy.
    pub async fn set_account(
        &self,
        user: &str,
        request: AccountRequest,
    ) -> Result<AccountView, OperationError> {
        let AccountRequest {
            host,
            password,
            privileges,
            locked,
            connections_max,
            statement_ms_max,
            rows_max,
        } = request;
        let (key, catalog) =
            (AccountName { user, host: &host.unwrap_or_default() }.key(), self.control.catalog());
        let (exists, options) = (catalog.users.contains_key(&key), AccountOptions::default());
        if !exists && password.is_none() {
            return Err(OperationError::usage(format!(
                "the new account {} needs a password",
                AccountName::of(&key)
            )));
        }
        let options =
            AccountOptions { locked, connections_max, statement_ms_max, rows_max, ..options };
        let accounts = vec![Login {
            user: Some(key),
            password: password.map(Password),
            method: LoginMethod::Usual,
        }];
        let statement = match exists {
            true => AccountStatement::Alter { accounts, options, if_exists: false },
            false => AccountStatement::Create { accounts, options, there: IfExists::Refused },
        };
        let edited = edit(&statement, "", &catalog, unix_s());
        let mut changes =
            edited.map_err(|error| OperationError::usage(error.message_text()))?.changes;
        let account = changes.first_mut().and_then(|change| change.to.as_mut());
        let account = account.ok_or_else(|| OperationError::not_found("account", user))?;
        if let Some(lines) = privileges {
            let parsed = parse_grant_lines(&lines);
            account.rights = parsed
                .map_err(|refusal| OperationError::usage(refusal.reason).hint(refusal.hint))?;
        }
        let shown = view(account, &catalog);
        drop(catalog);
        self.control.propose(Change::SetUsers(changes)).await.map(|_| shown)
    }

    /// Drops an account, and returns it. Its open sessions lose all privileges.
    ///
    /// # Errors
    /// The account does not exist.
    pub async fn drop_account(
        &self,
        user: &str,
        host: Option<&str>,
    ) -> Result<AccountView, OperationError> {
        let (name, catalog) =
            (AccountName { user, host: host.unwrap_or_default() }.key(), self.control.catalog());
        let found = catalog
            .users
            .get(&name)
            .filter(|it| !it.admission.is_role)
            .map(|it| view(it, &catalog));
        let found =
            found.ok_or_else(|| OperationError::not_found("account", AccountName::of(&name)))?;
        drop(catalog);
        self.control.propose(Change::DropUser { name }).await.map(|_| found)
    }
}
