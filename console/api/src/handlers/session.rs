//! Endpoints for login, logout and the caller's own session.

use super::Empty;
use crate::{
    call::{Call, Reply},
    endpoint::{AccessRule, Endpoint},
    gate,
    identity::{AuthMethod, Identity, LOCAL_USER, SessionInfo},
    logins::{LINK_LIFE, SESSION_LIFE},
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
use shardline_model::{
    access::{AuditNote, AuditPhase, ConsoleUser, Role, Scope},
    id::Epoch,
};
use std::{sync::Arc, time::Instant};

/// Login credentials: either a user name and password, or a login link.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct LoginRequest {
    /// User name.
    pub user: Option<String>,
    /// Password.
    pub password: Option<String>,
    /// Login link token: the value after `/?login=`.
    pub link: Option<String>,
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

async fn login(call: Arc<Call>) -> Result<Reply, OperationError> {
    let request: LoginRequest = call.body()?;
    let now = Instant::now();
    let address = gate::source(call.source);
    let (user, via) = match (&request.user, &request.link) {
        (Some(user), None) => (user.as_str(), AuthMethod::Password),
        (None, Some(_)) => (LOCAL_USER, AuthMethod::Link),
        (Some(_), Some(_)) | (None, None) => {
            return Err(OperationError::usage("specify either user and password, or link"));
        }
    };
    if let Some(wait) = call.api.attempts.lock().wait(user, &address, now) {
        let wait_s = wait.as_secs() + 1;
        let message = format!("too many failed login attempts: retry in {wait_s} s");
        let error = OperationError::new(Problem::TooMany, "too_many_attempts", message);
        return Err(OperationError { retry_after_s: Some(wait_s), ..error });
    }
    let known = match (via, request.link) {
        (AuthMethod::Link, Some(link)) => {
            let used = call.api.logins.lock().use_link(&link, now);
            used.then(|| (Identity::new(LOCAL_USER, Role::Admin, AuthMethod::Link), None))
        }
        (AuthMethod::Link | AuthMethod::Password | AuthMethod::Token | AuthMethod::Local, _) => {
            let found = call.operations().access.access().users.get(user).cloned();
            let found = found.filter(|user| !user.disabled);
            let hash = found.as_ref().map(|user| user.password_hash.clone());
            let right = call.api.passwords.verify(request.password.unwrap_or_default(), hash);
            let right = right.await?;
            let identity = |user: &ConsoleUser| {
                (Identity::new(&user.name, user.role, AuthMethod::Password), Some(user.since))
            };
            found.filter(|_| right).map(|user| identity(&user))
        }
    };
    let Some((identity, since)) = known else {
        call.api.attempts.lock().record_failure(user, &address, now);
        note(&call, user, via, AuditPhase::Refused).await?;
        let what = if via == AuthMethod::Link {
            "the login link is invalid, expired or already used"
        } else {
            "incorrect user name or password"
        };
        return Err(gate::unauthenticated(what)
            .hint("run `shardline console` for a new link, or `shardline user list` for users"));
    };
    call.api.attempts.lock().right(user);
    note(&call, user, via, AuditPhase::Done).await?;
    begin(&call, identity, since)
}

fn begin(
    call: &Call,
    mut identity: Identity,
    since: Option<Epoch>,
) -> Result<Reply, OperationError> {
    let mut logins = call.api.logins.lock();
    let (key, session) =
        logins.begin(&identity.user, identity.via, since, Instant::now(), unix_s())?;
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
