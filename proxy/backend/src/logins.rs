//! The accounts that sessions use on the servers. Pools request a login before opening a
//! connection, and the provider ensures that the account exists. The proxy's own connections
//! (control, probes, KILL) always use the configured account.

use crate::config::BackendAccount;
use parking_lot::RwLock;
use shardline_model::id::{Incarnation, ShardId};
use std::{
    fmt::Debug,
    future::Future,
    pin::Pin,
    sync::{Arc, Weak},
};

/// A login for sessions on one shard.
#[derive(Clone, Debug)]
pub struct Login {
    /// User name and password.
    pub account: Arc<BackendAccount>,
    /// The account's incarnation; `None` for the configured account, which cannot be fenced.
    pub incarnation: Option<Incarnation>,
    /// The role that gives a restricted account the configured account's privileges.
    pub role: Option<Arc<str>>,
    /// Whether the server has the procedure of [`shardline_model::time_zone_log`].
    pub can_log_time_zone: bool,
}

/// The result of [`LoginProvider::login`]; an error explains why no login is available.
pub type LoginFuture<'a> = Pin<Box<dyn Future<Output = Result<Login, String>> + Send + 'a>>;

/// A provider of backend logins.
pub trait LoginProvider: Debug + Send + Sync {
    /// Returns the login for new session connections to a shard. Cancel-safe.
    fn login(&self, shard: ShardId) -> LoginFuture<'_>;

    /// Reports that the server rejected `login`, so that the account is set up again.
    fn refused(&self, shard: ShardId, login: &Login);

    /// Whether sessions may still use a connection with this login.
    fn is_current(&self, login: &Login) -> bool;
}

/// The login provider of all pools; weak because the provider owns the pools. While it is unset,
/// sessions use the configured account.
pub(crate) type SharedLoginProvider = Arc<RwLock<Option<Weak<dyn LoginProvider>>>>;
