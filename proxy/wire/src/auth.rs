//! Cryptography of the authentication plugins: pure functions, a bounded cache, and RSA. The packet
//! exchange is in [`crate::handshake`].

pub mod cache;
pub mod ed25519;
pub mod rsa;
pub mod scramble;
pub mod sealed;
pub mod sha256_crypt;
pub mod verifier;

pub use cache::Sha2Cache;
pub use rsa::{LazyRsaKey, RsaError, RsaKey};
pub use scramble::Scramble;
pub use verifier::{Sha2Verifier, VerifierError, Verifiers};

/// An authentication plugin supported on both the client and the server side.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Plugin {
    /// `mysql_native_password`: SHA-1 challenge-response.
    Native,
    /// `caching_sha2_password`: SHA-256, with full authentication on a cache miss.
    CachingSha2,
}

impl Plugin {
    /// Returns the plugin name used in the handshake.
    pub fn name(self) -> &'static str {
        match self {
            Self::Native => "mysql_native_password",
            Self::CachingSha2 => "caching_sha2_password",
        }
    }

    /// Looks up a plugin by name; `None` if it is not supported.
    pub fn named(name: &[u8]) -> Option<Self> {
        [Self::Native, Self::CachingSha2]
            .into_iter()
            .find(|plugin| plugin.name().as_bytes() == name)
    }
}
