//! Sets and checks the password verifiers of a catalog user.

use shardline_model::catalog::User;
use shardline_wire::auth::{
    Sha2Verifier, Verifiers, ed25519,
    scramble::{self, RandomError},
};

/// Returns the account with a new password; empty means none. Takes about 1 ms.
///
/// # Errors
/// The system's random number generator fails.
pub fn with_password(user: User, password: &str) -> Result<User, RandomError> {
    let (native_verifier, sha2_verifier) = match Verifiers::of_password(password.as_bytes())? {
        Verifiers::Password { native, sha2 } => {
            let sha2 = sha2.as_ref().map(Sha2Verifier::text).unwrap_or_default();
            (native.map(Vec::from).unwrap_or_default(), String::from_utf8_lossy(&sha2).into_owned())
        }
        Verifiers::Empty | Verifiers::Ed25519 { .. } => (Vec::new(), String::new()),
    };
    Ok(User { native_verifier, sha2_verifier, ed25519_key: None, ..user })
}

/// Returns the account with a password that authenticates only through `client_ed25519`.
pub fn with_ed25519(user: User, password: &str) -> User {
    let ed25519_key = Some(ed25519::public_key(password.as_bytes()));
    User { native_verifier: Vec::new(), sha2_verifier: String::new(), ed25519_key, ..user }
}

/// Whether `password` is the account's password; empty matches an account without one.
pub fn has_password(user: &User, password: &str) -> bool {
    match (user.ed25519_key, password.as_bytes()) {
        (Some(key), password) => key == ed25519::public_key(password),
        (None, []) => user.native_verifier.is_empty() && user.sha2_verifier.is_empty(),
        (None, some) if user.native_verifier.is_empty() => {
            Sha2Verifier::parse(user.sha2_verifier.as_bytes()).is_ok_and(|it| it.check(some))
        }
        (None, some) => user.native_verifier == scramble::native_verifier(some),
    }
}
