//! The parts of statements that a session does itself.

use super::{Filling, TableName};
use shardline_model::function::Uses;
use std::ops::Range;

/// Which list of sessions is asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SessionList {
    /// SHOW PROCESSLIST, with whole statements if `full`.
    Processes {
        /// FULL.
        full: bool,
    },
    /// SHOW SESSIONS: the same with why sessions keep connections to shards.
    Sessions,
}

/// A stored program that every shard has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Routine {
    /// One that looks at no table: each server runs it.
    Function,
    /// Sessions run it; the servers keep its text.
    Procedure,
}

impl Routine {
    /// The word for it in SQL.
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
    /// It makes one.
    Create {
        /// What it makes.
        routine: Routine,
        /// Its name.
        name: TableName,
        /// It may be there.
        if_not_exists: bool,
        /// It takes the place of one that is there.
        or_replace: bool,
        /// The bytes of the statement from the word FUNCTION or PROCEDURE on.
        text: Range<usize>,
        /// What a function uses.
        uses: Option<Box<Uses>>,
    },
    /// It drops one.
    Drop {
        /// What it drops.
        routine: Routine,
        /// Its name.
        name: TableName,
        /// It may be missing.
        if_exists: bool,
    },
}

/// CREATE and DROP of triggers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TriggerStatement {
    /// It makes one.
    Create {
        /// Its name.
        name: TableName,
        /// The table whose rows it sees.
        table: TableName,
        /// It may be there.
        if_not_exists: bool,
        /// From BEFORE or AFTER to the body.
        event: String,
        /// The columns of the new row that it gives values.
        assigned: Vec<String>,
        /// A function in it that says something else on each server.
        unsteady: Option<String>,
        /// What it does.
        body: String,
    },
    /// It drops one.
    Drop {
        /// Its name.
        name: TableName,
        /// It may be missing.
        if_exists: bool,
    },
}

/// CREATE TEMPORARY TABLE and DROP TEMPORARY TABLE.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TemporaryTable {
    /// It makes one.
    Create {
        /// The table.
        table: TableName,
        /// A temporary table of that name is dropped before.
        or_replace: bool,
        /// One that is there already stays.
        if_not_exists: bool,
        /// The query whose rows it gets.
        filled: Option<Filled>,
        /// The statement's text without that query.
        sql: Vec<u8>,
    },
    /// It drops some.
    Drop {
        /// The tables.
        tables: Vec<TableName>,
        /// Tables that are not there make no error.
        if_exists: bool,
    },
}

/// The query of CREATE TABLE .. SELECT.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Filled {
    /// What happens to rows with the same keys.
    pub filling: Filling,
    /// Where it stands in the statement's text.
    pub query: Range<usize>,
}

/// A table in LOCK TABLES.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LockedTable {
    /// Its name.
    pub name: TableName,
    /// Whether others may not even read it.
    pub writes: bool,
}

/// A table of the database `shardline` in a query's text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OperationTable {
    /// The bytes of `shardline.table`.
    pub place: Range<usize>,
    /// The table's name, lower case.
    pub name: String,
    /// What stands there.
    pub role: OperationRole,
}

/// What a name of a table stands for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OperationRole {
    /// The table, with a name of its own behind it.
    Named,
    /// The table.
    Plain,
    /// The qualifier of a column.
    Qualifier,
}

/// What to do with changes that cannot be undone since others changed the rows after them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResolveChoice {
    /// The rows stay as they are.
    Keep,
    /// They become as they were before the transaction.
    Restore,
    /// Rows that nobody changed since become as they were before the transaction; the others
    /// stay as they are.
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
