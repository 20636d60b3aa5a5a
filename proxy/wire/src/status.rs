//! Server status flags, as sent in OK and EOF packets.

use bitflags::bitflags;
use std::fmt;

/// A set of server status flags.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct Status(u16);

bitflags! {
    impl Status: u16 {
        /// The empty set.
        const NONE = 0;
        /// A transaction is open.
        const IN_TRANS = 0x0001;
        /// Autocommit is on.
        const AUTOCOMMIT = 0x0002;
        /// Another result follows.
        const MORE_RESULTS = 0x0008;
        /// No good index was used.
        const NO_GOOD_INDEX_USED = 0x0010;
        /// No index was used.
        const NO_INDEX_USED = 0x0020;
        /// A cursor is open; rows are fetched with COM_STMT_FETCH.
        const CURSOR_EXISTS = 0x0040;
        /// The cursor's last row was sent.
        const LAST_ROW_SENT = 0x0080;
        /// A database was dropped.
        const DB_DROPPED = 0x0100;
        /// Backslashes are ordinary characters in strings.
        const NO_BACKSLASH_ESCAPES = 0x0200;
        /// The metadata of a prepared statement changed.
        const METADATA_CHANGED = 0x0400;
        /// The query was slow.
        const QUERY_WAS_SLOW = 0x0800;
        /// The result set holds the OUT parameters of a stored procedure.
        const PS_OUT_PARAMS = 0x1000;
        /// A read-only transaction is open.
        const IN_TRANS_READONLY = 0x2000;
        /// Session state information follows in the OK packet.
        const SESSION_STATE_CHANGED = 0x4000;
        /// MariaDB: `"` quotes identifiers.
        const ANSI_QUOTES = 0x8000;
    }
}

impl fmt::Debug for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Status({:#06x})", self.0)
    }
}
