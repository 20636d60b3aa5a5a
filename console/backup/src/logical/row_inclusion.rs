//! Tests whether some rows are all among others, counting duplicates, in bounded memory. It compares
//! 63-bit hashes, which are partitioned into temporary files.

use std::{
    collections::HashMap,
    io::{self, BufRead, BufReader, BufWriter, Read, Seek, Write},
};
use tempfile::SpooledTempFile;
use xxhash_rust::xxh3::xxh3_64;

/// Rows in a partition, which is counted in memory.
const PARTITION_ROWS: u64 = 3 << 20;
/// Bounds the open files. Beyond it, partitions grow.
const PARTITIONS_MAX: u64 = 512;
/// A smaller partition needs no file.
const SPOOL_BYTES: usize = 256 << 10;

/// Which multiset a row belongs to.
#[derive(Clone, Copy)]
pub(super) enum Side {
    Superset = 0,
    Subset = 1,
}

pub(super) struct RowInclusion {
    partitions: Vec<BufWriter<SpooledTempFile>>,
}

impl RowInclusion {
    /// `rows` is the size of the superset.
    pub(super) fn new(rows: u64) -> Self {
        let count = rows.div_ceil(PARTITION_ROWS).clamp(1, PARTITIONS_MAX);
        let partition = |_| BufWriter::new(SpooledTempFile::new(SPOOL_BYTES));
        Self { partitions: (0..count).map(partition).collect() }
    }

    pub(super) fn add(&mut self, side: Side, row: &[u8]) -> io::Result<()> {
        let hash = xxh3_64(row) >> 1;
        let partition = hash as usize % self.partitions.len();
        self.partitions[partition].write_all(&(hash << 1 | side as u64).to_le_bytes())
    }

    /// Whether no row is in the subset more often than in the superset.
    pub(super) fn holds(self) -> io::Result<bool> {
        for partition in self.partitions {
            let mut reader = BufReader::new(partition.into_inner()?);
            reader.rewind()?;
            let (mut excess, mut bytes) = (HashMap::<u64, i64>::new(), [0; 8]);
            while !reader.fill_buf()?.is_empty() {
                reader.read_exact(&mut bytes)?;
                let entry = u64::from_le_bytes(bytes);
                *excess.entry(entry >> 1).or_default() +=
                    if entry & 1 == Side::Subset as u64 { 1 } else { -1 };
            }
            if excess.values().any(|count| *count > 0) {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn duplicates_count() {
        for (subset, holds) in
            [(&[][..], true), (&[7, 8, 7], true), (&[8, 8], false), (&[7, 100_000], false)]
        {
            let mut inclusion = RowInclusion::new(2 * PARTITION_ROWS);
            for row in (0..100_000_u32).chain([7]) {
                inclusion.add(Side::Superset, &row.to_le_bytes()).unwrap();
            }
            for row in subset {
                inclusion.add(Side::Subset, &u32::to_le_bytes(*row)).unwrap();
            }
            assert_eq!(inclusion.holds().unwrap(), holds, "{subset:?}");
        }
    }
}
