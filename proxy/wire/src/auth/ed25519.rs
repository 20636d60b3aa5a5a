//! MariaDB's `client_ed25519` plugin: the client signs a nonce with its password as the secret key.

use aws_lc_rs::digest;
use aws_lc_rs::signature::{ED25519, UnparsedPublicKey};
use curve25519_dalek::EdwardsPoint;

/// The plugin name used in the handshake.
pub const PLUGIN: &str = "client_ed25519";

/// The random challenge that the client signs.
pub type Nonce = [u8; 32];

/// Derives the public key from a password, which may have any length, unlike an Ed25519 secret.
pub fn public_key(password: &[u8]) -> [u8; 32] {
    let hash = digest::digest(&digest::SHA512, password);
    let mut secret = [0; 32];
    secret.copy_from_slice(&hash.as_ref()[..32]);
    EdwardsPoint::mul_base_clamped(secret).compress().to_bytes()
}

/// Verifies the client's signature of `nonce` against the public key.
pub fn check(signature: &[u8], nonce: &Nonce, key: &[u8; 32]) -> bool {
    UnparsedPublicKey::new(&ED25519, key).verify(nonce, signature).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_the_servers() {
        // The result of SELECT ed25519_password('secret'), which is unpadded base64.
        let key = public_key(b"secret");
        let hex: String = key.iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(hex, "648814444520e4f56043a2ec9215e63be7992d2d270bc6dee873e36164786096");
        assert!(!check(&[0; 64], &[1; 32], &key));
    }
}
