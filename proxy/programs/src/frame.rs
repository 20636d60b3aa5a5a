//! The state of a running stored procedure: variables, open blocks, cursors and condition handlers.
//! No I/O: a session runs its statements.

mod conversion;
mod strings;
mod substitution;

pub(crate) use conversion::LENIENT;
pub use conversion::{Conversion, Parameter};
pub use strings::StringSettings;

use crate::value::{TypedValue, Value};
use shardline_backend::TextResult;
use shardline_error::SqlError;
use shardline_router::procedure::{Handler, Procedure, SqlTemplate};
use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
};

/// One call of a procedure.
pub struct Frame {
    /// The compiled body.
    pub procedure: Arc<Procedure>,
    /// The value of each variable.
    pub values: Vec<TypedValue>,
    /// How many of the first variables stand for columns of a trigger's row.
    pub row_columns: usize,
    /// The variables that stand for `JSON` columns of MariaDB.
    pub documents: Vec<usize>,
    /// For each variable, the function that converts values to its declared type.
    pub conversions: Vec<Option<Conversion>>,
    /// What its strings depend on.
    pub strings: StringSettings,
    /// The variables that have been assigned.
    pub assigned: BTreeSet<usize>,
    /// If set, it collects the INSERT statements, which then do not run.
    pub appended: Option<shardline_router::write_plan::appends::AppendedRows>,
    /// Index of the next instruction.
    pub at: usize,
    levels: Vec<Level>,
    /// The unfetched rows of each open cursor, in reverse order.
    pub cursors: HashMap<usize, TextResult>,
    /// The collation of each column of the cursors that are fetched into records.
    pub field_collations: HashMap<usize, Vec<Option<String>>>,
}

/// An error or warning raised in a procedure.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Condition {
    /// Its number, SQLSTATE and message.
    pub error: SqlError,
    /// Whether the procedure continues if no handler catches the condition.
    pub is_warning: bool,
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
    /// A handler of the block at `block` is running; a CONTINUE handler resumes at `back`.
    Handling {
        block: usize,
        exits: bool,
        back: usize,
        condition: Condition,
    },
}

impl Frame {
    /// Starts a call, with every variable NULL.
    pub fn new(procedure: Arc<Procedure>) -> Self {
        let values = vec![Value::Null.into(); procedure.variables.len()];
        Frame {
            procedure,
            values,
            row_columns: 0,
            documents: Vec::new(),
            conversions: Vec::new(),
            strings: StringSettings::default(),
            assigned: BTreeSet::new(),
            appended: None,
            at: 0,
            levels: Vec::new(),
            cursors: HashMap::new(),
            field_collations: HashMap::new(),
        }
    }

    /// Sets a variable to a literal that it stores unchanged.
    pub fn set(&mut self, variable: usize, literal: Value, is_mariadb: bool) {
        let value =
            TypedValue::of_variable(literal, &self.procedure.variables[variable].kind, is_mariadb);
        self.values[variable] =
            if self.documents.contains(&variable) { value.into_document() } else { value };
    }

    /// A handler finds NULL in a variable whose assignment has failed. A column keeps its value.
    pub fn fail_assignment(&mut self, variable: usize) {
        if variable >= self.row_columns {
            self.values[variable] = Value::Null.into();
        }
    }

    /// Evaluates an integer expression locally. `Some(None)` is NULL; `None` needs a server.
    pub fn computed(&self, text: &SqlTemplate) -> Option<Option<i64>> {
        let value = |variable: usize| self.values.get(variable)?.integer();
        text.simple.as_ref()?.value(&value)
    }

    /// Enters a block that ends before the instruction `end`.
    pub fn enter(&mut self, handlers: Arc<[Handler]>, cursors: Arc<[usize]>, end: usize) {
        self.levels.push(Level::Block { handlers, cursors, end });
    }

    /// Exits the innermost `blocks` blocks.
    pub fn leave(&mut self, blocks: usize) {
        self.cut(self.levels.len().saturating_sub(blocks));
    }

    fn cut(&mut self, levels: usize) {
        for level in self.levels.split_off(levels.min(self.levels.len())) {
            if let Level::Block { cursors, .. } = level {
                cursors.iter().for_each(|cursor| drop(self.cursors.remove(cursor)));
            }
        }
    }

    /// Resumes execution after a handler's statement.
    pub fn finish_handler(&mut self) {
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

    /// Returns the condition being handled, if any.
    pub fn condition(&self) -> Option<&Condition> {
        self.levels.iter().rev().find_map(|level| match level {
            Level::Handling { condition, .. } => Some(condition),
            Level::Block { .. } => None,
        })
    }

    /// Jumps to the handler for a condition. A CONTINUE handler resumes at `back`.
    ///
    /// # Errors
    /// Returns the condition if no handler catches it.
    pub fn raise(&mut self, condition: Condition, back: usize) -> Result<(), Condition> {
        let error = &condition.error;
        let mut level = self.levels.len();
        while let Some(next) = level.checked_sub(1) {
            level = next;
            match &self.levels[next] {
                // A condition raised in a handler skips the handlers of the same block.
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
