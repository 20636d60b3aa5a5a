//! The `password_hash` of an account in `cluster.yaml`: all its verifiers, in one string.

use data_encoding::BASE64URL_NOPAD;
use schemars::JsonSchema;
use serde::Deserialize;
use shardline_model::catalog::User;

/// The verifiers for `mysql_native_password`, `caching_sha2_password` and `ed25519`, each in base64
/// and separated by dots.
#[derive(Clone, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(try_from = "String")]
#[schemars(with = "String")]
pub struct PasswordHash {
    native: Vec<u8>,
    sha2: String,
    ed25519: Option<[u8; 32]>,
}

impl PasswordHash {
    /// Returns an account's verifiers.
    pub fn of(user: &User) -> Self {
        Self {
            native: user.native_verifier.clone(),
            sha2: user.sha2_verifier.clone(),
            ed25519: user.ed25519_key,
        }
    }

    /// Gives an account these verifiers.
    pub fn set_in(&self, user: User) -> User {
        User {
            native_verifier: self.native.clone(),
            sha2_verifier: self.sha2.clone(),
            ed25519_key: self.ed25519,
            ..user
        }
    }

    /// Formats the verifiers for the file.
    pub fn text(&self) -> String {
        let ed25519 = self.ed25519.as_ref().map_or(&[][..], |key| key);
        [&self.native[..], self.sha2.as_bytes(), ed25519]
            .map(|it| BASE64URL_NOPAD.encode(it))
            .join(".")
    }

    fn parse(text: &str) -> Option<Self> {
        let parts = text.split('.').map(|part| BASE64URL_NOPAD.decode(part.as_bytes()).ok());
        let [native, sha2, key] =
            <[Vec<u8>; 3]>::try_from(parts.collect::<Option<Vec<_>>>()?).ok()?;
        shardline_wire::auth::Verifiers::parse(&native, &sha2).ok()?;
        let ed25519 = if key.is_empty() { None } else { Some(key.try_into().ok()?) };
        Some(Self { native, sha2: String::from_utf8(sha2).ok()?, ed25519 })
    }
}

impl TryFrom<String> for PasswordHash {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        Self::parse(&text).ok_or("invalid password_hash; copy it from `shardline export --secrets`")
    }
}
