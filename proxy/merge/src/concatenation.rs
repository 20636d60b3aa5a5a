//! Merges GROUP_CONCAT: sorts and joins the strings that the shards return for a group.

use crate::{
    MergeError, SORTED_BYTES,
    aggregate::integer,
    key::{Comparison, Key, KeyPart, compare, key_of},
    layout::Layout,
    row::Row,
};
use shardline_router::plan;

/// A [`plan::Concatenation`] with its column references resolved to indexes.
#[derive(Clone, Debug)]
pub(crate) struct Concatenation {
    order_by: Vec<Comparison>,
    distinct: bool,
    separator: usize,
    length: usize,
    length_max: usize,
}

/// The rows of a group that have a non-NULL string, with their sort keys.
pub(crate) type Texts = Vec<(Row, Key)>;

impl Concatenation {
    pub(crate) fn new(layout: &Layout, plan: &plan::Concatenation) -> Result<Self, MergeError> {
        let order_by = plan.order_by.iter().map(|key| Comparison::of_order(layout, key));
        Ok(Self {
            order_by: order_by.collect::<Result<_, _>>()?,
            distinct: plan.distinct,
            separator: layout.index_of(plan.separator)?,
            length: layout.index_of(plan.length)?,
            length_max: layout.index_of(plan.length_max)?,
        })
    }

    /// Adds a row and returns the additional bytes retained.
    pub(crate) fn add(
        &self,
        layout: &Layout,
        texts: &mut Texts,
        row: &Row,
    ) -> Result<usize, MergeError> {
        let key = key_of(&self.order_by, layout, row)?;
        // MariaDB sorts NULL keys among the other values here.
        if key.iter().any(|part| matches!(part, KeyPart::Null)) {
            return Err(MergeError::NeedsServer);
        }
        let room = texts.capacity();
        texts.push((row.clone().detached(), key));
        Ok(row.memory() + (texts.capacity() - room) * SORTED_BYTES)
    }

    /// Returns the joined values of `column`; `None` is NULL.
    pub(crate) fn finish(
        &self,
        layout: &Layout,
        mut texts: Texts,
        column: usize,
    ) -> Result<Option<Vec<u8>>, MergeError> {
        let order = |one: &(Row, Key), other: &(Row, Key)| {
            compare(&self.order_by, (&one.0, &one.1), (&other.0, &other.1))
        };
        texts.sort_unstable_by(order);
        if self.distinct {
            texts.dedup_by(|one, other| order(one, other).is_eq());
        }
        let Some((first, _)) = texts.first() else { return Ok(None) };
        let number = |row, column| integer(layout, row, column)?.ok_or(MergeError::NeedsServer);
        let length: i128 =
            texts.iter().map(|(row, _)| number(row, self.length)).sum::<Result<_, _>>()?;
        if length > number(first, self.length_max)? {
            return Err(MergeError::NeedsServer);
        }
        let values: Vec<_> = texts.iter().filter_map(|(row, _)| row.value(column)).collect();
        Ok(Some(values.join(first.value(self.separator).unwrap_or_default())))
    }
}
