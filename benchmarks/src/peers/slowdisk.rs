//! Gives servers a small, fixed write capacity by preloading a library that delays redo log syncs.
//! The library is compiled from C on demand.

use anyhow::{Context, Result, ensure};
use std::{
    ffi::OsString,
    fs,
    path::{Path, PathBuf},
};
use tokio::process::Command;

const SOURCE: &str = include_str!("../../slowdisk/slowdisk.c");

/// The limit on a server's write throughput.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Capacity {
    /// Latency added to each redo log sync, in microseconds. It limits the commit rate only with a
    /// fixed number of connections; otherwise group commit hides it.
    LatencyUs(u32),
    /// Redo log bytes made durable per second.
    BytesPerSecond(u32),
}

#[derive(Debug)]
pub(crate) struct SlowDisk {
    library: PathBuf,
}

impl SlowDisk {
    /// Compiles the library into a directory.
    pub(crate) async fn compile(folder: &Path) -> Result<Self> {
        let (source, library) = (folder.join("slowdisk.c"), folder.join("slowdisk.so"));
        fs::write(&source, SOURCE).context("writing slowdisk.c")?;
        let output = Command::new("cc")
            .args(["-std=c23", "-O2", "-shared", "-fPIC", "-o"])
            .args([&library, &source])
            .output()
            .await
            .context("running cc")?;
        let errors = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "cc: {errors}");
        Ok(Self { library })
    }

    /// Environment variables of a server with this capacity.
    pub(crate) fn environment(&self, capacity: Capacity) -> Vec<(OsString, OsString)> {
        let (name, value) = match capacity {
            Capacity::LatencyUs(latency_us) => ("SLOWDISK_LATENCY_US", latency_us),
            Capacity::BytesPerSecond(bytes) => ("SLOWDISK_BYTES_PER_S", bytes),
        };
        vec![
            ("LD_PRELOAD".into(), self.library.clone().into_os_string()),
            (name.into(), value.to_string().into()),
        ]
    }
}
