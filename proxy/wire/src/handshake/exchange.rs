//! Authentication packets that follow the handshake response: AuthSwitchRequest and AuthMoreData.

use crate::{
    auth::{Scramble, ed25519},
    reader::{DecodeError, Reader},
};
use bytes::{BufMut, BytesMut};

/// First byte of an AuthSwitchRequest packet.
pub const SWITCH: u8 = 0xfe;
/// First byte of an AuthMoreData packet.
pub const MORE_DATA: u8 = 0x01;
/// `caching_sha2_password`, from the server: fast authentication succeeded, and OK follows.
pub const FAST_OK: u8 = 0x03;
/// `caching_sha2_password`, from the server: perform full authentication.
pub const FULL: u8 = 0x04;
/// `caching_sha2_password`, from the client: request the server's public key.
pub const WANT_PUBLIC_KEY: u8 = 0x02;

/// An AuthSwitchRequest: the server asks the client to use another authentication plugin.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuthSwitch {
    /// Name of the plugin.
    pub plugin: Vec<u8>,
    /// Plugin-specific data: a new challenge, for the supported plugins.
    pub data: Vec<u8>,
}

impl AuthSwitch {
    /// Appends the payload.
    pub fn encode(&self, out: &mut BytesMut) {
        out.put_u8(SWITCH);
        out.put_slice(&self.plugin);
        out.put_u8(0);
        out.put_slice(&self.data);
        // `client_ed25519` checks the data length, so it gets no trailing NUL.
        if self.plugin != ed25519::PLUGIN.as_bytes() {
            out.put_u8(0);
        }
    }

    /// Decodes a payload that starts with `0xfe`. Rejects OldAuthSwitchRequest, which has no plugin
    /// name and asks for a pre-4.1 password.
    pub fn decode(payload: &[u8]) -> Result<Self, DecodeError> {
        let mut reader = Reader::new(payload);
        if reader.u8("auth switch request")? != SWITCH {
            return Err(DecodeError::Invalid { field: "auth switch request" });
        }
        let plugin = reader.null_terminated("plugin")?.to_vec();
        let data = reader.rest();
        let data = data.strip_suffix(&[0]).unwrap_or(data).to_vec();
        Ok(Self { plugin, data })
    }

    /// Returns the plugin data as a 20-byte scramble.
    pub fn scramble(&self) -> Result<Scramble, DecodeError> {
        <[u8; 20]>::try_from(self.data.as_slice())
            .map(Scramble)
            .map_err(|_| DecodeError::Invalid { field: "challenge" })
    }
}

/// Appends an AuthMoreData payload.
pub fn encode_more_data(data: &[u8], out: &mut BytesMut) {
    out.put_u8(MORE_DATA);
    out.put_slice(data);
}
