//! Binlog decoding errors. A reader must stop at any of them, or it would silently lose changes.

use thiserror::Error;

/// Why an event, a row or a value cannot be decoded.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum DecodeError {
    /// The event ends in the middle of a field.
    #[error("{field}: unexpected end of binlog event")]
    Truncated {
        /// The field that was being read.
        field: &'static str,
    },
    /// A field has a value that the format does not allow.
    #[error("{field}: invalid value")]
    Invalid {
        /// The field that was being read.
        field: &'static str,
    },
    /// A field exceeds a limit of this crate.
    #[error("{field}: exceeds the limit of {limit}")]
    TooLarge {
        /// The field that was being read.
        field: &'static str,
        /// The limit, in bytes or in items.
        limit: usize,
    },
    /// The event's checksum does not match its content.
    #[error("checksum mismatch in binlog event of type {kind} at end position {end}")]
    Checksum {
        /// The event type code.
        kind: u8,
        /// The event's end position, from its header.
        end: u32,
    },
    /// The event type is unknown and the header does not flag it as ignorable.
    #[error("unknown binlog event type {kind} at end position {end}")]
    UnknownEvent {
        /// The event type code.
        kind: u8,
        /// The event's end position, from its header.
        end: u32,
    },
    /// The event type is known but not supported.
    #[error("unsupported {event} event at end position {end}: {advice}")]
    Unsupported {
        /// The name of the event type.
        event: &'static str,
        /// The event's end position, from its header.
        end: u32,
        /// The reason or the remedy.
        advice: &'static str,
    },
    /// An `INCIDENT_EVENT`: the server reports that its binlog may be missing changes.
    #[error("the server recorded an incident ({number}) in its binlog: {message}")]
    Incident {
        /// The incident number; 1 is `LOST_EVENTS`.
        number: u16,
        /// The server's description of the incident.
        message: String,
        /// The event's end position.
        end: u32,
    },
    /// A rows event has no preceding table map event.
    #[error("rows event for table id {table_id} has no preceding table map event")]
    UnknownTable {
        /// The table id in the rows event.
        table_id: u64,
    },
    /// A column has a type that this crate does not decode.
    #[error("column {column} of {table} has unsupported type code {kind}")]
    UnsupportedColumn {
        /// The table, as `database.table`.
        table: String,
        /// The zero-based column index.
        column: usize,
        /// The column type code.
        kind: u8,
    },
}

impl DecodeError {
    /// Whether the data is corrupt, as opposed to well-formed but unsupported.
    pub fn is_corruption(&self) -> bool {
        match self {
            Self::Unsupported { .. }
            | Self::UnknownEvent { .. }
            | Self::Incident { .. }
            | Self::UnsupportedColumn { .. }
            | Self::UnknownTable { .. } => false,
            Self::Truncated { .. }
            | Self::Invalid { .. }
            | Self::TooLarge { .. }
            | Self::Checksum { .. } => true,
        }
    }
}
