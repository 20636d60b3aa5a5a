//! Plans: plain data that says where a statement runs and how its results are put
//! together. The text form (`Display`) is what `EXPLAIN SHARDING` and the golden
//! tests print.

mod account;
mod compute;
mod merge;
mod rehearsal;
mod session;
mod write;

pub use account::{AccountOptions, AccountStatement, Login, LoginMethod, Password, RoleChoice};
pub use compute::{
    Among, Apart, Carried, Compute, DERIVED_TABLE, Fetch, FetchColumn, First, Groups, Portion,
    Sought, Source, StandIn, Whole,
};
pub use merge::{
    AggregateColumn, Concatenation, Dispersion, Grouping, Merge, MergeFunction, Moments,
};
pub use rehearsal::{FilledIds, KeyColumn, Lookup, Outcome, Rehearsal};
pub use session::{
    Argument, Assignment, Filled, LockedTable, OperationRole, OperationTable, PreparedText,
    ResolveChoice, Routine, RoutineStatement, SessionList, TemporaryTable, TriggerStatement,
};
pub use write::{Affected, Follow, IndexRows, Write};

use shardline_model::id::{ShardId, TableId};
use std::ops::Range;

/// What is done with one statement.
#[derive(Clone, Debug, PartialEq)]
pub enum Plan {
    /// The whole statement on one shard; its result is streamed back undecoded.
    Single(Single),
    /// The same or an edited statement on several shards, merged.
    Scatter(Scatter),
    /// A read whose rows are brought to one server, which runs the rest.
    Compute(Box<Compute>),
    /// A write on several shards.
    Write(Write),
    /// A write that is done on copies of its rows, and then on the shards.
    Rehearse(Box<Rehearsal>),
    /// A schema change on all shards.
    Ddl(Ddl),
    /// Handled by the session.
    Session(SessionStatement),
    /// To be rewritten and planned again. The refusal applies where that is not possible.
    Rewrite(Rewrite, Refusal),
    /// Not run at all.
    Refuse(Refusal),
}

/// A statement that one shard answers.
#[derive(Clone, Debug, PartialEq)]
pub struct Single {
    /// Where.
    pub target: Target,
    /// What is sent.
    pub sql: ShardSql,
    /// What it does there.
    pub traits: Traits,
    /// Where its insert id comes from.
    pub insert_id: InsertId,
}

/// Which shard a [`Single`] runs on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    /// This one: it holds the rows.
    Shard(ShardId),
    /// Any: no table, or broadcast tables read without locks. The session's open
    /// transaction prefers a shard that it has already touched.
    Any,
}

/// The text for a shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ShardSql {
    /// The client's own bytes.
    Unchanged,
    /// The client's bytes with pieces replaced. Parameters (`?`) stay parameters when
    /// `keeps_parameters`; otherwise they were replaced by literals.
    Edited {
        /// The text.
        sql: Vec<u8>,
        /// Whether the text still holds all the statement's `?`, in order.
        keeps_parameters: bool,
    },
}

/// What a statement does to the data and to the session.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Traits {
    /// It changes rows.
    pub writes: bool,
    /// It takes row locks (`FOR UPDATE` and the like).
    pub locks: bool,
    /// It locks every row that it reads, so it opens no snapshot: what is read behind it in its
    /// transaction is as it is then.
    pub opens_no_snapshot: bool,
    /// It returns rows.
    pub returns_rows: bool,
    /// It assigns user variables (`:=`, `INTO @v`), or what FOUND_ROWS() says: read back after it
    /// ran.
    pub assigns_variables: bool,
    /// It asks for or gives up locks by name (GET_LOCK), which the session keeps on a connection of their own.
    pub locks_names: bool,
    /// It inserts one row or fails, so that the server's insert id is the value that it is sent.
    pub inserts_one_row: bool,
    /// Rows that its OFFSET passes over, which FOUND_ROWS() counts too.
    pub offset: u32,
}

/// A read on several shards.
#[derive(Clone, Debug, PartialEq)]
pub struct Scatter {
    /// The statement for each shard; parameters are already literals.
    pub parts: Vec<ShardStatement>,
    /// The same for any of them with `?` for the values, so that it is prepared once and not for each execution.
    pub prepared: Option<Box<PreparedPart>>,
    /// How the results become one.
    pub merge: Merge,
    /// What it does.
    pub traits: Traits,
    /// Why one shard was not enough, for EXPLAIN.
    pub reason: String,
}

/// What every shard of a [`Scatter`] may execute in place of its part.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PreparedPart {
    /// The text.
    pub sql: Vec<u8>,
    /// It has so many of the statement's parameters, from the first on; at least one.
    pub parameters: usize,
}

/// One shard's share of a statement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShardStatement {
    /// Where.
    pub shard: ShardId,
    /// What.
    pub sql: Vec<u8>,
}

/// What becomes of the bits of several numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BitFold {
    /// Those that all have.
    And,
    /// Those that any has.
    Or,
    /// Those that an odd number of them has.
    Xor,
}

/// A column of the shards' results.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ColumnRef {
    /// Counted from the first of the statement's own columns.
    Visible(usize),
    /// Counted from the first hidden column.
    Hidden(usize),
}

/// A column that is compared. For a character column `weight` holds
/// `WEIGHT_STRING(expr)` and `pad` the weight of one space under the same collation
/// (empty under NO PAD): the shorter weight is padded by it. Where `weight` is NULL or
/// absent, the values are compared by the column's type. NULL sorts first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SortColumn {
    /// The value.
    pub value: ColumnRef,
    /// Its weight, for what may be a string.
    pub weight: Option<ColumnRef>,
    /// The weight of the pad character.
    pub pad: Option<ColumnRef>,
}

/// One ORDER BY key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OrderKey {
    /// What is compared.
    pub column: SortColumn,
    /// DESC.
    pub descending: bool,
}

/// Where the insert id in the OK packet, and LAST_INSERT_ID(), come from.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum InsertId {
    /// No AUTO_INCREMENT column is filled: the session's value stays.
    #[default]
    None,
    /// The server's own AUTO_INCREMENT (a single table): take it from its OK packet.
    FromServer,
    /// The same, but LAST_INSERT_ID() stays where the server has generated none and tells another one.
    IfGenerated {
        /// That of the last row; 0 where it names none, or not as a value.
        named: u64,
        /// The one row may update another one, whose id is told then.
        may_update: bool,
    },
    /// The cluster's sequence; the first value given out by this statement.
    Generated(u64),
    /// The same where a row may meet one that is there, and not take its value.
    Offered {
        /// The first value.
        first: u64,
        /// How many there are.
        count: u64,
        /// The statement has `LAST_INSERT_ID(expr)`.
        is_set: bool,
    },
    /// The statement named the value: the OK packet shows it, LAST_INSERT_ID() stays.
    /// `high` is the largest one: the sequence must go on after it.
    Explicit {
        /// Value for the OK packet.
        shown: u64,
        /// Largest value in the statement.
        high: u64,
        /// The sequence's table.
        table: TableId,
        /// But for `LAST_INSERT_ID(expr)`, which the statement has.
        is_set: bool,
    },
}

/// What cannot be done, and what to do instead.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    /// MySQL error number; 1235 (not supported yet) unless one fits better.
    pub code: u16,
    /// What and why.
    pub reason: String,
    /// What to do instead.
    pub hint: String,
    /// The rewrite after which the statement could be planned.
    pub(crate) rewrite: Option<Rewrite>,
}

/// How the session must rewrite a statement before it can be planned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rewrite {
    /// Inline the views that span shards: [`crate::expand`].
    InlineViews,
    /// Run the first search of `WITH QUERY EXPANSION`: [`crate::search::Expansion`].
    ExpandSearch,
    /// Replace parameter markers by their values, which the plan contains.
    InlineParameters,
    /// Convert the text to UTF-8, so that its names can be looked up.
    ConvertNames,
}

/// A schema change. The sharding clauses are already taken out of `sql`.
#[derive(Clone, Debug, PartialEq)]
pub struct Ddl {
    /// What the catalog needs to know.
    pub kind: DdlKind,
    /// The statement for every shard.
    pub sql: Vec<u8>,
}

/// The schema changes that the catalog follows.
#[derive(Clone, Debug, PartialEq)]
#[expect(missing_docs, reason = "fields are named as in the grammar of their variant")]
pub enum DdlKind {
    /// CREATE DATABASE.
    CreateDatabase { name: String, if_not_exists: bool },
    /// ALTER DATABASE.
    AlterDatabase { name: String },
    /// DROP DATABASE.
    DropDatabase { name: String, if_exists: bool },
    /// CREATE TABLE with the declared kind, if any (clause, then comment; the rules
    /// of the catalog apply where both are absent).
    CreateTable {
        table: TableName,
        if_not_exists: bool,
        or_replace: bool,
        sharding: Option<ShardingClause>,
        like: Option<TableName>,
    },
    /// `CREATE TABLE .. SELECT`; the bytes of the query in the client's text.
    CreateTableAs {
        table: TableName,
        if_not_exists: bool,
        sharding: Option<ShardingClause>,
        filling: Filling,
        query: Range<usize>,
    },
    /// ALTER TABLE, CREATE INDEX, DROP INDEX; `renamed` when it also renames.
    AlterTable { table: TableName, renamed: Option<TableName> },
    /// `CREATE [UNIQUE] INDEX name ON table (columns) GLOBAL`.
    CreateGlobalIndex { table: TableName, name: String, columns: Vec<String>, unique: bool },
    /// DROP INDEX of one.
    DropGlobalIndex { table: TableName, name: String },
    /// ALTER TABLE that spreads the table anew; a background job when the statement does not wait. It is
    /// `commented` when the table's comment says so, which the servers are given afterwards.
    Reshard { table: TableName, sharding: ShardingClause, background: bool, commented: bool },
    /// DROP TABLE of one or more tables.
    DropTables { tables: Vec<TableName>, if_exists: bool },
    /// CREATE VIEW and ALTER VIEW; the body is what stands behind the name: the columns' names, AS and the SELECT.
    CreateView { view: TableName, there: WhereThere, materialized: bool, body: String },
    /// DROP VIEW of one or more views.
    DropViews { views: Vec<TableName>, if_exists: bool },
    /// TRUNCATE TABLE.
    TruncateTable { table: TableName },
    /// RENAME TABLE; pairs of old and new.
    RenameTables { pairs: Vec<(TableName, TableName)> },
}

/// How the rows of a query come to a new table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Filling {
    /// A key that is there twice is an error.
    Insert,
    /// `IGNORE`: the first row stays.
    Ignore,
    /// `REPLACE`: the last one stays.
    Replace,
}

/// What a statement that makes something does where something of that name is there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WhereThere {
    /// It is an error.
    Refused,
    /// `IF NOT EXISTS`: that stays.
    Kept,
    /// `OR REPLACE`.
    Replaced,
    /// `ALTER`: it is an error when nothing is there.
    Needed,
}

/// A table's full name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TableName {
    /// Its database (the session's when the statement gave none).
    pub database: String,
    /// Its name.
    pub table: String,
}

/// A parsed sharding clause.
#[derive(Clone, Debug, PartialEq)]
#[expect(missing_docs, reason = "fields are named as in the grammar of their variant")]
pub enum ShardingClause {
    /// `SHARD BY HASH (columns) [COLOCATE (table)]`.
    Hash { columns: Vec<String>, colocate: Option<TableName> },
    /// `SHARD BY RANGE (columns) [(VALUES LESS THAN (..) ON shard, ..)] [COLOCATE (table)]`.
    Range { columns: Vec<String>, units: Vec<RangeClauseUnit>, colocate: Option<TableName> },
    /// `SHARD BY LIST (columns) [(VALUES IN (..) ON shard, .. [, DEFAULT ON shard])] [COLOCATE (table)]`.
    List {
        columns: Vec<String>,
        units: Vec<ListClauseUnit>,
        default: Option<String>,
        colocate: Option<TableName>,
    },
    /// `BROADCAST`.
    Broadcast,
    /// `SINGLE [ON shard]`.
    Single { shard: Option<String> },
}

/// `VALUES LESS THAN (bound) ON shard`.
#[derive(Clone, Debug, PartialEq)]
pub struct RangeClauseUnit {
    /// Literals as SQL text, one for each column; None is MAXVALUE.
    pub less_than: Option<Vec<String>>,
    /// Shard name.
    pub shard: String,
}

/// `VALUES IN (..) ON shard`.
#[derive(Clone, Debug, PartialEq)]
pub struct ListClauseUnit {
    /// Keys: literals as SQL text, one for each column.
    pub values: Vec<Vec<String>>,
    /// Shard name.
    pub shard: String,
}

/// Definitions that a shard shows, but for what is the cluster's own.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Shown {
    /// SHOW TRIGGERS and SHOW CREATE TRIGGER.
    Triggers,
    /// SHOW TABLES.
    Tables,
    /// SHOW INDEX of a table.
    Indexes(TableName),
    /// SHOW COLUMNS of a table, and DESCRIBE.
    Columns(TableName),
    /// SHOW CREATE VIEW.
    View(TableName),
    /// SHOW CREATE FUNCTION.
    Function(TableName),
}

/// Statements that the session handles itself.
#[derive(Clone, Debug, PartialEq)]
#[expect(missing_docs, reason = "fields are named as in the grammar of their variant")]
pub enum SessionStatement {
    /// `USE db`.
    Use { database: String },
    /// `SET ...`, as a list in the statement's order.
    Set { assignments: Vec<Assignment> },
    /// `BEGIN`, `START TRANSACTION ...`; the characteristics are in the text.
    Begin { read_only: bool, consistent_snapshot: bool },
    /// `COMMIT [AND CHAIN] [RELEASE]`.
    Commit { chain: bool, release: bool },
    /// `ROLLBACK [AND CHAIN] [RELEASE]`.
    Rollback { chain: bool, release: bool },
    /// `SAVEPOINT name`.
    Savepoint { name: String },
    /// `ROLLBACK TO [SAVEPOINT] name`.
    RollbackTo { name: String },
    /// `RELEASE SAVEPOINT name`.
    ReleaseSavepoint { name: String },
    /// `PREPARE name FROM text`; names are lower case.
    Prepare {
        /// The statement's name.
        name: String,
        /// Its text.
        text: PreparedText,
    },
    /// `EXECUTE name [USING ..]`.
    Execute {
        /// The statement's name.
        name: String,
        /// A value for each `?`.
        arguments: Vec<Argument>,
    },
    /// `EXECUTE IMMEDIATE text [USING ..]`.
    ExecuteImmediate {
        /// The statement's text.
        text: PreparedText,
        /// A value for each `?`.
        arguments: Vec<Argument>,
    },
    /// `SET STATEMENT name = value, .. FOR statement`.
    SetFor {
        /// What holds for the statement alone.
        assignments: Vec<Assignment>,
        /// Its place in the text, in bytes.
        statement: std::ops::Range<usize>,
    },
    /// `DEALLOCATE | DROP PREPARE name`.
    Deallocate {
        /// The statement's name.
        name: String,
    },
    /// `LOCK TABLES`; how long to wait, in seconds.
    LockTables {
        /// The tables.
        tables: Vec<LockedTable>,
        /// `WAIT n`, or 0 for `NOWAIT`.
        wait_s: Option<u64>,
    },
    /// `FLUSH TABLES WITH READ LOCK`.
    LockEverything,
    /// `UNLOCK TABLES`.
    UnlockTables,
    /// `FLUSH TABLES`: nothing is kept open by name. `FLUSH PRIVILEGES`: rights are always those of now.
    FlushTables,
    /// ANALYZE, OPTIMIZE, CHECK and REPAIR of tables: the text is sent to all shards.
    MaintainTables { tables: Vec<TableName> },
    /// `CHECKSUM TABLE`: the text is sent to all shards.
    ChecksumTables { tables: Vec<TableName> },
    /// `KILL [CONNECTION | QUERY] id`.
    Kill { id: u64, query_only: bool },
    /// `SHOW DATABASES | SCHEMAS [LIKE ..]`.
    ShowDatabases { like: Option<String> },
    /// `SHOW CREATE TABLE t`: run on a shard, the sharding clause added to the answer.
    ShowCreateTable { table: TableName },
    /// `SHOW WARNINGS` / `SHOW ERRORS` with their LIMIT, and the counting form.
    ShowWarnings { errors_only: bool, count_only: bool, offset: u64, limit: Option<u64> },
    /// `SHOW [FULL] PROCESSLIST` and `SHOW SESSIONS`.
    ShowSessions(SessionList),
    /// `SHOW [GLOBAL | SESSION] STATUS [LIKE ..]`.
    ShowStatus { like: Option<String> },
    /// `SHOW [GLOBAL | SESSION] VARIABLES LIKE 'shard..'`: Shardline's own.
    ShowVariables { global: bool, like: String },
    /// CREATE, ALTER, DROP and RENAME USER, GRANT and REVOKE.
    Account(Box<AccountStatement>),
    /// CREATE TEMPORARY TABLE and DROP TEMPORARY TABLE.
    Temporary(Box<TemporaryTable>),
    /// CREATE and DROP of functions and procedures.
    Routine(Box<RoutineStatement>),
    /// CREATE and DROP of triggers.
    Trigger(Box<TriggerStatement>),
    /// SHOW of definitions that are the cluster's own in part: any shard answers the text.
    ShowDefinitions(Shown),
    /// `SHOW .. WHERE ..` whose condition no shard can apply by itself: the texts before and behind WHERE.
    ShowWhere { show: Vec<u8>, condition: Vec<u8> },
    /// `CALL procedure(..)`.
    Call { name: TableName },
    /// A compound statement or SIGNAL that no procedure is around: a program of its own.
    Program,
    /// `SHOW GRANTS [FOR user]`; None for the session's own.
    ShowGrants { user: Option<String> },
    /// `SHOW TABLE STATUS [FROM db] ..`: the text is sent to all shards.
    ShowTableStatus { database: Option<String> },
    /// `SHOW SHARDS`.
    ShowShards,
    /// `SHOW TRANSACTIONS`: those over several shards that are not done with.
    ShowTransactions,
    /// `SHOW TRANSACTION STATUS ['xid']`: what became of one; without an xid of the
    /// session's last one.
    ShowTransactionStatus { xid: Option<String> },
    /// `CALL shardline.txn_resolve('xid', 'choice' [, shard])`.
    TransactionResolve { xid: String, choice: ResolveChoice, shard: Option<String> },
    /// `SHOW JOBS`.
    ShowJobs,
    /// `CALL shardline.procedure(..)`: an operation on the cluster; its arguments as texts.
    CallOperation { procedure: String, arguments: Vec<String> },
    /// A query that reads tables of the database `shardline`; where they stand in its text.
    ReadOperations { tables: Vec<OperationTable> },
    /// `EXPLAIN SHARDING statement`: the byte range of the inner statement.
    ExplainSharding { statement: Range<usize> },
}
