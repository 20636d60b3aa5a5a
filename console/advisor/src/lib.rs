//! The core of `shardline advise`. It reads a schema and, optionally, a workload, proposes where
//! each table goes, and lists what that will cost. It opens no file and no connection.
//!
//! ```text
//! dump or server -> Schema   \
//!                              Relations -> Proposal -> findings -> Advice
//! log or digests -> Workload /
//! ```

mod error;
mod table_name;

mod statement;
mod workload;

mod schema;

mod read;

mod advice;
mod findings;
mod proposal;
mod relations;
mod yaml;

pub use advice::{Advice, Finding, FindingKind, Impact, Placement, Reason, TableAdvice};
pub use error::AdviseError;
pub use read::{read_dump, read_slow_log};
pub use schema::{Schema, TABLES_MAX};
pub use table_name::TableName;
pub use workload::Workload;
pub use yaml::YAML_HEAD;

/// Number of shards in the proposed file, unless the caller chooses another.
pub const SHARDS_DEFAULT: u32 = 3;
/// Maximum number of shards, which is what `shardline up` runs.
pub const SHARDS_MAX: u32 = 64;
/// Maximum size of the proposed file in bytes, which is what `shardline apply` reads.
const YAML_BYTES_MAX: usize = 4 << 20;

/// What the caller may choose.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// Number of shards, from 1 to [`SHARDS_MAX`].
    pub shards: u32,
    /// Tables with at least this many rows are sharded. `None` compares the tables' sizes.
    pub rows_min: Option<u64>,
}

impl Default for Options {
    fn default() -> Self {
        Self { shards: SHARDS_DEFAULT, rows_min: None }
    }
}

/// Proposes a sharding for `schema`.
///
/// # Errors
/// The schema has no table, or an option is out of range.
pub fn advise(
    schema: &Schema,
    workload: &Workload,
    options: Options,
) -> Result<Advice, AdviseError> {
    if !(1..=SHARDS_MAX).contains(&options.shards) {
        return Err(AdviseError::Shards(options.shards));
    }
    let relations = relations::Relations::new(schema, workload);
    if relations.tables.is_empty() {
        return Err(AdviseError::NoTables);
    }
    let proposal = proposal::Proposal::new(&relations, options.rows_min);
    let tables = proposal.describe(&relations);
    let (findings, findings_omitted) = findings::list(&relations, &proposal, workload);
    let yaml = yaml::render(&tables, options.shards);
    if yaml.len() > YAML_BYTES_MAX {
        return Err(AdviseError::TooMany { what: "bytes of rules", limit: YAML_BYTES_MAX });
    }
    let statements = relations.queries.iter().map(|query| query.count).fold(0, u64::saturating_add);
    Ok(Advice { yaml, tables, findings, findings_omitted, statements })
}

#[cfg(test)]
mod tests;
