//! Decodes and encodes binlog events of MariaDB (10.6 and later) and MySQL (8.0 and later), and
//! generates the statements that undo a transaction's row changes.
//!
//! The crate is synchronous, does no I/O except in [`row_spool`], and does not panic on any input.
//! A binlog client sends the
//! commands built by [`request`], passes each event to a [`Decoder`], collects a transaction's
//! rows with [`transaction`] and undoes it with [`undo`]. Anything that cannot be decoded exactly
//! is an error and is never skipped. Modules are listed in reading order.

mod reader;

pub mod error;
pub mod header;

pub mod column;
pub mod value;

pub mod json;

pub mod row_spool;
pub mod rows;
pub mod table_map;

pub mod control;
pub mod gtid;
pub mod query_status;

mod compress;

pub mod decoder;
pub mod encode;
pub mod request;
pub mod transaction;

pub mod change_log;
pub mod find;

pub mod literal;
pub mod undo;

pub mod fuzz;
pub mod position;
pub mod stream_offset;

pub use control::Family;
pub use decoder::{Decoder, Event, EventBody};
pub use error::DecodeError;
pub use header::{EventHeader, EventKind};
pub use position::Position;
pub use rows::{ChangeKind, Row, Rows};
pub use table_map::TableMap;
pub use transaction::{RowChange, Transaction, TransactionCollector};
pub use value::Value;
