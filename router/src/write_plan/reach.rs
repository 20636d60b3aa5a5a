//! Classifies a trigger by what it may use, which decides whether it can run after later rows are written.

use super::appends::Append;
use crate::{
    function_names,
    lexer::{SqlMode, TokenKind},
    parse::Pieces,
    procedure::{self, Instruction, Part, SqlTemplate, Target},
    write_statement::{Sql, has_side_effects},
};
use shardline_model::catalog::{Catalog, Table};

/// The words of expressions that read what an earlier statement has left in the session.
const SESSION_WORDS: [&str; 9] = [
    "LAST_INSERT_ID",
    "ROW_COUNT",
    "FOUND_ROWS",
    "LASTVAL",
    "PREVIOUS",
    "CURRVAL",
    "RELEASE_LOCK",
    "RELEASE_ALL_LOCKS",
    "SYSDATE",
];

/// What a trigger may use besides its row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reach {
    /// It only appends rows to base tables, as an audit trigger does. Nothing that it reads changes
    /// meanwhile, so the INSERT statements of its firings can be joined.
    Appends,
    /// It reads and writes the tables that it names, and leaves nothing in the session.
    Tables,
    /// Session state or other programs too.
    Anything,
}

/// Returns what a table's trigger may use.
pub(super) fn of_trigger(
    table: &Table,
    position: usize,
    server: SqlMode,
    catalog: &Catalog,
) -> Reach {
    let (trigger, database) = (&table.triggers()[position], table.database.as_str());
    let mode = SqlMode {
        utf8: true,
        utf8_names: true,
        ..server.changed_to(&trigger.sql_mode).unwrap_or(server)
    };
    let Ok(program) = procedure::read(format!("PROCEDURE p() {}", trigger.body).as_bytes(), mode)
    else {
        return Reach::Anything;
    };
    let is_pure = |template: &SqlTemplate, may_query: bool| {
        let sql = with_nulls(template);
        let calls_function = function_names::calls(&sql, mode).iter().any(|(qualifier, call)| {
            catalog.function(qualifier.as_deref().unwrap_or(database), &call.name).is_some()
        });
        Pieces::of(&sql, mode).is_ok_and(|pieces| {
            let reads = |at| {
                (!may_query && pieces.is_any_word(at, &["SELECT", "TABLE"]))
                    || pieces.is_any_word(at, &SESSION_WORDS)
                    || pieces.is(at, TokenKind::SystemVariable)
            };
            !calls_function && !has_side_effects(&pieces) && !(0..pieces.len()).any(reads)
        })
    };
    let is_append = |template: &SqlTemplate| {
        let append = Pieces::of(&with_nulls(template), mode).ok().as_ref().and_then(Append::of);
        let table = append
            .and_then(|it| catalog.table(it.database.as_deref().unwrap_or(database), &it.table));
        table.is_some_and(|it| !it.is_view())
    };

    let is_write = |template: &SqlTemplate| {
        let verbs = ["INSERT", "REPLACE", "UPDATE", "DELETE"];
        Pieces::of(&with_nulls(template), mode).is_ok_and(|it| it.is_any_word(0, &verbs))
    };

    let is_within = |reach: Reach| {
        let may_query = reach == Reach::Tables;
        let is_pure = |template| is_pure(template, may_query);
        program.code.iter().all(|instruction| match instruction {
            Instruction::Run(sql) => {
                is_pure(sql) && (is_append(sql) || (may_query && is_write(sql)))
            }
            Instruction::Select { query, into } => {
                is_pure(query) && into.iter().all(|it| matches!(it, Target::Local(_)))
            }
            Instruction::Set { value, .. } | Instruction::Unless { condition: value, .. } => {
                is_pure(value)
            }
            Instruction::Signal { message, number, .. } => {
                message.iter().chain(number).all(is_pure)
            }
            Instruction::Enter { handlers, cursors, .. } => {
                handlers.is_empty() && cursors.is_empty()
            }
            Instruction::Jump { .. } | Instruction::Leave | Instruction::NoCase => true,
            Instruction::Handled
            | Instruction::Open(_)
            | Instruction::Fetch { .. }
            | Instruction::FetchFields { .. }
            | Instruction::Close(_)
            | Instruction::Call { .. }
            | Instruction::Diagnose(..) => false,
        })
    };
    [Reach::Appends, Reach::Tables].into_iter().find(|it| is_within(*it)).unwrap_or(Reach::Anything)
}

fn with_nulls(template: &SqlTemplate) -> Sql {
    let parts = template.parts.iter().map(|part| match part {
        Part::Sql(sql) => &sql[..],
        Part::Value(..) => b" NULL ",
    });
    parts.flatten().copied().collect()
}
