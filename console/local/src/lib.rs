//! Manages MariaDB and MySQL servers on this machine: finds the binaries, creates data directories,
//! and starts, supervises and stops the servers.
//!
//! This code is independent of what the shards contain. The test harness also uses it.

pub mod account;
pub mod program;
pub mod template;

mod binlog_expiry;
pub mod child;
pub mod settings;

pub mod certificates;
pub mod directory;
pub mod leftover;
pub mod ports;
pub mod replicas;
pub mod saved;
pub mod servers;
pub mod supervisor;

pub use account::Account;
pub use child::Spawner;
pub use program::ServerBinaries;
pub use settings::ServerSettings;
pub use supervisor::{ServerState, Supervisor};
pub use template::Template;

use shardline_admin::{
    error::OperationError,
    exit::{ExitReason, Failure},
};
use shardline_base::chain;
use std::path::PathBuf;

/// Why a local server could not be created, started or stopped.
#[derive(Debug, thiserror::Error)]
pub enum LocalError {
    /// No password could be generated.
    #[error("cannot generate a password")]
    Password(#[source] OperationError),
    /// No server binary was found.
    #[error("no mariadbd or mysqld found (searched {searched})")]
    NoServer {
        /// The paths that were searched, separated by colons.
        searched: String,
    },
    /// The server binary was found, but not the script that initializes a data directory.
    #[error("no mariadb-install-db found for {server} (searched {searched})")]
    NoInstaller {
        /// Path of the server binary.
        server: PathBuf,
        /// The paths that were searched, separated by colons.
        searched: String,
    },
    /// The server binary must not open the cluster's data directories.
    #[error("the cluster was created with {creator}, and cannot run on {server} ({version})")]
    IncompatibleServer {
        /// Path of the server binary.
        server: PathBuf,
        /// Its version.
        version: String,
        /// The server that created the data directories.
        creator: String,
    },
    /// A binary could not be run.
    #[error("cannot run {program}")]
    Run {
        /// Path of the binary.
        program: PathBuf,
        /// The underlying I/O error.
        #[source]
        source: std::io::Error,
    },
    /// An operation on a file or directory failed.
    #[error("cannot {action} {path}")]
    File {
        /// The operation, as a verb: `read`, `create` and so on.
        action: &'static str,
        /// Path of the file or directory.
        path: PathBuf,
        /// The underlying I/O error.
        #[source]
        source: std::io::Error,
    },
    /// Initializing a data directory failed.
    #[error("cannot initialize the data directory {path}: {output}")]
    Initialize {
        /// Path of the data directory.
        path: PathBuf,
        /// The installer's error lines, or else its last lines.
        output: String,
    },
    /// A server exited during startup.
    #[error("server {name} exited during startup ({status}): {log}")]
    EndedAtStart {
        /// Server name.
        name: String,
        /// Exit status.
        status: String,
        /// The last errors in the server's log.
        log: String,
    },
    /// A server did not become ready in time.
    #[error("server {name} did not become ready within {seconds} s: {last_error}")]
    NotReady {
        /// Server name.
        name: String,
        /// The timeout, in seconds.
        seconds: u64,
        /// Error of the last connection attempt.
        last_error: String,
    },
    /// A process left over from an earlier run could not be stopped.
    #[error("cannot stop process {pid}, left over from an earlier run on {path}")]
    Leftover {
        /// Process id.
        pid: u32,
        /// The data directory that the process uses.
        path: PathBuf,
    },
    /// The thread that spawns processes has exited.
    #[error("the thread that spawns processes has exited")]
    SpawnerGone,
}

impl LocalError {
    /// Returns a function that wraps an I/O error on `path`, for `map_err`.
    pub fn file(
        action: &'static str,
        path: impl Into<PathBuf>,
    ) -> impl FnOnce(std::io::Error) -> Self {
        let path = path.into();
        move |source| Self::File { action, path, source }
    }
}

impl From<LocalError> for Failure {
    fn from(error: LocalError) -> Self {
        let message = chain(&error);
        match error {
            LocalError::NoServer { .. } | LocalError::NoInstaller { .. } => {
                Self::new(ExitReason::Unavailable, message).hint(
                    "install it with apt-get install mariadb-server-core mariadb-client \
                     (mariadb-server-core starts no service), or pass its path with --mariadbd",
                )
            }
            LocalError::IncompatibleServer { .. } => Self::new(ExitReason::Precondition, message)
                .hint("pass the path of the cluster's server binary with --mariadbd"),
            _ => Self::new(ExitReason::Failed, message),
        }
    }
}
