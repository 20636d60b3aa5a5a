//! Capability flags, negotiated in the handshake.
//!
//! Sources: "Capabilities Flags" of the MySQL source documentation, and MariaDB's "Connection" page
//! for its extended capabilities (the upper 32 bits), which are sent only when bit 0 is clear.

use bitflags::bitflags;
use std::fmt;

/// A set of capability flags.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct Capabilities(u64);

bitflags! {
    impl Capabilities: u64 {
        /// Long passwords. MariaDB calls it CLIENT_MYSQL: no extended capabilities follow.
        const LONG_PASSWORD = 1 << 0;
        /// The affected-rows count is the number of rows matched, not changed.
        const FOUND_ROWS = 1 << 1;
        /// Column flags are 2 bytes long.
        const LONG_FLAG = 1 << 2;
        /// The handshake response may name a default database.
        const CONNECT_WITH_DB = 1 << 3;
        /// `db.table.column` is not allowed.
        const NO_SCHEMA = 1 << 4;
        /// zlib compression.
        const COMPRESS = 1 << 5;
        /// The client is an ODBC client. No effect.
        const ODBC = 1 << 6;
        /// LOAD DATA LOCAL INFILE.
        const LOCAL_FILES = 1 << 7;
        /// Spaces before `(` are ignored.
        const IGNORE_SPACE = 1 << 8;
        /// The 4.1 protocol, which this crate requires.
        const PROTOCOL_41 = 1 << 9;
        /// Use `interactive_timeout` instead of `wait_timeout`.
        const INTERACTIVE = 1 << 10;
        /// The client can switch to TLS with an SSLRequest packet.
        const SSL = 1 << 11;
        /// The client ignores SIGPIPE. No effect.
        const IGNORE_SIGPIPE = 1 << 12;
        /// Status flags are sent.
        const TRANSACTIONS = 1 << 13;
        /// Unused since 4.1.
        const RESERVED = 1 << 14;
        /// The 4.1 challenge-response authentication.
        const SECURE_CONNECTION = 1 << 15;
        /// Multiple statements in one COM_QUERY.
        const MULTI_STATEMENTS = 1 << 16;
        /// Multiple result sets for one COM_QUERY.
        const MULTI_RESULTS = 1 << 17;
        /// Multiple result sets for one COM_STMT_EXECUTE.
        const PS_MULTI_RESULTS = 1 << 18;
        /// Pluggable authentication.
        const PLUGIN_AUTH = 1 << 19;
        /// Connection attributes are sent.
        const CONNECT_ATTRS = 1 << 20;
        /// The auth response is a length-encoded string.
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
        /// Query attributes in COM_QUERY and COM_STMT_EXECUTE.
        const QUERY_ATTRIBUTES = 1 << 27;
        /// Multifactor authentication.
        const MULTI_FACTOR = 1 << 28;
        /// Reserved for extending the capability flags.
        const EXTENSION = 1 << 29;
        /// The client verifies the server's certificate by password (MariaDB) or by default (MySQL).
        const SSL_VERIFY_SERVER_CERT = 1 << 30;
        /// The client keeps its options after a failed connect.
        const REMEMBER_OPTIONS = 1 << 31;
        /// MariaDB: COM_STMT_BULK_EXECUTE, and commands pipelined after COM_STMT_PREPARE.
        const BULK_OPERATIONS = 1 << 34;
        /// MariaDB: column definitions carry extended type information, such as `json` or `uuid`.
        const EXTENDED_METADATA = 1 << 35;
        /// The empty set.
        const NONE = 0;
        /// The capabilities that the server side supports. `SSL` is added when TLS is configured.
        /// Flags that the caller must implement (FOUND_ROWS, MULTI_STATEMENTS, IGNORE_SPACE,
        /// SESSION_TRACK) are included; a caller that does not support one must remove it.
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
        /// The capabilities that the client side requests by default, if the server offers them.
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
    /// Builds a set from the standard `bits` and MariaDB's extended capabilities, `own`.
    pub const fn from_halves(bits: u32, own: u32) -> Self {
        Self(bits as u64 | (own as u64) << 32)
    }

    /// Returns the lower 32 bits as sent. Bit 0 is cleared if any extended capability is set.
    pub const fn mysql_bits(self) -> u32 {
        self.0 as u32 & if self.mariadb_bits() == 0 { u32::MAX } else { !1 }
    }

    /// Returns MariaDB's extended capabilities (the upper 32 bits).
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
