//! Stored functions that write, or use session state. One shard runs them if it has all their tables.
//! Otherwise the proxy interprets them, provided that it can tell how often each call is evaluated.

use crate::naming;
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
    Refusal::unless(
        Rewrite::CallFunctions,
        "a stored function that writes or uses session state is called conditionally, or within an \
         expression on several rows, and no one shard can run it",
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
    /// Its result column, if it is a whole item of the select list.
    pub column: Option<usize>,
    pieces: Range<usize>,
}

/// How often a statement evaluates its calls.
#[derive(Debug)]
pub enum Evaluation {
    /// Each once.
    Once(Vec<Call>),
    /// Each once for every result row. The query returns NULL for them, and their arguments in further
    /// columns.
    PerRow(Vec<Call>, Vec<u8>),
    /// The statement is a write that must run row by row.
    InWrite,
}

/// Analyzes the calls of functions with side effects; `None` if the proxy cannot run them.
pub fn evaluation(
    sql: &[u8],
    mode: SqlMode,
    database: Option<&str>,
    catalog: &Catalog,
) -> Option<Evaluation> {
    let pieces = Pieces::of(sql, mode).ok()?;
    let mut calls = calls(&pieces, database, catalog);
    let mut outer = vec![0];
    while let Some(&at) = outer.last().filter(|at| **at < pieces.len()) {
        outer.push(if pieces.is(at, TokenKind::LeftParen) {
            pieces.after_parenthesis(at)
        } else {
            at + 1
        });
    }
    let find = |words: &[&str]| outer.iter().copied().find(|at| pieces.is_any_word(*at, words));
    let last = calls.last()?.pieces.end;
    if calls.iter().any(|call| is_conditional(&pieces, call.pieces.start)) {
        return None;
    }
    let Some(from) = find(&["FROM", "WHERE", "UPDATE", "DELETE", "LOAD"]) else {
        return Some(Evaluation::Once(calls));
    };
    if !pieces.is_word(0, "SELECT") {
        return Some(Evaluation::InWrite);
    }
    if last > from
        || find(&["DISTINCT", "DISTINCTROW", "UNION", "EXCEPT", "INTERSECT", "INTO"]).is_some()
    {
        return None;
    }
    let items = pieces.split_commas(1..from);
    let mut edits = Vec::new();
    for call in &mut calls {
        let number = items.iter().position(|item| item.contains(&call.pieces.start))?;
        let item = &items[number];
        // A later clause may sort or group by the item's alias or position.
        let name = pieces.identifier(item.end - 1);
        let is_used = |at: usize| match pieces.identifier(at) {
            Some(other) => name.as_ref().is_some_and(|name| name.eq_ignore_ascii_case(&other)),
            None => {
                pieces.is(at, TokenKind::Integer)
                    && find(&["BY"]).is_some_and(|by| by < at)
                    && find(&["LIMIT"]).is_none_or(|limit| at < limit)
            }
        };
        if (from..pieces.len()).any(is_used) {
            return None;
        }
        let alias = item.end - call.pieces.end - usize::from(pieces.is_word(call.pieces.end, "AS"));
        let is_whole = item.start == call.pieces.start && alias <= 1;
        let has_star = items[..number].iter().any(|item| pieces.text(item.end - 1) == b"*");
        call.column = (is_whole && !has_star).then_some(number);
        edits.push((call.text.clone(), b"NULL".to_vec()));
    }
    let arguments = calls.iter().flat_map(|call| &call.arguments);
    let arguments: Vec<u8> =
        arguments.flat_map(|it| [b", (", &sql[it.clone()], b") "].concat()).collect();
    let (list, rest) = sql.split_at(pieces.start_of(from));
    let query = naming::replace_keeping_names(&[list, &arguments, rest].concat(), mode, edits);
    Some(Evaluation::PerRow(calls, query))
}

/// Whether the call at a piece is in a subquery, or is evaluated depending on an earlier operand.
fn is_conditional(pieces: &Pieces<'_>, call: usize) -> bool {
    let (mut depth, mut is_first, mut is_select) = (0_usize, true, false);
    (0..call).rev().any(|at| match pieces.kind(at) {
        Some(TokenKind::RightParen) => {
            depth += 1;
            false
        }
        Some(TokenKind::LeftParen) if depth > 0 => {
            depth -= 1;
            false
        }
        Some(TokenKind::LeftParen) => {
            let is_later = !std::mem::replace(&mut is_first, true);
            is_select || (is_later && pieces.is_any_word(at.wrapping_sub(1), &CONDITIONAL))
        }
        _ if depth > 0 => false,
        Some(TokenKind::Comma) => {
            is_first = false;
            false
        }
        _ => {
            is_select |= pieces.is_word(at, "SELECT");
            let is_operator = [&b"&&"[..], b"||"].contains(&pieces.text(at));
            is_first
                && (is_operator
                    || pieces.is_any_word(at, &["CASE", "AND", "OR", "WHERE", "HAVING"]))
        }
    })
}

/// Returns a statement's outermost calls of functions with side effects, from left to right.
fn calls(pieces: &Pieces<'_>, database: Option<&str>, catalog: &Catalog) -> Vec<Call> {
    let bytes = |range: Range<usize>| pieces.start_of(range.start)..pieces.end_of(range.end);
    let (mut calls, mut open) = (Vec::new(), 1);
    while open < pieces.len() {
        let first = open - if open >= 3 && pieces.is(open - 2, TokenKind::Dot) { 3 } else { 1 };
        let is_call =
            pieces.is(open, TokenKind::LeftParen) && !pieces.is_word(first.wrapping_sub(1), "INTO");
        let name = is_call.then(|| table_refs::named(pieces, &(first..open), database)).flatten();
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
            column: None,
            pieces: first..end,
        });
        open = end;
    }
    calls
}
