//! Credentials, and how a server is reached with them.

use shardline_model::catalog::ServerAddress;
use shardline_wire::{
    client::{Address, ClientTls, ConnectOptions},
    tls::Roots,
};
use std::path::Path;

/// The account that rows are moved with.
#[derive(Clone)]
pub struct Account {
    /// User name.
    pub user: String,
    /// Password; empty for none.
    pub password: String,
    /// What proves servers that are reached over TCP; without it nothing is encrypted there.
    pub roots: Option<Roots>,
}

impl std::fmt::Debug for Account {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Account").field("user", &self.user).finish_non_exhaustive()
    }
}

/// How a server is reached with an account, preferably by its socket.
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
    Endpoint { options }
}

/// How a server is reached.
#[derive(Clone, Debug)]
pub struct Endpoint {
    /// Address and account.
    pub options: ConnectOptions,
}
