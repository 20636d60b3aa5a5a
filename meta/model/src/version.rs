//! The cluster version, which is also the format version of all metadata: the Raft log, snapshots
//! and the metadata protocol. `docs/internals/formats.md` explains how to add a field or a variant.
//!
//! Each field and variant states the version that introduced it, so one type reads and writes every
//! version: [`Since`] marks a field, and [`Requires`] marks a variant.

use serde::{Deserialize, Deserializer, Serialize, Serializer, de, ser};
use std::{cell::Cell, fmt};

/// The features and formats that every metadata node and proxy of a cluster supports. It rises only
/// when the operator finalizes an upgrade.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClusterVersion(pub u32);

impl ClusterVersion {
    /// The first release, whose data has no version mark.
    pub const FIRST: Self = Self(1);
    /// The newest version that this build supports.
    pub const CURRENT: Self = Self(11);
}

impl Default for ClusterVersion {
    fn default() -> Self {
        Self::FIRST
    }
}

impl fmt::Display for ClusterVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// A value that contains version N is itself of version N, so an older build refuses it.
impl Serialize for ClusterVersion {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        require(*self).map_err(ser::Error::custom)?;
        serializer.serialize_u32(self.0)
    }
}

impl<'de> Deserialize<'de> for ClusterVersion {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        u32::deserialize(deserializer).map(Self)
    }
}

/// Data has a format version that this build does not support.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{what} has format version {found}, but this build of Shardline supports up to version \
     {supported}; use the release that wrote it, or a later one"
)]
pub struct NewerFormat {
    /// The data, as the subject of a sentence: `the snapshot /data/snapshot`.
    pub what: String,
    /// The version of the data.
    pub found: u32,
    /// The newest version that this build reads.
    pub supported: u32,
}

impl NewerFormat {
    /// Checks the version of some data before anything else of it is read.
    ///
    /// # Errors
    /// `found` is newer than `supported`.
    pub fn check(what: impl fmt::Display, found: u32, supported: u32) -> Result<(), Self> {
        match found > supported {
            true => Err(Self { what: what.to_string(), found, supported }),
            false => Ok(()),
        }
    }
}

/// A value cannot be represented in the version that is being written or read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("requires cluster version {0}")]
pub struct VersionRequired(pub ClusterVersion);

thread_local! {
    /// The version being written or read; serde has no other way to pass context to a field.
    static ACTIVE: Cell<Option<ClusterVersion>> = const { Cell::new(None) };
    /// Why the active version was not enough. postcard drops the text of a custom error.
    static REQUIRED: Cell<Option<VersionRequired>> = const { Cell::new(None) };
}

/// Runs a serializer or deserializer on the layout that types had in `version`. Outside this
/// function types have all their fields, as in JSON.
///
/// # Errors
/// `convert` encountered a value that requires a later version.
pub fn in_version<T>(
    version: ClusterVersion,
    convert: impl FnOnce() -> T,
) -> Result<T, VersionRequired> {
    /// Restores the enclosing version, also after a panic.
    struct Restore(Option<ClusterVersion>);
    impl Drop for Restore {
        fn drop(&mut self) {
            ACTIVE.set(self.0);
        }
    }
    let _restore = Restore(ACTIVE.replace(Some(version)));
    REQUIRED.set(None);
    let converted = convert();
    REQUIRED.take().map_or(Ok(converted), Err)
}

fn is_active(version: ClusterVersion) -> bool {
    ACTIVE.get().is_none_or(|active| active >= version)
}

fn require(version: ClusterVersion) -> Result<(), VersionRequired> {
    if is_active(version) {
        return Ok(());
    }
    REQUIRED.set(Some(VersionRequired(version)));
    Err(VersionRequired(version))
}

/// Marks a field that version `N` introduced: `#[serde(default, with = "Since::<N>")]`.
///
/// Data of an earlier version reads as the field's default. Only the default can be written in an
/// earlier version, so nothing is ever dropped in silence.
#[derive(Debug)]
pub struct Since<const N: u32>;

impl<const N: u32> Since<N> {
    /// Writes the field, or nothing in an earlier version.
    ///
    /// # Errors
    /// The version is earlier, and the value is not the default.
    pub fn serialize<T, S>(value: &T, serializer: S) -> Result<S::Ok, S::Error>
    where
        T: Serialize + Default + PartialEq,
        S: Serializer,
    {
        if !is_active(ClusterVersion(N)) && *value == T::default() {
            return serializer.serialize_unit();
        }
        require(ClusterVersion(N)).map_err(ser::Error::custom)?;
        value.serialize(serializer)
    }

    /// Reads the field, or returns its default in an earlier version.
    ///
    /// # Errors
    /// Those of the deserializer.
    pub fn deserialize<'de, T, D>(deserializer: D) -> Result<T, D::Error>
    where
        T: Deserialize<'de> + Default,
        D: Deserializer<'de>,
    {
        match is_active(ClusterVersion(N)) {
            true => T::deserialize(deserializer),
            false => Ok(T::default()),
        }
    }
}

/// The first field of a variant that version `N` introduced. It takes no space, and cannot be
/// written or read in an earlier version. New variants go at the end of their enum.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Requires<const N: u32>;

impl<const N: u32> Serialize for Requires<N> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        require(ClusterVersion(N)).map_err(ser::Error::custom)?;
        serializer.serialize_unit()
    }
}

impl<'de, const N: u32> Deserialize<'de> for Requires<N> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        require(ClusterVersion(N)).map_err(de::Error::custom)?;
        <()>::deserialize(deserializer).map(|()| Self)
    }
}
