//! Locates the database server binary and the installer that initializes its data directories.

use crate::LocalError;
use std::{
    env,
    path::{Path, PathBuf},
    process::Command,
};

/// Names of server binaries, in order of preference.
const SERVERS: [&str; 2] = ["mariadbd", "mysqld"];
/// Names of the scripts that initialize a MariaDB data directory, in order of preference.
const INSTALLERS: [&str; 2] = ["mariadb-install-db", "mysql_install_db"];
/// Standard installation directories, searched after PATH.
const USUAL_FOLDERS: [&str; 8] = [
    "/usr/sbin",
    "/usr/bin",
    "/usr/local/sbin",
    "/usr/local/bin",
    "/usr/local/mysql/bin",
    "/usr/local/mariadb/bin",
    "/usr/local/mysql/scripts",
    "/usr/libexec",
];

/// How a data directory is initialized.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Installer {
    /// With MariaDB's install script.
    Script(PathBuf),
    /// With the MySQL server itself: `mysqld --initialize`.
    ServerItself,
}

/// The binaries of one MariaDB or MySQL installation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServerBinaries {
    /// Path of the server binary.
    pub server: PathBuf,
    /// How to initialize a data directory.
    pub installer: Installer,
    /// The version that the server prints: `10.11.19-MariaDB-...` or `8.4.3`.
    pub version: String,
}

impl ServerBinaries {
    /// Finds the binaries: `server` if given, otherwise the first match in `folders`.
    pub fn find(server: Option<&Path>, folders: &[PathBuf]) -> Result<Self, LocalError> {
        let searched =
            || folders.iter().map(|p| p.display().to_string()).collect::<Vec<_>>().join(":");
        let server = match server {
            Some(path) if path.is_file() => path.to_owned(),
            Some(path) => {
                return Err(LocalError::NoServer { searched: path.display().to_string() });
            }
            None => first_in(folders, &SERVERS)
                .ok_or_else(|| LocalError::NoServer { searched: searched() })?,
        };
        let version = version_of(&server)?;
        let installer = if version.contains("MariaDB") {
            let beside = server.parent().map(installation_folders).unwrap_or_default();
            first_in(&beside, &INSTALLERS)
                .or_else(|| first_in(folders, &INSTALLERS))
                .map(Installer::Script)
                .ok_or_else(|| LocalError::NoInstaller {
                    server: server.clone(),
                    searched: searched(),
                })?
        } else {
            Installer::ServerItself
        };
        Ok(Self { server, installer, version })
    }

    /// Returns the default search directories: PATH, then the standard installation directories.
    pub fn default_folders() -> Vec<PathBuf> {
        let path = env::var_os("PATH").unwrap_or_default();
        let mut folders: Vec<PathBuf> = Vec::new();
        for folder in env::split_paths(&path).chain(USUAL_FOLDERS.iter().map(PathBuf::from)) {
            if !folder.as_os_str().is_empty() && !folders.contains(&folder) {
                folders.push(folder);
            }
        }
        folders
    }

    /// True for MariaDB, false for MySQL.
    pub fn is_mariadb(&self) -> bool {
        self.version.contains("MariaDB")
    }

    /// Returns the numeric part of the version: `10.11.19`.
    pub fn short_version(&self) -> &str {
        self.version.split('-').next().unwrap_or(&self.version)
    }

    /// Returns the version for a proxy's handshake. Drivers inspect its flavor and version number.
    pub fn greeting(&self) -> String {
        let (level, ours) = (self.short_version(), env!("CARGO_PKG_VERSION"));
        let family = if self.is_mariadb() { "-MariaDB" } else { "" };
        format!("{level}{family}-shardline-{ours}")
    }

    /// Returns the `--basedir` that a server outside `/usr` needs; `None` for a system install.
    pub fn base_folder(&self) -> Option<&Path> {
        let root = self.server.parent()?.parent()?;
        (root != Path::new("/usr") && root != Path::new("/")).then_some(root)
    }
}

fn installation_folders(program_folder: &Path) -> Vec<PathBuf> {
    let mut folders = vec![program_folder.to_owned()];
    if let Some(root) = program_folder.parent() {
        folders.extend(["bin", "scripts"].map(|name| root.join(name)));
    }
    folders
}

fn first_in(folders: &[PathBuf], names: &[&str]) -> Option<PathBuf> {
    names
        .iter()
        .flat_map(|name| folders.iter().map(move |folder| folder.join(name)))
        .find(|path| path.is_file())
}

fn version_of(server: &Path) -> Result<String, LocalError> {
    let output = Command::new(server)
        .args(["--no-defaults", "--version"])
        .output()
        .map_err(|source| LocalError::Run { program: server.to_owned(), source })?;
    Ok(parse_version(&String::from_utf8_lossy(&output.stdout)))
}

/// Returns the word after `Ver` in `mariadbd  Ver 10.11.19-MariaDB-... for debian-linux-gnu`.
fn parse_version(line: &str) -> String {
    let mut words = line.split_whitespace();
    words.find(|word| *word == "Ver");
    words.next().unwrap_or("unknown").to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_versions_of_both_families() {
        let maria = "mariadbd  Ver 10.11.19-MariaDB-0+deb12u1 for debian-linux-gnu on x86_64";
        assert_eq!(parse_version(maria), "10.11.19-MariaDB-0+deb12u1");
        let mysql = "/usr/sbin/mysqld  Ver 8.4.3 for Linux on x86_64 (MySQL Community Server)";
        assert_eq!(parse_version(mysql), "8.4.3");
        assert_eq!(parse_version(""), "unknown");
    }

    #[test]
    fn a_missing_server_says_where_it_was_looked_for() {
        let empty = tempfile::tempdir().expect("tempdir");
        let error =
            ServerBinaries::find(None, &[empty.path().to_owned()]).expect_err("nothing there");
        assert!(error.to_string().contains(&empty.path().display().to_string()), "{error}");
    }
}
