//! Compiles stored procedures into programs that the session runs, so that their statements see the
//! whole cluster rather than one shard. Control flow becomes jumps, and each SQL statement becomes
//! text with placeholders for variables. No I/O.

mod anchored;
mod context;
mod details;
mod digits;
mod integer_expr;
mod kind;
mod outline;
pub mod read;
#[cfg(test)]
mod tests;
mod text;

pub use anchored::with_declared_types;
pub use context::Destination;
pub use details::{
    Detail, DetailedColumn, derived_with_details, has_builtin_side_effects, with_details,
};
pub use digits::{Digits, may_divide, may_print_other_digits, with_digits};
pub use integer_expr::IntegerExpr;
pub use kind::{Charset, NativeValues, VariableType};
pub use outline::{Outline, ProgramSql, TransactionControl};
pub use read::{read, read_call};
pub use text::{Part, SqlTemplate, ValueForm};

use std::{ops::Range, sync::Arc};

/// A compiled stored procedure.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Procedure {
    /// The mode of each parameter; parameters are the first variables.
    pub parameters: Vec<ParameterMode>,
    /// The parameters and the local variables of all blocks.
    pub variables: Vec<Variable>,
    /// The queries of its cursors.
    pub cursors: Vec<SqlTemplate>,
    /// The variables that have the type of a cursor's column.
    pub record_fields: Vec<RecordField>,
    /// The instructions. Execution ends after the last one.
    pub code: Vec<Instruction>,
    /// The body's text; `None` if it cannot be taken out of its definition.
    pub body: Option<Body>,
}

/// A field of a FOR loop's record, or of a variable with `ROW TYPE OF cursor`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordField {
    /// Its variable.
    pub variable: usize,
    /// The cursor.
    pub cursor: usize,
    /// The name of the cursor's column.
    pub column: String,
}

/// The source text of a procedure's body, which a server can run as an anonymous block.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Body {
    /// One statement, usually `BEGIN .. END`.
    pub text: Vec<u8>,
    /// The byte range of its last COMMIT statement.
    pub last_commit: Option<Range<usize>>,
}

/// A parameter mode.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ParameterMode {
    /// IN.
    In,
    /// OUT.
    Out,
    /// INOUT.
    InOut,
}

/// A variable with its declared type.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Variable {
    /// The variable name, for messages.
    pub name: String,
    /// The declared type.
    pub kind: VariableType,
}

/// The target of an assignment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Target {
    /// A variable of the procedure.
    Local(usize),
    /// `@name`, without the `@` and quotes.
    User(String),
}

/// One instruction. Jump targets are indexes into [`Procedure::code`].
#[derive(Clone, Debug, PartialEq)]
#[expect(missing_docs, reason = "fields are named as in the text of their variant")]
pub enum Instruction {
    /// Runs a statement and sends its rows to the client.
    Run(SqlTemplate),
    /// `SELECT .. INTO`: stores the query's single row.
    Select { query: SqlTemplate, into: Vec<Target> },
    /// DECLARE with a value, and SET.
    Set { variable: usize, value: SqlTemplate },
    /// Jumps to `to` unless the condition is true; resumes at `after` if an error is handled.
    Unless { condition: SqlTemplate, to: usize, after: usize },
    /// Jumps to `to`, exiting `leave` blocks.
    Jump { to: usize, leave: usize },
    /// Enters a block that ends before `end`.
    Enter { handlers: Arc<[Handler]>, cursors: Arc<[usize]>, end: usize },
    /// Exits the current block.
    Leave,
    /// Returns from a handler.
    Handled,
    /// OPEN.
    Open(usize),
    /// FETCH.
    Fetch { cursor: usize, into: Vec<usize> },
    /// FETCH into the fields of a row whose columns are the cursor's. At the end of the rows, a FOR
    /// loop jumps to `end` instead of raising NOT FOUND.
    FetchFields { cursor: usize, into: Vec<(String, usize)>, end: Option<usize> },
    /// CLOSE.
    Close(usize),
    /// CALL; a `database` of None means the calling procedure's database.
    Call { database: Option<String>, name: String, arguments: Vec<Argument> },
    /// SIGNAL, or RESIGNAL (`again`), which takes omitted items from the handled condition.
    Signal {
        again: bool,
        state: Option<[u8; 5]>,
        message: Option<SqlTemplate>,
        number: Option<SqlTemplate>,
    },
    /// GET DIAGNOSTICS, with the number after CONDITION.
    Diagnose(Option<SqlTemplate>, Vec<(Target, DiagnosticsItem)>),
    /// No WHEN of a CASE statement matched.
    NoCase,
}

/// An argument of CALL.
#[derive(Clone, Debug, PartialEq)]
pub struct Argument {
    /// The argument expression.
    pub value: SqlTemplate,
    /// The variable that an OUT parameter writes to, if the argument is one.
    pub target: Option<Target>,
}

/// An information item of GET DIAGNOSTICS.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiagnosticsItem {
    /// NUMBER: the statement's number of conditions.
    Number,
    /// ROW_COUNT: the statement's affected rows.
    RowCount,
    /// RETURNED_SQLSTATE of a condition.
    State,
    /// MESSAGE_TEXT of a condition.
    Message,
    /// MYSQL_ERRNO of a condition.
    Errno,
    /// An item of a condition that servers leave empty, such as TABLE_NAME.
    Empty,
}

/// A condition handler (DECLARE .. HANDLER).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Handler {
    /// The conditions that it handles.
    pub catches: Vec<ConditionValue>,
    /// EXIT rather than CONTINUE.
    pub exits: bool,
    /// Index of its first instruction.
    pub at: usize,
}

/// A condition value of a handler; variants are ordered from most to least specific.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ConditionValue {
    /// An error number.
    Number(u16),
    /// An SQLSTATE.
    State([u8; 5]),
    /// SQLWARNING.
    Warnings,
    /// NOT FOUND.
    NotFound,
    /// SQLEXCEPTION.
    Exceptions,
}

impl ConditionValue {
    /// Whether a raised condition matches this value.
    pub fn is(self, number: u16, state: [u8; 5], warning: bool) -> bool {
        match self {
            ConditionValue::Number(wanted) => wanted == number,
            ConditionValue::State(wanted) => wanted == state,
            ConditionValue::NotFound => state.starts_with(b"02"),
            ConditionValue::Warnings => state.starts_with(b"01") || warning,
            ConditionValue::Exceptions => {
                !warning
                    && !["00", "01", "02"].iter().any(|class| state.starts_with(class.as_bytes()))
            }
        }
    }
}
