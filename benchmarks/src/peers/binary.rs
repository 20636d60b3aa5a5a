//! Locates the external binaries that benchmarks need, and waits for them to start.

use anyhow::{Context, Result, bail};
use shardline_tests::{process::Process, wait};
use std::{net::TcpStream, path::PathBuf, process::Command, time::Duration};

const READY: Duration = Duration::from_secs(10);

/// Finds the binary `program`, which the Debian `package` provides.
///
/// # Errors
/// The binary is not installed; the error names the package.
pub fn find(program: &str, package: &str) -> Result<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let folders = std::env::split_paths(&path).chain(["/usr/sbin".into(), "/usr/bin".into()]);
    for folder in folders {
        let candidate = folder.join(program);
        if candidate.is_file() {
            return Ok(candidate);
        }
    }
    bail!("{program} is not installed: apt-get install {package}")
}

/// Returns the first line of a binary's version output.
///
/// # Errors
/// The binary is not installed or cannot be run.
pub fn version(program: &str, package: &str, flag: &str) -> Result<String> {
    let output = Command::new(find(program, package)?)
        .arg(flag)
        .output()
        .with_context(|| format!("running {program}"))?;
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    Ok(text.lines().next().unwrap_or_default().trim().to_owned())
}

/// Waits until a process accepts connections on a port.
///
/// # Errors
/// The process exits, or the wait times out.
pub async fn wait_listening(process: &mut Process, port: u16) -> Result<()> {
    wait::until("the port is open", READY, || {
        let alive = process.check_running();
        async move {
            alive?;
            TcpStream::connect(("127.0.0.1", port)).context("connecting")?;
            Ok(())
        }
    })
    .await
}
