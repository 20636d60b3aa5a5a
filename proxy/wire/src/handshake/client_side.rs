//! The client side of the connection phase, as a state machine that turns packets into steps.

use super::{
    exchange::{self, AuthSwitch},
    greeting::Greeting,
    response::{Attributes, HandshakeResponse, SslRequest},
};
use crate::{
    auth::{
        Plugin, Scramble,
        rsa::{self, RsaError},
        scramble::{native_auth_response, sha2_auth_response},
    },
    capability::Capabilities,
    reader::DecodeError,
    response::{self, ErrPacket, OkPacket},
};
use bytes::{Bytes, BytesMut};
use thiserror::Error;

/// The credentials and connection settings of a client.
#[derive(Clone)]
pub struct Credentials {
    /// User name.
    pub user: String,
    /// Password; empty for none.
    pub password: String,
    /// The initial default database, if any.
    pub database: Option<String>,
    /// The requested capabilities. Those that the server lacks are dropped. SSL and CONNECT_WITH_DB
    /// are derived from the other fields.
    pub capabilities: Capabilities,
    /// The connection's collation id.
    pub charset: u8,
    /// Maximum payload size that the client accepts, in bytes.
    pub max_packet: u32,
    /// Connection attributes.
    pub attributes: Attributes,
    /// Whether to require TLS.
    pub tls: bool,
    /// Whether the connection is a Unix socket.
    pub local: bool,
    /// Whether to request the server's RSA public key over an unencrypted connection. A
    /// man-in-the-middle could substitute another key and read the password.
    pub ask_public_key: bool,
}

impl std::fmt::Debug for Credentials {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Credentials").field("user", &self.user).finish_non_exhaustive()
    }
}

/// Why a login failed.
#[derive(Debug, Error)]
pub enum ClientError {
    /// The server sent an ERR packet.
    #[error("the server rejected the connection: {0}")]
    Refused(ErrPacket),
    /// The server sent a malformed packet.
    #[error("malformed handshake packet from the server")]
    Malformed(#[from] DecodeError),
    /// The server does not support the 4.1 protocol.
    #[error("server version {version} is too old")]
    TooOld {
        /// The server's version.
        version: String,
    },
    /// TLS is required but the server does not offer it.
    #[error("the server does not offer TLS; enable TLS on the server or connect without it")]
    NoTls,
    /// The server requires an unsupported authentication plugin.
    #[error(
        "the server requires the unsupported authentication plugin {name:?}; use \
         mysql_native_password or caching_sha2_password for this account"
    )]
    Plugin {
        /// Name of the plugin.
        name: String,
    },
    /// The server needs the password, but the connection is neither TLS nor a Unix socket.
    #[error(
        "caching_sha2_password requires a secure connection; use TLS, or allow retrieval of the \
         server's public key"
    )]
    InsecureTransport,
    /// The server's public key cannot be used.
    #[error("cannot encrypt the password for the server")]
    PublicKey(#[source] RsaError),
    /// A packet arrived that is not valid in the current state.
    #[error("the server sent an unexpected packet during the handshake")]
    Unexpected,
}

/// The next action for the caller of the client handshake.
#[derive(Debug)]
pub enum ClientStep {
    /// Send the payload, start TLS, then call `in_tls`.
    StartTls(Bytes),
    /// Send the payload, then pass the server's response to `receive`.
    Send(Bytes),
    /// Pass the next packet to `receive`.
    Wait,
    /// The login is complete.
    Done(OkPacket),
}

#[derive(Debug)]
enum State {
    Greeting,
    Tls,
    Answer,
    PublicKey,
    Done,
}

/// The client-side handshake state machine. It does no I/O.
#[derive(Debug)]
pub struct ClientHandshake {
    state: State,
    credentials: Credentials,
    greeting: Option<Greeting>,
    capabilities: Capabilities,
    scramble: Scramble,
    plugin: Plugin,
}

impl ClientHandshake {
    /// Creates a state machine that expects the initial handshake packet.
    pub fn new(credentials: Credentials) -> Self {
        Self {
            state: State::Greeting,
            credentials,
            greeting: None,
            capabilities: Capabilities::NONE,
            scramble: Scramble([0; 20]),
            plugin: Plugin::Native,
        }
    }

    /// Returns the initial handshake packet, once received.
    pub fn greeting(&self) -> Option<&Greeting> {
        self.greeting.as_ref()
    }

    /// Returns the negotiated capabilities, once the initial handshake packet has been received.
    pub fn capabilities(&self) -> Capabilities {
        self.capabilities
    }

    /// Processes a packet from the server.
    pub fn receive(&mut self, payload: &[u8]) -> Result<ClientStep, ClientError> {
        if payload.first() == Some(&response::ERR) {
            self.state = State::Done;
            return Err(ClientError::Refused(ErrPacket::decode(payload)?));
        }
        match (&self.state, payload.first()) {
            (State::Greeting, _) => self.greet(payload),
            (State::Answer, Some(&response::OK)) => {
                self.state = State::Done;
                Ok(ClientStep::Done(OkPacket::decode(payload, self.capabilities)?))
            }
            (State::Answer, Some(&exchange::SWITCH)) => self.switch(payload),
            (State::Answer, Some(&exchange::MORE_DATA)) => self.more_data(&payload[1..]),
            (State::PublicKey, Some(&exchange::MORE_DATA)) => {
                let password = self.credentials.password.as_bytes();
                let message = rsa::encrypt(&payload[1..], password, &self.scramble)
                    .map_err(ClientError::PublicKey)?;
                self.state = State::Answer;
                Ok(ClientStep::Send(message.into()))
            }
            (State::Tls | State::Answer | State::PublicKey | State::Done, _) => {
                Err(ClientError::Unexpected)
            }
        }
    }

    fn greet(&mut self, payload: &[u8]) -> Result<ClientStep, ClientError> {
        let greeting = Greeting::decode(payload)?;
        let needed = Capabilities::PROTOCOL_41 | Capabilities::SECURE_CONNECTION;
        if !greeting.capabilities.contains(needed) {
            return Err(ClientError::TooOld { version: greeting.server_version });
        }
        let wanted = self.credentials.capabilities.difference(Capabilities::SSL);
        let mut capabilities = (wanted & greeting.capabilities) | needed;
        // MariaDB clears LONG_PASSWORD to offer its own extensions; setting it declines them.
        if capabilities.mariadb_bits() == 0 {
            capabilities |= Capabilities::LONG_PASSWORD;
        }
        if self.credentials.database.is_some() {
            capabilities |= Capabilities::CONNECT_WITH_DB;
        }
        // An unknown default plugin is not an error: the server may switch to a supported one.
        self.plugin = Plugin::named(greeting.plugin.as_bytes()).unwrap_or(Plugin::Native);
        self.scramble = greeting.scramble;
        let server = greeting.capabilities;
        self.greeting = Some(greeting);
        if !self.credentials.tls {
            self.capabilities = capabilities;
            return Ok(ClientStep::Send(self.response()));
        }
        if !server.contains(Capabilities::SSL) {
            return Err(ClientError::NoTls);
        }
        self.capabilities = capabilities | Capabilities::SSL;
        self.state = State::Tls;
        let mut out = BytesMut::new();
        self.fixed().encode(&mut out);
        Ok(ClientStep::StartTls(out.freeze()))
    }

    /// Returns the handshake response to send once TLS is established.
    pub fn in_tls(&mut self) -> Bytes {
        self.response()
    }

    fn fixed(&self) -> SslRequest {
        SslRequest {
            capabilities: self.capabilities,
            max_packet: self.credentials.max_packet,
            charset: self.credentials.charset,
        }
    }

    fn response(&mut self) -> Bytes {
        self.state = State::Answer;
        let response = HandshakeResponse {
            fixed: self.fixed(),
            user: self.credentials.user.as_bytes().to_vec(),
            auth: self.answer(),
            database: self.credentials.database.as_ref().map(|name| name.as_bytes().to_vec()),
            plugin: Some(self.plugin.name().as_bytes().to_vec()),
            attributes: self.credentials.attributes.clone(),
        };
        let mut out = BytesMut::new();
        response.encode(&mut out);
        out.freeze()
    }

    fn answer(&self) -> Vec<u8> {
        let password = self.credentials.password.as_bytes();
        match self.plugin {
            Plugin::Native => native_auth_response(password, &self.scramble),
            Plugin::CachingSha2 if password.is_empty() => vec![0],
            Plugin::CachingSha2 => sha2_auth_response(password, &self.scramble),
        }
    }

    fn switch(&mut self, payload: &[u8]) -> Result<ClientStep, ClientError> {
        let switch = AuthSwitch::decode(payload)?;
        self.plugin = Plugin::named(&switch.plugin).ok_or_else(|| ClientError::Plugin {
            name: String::from_utf8_lossy(&switch.plugin).into_owned(),
        })?;
        self.scramble = switch.scramble()?;
        Ok(ClientStep::Send(self.answer().into()))
    }

    fn more_data(&mut self, data: &[u8]) -> Result<ClientStep, ClientError> {
        match (self.plugin, data) {
            (Plugin::CachingSha2, [exchange::FAST_OK]) => Ok(ClientStep::Wait),
            (Plugin::CachingSha2, [exchange::FULL]) => self.full(),
            _ => Err(ClientError::Unexpected),
        }
    }

    fn full(&mut self) -> Result<ClientStep, ClientError> {
        if self.credentials.tls || self.credentials.local {
            let mut password = self.credentials.password.as_bytes().to_vec();
            password.push(0);
            return Ok(ClientStep::Send(password.into()));
        }
        if !self.credentials.ask_public_key {
            return Err(ClientError::InsecureTransport);
        }
        self.state = State::PublicKey;
        Ok(ClientStep::Send(Bytes::from_static(&[exchange::WANT_PUBLIC_KEY])))
    }
}
