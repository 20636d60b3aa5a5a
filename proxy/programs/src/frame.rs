//! The state of a running stored procedure: variables, open blocks, cursors and condition handlers.
//! No I/O: a session runs its statements.

mod strings;

pub use strings::StringSettings;

use crate::value::{DataType, Storage, TypedValue, Value};
use shardline_backend::TextResult;
use shardline_error::SqlError;
use shardline_model::catalog::Catalog;
use shardline_router::{
    lexer::push_space,
    procedure::{Handler, Part, Procedure, SqlTemplate, ValueForm},
};
use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
};
use strings::Strings;

/// One call of a procedure.
pub struct Frame {
    /// The compiled body.
    pub procedure: Arc<Procedure>,
    /// The value of each variable.
    pub values: Vec<TypedValue>,
    /// The variables that stand for `JSON` columns of MariaDB.
    pub documents: Vec<usize>,
    /// For each variable, the function that converts values to its declared type.
    pub conversions: Vec<Option<Conversion>>,
    /// What its strings depend on.
    pub strings: StringSettings,
    /// The variables that have been assigned.
    pub assigned: BTreeSet<usize>,
    /// Index of the next instruction.
    pub at: usize,
    levels: Vec<Level>,
    /// The unfetched rows of each open cursor, in reverse order.
    pub cursors: HashMap<usize, TextResult>,
    /// The collation of each column of the cursors that are fetched into records.
    pub field_collations: HashMap<usize, Vec<Option<String>>>,
}

/// A stored function on all shards that converts a value to its parameter's declared type.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Conversion {
    /// The function name, qualified with its database.
    pub function: String,
    /// The declared type.
    pub declared: String,
    /// The SQL mode, which decides how values that do not fit are handled.
    pub sql_mode: String,
    /// Whether its argument is the Unix time of a `TIMESTAMP`, rather than a value to store.
    pub takes_unix_time: bool,
}

impl Conversion {
    /// Whether a typed literal means the same as the converted value in every expression.
    pub fn is_optional(&self) -> bool {
        const ENDINGS: [&str; 12] = [
            "int",
            "integer",
            "bool",
            "boolean",
            "decimal",
            "numeric",
            "char",
            "text",
            "date",
            "time",
            "timestamp",
            "blob",
        ];
        let declared = self.declared.to_ascii_lowercase();
        let name = declared.split(['(', ' ']).next().unwrap_or_default();
        ENDINGS.iter().any(|it| name.ends_with(it))
            && !name.ends_with("point")
            && !declared.contains("zerofill")
    }

    /// Returns the statement that creates the function.
    pub fn create(&self) -> String {
        let Self { function, declared, .. } = self;
        let (parameter, body) = if self.takes_unix_time {
            let convert = "SET STATEMENT time_zone = '+00:00' FOR SELECT FROM_UNIXTIME(v) INTO t";
            ("DECIMAL(16,6)", format!("BEGIN DECLARE t {declared}; {convert}; RETURN t; END"))
        } else {
            (declared.as_str(), "RETURN v".to_owned())
        };
        format!(
            "CREATE FUNCTION IF NOT EXISTS {function}(v {parameter}) RETURNS {declared} \
             DETERMINISTIC NO SQL SQL SECURITY INVOKER {body}"
        )
    }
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
            documents: Vec::new(),
            conversions: Vec::new(),
            strings: StringSettings::default(),
            assigned: BTreeSet::new(),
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

    /// Returns `text` as SQL, with the variables' current values substituted.
    pub fn written(&self, text: &SqlTemplate, catalog: &Catalog) -> Vec<u8> {
        self.substitute(text, catalog, std::iter::empty(), false)
    }

    /// Like [`Frame::written`], for a statement that may assign variables to columns.
    pub fn statement(&self, text: &SqlTemplate, catalog: &Catalog) -> Vec<u8> {
        self.statement_with(text, catalog, false)
    }

    /// Like [`Frame::statement`], without the conversions that are optional. A variable in the
    /// select list then has the type of its value.
    pub fn portable_statement(&self, text: &SqlTemplate, catalog: &Catalog) -> Vec<u8> {
        self.statement_with(text, catalog, true)
    }

    fn statement_with(&self, text: &SqlTemplate, catalog: &Catalog, is_portable: bool) -> Vec<u8> {
        let database = self.strings.database.as_deref();
        let columns = text.destinations.iter().map(|it| it.as_ref()?.column(catalog, database));
        self.substitute(
            text,
            catalog,
            columns.map(|column| Some(DataType::of(&column?.column_type).storage())),
            is_portable,
        )
    }

    fn substitute(
        &self,
        text: &SqlTemplate,
        catalog: &Catalog,
        mut destinations: impl Iterator<Item = Option<Storage>>,
        is_portable: bool,
    ) -> Vec<u8> {
        let strings = Strings::of(self, text, catalog);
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
            let conversion = self.conversions.get(variable).and_then(Option::as_ref);
            let is_omitted = is_portable && conversion.is_some_and(Conversion::is_optional);
            let form = if is_omitted && form == ValueForm::Shown { ValueForm::Typed } else { form };
            let destination = destinations.next().flatten();
            let string = strings.sql(variable, form, destination);
            let text = string.unwrap_or_else(|| match (form, destination) {
                (ValueForm::Bare | ValueForm::Compared, storage) => storage
                    .and_then(|it| value.converted(it))
                    .map_or_else(|| value.bare(), |it| it.sql()),
                (ValueForm::UnixTime, _) => value.unix_time(),
                (_, Some(storage)) => value.assigned(storage),
                (ValueForm::Typed, _) => value.typed(),
                (ValueForm::Number, _) => value.operand(),
                (ValueForm::Text, _) => value.assigned(Storage::Text),
                (ValueForm::Json, _) => value.json_argument(),
                (ValueForm::Shown, _) => match self.conversions.get(variable) {
                    Some(Some(Conversion { function, .. })) => {
                        format!("{function}({})", value.typed())
                    }
                    Some(None) | None => value.typed(),
                },
                (ValueForm::Sorted, _) => format!("(SELECT {})", value.typed()),
            });
            // Spaces separate the value from adjacent tokens.
            push_space(&mut sql);
            sql.extend([&text, " "].concat().bytes());
        }
        sql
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
