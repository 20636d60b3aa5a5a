//! Sets and checks the password verifiers of a catalog user.

use shardline_model::catalog::User;
use shardline_wire::auth::{
    Verifiers, ed25519,
    scramble::{self, RandomError},
};

/// The same account with another password; empty when it needs none. Takes about a millisecond.
///
/// # Errors
/// The system gives no random numbers.
pub fn with_password(user: User, password: &str) -> Result<User, RandomError> {
    let (native_verifier, sha2_verifier) = match Verifiers::of_password(password.as_bytes())? {
        Verifiers::Password { native, sha2 } => {
            (native.to_vec(), String::from_utf8_lossy(&sha2.text()).into_owned())
        }
        Verifiers::Empty | Verifiers::Ed25519 { .. } => (Vec::new(), String::new()),
    };
    Ok(User { native_verifier, sha2_verifier, ed25519_key: None, ..user })
}

/// The same account with a password that it proves by `client_ed25519` alone.
pub fn with_ed25519(user: User, password: &str) -> User {
    let ed25519_key = Some(ed25519::public_key(password.as_bytes()));
    User { native_verifier: Vec::new(), sha2_verifier: String::new(), ed25519_key, ..user }
}

/// Whether an account has this password; empty when it needs none.
pub fn has_password(user: &User, password: &str) -> bool {
    match (user.ed25519_key, password.as_bytes()) {
        (Some(key), password) => key == ed25519::public_key(password),
        (None, []) => user.native_verifier.is_empty(),
        (None, some) => user.native_verifier == scramble::native_verifier(some),
    }
}
