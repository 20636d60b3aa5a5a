//! How the results of several shards become one.

use super::{BitFold, ColumnRef, OrderKey, SortColumn};

/// How the shards' rows become the client's. Every shard's result has the statement's
/// own (visible) columns first and `hidden` columns after them, which are dropped.
///
/// Applied in this order: `grouping`, `distinct`, `order_by`, `offset` and `limit`.
/// With no grouping and no distinct and an `order_by`, every shard's rows come sorted
/// and are merged as a stream.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Merge {
    /// How many trailing columns are not the client's.
    pub hidden: usize,
    /// Groups of rows that become one row.
    pub grouping: Option<Grouping>,
    /// The rows are groups, or distinct ones, that each shard has whole.
    pub whole_groups: bool,
    /// Columns by which equal rows are one.
    pub distinct: Option<Vec<SortColumn>>,
    /// The order; empty when the statement fixes none.
    pub order_by: Vec<OrderKey>,
    /// Rows to skip after merging.
    pub offset: u64,
    /// Rows to return at most.
    pub limit: Option<u64>,
}

impl Merge {
    /// Whether the order of rows may show in its aggregates: in ties, in last digits, and where a text is cut. Where such a
    /// merge cannot be ended, the rows are brought to one server.
    pub fn depends_on_order(&self) -> bool {
        self.grouping.iter().flat_map(|grouping| &grouping.aggregates).any(|one| {
            matches!(one.function, MergeFunction::Dispersion(..) | MergeFunction::Concatenation(_))
        })
    }
}

/// GROUP BY, or one group of everything when `keys` is empty.
#[derive(Clone, Debug, PartialEq)]
pub struct Grouping {
    /// The grouping columns.
    pub keys: Vec<SortColumn>,
    /// How each aggregate column of the result comes from the shards' columns.
    /// Columns that are not named here take any row's value of the group.
    pub aggregates: Vec<AggregateColumn>,
    /// The statement has no GROUP BY: its result is one row, even of no rows.
    pub one_row: bool,
}

/// One aggregate of the result.
#[derive(Clone, Debug, PartialEq)]
pub struct AggregateColumn {
    /// The visible column it fills.
    pub column: ColumnRef,
    /// How.
    pub function: MergeFunction,
}

/// How partial aggregates become the whole one.
#[derive(Clone, Debug, PartialEq)]
pub enum MergeFunction {
    /// COUNT: the sum of the counts, never NULL.
    SumOfCounts,
    /// SUM: the sum of what is not NULL, else NULL; exact for integers and decimals.
    Sum,
    /// The same of a hidden column, which has digits that the visible one does not show.
    SumOf(ColumnRef),
    /// AVG: `sum` / `count`, with the scale of the visible column.
    Average {
        /// Hidden column with SUM.
        sum: ColumnRef,
        /// Hidden column with COUNT.
        count: ColumnRef,
    },
    /// MIN by the comparison of `by`.
    Min {
        /// What is compared.
        by: SortColumn,
    },
    /// MAX by the comparison of `by`.
    Max {
        /// What is compared.
        by: SortColumn,
    },
    /// BIT_AND, BIT_OR or BIT_XOR, never NULL.
    Bits(BitFold),
    /// COUNT(DISTINCT ..): how many different lists of values without NULL came.
    CountDistinct {
        /// The values.
        values: Vec<SortColumn>,
    },
    /// SUM(DISTINCT ..): the sum of the different values that are not NULL, else NULL.
    SumDistinct {
        /// The value, a number.
        value: SortColumn,
    },
    /// AVG(DISTINCT ..) of the same.
    AverageDistinct {
        /// The value, a number.
        value: SortColumn,
    },
    /// VARIANCE, STD and their kin.
    Dispersion(Dispersion, Moments),
    /// GROUP_CONCAT with ORDER BY.
    Concatenation(Concatenation),
}

/// Which measure of dispersion is asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Dispersion {
    /// That of a sample, and not of a population.
    pub sample: bool,
    /// The standard deviation, and not the variance.
    pub root: bool,
}

/// The hidden columns that describe the values of a part of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Moments {
    /// How many are not NULL.
    pub count: ColumnRef,
    /// Their mean, a double.
    pub mean: ColumnRef,
    /// Their variance as a population, likewise.
    pub variance: ColumnRef,
}

/// The shards cut their groups by the keys of the order, so that each text of theirs has one place in the whole.
#[derive(Clone, Debug, PartialEq)]
pub struct Concatenation {
    /// The order of these texts.
    pub order_by: Vec<OrderKey>,
    /// Of those with equal keys one is kept.
    pub distinct: bool,
    /// What stands between them.
    pub separator: ColumnRef,
    /// Bytes of a text with a separator, as a server counts them.
    pub length: ColumnRef,
    /// From how many bytes on a server cuts the whole.
    pub length_max: ColumnRef,
}
