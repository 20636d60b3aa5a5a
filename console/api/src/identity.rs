//! The caller's identity: user, authentication method and scopes.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use shardline_model::access::{Role, Scope};

/// User name for callers with access to the cluster directory. It is not stored in the catalog.
pub const LOCAL_USER: &str = "local";
/// Reserved user name for audit entries about statements from MySQL clients.
pub const SQL_USER: &str = "sql";

/// The authentication method.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[serde(rename = "Via")]
pub enum AuthMethod {
    /// A session started with a password.
    Password,
    /// A session started with a single-use login link.
    Link,
    /// A user's API token.
    Token,
    /// The local token in the cluster directory.
    Local,
    /// A session started with a password that an LDAP directory checked.
    Ldap,
    /// A session started through an OpenID Connect provider.
    Oidc,
}

impl AuthMethod {
    /// Returns the name used in JSON and in the audit log.
    pub fn name(self) -> &'static str {
        match self {
            AuthMethod::Password => "password",
            AuthMethod::Link => "link",
            AuthMethod::Token => "token",
            AuthMethod::Local => "local",
            AuthMethod::Ldap => "ldap",
            AuthMethod::Oidc => "oidc",
        }
    }

    /// Whether the credential is a cookie, which browsers send automatically.
    pub(super) fn is_session(self) -> bool {
        match self {
            AuthMethod::Password | AuthMethod::Link | AuthMethod::Ldap | AuthMethod::Oidc => true,
            AuthMethod::Token | AuthMethod::Local => false,
        }
    }
}

/// The identity of a caller.
#[derive(Clone, Debug)]
pub struct Identity {
    /// User name.
    pub user: String,
    /// The user's role.
    pub role: Role,
    /// Scopes granted to this request.
    pub scopes: Vec<Scope>,
    /// Authentication method.
    pub via: AuthMethod,
    /// CSRF token that the session's POST requests must send; empty without a session.
    pub csrf: String,
    /// Expiry time of the session or token, in Unix seconds; `None` if it never expires.
    pub expires_unix_s: Option<u64>,
}

impl Identity {
    /// Creates an identity with all the scopes of its role.
    pub fn new(user: &str, role: Role, via: AuthMethod) -> Self {
        let scopes = role.scopes().to_vec();
        let user = user.to_owned();
        Self { user, role, scopes, via, csrf: String::new(), expires_unix_s: None }
    }

    /// Whether the caller has at least one of `scopes`.
    pub fn has_any(&self, scopes: &[Scope]) -> bool {
        scopes.iter().any(|scope| self.scopes.contains(scope))
    }
}

/// The caller's own session.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SessionInfo {
    /// User name.
    pub user: String,
    /// The user's role.
    pub role: String,
    /// Granted scopes.
    pub scopes: Vec<String>,
    /// Value to send in the `X-CSRF-Token` header of POST requests.
    pub csrf: String,
    /// Expiry time, in Unix seconds; null if it never expires.
    pub expires_unix_s: Option<u64>,
    /// Authentication method.
    pub via: AuthMethod,
}

impl From<&Identity> for SessionInfo {
    fn from(identity: &Identity) -> Self {
        Self {
            user: identity.user.clone(),
            role: identity.role.name().to_owned(),
            scopes: identity.scopes.iter().map(|scope| scope.name().to_owned()).collect(),
            csrf: identity.csrf.clone(),
            expires_unix_s: identity.expires_unix_s,
            via: identity.via,
        }
    }
}
