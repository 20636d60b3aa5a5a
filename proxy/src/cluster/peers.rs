//! Proxy-to-proxy queries for state that each proxy keeps locally. The peer password is derived
//! from the backend account's password, which every proxy has, so it needs no separate storage.

use super::context::Shared;
use aws_lc_rs::hmac;
use futures_util::future::{BoxFuture, join_all};
use shardline_backend::{
    BackendConnection, ConnClass, PoolConfig, TextLimits, config::BackendAccount, connect::connect,
};
use shardline_meta_client::{CallError, LeaseStatus, ProxyLease};
use shardline_model::{
    catalog::ServerAddress,
    id::{ProxyId, ShardId},
};
use shardline_txn_driver::announce::upkeep;
use shardline_wire::tls::{self, ServerTrust};
use std::net::{Ipv4Addr, Ipv6Addr};
use std::{
    fmt::{self, Write as _},
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};

pub(crate) use shardline_accounts::login::PEER_USER;

/// Limits on the size of a peer's response.
const LIMITS: TextLimits = TextLimits { rows_max: 100_000, bytes_max: 64 << 20 };
/// The HMAC message from which the peer password is derived.
const PURPOSE: &[u8] = b"shardline: from proxy to proxy";

/// Derives [`PEER_USER`]'s password. `None` (no backend password) disables peer logins.
pub fn peer_password(backend_password: &str) -> Option<String> {
    if backend_password.is_empty() {
        return None;
    }
    let key = hmac::Key::new(hmac::HMAC_SHA256, backend_password.as_bytes());
    let tag = hmac::sign(&key, PURPOSE);
    Some(tag.as_ref().iter().fold(String::new(), |mut text, byte| {
        // Writing to a String does not fail.
        let _ = write!(text, "{byte:02x}");
        text
    }))
}

/// Another proxy's response to a query.
#[derive(Clone, Debug)]
pub struct PeerAnswer {
    /// The id of the queried proxy.
    pub proxy: ProxyId,
    /// The proxy's listen address.
    pub address: String,
    /// The result rows, or the reason that the query failed.
    pub rows: Result<Vec<Vec<Option<String>>>, String>,
}

/// Credentials with which tasks in this process log in to their own proxy.
#[derive(Clone, PartialEq, Eq)]
pub struct OwnLogin {
    /// The proxy's address, as reachable from this host.
    pub address: SocketAddr,
    /// The user.
    pub user: String,
    /// The password.
    pub password: String,
}

impl fmt::Debug for OwnLogin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OwnLogin").field("address", &self.address).finish_non_exhaustive()
    }
}

impl Shared {
    /// Returns the peer login for this proxy; `None` without a backend password.
    pub(crate) fn own_login(&self) -> Option<OwnLogin> {
        let host = match self.startup.listen.ip() {
            IpAddr::V4(host) if host.is_unspecified() => Ipv4Addr::LOCALHOST.into(),
            IpAddr::V6(host) if host.is_unspecified() => Ipv6Addr::LOCALHOST.into(),
            host => host,
        };
        let address = SocketAddr::new(host, self.port);
        let password = peer_password(&self.startup.backend.password)?;
        Some(OwnLogin { address, user: PEER_USER.to_owned(), password })
    }

    /// Queries all other proxies concurrently.
    pub(crate) async fn ask_others(
        &self,
        sql: &str,
        patience: Duration,
    ) -> Result<Vec<PeerAnswer>, CallError> {
        let here = self.lease.load().as_ref().map(|lease| lease.proxy_id());
        let leases = self.meta.cluster_status().await?.leases;
        let others = leases.into_iter().filter(|lease| here != Some(lease.proxy));
        let ask = |lease: LeaseStatus| async move {
            let address = lease.registration.address;
            let rows = self.ask(&address, sql, patience).await;
            PeerAnswer { proxy: lease.proxy, address, rows }
        };
        Ok(join_all(others.map(ask)).await)
    }

    /// Queries the proxy at `address`. An error is a human-readable reason.
    pub(crate) async fn ask(
        &self,
        address: &str,
        sql: &str,
        patience: Duration,
    ) -> Result<Vec<Vec<Option<String>>>, String> {
        let asked =
            tokio::time::timeout(patience, self.query_peer_without_timeout(address, sql)).await;
        asked.unwrap_or_else(|_| Err(format!("no response within {} s", patience.as_secs())))
    }

    async fn log_in_to_peer(&self, address: &str) -> Result<BackendConnection, String> {
        let own = &self.startup.backend;
        let password = peer_password(&own.password).ok_or("the backend account has no password")?;
        let (host, port) = address
            .rsplit_once(':')
            .and_then(|(host, port)| Some((host, port.parse::<u16>().ok()?)))
            .ok_or("its registered listen address is invalid")?;
        let account = BackendAccount { user: PEER_USER.to_owned(), password };
        let mut config = PoolConfig::new(account.clone());
        if !host.parse::<IpAddr>().is_ok_and(|host| host.is_loopback()) {
            // Login authenticates by challenge-response, which does not reveal the password.
            let trust = tls::client_config(&ServerTrust::Unverified);
            config.tls = Some(trust.map_err(|error| error.to_string())?);
        }
        let place = ServerAddress { host: host.to_owned(), port, socket: None };
        let (name, class) = (format!("proxy {address}").into(), ConnClass::default());
        connect(ShardId(0), &name, &place, &config, class, &account)
            .await
            .map_err(|error| error.to_string())
    }

    pub(crate) async fn query_peer_without_timeout(
        &self,
        address: &str,
        sql: &str,
    ) -> Result<Vec<Vec<Option<String>>>, String> {
        let failed = |error: shardline_backend::BackendError| error.to_string();
        let mut peer = self.log_in_to_peer(address).await?;
        let result = peer.query_rows(sql.as_bytes(), LIMITS).await.map_err(failed)?;
        let text = |value: Option<bytes::Bytes>| {
            value.map(|value| String::from_utf8_lossy(&value).into_owned())
        };
        let rows = result.rows.into_iter();
        Ok(rows.map(|row| row.into_iter().map(text).collect()).collect())
    }
}

impl upkeep::Host for Shared {
    fn lease(&self) -> Option<Arc<ProxyLease>> {
        self.lease.load_full()
    }

    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, Result<BackendConnection, String>> {
        Box::pin(self.log_in_to_peer(address))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_of_its_own_and_none_of_nothing() {
        let first = peer_password("a").unwrap();
        assert_eq!(first.len(), 64);
        assert_ne!(Some(first), peer_password("b"));
        assert_eq!(peer_password(""), None);
    }
}
