//! RSA-OAEP for `caching_sha2_password` full authentication without TLS: the client encrypts the
//! password with the server's public key. Implemented with aws-lc-rs.

use super::scramble::{Scramble, xor_with_scramble};
use aws_lc_rs::{
    encoding::{AsDer, PublicKeyX509Der},
    rsa::{
        KeySize, OAEP_SHA1_MGF1SHA1, OaepPrivateDecryptingKey, OaepPublicEncryptingKey,
        PrivateDecryptingKey, PublicEncryptingKey,
    },
};
use rustls_pki_types::{SubjectPublicKeyInfoDer, pem::PemObject};
use thiserror::Error;

/// An error in the RSA password exchange.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum RsaError {
    /// Key generation failed.
    #[error("cannot generate an RSA key pair")]
    Generate,
    /// The server's public key cannot be parsed.
    #[error("the server's public key is not a PEM-encoded RSA key")]
    PublicKey,
    /// The password is too long for the key.
    #[error("cannot encrypt the password")]
    Encrypt,
    /// The message was not encrypted with this key.
    #[error("cannot decrypt the password")]
    Decrypt,
}

/// The server's RSA key pair.
pub struct RsaKey {
    private: OaepPrivateDecryptingKey,
    public_pem: Vec<u8>,
}

impl std::fmt::Debug for RsaKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("RsaKey(..)")
    }
}

impl RsaKey {
    /// Generates a 2048-bit key pair. Takes up to 1 s.
    pub fn generate() -> Result<Self, RsaError> {
        let key =
            PrivateDecryptingKey::generate(KeySize::Rsa2048).map_err(|_| RsaError::Generate)?;
        let der: PublicKeyX509Der<'_> =
            key.public_key().as_der().map_err(|_| RsaError::Generate)?;
        let public_pem = pem("PUBLIC KEY", der.as_ref());
        let private = OaepPrivateDecryptingKey::new(key).map_err(|_| RsaError::Generate)?;
        Ok(Self { private, public_pem })
    }

    /// Returns the public key in PEM format, as sent to clients that request it.
    pub fn public_pem(&self) -> &[u8] {
        &self.public_pem
    }

    /// Decrypts a client's password and removes the trailing NUL.
    pub fn decrypt(&self, message: &[u8], scramble: &Scramble) -> Result<Vec<u8>, RsaError> {
        let mut room = vec![0; self.private.min_output_size()];
        let text = self
            .private
            .decrypt(&OAEP_SHA1_MGF1SHA1, message, &mut room, None)
            .map_err(|_| RsaError::Decrypt)?;
        xor_with_scramble(text, scramble);
        match text.split_last() {
            Some((0, password)) => Ok(password.to_vec()),
            _ => Err(RsaError::Decrypt),
        }
    }
}

/// A key pair that is generated on first use, because most clients never need it. Use it off the
/// event loop.
pub type LazyRsaKey = std::sync::LazyLock<Result<RsaKey, RsaError>>;

/// Encrypts a password for the server whose public key is `pem`.
pub fn encrypt(pem: &[u8], password: &[u8], scramble: &Scramble) -> Result<Vec<u8>, RsaError> {
    let der = SubjectPublicKeyInfoDer::from_pem_slice(pem).map_err(|_| RsaError::PublicKey)?;
    let key = PublicEncryptingKey::from_der(&der).map_err(|_| RsaError::PublicKey)?;
    let key = OaepPublicEncryptingKey::new(key).map_err(|_| RsaError::PublicKey)?;
    let mut text = password.to_vec();
    text.push(0);
    xor_with_scramble(&mut text, scramble);
    let mut room = vec![0; key.ciphertext_size()];
    let message =
        key.encrypt(&OAEP_SHA1_MGF1SHA1, &text, &mut room, None).map_err(|_| RsaError::Encrypt)?;
    Ok(message.to_vec())
}

fn pem(label: &str, der: &[u8]) -> Vec<u8> {
    const LETTERS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
    const LINE: usize = 48;
    let mut out = format!("-----BEGIN {label}-----\n").into_bytes();
    for line in der.chunks(LINE) {
        for group in line.chunks(3) {
            let byte = |index: usize| u32::from(group.get(index).copied().unwrap_or(0));
            let bits = byte(0) << 16 | byte(1) << 8 | byte(2);
            for letter in 0..4 {
                if letter <= group.len() {
                    out.push(LETTERS[(bits >> (18 - 6 * letter) & 0x3f) as usize]);
                } else {
                    out.push(b'=');
                }
            }
        }
        out.push(b'\n');
    }
    out.extend_from_slice(format!("-----END {label}-----\n").as_bytes());
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_sides_agree() {
        let key = RsaKey::generate().unwrap();
        let scramble = Scramble::random().unwrap();
        let message = encrypt(key.public_pem(), b"a longer password than 20", &scramble).unwrap();
        assert_eq!(key.decrypt(&message, &scramble).unwrap(), b"a longer password than 20");
        assert!(key.decrypt(&message[1..], &scramble).is_err());
        assert!(key.decrypt(&[0; 256], &scramble).is_err());
        assert_eq!(encrypt(b"no key", b"x", &scramble), Err(RsaError::PublicKey));
    }
}
