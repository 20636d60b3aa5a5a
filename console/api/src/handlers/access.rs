//! Endpoints for console users, roles and API tokens.

use super::Empty;
use crate::{
    call::{Call, Reply},
    endpoint::{AccessRule, Endpoint},
    identity::{LOCAL_USER, SQL_USER},
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use shardline_admin::{
    error::{OperationError, Problem},
    secret,
};
use shardline_base::unix_s;
use shardline_model::{
    access::{ApiToken, ConsoleUser, Role, Scope},
    id::Epoch,
};
use shardline_operations::view::Listing;
use std::sync::Arc;

const ACCESS: AccessRule = AccessRule::Any(&[Scope::Access]);
const ACCESS_OR_AUDIT: AccessRule = AccessRule::Any(&[Scope::Access, Scope::Audit]);
/// Maximum token lifetime, in days.
const TOKEN_DAYS_MAX: u64 = 3_650;

/// A console user.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct UserView {
    /// User name.
    pub name: String,
    /// Role: `viewer`, `operator`, `dba`, `admin` or `auditor`.
    pub role: String,
    /// Creation time, in Unix seconds.
    pub created_unix_s: u64,
    /// Whether the user is disabled.
    pub disabled: bool,
    /// Whether the user can log in with a password.
    pub has_password: bool,
}

/// A request to create a console user.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct UserRequest {
    /// User name.
    pub name: String,
    /// Role: `viewer`, `operator`, `dba`, `admin` or `auditor`.
    pub role: String,
    /// Password: at least 12 characters and at most 256 bytes.
    pub password: String,
}

/// A request to update a console user. Omitted fields are unchanged.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct UserChange {
    /// New role.
    pub role: Option<String>,
    /// New password.
    pub password: Option<String>,
    /// Whether to disable the user.
    pub disabled: Option<bool>,
}

/// A role and its scopes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RoleView {
    /// Role name.
    pub name: String,
    /// Scopes that the role grants.
    pub scopes: Vec<String>,
}

/// An API token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TokenView {
    /// Token id.
    pub id: String,
    /// Name that describes the token's purpose.
    pub name: String,
    /// User who owns the token.
    pub user: String,
    /// Scopes that the token grants.
    pub scopes: Vec<String>,
    /// Creation time, in Unix seconds.
    pub created_unix_s: u64,
    /// Expiry time, in Unix seconds; null if the token never expires.
    pub expires_unix_s: Option<u64>,
    /// The secret. Returned only when the token is created.
    pub secret: Option<String>,
}

/// A request to create an API token.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct TokenRequest {
    /// Name that describes the token's purpose.
    pub name: String,
    /// Scopes to grant; at least one.
    pub scopes: Vec<String>,
    /// Lifetime in days, from 1 to 3650. If omitted, the token never expires.
    pub days: Option<u64>,
    /// User who will own the token. Defaults to the caller.
    pub user: Option<String>,
}

pub(super) fn table() -> Vec<Endpoint> {
    vec![
        Endpoint::get::<Listing<UserView>, _>("listUsers", "/users", ACCESS_OR_AUDIT, users)
            .cli("user list")
            .does("List console users"),
        Endpoint::post::<UserRequest, UserView, _>("addUser", "/users", ACCESS, add_user)
            .cli("user add")
            .does("Add a console user"),
        Endpoint::post::<UserChange, UserView, _>(
            "updateUser",
            "/users/{name}:update",
            ACCESS,
            update_user,
        )
        .cli("user update")
        .does("Change a user's role or password, or disable the user; ends the user's sessions"),
        Endpoint::post::<Empty, Empty, _>(
            "removeUser",
            "/users/{name}:remove",
            ACCESS,
            remove_user,
        )
        .cli("user remove")
        .does("Remove a user and the user's tokens"),
        Endpoint::get::<Listing<RoleView>, _>(
            "listRoles",
            "/roles",
            AccessRule::Authenticated,
            roles,
        )
        .cli("role list")
        .does("List roles and their scopes"),
        Endpoint::get::<Listing<TokenView>, _>(
            "listTokens",
            "/tokens",
            AccessRule::Authenticated,
            tokens,
        )
        .cli("token list")
        .does("List your tokens, or all tokens if you have the access or audit scope"),
        Endpoint::post::<TokenRequest, TokenView, _>(
            "addToken",
            "/tokens",
            AccessRule::Authenticated,
            add_token,
        )
        .cli("token add")
        .does("Create a token; its secret is returned only once"),
        Endpoint::post::<Empty, Empty, _>(
            "revokeToken",
            "/tokens/{id}:revoke",
            AccessRule::Authenticated,
            revoke_token,
        )
        .cli("token revoke")
        .does("Revoke a token"),
    ]
}

fn view(user: &ConsoleUser) -> UserView {
    UserView {
        name: user.name.clone(),
        role: user.role.name().to_owned(),
        created_unix_s: user.created_unix_s,
        disabled: user.disabled,
        has_password: !user.password_hash.is_empty(),
    }
}

fn role(name: &str) -> Result<Role, OperationError> {
    Role::of(name).ok_or_else(|| {
        let names: Vec<&str> = Role::ALL.iter().map(|role| role.name()).collect();
        OperationError::usage(format!("unknown role {name:?}: use one of {}", names.join(", ")))
    })
}

async fn users(call: Arc<Call>) -> Result<Reply, OperationError> {
    let all = call.operations().access.access().users.values().map(|user| view(user)).collect();
    Reply::of(&Listing::<UserView>::of("UserList", all))
}

/// Restricts names to simple characters, because they appear in paths, headers and logs.
fn check_name(name: &str) -> Result<(), OperationError> {
    let plain = |c: char| c.is_alphanumeric() || ".-_@".contains(c);
    if name.is_empty() || name.chars().count() > 64 || !name.chars().all(plain) {
        return Err(OperationError::usage(
            "a name must be 1 to 64 letters, digits, dots, dashes, underscores or @",
        ));
    }
    if [LOCAL_USER, SQL_USER].contains(&name) {
        return Err(OperationError::usage(format!("the name {name:?} is reserved")));
    }
    Ok(())
}

async fn add_user(call: Arc<Call>) -> Result<Reply, OperationError> {
    let request: UserRequest = call.body()?;
    call.audit_target(&request.name);
    check_name(&request.name)?;
    let role = role(&request.role)?;
    if call.operations().access.access().users.contains_key(&request.name) {
        let message = format!("user {} already exists", request.name);
        return Err(OperationError::precondition("exists", message));
    }
    let user = ConsoleUser {
        name: request.name,
        role,
        password_hash: call.api.passwords.hash(request.password).await?,
        created_unix_s: unix_s(),
        disabled: false,
        since: Epoch(0),
    };
    let shown = view(&user);
    call.operations().access.put_user(user).await?;
    Reply::of(&shown)
}

fn found(call: &Call) -> Result<Arc<ConsoleUser>, OperationError> {
    let name = call.part("name")?;
    let user = call.operations().access.access().users.get(name).cloned();
    let user = user.ok_or_else(|| OperationError::not_found("user", name))?;
    call.audit_before(&view(&user));
    Ok(user)
}

async fn update_user(call: Arc<Call>) -> Result<Reply, OperationError> {
    let request: UserChange = call.body()?;
    let mut user = ConsoleUser::clone(&*found(&call)?);
    if let Some(name) = &request.role {
        user.role = role(name)?;
    }
    if let Some(password) = request.password {
        user.password_hash = call.api.passwords.hash(password).await?;
    }
    user.disabled = request.disabled.unwrap_or(user.disabled);
    let shown = view(&user);
    call.operations().access.put_user(user).await?;
    Reply::of(&shown)
}

async fn remove_user(call: Arc<Call>) -> Result<Reply, OperationError> {
    let Empty {} = call.body()?;
    let user = found(&call)?;
    call.operations().access.drop_user(&user.name).await?;
    Reply::of(&Empty {})
}

async fn roles(_: Arc<Call>) -> Result<Reply, OperationError> {
    let role =
        |role: &Role| RoleView { name: role.name().to_owned(), scopes: names(role.scopes()) };
    Reply::of(&Listing::of("RoleList", Role::ALL.iter().map(role).collect()))
}

fn names(scopes: &[Scope]) -> Vec<String> {
    scopes.iter().map(|scope| scope.name().to_owned()).collect()
}

fn shown(token: &ApiToken, secret: Option<String>) -> TokenView {
    TokenView {
        id: token.id.clone(),
        name: token.name.clone(),
        user: token.user.clone(),
        scopes: names(&token.scopes),
        created_unix_s: token.created_unix_s,
        expires_unix_s: token.expires_unix_s,
        secret,
    }
}

async fn tokens(call: Arc<Call>) -> Result<Reply, OperationError> {
    let everybodys = call.identity.has_any(&[Scope::Access, Scope::Audit]);
    let access = call.operations().access.access();
    let mine = |token: &&Arc<ApiToken>| everybodys || token.user == call.identity.user;
    let all = access.tokens.values().filter(mine).map(|token| shown(token, None)).collect();
    Reply::of(&Listing::<TokenView>::of("TokenList", all))
}

async fn add_token(call: Arc<Call>) -> Result<Reply, OperationError> {
    let request: TokenRequest = call.body()?;
    let user = request.user.clone().unwrap_or_else(|| call.identity.user.clone());
    call.audit_target(&user);
    check_name(&request.name)?;
    if user != call.identity.user && !call.may(Scope::Access) {
        let message = format!("{} may not create tokens for {user}", call.identity.user);
        return Err(OperationError::new(Problem::Forbidden, "forbidden", message));
    }
    let access = call.operations().access.access();
    let owner = access.users.get(&user).ok_or_else(|| {
        OperationError::not_found("user", &user)
            .hint("a token needs an owner: specify an existing user, or run `shardline user add`")
    })?;
    let mut scopes = Vec::new();
    for name in &request.scopes {
        let scope = Scope::of(name).filter(|scope| owner.role.scopes().contains(scope));
        let scope = scope.filter(|scope| call.may(*scope)).ok_or_else(|| {
            OperationError::usage(format!("you and {user} must both have the scope {name:?}"))
                .hint(format!("{} has: {}", owner.role, names(owner.role.scopes()).join(", ")))
        })?;
        scopes.push(scope);
    }
    if scopes.is_empty() {
        return Err(OperationError::usage("a token needs at least one scope"));
    }
    if request.days.is_some_and(|days| days == 0 || days > TOKEN_DAYS_MAX) {
        return Err(OperationError::usage(format!("days must be from 1 to {TOKEN_DAYS_MAX}")));
    }
    let id = secret::random(4)?;
    let secret = format!("sl_{id}_{}", secret::generate()?);
    let token = ApiToken {
        id,
        name: request.name,
        user,
        scopes,
        secret_hash: secret::hash(&secret),
        created_unix_s: unix_s(),
        expires_unix_s: request.days.map(|days| unix_s() + days * 86_400),
    };
    call.operations().access.put_token(token.clone()).await?;
    call.audit_after(&shown(&token, None));
    Reply::of(&shown(&token, Some(secret)))
}

async fn revoke_token(call: Arc<Call>) -> Result<Reply, OperationError> {
    let Empty {} = call.body()?;
    let id = call.part("id")?;
    let access = call.operations().access.access();
    let may = |token: &&Arc<ApiToken>| token.user == call.identity.user || call.may(Scope::Access);
    let token = access.tokens.get(id).filter(may);
    let token = token.ok_or_else(|| OperationError::not_found("token", id))?;
    call.audit_before(&shown(token, None));
    call.operations().access.drop_token(id).await?;
    Reply::of(&Empty {})
}
