//! Plans: plain data that describes where a statement runs and how its results are combined.
//! `EXPLAIN SHARDING` and the golden tests print their `Display` form.

mod account;
mod compute;
mod exact_match;
mod lookup;
mod merge;
mod row_choice;
mod session;
mod staged_write;
mod write;

pub use account::{AccountOptions, AccountStatement, Login, LoginMethod, Password, RoleChoice};
pub use compute::{
    AliasedCopies, CallArgument, Compute, DERIVED_TABLE, Fetch, FetchColumn, FullCopyLocation,
    FunctionCall, KeyedColumn, MergedGroupsTable, ReferenceScan, SemiJoinSource, TempTableSpec,
    TopRows, UncorrelatedSubquery,
};
pub use exact_match::ExactMatch;
pub use lookup::{IndexRoute, KeyLiteral, KeyOwner, SemiJoinFilter, timestamp_condition};
pub use merge::{
    AggregateColumn, Concatenation, Dispersion, Grouping, Merge, MergeFunction, Moments,
};
pub use row_choice::{ChosenRows, KeyedStatements, LocatedRows, RowChoice, RowLocator, shard_tag};
pub use session::{
    Argument, Assignment, Filled, LockedTable, OperationRole, OperationTable, PreparedText,
    ResolveChoice, Routine, RoutineStatement, SessionList, ShowTarget, TemporaryTable,
    TriggerStatement,
};
pub use shardline_value::ColumnCodec;
pub use staged_write::{
    ConflictProbe, Conflicts, FilledIds, IdSource, IndexLookup, KeyColumn, RowDelta, StagedWrite,
};
pub use write::{AffectedRows, IndexMaintenance, IndexRows, UpsertAttempt, Write, WriteEffects};

use shardline_model::id::{ShardId, TableId};
use std::ops::Range;

/// How one statement is executed.
#[derive(Clone, Debug, PartialEq)]
pub enum Plan {
    /// The whole statement on one shard; its result is streamed back undecoded.
    Single(Single),
    /// A read on several shards, possibly rewritten, whose results are merged.
    Scatter(Scatter),
    /// A read whose input rows are materialized on one server, which runs the query.
    Compute(Box<Compute>),
    /// A write that is pushed down to several shards.
    Write(Write),
    /// A staged write: it runs on copies of the rows, then the changes are applied to the shards.
    StagedWrite(Box<StagedWrite>),
    /// A write whose steps the proxy runs, since no server can enforce its constraints or fire its triggers.
    Steps(std::sync::Arc<crate::write_plan::WritePlan>),
    /// A schema change on all shards.
    Ddl(Ddl),
    /// Handled by the session.
    Session(SessionStatement),
    /// To be rewritten and planned again. The refusal applies where that is not possible.
    Rewrite(Rewrite, Refusal),
    /// Refused with an error.
    Refuse(Refusal),
}

/// A statement that runs on one shard.
#[derive(Clone, Debug, PartialEq)]
pub struct Single {
    /// The shard to run on.
    pub target: Target,
    /// The SQL text to send.
    pub sql: ShardSql,
    /// The statement's side effects.
    pub traits: StatementTraits,
    /// Where its insert id comes from.
    pub insert_id: InsertId,
}

/// Which shard a [`Single`] runs on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    /// The shard that holds the rows.
    Shard(ShardId),
    /// Any shard: the statement has no table, or reads broadcast tables without locks. An open
    /// transaction prefers a shard that it already uses.
    Any,
}

/// The SQL text sent to a shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ShardSql {
    /// The client's own bytes.
    Unchanged,
    /// The client's bytes with some tokens replaced.
    Edited {
        /// The rewritten SQL text.
        sql: Vec<u8>,
        /// Whether all `?` parameters remain, in order; otherwise literals replaced them.
        keeps_parameters: bool,
    },
}

/// What a statement does to the data and to the session.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StatementTraits {
    /// It changes rows.
    pub writes: bool,
    /// It takes row locks (`FOR UPDATE` and the like).
    pub locks: bool,
    /// `locks` is set only because it uses a sequence. It reads its tables from a snapshot.
    pub locks_only_sequences: bool,
    /// It advances or sets a sequence.
    pub changes_sequence: bool,
    /// It locks every row that it reads, so it opens no snapshot: later reads in the transaction
    /// see the data as of their own start.
    pub opens_no_snapshot: bool,
    /// It returns rows.
    pub returns_rows: bool,
    /// It sets user variables (`:=`, `INTO @v`) or FOUND_ROWS(), which are read back afterwards.
    pub assigns_variables: bool,
    /// It acquires or releases named locks (GET_LOCK), which use a dedicated connection.
    pub locks_names: bool,
    /// It inserts exactly one row or fails, so the server's insert id is the value sent.
    pub inserts_one_row: bool,
    /// Number of rows skipped by OFFSET, which FOUND_ROWS() includes.
    pub offset: u32,
}

/// A read on several shards.
#[derive(Clone, Debug, PartialEq)]
pub struct Scatter {
    /// The statement for each shard; parameters are already literals.
    pub parts: Vec<ShardStatement>,
    /// A parameterized form of the parts, so that it is prepared once and reused.
    pub prepared: Option<Box<PreparedPart>>,
    /// Finds and locks the rows of a locking read with LIMIT.
    pub choice: Option<Box<RowChoice>>,
    /// Finds the shards of a locking read by unique key.
    pub locator: Option<Box<RowLocator>>,
    /// How the shards' results are merged.
    pub merge: Merge,
    /// The statement's side effects.
    pub traits: StatementTraits,
    /// Why one shard was not enough, for EXPLAIN.
    pub reason: String,
}

impl Scatter {
    /// Builds an internal read that returns the rows of all parts, in no particular order.
    pub fn step(parts: Vec<ShardStatement>) -> Self {
        let (merge, traits, reason) = Default::default();
        Self { parts, prepared: None, choice: None, locator: None, merge, traits, reason }
    }
}

/// A prepared statement that any shard of a [`Scatter`] may execute instead of its part.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PreparedPart {
    /// The SQL text, with `?` placeholders.
    pub sql: Vec<u8>,
    /// How many of the client statement's leading parameters it uses; at least 1.
    pub parameters: usize,
}

/// One shard's share of a statement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShardStatement {
    /// The shard to run on.
    pub shard: ShardId,
    /// The SQL text to send.
    pub sql: Vec<u8>,
}

impl ShardStatement {
    /// Adds a condition to a query whose WHERE clause, if it has one, starts at byte `head`. `hint`
    /// follows the table name.
    pub fn with_condition(&self, head: usize, hint: &str, condition: &[u8]) -> Self {
        let (head, rest) = self.sql.split_at(head.min(self.sql.len()));
        let (and, rest) = rest.strip_prefix(b" WHERE ").map_or(("", rest), |rest| (" AND ", rest));
        let sql = [head, hint.as_bytes(), b" WHERE ", condition, and.as_bytes(), rest].concat();
        Self { shard: self.shard, sql }
    }
}

/// The operator of a bitwise aggregate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BitFold {
    /// BIT_AND.
    And,
    /// BIT_OR.
    Or,
    /// BIT_XOR.
    Xor,
}

/// A column of the shards' results.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ColumnRef {
    /// Zero-based index among the client's columns.
    Visible(usize),
    /// Zero-based index among the hidden columns.
    Hidden(usize),
}

/// A column used in comparisons. For a character column, `weight` holds `WEIGHT_STRING(expr)` and
/// `pad` the weight of a space in the same collation (empty for NO PAD), which pads the shorter
/// weight. If `weight` is NULL or absent, values are compared by the column's type. NULL sorts
/// first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SortColumn {
    /// The column that holds the value.
    pub value: ColumnRef,
    /// The column that holds the collation weight, if the value may be a string.
    pub weight: Option<ColumnRef>,
    /// The weight of the pad character.
    pub pad: Option<ColumnRef>,
}

/// One ORDER BY key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OrderKey {
    /// The column to sort by.
    pub column: SortColumn,
    /// Whether the order is descending.
    pub descending: bool,
}

/// Where the insert id in the OK packet, and LAST_INSERT_ID(), come from.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum InsertId {
    /// No AUTO_INCREMENT column is filled; the session's value is unchanged.
    #[default]
    None,
    /// The server's own AUTO_INCREMENT (a single table): take it from its OK packet.
    FromServer,
    /// Like `FromServer`, but LAST_INSERT_ID() changes only if the server generated the id.
    IfGenerated {
        /// The last row's explicit id; 0 if it has none or it is not a constant.
        named: u64,
        /// The single row may update an existing one, whose id the server then reports.
        may_update: bool,
    },
    /// From the cluster's sequence: the first id that this statement generates.
    Generated(u64),
    /// Like `Generated`, but a row may hit a duplicate key and leave its id unused.
    Offered {
        /// The first id.
        first: u64,
        /// The length of the range from the first id to the last.
        count: u64,
        /// The statement has `LAST_INSERT_ID(expr)`.
        is_set: bool,
    },
    /// The statement supplies the ids. The OK packet reports one and LAST_INSERT_ID() is unchanged.
    /// The sequence must advance past `high`.
    Explicit {
        /// Value for the OK packet.
        shown: u64,
        /// Largest value in the statement.
        high: u64,
        /// The sequence's table.
        table: TableId,
        /// The statement has `LAST_INSERT_ID(expr)`, which does change LAST_INSERT_ID().
        is_set: bool,
    },
}

/// An error for a statement that the router rejects, with a hint for the client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    /// MySQL error number; 1235 (not supported yet) unless one fits better.
    pub code: u16,
    /// What was refused and why.
    pub reason: String,
    /// What to do instead.
    pub hint: String,
    /// The rewrite after which the statement could be planned.
    pub(crate) rewrite: Option<Rewrite>,
    /// Whether it applies only if the write has no [`Plan::Steps`].
    pub(crate) needs_steps: bool,
}

/// How the session must rewrite a statement before it can be planned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rewrite {
    /// Inline the views that span shards: [`crate::expand`].
    InlineViews,
    /// Run the first search of `WITH QUERY EXPANSION`: [`crate::search::QueryExpansion`].
    ExpandSearch,
    /// Replace parameter markers by their values, which the plan contains.
    InlineParameters,
    /// Convert the text to UTF-8, so that its names can be looked up.
    ConvertNames,
    /// Resolve its executable comments: [`crate::normalize`].
    Normalize,
    /// Run the stored functions with side effects first: [`crate::side_effects`].
    CallFunctions,
    /// Set the variables that its hints name: [`crate::variable_hints`].
    SetVariables,
    /// Hide the rows of `information_schema` that the account may not see.
    FilterSystemTables,
}

/// A schema change. The sharding clauses are already removed from `sql`.
#[derive(Clone, Debug, PartialEq)]
pub struct Ddl {
    /// The kind of change and the objects that it affects.
    pub kind: DdlKind,
    /// The statement for every shard.
    pub sql: Vec<u8>,
}

/// The kinds of schema change that the catalog tracks.
#[derive(Clone, Debug, PartialEq)]
#[expect(missing_docs, reason = "fields are named as in the grammar of their variant")]
pub enum DdlKind {
    /// CREATE DATABASE.
    CreateDatabase { name: String, if_not_exists: bool },
    /// ALTER DATABASE.
    AlterDatabase { name: String },
    /// DROP DATABASE.
    DropDatabase { name: String, if_exists: bool },
    /// CREATE TABLE. `sharding` is from a clause or comment; if None, the catalog's rules apply.
    CreateTable {
        table: TableName,
        if_not_exists: bool,
        or_replace: bool,
        sharding: Option<ShardingClause>,
        like: Option<TableName>,
    },
    /// `CREATE TABLE .. SELECT`; `query` is a byte range in the client's SQL text.
    CreateTableAs {
        table: TableName,
        if_not_exists: bool,
        sharding: Option<ShardingClause>,
        filling: DuplicateHandling,
        query: Range<usize>,
    },
    /// ALTER TABLE, CREATE INDEX, DROP INDEX; `renamed` when it also renames.
    AlterTable { table: TableName, renamed: Option<TableName> },
    /// `CREATE [UNIQUE] INDEX name ON table (columns) GLOBAL`.
    CreateGlobalIndex { table: TableName, name: String, columns: Vec<String>, unique: bool },
    /// DROP INDEX of a global index.
    DropGlobalIndex { table: TableName, name: String },
    /// ALTER TABLE that reshards the table; with `background` it does not wait for the job. With
    /// `commented`, the clause is in the table COMMENT, which is set on the servers afterwards.
    Reshard { table: TableName, sharding: ShardingClause, background: bool, commented: bool },
    /// DROP TABLE of one or more tables.
    DropTables { tables: Vec<TableName>, if_exists: bool },
    /// CREATE VIEW and ALTER VIEW; `body` follows the name: column list, AS and the SELECT.
    CreateView { view: TableName, there: IfExists, algorithm: Option<&'static str>, body: String },
    /// DROP VIEW of one or more views.
    DropViews { views: Vec<TableName>, if_exists: bool },
    /// TRUNCATE TABLE.
    TruncateTable { table: TableName },
    /// RENAME TABLE; pairs of old and new.
    RenameTables { pairs: Vec<(TableName, TableName)> },
}

/// How `CREATE TABLE .. SELECT` handles duplicate keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DuplicateHandling {
    /// A duplicate key is an error.
    Insert,
    /// `IGNORE`: the first row is kept.
    Ignore,
    /// `REPLACE`: the last row is kept.
    Replace,
}

/// What a CREATE or ALTER does if the object already exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IfExists {
    /// Plain `CREATE`: an existing object is an error.
    Refused,
    /// `IF NOT EXISTS`: the existing object is kept.
    Kept,
    /// `OR REPLACE`.
    Replaced,
    /// `ALTER`: a missing object is an error.
    Needed,
}

/// A table's full name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TableName {
    /// The database; the session's current one if the name was unqualified.
    pub database: String,
    /// The unqualified table name.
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
        /// The prepared statement's name.
        name: String,
        /// The source of the SQL text.
        text: PreparedText,
    },
    /// `EXECUTE name [USING ..]`.
    Execute {
        /// The prepared statement's name.
        name: String,
        /// A value for each `?`.
        arguments: Vec<Argument>,
    },
    /// `EXECUTE IMMEDIATE text [USING ..]`.
    ExecuteImmediate {
        /// The source of the SQL text.
        text: PreparedText,
        /// A value for each `?`.
        arguments: Vec<Argument>,
    },
    /// `SET STATEMENT name = value, .. FOR statement`.
    SetFor {
        /// Assignments that apply to the inner statement only.
        assignments: Vec<Assignment>,
        /// The byte range of the inner statement.
        statement: std::ops::Range<usize>,
    },
    /// `DEALLOCATE | DROP PREPARE name`.
    Deallocate {
        /// The prepared statement's name.
        name: String,
    },
    /// `LOCK TABLES`.
    LockTables {
        /// The tables to lock.
        tables: Vec<LockedTable>,
        /// Timeout in seconds: `WAIT n`, or 0 for `NOWAIT`.
        wait_s: Option<u64>,
    },
    /// `FLUSH TABLES WITH READ LOCK`.
    LockEverything,
    /// `UNLOCK TABLES`.
    UnlockTables,
    /// `FLUSH TABLES` and `FLUSH PRIVILEGES`: no table is kept open, and privileges are current.
    FlushTables,
    /// ANALYZE, OPTIMIZE, CHECK and REPAIR of tables: the text is sent to all shards.
    MaintainTables { tables: Vec<TableName> },
    /// `CHECKSUM TABLE`: the text is sent to all shards.
    ChecksumTables { tables: Vec<TableName> },
    /// `KILL [CONNECTION | QUERY] id`.
    Kill { id: u64, query_only: bool },
    /// `SHOW DATABASES | SCHEMAS [LIKE ..]`.
    ShowDatabases { like: Option<String> },
    /// `SHOW CREATE TABLE t`: runs on one shard; the proxy adds the sharding clause.
    ShowCreateTable { table: TableName },
    /// `SHOW WARNINGS` and `SHOW ERRORS`, with LIMIT or COUNT(*).
    ShowWarnings { errors_only: bool, count_only: bool, offset: u64, limit: Option<u64> },
    /// `SHOW [FULL] PROCESSLIST` and `SHOW SESSIONS`.
    ShowSessions(SessionList),
    /// `SHOW [GLOBAL | SESSION] STATUS [LIKE ..]`.
    ShowStatus { like: Option<String> },
    /// `SHOW [GLOBAL | SESSION] VARIABLES LIKE 'shardline..'`: Shardline's own variables.
    ShowVariables { global: bool, like: String },
    /// CREATE, ALTER, DROP and RENAME USER, GRANT and REVOKE.
    Account(Box<AccountStatement>),
    /// CREATE TEMPORARY TABLE and DROP TEMPORARY TABLE.
    Temporary(Box<TemporaryTable>),
    /// CREATE and DROP of functions and procedures.
    Routine(Box<RoutineStatement>),
    /// CREATE and DROP of triggers.
    Trigger(Box<TriggerStatement>),
    /// A statement that defines or shows events. The session parses it.
    Event,
    /// HANDLER. The session parses it.
    Handler,
    /// A SHOW of schema objects: any shard runs it, and the proxy adjusts the result.
    ShowDefinitions(ShowTarget),
    /// `SHOW .. WHERE ..` whose condition one shard cannot evaluate, split at WHERE.
    ShowWhere { show: Vec<u8>, condition: Vec<u8> },
    /// `CALL procedure(..)`.
    Call { name: TableName },
    /// A compound statement or SIGNAL outside a stored procedure.
    Program,
    /// `SHOW GRANTS [FOR user]`; None means the current user.
    ShowGrants { user: Option<String> },
    /// `SHOW CREATE USER [user]`; None means the current user.
    ShowCreateUser { user: Option<String> },
    /// `SHOW TABLE STATUS [FROM db] ..`: the text is sent to all shards.
    ShowTableStatus { database: Option<String> },
    /// `SHOW SHARDS`.
    ShowShards,
    /// `SHOW TRANSACTIONS`: unfinished distributed transactions.
    ShowTransactions,
    /// `SHOW TRANSACTION STATUS ['xid']`: a transaction's outcome; by default the session's last.
    ShowTransactionStatus { xid: Option<String> },
    /// `CALL shardline.txn_resolve('xid', 'choice' [, shard])`.
    TransactionResolve { xid: String, choice: ResolveChoice, shard: Option<String> },
    /// `SHOW MASTER STATUS`, or with `files`, `SHOW BINARY LOGS`.
    ShowBinlog { files: bool },
    /// `SHOW BINLOG EVENTS`. An empty name means the oldest file.
    ShowBinlogEvents { file: String, from: u64, skipped: u64, limit: u64 },
    /// `PURGE BINARY LOGS TO`.
    PurgeBinlogTo { file: String },
    /// `PURGE BINARY LOGS BEFORE`, with the text of its expression.
    PurgeBinlogBefore { time: Vec<u8> },
    /// `SHOW JOBS`.
    ShowJobs,
    /// `CALL shardline.procedure(..)`: a cluster operation, with its arguments as strings.
    CallOperation { procedure: String, arguments: Vec<String> },
    /// A query on tables of the `shardline` database, with their positions in the SQL text.
    ReadOperations { tables: Vec<OperationTable> },
    /// `EXPLAIN SHARDING statement`: the byte range of the inner statement.
    ExplainSharding { statement: Range<usize> },
    /// `EXPLAIN ANALYZE SHARDING statement`, which runs the statement in that byte range.
    AnalyzeSharding { statement: Range<usize> },
}

impl Plan {
    /// Whether it reads or changes existing rows on more than one shard.
    pub fn is_scatter(&self) -> bool {
        match self {
            Plan::Scatter(scatter) => scatter.parts.len() > 1,
            Plan::Compute(compute) => compute.shards().into_iter().nth(1).is_some(),
            Plan::StagedWrite(write) => write.compute.shards().into_iter().nth(1).is_some(),
            Plan::Write(write) => {
                let is_insert = !write.rows.is_empty() || write.load.is_some() || !write.locks_rows;
                !is_insert && write.affected == AffectedRows::Sum && write.parts.len() > 1
            }
            Plan::Single(_)
            | Plan::Ddl(_)
            | Plan::Session(_)
            | Plan::Steps(_)
            | Plan::Rewrite(..)
            | Plan::Refuse(_) => false,
        }
    }
}
