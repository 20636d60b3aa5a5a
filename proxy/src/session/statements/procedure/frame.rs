//! A running procedure: its variables, its open blocks and cursors, and who handles a condition. Pure: sessions
//! run its statements ([`crate::session`]).

pub(crate) mod value;

use crate::error::SqlError;
use shardline_backend::TextResult;
use shardline_router::procedure::{Form, Handler, Part, Procedure, Text};
use std::{collections::HashMap, sync::Arc};
use value::Value;

/// One call of a procedure.
pub(crate) struct Frame {
    pub(crate) procedure: Arc<Procedure>,
    pub(crate) values: Vec<Value>,
    /// What gives each variable's values its type.
    pub(crate) conversions: Vec<Option<Conversion>>,
    /// The next instruction.
    pub(crate) at: usize,
    levels: Vec<Level>,
    /// Open cursors: the rows that were not fetched yet, the last one first.
    pub(crate) cursors: HashMap<usize, TextResult>,
}

/// A function on all shards whose parameter and result have a declared type, so that it converts values to that.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Conversion {
    /// With its database.
    pub(crate) function: String,
    pub(crate) declared: String,
    /// What it does with values that do not fit.
    pub(crate) sql_mode: String,
}

/// What went wrong, or is to be known.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Condition {
    pub(crate) error: SqlError,
    /// The procedure goes on when nobody handles it.
    pub(crate) is_warning: bool,
}

impl From<SqlError> for Condition {
    fn from(error: SqlError) -> Self {
        Condition { error, is_warning: false }
    }
}

enum Level {
    Block {
        handlers: Arc<[Handler]>,
        cursors: Arc<[usize]>,
        end: usize,
    },
    /// A handler of the block at `block` runs; afterwards it goes on at `back`.
    Handling {
        block: usize,
        exits: bool,
        back: usize,
        condition: Condition,
    },
}

impl Frame {
    pub(crate) fn new(procedure: Arc<Procedure>) -> Self {
        let values = vec![Value::null(); procedure.variables.len()];
        Frame {
            procedure,
            values,
            conversions: Vec::new(),
            at: 0,
            levels: Vec::new(),
            cursors: HashMap::new(),
        }
    }

    /// A text with the values of now.
    pub(crate) fn written(&self, text: &Text) -> Vec<u8> {
        let mut sql = Vec::new();
        for part in &text.parts {
            let (variable, form) = match part {
                Part::Sql(text) => {
                    sql.extend_from_slice(text);
                    continue;
                }
                Part::Value(variable, form) => (*variable, *form),
            };
            let Some(value) = self.values.get(variable) else { continue };
            // Spaces keep it apart from what stands beside it.
            let text = match form {
                Form::Bare => format!(" {} ", value.bare()),
                Form::Typed => format!(" {} ", value.typed()),
                Form::Shown => match self.conversions.get(variable) {
                    Some(Some(Conversion { function, .. })) => {
                        format!(" {function}({}) ", value.typed())
                    }
                    Some(None) | None => format!(" {} ", value.typed()),
                },
                Form::Sorted => format!(" (SELECT {}) ", value.typed()),
            };
            sql.extend_from_slice(text.as_bytes());
        }
        sql
    }

    /// The value of an expression of integers, or NULL as None inside; None when a server must say it.
    pub(crate) fn computed(&self, text: &Text) -> Option<Option<i64>> {
        let value = |variable: usize| self.values.get(variable)?.integer();
        text.simple.as_ref()?.value(&value)
    }

    pub(crate) fn enter(&mut self, handlers: Arc<[Handler]>, cursors: Arc<[usize]>, end: usize) {
        self.levels.push(Level::Block { handlers, cursors, end });
    }

    /// Leaves so many blocks.
    pub(crate) fn leave(&mut self, blocks: usize) {
        self.cut(self.levels.len().saturating_sub(blocks));
    }

    fn cut(&mut self, levels: usize) {
        for level in self.levels.split_off(levels.min(self.levels.len())) {
            if let Level::Block { cursors, .. } = level {
                cursors.iter().for_each(|cursor| drop(self.cursors.remove(cursor)));
            }
        }
    }

    /// A handler's statement has ended.
    pub(crate) fn handled(&mut self) {
        let handling = |level: &Level| matches!(level, Level::Handling { .. });
        let Some(at) = self.levels.iter().rposition(handling) else { return };
        let Some(Level::Handling { block, exits, back, .. }) = self.levels.get(at) else { return };
        let (block, exits, back) = (*block, *exits, *back);
        if !exits {
            self.cut(at);
            self.at = back;
            return;
        }
        if let Some(Level::Block { end, .. }) = self.levels.get(block) {
            self.at = *end;
        }
        self.cut(block);
    }

    /// The condition whose handler runs.
    pub(crate) fn condition(&self) -> Option<&Condition> {
        self.levels.iter().rev().find_map(|level| match level {
            Level::Handling { condition, .. } => Some(condition),
            Level::Block { .. } => None,
        })
    }

    /// Goes to the handler of a condition; `back` is where it goes on after one that continues.
    ///
    /// # Errors
    /// Nobody handles it.
    pub(crate) fn raise(&mut self, condition: Condition, back: usize) -> Result<(), Condition> {
        let error = &condition.error;
        let mut level = self.levels.len();
        while let Some(next) = level.checked_sub(1) {
            level = next;
            match &self.levels[next] {
                // Its own block does not handle what it meets.
                Level::Handling { block, .. } => level = *block,
                Level::Block { handlers, .. } => {
                    let best = |handler: &Handler| {
                        let catches = handler.catches.iter().copied();
                        catches
                            .filter(|one| one.is(error.number, error.state, condition.is_warning))
                            .min()
                    };
                    let found = handlers.iter().filter_map(|one| Some((best(one)?, one)));
                    let found = found.min_by_key(|(caught, _)| *caught);
                    let Some((_, Handler { exits, at, .. })) = found else { continue };
                    let (exits, at) = (*exits, *at);
                    self.levels.push(Level::Handling { block: next, exits, back, condition });
                    self.at = at;
                    return Ok(());
                }
            }
        }
        Err(condition)
    }
}

#[cfg(test)]
mod tests;
