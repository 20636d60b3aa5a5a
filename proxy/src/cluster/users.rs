//! Authentication of the catalog's users and of peer proxies.

use super::peers::PEER_USER;
use shardline_model::catalog::Catalog;
use shardline_wire::{auth::Verifiers, server::Authenticator};
use std::sync::Arc;

/// The accounts of a catalog.
pub(crate) struct CatalogUsers {
    pub(crate) catalog: Arc<Catalog>,
    /// The verifiers of [`PEER_USER`]; `None` disables peer logins.
    pub(crate) peer: Option<Verifiers>,
}

impl Authenticator for CatalogUsers {
    fn look_up(&self, user: &str) -> Option<Verifiers> {
        if user == PEER_USER {
            return self.peer.clone();
        }
        let user = self.catalog.users.get(user).filter(|user| !user.admission.is_role)?;
        if let Some(key) = user.ed25519_key {
            return Some(Verifiers::Ed25519 { key });
        }
        match Verifiers::parse(&user.native_verifier, user.sha2_verifier.as_bytes()) {
            Ok(verifiers) => Some(verifiers),
            Err(error) => {
                tracing::error!(user = user.name, %error, "cannot parse the user's password verifiers");
                None
            }
        }
    }
}
