//! The PROXY protocol, versions 1 and 2: a load balancer sends the client's address ahead of the
//! client's first bytes. The header is accepted only from trusted networks.
//!
//! The format is that of HAProxy's `proxy-protocol.txt`.

use crate::connection::{Connection, ConnectionError};
use std::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    str::FromStr,
};
use thiserror::Error;

/// Prefixes of both versions. A login packet cannot match: its sequence id is 1, not 88 or 10.
const BEGINNINGS: [&[u8; 4]; 2] = [b"PROX", b"\r\n\r\n"];
const SIGNATURE: &[u8; 12] = b"\r\n\r\n\0\r\nQUIT\n";
/// Minimum and maximum size of a version 1 header in bytes, including the CRLF.
const LINE_BYTES: std::ops::RangeInclusive<usize> = 15..=107;
/// Size of the fixed part of a version 2 header, in bytes.
const FIXED_BYTES: usize = 16;
/// Maximum size of the addresses and extra data in a version 2 header, in bytes.
const BODY_BYTES_MAX: usize = 4_096;

/// A network trusted to send PROXY headers: a CIDR block such as `10.1.0.0/16`, or one address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Network {
    first: IpAddr,
    bits: u32,
}

/// The text is neither a CIDR block nor an IP address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("expected an IP address or a CIDR network such as 10.1.0.0/16")]
pub struct ParseNetworkError;

impl Network {
    /// Whether the network contains `address`.
    pub fn has(&self, address: IpAddr) -> bool {
        let same = |one: u128, other: u128, length: u32| {
            self.bits == 0 || (one ^ other) >> (length - self.bits) == 0
        };
        match (self.first, address.to_canonical()) {
            (IpAddr::V4(one), IpAddr::V4(other)) => {
                same(one.to_bits().into(), other.to_bits().into(), Ipv4Addr::BITS)
            }
            (IpAddr::V6(one), IpAddr::V6(other)) => {
                same(one.to_bits(), other.to_bits(), Ipv6Addr::BITS)
            }
            (IpAddr::V4(_), IpAddr::V6(_)) | (IpAddr::V6(_), IpAddr::V4(_)) => false,
        }
    }
}

impl FromStr for Network {
    type Err = ParseNetworkError;

    fn from_str(text: &str) -> Result<Self, ParseNetworkError> {
        let (address, bits) = match text.split_once('/') {
            Some((address, bits)) => (address, Some(bits)),
            None => (text, None),
        };
        let first: IpAddr = address.parse().map_err(|_| ParseNetworkError)?;
        let length = if first.is_ipv4() { Ipv4Addr::BITS } else { Ipv6Addr::BITS };
        let bits = bits.map_or(Ok(length), str::parse).map_err(|_| ParseNetworkError)?;
        if bits > length { Err(ParseNetworkError) } else { Ok(Self { first, bits }) }
    }
}

/// The result of reading a PROXY header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ProxyHeader {
    /// There is no header, or the load balancer connected on its own behalf (a health check).
    Local,
    /// The connection is forwarded for this client address.
    Client(SocketAddr),
    /// The header is invalid.
    Malformed,
}

/// Reads the header, if present, without consuming any bytes after it.
pub(crate) async fn read(connection: &mut Connection) -> Result<ProxyHeader, ConnectionError> {
    let first = connection.fill(4).await?;
    match BEGINNINGS.iter().position(|beginning| first.starts_with(*beginning)) {
        None => Ok(ProxyHeader::Local),
        Some(0) => {
            let mut length = *LINE_BYTES.start();
            while !connection.fill(length).await?.ends_with(b"\r\n") {
                length += 1;
                if length > *LINE_BYTES.end() {
                    return Ok(ProxyHeader::Malformed);
                }
            }
            let said = parse_v1(connection.buffered());
            connection.consume(length);
            Ok(said)
        }
        Some(_) => {
            let fixed = connection.fill(FIXED_BYTES).await?;
            let body = usize::from(u16::from_be_bytes([fixed[14], fixed[15]]));
            if !fixed.starts_with(SIGNATURE) || body > BODY_BYTES_MAX {
                return Ok(ProxyHeader::Malformed);
            }
            let said = parse_v2(connection.fill(FIXED_BYTES + body).await?);
            connection.consume(FIXED_BYTES + body);
            Ok(said)
        }
    }
}

/// Parses a version 1 header: `PROXY TCP4 192.0.2.1 192.0.2.2 51000 3306` and CRLF.
fn parse_v1(line: &[u8]) -> ProxyHeader {
    let words: Vec<&str> =
        std::str::from_utf8(line).unwrap_or_default().trim_end_matches("\r\n").split(' ').collect();
    match words.as_slice() {
        ["PROXY", "UNKNOWN", ..] => ProxyHeader::Local,
        ["PROXY", "TCP4" | "TCP6", from, _, port, _] => match (from.parse(), port.parse()) {
            (Ok(from), Ok(port)) => ProxyHeader::Client(SocketAddr::new(from, port)),
            _ => ProxyHeader::Malformed,
        },
        _ => ProxyHeader::Malformed,
    }
}

/// Parses a complete version 2 header, starting at its signature.
fn parse_v2(header: &[u8]) -> ProxyHeader {
    let body = &header[FIXED_BYTES..];
    match (header[12], header[13] >> 4) {
        // The LOCAL command, or an address family without an IP address.
        (0x20, _) | (0x21, 0 | 3) => ProxyHeader::Local,
        (0x21, 1) => match body {
            [a, b, c, d, _, _, _, _, high, low, ..] => {
                let port = u16::from_be_bytes([*high, *low]);
                ProxyHeader::Client((Ipv4Addr::new(*a, *b, *c, *d), port).into())
            }
            _ => ProxyHeader::Malformed,
        },
        (0x21, 2) => match (body.first_chunk::<16>(), body.get(32..34)) {
            (Some(from), Some(port)) => {
                let port = u16::from_be_bytes([port[0], port[1]]);
                ProxyHeader::Client((Ipv6Addr::from(*from), port).into())
            }
            _ => ProxyHeader::Malformed,
        },
        _ => ProxyHeader::Malformed,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn header(command: u8, family: u8, body: &[u8]) -> Vec<u8> {
        let length = (body.len() as u16).to_be_bytes();
        [&SIGNATURE[..], &[command, family], &length, body].concat()
    }

    #[test]
    fn networks_have_their_addresses() {
        let has = |network: &str, address: &str| {
            network.parse::<Network>().unwrap().has(address.parse().unwrap())
        };
        assert!(has("10.1.0.0/16", "10.1.200.3") && !has("10.1.0.0/16", "10.2.0.1"));
        assert!(has("10.1.2.3", "10.1.2.3") && !has("10.1.2.3", "10.1.2.2"));
        assert!(has("10.1.2.3", "::ffff:10.1.2.3") && has("0.0.0.0/0", "1.2.3.4"));
        assert!(has("fd00::/8", "fd12::1") && !has("fd00::/8", "fe80::1"));
        assert!(!has("::/0", "1.2.3.4") && has("::/0", "::1"));
        for text in ["", "10.1.0.0/33", "10.1.0.0/x", "host", "::/129", "10.1.0.0/"] {
            assert_eq!(text.parse::<Network>(), Err(ParseNetworkError), "{text}");
        }
    }

    #[test]
    fn lines_are_read() {
        let client = ProxyHeader::Client("192.0.2.1:51000".parse().unwrap());
        assert_eq!(parse_v1(b"PROXY TCP4 192.0.2.1 192.0.2.2 51000 3306\r\n"), client);
        let client = ProxyHeader::Client("[2001:db8::1]:1".parse().unwrap());
        assert_eq!(parse_v1(b"PROXY TCP6 2001:db8::1 ::1 1 2\r\n"), client);
        assert_eq!(parse_v1(b"PROXY UNKNOWN\r\n"), ProxyHeader::Local);
        for line in ["PROXY TCP4 x y 1 2\r\n", "PROXY TCP4 1.2.3.4\r\n", "PROXX\r\n", "\r\n"] {
            assert_eq!(parse_v1(line.as_bytes()), ProxyHeader::Malformed, "{line}");
        }
    }

    #[test]
    fn headers_are_read() {
        let body = [192, 0, 2, 1, 192, 0, 2, 2, 0xc7, 0x38, 0x0c, 0xea, 4, 0, 0];
        let client = ProxyHeader::Client("192.0.2.1:51000".parse().unwrap());
        assert_eq!(parse_v2(&header(0x21, 0x11, &body)), client);
        assert_eq!(parse_v2(&header(0x21, 0x11, &body[..9])), ProxyHeader::Malformed);
        let mut body = [0; 36];
        (body[15], body[33]) = (1, 9);
        let client = ProxyHeader::Client("[::1]:9".parse().unwrap());
        assert_eq!(parse_v2(&header(0x21, 0x21, &body)), client);
        assert_eq!(parse_v2(&header(0x20, 0, b"")), ProxyHeader::Local);
        assert_eq!(parse_v2(&header(0x21, 0x31, &[0; 216])), ProxyHeader::Local);
        assert_eq!(parse_v2(&header(0x31, 0x11, &body)), ProxyHeader::Malformed);
    }
}
