//! Stored functions that write, or use session state. One shard runs them if it has all their tables.
//! Otherwise the proxy interprets them, provided that it can tell how often each call is evaluated.

use crate::{
    call_dependencies::{self, CallDependencies},
    parse::Pieces,
    plan::{Plan, Refusal, Rewrite, TableName, Target},
};
use shardline_model::catalog::{Catalog, Table, TableKind};
use std::sync::Arc;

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
    /// The system variables that they set.
    pub system_variables: Vec<String>,
}

impl SideEffects {
    /// Returns `None` if the statement's functions have no side effects.
    pub(crate) fn of(
        pieces: &Pieces<'_>,
        called: Option<&CallDependencies>,
    ) -> Result<Option<Box<Self>>, Refusal> {
        let Some(called) = called else { return Ok(None) };
        let uses = &called.uses;
        let effects = Box::new(Self {
            tables: called.tables.clone(),
            writes: uses.writes,
            variables: uses.variables.iter().filter(|it| !it.starts_with("@@")).cloned().collect(),
            system_variables: uses.system_variables().map(str::to_owned).collect(),
        });
        if !uses.has_side_effects() {
            return Ok(Some(effects).filter(|it| !it.system_variables.is_empty()));
        }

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
        Ok(Some(effects))
    }

    /// Whether any number of shards can run the functions, because they only set system variables.
    pub fn are_settings_only(&self) -> bool {
        !self.writes && self.variables.is_empty()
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
            _ if self.are_settings_only() => return Ok(plan),
            _ => return Err(refusal()),
        };
        traits.writes |= self.writes;
        traits.assigns_variables |=
            !(self.variables.is_empty() && self.system_variables.is_empty());
        (traits.opens_no_snapshot, traits.inserts_one_row) = (false, false);
        Ok(plan)
    }
}

/// The error for calls that neither the proxy nor one shard can run.
pub fn refusal() -> Refusal {
    Refusal::unless(
        Rewrite::CallFunctions,
        "a stored function that writes or uses session state is called in a search condition, an \
         aggregate, a sort key or a subquery, and no one shard can run it",
        "call it in a statement of its own, such as SET @a = f(..), or from a procedure's loop",
    )
}

/// Whether a stored function, or one that it calls, writes or uses session state.
pub fn has_any(function: &TableName, catalog: &Catalog) -> bool {
    let name = (function.database.clone(), function.table.clone());
    call_dependencies::of_function(name, catalog).uses.has_side_effects()
}

/// Whether a stored function, or one that it calls, reads tables.
pub fn reads_tables(function: &TableName, catalog: &Catalog) -> bool {
    let name = (function.database.clone(), function.table.clone());
    !call_dependencies::of_function(name, catalog).uses.tables.is_empty()
}
