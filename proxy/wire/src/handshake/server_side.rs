//! The server side of the connection phase, as a state machine that turns packets into steps.
//!
//! An unknown user follows the same path as a wrong password, and is checked against decoy
//! verifiers of a random password.

use super::{
    change_user::ChangeUser,
    exchange::{self, AuthSwitch},
    greeting::Greeting,
    response::{Attributes, HandshakeResponse, SslRequest},
};
use crate::{
    auth::{
        LazyRsaKey, Plugin, RsaKey, Scramble, Sha2Verifier, Verifiers,
        ed25519::{self, Nonce},
        scramble::{check_native, check_sha2},
    },
    capability::Capabilities,
    reader::{DecodeError, Reader},
    response::ErrPacket,
};
use bytes::{Bytes, BytesMut};

/// The identity and settings that a client sent in the handshake.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Login {
    /// User name.
    pub user: String,
    /// The initial default database, if any.
    pub database: Option<String>,
    /// The negotiated capabilities.
    pub capabilities: Capabilities,
    /// The client's collation id.
    pub charset: u16,
    /// Maximum payload size that the client claims to accept, in bytes.
    pub max_packet: u32,
    /// Connection attributes.
    pub attributes: Attributes,
}

/// The next action for the caller of the server handshake.
#[derive(Debug)]
pub enum ServerStep {
    /// Start TLS, then pass the next packet to `receive`.
    StartTls,
    /// Look the user up, then call `account`.
    LookUp,
    /// Send the payload, then pass the client's response to `receive`.
    Send(Bytes),
    /// Get the RSA key off the event loop, then call `public_key`.
    LoadKey,
    /// Run the password check off the event loop, then call `checked`.
    Check(Box<FullCheck>),
    /// Authentication succeeded. Send the payload, if any, before the caller's final OK packet.
    Accept(Option<Bytes>),
    /// Send the error and close the connection.
    Reject(ErrPacket),
}

/// A pending password check for `caching_sha2_password` full authentication.
pub struct FullCheck {
    secret: Secret,
    scramble: Scramble,
    verifier: Sha2Verifier,
}

enum Secret {
    Clear(Vec<u8>),
    Encrypted(Vec<u8>),
}

impl std::fmt::Debug for FullCheck {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("FullCheck(..)")
    }
}

impl FullCheck {
    /// Checks the password and, if it is correct, returns its digest to cache. Takes 1-2 ms.
    pub fn run(&self, rsa: &LazyRsaKey) -> Option<[u8; 32]> {
        let decrypted;
        let password = match &self.secret {
            Secret::Clear(password) => Some(password),
            Secret::Encrypted(message) => {
                decrypted = rsa.as_ref().ok()?.decrypt(message, &self.scramble).ok();
                decrypted.as_ref()
            }
        };
        let right = self.verifier.check(password.map_or(b"", Vec::as_slice));
        let password = password.filter(|_| right)?;
        Some(crate::auth::scramble::sha2_cache_digest(password))
    }

    /// Returns the verifier being checked against, for the cache entry.
    pub fn verifier(&self) -> &Sha2Verifier {
        &self.verifier
    }
}

#[derive(Debug)]
enum State {
    /// Expecting a handshake response or an SSLRequest.
    Response,
    /// Expecting the handshake response over TLS.
    ResponseInTls,
    /// Waiting for the caller to look up the user.
    LookUp,
    /// Expecting an AuthSwitchResponse.
    Switched,
    /// Expecting the Ed25519 signature of the nonce.
    Signature,
    /// Expecting the password for full authentication.
    Password,
    /// Waiting for the caller to check the password.
    Checking,
    /// The handshake has finished.
    Done,
}

/// The server-side handshake state machine. It does no I/O.
#[derive(Debug)]
pub struct ServerHandshake {
    state: State,
    offered: Capabilities,
    default_plugin: Plugin,
    confidential: bool,
    tls_required: bool,
    host: String,
    scramble: Scramble,
    fresh_scramble: Scramble,
    nonce: Nonce,
    decoy: Verifiers,
    login: Login,
    plugin: Option<Plugin>,
    auth: Vec<u8>,
    password_used: bool,
    known: bool,
    verifiers: Verifiers,
    cached: Option<[u8; 32]>,
}

/// The server and connection settings that a handshake needs.
#[derive(Clone, Debug)]
pub struct HandshakeSettings {
    /// The capabilities that the server offers.
    pub offered: Capabilities,
    /// The authentication plugin named in the initial handshake.
    pub default_plugin: Plugin,
    /// Whether the transport is secure: TLS or a Unix socket.
    pub confidential: bool,
    /// Whether clients must use TLS or a Unix socket.
    pub tls_required: bool,
    /// The client's host, for error messages.
    pub host: String,
    /// The challenge of the initial handshake.
    pub scramble: Scramble,
    /// The challenge for an auth switch request.
    pub fresh_scramble: Scramble,
    /// The challenge for `client_ed25519`.
    pub nonce: Nonce,
    /// Verifiers of a random password, used for unknown users.
    pub decoy: Verifiers,
}

impl ServerHandshake {
    /// Sets the client's host when it differs from the socket's peer, as with the PROXY protocol.
    pub fn set_host(&mut self, host: &str) {
        host.clone_into(&mut self.host);
    }

    /// Returns the client's address.
    pub fn host(&self) -> &str {
        &self.host
    }

    /// Starts a handshake on a new connection.
    pub fn new(terms: HandshakeSettings) -> Self {
        Self {
            state: State::Response,
            offered: terms.offered,
            default_plugin: terms.default_plugin,
            confidential: terms.confidential,
            tls_required: terms.tls_required,
            host: terms.host,
            scramble: terms.scramble,
            fresh_scramble: terms.fresh_scramble,
            nonce: terms.nonce,
            verifiers: terms.decoy.clone(),
            decoy: terms.decoy,
            login: Login::default(),
            plugin: None,
            auth: Vec::new(),
            password_used: false,
            known: false,
            cached: None,
        }
    }

    /// Starts a handshake for COM_CHANGE_USER on a connection with `capabilities`. The next step is
    /// `ServerStep::LookUp`.
    pub fn change_user(
        terms: HandshakeSettings,
        change: ChangeUser,
        capabilities: Capabilities,
    ) -> Self {
        let mut handshake = Self::new(terms);
        handshake.login = Login {
            user: text(change.user),
            database: change.database.map(text),
            capabilities,
            charset: change.charset.unwrap_or(0),
            max_packet: 0,
            attributes: change.attributes,
        };
        handshake.plugin = named(change.plugin.as_deref());
        handshake.auth = change.auth;
        handshake.state = State::LookUp;
        handshake
    }

    /// Builds the initial handshake packet.
    pub fn greeting(&self, server_version: &str, connection_id: u32, charset: u8) -> Greeting {
        Greeting {
            server_version: Greeting::version_for_clients(server_version),
            connection_id,
            scramble: self.scramble,
            capabilities: self.offered,
            charset,
            status: crate::status::Status::AUTOCOMMIT,
            plugin: self.default_plugin.name().to_owned(),
        }
    }

    /// Returns the login details received so far.
    pub fn login(&self) -> &Login {
        &self.login
    }

    /// Processes a packet from the client.
    pub fn receive(&mut self, payload: &[u8]) -> ServerStep {
        match self.state {
            State::Response if self.asks_for_tls(payload) => {
                self.state = State::ResponseInTls;
                self.confidential = true;
                ServerStep::StartTls
            }
            State::Response | State::ResponseInTls => self.response(payload),
            State::Switched => {
                self.auth = payload.to_vec();
                self.verify_auth_response()
            }
            State::Signature => {
                let Verifiers::Ed25519 { key } = &self.verifiers else { return self.deny() };
                self.password_used = !payload.is_empty();
                match ed25519::check(payload, &self.nonce, key) {
                    true => self.accept(None),
                    false => self.deny(),
                }
            }
            State::Password => self.password(payload),
            State::LookUp | State::Checking | State::Done => self.reject(bad_handshake()),
        }
    }

    /// Whether the client is libmysql 9 or later, which lacks `mysql_native_password`.
    fn lacks_native(&self) -> bool {
        let attribute = |name: &str| {
            let mut all = self.login.attributes.iter();
            all.find(|(one, _)| one == name).map(|(_, value)| value.as_str())
        };
        let major = attribute("_client_version").and_then(|version| version.split('.').next());
        let is_new =
            major.and_then(|major| major.parse().ok()).is_some_and(|major: u32| major >= 9);
        attribute("_client_name") == Some("libmysql") && is_new
    }

    fn asks_for_tls(&self, payload: &[u8]) -> bool {
        let asked = SslRequest::decode(&mut Reader::new(payload));
        payload.len() == SslRequest::LENGTH
            && self.offered.contains(Capabilities::SSL)
            && asked.is_ok_and(|request| request.capabilities.contains(Capabilities::SSL))
    }

    fn response(&mut self, payload: &[u8]) -> ServerStep {
        let response = match HandshakeResponse::decode(payload, self.offered) {
            Ok(response) => response,
            Err(error) => return self.reject(undecodable(error)),
        };
        if self.tls_required && !self.confidential {
            return self.reject(ErrPacket::new(
                3159,
                b"HY000",
                "Connections using insecure transport are prohibited here. Connect with TLS \
                 (--ssl) or over the Unix socket.",
            ));
        }
        self.plugin = match &response.plugin {
            None => Some(Plugin::Native),
            plugin => named(plugin.as_deref()),
        };
        self.auth = response.auth;
        self.login = Login {
            user: text(response.user),
            database: response.database.map(text),
            capabilities: response.fixed.capabilities,
            charset: u16::from(response.fixed.charset),
            max_packet: response.fixed.max_packet,
            attributes: response.attributes,
        };
        self.state = State::LookUp;
        ServerStep::LookUp
    }

    /// Supplies the user's verifiers (`None` for an unknown user) and cached password digest.
    pub fn account(
        &mut self,
        verifiers: Option<Verifiers>,
        cached: Option<[u8; 32]>,
    ) -> ServerStep {
        self.known = verifiers.is_some();
        self.verifiers = verifiers.unwrap_or_else(|| self.decoy.clone());
        self.cached = cached;
        let switches = self.login.capabilities.contains(Capabilities::PLUGIN_AUTH);
        if matches!(self.verifiers, Verifiers::Ed25519 { .. }) {
            self.state = State::Signature;
            return match switches {
                true => change_plugin(ed25519::PLUGIN, &self.nonce),
                false => self.reject(bad_handshake()),
            };
        }
        let only = match &self.verifiers {
            Verifiers::Password { native: None, .. } => Some(Plugin::CachingSha2),
            Verifiers::Password { sha2: None, .. } => Some(Plugin::Native),
            _ => None,
        };
        let plugin = match self.plugin {
            _ if let Some(only) = only.filter(|_| switches) => {
                if self.plugin == Some(only) && !self.auth.is_empty() {
                    return self.verify_auth_response();
                }
                only
            }
            // A client whose plugin differs from the server's default sends an empty auth response.
            Some(plugin) if switches && self.auth.is_empty() && plugin != self.default_plugin => {
                match self.confidential || self.lacks_native() {
                    true => plugin,
                    false => self.default_plugin,
                }
            }
            Some(_) => return self.verify_auth_response(),
            None if switches => self.default_plugin,
            None => return self.reject(bad_handshake()),
        };
        self.plugin = Some(plugin);
        self.scramble = self.fresh_scramble;
        self.state = State::Switched;
        change_plugin(plugin.name(), &self.scramble.0)
    }

    /// Verifies the auth response.
    fn verify_auth_response(&mut self) -> ServerStep {
        let empty = matches!(self.auth.as_slice(), [] | [0]);
        self.password_used = !empty;
        let verifiers = match (&self.verifiers, empty) {
            (Verifiers::Empty, true) => return self.accept(None),
            (Verifiers::Password { .. } | Verifiers::Ed25519 { .. }, true) => return self.deny(),
            // A password for a passwordless account is handled like any other wrong password.
            (Verifiers::Empty, false) => {
                self.known = false;
                self.decoy.clone()
            }
            (verifiers, false) => verifiers.clone(),
        };
        let Verifiers::Password { native, .. } = &verifiers else { return self.deny() };
        match self.plugin {
            Some(Plugin::Native) => {
                let right = native.is_some_and(|it| check_native(&self.auth, &self.scramble, &it));
                if right && self.known { self.accept(None) } else { self.deny() }
            }
            Some(Plugin::CachingSha2) => {
                let proof = self.cached.filter(|_| self.known);
                if proof.is_some_and(|proof| check_sha2(&self.auth, &self.scramble, &proof)) {
                    return self.accept(Some(more_data(&[exchange::FAST_OK])));
                }
                self.verifiers = verifiers;
                self.state = State::Password;
                ServerStep::Send(more_data(&[exchange::FULL]))
            }
            None => self.deny(),
        }
    }

    /// Answers the client's request for the public key.
    pub fn public_key(key: &RsaKey) -> ServerStep {
        ServerStep::Send(more_data(key.public_pem()))
    }

    fn password(&mut self, payload: &[u8]) -> ServerStep {
        let secret = match (self.confidential, payload) {
            (false, [exchange::WANT_PUBLIC_KEY]) => return ServerStep::LoadKey,
            (false, message) => Secret::Encrypted(message.to_vec()),
            (true, [password @ .., 0]) => Secret::Clear(password.to_vec()),
            (true, _) => return self.reject(bad_handshake()),
        };
        let Verifiers::Password { sha2: Some(sha2), .. } = &self.verifiers else {
            return self.deny();
        };
        let check = FullCheck { secret, scramble: self.scramble, verifier: sha2.clone() };
        self.state = State::Checking;
        ServerStep::Check(Box::new(check))
    }

    /// Supplies the result of a password check, and returns the step that accepts or rejects.
    pub fn checked(&mut self, right: bool) -> ServerStep {
        if right && self.known { self.accept(None) } else { self.deny() }
    }

    fn accept(&mut self, before: Option<Bytes>) -> ServerStep {
        self.state = State::Done;
        ServerStep::Accept(before)
    }

    fn deny(&mut self) -> ServerStep {
        let denied = access_denied(&self.login.user, &self.host, self.password_used);
        self.reject(denied)
    }

    fn reject(&mut self, error: ErrPacket) -> ServerStep {
        self.state = State::Done;
        ServerStep::Reject(error)
    }
}

fn change_plugin(name: &str, data: &[u8]) -> ServerStep {
    let switch = AuthSwitch { plugin: name.as_bytes().to_vec(), data: data.to_vec() };
    let mut out = BytesMut::new();
    switch.encode(&mut out);
    ServerStep::Send(out.freeze())
}

fn named(plugin: Option<&[u8]>) -> Option<Plugin> {
    plugin.and_then(Plugin::named)
}

fn text(bytes: Vec<u8>) -> String {
    String::from_utf8(bytes)
        .unwrap_or_else(|error| String::from_utf8_lossy(error.as_bytes()).into_owned())
}

fn more_data(data: &[u8]) -> Bytes {
    let mut out = BytesMut::new();
    exchange::encode_more_data(data, &mut out);
    out.freeze()
}

/// Builds error 1045 (`ER_ACCESS_DENIED_ERROR`).
pub fn access_denied(user: &str, host: &str, password_used: bool) -> ErrPacket {
    let password = if password_used { "YES" } else { "NO" };
    let message = format!("Access denied for user '{user}'@'{host}' (using password: {password})");
    ErrPacket::new(1045, b"28000", message)
}

fn bad_handshake() -> ErrPacket {
    ErrPacket::new(1043, b"08S01", "Bad handshake")
}

fn undecodable(error: DecodeError) -> ErrPacket {
    ErrPacket::new(1043, b"08S01", format!("Bad handshake ({error})"))
}
