//! Password verifiers: the hashes that a server stores instead of the password.

use aws_lc_rs::constant_time::verify_slices_are_equal;
use thiserror::Error;

use super::scramble::{self, RandomError};
use super::sha256_crypt::{self, ROUNDS};

/// Maximum password length in bytes (MySQL's own limit).
pub const PASSWORD_MAX: usize = 256;

const SALT_LENGTH: usize = 20;
const HASH_LENGTH: usize = 43;
const PREFIX: &[u8; 7] = b"$A$005$";

/// Why a stored verifier is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum VerifierError {
    /// A `mysql_native_password` verifier is not 20 bytes long.
    #[error("the mysql_native_password hash has {length} bytes instead of 20")]
    NativeLength {
        /// The actual length in bytes.
        length: usize,
    },
    /// A SHA-2 verifier is not `$A$005$` followed by a 20-byte salt and a 43-character hash.
    #[error("the caching_sha2_password hash is not of the form $A$005$...")]
    Sha2Form,
    /// The password is longer than the protocol allows.
    #[error("the password is longer than {PASSWORD_MAX} bytes")]
    PasswordTooLong,
}

/// A salted password hash for `caching_sha2_password` full authentication.
#[derive(Clone, PartialEq, Eq)]
pub struct Sha2Verifier {
    salt: [u8; SALT_LENGTH],
    hash: [u8; HASH_LENGTH],
}

impl std::fmt::Debug for Sha2Verifier {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Sha2Verifier(..)")
    }
}

impl Sha2Verifier {
    /// Hashes `password` with a new random salt. Takes about 1 ms.
    pub fn of_password(password: &[u8]) -> Result<Self, RandomError> {
        let salt = scramble::printable()?;
        Ok(Self { salt, hash: sha256_crypt::hash(password, &salt, ROUNDS) })
    }

    /// Parses the `$A$005$...` text form.
    pub fn parse(text: &[u8]) -> Result<Self, VerifierError> {
        let rest = text.strip_prefix(PREFIX).ok_or(VerifierError::Sha2Form)?;
        let (salt, rest) =
            rest.split_first_chunk::<SALT_LENGTH>().ok_or(VerifierError::Sha2Form)?;
        let hash = <[u8; HASH_LENGTH]>::try_from(rest).map_err(|_| VerifierError::Sha2Form)?;
        Ok(Self { salt: *salt, hash })
    }

    /// Returns the text form, as MySQL stores it in `mysql.user`.
    pub fn text(&self) -> Vec<u8> {
        [&PREFIX[..], &self.salt, &self.hash].concat()
    }

    /// Whether `password` is correct. Takes about 1 ms, whether or not it matches.
    pub fn check(&self, password: &[u8]) -> bool {
        // Hashing cost grows with length, so truncate a password that is too long to be valid.
        let start = &password[..password.len().min(PASSWORD_MAX)];
        let found = sha256_crypt::hash(start, &self.salt, ROUNDS);
        verify_slices_are_equal(&found, &self.hash).is_ok() && password.len() <= PASSWORD_MAX
    }

    /// Returns a digest that identifies this verifier and changes with the password.
    pub(crate) fn fingerprint(&self) -> [u8; 32] {
        scramble::sha256(&[&self.salt, &self.hash])
    }
}

/// The verifiers of one account.
#[derive(Clone, PartialEq, Eq)]
pub enum Verifiers {
    /// The account has no password.
    Empty,
    /// The account has a password. An imported account has only the hash of its plugin.
    Password {
        /// `SHA1(SHA1(password))`.
        native: Option<[u8; 20]>,
        /// The salted hash for `caching_sha2_password`.
        sha2: Option<Sha2Verifier>,
    },
    /// The account authenticates only with `client_ed25519`.
    Ed25519 {
        /// The public key derived from the password.
        key: [u8; 32],
    },
}

impl std::fmt::Debug for Verifiers {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Empty => f.write_str("Verifiers::Empty"),
            Self::Password { .. } => f.write_str("Verifiers::Password(..)"),
            Self::Ed25519 { .. } => f.write_str("Verifiers::Ed25519(..)"),
        }
    }
}

impl Verifiers {
    /// Computes the verifiers of a password with a new salt. Takes about 1 ms.
    pub fn of_password(password: &[u8]) -> Result<Self, RandomError> {
        if password.is_empty() {
            return Ok(Self::Empty);
        }
        let native = Some(scramble::native_verifier(password));
        Ok(Self::Password { native, sha2: Some(Sha2Verifier::of_password(password)?) })
    }

    /// Parses the stored forms. Both are empty for an empty password.
    pub fn parse(native: &[u8], sha2: &[u8]) -> Result<Self, VerifierError> {
        if native.is_empty() && sha2.is_empty() {
            return Ok(Self::Empty);
        }
        let length = native.len();
        let native = (length > 0).then(|| <[u8; 20]>::try_from(native)).transpose();
        let native = native.map_err(|_| VerifierError::NativeLength { length })?;
        let sha2 = (!sha2.is_empty()).then(|| Sha2Verifier::parse(sha2)).transpose()?;
        Ok(Self::Password { native, sha2 })
    }

    /// Creates verifiers for a random, discarded password, to check unknown users against.
    pub fn decoy() -> Result<Self, RandomError> {
        Self::of_password(&scramble::printable::<32>()?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_form_and_check_agree() {
        let verifier = Sha2Verifier::of_password(b"geheim").unwrap();
        let text = verifier.text();
        assert_eq!(text.len(), 70);
        let back = Sha2Verifier::parse(&text).unwrap();
        assert!(back == verifier && back.check(b"geheim") && !back.check(b"Geheim"));
        assert_eq!(Sha2Verifier::parse(&text[1..]), Err(VerifierError::Sha2Form));
        assert_eq!(Sha2Verifier::parse(&text[..69]), Err(VerifierError::Sha2Form));
        assert_eq!(Verifiers::parse(b"", b""), Ok(Verifiers::Empty));
        assert!(Verifiers::parse(b"x", &text).is_err());
        assert_eq!(format!("{verifier:?}"), "Sha2Verifier(..)");
    }
}
