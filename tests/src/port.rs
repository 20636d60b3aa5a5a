//! Race-free port allocation for tests. A port belongs to the process that holds its lock file, and
//! lies below the kernel's ephemeral port range.

use anyhow::{Context, Result, bail};
use std::{
    fs::{self, File, OpenOptions, TryLockError},
    net::TcpListener,
    path::PathBuf,
    sync::atomic::{AtomicU16, Ordering},
};

const FIRST: u16 = 15_000;
const COUNT: u16 = 8_000;
/// Ports in a block: enough for the metadata nodes and servers of one `shardline up`.
pub const BLOCK: u16 = 32;
const BLOCKS: u16 = 128;

/// Start of the next search; it only keeps one process's searches from overlapping.
static NEXT: AtomicU16 = AtomicU16::new(0);

/// A port, held until dropped.
#[derive(Debug)]
pub struct Port {
    number: u16,
    _lock: File,
}

impl Port {
    /// Takes a free port.
    pub fn take() -> Result<Self> {
        Self::take_run(FIRST, COUNT, 1)
    }

    /// Takes [`BLOCK`] consecutive free ports; [`Port::number`] is the first.
    pub fn take_block() -> Result<Self> {
        Self::take_run(FIRST + COUNT, BLOCKS, BLOCK)
    }

    /// Takes one of `runs` ranges of `length` ports, the first of which starts at `first`.
    fn take_run(first: u16, runs: u16, length: u16) -> Result<Self> {
        let folder = folder();
        fs::create_dir_all(&folder).context("making the folder of port locks")?;
        let start = (std::process::id() as u16).wrapping_mul(97);
        let is_free = |port: u16| TcpListener::bind(("127.0.0.1", port)).is_ok();
        for _ in 0..runs {
            let step = NEXT.fetch_add(1, Ordering::Relaxed);
            let number = first + start.wrapping_add(step) % runs * length;
            let path = folder.join(number.to_string());
            let lock = OpenOptions::new()
                .create(true)
                .truncate(false)
                .write(true)
                .open(&path)
                .with_context(|| format!("opening {}", path.display()))?;
            match lock.try_lock() {
                Ok(()) if (number..number + length).all(is_free) => {
                    return Ok(Self { number, _lock: lock });
                }
                Ok(()) | Err(TryLockError::WouldBlock) => {}
                Err(TryLockError::Error(error)) => return Err(error).context("locking a port"),
            }
        }
        bail!("no free port in {first}..{}", first + runs * length)
    }

    /// Returns the port number.
    pub fn number(&self) -> u16 {
        self.number
    }
}

fn folder() -> PathBuf {
    let user = rustix::process::geteuid().as_raw();
    // Not under TMPDIR: runs that have different ones share the ports all the same.
    PathBuf::from("/tmp").join(format!("shardline-test-ports-{user}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_is_given_once() {
        let first = Port::take().expect("a port");
        let second = Port::take().expect("a port");
        assert_ne!(first.number(), second.number());
        TcpListener::bind(("127.0.0.1", first.number())).expect("it is free");
    }
}
