//! Browser sessions and single-use login links. They are held in this process's memory, so users
//! must log in again on another process and after a restart. No I/O.

use crate::identity::AuthMethod;
use shardline_admin::{
    error::OperationError,
    secret::{self, SecretHash},
};
use shardline_model::{access::Role, id::Epoch};
use shardline_policy::ConsoleLoginPolicy;
use std::{
    collections::HashMap,
    time::{Duration, Instant},
};

/// Session lifetime.
pub const SESSION_LIFE: Duration = Duration::from_secs(12 * 3_600);
/// Login link lifetime.
pub const LINK_LIFE: Duration = Duration::from_secs(15 * 60);
/// Maximum number of sessions; the one that expires first is evicted.
const SESSIONS_MAX: usize = 4_096;
/// Maximum number of outstanding links; the oldest is evicted.
const LINKS_MAX: usize = 16;

/// What a session's role comes from, and what ends it early.
#[derive(Clone, Debug)]
pub enum Authority {
    /// A login link, which makes an administrator.
    Link,
    /// This version of a console user's record; a newer one ends the session.
    User(Epoch),
    /// An identity provider under this policy; another policy ends the session.
    Provider(Role, Box<ConsoleLoginPolicy>),
}

/// A browser session.
#[derive(Clone, Debug)]
pub struct LoginSession {
    /// User name.
    pub user: String,
    /// How the user logged in.
    pub via: AuthMethod,
    /// CSRF token that POST requests must send.
    pub csrf: String,
    /// What its role comes from.
    pub authority: Authority,
    /// Expiry time.
    pub ends: Instant,
    /// Expiry time, in Unix seconds.
    pub ends_unix_s: u64,
}

/// The sessions and login links of this process.
#[derive(Debug, Default)]
pub struct Logins {
    sessions: HashMap<SecretHash, LoginSession>,
    links: Vec<(SecretHash, Instant)>,
}

impl Logins {
    /// Starts a session and returns its secret, of which only the hash is stored.
    ///
    /// # Errors
    /// The random source failed.
    pub fn begin(
        &mut self,
        user: &str,
        via: AuthMethod,
        authority: Authority,
        now: Instant,
        now_unix_s: u64,
    ) -> Result<(String, LoginSession), OperationError> {
        self.sessions.retain(|_, session| session.ends > now);
        if self.sessions.len() >= SESSIONS_MAX
            && let Some(first) = self.sessions.iter().min_by_key(|(_, session)| session.ends)
        {
            let first = *first.0;
            self.sessions.remove(&first);
        }
        let session = LoginSession {
            user: user.to_owned(),
            via,
            csrf: secret::generate()?,
            authority,
            ends: now + SESSION_LIFE,
            ends_unix_s: now_unix_s + SESSION_LIFE.as_secs(),
        };
        let key = secret::generate()?;
        self.sessions.insert(secret::hash(&key), session.clone());
        Ok((key, session))
    }

    /// Finds the unexpired session with this secret.
    pub fn find(&self, key: &str, now: Instant) -> Option<&LoginSession> {
        self.sessions.get(&secret::hash(key)).filter(|session| session.ends > now)
    }

    /// Ends a session.
    pub fn end(&mut self, key: &str) {
        self.sessions.remove(&secret::hash(key));
    }

    /// Keeps this session valid after it changed its own user; the user's other sessions end.
    pub fn renew(&mut self, key: &str, since: Epoch) {
        if let Some(session) = self.sessions.get_mut(&secret::hash(key)) {
            session.authority = Authority::User(since);
        }
    }

    /// Creates a login link.
    ///
    /// # Errors
    /// The random source failed.
    pub fn link(&mut self, now: Instant) -> Result<String, OperationError> {
        self.links.retain(|(_, ends)| *ends > now);
        if self.links.len() >= LINKS_MAX {
            self.links.remove(0);
        }
        let link = secret::generate()?;
        self.links.push((secret::hash(&link), now + LINK_LIFE));
        Ok(link)
    }

    /// Consumes a login link and returns whether it was valid.
    pub fn use_link(&mut self, link: &str, now: Instant) -> bool {
        let hash = secret::hash(link);
        let found = self.links.iter().position(|(known, _)| secret::constant_time_eq(known, &hash));
        found.is_some_and(|at| self.links.remove(at).1 > now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_is_used_once_and_not_late() {
        let (mut logins, now) = (Logins::default(), Instant::now());
        let (one, two) = (logins.link(now).expect("link"), logins.link(now).expect("link"));
        assert!(!logins.use_link("0000", now));
        assert!(logins.use_link(&one, now) && !logins.use_link(&one, now));
        assert!(!logins.use_link(&two, now + LINK_LIFE));
        let links: Vec<String> = (0..=LINKS_MAX).map(|_| logins.link(now).expect("link")).collect();
        assert!(!logins.use_link(&links[0], now) && logins.use_link(&links[1], now));
    }

    #[test]
    fn sessions_end_and_make_room() {
        let (mut logins, now) = (Logins::default(), Instant::now());
        let begin = |logins: &mut Logins, at| {
            logins
                .begin("li", AuthMethod::Password, Authority::User(Epoch(3)), at, 0)
                .expect("session")
                .0
        };
        let first = begin(&mut logins, now);
        assert_eq!(logins.find(&first, now).map(|session| session.user.as_str()), Some("li"));
        assert!(logins.find(&first, now + SESSION_LIFE).is_none());
        let later = now + Duration::from_secs(1);
        let second = begin(&mut logins, later);
        logins.end(&second);
        assert!(logins.find(&second, later).is_none());
        (0..SESSIONS_MAX).for_each(|_| drop(begin(&mut logins, later)));
        assert!(logins.find(&first, later).is_none());
        assert_eq!(logins.sessions.len(), SESSIONS_MAX);
    }
}
