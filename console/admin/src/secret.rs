//! Random secrets and their hashes. Only the hashes are stored.

use crate::error::OperationError;
use sha2::{Digest, Sha256};

/// Length of a secret, in bytes.
const SECRET_BYTES: usize = 32;

/// The SHA-256 hash of a secret.
pub type SecretHash = [u8; 32];

/// Generates a secret, in hexadecimal.
///
/// # Errors
/// The random source failed.
pub fn generate() -> Result<String, OperationError> {
    random(SECRET_BYTES)
}

/// Generates `bytes` random bytes, in hexadecimal.
pub fn random(bytes: usize) -> Result<String, OperationError> {
    let mut buffer = vec![0; bytes];
    let failed = |_| OperationError::failed("random", "the system's random source failed");
    aws_lc_rs::rand::fill(&mut buffer).map_err(failed)?;
    Ok(hex(&buffer))
}

/// Hashes a secret. A fast hash is sufficient because secrets are long and random.
pub fn hash(secret: &str) -> SecretHash {
    Sha256::digest(secret.as_bytes()).into()
}

/// Encodes bytes as lowercase hexadecimal.
pub fn hex(bytes: &[u8]) -> String {
    data_encoding::HEXLOWER.encode(bytes)
}

/// Compares two hashes in constant time.
pub fn constant_time_eq(left: &SecretHash, right: &SecretHash) -> bool {
    left.iter().zip(right).fold(0, |all, (left, right)| all | (left ^ right)) == 0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_are_long_and_differ() {
        let (one, two) = (generate().expect("random"), generate().expect("random"));
        assert_eq!(one.len(), 2 * SECRET_BYTES);
        assert!(
            !constant_time_eq(&hash(&one), &hash(&two))
                && constant_time_eq(&hash(&one), &hash(&one))
        );
        assert_eq!(hex(&[0, 255]), "00ff");
    }
}
