//! The interface to cluster operations that are issued in SQL but implemented outside the proxy:
//! jobs, shards and data moves. The embedding binary supplies it; without it they fail.

use std::{fmt, future::Future, pin::Pin, sync::Arc};

/// The future result of an operation.
pub type Answer<T = OperationTable> =
    Pin<Box<dyn Future<Output = Result<T, OperationRefusal>> + Send>>;

/// The operations of a cluster.
pub trait Operations: Send + Sync + fmt::Debug {
    /// Runs `CALL shardline.procedure(arguments)`. Work it starts outlives the caller.
    fn call(self: Arc<Self>, caller: Caller, procedure: String, arguments: Vec<String>) -> Answer;

    /// Returns the current rows of a table in the `shardline` database.
    fn table(self: Arc<Self>, table: VirtualTable) -> Answer;

    /// Registers the stored programs that a server has in `database`. Returns warnings.
    fn register_programs(self: Arc<Self>, database: String) -> Answer<Vec<String>>;

    /// Returns the columns of a table in the `shardline` database, without rows.
    fn columns(&self, table: VirtualTable) -> OperationTable;
}

/// The caller of a procedure.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Caller {
    /// The user name.
    pub user: String,
    /// The client's address.
    pub host: String,
}

/// The tables of the database `shardline`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VirtualTable {
    /// Long-running cluster jobs.
    Jobs,
    /// Data moves in progress.
    Moves,
    /// Shards.
    Shards,
    /// Sessions of this proxy.
    Sessions,
    /// Statement statistics of this proxy, by digest.
    TopSql,
    /// Slow statements of this proxy.
    SlowSql,
    /// Active alarms, and those resolved in the last few days.
    Alarms,
}

impl VirtualTable {
    /// Looks up a table by name, ignoring case.
    pub fn of(name: &str) -> Option<Self> {
        let all = [
            ("jobs", Self::Jobs),
            ("moves", Self::Moves),
            ("shards", Self::Shards),
            ("sessions", Self::Sessions),
            ("top_sql", Self::TopSql),
            ("slow_sql", Self::SlowSql),
            ("alarms", Self::Alarms),
        ];
        all.into_iter().find(|(known, _)| known.eq_ignore_ascii_case(name)).map(|(_, table)| table)
    }
}

/// A column of an [`OperationTable`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OperationColumn {
    /// The column name.
    pub name: String,
    /// Whether its values are numbers.
    pub is_number: bool,
}

/// The result set of an operation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OperationTable {
    /// The columns.
    pub columns: Vec<OperationColumn>,
    /// The rows, each with a value for every column; `None` is NULL.
    pub rows: Vec<Vec<Option<String>>>,
}

/// Why an operation was rejected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OperationRefusal {
    /// The cause of the rejection.
    pub reason: String,
    /// A suggested fix, if any.
    pub hint: Option<String>,
}
