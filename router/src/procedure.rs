//! Stored procedures as programs that a session runs itself, so that their statements reach the whole cluster
//! and not the tables of one shard. Here a definition is read: its control flow becomes jumps, each of its SQL
//! statements a text with places for the variables' values. Pure; the proxy's sessions run it.

mod digits;
mod kind;
pub mod read;
mod simple;
#[cfg(test)]
mod tests;
mod text;

pub use digits::with_digits;
pub use kind::{Charset, Kind, Plain};
pub use read::{read, read_call};
pub use simple::Simple;
pub use text::{Form, Part, Text};

use std::sync::Arc;

/// A procedure as a program.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Procedure {
    /// What its parameters are for; they are its first variables.
    pub parameters: Vec<Direction>,
    /// Parameters and local variables, of all its blocks.
    pub variables: Vec<Variable>,
    /// The queries of its cursors.
    pub cursors: Vec<Text>,
    /// The program. It ends behind the last instruction.
    pub code: Vec<Instruction>,
}

/// Which way a parameter's value goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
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
    /// Its name, for messages.
    pub name: String,
    /// What values it takes.
    pub kind: Kind,
}

/// Where a value goes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Target {
    /// A variable of the procedure.
    Local(usize),
    /// `@name`, without the `@` and quotes.
    User(String),
}

/// One step. Numbers of instructions are indexes into [`Procedure::code`].
#[derive(Clone, Debug, PartialEq)]
#[expect(missing_docs, reason = "fields are named as in the text of their variant")]
pub enum Instruction {
    /// A statement; its rows go to the client.
    Run(Text),
    /// `SELECT .. INTO`: the only row of a query.
    Select { query: Text, into: Vec<Target> },
    /// DECLARE with a value, and SET.
    Set { variable: usize, value: Text },
    /// Goes on behind it when a condition is true, else at `to`; after a handled error at `after`.
    Unless { condition: Text, to: usize, after: usize },
    /// Goes on at `to`, out of so many blocks.
    Jump { to: usize, leave: usize },
    /// A block begins, which ends before `end`.
    Enter { handlers: Arc<[Handler]>, cursors: Arc<[usize]>, end: usize },
    /// The block ends.
    Leave,
    /// A handler's statement ends.
    Handled,
    /// OPEN.
    Open(usize),
    /// FETCH.
    Fetch { cursor: usize, into: Vec<usize> },
    /// CLOSE.
    Close(usize),
    /// CALL; the database is None where the procedure's own is meant.
    Call { database: Option<String>, name: String, arguments: Vec<Argument> },
    /// SIGNAL, and RESIGNAL, which keeps what is not given of the condition that is handled.
    Signal { again: bool, state: Option<[u8; 5]>, message: Option<Text>, number: Option<Text> },
    /// GET DIAGNOSTICS.
    Diagnose(Vec<(Target, Item)>),
    /// No WHEN of a CASE statement was met.
    NoCase,
}

/// What a CALL hands over.
#[derive(Clone, Debug, PartialEq)]
pub struct Argument {
    /// Its value.
    pub value: Text,
    /// What an OUT parameter may change.
    pub target: Option<Target>,
}

/// What GET DIAGNOSTICS tells.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Item {
    /// Of the statement: how many conditions there are.
    Number,
    /// Of the statement: rows that it changed.
    RowCount,
    /// Of a condition.
    State,
    /// Of a condition.
    Message,
    /// Of a condition.
    Errno,
}

/// What is done about a condition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Handler {
    /// Which ones.
    pub catches: Vec<Caught>,
    /// Whether the block is left afterwards.
    pub exits: bool,
    /// Where its statement begins.
    pub at: usize,
}

/// Which conditions a handler is for; what is more special comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Caught {
    /// An error's number.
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

impl Caught {
    /// Whether a condition is one of these.
    pub fn is(self, number: u16, state: [u8; 5], warning: bool) -> bool {
        match self {
            Caught::Number(wanted) => wanted == number,
            Caught::State(wanted) => wanted == state,
            Caught::NotFound => state.starts_with(b"02"),
            Caught::Warnings => state.starts_with(b"01") || (warning && !state.starts_with(b"02")),
            Caught::Exceptions => {
                !warning
                    && !["00", "01", "02"].iter().any(|class| state.starts_with(class.as_bytes()))
            }
        }
    }
}
