//! When a replay of the shards' binary logs does not reproduce their rows.

use crate::{catalog::Catalog, change::Change};

/// The kind and name of the record of the binlog archive.
pub const ARCHIVE: &str = "archive";
/// The kind of the records of replicas that are being seeded.
pub const JOINING_REPLICAS: &str = "joining-replica";
/// The kind and name of the record that [`forbid`] writes.
const FORBIDDEN: &str = "replay-forbidden";

/// A session variable that affects defaults and generated columns, and that the binary log omits.
#[derive(Clone, Copy, Debug)]
pub struct UnloggedVariable {
    /// Its name.
    pub name: &'static str,
    /// How servers print what reads it.
    pub operator: &'static str,
    /// A table's expressions take it from whichever session opened the table.
    pub is_fixed_at_open: bool,
}

/// All such variables.
pub const UNLOGGED_VARIABLES: [UnloggedVariable; 7] = [
    UnloggedVariable { name: "block_encryption_mode", operator: "aes_", is_fixed_at_open: true },
    UnloggedVariable { name: "default_regex_flags", operator: "regexp", is_fixed_at_open: true },
    UnloggedVariable { name: "div_precision_increment", operator: " / ", is_fixed_at_open: true },
    UnloggedVariable { name: "old_passwords", operator: "password(", is_fixed_at_open: true },
    UnloggedVariable { name: "default_week_format", operator: "week(", is_fixed_at_open: false },
    UnloggedVariable {
        name: "default_week_format",
        operator: "(week from",
        is_fixed_at_open: false,
    },
    UnloggedVariable { name: "old_mode", operator: "cast(", is_fixed_at_open: false },
];

/// Whether a variable is one of [`UNLOGGED_VARIABLES`].
pub fn is_unlogged(name: &str) -> bool {
    UNLOGGED_VARIABLES.iter().any(|it| it.name == name)
}

/// Whether a replica, the archive or a reader of the cluster binlog depends on a replay.
pub fn is_in_use(catalog: &Catalog) -> bool {
    catalog.shards.values().any(|shard| !shard.replicas.is_empty())
        || catalog.binlog().is_some()
        || [ARCHIVE, JOINING_REPLICAS].iter().any(|kind| catalog.records.contains_key(*kind))
}

/// Returns the change after which replicas are seeded only from copies.
pub fn forbid() -> Change {
    Change::PutRecord {
        kind: FORBIDDEN.into(),
        name: FORBIDDEN.into(),
        from: None,
        text: "{}".into(),
    }
}

/// Whether a binary log may have a statement that is unsafe to replay.
pub fn is_forbidden(catalog: &Catalog) -> bool {
    catalog.records.contains_key(FORBIDDEN)
}
