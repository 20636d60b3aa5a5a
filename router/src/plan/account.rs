//! Account management statements for the proxy's client accounts.

use super::IfExists;
use shardline_model::{privileges::Grant, roles::Requirement};
use std::fmt::{self, Debug, Formatter};

/// A parsed account or role statement.
#[derive(Clone, Debug, PartialEq)]
#[expect(missing_docs, reason = "fields are named as in the grammar of their variant")]
pub enum AccountStatement {
    /// `CREATE [OR REPLACE] USER [IF NOT EXISTS]`.
    Create { accounts: Vec<Login>, options: AccountOptions, there: IfExists },
    /// `ALTER USER [IF EXISTS]`, `SET PASSWORD`.
    Alter { accounts: Vec<Login>, options: AccountOptions, if_exists: bool },
    /// `DROP USER [IF EXISTS]`.
    Drop { accounts: Vec<String>, if_exists: bool },
    /// `RENAME USER`; pairs of old and new.
    Rename { pairs: Vec<(String, String)> },
    /// `GRANT .. TO`; a missing account is created if a password is given.
    Grant { grants: Vec<Grant>, to: Vec<Login> },
    /// `REVOKE .. FROM`.
    Revoke { grants: Vec<Grant>, from: Vec<String> },
    /// `REVOKE ALL PRIVILEGES, GRANT OPTION FROM`.
    RevokeAll { from: Vec<String> },
    /// `CREATE [OR REPLACE] ROLE [IF NOT EXISTS] .. [WITH ADMIN account]`; default: current user.
    CreateRoles { roles: Vec<String>, admin: Option<String>, there: IfExists },
    /// `DROP ROLE [IF EXISTS]`.
    DropRoles { roles: Vec<String>, if_exists: bool },
    /// `GRANT role, .. TO account, .. [WITH ADMIN OPTION]`.
    GrantRoles { roles: Vec<String>, to: Vec<Option<String>>, may_grant: bool },
    /// `REVOKE [ADMIN OPTION FOR] role, .. FROM account, ..`.
    RevokeRoles { roles: Vec<String>, from: Vec<Option<String>>, option_alone: bool },
    /// `SET DEFAULT ROLE .. FOR|TO account, ..`: the roles that are active at login.
    SetDefaultRoles { roles: RoleChoice, accounts: Vec<Option<String>> },
    /// `SET ROLE`: the active roles of this session.
    SetRoles(RoleChoice),
}

/// A subset of the roles granted to an account.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RoleChoice {
    /// `NONE`.
    None,
    /// `ALL [EXCEPT ..]`.
    All {
        /// The excluded roles.
        except: Vec<String>,
    },
    /// `DEFAULT`: the account's default roles.
    Default,
    /// An explicit list of roles.
    Named(Vec<String>),
}

/// Options of CREATE USER and ALTER USER; None if the statement omits the option.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AccountOptions {
    /// `REQUIRE`.
    pub requires: Option<Requirement>,
    /// `ACCOUNT LOCK` and `ACCOUNT UNLOCK`.
    pub locked: Option<bool>,
    /// `WITH MAX_USER_CONNECTIONS`.
    pub connections_max: Option<u32>,
    /// `WITH MAX_STATEMENT_TIME`, in milliseconds.
    pub statement_ms_max: Option<u64>,
    /// `WITH MAX_ROWS`.
    pub rows_max: Option<u64>,
    /// `PASSWORD EXPIRE` alone.
    pub expires_password: bool,
    /// `PASSWORD EXPIRE INTERVAL` in days, `NEVER` as 0, and `DEFAULT` as `Some(None)`.
    pub password_lifetime_days: Option<Option<u16>>,
}

/// An account's authentication method.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LoginMethod {
    /// `mysql_native_password` or `caching_sha2_password`, as the client chooses.
    #[default]
    Usual,
    /// MariaDB's `ed25519`.
    Ed25519,
}

/// An account and its password, if the statement gives one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Login {
    /// The user name; None means the current user.
    pub user: Option<String>,
    /// The new password; empty for a passwordless account.
    pub password: Option<Password>,
    /// The authentication method.
    pub method: LoginMethod,
}

/// A password, which `Debug` never prints.
#[derive(Clone, PartialEq, Eq)]
pub struct Password(pub String);

impl Debug for Password {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str("..")
    }
}
