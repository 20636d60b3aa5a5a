//! The account that proxies and controllers use to log in to the shards. Its random password is
//! stored in a file that only its owner can read.

use crate::LocalError;
use shardline_admin::secret::random;
use std::{fs, io::Write, os::unix::fs::OpenOptionsExt, path::Path};

/// Random bytes in a password: 32 hex digits, the most that MySQL replicas can log in with.
const PASSWORD_BYTES: usize = 16;

/// Account hosts for servers that listen only on loopback.
pub const LOOPBACK: [&str; 3] = ["localhost", "127.0.0.1", "::1"];
/// Account host for servers reachable from other machines. All proxies share one entry, because the
/// others lock out a crashed proxy by the account name that the server knows.
pub const EVERYWHERE: [&str; 1] = ["%"];

/// Credentials for the shards' database servers.
#[derive(Clone, PartialEq, Eq)]
pub struct Account {
    /// User name.
    pub user: String,
    /// Password.
    pub password: String,
}

impl std::fmt::Debug for Account {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Account").field("user", &self.user).finish_non_exhaustive()
    }
}

impl Account {
    /// The default user name.
    pub const USER: &'static str = "shardline";

    /// Creates an account with the default name and a new random password.
    pub fn generate() -> Result<Self, LocalError> {
        Ok(Self {
            user: Self::USER.to_owned(),
            password: random(PASSWORD_BYTES).map_err(LocalError::Password)?,
        })
    }

    /// Reads the password from `path`, or generates one and stores it there with mode 0600.
    pub fn load_or_create(path: &Path) -> Result<Self, LocalError> {
        match fs::read_to_string(path) {
            Ok(password) => {
                Ok(Self { user: Self::USER.to_owned(), password: password.trim().to_owned() })
            }
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
                let account = Self::generate()?;
                write_secret(path, &account.password)?;
                Ok(account)
            }
            Err(source) => Err(LocalError::file("read", path)(source)),
        }
    }

    /// Returns SQL that creates the account with all privileges for each host in `places`.
    pub fn create_sql(&self, places: &[&str]) -> String {
        let Self { user, password } = self;
        let mut sql = String::from("FLUSH PRIVILEGES;\n");
        // Installers create an account for the OS user, which would match first on localhost.
        sql.push_str(&format!("DROP USER IF EXISTS '{user}'@'localhost';\n"));
        for host in places {
            sql.push_str(&format!("CREATE USER '{user}'@'{host}' IDENTIFIED BY '{password}';\n"));
            sql.push_str(&format!("GRANT ALL ON *.* TO '{user}'@'{host}' WITH GRANT OPTION;\n"));
        }
        sql
    }
}

/// Atomically writes a file that only its owner can read.
pub fn write_secret(path: &Path, text: &str) -> Result<(), LocalError> {
    let draft = path.with_extension("new");
    let mut file = fs::OpenOptions::new()
        .write(true)
        .create(true)
        .truncate(true)
        .mode(0o600)
        .open(&draft)
        .map_err(LocalError::file("create", &draft))?;
    file.write_all(text.as_bytes())
        .and_then(|()| file.sync_all())
        .and_then(|()| fs::rename(&draft, path))
        .map_err(LocalError::file("write", path))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn the_password_is_kept_for_the_owner_alone() {
        let folder = tempfile::tempdir().expect("tempdir");
        let path = folder.path().join("backend.password");
        let first = Account::load_or_create(&path).expect("created");
        assert_eq!(first.password.len(), 2 * PASSWORD_BYTES);
        assert_eq!(fs::metadata(&path).expect("file").permissions().mode() & 0o777, 0o600);
        assert_eq!(Account::load_or_create(&path).expect("read"), first);
    }

    #[test]
    fn debug_output_hides_the_password() {
        let account = Account { user: "u".into(), password: "hush".into() };
        assert!(!format!("{account:?}").contains("hush"));
    }
}
