//! HAProxy in TCP mode in front of one server, with a typical configuration.

use super::binary;
use anyhow::{Context, Result};
use shardline_tests::{folder::Folder, port::Port, process::Process};
use std::fs;

/// A running HAProxy.
#[derive(Debug)]
pub struct HaProxy {
    /// The `haproxy` process.
    pub process: Process,
    port: Port,
    _folder: Folder,
}

impl HaProxy {
    /// Starts HAProxy on a free port, with one thread per CPU (also its default).
    ///
    /// # Errors
    /// HAProxy is not installed or does not start.
    pub async fn start(server_port: u16) -> Result<Self> {
        let haproxy = binary::find("haproxy", "haproxy")?;
        let (folder, port) = (Folder::new()?, Port::take()?);
        let threads = std::thread::available_parallelism().map_or(1, usize::from);
        let configuration = format!(
            "global\n    maxconn 9000\n    nbthread {threads}\n\
             defaults\n    mode tcp\n    timeout connect 5s\n    timeout client 1h\n    timeout server 1h\n\
             frontend clients\n    bind 127.0.0.1:{}\n    default_backend servers\n\
             backend servers\n    server s1 127.0.0.1:{server_port}\n",
            port.number()
        );
        let path = folder.path().join("haproxy.cfg");
        fs::write(&path, configuration).context("writing haproxy.cfg")?;
        let log = folder.path().join("haproxy.log");
        let arguments = vec!["-db".into(), "-f".into(), path.into_os_string()];
        let mut process = Process::start("haproxy", &haproxy, arguments, Vec::new(), &log).await?;
        binary::wait_listening(&mut process, port.number()).await?;
        Ok(Self { process, port, _folder: folder })
    }

    /// Returns the client port.
    pub fn port(&self) -> u16 {
        self.port.number()
    }
}
