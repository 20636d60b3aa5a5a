//! Access control for the console and API: users, roles, tokens and the audit log. MySQL client
//! accounts are separate; see [`crate::catalog::User`].

use crate::id::Epoch;
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, fmt, sync::Arc};

/// A permission in the console and API.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Scope {
    /// Read everything that has no scope of its own.
    Read,
    /// View SQL text, with placeholders instead of literal values.
    Statements,
    /// Also view the literal values in SQL text.
    Values,
    /// Control jobs and kill sessions.
    Operate,
    /// Change shards and data placement.
    Change,
    /// Manage users and tokens.
    Access,
    /// Read the audit log.
    Audit,
}

impl Scope {
    /// Every scope.
    pub const ALL: [Scope; 7] = [
        Scope::Read,
        Scope::Statements,
        Scope::Values,
        Scope::Operate,
        Scope::Change,
        Scope::Access,
        Scope::Audit,
    ];

    /// Returns the scope's public name.
    pub fn name(self) -> &'static str {
        match self {
            Scope::Read => "read",
            Scope::Statements => "statements",
            Scope::Values => "values",
            Scope::Operate => "operate",
            Scope::Change => "change",
            Scope::Access => "access",
            Scope::Audit => "audit",
        }
    }

    /// Looks up a scope by name.
    pub fn of(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|scope| scope.name() == name)
    }
}

impl fmt::Display for Scope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// The role of a console user.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Role {
    /// Has read-only access.
    Viewer,
    /// Also views statements, and controls jobs and sessions.
    Operator,
    /// Also changes the cluster.
    Dba,
    /// Has every scope.
    Admin,
    /// Has read-only access that includes the audit log.
    Auditor,
}

impl Role {
    /// Every role.
    pub const ALL: [Role; 5] =
        [Role::Viewer, Role::Operator, Role::Dba, Role::Admin, Role::Auditor];

    /// Returns the role's public name.
    pub fn name(self) -> &'static str {
        match self {
            Role::Viewer => "viewer",
            Role::Operator => "operator",
            Role::Dba => "dba",
            Role::Admin => "admin",
            Role::Auditor => "auditor",
        }
    }

    /// Looks up a role by name.
    pub fn of(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|role| role.name() == name)
    }

    /// Returns the scopes that the role grants.
    pub fn scopes(self) -> &'static [Scope] {
        match self {
            Role::Viewer => &[Scope::Read],
            Role::Operator => &[Scope::Read, Scope::Statements, Scope::Operate],
            Role::Dba => &[Scope::Read, Scope::Statements, Scope::Operate, Scope::Change],
            Role::Admin => &Scope::ALL,
            Role::Auditor => &[Scope::Read, Scope::Audit],
        }
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// A console user account.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConsoleUser {
    /// The login name.
    pub name: String,
    /// The user's role.
    pub role: Role,
    /// The password's argon2id hash in PHC form.
    pub password_hash: String,
    /// Creation time, as Unix time in seconds.
    pub created_unix_s: u64,
    /// Whether the account is disabled.
    pub disabled: bool,
    /// Epoch of the last change. Invalidates sessions and tokens that predate a password change.
    pub since: Epoch,
}

/// An API token that authenticates as a user. Only the hash of its secret is stored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ApiToken {
    /// The token's public identifier.
    pub id: String,
    /// A label that describes the token's purpose.
    pub name: String,
    /// The user who owns the token.
    pub user: String,
    /// The granted scopes, limited to those of the user's role.
    pub scopes: Vec<Scope>,
    /// SHA-256 of the secret, which suffices because the secret is long and random.
    pub secret_hash: [u8; 32],
    /// Creation time, as Unix time in seconds.
    pub created_unix_s: u64,
    /// Expiry as Unix time in seconds; `None` if the token never expires.
    pub expires_unix_s: Option<u64>,
}

/// The stage of an audited operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AuditPhase {
    /// The operation is about to run. It runs only if this entry could be recorded.
    Asked,
    /// The operation succeeded.
    Done,
    /// The operation was refused or failed.
    Refused,
}

impl AuditPhase {
    /// Returns the phase's public name.
    pub fn name(self) -> &'static str {
        match self {
            AuditPhase::Asked => "asked",
            AuditPhase::Done => "done",
            AuditPhase::Refused => "refused",
        }
    }
}

/// An audit event.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditNote {
    /// Unix time in seconds, by the clock of the process that ran the operation.
    pub unix_s: u64,
    /// The user who requested the operation.
    pub user: String,
    /// The authentication method: `password`, `link`, `token`, `local` or `sql`.
    pub via: String,
    /// The client's address.
    pub source: String,
    /// The name of the operation.
    pub operation: String,
    /// The object of the operation.
    pub target: String,
    /// The request id, which correlates the entries of one operation.
    pub request: String,
    /// The stage of the operation.
    pub phase: AuditPhase,
    /// The state before the operation, as JSON.
    pub before: Option<String>,
    /// The state after the operation, as JSON.
    pub after: Option<String>,
    /// The request details or the error message.
    pub detail: String,
}

/// An audit log entry. Its hash covers the event, its number and the previous entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditLine {
    /// The sequence number, starting at 1.
    pub seq: u64,
    /// The recorded event.
    pub note: AuditNote,
    /// SHA-256, see [`crate::audit::line_hash`].
    pub hash: [u8; 32],
}

/// The most recent entries of the audit log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditLog {
    /// Number of old entries that were evicted.
    pub dropped: u64,
    /// Hash of the last evicted entry; all zeros if there is none.
    pub dropped_hash: [u8; 32],
    /// The retained entries, in sequence order.
    pub lines: Vec<Arc<AuditLine>>,
}

/// All access control state of the console and API.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Access {
    /// Users by name.
    pub users: BTreeMap<String, Arc<ConsoleUser>>,
    /// Tokens by id.
    pub tokens: BTreeMap<String, Arc<ApiToken>>,
    /// The audit log.
    pub audit: Arc<AuditLog>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_roles() {
        assert!(Scope::ALL.iter().all(|scope| Scope::of(scope.name()) == Some(*scope)));
        assert!(Role::ALL.iter().all(|role| Role::of(role.name()) == Some(*role)));
        let changes = [Scope::Operate, Scope::Change, Scope::Access];
        for role in [Role::Viewer, Role::Auditor] {
            assert!(!role.scopes().iter().any(|scope| changes.contains(scope)), "{role}");
        }
        assert_eq!(Role::Admin.scopes(), Scope::ALL);
    }
}
