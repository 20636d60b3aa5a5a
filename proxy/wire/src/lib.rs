//! The MySQL client/server protocol, both sides: synchronous codecs and a thin async I/O layer.
//!
//! All encoding and decoding is done by pure functions or sans-I/O state machines. Only `socket`,
//! `outbox`, `stream`, `connection`, `server` and `client` use sockets, and they make no decisions.
//! The crate is independent of SQL, shards and sessions. Modules are listed in reading order.

pub mod attributes;
pub mod bulk;
pub mod capability;
pub mod column;
pub mod command;
pub mod lenenc;
pub mod packet;
pub mod reader;
pub mod response;
pub mod row;
pub mod session_track;
pub mod statement;
pub mod status;
pub mod temporal;
pub mod value;
pub mod variable;

pub mod relay;

pub mod auth;
pub mod handshake;

pub mod client;
pub mod compressed;
pub mod connection;
pub mod meter;
pub mod outbox;
pub mod proxy_protocol;
pub mod server;
mod slab;
pub mod socket;
pub mod spool;
pub mod stream;
pub mod tls;

pub mod fuzz;

pub use capability::Capabilities;
pub use connection::{Connection, ConnectionError};
pub use reader::{DecodeError, Reader};
pub use response::{EofPacket, ErrPacket, OkPacket};
pub use status::Status;
