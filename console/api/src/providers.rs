//! Login through an identity provider. Its users are not stored: each login asks for their groups.

pub(crate) mod ldap;
pub(crate) mod oidc;

use crate::identity::{LOCAL_USER, SQL_USER};
use shardline_admin::error::OperationError;
use shardline_model::access::{Access, Role};
use std::time::Duration;

/// The time that a provider has for one request.
const TIMEOUT: Duration = Duration::from_secs(10);

/// A user whom a provider has authenticated.
#[derive(Debug)]
pub(crate) struct ExternalUser {
    /// The name, in lowercase: approvals must recognize one person however they type it.
    pub(crate) name: String,
    /// The role; `None` if the user is in no group that has one.
    pub(crate) role: Option<Role>,
}

/// Whether a name belongs to the console itself, so that no provider may vouch for it.
pub(crate) fn is_taken(access: &Access, name: &str) -> bool {
    let mut own = access.users.keys().map(String::as_str).chain([LOCAL_USER, SQL_USER]);
    own.any(|one| one.to_lowercase() == name)
}

fn failure(provider: &str, why: impl std::fmt::Display) -> OperationError {
    OperationError::precondition(
        "identity_provider",
        format!("login through {provider} failed: {why}"),
    )
    .hint("check the policy console_login; console users and `shardline console` still work")
}
