//! When a file of the cluster binlog is closed, and when it is purged. No I/O.

use crate::checkpoint::{File, Tail};
use shardline_model::binlog::BinlogSettings;

/// A file is closed at this size, or at this share of either retention limit.
const FILE_BYTES_MAX: u64 = 128 << 20;
const FILES_MIN: u64 = 8;

fn limits(settings: &BinlogSettings) -> (u64, u64) {
    (settings.max_mib << 20, u64::from(settings.keep_hours) * 3_600)
}

/// Whether the current file is to be closed.
pub(crate) fn is_full(
    settings: &BinlogSettings,
    Tail { file, transactions }: Tail,
    unix_s: u64,
) -> bool {
    let (bytes, seconds) = limits(settings);
    let is_old = unix_s.saturating_sub(file.unix_s) >= seconds / FILES_MIN;
    transactions > file.preceding && (is_old || file.bytes >= FILE_BYTES_MAX.min(bytes / FILES_MIN))
}

/// Returns the number of the oldest closed file if it is to be purged.
pub(crate) fn expired(
    settings: &BinlogSettings,
    closed: &[File],
    current: File,
    unix_s: u64,
) -> Option<u32> {
    let ((bytes, seconds), oldest) = (limits(settings), closed.first()?);
    let total: u64 = closed.iter().chain([&current]).map(|file| file.bytes).sum();
    (total > bytes || oldest.unix_s + seconds <= unix_s).then_some(oldest.number)
}

#[cfg(test)]
mod tests {
    use super::*;
    use shardline_model::id::ShardId;

    #[test]
    fn both_limits_close_and_purge_files() {
        let (shard, moves_to) = (ShardId(1), None);
        let settings =
            BinlogSettings { id: 1, is_mariadb: true, shard, moves_to, keep_hours: 8, max_mib: 8 };
        let file = |mib: u64| File { number: 3, bytes: mib << 20, preceding: 5, unix_s: 1_000 };
        let full = |mib, transactions, unix_s| {
            is_full(&settings, Tail { file: file(mib), transactions }, unix_s)
        };
        assert!(full(1, 6, 1_000) && full(0, 6, 4_600));
        assert!(!full(0, 6, 4_599) && !full(0, 5, 9_999));
        assert_eq!(expired(&settings, &[file(4)], file(4), 29_799), None);
        assert_eq!(expired(&settings, &[file(4)], file(4), 29_800), Some(3));
        assert_eq!(expired(&settings, &[file(4)], file(5), 1_000), Some(3));
        assert_eq!(expired(&settings, &[], file(99), 99_999), None);
    }
}
