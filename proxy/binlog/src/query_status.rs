//! The status variables of a query event: the state of the session that ran the statement.

const SQL_MODE: u8 = 1;
const CHARSET: u8 = 4;
/// MariaDB's further GTID flags, and those for the start and the rollback of a two-phase ALTER.
const GTID_FLAGS: u8 = 130;
const UNCOMMITTED_ALTER: u8 = 0b1010;

/// The status variables that readers need.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct QueryStatus {
    /// The bits of the session's `sql_mode`.
    pub sql_mode: u64,
    /// The id of a collation of `character_set_client`.
    pub client_collation: Option<u16>,
    /// With `binlog_alter_two_phase`, whether the event only starts or rolls back its ALTER.
    pub is_uncommitted: bool,
    /// Whether it may use a temporary table. This is a flag of the event's header.
    pub is_thread_specific: bool,
}

impl QueryStatus {
    /// Variables have no length, so this stops at the first unknown one, as a replica does.
    pub(crate) fn decode(mut bytes: &[u8]) -> Self {
        let mut status = Self::default();
        while let Some(rest) = status.take_variable(bytes) {
            bytes = rest;
        }
        status
    }

    fn take_variable<'b>(&mut self, bytes: &'b [u8]) -> Option<&'b [u8]> {
        let (code, value) = bytes.split_first()?;
        match *code {
            SQL_MODE => self.sql_mode = u64::from_le_bytes(*value.first_chunk()?),
            CHARSET => self.client_collation = Some(u16::from_le_bytes(*value.first_chunk()?)),
            GTID_FLAGS => self.is_uncommitted = value.first()? & UNCOMMITTED_ALTER != 0,
            _ => {}
        }
        let string_end = |at: usize| Some(at + 1 + usize::from(*value.get(at)?));
        let length = match *code {
            7 | 8 => 2,
            128 => 3,
            0 | 3 | 10 => 4,
            CHARSET => 6,
            SQL_MODE | 9 | 129 => 8,
            5 | 6 => string_end(0)?,
            11 => string_end(string_end(0)?)?,
            131 => 1 + 4 * usize::from(*value.first()?),
            _ => return None,
        };
        value.get(length..)
    }
}
