//! Logins: finding the account for a client's address, and the checks beyond the password.

use parking_lot::Mutex;
use shardline_error::SqlError;
use shardline_model::{
    account::AccountName,
    catalog::{Catalog, User},
    roles::Requirement,
};
use shardline_policy::{PasswordPolicy, Policy};
use shardline_wire::{ErrPacket, auth::Verifiers, server::Authenticator, stream::Stream};
use std::{
    collections::HashMap,
    sync::Arc,
    time::{Duration, Instant},
};
use x509_parser::{
    certificate::X509Certificate,
    objects::{oid_registry, oid2abbrev},
    prelude::FromDer,
    x509::X509Name,
};

/// The user name with which proxies log in to each other.
pub const PEER_USER: &str = "_shardline_peer";

/// One proxy's failed logins and open sessions, by account.
#[derive(Debug, Default)]
pub struct LoginCounts {
    failures: Mutex<HashMap<String, Failures>>,
    sessions: Mutex<HashMap<String, Arc<()>>>,
}

/// Consecutive failed logins to one account.
#[derive(Debug)]
struct Failures {
    /// The account as it was. ALTER USER replaces it, which resets the count.
    account: Arc<User>,
    count: u32,
    last: Instant,
}

/// Counts toward an account's connection limit until it is dropped.
#[derive(Debug, Default)]
pub struct SessionSlot {
    _count: Option<Arc<()>>,
}

impl LoginCounts {
    /// Returns how long the account remains blocked.
    fn blocked_for(&self, account: &Arc<User>, catalog: &Catalog) -> Option<Duration> {
        let failures = self.failures.lock();
        let failed = failures.get(&account.name).filter(|it| Arc::ptr_eq(&it.account, account))?;
        let policy = PasswordPolicy::of(catalog);
        let left = Duration::from_secs(policy.lockout_s.into()).checked_sub(failed.last.elapsed());
        left.filter(|_| (1..=failed.count).contains(&policy.failed_logins_max))
    }

    fn count_failure(&self, account: &Arc<User>, catalog: &Catalog) {
        let (policy, mut failures) = (PasswordPolicy::of(catalog), self.failures.lock());
        let lockout = Duration::from_secs(policy.lockout_s.into());
        failures.retain(|_, failed| failed.last.elapsed() < lockout);
        if policy.failed_logins_max > 0 {
            let before = failures.get(&account.name).filter(|it| Arc::ptr_eq(&it.account, account));
            let count = before.map_or(1, |before| before.count.saturating_add(1));
            let failed = Failures { account: account.clone(), count, last: Instant::now() };
            failures.insert(account.name.clone(), failed);
        }
    }

    /// Checks a client whose password is correct against its account's restrictions.
    ///
    /// # Errors
    /// The account is locked or has too many sessions, or the connection fails its REQUIRE clause.
    pub fn admit(
        &self,
        account: &User,
        stream: &Stream,
        host: &str,
    ) -> Result<SessionSlot, SqlError> {
        self.failures.lock().remove(&account.name);
        let (user, login) = (AccountName::of(&account.name).user, &account.admission);
        if login.is_locked {
            return Err(SqlError::account_locked());
        }
        if !satisfies(stream, &login.requires) {
            return Err(SqlError::connection_not_as_required(user, host));
        }
        let mut sessions = self.sessions.lock();
        sessions.retain(|_, count| Arc::strong_count(count) > 1);
        let (count, limit) =
            (sessions.entry(account.name.clone()).or_default(), login.limits.connections_max);
        if limit > 0 && Arc::strong_count(count) > limit as usize {
            return Err(SqlError::account_limit(user, "max_user_connections", limit.into()));
        }
        Ok(SessionSlot { _count: Some(count.clone()) })
    }
}

/// Whether the account's password has expired.
pub fn is_password_expired(account: &User, catalog: &Catalog, now_unix_s: u64) -> bool {
    let own = account.admission.password_lifetime_days;
    let days = u64::from(own.unwrap_or_else(|| PasswordPolicy::of(catalog).lifetime_days));
    let age = account.password_age;
    age.is_expired
        || (days > 0 && age.changed_unix_s > 0 && age.changed_unix_s + days * 86_400 <= now_unix_s)
}

/// Who is trying to log in.
#[derive(Clone, Debug, Default)]
pub struct LoginAttempt {
    /// The user name that the client sent.
    pub user: String,
    /// The client's address.
    pub host: String,
    /// The account whose password is checked, if there is one.
    pub account: Option<Arc<User>>,
}

/// Authenticates one client against the accounts of a catalog.
#[derive(Debug)]
pub struct CatalogUsers<'a> {
    /// The catalog.
    pub catalog: Arc<Catalog>,
    /// The verifiers of [`PEER_USER`]; `None` disables peer logins.
    pub peer: Option<&'a Verifiers>,
    /// The proxy's counts.
    pub counts: &'a LoginCounts,
    /// The client's address, if it is already known. It may be another than the socket's peer.
    pub host: Option<&'a str>,
    /// The attempt, once the client has sent its user name.
    pub attempt: Mutex<Option<LoginAttempt>>,
}

impl CatalogUsers<'_> {
    /// Ends the authentication, and counts a wrong password.
    pub fn finish(self, is_wrong: bool) -> Option<LoginAttempt> {
        let attempt = self.attempt.into_inner()?;
        if let Some(account) = attempt.account.as_ref().filter(|_| is_wrong) {
            self.counts.count_failure(account, &self.catalog);
        }
        Some(attempt)
    }
}

impl Authenticator for CatalogUsers<'_> {
    fn look_up(&self, user: &str, host: &str) -> Result<Option<Verifiers>, ErrPacket> {
        let host = self.host.unwrap_or(host);
        let account = self.catalog.account_for(user, host).filter(|_| user != PEER_USER);
        let blocked = account.and_then(|account| self.counts.blocked_for(account, &self.catalog));
        *self.attempt.lock() = Some(LoginAttempt {
            user: user.to_owned(),
            host: host.to_owned(),
            account: account.filter(|_| blocked.is_none()).cloned(),
        });
        if let Some(left) = blocked {
            let SqlError { number, state, message, .. } =
                SqlError::account_blocked(left.as_secs() + 1);
            return Err(ErrPacket { code: number, sql_state: state, message: message.into() });
        }
        Ok(if user == PEER_USER {
            self.peer.cloned()
        } else {
            account.and_then(|it| verifiers(it))
        })
    }
}

fn verifiers(user: &User) -> Option<Verifiers> {
    if let Some(key) = user.ed25519_key {
        return Some(Verifiers::Ed25519 { key });
    }
    let parsed = Verifiers::parse(&user.native_verifier, user.sha2_verifier.as_bytes());
    parsed
        .inspect_err(|error| tracing::error!(user = user.name, %error, "cannot parse the user's password verifiers"))
        .ok()
}

fn satisfies(stream: &Stream, requirement: &Requirement) -> bool {
    match requirement {
        Requirement::Nothing => true,
        Requirement::Tls => stream.is_tls(),
        Requirement::Certificate { subject, issuer } => {
            stream.peer_certificate().and_then(names).is_some_and(|(its_subject, its_issuer)| {
                subject.as_ref().is_none_or(|wanted| *wanted == its_subject)
                    && issuer.as_ref().is_none_or(|wanted| *wanted == its_issuer)
            })
        }
    }
}

/// Returns a certificate's subject and issuer in the servers' format: `/C=SE/CN=client`.
fn names(der: &[u8]) -> Option<(String, String)> {
    let (_, certificate) = X509Certificate::from_der(der).ok()?;
    Some((one_line(certificate.subject()), one_line(certificate.issuer())))
}

fn one_line(name: &X509Name<'_>) -> String {
    let parts = name.iter_attributes().map(|part| {
        let kind = oid2abbrev(part.attr_type(), oid_registry()).unwrap_or("?");
        format!("/{kind}={}", part.as_str().unwrap_or_default())
    });
    parts.collect()
}
