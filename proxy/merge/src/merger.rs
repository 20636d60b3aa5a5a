//! A pull-based merge of one statement's results. [`Merger::step`] returns the next row, or the
//! shard from which it needs a row first.

use crate::{
    Budget, MergeError, MergeLimits, SORTED_BYTES,
    distinct::Distinct,
    group::Groups,
    key::{Comparison, Key, compare, key_of},
    layout::{Layout, RowFormat},
    ordered::OrderedMerge,
    row::Row,
};
use bytes::Bytes;
use shardline_router::plan::Merge;
use shardline_wire::column::ColumnDefinition;
use std::collections::VecDeque;

/// The result of [`Merger::step`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// A row for the client: the payload of its packet.
    Row(Bytes),
    /// A row or the end of a shard's result is needed first.
    Need(NeededSource),
    /// There are no more rows. Unfinished shards are not needed.
    Done,
}

/// Which shard's row is needed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NeededSource {
    /// The source with this index. Rows pushed for other sources are buffered until needed.
    Source(usize),
    /// Any source that has not ended.
    Any,
}

/// One shard's result.
#[derive(Debug, Default)]
struct Source {
    rows: VecDeque<Bytes>,
    has_columns: bool,
    ended: bool,
}

/// The merge strategy and its state.
#[derive(Debug)]
enum Stage {
    /// No column definitions have arrived yet.
    Start,
    /// Rows pass through as they arrive, optionally without duplicates.
    Pass(Option<Distinct>),
    /// Sorted rows are merged.
    Ordered(OrderedMerge),
    /// All rows must be read before any is returned.
    Collect(Box<Collect>),
    /// The collected rows are being returned.
    GiveOut(std::vec::IntoIter<Bytes>),
}

#[derive(Debug)]
struct Collect {
    groups: Option<Groups>,
    distinct: Option<Distinct>,
    order_by: Vec<Comparison>,
    rows: Vec<Row>,
}

/// Merges the results of one statement.
#[derive(Debug)]
pub struct Merger {
    plan: Merge,
    format: RowFormat,
    definitions: Option<Box<[ColumnDefinition]>>,
    layout: Option<Layout>,
    sources: Vec<Source>,
    stage: Stage,
    budget: Budget,
    skip: u64,
    left: u64,
}

impl Merger {
    /// A merge of `sources` results, which are numbered from 0 in the plan's order.
    pub fn new(plan: &Merge, format: RowFormat, sources: usize, limits: MergeLimits) -> Self {
        Merger {
            plan: plan.clone(),
            format,
            definitions: None,
            layout: None,
            sources: std::iter::repeat_with(Source::default).take(sources).collect(),
            stage: Stage::Start,
            budget: Budget::new(limits),
            skip: plan.offset,
            left: plan.limit.unwrap_or(u64::MAX),
        }
    }

    /// Makes the merge draw from the memory budget shared by all merges.
    #[must_use]
    pub fn within(mut self, room: &crate::SharedMergeBudget) -> Self {
        self.budget.share = room.share();
        self
    }

    /// Sets a source's column definitions, which must precede its rows.
    ///
    /// # Errors
    /// The columns do not match the plan or those of the first source.
    pub fn columns(
        &mut self,
        source: usize,
        definitions: &[ColumnDefinition],
    ) -> Result<(), MergeError> {
        let layout = Layout::new(self.format, definitions, self.plan.hidden)?;
        match &self.layout {
            Some(first) if !first.agrees_with(&layout) => {
                return Err(MergeError::ColumnsDiffer { source_index: source });
            }
            Some(_) => {}
            None => {
                self.stage = self.first_stage(&layout)?;
                self.definitions = Some(definitions[..layout.visible].into());
                self.layout = Some(layout);
            }
        }
        self.source(source)?.has_columns = true;
        Ok(())
    }

    /// See [`Merge::depends_on_order`].
    pub fn depends_on_order(&self) -> bool {
        self.plan.depends_on_order()
    }

    /// Returns the client-visible columns, or `None` until a source's columns are known.
    pub fn visible_columns(&self) -> Option<&[ColumnDefinition]> {
        self.definitions.as_deref()
    }

    /// Adds a row (a packet payload) from a source. The caller limits how many rows it pushes
    /// before it calls [`Merger::step`] again.
    ///
    /// # Errors
    /// The source has ended, or its columns have not been set.
    pub fn push(&mut self, source: usize, row: Bytes) -> Result<(), MergeError> {
        let place = self.source(source)?;
        if place.ended || !place.has_columns {
            return Err(MergeError::OutOfTurn { source_index: source });
        }
        place.rows.push_back(row);
        Ok(())
    }

    /// Marks the end of a source's rows.
    ///
    /// # Errors
    /// There is no such source.
    pub fn end(&mut self, source: usize) -> Result<(), MergeError> {
        self.source(source)?.ended = true;
        Ok(())
    }

    /// Returns the next row, or the input needed to produce it.
    ///
    /// # Errors
    /// A row cannot be decoded or a limit is exceeded. The merge cannot continue.
    pub fn step(&mut self) -> Result<Step, MergeError> {
        while self.left > 0 {
            let step = self.next_row()?;
            match step {
                Step::Row(_) if self.skip > 0 => self.skip -= 1,
                Step::Row(_) => {
                    self.left -= 1;
                    return Ok(step);
                }
                Step::Need(_) | Step::Done => return Ok(step),
            }
        }
        Ok(Step::Done)
    }

    /// Returns the number of rows that the plan's OFFSET has skipped.
    pub fn rows_passed(&self) -> u64 {
        self.plan.offset - self.skip
    }

    fn source(&mut self, source: usize) -> Result<&mut Source, MergeError> {
        self.sources.get_mut(source).ok_or(MergeError::OutOfTurn { source_index: source })
    }

    fn first_stage(&self, layout: &Layout) -> Result<Stage, MergeError> {
        let order_by = self.plan.order_by.iter().map(|key| Comparison::of_order(layout, key));
        let order_by = order_by.collect::<Result<Vec<_>, _>>()?;
        let distinct = match &self.plan.distinct {
            Some(columns) => {
                let keys = columns.iter().map(|column| Comparison::of_column(layout, column));
                Some(Distinct::new(keys.collect::<Result<_, _>>()?))
            }
            None => None,
        };
        let groups = match &self.plan.grouping {
            Some(grouping) => Some(Groups::new(layout, grouping)?),
            None => None,
        };
        Ok(match (groups, distinct, order_by.is_empty()) {
            (None, distinct, true) => Stage::Pass(distinct),
            (None, None, false) => Stage::Ordered(OrderedMerge::new(order_by, self.sources.len())),
            (groups, distinct, _) => {
                Stage::Collect(Box::new(Collect { groups, distinct, order_by, rows: Vec::new() }))
            }
        })
    }

    fn next_row(&mut self) -> Result<Step, MergeError> {
        let Some(layout) = &self.layout else { return Ok(any_or_done(&self.sources)) };
        loop {
            match &mut self.stage {
                Stage::Start => return Ok(any_or_done(&self.sources)),
                Stage::Pass(distinct) => {
                    let Some(payload) = next_of_any(&mut self.sources) else {
                        return Ok(any_or_done(&self.sources));
                    };
                    let row = Row::parse(payload, layout)?;
                    let wanted = match distinct {
                        Some(distinct) => distinct.is_new(layout, &row, &mut self.budget)?,
                        None => true,
                    };
                    if wanted {
                        return Ok(Step::Row(row.visible(layout)));
                    }
                }
                Stage::Ordered(ordered) => {
                    if let Some(source) = ordered.missing() {
                        let place = &mut self.sources[source];
                        match place.rows.pop_front() {
                            Some(payload) => {
                                ordered.arrived(layout, Row::parse(payload, layout)?)?
                            }
                            None if place.ended => ordered.source_ended(),
                            None => return Ok(Step::Need(NeededSource::Source(source))),
                        }
                    } else {
                        return Ok(ordered.take(layout).map_or(Step::Done, Step::Row));
                    }
                }
                Stage::Collect(collect) => {
                    if let Some(payload) = next_of_any(&mut self.sources) {
                        collect.add(layout, Row::parse(payload, layout)?, &mut self.budget)?;
                    } else if self.sources.iter().all(|source| source.ended) {
                        let rows = collect.finish(layout, &mut self.budget)?;
                        self.stage = Stage::GiveOut(rows.into_iter());
                    } else {
                        return Ok(Step::Need(NeededSource::Any));
                    }
                }
                Stage::GiveOut(rows) => {
                    return Ok(rows.next().map_or(Step::Done, Step::Row));
                }
            }
        }
    }
}

fn next_of_any(sources: &mut [Source]) -> Option<Bytes> {
    sources.iter_mut().find_map(|source| source.rows.pop_front())
}

fn any_or_done(sources: &[Source]) -> Step {
    let all_ended = sources.iter().all(|source| source.ended);
    if all_ended { Step::Done } else { Step::Need(NeededSource::Any) }
}

impl Collect {
    fn add(&mut self, layout: &Layout, row: Row, budget: &mut Budget) -> Result<(), MergeError> {
        match (&mut self.groups, &mut self.distinct) {
            (Some(groups), _) => groups.add(layout, row, budget),
            (None, distinct) => {
                let wanted = match distinct {
                    Some(distinct) => distinct.is_new(layout, &row, budget)?,
                    None => true,
                };
                if wanted {
                    budget.keep_bytes(row.memory() + SORTED_BYTES)?;
                    self.rows.push(row.detached());
                }
                Ok(())
            }
        }
    }

    fn finish(&mut self, layout: &Layout, budget: &mut Budget) -> Result<Vec<Bytes>, MergeError> {
        let rows = match (self.groups.take(), self.distinct.take()) {
            (Some(groups), Some(mut distinct)) => {
                let mut kept = Vec::new();
                for row in groups.finish(layout)? {
                    if distinct.is_new(layout, &row, budget)? {
                        kept.push(row);
                    }
                }
                kept
            }
            (Some(groups), None) => groups.finish(layout)?,
            (None, _) => std::mem::take(&mut self.rows),
        };
        let mut keys: Vec<Key> = Vec::with_capacity(rows.len());
        for row in &rows {
            keys.push(key_of(&self.order_by, layout, row)?);
        }
        let mut order: Vec<usize> = (0..rows.len()).collect();
        let keyed = |place: &usize| (&rows[*place], &keys[*place]);
        order.sort_by(|one, other| compare(&self.order_by, keyed(one), keyed(other)));
        let mut rows: Vec<Option<Row>> = rows.into_iter().map(Some).collect();
        Ok(order
            .into_iter()
            .filter_map(|place| Some(rows[place].take()?.visible(layout)))
            .collect())
    }
}

#[cfg(test)]
mod tests;
