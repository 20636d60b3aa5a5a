//! Credentials, and how a server is reached with them.

use shardline_base::Admission;
use shardline_model::catalog::ServerAddress;
use shardline_wire::{
    client::{Address, ClientTls, ConnectOptions},
    tls::Roots,
};
use std::{path::Path, sync::Arc};

/// The database account used to move rows.
#[derive(Clone)]
pub struct Account {
    /// User name.
    pub user: String,
    /// Password; empty for none.
    pub password: String,
    /// CA certificates that verify servers reached over TCP; `None` disables TLS.
    pub roots: Option<Roots>,
}

impl std::fmt::Debug for Account {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Account").field("user", &self.user).finish_non_exhaustive()
    }
}

/// Returns the connection options for a server, preferring its Unix socket.
pub fn endpoint(address: &ServerAddress, account: &Account) -> Endpoint {
    let socket = address.socket.as_deref().map(Path::new).filter(|socket| socket.exists());
    let place = match socket {
        Some(socket) => Address::Unix(socket.to_owned()),
        None => Address::Tcp(address.host.clone(), address.port),
    };
    let mut options = ConnectOptions::new(place, &account.user);
    options.password.clone_from(&account.password);
    options.ask_public_key = socket.is_some();
    if let (None, Some(roots)) = (socket, &account.roots) {
        let server_name = address.host.clone();
        options.tls = Some(ClientTls { config: roots.config.clone(), server_name });
    }
    Endpoint { options, gate: None }
}

/// The connection options for a server.
#[derive(Clone)]
pub struct Endpoint {
    /// Address and account.
    pub options: ConnectOptions,
    /// Checks the server once a control connection is open. It may have restarted with less data.
    pub gate: Option<Arc<dyn Fn() -> Admission + Send + Sync>>,
}

impl std::fmt::Debug for Endpoint {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Endpoint").field("options", &self.options).finish_non_exhaustive()
    }
}
