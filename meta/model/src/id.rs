//! Newtypes for every identifier and version of the domain.

use serde::{Deserialize, Serialize};
use std::fmt;

macro_rules! number_id {
    ($(#[$doc:meta])* $name:ident($int:ty), $prefix:literal) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[serde(transparent)]
        pub struct $name(pub $int);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, concat!($prefix, "{}"), self.0)
            }
        }
    };
}

number_id!(
    /// Identifies a shard: a replica group that stores part of the data. Displayed as `s1`. The
    /// catalog assigns ids from 1 and never reuses them.
    ShardId(u32),
    "s"
);
number_id!(
    /// Identifies a table. Stable across renames.
    TableId(u64),
    "t"
);
number_id!(
    /// A colocation group: tables that share one placement.
    GroupId(u64),
    "g"
);
number_id!(
    /// A proxy process that holds a lease. It also prefixes connection ids.
    ProxyId(u32),
    "p"
);
number_id!(
    /// One lifetime of a proxy, from the grant of a lease to its end. The metadata service assigns
    /// numbers from 1 and never reuses them.
    Incarnation(u64),
    "i"
);
number_id!(
    /// Identifies a long-running job. The catalog assigns ids from 1 and never reuses them.
    JobId(u64),
    "j"
);
number_id!(
    /// Identifies a move, reshard or schema change. Never reused.
    MoveId(u64),
    "m"
);
number_id!(
    /// The version of the catalog. Every change increments it.
    Epoch(u64),
    "e"
);
