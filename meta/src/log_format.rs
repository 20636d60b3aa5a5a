//! The tables of the Raft log's file, by format version, and the migration between them.
//!
//! | version | entries                                        | `format` in `values` |
//! |---------|------------------------------------------------|----------------------|
//! | 1       | table `entries`: the entry alone               | absent               |
//! | later   | table `versioned_entries`: 4-byte version, entry | the version        |
//!
//! The file's version is the highest cluster version of any entry that it has held.

use redb::{ReadableTable, TableDefinition, WriteTransaction};
use shardline_meta_client::codec::Encoded;
use shardline_model::version::ClusterVersion;

/// Single values by name, in postcard.
pub(crate) const VALUES: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("values");
pub(crate) const FORMAT_KEY: &str = "format";

type Entries = TableDefinition<'static, u64, &'static [u8]>;
const UNVERSIONED: Entries = TableDefinition::new("entries");
const VERSIONED: Entries = TableDefinition::new("versioned_entries");
/// Replaces [`UNVERSIONED`] with a table of another type. The first release ignores the format
/// mark, and would otherwise start with an empty log and lose acknowledged entries.
const TOMBSTONE: TableDefinition<'_, (), ()> = TableDefinition::new("entries");

/// The format of one log file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LogFormat(pub(crate) ClusterVersion);

impl LogFormat {
    /// Reads the format from the table [`VALUES`].
    pub(crate) fn of(
        values: &impl ReadableTable<&'static str, &'static [u8]>,
    ) -> Result<Self, redb::Error> {
        let Some(mark) = values.get(FORMAT_KEY)? else { return Ok(Self(ClusterVersion::FIRST)) };
        Ok(Self(split_version(mark.value())?.0))
    }

    /// Returns the table of entries by index.
    pub(crate) fn entries(self) -> Entries {
        if self.is_versioned() { VERSIONED } else { UNVERSIONED }
    }

    /// Returns the stored form of an entry, whose version is at most the file's.
    pub(crate) fn pack(self, entry: &Encoded) -> Vec<u8> {
        match self.is_versioned() {
            true => [&entry.version.0.to_le_bytes()[..], &entry.bytes].concat(),
            false => entry.bytes.clone(),
        }
    }

    /// Returns the version and the bytes of a stored entry.
    pub(crate) fn unpack(self, stored: &[u8]) -> Result<(ClusterVersion, &[u8]), redb::Error> {
        if self.is_versioned() { split_version(stored) } else { Ok((self.0, stored)) }
    }

    fn is_versioned(self) -> bool {
        self.0 > ClusterVersion::FIRST
    }
}

/// Raises the file to at least `version`, and returns its format. The migration is part of
/// `write`, so a crash leaves the old file or the new one.
pub(crate) fn raise(
    write: &WriteTransaction,
    version: ClusterVersion,
) -> Result<LogFormat, redb::Error> {
    let mut values = write.open_table(VALUES)?;
    let (from, to) = (LogFormat::of(&values)?, LogFormat(version));
    if from.0 >= to.0 {
        return Ok(from);
    }
    if !from.is_versioned() {
        let (old, mut new) = (write.open_table(UNVERSIONED)?, write.open_table(VERSIONED)?);
        for item in old.iter()? {
            let (index, bytes) = item?;
            let entry = Encoded { version: from.0, bytes: bytes.value().to_vec() };
            new.insert(index.value(), to.pack(&entry).as_slice())?;
        }
        write.delete_table(old)?;
        write.open_table(TOMBSTONE)?;
    }
    values.insert(FORMAT_KEY, version.0.to_le_bytes().as_slice())?;
    Ok(to)
}

fn split_version(bytes: &[u8]) -> Result<(ClusterVersion, &[u8]), redb::Error> {
    let (version, rest) = bytes
        .split_first_chunk()
        .ok_or_else(|| redb::Error::Corrupted("truncated version mark".to_owned()))?;
    Ok((ClusterVersion(u32::from_le_bytes(*version)), rest))
}
