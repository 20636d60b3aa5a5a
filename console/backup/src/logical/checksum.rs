//! An order-independent checksum of a table's rows. No I/O.

use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error};
use std::fmt;
use xxhash_rust::xxh3::xxh3_128;

/// A row count and the sum of the rows' hashes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RowChecksum {
    /// Number of rows.
    pub rows: u64,
    sum: u128,
}

impl RowChecksum {
    /// Adds a row in the backup's text encoding.
    pub fn add(&mut self, row: &[u8]) {
        self.rows += 1;
        self.sum = self.sum.wrapping_add(xxh3_128(row));
    }

    /// Adds all rows of `other`.
    pub fn join(&mut self, other: RowChecksum) {
        self.rows += other.rows;
        self.sum = self.sum.wrapping_add(other.sum);
    }
}

impl fmt::Display for RowChecksum {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{:032x}", self.rows, self.sum)
    }
}

impl Serialize for RowChecksum {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for RowChecksum {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        let read = || {
            let (rows, sum) = text.split_once(':')?;
            Some(RowChecksum { rows: rows.parse().ok()?, sum: u128::from_str_radix(sum, 16).ok()? })
        };
        read().ok_or_else(|| D::Error::custom(format!("invalid row checksum {text:?}")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(rows: &[&str]) -> RowChecksum {
        let mut content = RowChecksum::default();
        rows.iter().for_each(|row| content.add(row.as_bytes()));
        content
    }

    #[test]
    fn the_order_does_not_matter_and_everything_else_does() {
        assert_eq!(of(&["(1,'a')", "(2,'b')"]), of(&["(2,'b')", "(1,'a')"]));
        assert_ne!(of(&["(1,'a')", "(2,'b')"]), of(&["(1,'b')", "(2,'a')"]));
        // Duplicate rows must not cancel out.
        assert_ne!(of(&["(1)", "(1)"]), of(&[]));
        let mut joined = of(&["(1)"]);
        joined.join(of(&["(2)"]));
        assert_eq!(joined, of(&["(2)", "(1)"]));
    }

    #[test]
    fn it_is_read_as_it_was_written() {
        let content = of(&["(1)", "(7)"]);
        let text = serde_json::to_string(&content).expect("text");
        assert_eq!(serde_json::from_str::<RowChecksum>(&text).expect("read"), content);
        assert!(serde_json::from_str::<RowChecksum>("\"2:xyz\"").is_err());
    }
}
