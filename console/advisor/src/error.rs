//! Why no advice can be given.

/// A problem with the input or the options.
#[derive(Debug, thiserror::Error)]
pub enum AdviseError {
    /// Reading or decompressing failed.
    #[error("cannot read it: {0}")]
    Read(#[from] std::io::Error),
    /// The input is in a format that is not read.
    #[error("it is {format}; {remedy}")]
    Format {
        /// What the input is.
        format: &'static str,
        /// How to get a usable input.
        remedy: &'static str,
    },
    /// A statement cannot be understood.
    #[error("line {line}: {reason}")]
    Statement {
        /// The 1-based line on which the statement starts.
        line: u64,
        /// What is wrong with it.
        reason: String,
    },
    /// A limit is exceeded.
    #[error("it has more than {limit} {what}")]
    TooMany {
        /// What is counted.
        what: &'static str,
        /// The limit.
        limit: usize,
    },
    /// The input defines no table.
    #[error("it defines no table; expected CREATE TABLE statements, as mariadb-dump writes them")]
    NoTables,
    /// The chosen database is not in the input.
    #[error("it has no tables in database '{wanted}', only in: {found}")]
    NoDatabase {
        /// The chosen database.
        wanted: String,
        /// The databases that have tables.
        found: String,
    },
    /// The slow query log has no entry.
    #[error("it is not a slow query log, or an empty one: no line starts with '# Query_time:'")]
    NoLogEntries,
    /// The number of shards is out of range.
    #[error("the number of shards must be 1 to {max}, not {0}", max = crate::SHARDS_MAX)]
    Shards(u32),
}
