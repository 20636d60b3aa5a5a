//! The result of `shardline advise`, as the CLI prints it with `--json` and the API returns it.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A proposed sharding and what it will cost.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "ShardingAdvice")]
pub struct Advice {
    /// The proposal as a `cluster.yaml`.
    pub yaml: String,
    /// Every table, by database and name.
    pub tables: Vec<TableAdvice>,
    /// What will not work, what costs a cross-shard step, and notes, in that order.
    pub findings: Vec<Finding>,
    /// Number of findings beyond the limit, which are not listed.
    pub findings_omitted: u64,
    /// Number of executions in the workload that use the tables; 0 without a workload.
    pub statements: u64,
}

/// The proposal for one table.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "AdvisedTable")]
pub struct TableAdvice {
    /// The database; `*` if the input names none.
    pub database: String,
    /// The table's name.
    pub table: String,
    /// The proposed table type.
    pub placement: Placement,
    /// The shard key column of a sharded table.
    pub shard_key: Option<String>,
    /// The table that it is colocated with.
    pub colocate: Option<String>,
    /// Why this type is proposed.
    pub reason: Reason,
    /// Counted or estimated rows; absent if the input does not show them.
    pub rows: Option<u64>,
}

/// A table type.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "AdvisedPlacement")]
pub enum Placement {
    /// Sharded by the hash of one column.
    Sharded,
    /// A full copy on every shard.
    Broadcast,
    /// Whole on the database's home shard.
    Single,
}

/// Why a table gets its type.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "AdviceReason")]
pub enum Reason {
    /// It has many rows, or a large share of the database.
    Large,
    /// It takes a large share of the writes.
    OftenWritten,
    /// Its size says nothing yet, and its columns suggest that it grows.
    LikelyToGrow,
    /// It shares a key with a sharded table.
    Related,
    /// It is small, rarely written, and referenced by or joined to sharded tables.
    Lookup,
    /// Nothing calls for sharding it.
    Small,
    /// It should be sharded, but cannot be. A finding says why.
    Blocked,
}

impl Reason {
    /// Describes the reason in a few words.
    pub fn text(self) -> &'static str {
        match self {
            Self::Large => "large",
            Self::OftenWritten => "often written",
            Self::LikelyToGrow => "likely to grow",
            Self::Related => "shares its key with a sharded table",
            Self::Lookup => "small, rarely written, used with sharded tables",
            Self::Small => "no need to shard",
            Self::Blocked => "cannot be sharded",
        }
    }
}

/// One consequence of the proposal.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "AdviceFinding")]
pub struct Finding {
    /// How much it matters.
    pub impact: Impact,
    /// What it is about.
    pub kind: FindingKind,
    /// The table as `database.table`, or a database; empty if it concerns the whole input.
    pub table: String,
    /// The key, column, trigger or statement concerned, if any.
    pub object: String,
    /// The other tables, the engine or the number that the message mentions, if any.
    pub detail: String,
    /// The finding as a sentence in English.
    pub message: String,
}

/// How much a finding matters.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "AdviceImpact")]
pub enum Impact {
    /// It is rejected, or behaves differently from one server.
    Unsupported,
    /// It works, with a step on another shard.
    CrossShard,
    /// It qualifies the proposal.
    Note,
}

/// The subject of a finding.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "AdviceFindingKind")]
pub enum FindingKind {
    /// A table does not use InnoDB.
    Engine,
    /// A table is system-versioned.
    SystemVersioning,
    /// A large table has no column that can be its shard key.
    NoKey,
    /// A sharded table has a FULLTEXT index.
    FullText,
    /// A column has a type or default that is rejected.
    Column,
    /// A table declares a sharding of its own.
    ShardingClause,
    /// The workload uses XA statements.
    Xa,
    /// A frequent statement does not give the shard key.
    Scatter,
    /// A frequent statement joins tables that are not on the same shard.
    Join,
    /// A foreign key's parent row can be on another shard.
    ForeignKey,
    /// A primary or unique key lacks the shard key.
    GlobalIndex,
    /// A trigger uses tables that can be on another shard.
    Trigger,
    /// The input does not show which tables are large.
    SizesUnknown,
    /// The input names no database.
    DatabaseUnknown,
    /// No statement of the workload uses the tables.
    NoWorkload,
    /// The workload has more distinct statements than are examined.
    WorkloadTruncated,
    /// A shard key has few distinct values.
    FewValues,
    /// A shard key can be NULL.
    NullableKey,
}

impl FindingKind {
    fn impact(self) -> Impact {
        match self {
            Self::Engine
            | Self::SystemVersioning
            | Self::NoKey
            | Self::FullText
            | Self::Column
            | Self::ShardingClause
            | Self::Xa => Impact::Unsupported,
            Self::Scatter | Self::Join | Self::ForeignKey | Self::GlobalIndex | Self::Trigger => {
                Impact::CrossShard
            }
            Self::SizesUnknown
            | Self::DatabaseUnknown
            | Self::NoWorkload
            | Self::WorkloadTruncated
            | Self::FewValues
            | Self::NullableKey => Impact::Note,
        }
    }

    fn message(self, object: &str, detail: &str) -> String {
        match self {
            Self::Engine => format!(
                "The engine is {detail}. Distributed transactions and data moves need InnoDB, so \
                 the table stays single."
            ),
            Self::SystemVersioning => "Distributed transactions and data moves do not support \
                 system versioning, so the table stays single."
                .to_owned(),
            Self::NoKey => "No rule can shard this table: it has no column with many values and a \
                 shard key type, or its name contains '*'. It stays single."
                .to_owned(),
            Self::FullText => format!(
                "MATCH on index {object} computes relevance from each shard's rows, so scores and \
                 their order differ from one server."
            ),
            Self::Column => format!(
                "Column {object} is rejected for its {detail}. Neither YEAR(2) nor a default from \
                 a sequence or a session function is supported."
            ),
            Self::ShardingClause => "The table declares its own sharding, which this proposal \
                 ignores. A rule that differs from it is rejected; keep only one."
                .to_owned(),
            Self::Xa => format!("XA statements are rejected ({detail} executions)."),
            Self::Scatter => {
                format!(
                    "Reads all shards, lacking the shard key ({detail} of statements): {object}"
                )
            }
            Self::Join => format!("Joins across shards ({detail} of statements): {object}"),
            Self::ForeignKey => {
                format!("Foreign key {object} is checked across shards: its parent is {detail}.")
            }
            Self::GlobalIndex => {
                format!("Key {object} lacks the shard key {detail}, so it needs a global index.")
            }
            Self::Trigger => {
                format!("Trigger {object} uses {detail}, whose rows can be on another shard.")
            }
            Self::SizesUnknown => "There are too few rows to show which tables are large, so that \
                 is guessed from their columns. A dump with data, or a server, gives better advice."
                .to_owned(),
            Self::DatabaseUnknown => "The input names no database, so the rules apply to tables \
                 of these names in every database. Name the database to restrict them."
                .to_owned(),
            Self::NoWorkload => "No statements on these tables are known, so the keys follow from \
                 the schema alone. A slow query log or a server's digests give better advice."
                .to_owned(),
            Self::WorkloadTruncated => {
                format!("There are too many distinct statements: {detail} executions are ignored.")
            }
            Self::FewValues => format!(
                "Shard key {object} has about {detail} values, so the shards may fill unevenly."
            ),
            Self::NullableKey => {
                format!("Shard key {object} can be NULL, and all such rows go to one shard.")
            }
        }
    }
}

impl Finding {
    pub(crate) fn new(kind: FindingKind, table: &str, object: &str, detail: &str) -> Self {
        Self {
            impact: kind.impact(),
            kind,
            table: table.to_owned(),
            object: object.to_owned(),
            detail: detail.to_owned(),
            message: kind.message(object, detail),
        }
    }
}
