//! Merge specifications: how the results of several shards are combined.

use super::{BitFold, ColumnRef, OrderKey, SortColumn};

/// How the shards' rows are combined into the client's result. Each shard returns the statement's
/// visible columns, followed by `hidden` columns that are dropped.
///
/// The steps run in this order: `grouping`, `distinct`, `order_by`, `offset` and `limit`. With only
/// an `order_by`, each shard's rows arrive sorted and are merged as a stream.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Merge {
    /// Number of trailing columns that are not sent to the client.
    pub hidden: usize,
    /// How rows are grouped and aggregated, if at all.
    pub grouping: Option<Grouping>,
    /// The rows are groups or distinct rows that never span shards.
    pub whole_groups: bool,
    /// The columns to deduplicate by, for DISTINCT.
    pub distinct: Option<Vec<SortColumn>>,
    /// The sort keys; empty if the statement specifies no order.
    pub order_by: Vec<OrderKey>,
    /// Rows to skip after merging.
    pub offset: u64,
    /// Maximum number of rows to return.
    pub limit: Option<u64>,
}

impl Merge {
    /// Whether row order can affect the aggregates, through ties, rounding or truncation. If such a
    /// merge cannot complete, it falls back to a compute plan.
    pub fn depends_on_order(&self) -> bool {
        self.grouping.iter().flat_map(|grouping| &grouping.aggregates).any(|one| {
            matches!(one.function, MergeFunction::Dispersion(..) | MergeFunction::Concatenation(_))
        })
    }
}

/// GROUP BY, or a single group if `keys` is empty.
#[derive(Clone, Debug, PartialEq)]
pub struct Grouping {
    /// The grouping columns.
    pub keys: Vec<SortColumn>,
    /// How each aggregate is merged. Other columns take their value from any row of the group.
    pub aggregates: Vec<AggregateColumn>,
    /// The statement has no GROUP BY, so it returns one row even for empty input.
    pub one_row: bool,
}

/// One aggregate of the result.
#[derive(Clone, Debug, PartialEq)]
pub struct AggregateColumn {
    /// The visible column it fills.
    pub column: ColumnRef,
    /// How the partial results are combined.
    pub function: MergeFunction,
}

/// How partial aggregates are combined into the final value.
#[derive(Clone, Debug, PartialEq)]
pub enum MergeFunction {
    /// COUNT: the sum of the counts, never NULL.
    SumOfCounts,
    /// SUM: the sum of the non-NULL values, else NULL; exact for integers and decimals.
    Sum,
    /// SUM of a hidden column that has more decimal places than the visible one.
    SumOf(ColumnRef),
    /// AVG: `sum` / `count`, with the scale of the visible column.
    Average {
        /// Hidden column with SUM.
        sum: ColumnRef,
        /// Hidden column with COUNT.
        count: ColumnRef,
    },
    /// MIN, compared by `by`.
    Min {
        /// The column to compare.
        by: SortColumn,
    },
    /// MAX, compared by `by`.
    Max {
        /// The column to compare.
        by: SortColumn,
    },
    /// BIT_AND, BIT_OR or BIT_XOR, never NULL.
    Bits(BitFold),
    /// COUNT(DISTINCT ..): the number of distinct tuples that contain no NULL.
    CountDistinct {
        /// The columns of the tuple.
        values: Vec<SortColumn>,
    },
    /// SUM(DISTINCT ..): the sum of the distinct non-NULL values, else NULL.
    SumDistinct {
        /// The numeric column.
        value: SortColumn,
    },
    /// AVG(DISTINCT ..): the mean of the distinct non-NULL values.
    AverageDistinct {
        /// The numeric column.
        value: SortColumn,
    },
    /// The variance and standard deviation functions.
    Dispersion(Dispersion, Moments),
    /// GROUP_CONCAT with ORDER BY.
    Concatenation(Concatenation),
}

/// Selects one of the variance and standard deviation functions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Dispersion {
    /// Sample statistic rather than population statistic.
    pub sample: bool,
    /// Standard deviation rather than variance.
    pub root: bool,
}

/// The hidden columns that summarize one shard's part of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Moments {
    /// Number of non-NULL values.
    pub count: ColumnRef,
    /// The mean, as a double.
    pub mean: ColumnRef,
    /// The population variance, as a double.
    pub variance: ColumnRef,
}

/// An ordered GROUP_CONCAT. Shards subdivide groups by the sort keys, so fragments can be sorted.
#[derive(Clone, Debug, PartialEq)]
pub struct Concatenation {
    /// The sort keys of the fragments.
    pub order_by: Vec<OrderKey>,
    /// Keep only one of the fragments with equal keys.
    pub distinct: bool,
    /// The column that holds the separator.
    pub separator: ColumnRef,
    /// Length in bytes of a fragment plus separator, as the server counts it.
    pub length: ColumnRef,
    /// Length in bytes at which the server truncates the result.
    pub length_max: ColumnRef,
}
