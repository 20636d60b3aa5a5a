//! Endpoints for login, logout and the caller's own session.

use super::Empty;
use crate::{
    call::{Call, Reply},
    endpoint::{AccessRule, Endpoint},
    gate,
    identity::{AuthMethod, Identity, LOCAL_USER, SessionInfo},
    logins::{Authority, LINK_LIFE, SESSION_LIFE},
    providers::{self, ExternalUser, ldap, oidc},
};
use axum::{
    Json,
    http::{StatusCode, header},
    response::IntoResponse,
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use shardline_admin::error::{OperationError, Problem};
use shardline_base::unix_s;
use shardline_model::access::{AuditNote, AuditPhase, ConsoleUser, Role, Scope};
use shardline_policy::{ConsoleLoginPolicy, console_login::OidcLogin};
use std::{sync::Arc, time::Instant};

/// Login credentials: a user name and password, a login link, or a code and its verifier.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct LoginRequest {
    /// User name.
    pub user: Option<String>,
    /// Password.
    pub password: Option<String>,
    /// Login link token: the value after `/?login=`.
    pub link: Option<String>,
    /// The authorization code that the OpenID Connect provider returned.
    pub code: Option<String>,
    /// The verifier from `/login:oidc`.
    pub verifier: Option<String>,
}

/// The identity providers that are configured.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
struct LoginMethods {
    /// Whether `/login` also accepts the users of an LDAP directory.
    ldap: bool,
    /// Whether `/login:oidc` is available.
    oidc: bool,
}

/// A request to change the caller's own password.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct PasswordRequest {
    /// Current password.
    pub old: String,
    /// New password.
    pub new: String,
}

/// A single-use login link.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LinkView {
    /// Token to append to `/?login=`.
    pub link: String,
    /// Expiry time, in Unix seconds.
    pub expires_unix_s: u64,
}

pub(super) fn table() -> Vec<Endpoint> {
    vec![
        Endpoint::post::<LoginRequest, SessionInfo, _>(
            "login",
            "/login",
            AccessRule::Anyone,
            login,
        )
        .cli("console")
        .does("Log in; the response sets the session cookie")
        .unaudited()
        .early(),
        Endpoint::get::<LoginMethods, _>("getLoginMethods", "/login", AccessRule::Anyone, methods)
            .cli("console")
            .does("Show which identity providers are configured")
            .early(),
        Endpoint::post::<Empty, oidc::OidcStart, _>(
            "startOidcLogin",
            "/login:oidc",
            AccessRule::Anyone,
            start_oidc,
        )
        .cli("console")
        .does("Start a login at the OpenID Connect provider")
        .unaudited()
        .early(),
        Endpoint::get::<Option<SessionInfo>, _>(
            "getSession",
            "/session",
            AccessRule::Anyone,
            session,
        )
        .cli("whoami")
        .does("Show your identity and scopes; null if you are not logged in")
        .early(),
        Endpoint::post::<Empty, Empty, _>("logout", "/logout", AccessRule::Authenticated, logout)
            .cli("console")
            .does("Log out")
            .early(),
        Endpoint::post::<PasswordRequest, Empty, _>(
            "changeOwnPassword",
            "/session:password",
            AccessRule::Authenticated,
            password,
        )
        .cli("user update")
        .does("Change your password; ends your other sessions"),
        Endpoint::post::<Empty, LinkView, _>(
            "createLoginLink",
            "/login-links",
            AccessRule::Any(&[Scope::Access]),
            link,
        )
        .cli("console")
        .does("Create a single-use administrator login link; requires the local token")
        .alone()
        .early(),
    ]
}

async fn methods(call: Arc<Call>) -> Result<Reply, OperationError> {
    let policy: ConsoleLoginPolicy = call.operations().policy();
    Reply::of(&LoginMethods { ldap: policy.ldap.is_some(), oidc: policy.oidc.is_some() })
}

fn oidc_provider(policy: &ConsoleLoginPolicy) -> Result<&OidcLogin, OperationError> {
    policy.oidc.as_ref().ok_or_else(|| {
        OperationError::precondition("no_provider", "OpenID Connect is not configured")
            .hint("set oidc in the policy console_login")
    })
}

async fn start_oidc(call: Arc<Call>) -> Result<Reply, OperationError> {
    let (Empty {}, policy) = (call.body()?, call.operations().policy());
    Reply::of(&oidc::start(oidc_provider(&policy)?).await?)
}

async fn login(call: Arc<Call>) -> Result<Reply, OperationError> {
    let (request, policy): (LoginRequest, ConsoleLoginPolicy) =
        (call.body()?, call.operations().policy());
    let (now, address) = (Instant::now(), gate::source(call.source));
    let is_foreign = |name: &str| !call.operations().access.access().users.contains_key(name);
    let (user, via) = match (&request.user, &request.link, &request.code) {
        (Some(user), None, None) if policy.ldap.is_some() && is_foreign(user) => {
            (user.to_lowercase(), AuthMethod::Ldap)
        }
        (Some(user), None, None) => (user.clone(), AuthMethod::Password),
        (None, Some(_), None) => (LOCAL_USER.to_owned(), AuthMethod::Link),
        // The name is not known yet, and one client's failures must not delay the others.
        (None, None, Some(_)) => (format!("unknown at {address}"), AuthMethod::Oidc),
        _ => {
            return Err(OperationError::usage(
                "specify user and password, link, or code and verifier",
            ));
        }
    };
    if let Some(wait) = call.api.attempts.lock().wait(&user, &address, now) {
        let wait_s = wait.as_secs() + 1;
        let message = format!("too many failed login attempts: retry in {wait_s} s");
        let error = OperationError::new(Problem::TooMany, "too_many_attempts", message);
        return Err(OperationError { retry_after_s: Some(wait_s), ..error });
    }
    match Box::pin(authenticate(&call, request, via, policy)).await {
        Ok((identity, authority)) => {
            call.api.attempts.lock().right(&user);
            note(&call, &identity.user, via, AuditPhase::Done).await?;
            begin(&call, identity, authority)
        }
        Err(error) => {
            // An overloaded proxy has checked no credentials.
            if error.code != "busy" {
                call.api.attempts.lock().record_failure(&user, &address, now);
                note(&call, &user, via, AuditPhase::Refused).await?;
            }
            Err(error)
        }
    }
}

/// Checks the credentials of a request by the method `via`.
async fn authenticate(
    call: &Call,
    request: LoginRequest,
    via: AuthMethod,
    policy: ConsoleLoginPolicy,
) -> Result<(Identity, Authority), OperationError> {
    let refused = |what| {
        gate::unauthenticated(what)
            .hint("run `shardline console` for a new link, or `shardline user list` for users")
    };
    let incorrect = || refused("incorrect user name or password");
    let (name, password) = (request.user.unwrap_or_default(), request.password.unwrap_or_default());
    let access = call.operations().access.access();
    let directory = policy.ldap.as_ref().filter(|_| via == AuthMethod::Ldap);
    let ExternalUser { name, role } = if let Some(link) = request.link {
        let is_valid = call.api.logins.lock().use_link(&link, Instant::now());
        let local = (Identity::new(LOCAL_USER, Role::Admin, via), Authority::Link);
        return is_valid
            .then_some(local)
            .ok_or_else(|| refused("the login link is invalid, expired or already used"));
    } else if let Some(code) = request.code {
        oidc::authenticate(oidc_provider(&policy)?, &code, &request.verifier.unwrap_or_default())
            .await?
    } else if let Some(directory) = directory {
        ldap::authenticate(directory, &name, &password).await?.ok_or_else(incorrect)?
    } else {
        let found = access.users.get(&name).filter(|user| !user.disabled);
        let hash = found.map(|user| user.password_hash.clone());
        let is_right = call.api.passwords.verify(password, hash).await?;
        let user = found.filter(|_| is_right).ok_or_else(incorrect)?;
        return Ok((Identity::new(&user.name, user.role, via), Authority::User(user.since)));
    };
    let forbidden = |message| OperationError::new(Problem::Forbidden, "forbidden", message);
    if providers::is_taken(&access, &name) {
        return Err(forbidden(format!("the name {name} belongs to a console user"))
            .hint("log in with that user's password, or ask an administrator to remove the user"));
    }
    let role = role.ok_or_else(|| {
        forbidden(format!("{name} is in no group that has a console role"))
            .hint("ask an administrator to add your group to the policy console_login")
    })?;
    Ok((Identity::new(&name, role, via), Authority::Provider(role, Box::new(policy))))
}

fn begin(
    call: &Call,
    mut identity: Identity,
    authority: Authority,
) -> Result<Reply, OperationError> {
    let mut logins = call.api.logins.lock();
    let (key, session) =
        logins.begin(&identity.user, identity.via, authority, Instant::now(), unix_s())?;
    drop(logins);
    identity.csrf = session.csrf;
    identity.expires_unix_s = Some(session.ends_unix_s);
    let cookie = [(header::SET_COOKIE, cookie(call, &key, SESSION_LIFE.as_secs()))];
    Ok(Reply::Other((cookie, Json(SessionInfo::from(&identity))).into_response()))
}

fn cookie(call: &Call, key: &str, life_s: u64) -> String {
    let secure = if call.api.settings.beyond_loopback { "; Secure" } else { "" };
    let name = gate::COOKIE;
    format!("{name}={key}; HttpOnly; SameSite=Strict; Path=/; Max-Age={life_s}{secure}")
}

/// Records a successful or failed login in the audit log.
async fn note(
    call: &Call,
    user: &str,
    via: AuthMethod,
    phase: AuditPhase,
) -> Result<(), OperationError> {
    let cut = user.floor_char_boundary(128);
    let note = AuditNote {
        unix_s: unix_s(),
        user: user[..cut].to_owned(),
        via: via.name().to_owned(),
        source: gate::source(call.source),
        operation: "login".to_owned(),
        target: String::new(),
        request: String::new(),
        phase,
        before: None,
        after: None,
        detail: String::new(),
    };
    call.operations().access.note(note).await
}

async fn session(call: Arc<Call>) -> Result<Reply, OperationError> {
    // Not a 401: the console calls this first, and browsers log every 401 as an error.
    let known = !call.identity.user.is_empty();
    Reply::of(&known.then(|| SessionInfo::from(&call.identity)))
}

async fn logout(call: Arc<Call>) -> Result<Reply, OperationError> {
    let Empty {} = call.body()?;
    if let Some(key) = &call.session_key {
        call.api.logins.lock().end(key);
    }
    let cookie = [(header::SET_COOKIE, cookie(&call, "", 0))];
    Ok(Reply::Other((StatusCode::OK, cookie, Json(Empty {})).into_response()))
}

async fn password(call: Arc<Call>) -> Result<Reply, OperationError> {
    let request: PasswordRequest = call.body()?;
    let (name, now) = (call.identity.user.clone(), Instant::now());
    call.audit_target(&name);
    let user = call.operations().access.access().users.get(&name).cloned();
    let user = user.ok_or_else(|| {
        OperationError::precondition("no_password", format!("{name} has no password"))
            .hint("only console users have passwords; add one with `shardline user add`")
    })?;
    let address = gate::source(call.source);
    if call.api.attempts.lock().wait(&name, &address, now).is_some() {
        return Err(OperationError::new(
            Problem::TooMany,
            "too_many_attempts",
            "too many attempts",
        ));
    }
    let right = call.api.passwords.verify(request.old, Some(user.password_hash.clone())).await?;
    if !right {
        call.api.attempts.lock().record_failure(&name, &address, now);
        return Err(OperationError::new(
            Problem::Forbidden,
            "wrong_password",
            "the current password is incorrect",
        ));
    }
    let password_hash = call.api.passwords.hash(request.new).await?;
    let changed = ConsoleUser { password_hash, ..(*user).clone() };
    let since = call.operations().access.put_user(changed).await?;
    if let Some(key) = &call.session_key {
        call.api.logins.lock().renew(key, since);
    }
    call.audit_after(&"password changed");
    Reply::of(&Empty {})
}

async fn link(call: Arc<Call>) -> Result<Reply, OperationError> {
    let Empty {} = call.body()?;
    if call.identity.via != AuthMethod::Local {
        let message = "a login link requires the local token from the cluster directory";
        return Err(OperationError::new(Problem::Forbidden, "forbidden", message)
            .hint("run `shardline console` on the cluster's host"));
    }
    let expires_unix_s = unix_s() + LINK_LIFE.as_secs();
    Reply::of(&LinkView { link: call.api.login_link()?, expires_unix_s })
}
