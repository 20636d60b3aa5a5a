//! An externally started peer, specified as `name=host:port`.

use super::target::{Tables, Target};
use anyhow::{Context, Result, ensure};
use std::net::ToSocketAddrs;
use std::{fs, path::Path, str::FromStr};

/// The parsed value of `--peer`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExternalPeer {
    /// Name used in the results.
    pub name: String,
    /// Host name or IP address.
    pub host: String,
    /// TCP port.
    pub port: u16,
}

impl FromStr for ExternalPeer {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> Result<Self> {
        let (name, address) = text.split_once('=').context("expected name=host:port")?;
        let (host, port) = address.rsplit_once(':').context("expected name=host:port")?;
        ensure!(!name.is_empty() && !host.is_empty(), "expected name=host:port");
        let port = port.parse().context("invalid port number")?;
        Ok(Self { name: name.to_owned(), host: host.to_owned(), port })
    }
}

impl ExternalPeer {
    /// Builds the target. Finds its process id if it is local and visible in `/proc`.
    pub fn target(&self, number: usize, user: &str, password: &str) -> Target {
        Target {
            name: self.name.clone(),
            host: self.host.clone(),
            port: self.port,
            user: user.to_owned(),
            password: password.to_owned(),
            database: "shardline_bench".to_owned(),
            proxy: self.process(),
            servers: Vec::new(),
            tables: Tables::Foreign(number),
        }
    }

    fn process(&self) -> Option<u32> {
        let mut addresses = (self.host.as_str(), self.port).to_socket_addrs().ok()?;
        addresses.any(|address| address.ip().is_loopback()).then_some(())?;
        let sockets = listening(&fs::read_to_string("/proc/net/tcp").ok()?, self.port);
        fs::read_dir("/proc").ok()?.flatten().find_map(|entry| {
            let pid = entry.file_name().to_str()?.parse().ok()?;
            holds(&entry.path().join("fd"), &sockets).then_some(pid)
        })
    }
}

/// The inodes of sockets that listen on a port, from the text of `/proc/net/tcp` (proc(5)).
fn listening(text: &str, port: u16) -> Vec<String> {
    let inode = |line: &str| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let (_, local) = fields.get(1)?.split_once(':')?;
        let local = u16::from_str_radix(local, 16).ok()?;
        let listens = *fields.get(3)? == "0A" && local == port;
        listens.then(|| format!("socket:[{}]", fields.get(9).copied().unwrap_or_default()))
    };
    text.lines().skip(1).filter_map(inode).collect()
}

fn holds(folder: &Path, sockets: &[String]) -> bool {
    let Ok(entries) = fs::read_dir(folder) else {
        return false;
    };
    let links = entries.flatten().filter_map(|entry| fs::read_link(entry.path()).ok());
    links.filter_map(|link| link.to_str().map(str::to_owned)).any(|link| sockets.contains(&link))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_a_flag() {
        let found: ExternalPeer = "proxysql=127.0.0.1:6033".parse().expect("a peer");
        assert_eq!((found.name.as_str(), found.port), ("proxysql", 6033));
        for wrong in ["proxysql", "a=b", "=h:1", "a=h:x"] {
            wrong.parse::<ExternalPeer>().expect_err(wrong);
        }
    }

    #[test]
    fn finds_the_process_that_listens() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
        let port = listener.local_addr().expect("an address").port();
        let peer = ExternalPeer { name: "me".into(), host: "127.0.0.1".into(), port };
        assert_eq!(peer.process(), Some(std::process::id()));
    }
}
