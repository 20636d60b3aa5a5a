//! Encodes metadata as postcard in the layout of a cluster version.
//!
//! A value is always written in the oldest version that can represent it. So a new build writes
//! what the previous release reads until the cluster uses something new, which the leader allows
//! only after the upgrade is finalized.

use crate::rpc::{Request, Response, WatchEvent};
use serde::{Serialize, de::DeserializeOwned};
use shardline_model::{
    catalog::Catalog,
    change::Change,
    version::{ClusterVersion, NewerFormat, VersionRequired, in_version},
};

/// An encoded value. The caller stores or sends the version with the bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Encoded {
    /// The cluster version whose layout the bytes use.
    pub version: ClusterVersion,
    /// The postcard encoding of the value.
    pub bytes: Vec<u8>,
}

/// Why a value cannot be encoded or decoded.
#[derive(Debug, thiserror::Error)]
pub enum CodecError {
    /// The data was written by a later release.
    #[error(transparent)]
    Newer(#[from] NewerFormat),
    /// The bytes contain a feature that their declared version lacks.
    #[error("the metadata is marked with an older version, but {0}")]
    Mismarked(VersionRequired),
    /// The bytes are not a value of the expected type.
    #[error("cannot decode or encode metadata")]
    Malformed(#[source] Box<dyn std::error::Error + Send + Sync>),
    /// Bytes are left after the value.
    #[error("{bytes} bytes follow the encoded metadata")]
    Trailing {
        /// Number of trailing bytes.
        bytes: usize,
    },
}

/// A type that is stored or sent as a whole. Implement it with [`crate::message!`].
///
/// Its methods are not generic, so the code of each type is compiled once and not in every caller.
pub trait Message: Sized {
    /// Calls [`encode`].
    fn encode(&self) -> Result<Encoded, CodecError>;
    /// Calls [`decode`].
    fn decode(version: ClusterVersion, bytes: &[u8]) -> Result<Self, CodecError>;
}

/// Implements [`Message`] for types that serde converts.
#[macro_export]
macro_rules! message {
    ($($name:ty),+) => {$(
        impl $crate::codec::Message for $name {
            #[inline(never)]
            fn encode(&self) -> Result<$crate::codec::Encoded, $crate::codec::CodecError> {
                $crate::codec::encode(self)
            }

            #[inline(never)]
            fn decode(
                version: shardline_model::version::ClusterVersion,
                bytes: &[u8],
            ) -> Result<Self, $crate::codec::CodecError> {
                $crate::codec::decode(version, bytes)
            }
        }
    )+};
}

message!(Request, Response, WatchEvent, Catalog, Change);

/// Encodes a value in the oldest version that can represent it.
pub fn encode<T: Serialize>(value: &T) -> Result<Encoded, CodecError> {
    let mut version = ClusterVersion::FIRST;
    loop {
        match in_version(version, || postcard::to_vec(value)) {
            Ok(Ok(bytes)) => return Ok(Encoded { version, bytes }),
            Ok(Err(error)) => return Err(CodecError::Malformed(error.into())),
            // Always a later version, so the loop ends.
            Err(VersionRequired(required)) => version = required,
        }
    }
}

/// Decodes a value of `version`, which must fill `bytes`.
pub fn decode<T: DeserializeOwned>(version: ClusterVersion, bytes: &[u8]) -> Result<T, CodecError> {
    NewerFormat::check("the metadata", version.0, ClusterVersion::CURRENT.0)?;
    let decoded = in_version(version, || postcard::take_from_bytes(bytes));
    match decoded.map_err(CodecError::Mismarked)?.map_err(|it| CodecError::Malformed(it.into()))? {
        (value, []) => Ok(value),
        (_, rest) => Err(CodecError::Trailing { bytes: rest.len() }),
    }
}

#[cfg(test)]
mod tests;
