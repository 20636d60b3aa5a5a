//! Components of the statements that a session executes itself.

use super::{DuplicateHandling, TableName};
use shardline_model::details::{RowEvent, TriggerOrder};
use shardline_model::function::FunctionDependencies;
use std::ops::Range;

/// SHOW statements that a shard answers and the proxy adjusts for the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ShowTarget {
    /// SHOW TRIGGERS and SHOW CREATE TRIGGER.
    Triggers,
    /// SHOW TABLES.
    Tables,
    /// SHOW OPEN TABLES.
    OpenTables,
    /// SHOW PROCEDURE STATUS, and the like for functions and packages.
    Routines,
    /// SHOW INDEX of a table.
    Indexes(TableName),
    /// SHOW COLUMNS of a table, and DESCRIBE.
    Columns(TableName),
    /// SHOW CREATE VIEW.
    View(TableName),
    /// SHOW CREATE FUNCTION.
    Function(TableName),
}

/// Which session list to show.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SessionList {
    /// SHOW PROCESSLIST.
    Processes {
        /// FULL: show untruncated statements.
        full: bool,
    },
    /// SHOW SESSIONS: also shows why each session holds shard connections.
    Sessions,
}

/// The kind of a stored routine. Every shard has its definition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Routine {
    /// A stored function, which the servers execute.
    Function,
    /// A stored procedure, which the session executes; the servers only store its text.
    Procedure,
}

impl Routine {
    /// Returns the SQL keyword.
    pub fn word(self) -> &'static str {
        match self {
            Routine::Function => "FUNCTION",
            Routine::Procedure => "PROCEDURE",
        }
    }
}

/// CREATE and DROP of functions and procedures.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RoutineStatement {
    /// CREATE FUNCTION or CREATE PROCEDURE.
    Create {
        /// Function or procedure.
        routine: Routine,
        /// The routine's name.
        name: TableName,
        /// IF NOT EXISTS.
        if_not_exists: bool,
        /// OR REPLACE.
        or_replace: bool,
        /// The byte range of the statement from the keyword FUNCTION or PROCEDURE onwards.
        text: Range<usize>,
        /// A function's dependencies; None for a procedure.
        uses: Option<Box<FunctionDependencies>>,
    },
    /// DROP FUNCTION or DROP PROCEDURE.
    Drop {
        /// Function or procedure.
        routine: Routine,
        /// The routine's name.
        name: TableName,
        /// IF EXISTS.
        if_exists: bool,
    },
}

/// CREATE and DROP of triggers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TriggerStatement {
    /// CREATE TRIGGER.
    Create {
        /// The trigger's name.
        name: TableName,
        /// The table that it is defined on.
        table: TableName,
        /// IF NOT EXISTS.
        if_not_exists: bool,
        /// The text from BEFORE or AFTER up to the body.
        event: String,
        /// The `NEW` columns that the body assigns.
        assigned: Vec<String>,
        /// OR REPLACE.
        or_replace: bool,
        /// Whether it is a BEFORE trigger, and its event.
        timing: (bool, RowEvent),
        /// FOLLOWS or PRECEDES.
        order: Option<TriggerOrder>,
        /// The trigger body.
        body: String,
    },
    /// DROP TRIGGER.
    Drop {
        /// The trigger's name.
        name: TableName,
        /// IF EXISTS.
        if_exists: bool,
    },
}

/// CREATE TEMPORARY TABLE and DROP TEMPORARY TABLE.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TemporaryTable {
    /// CREATE TEMPORARY TABLE.
    Create {
        /// The table's name.
        table: TableName,
        /// OR REPLACE: a temporary table of that name is dropped first.
        or_replace: bool,
        /// IF NOT EXISTS.
        if_not_exists: bool,
        /// The query that populates the table, if any.
        filled: Option<Filled>,
        /// The statement's text without that query.
        sql: Vec<u8>,
    },
    /// DROP TEMPORARY TABLE.
    Drop {
        /// The tables to drop.
        tables: Vec<TableName>,
        /// IF EXISTS.
        if_exists: bool,
    },
}

/// The query of CREATE TABLE .. SELECT.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Filled {
    /// How duplicate keys are handled.
    pub filling: DuplicateHandling,
    /// The query's byte range in the statement.
    pub query: Range<usize>,
}

/// A table in LOCK TABLES.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LockedTable {
    /// The table's name.
    pub name: TableName,
    /// A WRITE lock, which also blocks readers.
    pub writes: bool,
}

/// A reference to a table of the `shardline` database in a query.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OperationTable {
    /// The byte range of `shardline.table`.
    pub place: Range<usize>,
    /// The table's name, lower case.
    pub name: String,
    /// How the name is used.
    pub role: OperationRole,
}

/// How a table name is used in a query.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OperationRole {
    /// A table reference with an alias.
    Named,
    /// A table reference without an alias.
    Plain,
    /// The qualifier of a column.
    Qualifier,
}

/// How to resolve changes that cannot be compensated because the rows were modified again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResolveChoice {
    /// Keep the rows as they are.
    Keep,
    /// Restore the rows to their state before the transaction.
    Restore,
    /// Restore only the rows that were not modified again.
    Merge,
}

/// Where PREPARE takes the text from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PreparedText {
    /// A string.
    Literal(String),
    /// A user variable, without its `@`.
    Variable(String),
    /// An expression.
    Expression(String),
}

/// A value of EXECUTE .. USING.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Argument {
    /// A user variable, without its `@`.
    Variable(String),
    /// A literal, as written.
    Literal(String),
    /// Any other expression.
    Expression(String),
}

/// One assignment of SET.
#[derive(Clone, Debug, PartialEq)]
#[expect(missing_docs, reason = "fields are named as in the grammar of their variant")]
pub enum Assignment {
    /// `@name = expr`.
    UserVariable { name: String, value: String },
    /// `[@@][SESSION|LOCAL] name = expr`. Names are lower case. `DEFAULT` is kept as text.
    Session { name: String, value: String },
    /// `GLOBAL name = expr`.
    Global { name: String, value: String },
    /// `NAMES charset [COLLATE c]` or `CHARACTER SET charset`; None for DEFAULT.
    Names { charset: Option<String>, collation: Option<String>, character_set_only: bool },
    /// `[SESSION | GLOBAL] TRANSACTION ...`; `next_only` without a scope word.
    Transaction { next_only: bool, global: bool, characteristics: String },
}
