//! Chooses free loopback ports and identifies the process that is using a port.

use shardline_admin::exit::{ExitReason, Failure};
use shardline_base::chain;
use std::{
    collections::BTreeMap,
    fmt,
    fs::{self, File, TryLockError},
    io::ErrorKind,
    net::{Ipv4Addr, Shutdown, TcpListener, TcpStream},
    os::fd::OwnedFd,
    path::Path,
};

/// Number of following ports to try when an unpinned port is in use.
const PORTS_TRIED_MAX: u16 = 100;

/// A request for a port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PortRequest {
    /// The preferred port.
    pub port: u16,
    /// Whether only this port is acceptable, as when the user specified it.
    pub pinned: bool,
}

impl PortRequest {
    /// Requests the user's port as pinned, or else `default` as a preference.
    pub fn new(chosen: Option<u16>, default: u16) -> Self {
        Self { port: chosen.unwrap_or(default), pinned: chosen.is_some() }
    }
}

/// The process that listens on a port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PortOwner {
    /// Process id.
    pub pid: u32,
    /// Process name, from `/proc/PID/comm`.
    pub name: String,
}

impl fmt::Display for PortOwner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} (pid {})", self.name, self.pid)
    }
}

/// Why no port could be reserved.
#[derive(Debug, thiserror::Error)]
pub enum PortError {
    /// The pinned port is in use.
    #[error("port {port} is in use by {}", holder_text(.holder.as_ref()))]
    Taken {
        /// The port.
        port: u16,
        /// The listening process, if this user may see it.
        holder: Option<PortOwner>,
    },
    /// The pinned port cannot be bound for another reason.
    #[error("cannot listen on 127.0.0.1:{port}")]
    Bind {
        /// The port.
        port: u16,
        /// The underlying I/O error.
        #[source]
        source: std::io::Error,
    },
    /// Every port that was tried is in use.
    #[error("no free port in {first}..{last}; the first is in use by {}", holder_text(.holder.as_ref()))]
    NoneFree {
        /// First port tried.
        first: u16,
        /// Last port tried.
        last: u16,
        /// The process listening on the first port, if this user may see it.
        holder: Option<PortOwner>,
    },
}

fn holder_text(holder: Option<&PortOwner>) -> String {
    holder.map_or_else(|| "another user's process".to_owned(), PortOwner::to_string)
}

/// The ports reserved by a cluster until it stops. No other cluster of the same user picks one of
/// them, even while its server is restarting.
#[derive(Debug, Default)]
pub struct ReservedPorts {
    /// Each port's lock file. Without a lock, a conflict is detected only when the port is bound.
    held: BTreeMap<u16, Option<File>>,
}

impl ReservedPorts {
    /// Reserves a loopback port if it is free, and returns whether it was.
    pub fn reserve(&mut self, port: u16) -> bool {
        let lock = self.lock(port, false).filter(|_| try_bind(port).is_ok());
        lock.map(|lock| self.held.insert(port, lock)).is_some()
    }

    /// Chooses and reserves a free loopback port. A pinned port is chosen even if another cluster
    /// has reserved it, provided nothing listens on it.
    ///
    /// # Errors
    /// The pinned port, or every port that was tried, is in use.
    pub fn choose(&mut self, wanted: PortRequest) -> Result<u16, PortError> {
        let last = wanted.port.saturating_add(PORTS_TRIED_MAX);
        for port in wanted.port..=last {
            if let Some(lock) = self.lock(port, wanted.pinned) {
                match try_bind(port) {
                    Ok(()) => {
                        self.held.insert(port, lock);
                        return Ok(port);
                    }
                    Err(source) if wanted.pinned && source.kind() != ErrorKind::AddrInUse => {
                        return Err(PortError::Bind { port, source });
                    }
                    Err(_) => {}
                }
            }
            if wanted.pinned {
                return Err(PortError::Taken { port, holder: holder(port) });
            }
        }
        Err(PortError::NoneFree { first: wanted.port, last, holder: holder(wanted.port) })
    }

    /// Releases a reserved port.
    pub fn release(&mut self, port: u16) {
        // Closing is not enough while a forked child, which has not called exec yet, shares the file.
        if let Some(Some(file)) = self.held.remove(&port) {
            drop(file.unlock());
        }
    }

    /// Locks a port. `None` if this cluster has reserved it, or another has and it is not pinned.
    fn lock(&self, port: u16, pinned: bool) -> Option<Option<File>> {
        if self.held.contains_key(&port) {
            return None;
        }
        let user = rustix::process::geteuid().as_raw();
        let folder = std::env::temp_dir().join(format!("shardline-ports-{user}"));
        let opened = fs::create_dir_all(&folder).and_then(|()| {
            let mut options = File::options();
            options.create(true).truncate(false).write(true).open(folder.join(port.to_string()))
        });
        let Ok(file) = opened else { return Some(None) };
        match file.try_lock() {
            Ok(()) => Some(Some(file)),
            Err(TryLockError::WouldBlock) if !pinned => None,
            Err(_) => Some(None),
        }
    }
}

/// Checks that a loopback port can be bound, and frees it even if a forked child shares the socket.
fn try_bind(port: u16) -> std::io::Result<()> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port))?;
    drop(TcpStream::from(OwnedFd::from(listener)).shutdown(Shutdown::Both));
    Ok(())
}

/// Returns the process listening on a local TCP port, if `/proc` shows it to this user.
pub fn holder(port: u16) -> Option<PortOwner> {
    let inodes: Vec<String> = ["/proc/net/tcp", "/proc/net/tcp6"]
        .iter()
        .filter_map(|table| fs::read_to_string(table).ok())
        .flat_map(|table| listening_inodes(&table, port))
        .collect();
    if inodes.is_empty() {
        return None;
    }
    let targets: Vec<String> = inodes.iter().map(|inode| format!("socket:[{inode}]")).collect();
    processes().find(|process| has_open(&process.0, &targets)).map(|(path, pid)| PortOwner {
        pid,
        name: fs::read_to_string(path.join("comm"))
            .map_or_else(|_| "unknown".to_owned(), |name| name.trim().to_owned()),
    })
}

/// Socket inodes in state LISTEN on a port, from the text of `/proc/net/tcp`.
fn listening_inodes(table: &str, port: u16) -> Vec<String> {
    const LISTEN: &str = "0A";
    let suffix = format!(":{port:04X}");
    table
        .lines()
        .skip(1)
        .filter_map(|line| {
            let fields: Vec<&str> = line.split_whitespace().collect();
            let (local, state, inode) = (fields.get(1)?, fields.get(3)?, fields.get(9)?);
            (local.ends_with(&suffix) && *state == LISTEN).then(|| (*inode).to_owned())
        })
        .collect()
}

/// Lists each process's `/proc` directory and id.
pub fn processes() -> impl Iterator<Item = (std::path::PathBuf, u32)> {
    fs::read_dir("/proc").into_iter().flatten().flatten().filter_map(|entry| {
        let pid = entry.file_name().to_str()?.parse().ok()?;
        Some((entry.path(), pid))
    })
}

fn has_open(process: &Path, targets: &[String]) -> bool {
    fs::read_dir(process.join("fd")).into_iter().flatten().flatten().any(|entry| {
        fs::read_link(entry.path())
            .is_ok_and(|link| targets.iter().any(|target| link.as_os_str() == target.as_str()))
    })
}

impl From<PortError> for Failure {
    fn from(error: PortError) -> Self {
        Self::new(ExitReason::Failed, chain(&error))
            .hint("stop that process, or choose another port with --sql-port or --console-port")
    }
}

/// Default port of the first local server.
pub const SHARD_PORT: u16 = 4311;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_the_listener_in_the_kernels_table() {
        let table = "  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode\n\
            0: 0100007F:10D2 00000000:0000 0A 00000000:00000000 00:00000000 00000000     0        0 4242 1 0 100 0\n\
            1: 0100007F:10D2 0100007F:8888 01 00000000:00000000 00:00000000 00000000     0        0 4243 1 0 100 0\n";
        assert_eq!(listening_inodes(table, 4306), ["4242"]);
        assert!(listening_inodes(table, 4307).is_empty());
    }

    #[test]
    fn a_pinned_port_that_is_taken_names_this_process() {
        let listener = TcpListener::bind("127.0.0.1:0").expect("bind");
        let port = listener.local_addr().expect("address").port();
        let error =
            ReservedPorts::default().choose(PortRequest { port, pinned: true }).expect_err("taken");
        let PortError::Taken { holder: Some(holder), .. } = error else { panic!("{error}") };
        assert_eq!(holder.pid, std::process::id());
    }

    #[test]
    fn a_port_is_held_until_it_is_released() {
        let wanted = |port| PortRequest { port, pinned: false };
        let (mut one, mut other) = (ReservedPorts::default(), ReservedPorts::default());
        let port = one.choose(wanted(21_311)).expect("free");
        let next = one.choose(wanted(port)).expect("free");
        assert!(next > port);
        assert!(other.choose(wanted(port)).expect("free") > next);
        let _inherited = one.held[&port].as_ref().expect("a lock").try_clone().expect("a copy");
        one.release(port);
        assert_eq!(other.choose(wanted(port)).expect("free"), port);
    }
}
