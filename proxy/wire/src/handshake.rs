//! The connection phase: handshake packets and the state machines of both sides. No I/O;
//! [`crate::server`] and [`crate::client`] drive them.

pub mod change_user;
pub mod client_side;
pub mod exchange;
pub mod greeting;
pub mod response;
pub mod server_side;

pub use change_user::ChangeUser;
pub use client_side::{ClientError, ClientHandshake, ClientStep};
pub use exchange::AuthSwitch;
pub use greeting::Greeting;
pub use response::{Attributes, HandshakeResponse, SslRequest};
pub use server_side::{FullCheck, Login, ServerHandshake, ServerStep};

/// Maximum payload size that either side accepts during the connection phase, in bytes.
pub const PAYLOAD_MAX: usize = 128 * 1024;
