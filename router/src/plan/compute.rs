//! Compute plans: queries that one server runs on rows fetched from the shards.

use super::{
    InsertId, RowChoice, Scatter, SemiJoinFilter, ShardSql, ShardStatement, Single,
    StatementTraits, TableName, Target,
};
use shardline_model::global_index::GlobalIndex;
use shardline_model::{catalog::Column, id::ShardId, key::Literal, sql::quote_identifier};
use shardline_value::ColumnCodec;
use std::ops::Range;
use std::sync::Arc;

/// A read that cannot be answered by merging shard results. The relevant rows of its tables are
/// materialized on one server, which runs the statement as written.
#[derive(Clone, Debug, PartialEq)]
pub struct Compute {
    /// The statement to run on that server.
    pub statement: Single,
    /// The rows to fetch, per table.
    pub fetches: Vec<Fetch>,
    /// Its calls of stored functions that read tables, if their arguments may narrow those fetches.
    pub calls: Vec<FunctionCall>,
    /// Views read by its stored functions, with their SELECTs. A view cannot see temporary tables,
    /// so each is materialized as one, in this order.
    pub views: Vec<(TableName, String)>,
    /// A shard that holds one of the tables exclusively, and so is the preferred server.
    pub home: Option<ShardId>,
    /// It must run on `home`, which has its sequences or named locks.
    pub stays_home: bool,
    /// Merged groups that the statement reads instead of tables.
    pub groups: Vec<MergedGroupsTable>,
    /// A self-join rewrite for servers that cannot open a temporary table twice in a statement.
    pub apart: Option<AliasedCopies>,
    /// Uncorrelated subqueries that can run first; the statement is then replanned.
    pub first: Vec<UncorrelatedSubquery>,
    /// It reads no tables but those of `fetches`, so other temporary tables cannot affect it.
    pub is_self_contained: bool,
    /// Why the shards' results cannot simply be merged, for EXPLAIN.
    pub reason: String,
}

/// One call of a stored function.
#[derive(Clone, Debug, PartialEq)]
pub struct FunctionCall {
    /// The function's name.
    pub function: TableName,
    /// What is known about each argument.
    pub arguments: Vec<Option<CallArgument>>,
}

/// The source of an argument's values.
#[derive(Clone, Debug, PartialEq)]
pub enum CallArgument {
    /// A literal or parameter.
    Value(Literal<'static>),
    /// A fetched column, with its definition.
    Column(SemiJoinSource, Column),
}

/// An uncorrelated subquery.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UncorrelatedSubquery {
    /// Its byte range in the client's SQL text, including the parentheses.
    pub text: Range<usize>,
    /// It is the operand of IN rather than a scalar subquery.
    pub is_list: bool,
}

/// A statement rewritten so that it references each temporary table only once.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AliasedCopies {
    /// The SQL text, with the same parameters as the client's.
    pub sql: Vec<u8>,
    /// The extra tables, each with the index in [`Compute::fetches`] of the table that it copies.
    pub copies: Vec<(usize, TableName)>,
}

impl Compute {
    /// Builds a plan that reads only `groups` and fetches no table.
    pub(crate) fn of_groups(
        sql: ShardSql,
        traits: StatementTraits,
        groups: Vec<MergedGroupsTable>,
    ) -> Self {
        let statement = Single { target: Target::Any, sql, traits, insert_id: InsertId::None };
        Self {
            statement,
            fetches: Vec::new(),
            calls: Vec::new(),
            views: Vec::new(),
            home: None,
            stays_home: false,
            groups,
            apart: None,
            first: Vec::new(),
            is_self_contained: false,
            reason: "the statement has expressions or clauses over merged rows".into(),
        }
    }

    /// Returns the distinct shards that the plan reads.
    pub fn shards(&self) -> Vec<ShardId> {
        let of_groups = self.groups.iter().flat_map(|groups| &groups.scatter.parts);
        let parts = self.fetches.iter().flat_map(|fetch| &fetch.parts).chain(of_groups);
        let mut shards: Vec<ShardId> = parts.map(|part| part.shard).collect();
        shards.sort_unstable();
        shards.dedup();
        shards
    }

    /// Whether its groups or its copied tables have rows from `shard`. That shard's single tables then need
    /// copies too: in place they would be read later, and so could show half of a transaction.
    pub fn fetches_from(
        &self,
        shard: ShardId,
        is_copied: impl Fn((usize, &Fetch)) -> bool,
    ) -> bool {
        let of_groups = self.groups.iter().flat_map(|groups| &groups.scatter.parts);
        let copied = self.fetches.iter().enumerate().filter(|it| is_copied(*it));
        copied.flat_map(|(_, it)| &it.parts).chain(of_groups).any(|part| part.shard == shard)
    }
}

/// The name of the temporary table that holds a derived table's rows.
pub const DERIVED_TABLE: &str = "_shardline_derived";

/// A temporary table of merged cross-shard groups, one row each, or of a derived table's rows.
#[derive(Clone, Debug, PartialEq)]
pub struct MergedGroupsTable {
    /// The temporary table's name.
    pub table: TableName,
    /// The statement that creates the empty table, under the session's settings.
    pub make: Vec<u8>,
    /// The scatter that produces its rows; the columns are named `_0`, `_1` and so on.
    pub scatter: Scatter,
    /// Column metadata reports the source database, as if the server merged the derived table.
    pub reads_through: bool,
    /// The result includes super-aggregate (ROLLUP) rows.
    pub totals: bool,
    /// For each result column, its index in this table, if any. The columns of a derived table are
    /// matched by table name instead.
    pub shown: Vec<Option<usize>>,
}

/// The rows of one table that a [`Compute`] may need.
#[derive(Clone, Debug, PartialEq)]
pub struct Fetch {
    /// The table's name.
    pub table: TableName,
    /// How the temporary copy differs from the table.
    pub temp_table: TempTableSpec,
    /// Which shards hold a full copy of the table.
    pub whole: FullCopyLocation,
    /// The column names that `*` expands to, in order.
    pub shown: Vec<String>,
    /// The columns that `parts` select, in order.
    pub columns: Vec<FetchColumn>,
    /// Whether every column that is not fetched may be omitted from an INSERT.
    pub complete: bool,
    /// Globally unique keys, if the statement handles duplicates specially.
    pub unique: Vec<Arc<GlobalIndex>>,
    /// Unique keys to drop from the copy because their columns are not fetched.
    pub unkeyed: Vec<String>,
    /// The query for each shard, selecting all relevant rows.
    pub parts: Vec<ShardStatement>,
    /// Length in bytes of each query's text before its conditions.
    pub head: usize,
    /// Whether the queries need a LIMIT that overrides the session's `sql_select_limit`.
    pub needs_limit: bool,
    /// The locking clause that `parts` end with, if any.
    pub lock: Option<String>,
    /// As in [`StatementTraits`]: the queries lock every row that they read.
    pub opens_no_snapshot: bool,
    /// One scan per reference to the table, used if other tables' rows can narrow it. All scans of
    /// one table read the same snapshot.
    pub scans: Vec<ReferenceScan>,
    /// A write changes the table, so the fetched rows are locked.
    pub locked: bool,
    /// The columns whose indexes may matter to the statement; None means any column.
    pub keyed_columns: Option<Vec<KeyedColumn>>,
}

impl Fetch {
    /// Describes a temporary table whose rows come from elsewhere.
    pub fn of_columns(table: TableName, columns: Vec<FetchColumn>) -> Self {
        Self {
            table,
            temp_table: TempTableSpec::default(),
            whole: FullCopyLocation::Nowhere,
            shown: Vec::new(),
            columns,
            complete: true,
            unique: Vec::new(),
            unkeyed: Vec::new(),
            parts: Vec::new(),
            head: 0,
            needs_limit: false,
            lock: None,
            opens_no_snapshot: false,
            scans: Vec::new(),
            locked: false,
            keyed_columns: None,
        }
    }
}

/// How the temporary table of a [`Fetch`] differs from the real table.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TempTableSpec {
    /// The real table, if its name differs.
    pub of: Option<TableName>,
    /// One of the session's temporary tables hides the real table.
    pub is_hidden: bool,
    /// It has ordinary columns for each row's system-time period.
    pub has_periods: bool,
    /// Its generated columns are ordinary ones, whose values are fetched.
    pub is_materialized: bool,
    /// The statement may use a default that a server rounds, or computes again, in a copied definition.
    pub needs_exact_defaults: bool,
    /// Invisible columns that hold each row's MATCH relevance.
    pub searches: Vec<String>,
}

/// A column whose indexes may matter to a statement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyedColumn {
    /// The column name.
    pub column: String,
    /// The result returns it unchanged, with its key flags; otherwise it is only compared.
    pub shown: bool,
}

/// The scan for one reference to a table.
#[derive(Clone, Debug, PartialEq)]
pub struct ReferenceScan {
    /// The query for each shard, up to the end of its conditions.
    pub parts: Vec<ShardStatement>,
    /// The locking clause, if any.
    pub lock: Option<String>,
    /// Set if only the first rows are needed.
    pub top: Option<TopRows>,
    /// Its conditions fix a unique key or the shard key, so it is expected to return few rows.
    pub is_keyed: bool,
    /// It stands for the references in stored functions, and is the last scan of its table.
    pub is_of_functions: bool,
    /// Number of the statement's own conditions that filter the scan.
    pub filters: usize,
    /// Semi-join filters from other scans.
    pub semi_join: Vec<SemiJoinFilter>,
}

/// The limit of a scan whose statement needs only the first rows.
#[derive(Clone, Debug, PartialEq)]
pub struct TopRows {
    /// The sort columns, each with whether it is descending.
    pub order: Vec<(String, bool)>,
    /// The number of rows that the statement needs, including those that OFFSET skips.
    pub count: u64,
    /// Set if joins or other conditions may discard rows. The scan is then repeated with growing
    /// limits, until this query on the fetched rows returns a row.
    pub enough: Option<Vec<u8>>,
    /// Set if the table also holds the rows of other references, and so cannot be trimmed to its
    /// first rows. The query is then `enough`, the scan's limit, and this text.
    pub after_limit: Option<String>,
    /// Finds and locks the rows of a locking scan.
    pub choice: Option<Box<RowChoice>>,
}

impl TopRows {
    /// Renders ORDER BY, in the given or in the opposite direction, and LIMIT.
    pub fn clauses(&self, is_reversed: bool, limit: u64) -> String {
        format!("{} LIMIT {limit}", self.order_by(is_reversed))
    }

    pub(crate) fn order_by(&self, is_reversed: bool) -> String {
        let keys = self.order.iter().enumerate().map(|(number, (column, descending))| {
            let start = if number == 0 { " ORDER BY " } else { "," };
            let direction = if *descending != is_reversed { " DESC" } else { "" };
            format!("{start}{}{direction}", quote_identifier(column))
        });
        keys.collect()
    }
}

/// A column of a [`ReferenceScan`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SemiJoinSource {
    /// Index into [`Compute::fetches`].
    pub fetch: usize,
    /// Index into [`Fetch::scans`].
    pub portion: usize,
    /// Index into [`Fetch::columns`].
    pub column: usize,
}

/// Which shards hold a full copy of a table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FullCopyLocation {
    /// No shard.
    Nowhere,
    /// Only this shard.
    On(ShardId),
    /// Every shard.
    Everywhere,
}

/// A column of a [`Fetch`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FetchColumn {
    /// The column name.
    pub name: String,
    /// How its values are encoded.
    pub codec: ColumnCodec,
}
