//! Account and privilege errors, worded as the servers word them.

use super::{RetryClass, SqlError};
use shardline_model::account::AccountName;

impl SqlError {
    fn of_accounts(number: u16, state: &[u8; 5], metric: &'static str, text: String) -> Self {
        Self::new(number, state, metric, RetryClass::Never, text)
    }

    /// A table privilege is missing; `command` is its name.
    pub fn denied_on_table(
        command: &str,
        account: (&str, &str),
        database: &str,
        table: &str,
    ) -> Self {
        let (user, host) = (AccountName::of(account.0).user, account.1);
        let text = format!(
            "{command} command denied to user '{user}'@'{host}' for table `{database}`.`{table}`"
        );
        Self::of_accounts(1142, b"42000", "access_denied", text)
    }

    /// The EXECUTE privilege on a routine is missing.
    pub fn denied_on_routine(account: (&str, &str), database: &str, routine: &str) -> Self {
        let (user, host) = (AccountName::of(account.0).user, account.1);
        let text = format!(
            "execute command denied to user '{user}'@'{host}' for routine '{database}.{routine}'"
        );
        Self::of_accounts(1370, b"42000", "access_denied", text)
    }

    /// The definer of a view or routine is not an account of the cluster.
    pub fn no_such_definer(user: &str) -> Self {
        let account = AccountName::of(user).in_message();
        let text = format!("The user specified as a definer ({account}) does not exist");
        Self::of_accounts(1449, b"HY000", "access_denied", text)
    }

    /// A view's definer or invoker lacks a privilege on what the view uses.
    pub fn view_invalid(database: &str, view: &str) -> Self {
        let text = format!(
            "View '{database}.{view}' references invalid table(s) or column(s) or function(s) or \
             definer/invoker of view lack rights to use them"
        );
        Self::of_accounts(1356, b"HY000", "access_denied", text)
    }

    /// A database privilege is missing.
    pub fn denied_on_database(user: &str, database: &str) -> Self {
        let account = AccountName::of(user).in_message();
        let text = format!("Access denied for user {account} to database '{database}'");
        Self::of_accounts(1044, b"42000", "access_denied", text)
    }

    /// A global privilege is missing.
    pub fn denied_globally(privileges: &[&str]) -> Self {
        let text = format!(
            "Access denied; you need (at least one of) the {} privilege(s) for this operation",
            privileges.join(", ")
        );
        Self::of_accounts(1227, b"42000", "access_denied", text)
    }

    /// A global GRANT by a user who is not allowed to issue it.
    pub fn denied_to_grant(user: &str, host: &str) -> Self {
        let text = format!("Access denied for user '{user}'@'{host}' (using password: YES)");
        Self::of_accounts(1045, b"28000", "access_denied", text)
    }

    /// CREATE, ALTER, DROP or RENAME USER failed because accounts already exist or are missing.
    pub fn account_operation_failed(operation: &str, users: &[String]) -> Self {
        let users: Vec<String> =
            users.iter().map(|user| AccountName::of(user).in_message()).collect();
        let text = format!("Operation {operation} failed for {}", users.join(","));
        Self::of_accounts(1396, b"HY000", "account_operation_failed", text)
    }

    /// GRANT to an account that does not exist, without a password to create it.
    pub fn no_such_account() -> Self {
        let text = "Can't find any matching row in the user table";
        Self::of_accounts(1133, b"28000", "no_such_account", text.into())
    }

    /// An account change could not be stored, for example because of concurrent changes.
    pub fn accounts_not_changed(reason: &str) -> Self {
        let text = format!(
            "Accounts were not changed: {reason}. Check SHOW GRANTS, then retry the statement"
        );
        Self::new(1105, b"HY000", "accounts_not_changed", RetryClass::Unknown, text)
    }
}

/// Errors about roles.
impl SqlError {
    /// A role that does not exist or is not granted to the account.
    pub fn invalid_role(name: &str) -> Self {
        let text = format!("Invalid role specification `{name}`");
        Self::of_accounts(1959, b"OP000", "invalid_role", text)
    }

    /// A grant that would make a role a member of itself.
    pub fn role_of_itself(role: &str, to: &str) -> Self {
        let text = format!("Cannot grant role '{role}' to: '{to}'.");
        Self::of_accounts(1961, b"HY000", "role_of_itself", text)
    }

    /// GRANT or REVOKE of a role by a user who may not administer it.
    pub fn denied_to_grant_roles(user: &str, host: &str) -> Self {
        let text = format!("Access denied for user '{user}'@'{host}'");
        Self::of_accounts(1698, b"28000", "access_denied", text)
    }

    /// REVOKE of a role that the account does not have.
    pub fn role_not_granted(role: &str, from: &str) -> Self {
        let text = format!("Cannot revoke role '{role}' from: '{from}'.");
        Self::of_accounts(1962, b"HY000", "role_not_granted", text)
    }

    /// The password is correct, but the account is locked.
    pub fn account_locked() -> Self {
        let text = "Access denied, this account is locked";
        Self::of_accounts(4151, b"HY000", "account_locked", text.into())
    }

    /// The password is correct, but the connection does not satisfy the account's REQUIRE clause.
    pub fn connection_not_as_required(user: &str, host: &str) -> Self {
        let text = format!("Access denied for user '{user}'@'{host}' (using password: YES)");
        Self::of_accounts(1045, b"28000", "connection_not_as_required", text)
    }
}

/// Errors about column privileges, passwords and resource limits.
impl SqlError {
    /// A column privilege is missing; `command` is its name.
    pub fn denied_on_column(
        command: &str,
        account: (&str, &str),
        column: &str,
        table: &str,
    ) -> Self {
        let (user, host) = (AccountName::of(account.0).user, account.1);
        let text = format!(
            "{command} command denied to user '{user}'@'{host}' for column '{column}' in table \
             '{table}'"
        );
        Self::of_accounts(1143, b"42000", "access_denied", text)
    }

    /// GRANT names a column that the table does not have.
    pub fn no_column_to_grant(column: &str, table: &str) -> Self {
        let text = format!("Unknown column '{column}' in '{table}'");
        Self::of_accounts(1054, b"42S22", "no_such_column", text)
    }

    /// A new password fails the password policy.
    pub fn weak_password(reason: &str) -> Self {
        let text =
            format!("Your password does not satisfy the current policy requirements: {reason}");
        Self::of_accounts(1819, b"HY000", "weak_password", text)
    }

    /// The session's password has expired, and the statement does not change it.
    pub fn password_expired() -> Self {
        let text =
            "Your password has expired. You must SET PASSWORD before executing this statement";
        Self::of_accounts(1820, b"HY000", "password_expired", text.into())
    }

    /// Too many consecutive logins to the account have failed.
    pub fn account_blocked(left_s: u64) -> Self {
        let text = format!(
            "User is blocked because of too many credential errors. Wait {left_s} s, or unblock it \
             with ALTER USER .. ACCOUNT UNLOCK"
        );
        Self::of_accounts(4150, b"HY000", "account_blocked", text)
    }

    /// An account has exceeded one of its limits.
    pub fn account_limit(user: &str, resource: &str, limit: u64) -> Self {
        let text = format!(
            "User '{user}' has exceeded the '{resource}' resource (current value: {limit})"
        );
        Self::of_accounts(1226, b"42000", "account_limit", text)
    }
}
