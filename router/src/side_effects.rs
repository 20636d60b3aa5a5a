//! Stored functions that write, or use session state. If a statement evaluates each call exactly
//! once, the proxy interprets the functions first. Otherwise one shard must have all their tables.

use crate::{
    call_dependencies::{self, CallDependencies},
    lexer::{SqlMode, TokenKind},
    parse::Pieces,
    plan::{Plan, Refusal, Rewrite, TableName, Target},
    table_refs,
};
use shardline_model::catalog::{Catalog, Table, TableKind};
use std::{ops::Range, sync::Arc};

/// Words after which a call may be evaluated several times, or not at all.
const CONDITIONAL: [&str; 14] = [
    "FROM",
    "WHERE",
    "UPDATE",
    "DELETE",
    "CASE",
    "IF",
    "IFNULL",
    "NULLIF",
    "COALESCE",
    "AND",
    "OR",
    "BENCHMARK",
    "ELT",
    "LOAD",
];

/// What the functions of a statement do on the shard that runs it.
#[derive(Debug)]
pub struct SideEffects {
    /// The tables that they use.
    pub tables: Vec<Arc<Table>>,
    /// Whether they may change or lock rows.
    pub writes: bool,
    /// The user variables that they name.
    pub variables: Vec<String>,
}

impl SideEffects {
    /// Returns `None` if the statement's functions have no side effects.
    pub(crate) fn of(
        pieces: &Pieces<'_>,
        called: Option<&CallDependencies>,
    ) -> Result<Option<Box<Self>>, Refusal> {
        let Some(called) = called.filter(|called| called.uses.has_side_effects()) else {
            return Ok(None);
        };
        let is_conditional = |at| {
            pieces.is_any_word(at, &CONDITIONAL) || [&b"&&"[..], b"||"].contains(&pieces.text(at))
        };
        if !(0..pieces.len()).any(is_conditional) {
            let reason = "a stored function with side effects must run before the statement";
            return Err(Refusal::unless(Rewrite::CallFunctions, reason, "call it in a SET"));
        }
        if called.uses.needs_proxy || !called.views.is_empty() {
            return Err(refusal());
        }
        let (tables, variables) =
            (called.tables.clone(), called.uses.variables.iter().cloned().collect());
        Ok(Some(Box::new(Self { tables, writes: called.uses.writes, variables })))
    }

    /// Adds the side effects to a plan.
    pub(crate) fn apply(&self, mut plan: Plan) -> Result<Plan, Refusal> {
        let is_shared = |table: &Arc<Table>| table.kind == TableKind::Broadcast;
        let traits = match &mut plan {
            Plan::Single(single) if self.writes => {
                let is_there = |table: &Arc<Table>| matches!(table.kind, TableKind::Single { shard } if single.target == Target::Shard(shard));
                if !self.tables.iter().all(is_there) || self.tables.iter().any(is_shared) {
                    return Err(refusal());
                }
                &mut single.traits
            }
            Plan::Single(single) => &mut single.traits,
            Plan::Compute(compute) if !self.writes => &mut compute.statement.traits,
            _ => return Err(refusal()),
        };
        traits.writes |= self.writes;
        traits.assigns_variables |= !self.variables.is_empty();
        (traits.opens_no_snapshot, traits.inserts_one_row) = (false, false);
        Ok(plan)
    }
}

/// The error for calls that neither the proxy nor one shard can run.
pub fn refusal() -> Refusal {
    Refusal::not_supported(
        "a stored function that writes or uses session state is called conditionally or for each \
         row, and no one shard can run it",
        "call it in a statement of its own, such as SET @a = f(..), or from a procedure's loop",
    )
}

/// A call of a function with side effects.
#[derive(Debug)]
pub struct Call {
    /// The function.
    pub name: TableName,
    /// The bytes of the whole call.
    pub text: Range<usize>,
    /// The bytes of each argument.
    pub arguments: Vec<Range<usize>>,
}

/// Returns a statement's outermost calls of functions with side effects, from left to right.
pub fn calls(sql: &[u8], mode: SqlMode, database: Option<&str>, catalog: &Catalog) -> Vec<Call> {
    let Ok(pieces) = Pieces::of(sql, mode) else { return Vec::new() };
    let bytes = |range: Range<usize>| pieces.start_of(range.start)..pieces.end_of(range.end);
    let (mut calls, mut open) = (Vec::new(), 1);
    while open < pieces.len() {
        let first = open - if open >= 3 && pieces.is(open - 2, TokenKind::Dot) { 3 } else { 1 };
        let is_call =
            pieces.is(open, TokenKind::LeftParen) && !pieces.is_word(first.wrapping_sub(1), "INTO");
        let name = is_call.then(|| table_refs::named(&pieces, &(first..open), database)).flatten();
        let Some((database, table)) =
            name.filter(|name| call_dependencies::has_side_effects(name, catalog))
        else {
            open += 1;
            continue;
        };
        let end = pieces.after_parenthesis(open);
        let arguments =
            pieces.split_commas(open + 1..end - 1).into_iter().filter(|it| !it.is_empty());
        let arguments = arguments.map(bytes).collect();
        calls.push(Call {
            name: TableName { database, table },
            text: bytes(first..end),
            arguments,
        });
        open = end;
    }
    calls
}
