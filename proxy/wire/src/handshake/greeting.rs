//! The initial handshake packet (HandshakeV10), which the server sends first.

use crate::{
    auth::Scramble,
    capability::Capabilities,
    reader::{DecodeError, Reader},
    status::Status,
};
use bytes::{BufMut, BytesMut};

/// The protocol version.
const VERSION: u8 = 10;

/// The prefix that MariaDB 10 adds to its version so that old replicas see 5.5.
const REPLICATION_PREFIX: &str = "5.5.5-";

/// The server's initial handshake packet (HandshakeV10).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Greeting {
    /// The server version as sent, including any prefix.
    pub server_version: String,
    /// The connection id.
    pub connection_id: u32,
    /// The authentication challenge.
    pub scramble: Scramble,
    /// The capabilities that the server offers.
    pub capabilities: Capabilities,
    /// The server's default collation id.
    pub charset: u8,
    /// Status flags.
    pub status: Status,
    /// The server's default authentication plugin.
    pub plugin: String,
}

impl Greeting {
    /// Appends the payload.
    pub fn encode(&self, out: &mut BytesMut) {
        let (first, second) = self.scramble.0.split_at(8);
        let bits = self.capabilities.mysql_bits();
        out.put_u8(VERSION);
        out.put_slice(self.server_version.as_bytes());
        out.put_u8(0);
        out.put_u32_le(self.connection_id);
        out.put_slice(first);
        out.put_u8(0);
        out.put_u16_le(bits as u16);
        out.put_u8(self.charset);
        out.put_u16_le(self.status.bits());
        out.put_u16_le((bits >> 16) as u16);
        out.put_u8(21);
        out.put_bytes(0, 6);
        out.put_u32_le(self.capabilities.mariadb_bits());
        out.put_slice(second);
        out.put_u8(0);
        out.put_slice(self.plugin.as_bytes());
        out.put_u8(0);
    }

    /// Decodes a payload. Rejects servers without 4.1 authentication.
    pub fn decode(payload: &[u8]) -> Result<Self, DecodeError> {
        let mut reader = Reader::new(payload);
        if reader.u8("handshake version")? != VERSION {
            return Err(DecodeError::Invalid { field: "handshake version" });
        }
        let version = reader.null_terminated("server version")?;
        let server_version = String::from_utf8_lossy(version).into_owned();
        let connection_id = reader.u32("connection id")?;
        let mut scramble = [0; 20];
        scramble[..8].copy_from_slice(reader.bytes(8, "challenge")?);
        reader.u8("filler")?;
        let low = reader.u16("capabilities")?;
        let charset = reader.u8("charset")?;
        let status = Status::from_bits_retain(reader.u16("status")?);
        let high = reader.u16("capabilities")?;
        let bits = u32::from(high) << 16 | u32::from(low);
        reader.u8("auth plugin data length")?;
        reader.bytes(6, "reserved")?;
        let own = reader.u32("capabilities")?;
        let capabilities = Capabilities::from_halves(bits, if bits & 1 == 0 { own } else { 0 });
        scramble[8..].copy_from_slice(reader.bytes(12, "challenge")?);
        let plugin = if capabilities.contains(Capabilities::PLUGIN_AUTH) {
            reader.u8("auth plugin data terminator")?;
            String::from_utf8_lossy(reader.null_terminated_or_rest()).into_owned()
        } else {
            crate::auth::Plugin::Native.name().to_owned()
        };
        Ok(Self {
            server_version,
            connection_id,
            scramble: Scramble(scramble),
            capabilities,
            charset,
            status,
            plugin,
        })
    }

    /// Whether the server is MariaDB.
    pub fn is_mariadb(&self) -> bool {
        self.server_version.contains("MariaDB")
            || !self.capabilities.contains(Capabilities::LONG_PASSWORD)
    }

    /// Adds the `5.5.5-` prefix to a MariaDB 10 version, as the server does. Old replicas and
    /// drivers rely on it: mysql-connector-python treats an unprefixed 10 as a MySQL newer than 8
    /// and requests collations that MariaDB does not have.
    pub fn version_for_clients(version: &str) -> String {
        if version.starts_with("10.") && version.contains("MariaDB") {
            format!("{REPLICATION_PREFIX}{version}")
        } else {
            version.to_owned()
        }
    }

    /// Returns the version without the prefix that MariaDB 10 adds for old replicas.
    pub fn version(&self) -> &str {
        match self.server_version.strip_prefix(REPLICATION_PREFIX) {
            Some(version) if self.is_mariadb() => version,
            _ => &self.server_version,
        }
    }
}
