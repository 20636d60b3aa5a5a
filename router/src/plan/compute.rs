//! Reads that one server answers from what the shards have sent it.

use super::{InsertId, Scatter, ShardSql, ShardStatement, Single, TableName, Target, Traits};
use shardline_model::{catalog::UniqueKey, id::ShardId};
use std::ops::Range;

/// A read that no merge of the shards' rows answers: the tables that it names are filled, on one
/// server, with the rows that can matter, and the statement runs there as written.
#[derive(Clone, Debug, PartialEq)]
pub struct Compute {
    /// The statement, for that server.
    pub statement: Single,
    /// What it needs, table by table.
    pub fetches: Vec<Fetch>,
    /// Views that its stored functions read, with their SELECTs. A view sees no temporary table, so that each becomes one, in this order.
    pub views: Vec<(TableName, String)>,
    /// The shard whose server already has a table of it that no other has.
    pub home: Option<ShardId>,
    /// No other server can run it: sequences or named locks are there.
    pub stays_home: bool,
    /// It reads groups, which are merged on their way there, instead of tables.
    pub groups: Vec<Groups>,
    /// For servers that read a temporary table once in a statement, where it names one again.
    pub apart: Option<Apart>,
    /// Subqueries that can be answered first; the rest is then planned anew.
    pub first: Vec<First>,
}

/// A subquery that speaks of no row around it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct First {
    /// Its bytes in the client's text, with the parentheses.
    pub text: Range<usize>,
    /// It gives the values behind IN, and not one value.
    pub is_list: bool,
}

/// A statement each of whose tables is named once.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Apart {
    /// Its text, with the parameters of the client's.
    pub sql: Vec<u8>,
    /// The further tables that it names, each with the place in [`Compute::fetches`] of the one that it is a copy of.
    pub copies: Vec<(usize, TableName)>,
}

impl Compute {
    /// A statement that reads these and no table.
    pub(crate) fn of_groups(sql: ShardSql, traits: Traits, groups: Vec<Groups>) -> Self {
        let statement = Single { target: Target::Any, sql, traits, insert_id: InsertId::None };
        Self {
            statement,
            fetches: Vec::new(),
            views: Vec::new(),
            home: None,
            stays_home: false,
            groups,
            apart: None,
            first: Vec::new(),
        }
    }

    /// The shards that are read, without repetition.
    pub fn shards(&self) -> Vec<ShardId> {
        let of_groups = self.groups.iter().flat_map(|groups| &groups.scatter.parts);
        let parts = self.fetches.iter().flat_map(|fetch| &fetch.parts).chain(of_groups);
        let mut shards: Vec<ShardId> = parts.map(|part| part.shard).collect();
        shards.sort_unstable();
        shards.dedup();
        shards
    }
}

/// The name of the table that has the rows of a derived one.
pub const DERIVED_TABLE: &str = "_shardline_derived";

/// Groups whose rows are on several shards, as a table of a row for each; or the rows of a derived table.
#[derive(Clone, Debug, PartialEq)]
pub struct Groups {
    /// The table, which only the statement's connection has.
    pub table: TableName,
    /// What makes it, without rows, under the session's own settings.
    pub make: Vec<u8>,
    /// Its rows; their columns are `_0`, `_1` and so on.
    pub scatter: Scatter,
    /// Columns are said to be in the database that they come from: a server would read the derived table's own tables.
    pub reads_through: bool,
    /// The answer has rows of totals.
    pub totals: bool,
    /// For each column of the statement's answer which of them it is, if it is one. Those of a derived table are told by
    /// its name.
    pub shown: Vec<Option<usize>>,
}

/// The rows of one table that a [`Compute`] may need.
#[derive(Clone, Debug, PartialEq)]
pub struct Fetch {
    /// The table.
    pub table: TableName,
    /// How its copy differs from it.
    pub stand_in: StandIn,
    /// Where all of it is.
    pub whole: Whole,
    /// The names of the columns that `*` stands for, in order.
    pub shown: Vec<String>,
    /// What the parts select, in order.
    pub columns: Vec<FetchColumn>,
    /// Whether every column that is left out may be left out of an INSERT.
    pub complete: bool,
    /// Keys whose values are unique over all shards, where the statement does something else with equal ones.
    pub unique: Vec<UniqueKey>,
    /// Names of unique keys that these rows do not have: their columns stay where they are.
    pub unkeyed: Vec<String>,
    /// The query for each shard: all rows that can matter.
    pub parts: Vec<ShardStatement>,
    /// The same for each reference to the table, where other tables' rows say which of them matter. The portions of one
    /// table are read in one snapshot.
    pub portions: Vec<Portion>,
    /// A write changes the table, so that its rows are locked.
    pub locked: bool,
    /// The columns whose keys can matter to the statement; None when it may be any.
    pub sought: Option<Vec<Sought>>,
}

/// What the temporary table of a [`Fetch`] has that the real one has not.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StandIn {
    /// The real one, where that has another name.
    pub of: Option<TableName>,
    /// A temporary table of the session hides the real one.
    pub is_hidden: bool,
    /// Plain columns that say from when to when a row was valid.
    pub has_periods: bool,
    /// Invisible columns with what MATCH has said of a row.
    pub searches: Vec<String>,
}

/// A column whose keys can matter to a statement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sought {
    /// Its name.
    pub column: String,
    /// The answer has it as it is, and says of which keys it is a part; otherwise it is only compared.
    pub shown: bool,
}

/// The rows of a table that matter to one reference to it.
#[derive(Clone, Debug, PartialEq)]
pub struct Portion {
    /// The query for each shard.
    pub parts: Vec<ShardStatement>,
    /// Bytes of each query in front of its conditions.
    pub head: usize,
    /// How many conditions of the statement's own narrow it.
    pub filters: usize,
    /// What other rows say of it.
    pub among: Vec<Among>,
}

/// Only rows matter whose column has a value that another portion's rows have; both are whole numbers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Among {
    /// The column's name.
    pub column: String,
    /// Where the values come from.
    pub of: Source,
}

/// A column of a portion.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Source {
    /// The place in [`Compute::fetches`].
    pub fetch: usize,
    /// The place in [`Fetch::portions`].
    pub portion: usize,
    /// The place in [`Fetch::columns`].
    pub column: usize,
}

/// Which shards have all rows of a table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Whole {
    /// None.
    Nowhere,
    /// This one.
    On(ShardId),
    /// Each.
    Everywhere,
}

/// A column of a [`Fetch`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FetchColumn {
    /// Its name.
    pub name: String,
    /// How its values come.
    pub carried: Carried,
}

/// How a value comes from a shard, and so how it is written for another server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Carried {
    /// Digits, as they are.
    Number,
    /// The number of what an ENUM, a SET or a BIT has.
    Code,
    /// ASCII text, in quotes.
    Text,
    /// Bytes in the column's own character set.
    Bytes,
    /// UTF-8.
    Utf8,
    /// Seconds since 1970, with a fraction; 0 is the date of zeros.
    Timestamp,
}
