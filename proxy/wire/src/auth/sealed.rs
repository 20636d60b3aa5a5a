//! Encrypts what must be stored and read back: a password, or a copy of the catalog. The key is
//! derived from a password, which every proxy has and the metadata service does not.

use super::scramble::RandomError;
use aws_lc_rs::{
    aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey},
    hmac, rand,
};
use data_encoding::HEXLOWER;

const PURPOSE: &[u8] = b"shardline: stored password";

fn key(secret: &str) -> Option<LessSafeKey> {
    let derived = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes()), PURPOSE);
    UnboundKey::new(&AES_256_GCM, derived.as_ref()).ok().map(LessSafeKey::new)
}

/// Encrypts `password` with AES-256-GCM, and returns the nonce and the ciphertext in hexadecimal.
///
/// # Errors
/// The system's random number generator fails.
pub fn seal(password: &str, secret: &str) -> Result<String, RandomError> {
    seal_bytes(password.as_bytes(), secret)
}

/// Like [`seal`], for any bytes.
///
/// # Errors
/// The system's random number generator fails.
pub fn seal_bytes(plain: &[u8], secret: &str) -> Result<String, RandomError> {
    let (mut nonce, mut data) = ([0; NONCE_LEN], plain.to_vec());
    rand::fill(&mut nonce).map_err(|_| RandomError)?;
    let key = key(secret).ok_or(RandomError)?;
    key.seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::empty(), &mut data)
        .map_err(|_| RandomError)?;
    Ok(HEXLOWER.encode(&[&nonce[..], &data].concat()))
}

/// Decrypts what [`seal`] returned; `None` if `secret` is another one.
pub fn unseal(sealed: &str, secret: &str) -> Option<String> {
    String::from_utf8(unseal_bytes(HEXLOWER.decode(sealed.as_bytes()).ok()?, secret)?).ok()
}

/// Decrypts the bytes whose hexadecimal form [`seal_bytes`] returned; `None` if they are damaged or
/// `secret` is another one.
pub fn unseal_bytes(mut bytes: Vec<u8>, secret: &str) -> Option<Vec<u8>> {
    let (nonce, data) = bytes.split_first_chunk_mut::<NONCE_LEN>()?;
    let nonce = Nonce::assume_unique_for_key(*nonce);
    Some(key(secret)?.open_in_place(nonce, Aad::empty(), data).ok()?.to_vec())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_same_secret_opens_a_password() {
        let sealed = seal("pässword", "secret").unwrap();
        assert_ne!(sealed, seal("pässword", "secret").unwrap());
        assert_eq!(unseal(&sealed, "secret").as_deref(), Some("pässword"));
        assert_eq!(unseal(&sealed, "other"), None);
        assert_eq!(unseal(&sealed[..10], "secret"), None);
    }
}
