//! Capability flags of the handshake.
//!
//! Source: "Capabilities Flags" of the MySQL source documentation, and MariaDB's "Connection" for its own (the upper 32
//! bits). Those follow in a packet whose bit 0 is clear.

use bitflags::bitflags;
use std::fmt;

/// A set of capability flags.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct Capabilities(u64);

bitflags! {
    impl Capabilities: u64 {
        /// Long passwords; in MariaDB's words CLIENT_MYSQL: no extended flags follow.
        const LONG_PASSWORD = 1 << 0;
        /// Affected rows count the rows found, not those changed.
        const FOUND_ROWS = 1 << 1;
        /// Column flags have two bytes.
        const LONG_FLAG = 1 << 2;
        /// A database may be named in the handshake.
        const CONNECT_WITH_DB = 1 << 3;
        /// `db.table.column` is not allowed.
        const NO_SCHEMA = 1 << 4;
        /// zlib compression.
        const COMPRESS = 1 << 5;
        /// ODBC client; changes nothing.
        const ODBC = 1 << 6;
        /// LOAD DATA LOCAL INFILE.
        const LOCAL_FILES = 1 << 7;
        /// Spaces before `(` are ignored.
        const IGNORE_SPACE = 1 << 8;
        /// The protocol of version 4.1, which this crate demands.
        const PROTOCOL_41 = 1 << 9;
        /// `interactive_timeout` instead of `wait_timeout`.
        const INTERACTIVE = 1 << 10;
        /// TLS can be started by an SSLRequest.
        const SSL = 1 << 11;
        /// The client ignores SIGPIPE; changes nothing.
        const IGNORE_SIGPIPE = 1 << 12;
        /// Status flags are sent.
        const TRANSACTIONS = 1 << 13;
        /// Unused since 4.1.
        const RESERVED = 1 << 14;
        /// Challenge and response authentication of 4.1.
        const SECURE_CONNECTION = 1 << 15;
        /// Several statements in one COM_QUERY.
        const MULTI_STATEMENTS = 1 << 16;
        /// Several results for one COM_QUERY.
        const MULTI_RESULTS = 1 << 17;
        /// Several results for one COM_STMT_EXECUTE.
        const PS_MULTI_RESULTS = 1 << 18;
        /// Authentication plugins are named.
        const PLUGIN_AUTH = 1 << 19;
        /// Connection attributes are sent.
        const CONNECT_ATTRS = 1 << 20;
        /// The authentication response has a length-encoded length.
        const PLUGIN_AUTH_LENENC = 1 << 21;
        /// The client can handle expired passwords.
        const CAN_HANDLE_EXPIRED_PASSWORDS = 1 << 22;
        /// Changes of session state are reported in OK packets.
        const SESSION_TRACK = 1 << 23;
        /// OK packets replace EOF packets.
        const DEPRECATE_EOF = 1 << 24;
        /// Result sets may come without metadata.
        const OPTIONAL_RESULTSET_METADATA = 1 << 25;
        /// zstd compression.
        const ZSTD_COMPRESSION = 1 << 26;
        /// Parameters in COM_QUERY.
        const QUERY_ATTRIBUTES = 1 << 27;
        /// Several authentication factors.
        const MULTI_FACTOR = 1 << 28;
        /// Extensible flags.
        const EXTENSION = 1 << 29;
        /// The client verifies the server's certificate by password (MariaDB) or by default (MySQL).
        const SSL_VERIFY_SERVER_CERT = 1 << 30;
        /// The client keeps its options after a failed connect.
        const REMEMBER_OPTIONS = 1 << 31;
        /// Of MariaDB: COM_STMT_BULK_EXECUTE, and commands on the statement that is being prepared.
        const BULK_OPERATIONS = 1 << 34;
        /// Of MariaDB: columns say what their type does not, such as `json` and `uuid`.
        const EXTENDED_METADATA = 1 << 35;
        /// No flag.
        const NONE = 0;
        /// What a server made of this crate can do, TLS aside: `SSL` is added when TLS is configured.
        /// Flags that need the caller's help (FOUND_ROWS, MULTI_STATEMENTS, IGNORE_SPACE, SESSION_TRACK)
        /// are included: a caller that does not honour one removes it from its configuration.
        const SERVER = Self::LONG_PASSWORD.bits()
                | Self::FOUND_ROWS.bits()
                | Self::LONG_FLAG.bits()
                | Self::CONNECT_WITH_DB.bits()
                | Self::COMPRESS.bits()
                | Self::ODBC.bits()
                | Self::IGNORE_SPACE.bits()
                | Self::PROTOCOL_41.bits()
                | Self::INTERACTIVE.bits()
                | Self::IGNORE_SIGPIPE.bits()
                | Self::TRANSACTIONS.bits()
                | Self::RESERVED.bits()
                | Self::SECURE_CONNECTION.bits()
                | Self::MULTI_STATEMENTS.bits()
                | Self::MULTI_RESULTS.bits()
                | Self::PS_MULTI_RESULTS.bits()
                | Self::PLUGIN_AUTH.bits()
                | Self::CONNECT_ATTRS.bits()
                | Self::PLUGIN_AUTH_LENENC.bits()
                | Self::SESSION_TRACK.bits()
                | Self::DEPRECATE_EOF.bits()
                | Self::ZSTD_COMPRESSION.bits()
                | Self::QUERY_ATTRIBUTES.bits();
        /// What a client made of this crate asks for by default; what the server lacks is left out.
        const CLIENT = Self::LONG_PASSWORD.bits()
                | Self::LONG_FLAG.bits()
                | Self::PROTOCOL_41.bits()
                | Self::TRANSACTIONS.bits()
                | Self::SECURE_CONNECTION.bits()
                | Self::MULTI_STATEMENTS.bits()
                | Self::MULTI_RESULTS.bits()
                | Self::PS_MULTI_RESULTS.bits()
                | Self::PLUGIN_AUTH.bits()
                | Self::PLUGIN_AUTH_LENENC.bits()
                | Self::CONNECT_ATTRS.bits()
                | Self::SESSION_TRACK.bits()
                | Self::DEPRECATE_EOF.bits();
    }
}

impl Capabilities {
    /// The set with exactly these bits, and MariaDB's own.
    pub const fn from_halves(bits: u32, own: u32) -> Self {
        Self(bits as u64 | (own as u64) << 32)
    }

    /// The bits as sent: none of MariaDB's own are there beside bit 0.
    pub const fn mysql_bits(self) -> u32 {
        self.0 as u32 & if self.mariadb_bits() == 0 { u32::MAX } else { !1 }
    }

    /// MariaDB's own bits.
    pub const fn mariadb_bits(self) -> u32 {
        (self.0 >> 32) as u32
    }

    /// Whether result sets end with an OK packet rather than with EOF packets.
    #[inline]
    pub const fn deprecate_eof(self) -> bool {
        self.contains(Self::DEPRECATE_EOF)
    }
}

impl fmt::Debug for Capabilities {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.iter_names().map(|(name, _)| name)).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_is_offered_that_is_not_implemented() {
        for absent in [
            Capabilities::LOCAL_FILES,
            Capabilities::MULTI_FACTOR,
            Capabilities::OPTIONAL_RESULTSET_METADATA,
            Capabilities::CAN_HANDLE_EXPIRED_PASSWORDS,
        ] {
            assert!(!Capabilities::SERVER.contains(absent), "{absent:?}");
            assert!(!Capabilities::CLIENT.contains(absent), "{absent:?}");
        }
        for served in
            [Capabilities::COMPRESS, Capabilities::ZSTD_COMPRESSION, Capabilities::QUERY_ATTRIBUTES]
        {
            assert!(Capabilities::SERVER.contains(served), "{served:?}");
            assert!(!Capabilities::CLIENT.contains(served), "{served:?}");
        }
    }
}
