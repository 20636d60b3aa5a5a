//! The directory of a local cluster: its marker file, persistent state, lock and removal. Only
//! directories that contain the marker are ever modified or removed.

use crate::ports::SHARD_PORT;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use shardline_admin::{
    exit::{ExitReason, Failure},
    format::{self, Versioned},
};
use std::{
    fs,
    hash::{BuildHasher, RandomState},
    os::unix::fs::{DirBuilderExt, FileTypeExt, MetadataExt},
    path::{Path, PathBuf},
};

/// Marks a directory as a cluster directory and stores its [`ClusterDirState`].
const MARKER: &str = "shardline.json";
/// Marks a directory that was empty when `up` claimed it, until the marker is written.
const CLAIM: &str = "shardline.claim";
/// Locked by the process that runs the cluster.
const LOCK: &str = "lock";
/// Stores the [`RunState`] of the process that runs the cluster.
const RUN: &str = "run.json";
/// File name of the API token that local commands use.
pub const CONSOLE_TOKEN: &str = "console.token";
/// The time zone of servers that were recovered from a machine in another one.
const ZONE: &str = "localtime";
/// Exists if the servers were recovered from ones with `lower_case_table_names = 1`.
pub const LOWER_CASE_NAMES: &str = "lower-case-names";
/// The startup options that the servers were recovered with, one on each line.
pub const RECOVERED_OPTIONS: &str = "recovered-options";
/// The entries that Shardline may create in the directory; `purge` deletes these.
const ENTRIES: [&str; 19] = [
    RECOVERED_OPTIONS,
    LOWER_CASE_NAMES,
    ZONE,
    CLAIM,
    "template",
    "template.draft",
    "template.sql",
    "template.new",
    "template.tmp",
    "shards",
    crate::saved::SAVED,
    "meta",
    "tls",
    "logs",
    "backend.password",
    "proxy.lease",
    CONSOLE_TOKEN,
    RUN,
    LOCK,
];
/// The backup subdirectory. It survives a purge, and a new cluster may be created beside it.
pub(super) const BACKUPS: &str = "backups";
/// How many levels of the other subdirectories a purge searches for backups.
const BACKUP_DEPTH_MAX: u32 = 8;
/// Format version of the cluster directory.
pub const FORMAT: u32 = 1;
/// Maximum length in bytes of a Unix socket path, excluding the socket's file name.
const SOCKET_FOLDER_BYTES_MAX: usize = 90;

/// The state that a cluster directory keeps between runs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "FolderState")]
pub struct ClusterDirState {
    /// Format version of the cluster directory.
    pub format: u32,
    /// The cluster's name.
    pub cluster: String,
    /// The shards and their servers.
    pub shards: Vec<LocalShard>,
    /// Ports of the metadata nodes.
    pub meta_ports: Vec<u16>,
    /// The proxy's port for MySQL clients.
    pub sql_port: u16,
    /// Port of the web console, HTTP API, health checks and metrics.
    pub console_port: u16,
    /// Progress of the one-time setup steps.
    pub progress: SetupProgress,
    /// Directory for Unix sockets, if the cluster directory's path is too long for them.
    pub socket_folder: Option<PathBuf>,
}

/// A shard whose servers run on this machine.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LocalShard {
    /// The shard's name.
    pub name: String,
    /// Port of the shard's first server.
    pub port: u16,
    /// The first server's `server_id`, unique in the cluster; 0 means the shard's 1-based position.
    #[serde(default)]
    pub server_id: u32,
    /// Whether bootstrapping skips this shard, because it is being added or removed.
    #[serde(default)]
    pub unsown: bool,
    /// The shard's other servers. The catalog determines which server is the primary.
    #[serde(default)]
    pub replicas: Vec<LocalReplica>,
    /// Whether the shard is a compute node, which stores no rows.
    #[serde(default)]
    pub computes: bool,
}

/// An additional server of a local shard.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LocalReplica {
    /// Server name, such as `s1-r1`.
    pub name: String,
    /// TCP port.
    pub port: u16,
    /// The `server_id`, unique in the cluster.
    pub server_id: u32,
    /// Whether the replica is not yet, or no longer, in the catalog.
    #[serde(default)]
    pub unsown: bool,
}

/// A database server on this machine, whether primary or replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LocalServer {
    /// Server name, which also names its directory and socket.
    pub name: String,
    /// TCP port.
    pub port: u16,
    /// The `server_id`, unique in the cluster.
    pub server_id: u32,
    /// Whether the server's shard has replicas.
    pub replicated: bool,
}

impl ClusterDirState {
    /// Returns the servers of all shards.
    pub fn servers(&self) -> Vec<LocalServer> {
        (1..).zip(&self.shards).flat_map(|(place, shard)| shard.servers(place)).collect()
    }

    /// Returns the names of the shards that store rows, excluding compute nodes.
    pub fn data_shard_names(&self) -> Vec<String> {
        let with_rows = self.shards.iter().filter(|shard| !shard.computes);
        with_rows.map(|shard| shard.name.clone()).collect()
    }

    /// Gives a server a new `server_id`. A rebuilt server must replicate the events that it once
    /// wrote itself, and a server may skip events that carry its own id.
    pub fn renumber(&mut self, name: &str) -> Option<LocalServer> {
        let number = self.free_server_id();
        for shard in &mut self.shards {
            if shard.name == name {
                shard.server_id = number;
            }
            let replicas = shard.replicas.iter_mut().filter(|replica| replica.name == name);
            replicas.for_each(|replica| replica.server_id = number);
        }
        self.servers().into_iter().find(|server| server.name == name)
    }

    /// Returns an unused `server_id`.
    pub fn free_server_id(&self) -> u32 {
        self.servers().iter().map(|server| server.server_id).max().unwrap_or(0) + 1
    }
}

impl LocalShard {
    /// Returns the shard's servers. `place` is the shard's 1-based position.
    pub fn servers(&self, place: u32) -> Vec<LocalServer> {
        let replicated = !self.replicas.is_empty();
        let first = LocalServer {
            name: self.name.clone(),
            port: self.port,
            server_id: if self.server_id == 0 { place } else { self.server_id },
            replicated,
        };
        let others = self.replicas.iter().map(|replica| LocalServer {
            name: replica.name.clone(),
            port: replica.port,
            server_id: replica.server_id,
            replicated,
        });
        std::iter::once(first).chain(others).collect()
    }
}

/// Tracks the setup steps that must run only once.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "Progress")]
pub struct SetupProgress {
    /// The catalog has been bootstrapped.
    pub seeded: bool,
    /// Loading the demo has started.
    pub demo_begun: bool,
    /// The demo is loaded.
    pub demo_loaded: bool,
    /// A restore from an archive has started but not completed.
    #[serde(default)]
    pub bringing_back: bool,
}

/// The state that the running process publishes about itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunState {
    /// Process id.
    pub pid: u32,
    /// Whether the cluster accepts statements.
    pub ready: bool,
    /// The proxy's port for MySQL clients.
    pub sql_port: u16,
    /// Port of the web console, HTTP API, health checks and metrics.
    pub console_port: u16,
    /// Addresses of the metadata nodes.
    pub meta: Vec<String>,
    /// Names of the shards, excluding compute nodes.
    pub shards: Vec<String>,
    /// Whether the demo database is loaded.
    pub demo: bool,
    /// One-line startup summary; empty until the cluster is ready.
    pub headline: String,
}

/// A local cluster's directory.
#[derive(Clone, Debug)]
pub struct ClusterDir {
    root: PathBuf,
}

/// Held while a process runs the cluster. The kernel releases it however the process exits.
#[derive(Debug)]
pub struct ClusterDirLock {
    _file: fs::File,
}

impl ClusterDir {
    /// Opens a cluster directory; `None` if `root` is not one.
    pub fn open(root: &Path) -> Result<Option<Self>, Failure> {
        match root.canonicalize() {
            Ok(root) if root.join(MARKER).is_file() => Ok(Some(Self { root })),
            Ok(_) => Ok(None),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(file_failure("open", root, &error)),
        }
    }

    /// Opens a cluster directory, or claims an empty or missing one. [`ClusterDir::save`] writes the
    /// marker with the first state.
    pub fn open_or_take(root: &Path) -> Result<Self, Failure> {
        if let Some(folder) = Self::open(root)? {
            return Ok(folder);
        }
        fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(root)
            .map_err(|error| file_failure("create", root, &error))?;
        let root = root.canonicalize().map_err(|error| file_failure("open", root, &error))?;
        let claim = root.join(CLAIM);
        if claim.is_file() {
            return Ok(Self { root });
        }
        let strange = fs::read_dir(&root)
            .map_err(|error| file_failure("read", &root, &error))?
            .flatten()
            .map(|entry| entry.file_name().to_string_lossy().into_owned())
            .find(|name| name != BACKUPS && name != CLAIM);
        match strange {
            Some(name) => Err(Failure::new(
                ExitReason::Precondition,
                format!(
                    "{} is not empty and is not a Shardline cluster directory (it contains \
                     {name})",
                    root.display()
                ),
            )
            .hint("choose another directory with --dir")),
            None => {
                fs::write(&claim, "").map_err(|error| file_failure("create", &claim, &error))?;
                Ok(Self { root })
            }
        }
    }

    /// Returns the directory's absolute path.
    pub fn root(&self) -> &Path {
        &self.root
    }

    /// Returns the path of an entry in the directory.
    pub fn path(&self, name: &str) -> PathBuf {
        self.root.join(name)
    }

    /// Locks the directory for this process; `None` if another process holds the lock.
    pub fn lock(&self) -> Result<Option<ClusterDirLock>, Failure> {
        let path = self.path(LOCK);
        let file = fs::OpenOptions::new()
            .create(true)
            .truncate(false)
            .write(true)
            .open(&path)
            .map_err(|error| file_failure("open", &path, &error))?;
        match file.try_lock() {
            Ok(()) => Ok(Some(ClusterDirLock { _file: file })),
            Err(fs::TryLockError::WouldBlock) => Ok(None),
            Err(fs::TryLockError::Error(error)) => Err(file_failure("lock", &path, &error)),
        }
    }

    /// Reads the persistent state; `None` in a new directory.
    pub fn state(&self) -> Result<Option<ClusterDirState>, Failure> {
        self.read(MARKER)
    }

    /// Returns the initial state for a new directory, without shards or ports.
    pub fn new_state(&self, cluster: &str) -> ClusterDirState {
        let long = self.root.as_os_str().len() > SOCKET_FOLDER_BYTES_MAX;
        let tag = RandomState::new().hash_one(&self.root);
        ClusterDirState {
            format: FORMAT,
            cluster: cluster.to_owned(),
            shards: Vec::new(),
            meta_ports: Vec::new(),
            sql_port: 0,
            console_port: 0,
            progress: SetupProgress::default(),
            socket_folder: long.then(|| std::env::temp_dir().join(format!("shardline-{tag:016x}"))),
        }
    }

    /// Writes the persistent state.
    pub fn save(&self, state: &ClusterDirState) -> Result<(), Failure> {
        self.write(MARKER, state)?;
        // A claim beside the marker has no effect.
        fs::remove_file(self.path(CLAIM)).ok();
        Ok(())
    }

    /// Reads the published run state, which is valid only while the directory is locked.
    pub fn run_state(&self) -> Result<Option<RunState>, Failure> {
        // A power cut can leave it empty, and the next start replaces it.
        if fs::metadata(self.path(RUN)).is_ok_and(|it| it.len() == 0) {
            return Ok(None);
        }
        self.read(RUN)
    }

    /// Publishes this process's run state.
    pub fn publish(&self, run: &RunState) -> Result<(), Failure> {
        self.write(RUN, &Versioned { format: FORMAT, value: run })
    }

    /// Removes what [`ClusterDir::publish`] wrote.
    pub fn unpublish(&self) {
        // A stale file is harmless: it is trusted only while the directory is locked.
        fs::remove_file(self.path(RUN)).ok();
    }

    /// Returns the directory for Unix sockets, creating it with mode 0700 if necessary.
    pub fn socket_folder(&self, state: &ClusterDirState) -> Result<PathBuf, Failure> {
        let Some(path) = &state.socket_folder else { return Ok(self.root.clone()) };
        match fs::DirBuilder::new().mode(0o700).create(path) {
            Err(error) if error.kind() != std::io::ErrorKind::AlreadyExists => {
                return Err(file_failure("create", path, &error));
            }
            _ => {}
        }
        let found = fs::symlink_metadata(path).map_err(|e| file_failure("read", path, &e))?;
        let ours = found.is_dir() && found.uid() == rustix::process::geteuid().as_raw();
        if ours {
            return Ok(path.clone());
        }
        Err(Failure::new(
            ExitReason::Precondition,
            format!(
                "cannot use {} for sockets: it is not a directory owned by this user",
                path.display()
            ),
        ))
    }

    /// The options that all its servers need, from their initialization on.
    pub fn fixed_options(&self) -> &'static [&'static str] {
        if self.path(LOWER_CASE_NAMES).exists() { &["--lower-case-table-names=1"] } else { &[] }
    }

    /// Reads [`RECOVERED_OPTIONS`]. The configuration's options override them.
    pub fn recovered_options(&self) -> Result<Vec<String>, Failure> {
        let path = self.path(RECOVERED_OPTIONS);
        match fs::read_to_string(&path) {
            Ok(text) => {
                Ok(text.lines().filter(|it| it.starts_with("--")).map(Into::into).collect())
            }
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(Vec::new()),
            Err(error) => Err(crate::LocalError::file("read", &path)(error).into()),
        }
    }

    /// The files that may set the named server's time zone: its own, and else the cluster's.
    pub fn zone_files(&self, name: &str) -> [PathBuf; 2] {
        [self.shard_data(name).with_file_name(ZONE), self.path(ZONE)]
    }

    /// Returns the data directory of the named server.
    pub fn shard_data(&self, name: &str) -> PathBuf {
        self.path("shards").join(name).join("data")
    }

    /// Deletes everything that Shardline created, and the directory itself if it is then empty.
    /// Returns the names of the remaining entries.
    pub fn purge(self) -> Result<Vec<String>, Failure> {
        let mut purged = ENTRIES.into_iter().filter(|name| *name != crate::saved::SAVED);
        if let Some(backup) =
            purged.find_map(|name| find_backup(&self.path(name), BACKUP_DEPTH_MAX))
        {
            let message =
                format!("{} is a backup or an archive; nothing was deleted", backup.display());
            return Err(Failure::new(ExitReason::Precondition, message)
                .hint("move or delete it, then purge again"));
        }
        if let Some(socket_folder) = self.state()?.and_then(|state| state.socket_folder) {
            // It contains only sockets, so a failure to remove it is harmless.
            fs::remove_dir_all(socket_folder).ok();
        }
        // The marker is deleted last, so an interrupted purge can be resumed.
        let entries = fs::read_dir(&self.root).into_iter().flatten().flatten();
        let sockets = entries
            .filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_socket()))
            .map(|entry| entry.file_name().to_string_lossy().into_owned())
            .filter(|name| name.ends_with(".sock"));
        let drafts = ENTRIES.into_iter().map(|name| Path::new(name).with_extension("new"));
        let drafts = drafts.map(|draft| draft.display().to_string());
        let names: Vec<String> = sockets.chain(drafts).chain(ENTRIES.map(str::to_owned)).collect();
        for name in names.iter().map(String::as_str).chain([MARKER]) {
            let path = self.path(name);
            let removed =
                if path.is_dir() { fs::remove_dir_all(&path) } else { fs::remove_file(&path) };
            match removed {
                Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                    return Err(file_failure("remove", &path, &error));
                }
                _ => {}
            }
        }
        let left: Vec<String> = fs::read_dir(&self.root)
            .into_iter()
            .flatten()
            .flatten()
            .map(|entry| entry.file_name().to_string_lossy().into_owned())
            .collect();
        if left.is_empty() {
            fs::remove_dir(&self.root).map_err(|e| file_failure("remove", &self.root, &e))?;
        }
        Ok(left)
    }

    fn read<T: DeserializeOwned>(&self, name: &str) -> Result<Option<T>, Failure> {
        let path = self.path(name);
        let text = match fs::read_to_string(&path) {
            Ok(text) => text,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(file_failure("read", &path, &error)),
        };
        format::check(path.display(), text.as_bytes(), FORMAT)?;
        serde_json::from_str(&text).map(Some).map_err(|error| {
            Failure::new(
                ExitReason::Precondition,
                format!("cannot parse {}: {error}", path.display()),
            )
        })
    }

    fn write<T: Serialize>(&self, name: &str, value: &T) -> Result<(), Failure> {
        let path = self.path(name);
        let text = serde_json::to_string_pretty(value)
            .map_err(|error| Failure::new(ExitReason::Failed, error))?;
        crate::account::write_secret(&path, &text).map_err(Failure::from)
    }
}

/// Finds a directory with a backup or an archive, down to `depth` levels below `path`.
fn find_backup(path: &Path, depth: u32) -> Option<PathBuf> {
    if ["manifest.json", "archive.json"].iter().any(|name| path.join(name).is_file()) {
        return Some(path.to_owned());
    }
    let below = depth.checked_sub(1)?;
    // Deleting a symbolic link leaves its target.
    let entries = fs::read_dir(path).ok()?.flatten();
    let mut folders = entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
    folders.find_map(|entry| find_backup(&entry.path(), below))
}

fn file_failure(action: &str, path: &Path, error: &std::io::Error) -> Failure {
    Failure::new(ExitReason::Failed, format!("cannot {action} {}: {error}", path.display()))
}

/// Returns the port from which to search for a new server's port.
pub fn first_server_port(state: &ClusterDirState) -> u16 {
    state.shards.iter().map(|shard| shard.port).min().unwrap_or(SHARD_PORT)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_strangers_folder_is_left_alone() {
        let folder = tempfile::tempdir().expect("tempdir");
        fs::write(folder.path().join("precious.txt"), "x").expect("file");
        let failure = ClusterDir::open_or_take(folder.path()).expect_err("not ours");
        assert_eq!(failure.reason, ExitReason::Precondition);
        assert!(failure.message.contains("precious.txt"), "{failure}");
        assert!(ClusterDir::open(folder.path()).expect("readable").is_none());
    }

    #[test]
    fn a_folder_remembers_and_is_removed_but_for_what_is_not_ours() {
        let parent = tempfile::tempdir().expect("tempdir");
        let root = parent.path().join("a/b");
        let folder = ClusterDir::open_or_take(&root).expect("taken");
        assert_eq!(folder.state().expect("readable"), None);
        let state = folder.new_state("bank");
        folder.save(&state).expect("saved");
        let again = ClusterDir::open(&root).expect("readable").expect("ours");
        assert_eq!(again.state().expect("readable"), Some(state));
        fs::create_dir(folder.path("shards")).expect("folder");
        fs::write(folder.path("mine.txt"), "x").expect("file");
        fs::create_dir(folder.path(BACKUPS)).expect("folder");
        let mut left = again.purge().expect("purged");
        left.sort();
        assert_eq!(left, [BACKUPS, "mine.txt"]);
        assert!(root.join("mine.txt").exists());
        assert!(!root.join("shards").exists());
        fs::remove_file(root.join("mine.txt")).expect("removed");
        ClusterDir::open_or_take(&root).expect("backups are in nobody's way");
    }

    #[test]
    fn a_users_files_are_not_taken_for_ours_by_their_names() {
        for name in ENTRIES.into_iter().filter(|name| *name != CLAIM) {
            let root = tempfile::tempdir().expect("tempdir");
            fs::create_dir(root.path().join(name)).expect("folder");
            ClusterDir::open_or_take(root.path()).expect_err(name);
        }
        let root = tempfile::tempdir().expect("tempdir");
        let folder = ClusterDir::open_or_take(root.path()).expect("empty");
        fs::create_dir(folder.path("logs")).expect("folder");
        ClusterDir::open_or_take(root.path()).expect("a failed first start can be repeated");
        folder.save(&folder.new_state("bank")).expect("saved");
        for name in ["notes.new", "notes.sock", "shardline.new"] {
            fs::write(folder.path(name), "x").expect("file");
        }
        let mut left = folder.purge().expect("purged");
        left.sort();
        assert_eq!(left, ["notes.new", "notes.sock"]);
    }

    #[test]
    fn purge_refuses_to_delete_a_backup() {
        for file in ["logs/nightly/b1/manifest.json", "shards/archive/archive.json"] {
            let root = tempfile::tempdir().expect("tempdir");
            let folder = ClusterDir::open_or_take(root.path()).expect("empty");
            let path = folder.path(file);
            fs::create_dir_all(path.parent().expect("a parent")).expect("folder");
            fs::write(&path, "{}").expect("file");
            assert_eq!(folder.purge().expect_err(file).reason, ExitReason::Precondition);
            assert!(path.exists());
        }
    }

    #[test]
    fn one_process_at_a_time() {
        let parent = tempfile::tempdir().expect("tempdir");
        let folder = ClusterDir::open_or_take(parent.path()).expect("taken");
        let lock = folder.lock().expect("lockable").expect("free");
        assert!(folder.lock().expect("lockable").is_none());
        drop(lock);
        assert!(folder.lock().expect("lockable").is_some());
    }

    #[test]
    fn sockets_of_deep_folders_go_elsewhere() {
        let parent = tempfile::tempdir().expect("tempdir");
        let deep = parent.path().join("x".repeat(120));
        let folder = ClusterDir::open_or_take(&deep).expect("taken");
        let state = folder.new_state("bank");
        let sockets = folder.socket_folder(&state).expect("made");
        assert!(sockets.as_os_str().len() <= SOCKET_FOLDER_BYTES_MAX);
        folder.save(&state).expect("saved");
        folder.purge().expect("purged");
        assert!(!sockets.exists());
    }
}
