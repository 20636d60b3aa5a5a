//! Sends audit entries to syslog, as RFC 5424 messages of the facility `log audit`.

use shardline_policy::SyslogTarget;
use std::{
    io::{self, Write},
    net::{SocketAddr, TcpStream, ToSocketAddrs, UdpSocket},
    os::unix::net::UnixDatagram,
    time::Duration,
};

/// Facility 13, severity `info`. The receiver adds the time and the host; entries have their own.
const HEADER: &[u8] = b"<110>1 - - shardline - - - ";
/// The local socket takes only the traditional format.
const LOCAL_HEADER: &[u8] = b"<110>shardline: ";
const LOCAL_SOCKET: &str = "/dev/log";
const TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub(crate) enum Syslog {
    Local(UnixDatagram),
    Udp(UdpSocket, SocketAddr),
    Tcp(TcpStream),
}

fn resolve(address: &str) -> io::Result<SocketAddr> {
    address.to_socket_addrs()?.next().ok_or_else(|| io::Error::other("the host has no address"))
}

impl Syslog {
    pub(crate) fn connect(target: SyslogTarget<'_>) -> io::Result<Self> {
        Ok(match target {
            SyslogTarget::Local => {
                let socket = UnixDatagram::unbound()?;
                socket.set_write_timeout(Some(TIMEOUT))?;
                socket.connect(LOCAL_SOCKET)?;
                Self::Local(socket)
            }
            SyslogTarget::Udp(address) => {
                let to = resolve(address)?;
                Self::Udp(UdpSocket::bind(if to.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" })?, to)
            }
            SyslogTarget::Tcp(address) => {
                let stream = TcpStream::connect_timeout(&resolve(address)?, TIMEOUT)?;
                stream.set_write_timeout(Some(TIMEOUT))?;
                Self::Tcp(stream)
            }
        })
    }

    /// Sends one message per line. Over TCP, a line feed ends each.
    pub(crate) fn send(&mut self, text: &[u8]) -> io::Result<()> {
        let mut lines = crate::files::lines(text);
        match self {
            Self::Local(socket) => {
                lines.try_for_each(|line| socket.send(&[LOCAL_HEADER, line].concat()).map(drop))
            }
            Self::Udp(socket, to) => {
                lines.try_for_each(|line| socket.send_to(&[HEADER, line].concat(), *to).map(drop))
            }
            Self::Tcp(stream) => stream
                .write_all(&Vec::from_iter(lines.flat_map(|line| [HEADER, line, b"\n"])).concat()),
        }
    }
}
