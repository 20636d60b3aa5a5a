//! Combines the shards' partial aggregates into final values.

use crate::{
    MergeError,
    concatenation::{Concatenation, Texts},
    decimal::{ExactSum, print_average, print_sum},
    distinct::ValueSets,
    double,
    key::{Comparison, KeyPart, compare_parts, double_of, integer_of_bytes, integer_of_text},
    layout::{Domain, Layout, RowFormat},
    row::Row,
    variance::Variance,
};
use shardline_router::plan::{AggregateColumn, BitFold, Dispersion, MergeFunction};
use std::cmp::Ordering;

/// An [`AggregateColumn`] with its column references resolved to indexes.
#[derive(Clone, Debug)]
pub(crate) struct Aggregate {
    /// Index of the output column.
    pub column: usize,
    function: Function,
}

#[derive(Clone, Debug)]
enum Function {
    Count,
    Sum {
        value: usize,
    },
    Average {
        sum: usize,
        count: usize,
    },
    Extreme {
        by: Comparison,
        wanted: Ordering,
    },
    Bits(BitFold),
    Dispersion {
        kind: Dispersion,
        count: usize,
        mean: usize,
        variance: usize,
    },
    Concatenation(Concatenation),
    /// Counts the values that are new in the value set with index `set`.
    CountDistinct {
        set: usize,
    },
    SumDistinct {
        set: usize,
        value: usize,
    },
    AverageDistinct {
        set: usize,
        value: usize,
    },
}

/// The accumulator of one aggregate for one group.
#[derive(Clone, Debug)]
pub(crate) enum Accumulator {
    Count(i128),
    Sum(Option<Total>),
    Average(Option<Total>, i128),
    Extreme(Option<Box<(Row, KeyPart)>>),
    Bits(u64),
    Variance(Dispersion, Variance),
    Texts(Texts),
}

/// A sum of non-NULL values.
#[derive(Clone, Debug)]
pub(crate) enum Total {
    Exact(ExactSum),
    Double(f64),
}

impl Aggregate {
    /// Resolves an aggregate, registering the value set of a DISTINCT aggregate in `sets`.
    pub(crate) fn new(
        layout: &Layout,
        aggregate: &AggregateColumn,
        sets: &mut ValueSets,
    ) -> Result<Self, MergeError> {
        let column = layout.index_of(aggregate.column)?;
        let function = match &aggregate.function {
            MergeFunction::SumOfCounts => Function::Count,
            MergeFunction::Sum => Function::Sum { value: column },
            MergeFunction::SumOf(value) => Function::Sum { value: layout.index_of(*value)? },
            MergeFunction::Bits(fold) => Function::Bits(*fold),
            MergeFunction::Average { sum, count } => {
                Function::Average { sum: layout.index_of(*sum)?, count: layout.index_of(*count)? }
            }
            MergeFunction::Dispersion(kind, of) => Function::Dispersion {
                kind: *kind,
                count: layout.index_of(of.count)?,
                mean: layout.index_of(of.mean)?,
                variance: layout.index_of(of.variance)?,
            },
            MergeFunction::Concatenation(plan) => {
                Function::Concatenation(Concatenation::new(layout, plan)?)
            }
            MergeFunction::Min { by } => {
                Function::Extreme { by: Comparison::of_column(layout, by)?, wanted: Ordering::Less }
            }
            MergeFunction::Max { by } => Function::Extreme {
                by: Comparison::of_column(layout, by)?,
                wanted: Ordering::Greater,
            },
            MergeFunction::CountDistinct { values } => {
                Function::CountDistinct { set: sets.of(layout, values)? }
            }
            MergeFunction::SumDistinct { value } => Function::SumDistinct {
                set: sets.of(layout, std::slice::from_ref(value))?,
                value: layout.index_of(value.value)?,
            },
            MergeFunction::AverageDistinct { value } => Function::AverageDistinct {
                set: sets.of(layout, std::slice::from_ref(value))?,
                value: layout.index_of(value.value)?,
            },
        };
        Ok(Aggregate { column, function })
    }

    pub(crate) fn start(&self) -> Accumulator {
        match self.function {
            Function::Count | Function::CountDistinct { .. } => Accumulator::Count(0),
            Function::Sum { .. } | Function::SumDistinct { .. } => Accumulator::Sum(None),
            Function::Average { .. } | Function::AverageDistinct { .. } => {
                Accumulator::Average(None, 0)
            }
            Function::Dispersion { kind, .. } => Accumulator::Variance(kind, Variance::default()),
            Function::Concatenation(_) => Accumulator::Texts(Texts::new()),
            Function::Extreme { .. } => Accumulator::Extreme(None),
            Function::Bits(BitFold::And) => Accumulator::Bits(u64::MAX),
            Function::Bits(BitFold::Or | BitFold::Xor) => Accumulator::Bits(0),
        }
    }

    /// Adds a shard's row to `state` and returns the additional bytes retained. `new` says, for
    /// each value set, whether the row's value is new.
    pub(crate) fn add(
        &self,
        layout: &Layout,
        state: &mut Accumulator,
        row: &Row,
        new: &[bool],
    ) -> Result<usize, MergeError> {
        let is_new = |set: usize| new.get(set).copied().unwrap_or_default();
        match (&self.function, state) {
            (Function::Count, Accumulator::Count(count)) => {
                *count += integer(layout, row, self.column)?.unwrap_or(0);
            }
            (&Function::Sum { value }, Accumulator::Sum(total)) => {
                add_to(total, layout, row, value)?
            }
            (&Function::Average { sum, count }, Accumulator::Average(total, counted)) => {
                add_to(total, layout, row, sum)?;
                *counted += integer(layout, row, count)?.unwrap_or(0);
            }
            (&Function::Extreme { by, wanted }, Accumulator::Extreme(best)) => {
                let part = by.part(layout, row)?;
                let better = match (&part, best.as_deref()) {
                    (KeyPart::Null, _) => false,
                    (_, None) => true,
                    (_, Some((old, old_part))) => {
                        compare_parts((row, &part), (old, old_part)) == wanted
                    }
                };
                if better {
                    let old = best.take().map_or(0, |old| old.0.memory());
                    *best = Some(Box::new((row.clone().detached(), part)));
                    return Ok(row.memory().saturating_sub(old));
                }
            }
            (Function::Bits(fold), Accumulator::Bits(bits)) => {
                let value = integer(layout, row, self.column)?.map(u64::try_from).transpose();
                let value = value.map_err(|_| MergeError::OutOfRange { column: self.column })?;
                match (fold, value) {
                    (BitFold::And, Some(value)) => *bits &= value,
                    (BitFold::Or, Some(value)) => *bits |= value,
                    (BitFold::Xor, Some(value)) => *bits ^= value,
                    (_, None) => {}
                }
            }
            (&Function::CountDistinct { set }, Accumulator::Count(count)) => {
                *count += i128::from(is_new(set));
            }
            (&Function::SumDistinct { set, value }, Accumulator::Sum(total)) => {
                if is_new(set) {
                    add_to(total, layout, row, value)?;
                }
            }
            (&Function::AverageDistinct { set, value }, Accumulator::Average(total, counted)) => {
                if is_new(set) {
                    add_to(total, layout, row, value)?;
                    *counted += 1;
                }
            }
            (
                &Function::Dispersion { count, mean, variance, .. },
                Accumulator::Variance(_, whole),
            ) => {
                if let Some(count @ 1..) = integer(layout, row, count)? {
                    whole.add(
                        count as f64,
                        moment(layout, row, mean)?,
                        moment(layout, row, variance)?,
                    );
                }
            }
            (Function::Concatenation(function), Accumulator::Texts(texts)) => {
                if row.value(self.column).is_some() {
                    return function.add(layout, texts, row);
                }
            }
            // `start` always creates the state that matches the function.
            _ => debug_assert!(false, "the state does not match the aggregate function"),
        }
        Ok(0)
    }

    /// Returns the final value, encoded for the column's type; `None` is NULL.
    pub(crate) fn finish(
        &self,
        layout: &Layout,
        state: Accumulator,
    ) -> Result<Option<Vec<u8>>, MergeError> {
        let column = self.column;
        let decimals = layout.columns[column].decimals;
        match state {
            Accumulator::Count(count) => number(layout, column, count).map(Some),
            Accumulator::Bits(bits) => number(layout, column, i128::from(bits)).map(Some),
            Accumulator::Sum(None) | Accumulator::Extreme(None) => Ok(None),
            Accumulator::Sum(Some(Total::Double(sum))) => Ok(Some(double(layout, column, sum))),
            Accumulator::Sum(Some(Total::Exact(sum))) => match layout.columns[column].domain {
                Domain::Integer { .. } => {
                    let text = print_sum(&sum.total(), 0, column)?;
                    let sum = text.parse().map_err(|_| MergeError::OutOfRange { column })?;
                    number(layout, column, sum).map(Some)
                }
                _ => print_sum(&sum.total(), decimals, column).map(|text| Some(text.into_bytes())),
            },
            Accumulator::Average(None, _) | Accumulator::Average(_, ..=0) => Ok(None),
            Accumulator::Average(Some(Total::Double(sum)), count) => {
                Ok(Some(double(layout, column, sum / count as f64)))
            }
            Accumulator::Average(Some(Total::Exact(sum)), count) => {
                let count = u64::try_from(count).map_err(|_| MergeError::OutOfRange { column })?;
                let text = print_average(&sum.total(), count, decimals, column)?;
                Ok(text.map(String::into_bytes))
            }
            Accumulator::Variance(kind, whole) => match whole.of(kind) {
                Some(value) if !value.is_finite() => Err(MergeError::NeedsServer),
                value => Ok(value.map(|value| double(layout, column, value))),
            },
            Accumulator::Texts(texts) => match &self.function {
                Function::Concatenation(function) => function.finish(layout, texts, column),
                _ => Err(MergeError::Value { column }),
            },
            Accumulator::Extreme(Some(best)) => Ok(best.0.value(column).map(<[u8]>::to_vec)),
        }
    }
}

fn add_to(
    total: &mut Option<Total>,
    layout: &Layout,
    row: &Row,
    column: usize,
) -> Result<(), MergeError> {
    let Some(value) = row.value(column) else { return Ok(()) };
    let described = &layout.columns[column];
    match described.domain {
        Domain::Decimal => exact(total, column)?.add_text(value, column),
        Domain::Integer { .. } => {
            let value = integer(layout, row, column)?.unwrap_or(0);
            exact(total, column)?.add(value, 0);
            Ok(())
        }
        Domain::Float | Domain::Double => {
            let value = double_of(value, described.wire, layout.format);
            let value = value.ok_or(MergeError::Value { column })?;
            match total {
                None => *total = Some(Total::Double(value)),
                Some(Total::Double(sum)) => *sum += value,
                Some(Total::Exact(_)) => return Err(MergeError::NotANumber { column }),
            }
            Ok(())
        }
        Domain::Date | Domain::Time | Domain::Bit | Domain::Bytes => {
            Err(MergeError::NotANumber { column })
        }
    }
}

fn exact(total: &mut Option<Total>, column: usize) -> Result<&mut ExactSum, MergeError> {
    match total.get_or_insert_with(|| Total::Exact(ExactSum::default())) {
        Total::Exact(sum) => Ok(sum),
        Total::Double(_) => Err(MergeError::NotANumber { column }),
    }
}

fn moment(layout: &Layout, row: &Row, column: usize) -> Result<f64, MergeError> {
    let value = row.value(column).ok_or(MergeError::NeedsServer)?;
    double_of(value, layout.columns[column].wire, layout.format).ok_or(MergeError::NeedsServer)
}

pub(super) fn integer(
    layout: &Layout,
    row: &Row,
    column: usize,
) -> Result<Option<i128>, MergeError> {
    let Some(value) = row.value(column) else { return Ok(None) };
    let parsed = match (layout.columns[column].domain, layout.format) {
        (Domain::Integer { unsigned }, RowFormat::Binary) => integer_of_bytes(value, unsigned),
        (Domain::Integer { .. } | Domain::Decimal, _) => integer_of_text(value),
        (
            Domain::Float
            | Domain::Double
            | Domain::Date
            | Domain::Time
            | Domain::Bit
            | Domain::Bytes,
            _,
        ) => {
            return Err(MergeError::NotANumber { column });
        }
    };
    parsed.map(Some).ok_or(MergeError::Value { column })
}

/// Encodes an integer for `column`.
fn number(layout: &Layout, column: usize, value: i128) -> Result<Vec<u8>, MergeError> {
    let in_range = match layout.columns[column].domain {
        Domain::Integer { unsigned: true } => u64::try_from(value).is_ok(),
        Domain::Integer { unsigned: false } => i64::try_from(value).is_ok(),
        _ => true,
    };
    if !in_range {
        return Err(MergeError::OutOfRange { column });
    }
    match (layout.format, layout.columns[column].domain) {
        (RowFormat::Binary, Domain::Integer { .. }) => {
            let width = match layout.columns[column].wire {
                shardline_wire::value::Layout::Int1 => 1,
                shardline_wire::value::Layout::Int2 => 2,
                shardline_wire::value::Layout::Int4 => 4,
                _ => 8,
            };
            Ok(value.to_le_bytes()[..width].to_vec())
        }
        _ => Ok(value.to_string().into_bytes()),
    }
}

/// Encodes a double for `column`.
fn double(layout: &Layout, column: usize, value: f64) -> Vec<u8> {
    match layout.format {
        RowFormat::Binary => value.to_le_bytes().to_vec(),
        RowFormat::Text => {
            let mut text = String::new();
            double::print(&mut text, value, layout.columns[column].decimals);
            text.into_bytes()
        }
    }
}
