//! The lease file, where a process records its lease while holding a file lock. Acquiring the lock
//! proves that the previous process is dead, so its lease can be ended without waiting for expiry.
//! The record is ignored after a reboot, because the file could be a copy on another machine.

use crate::rpc::LeaseInstance;
use shardline_model::id::ProxyId;
use std::{
    fs::{File, OpenOptions},
    io::{self, Read, Seek, Write},
    os::unix::fs::OpenOptionsExt,
    path::Path,
};

/// Maximum size of the record, in bytes.
const BYTES_MAX: u64 = 200;
/// Contains an id that changes at every boot.
const BOOT: &str = "/proc/sys/kernel/random/boot_id";

/// The lease file, locked for the lifetime of this value.
pub(crate) struct LeaseFile(File);

impl LeaseFile {
    /// Opens or creates the file and locks it.
    ///
    /// # Errors
    /// Another process holds the lock, or an I/O error occurs.
    pub(crate) fn take(path: &Path) -> io::Result<Self> {
        let mut options = OpenOptions::new();
        options.read(true).write(true).create(true).truncate(false).mode(0o600);
        let file = options.open(path)?;
        file.try_lock().map_err(io::Error::from)?;
        Ok(Self(file))
    }

    /// Returns the last lease recorded since boot, if any.
    pub(crate) fn read(&mut self) -> Option<(ProxyId, LeaseInstance)> {
        let mut text = String::new();
        self.0.rewind().ok()?;
        (&self.0).take(BYTES_MAX).read_to_string(&mut text).ok()?;
        let words: Vec<&str> = text.split_ascii_whitespace().collect();
        let [proxy, instance, boot] = words[..] else { return None };
        let is_of_now = boot == std::fs::read_to_string(BOOT).ok()?.trim_end();
        is_of_now.then_some((ProxyId(proxy.parse().ok()?), LeaseInstance(instance.parse().ok()?)))
    }

    /// Records a lease, replacing the previous one.
    pub(crate) fn write(&mut self, proxy: ProxyId, instance: LeaseInstance) -> io::Result<()> {
        let boot = std::fs::read_to_string(BOOT)?;
        self.0.set_len(0)?;
        self.0.rewind()?;
        self.0.write_all(format!("{} {} {boot}", proxy.0, instance.0).as_bytes())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_one_process_has_it_and_the_next_one_reads_it() {
        let path = std::env::temp_dir().join(format!("shardline-note-{}", std::process::id()));
        let mut note = LeaseFile::take(&path).expect("a note");
        assert_eq!(note.read(), None);
        note.write(ProxyId(12), LeaseInstance(u128::MAX)).expect("written");
        note.write(ProxyId(7), LeaseInstance(5)).expect("written");
        assert!(LeaseFile::take(&path).is_err(), "it is taken");
        drop(note);
        let mut note = LeaseFile::take(&path).expect("free again");
        assert_eq!(note.read(), Some((ProxyId(7), LeaseInstance(5))));
        std::fs::remove_file(&path).expect("removed");
    }
}
