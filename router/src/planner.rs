//! The query planner: builds a template from a statement's tokens, its parse tree and the catalog.
//! Statements that are unsupported for any values are refused here, with a reason. Decisions that
//! depend on values are deferred until the template is bound.

pub(crate) mod compute;
pub(crate) mod derived;
mod document_subquery;
pub(crate) mod functions;
pub(crate) mod grouped;
pub(crate) mod holds;
mod indirect_tables;
pub(crate) mod insert;
pub(crate) mod into;
pub(crate) mod load;
pub(crate) mod lookup;
pub(crate) mod modify;
pub(crate) mod named_lock;
pub(crate) mod ownership_filter;
pub(crate) mod row_choice;
pub(crate) mod row_locator;
pub(crate) mod scatter;
pub(crate) mod select;
pub(crate) mod sequence;
pub(crate) mod session_call;
pub(crate) mod shape;
mod source_rows;
pub(crate) mod staged_write;
mod subplan;
pub(crate) mod subquery_pushdown;
#[cfg(test)]
pub(crate) mod tests;
pub(crate) mod union;
pub(crate) mod unparsed;
mod view_write;

use crate::{
    access_set::AccessSetForm,
    bind::{self, BoundStatement},
    call_dependencies::{CallDependencies, view_with_side_effects},
    expand,
    lexer::{TokenKind, Tokens},
    parse::{self, AnalysisError, Pieces},
    plan::{InsertId, Refusal, Rewrite, StatementTraits, Target},
    planner::holds::Holds,
    search, table_refs,
    template::{FixedTargetForm, PlanForm, Template},
    view::SessionView,
};
use shardline_model::catalog::{Catalog, Table, TableKind};
use sqlparser::ast::Statement;

/// The inputs for planning one statement.
#[derive(Clone, Copy)]
pub(crate) struct Context<'a> {
    pub(crate) pieces: &'a Pieces<'a>,
    pub(crate) view: &'a SessionView<'a>,
    pub(crate) catalog: &'a Catalog,
}

/// Plans any statement other than DDL and session statements.
///
/// # Errors
/// The statement is unsupported, whatever values are bound to it.
pub(crate) fn plan(
    tokens: &Tokens<'_>,
    view: &SessionView<'_>,
    catalog: &Catalog,
) -> Result<Template, Refusal> {
    let pieces = Pieces::from_tokens(tokens);
    let context = Context { pieces: &pieces, view, catalog };
    let calls = session_call::all(&pieces, catalog, view.database);
    functions::check(&pieces)?;
    search::check(&context)?;
    sequence::check_known(&pieces, catalog, view.database)?;
    let called = context.called();
    if let Some(called) = &called {
        called.home(catalog)?;
    }
    if catalog.shards.len() == 1
        && !called.as_ref().is_some_and(|it| it.has_own_views)
        && let Some((database, name)) = view_with_side_effects(&pieces, catalog, view.database)
    {
        // Other views are left to the only shard.
        return Err(Refusal::of_view(&database, &name));
    }
    let side_effects = crate::side_effects::SideEffects::of(&pieces, called.as_deref())?;
    let of_locks = named_lock::call(&pieces).map(|call| named_lock::plan(&context, call));
    let mut form = match of_locks.transpose()?.flatten() {
        Some(form) => form,
        None if called.is_some_and(|called| called.has_own_views) => {
            unparsed::plan(&context, &AnalysisError { reason: "a view cannot be inlined".into() })?
        }
        None => match context.form() {
            Err(refusal) if refusal.rewrite() == Some(Rewrite::InlineViews) => {
                view_write::plan(&context).ok_or(refusal)?
            }
            form => form?,
        },
    };
    source_rows::attach(&context, &mut form);
    let holds = Holds::of(&context, &form);
    Ok(Template::new(form, calls, &pieces, holds).calling(side_effects))
}

impl Context<'_> {
    /// Whether distributed transactions may be in progress, which reads may have to check for.
    pub(crate) fn has_guards(&self) -> bool {
        !self.catalog.guards.is_empty()
    }

    /// Finds the stored functions and sequences that the statement calls, and what they access.
    pub(crate) fn called(&self) -> Option<Box<CallDependencies>> {
        CallDependencies::of(self.pieces, self.catalog, self.view.database)
    }

    fn form(&self) -> Result<PlanForm, Refusal> {
        let pieces = self.pieces;
        let first = (0..pieces.len()).find(|&i| !pieces.is(i, TokenKind::LeftParen)).unwrap_or(0);
        if pieces.is_any_word(first, &["SELECT", "WITH", "VALUES", "TABLE"]) {
            return select::plan(self);
        }
        if pieces.is_any_word(0, &["INSERT", "REPLACE"]) {
            return insert::plan(self);
        }
        if pieces.is_any_word(0, &["UPDATE", "DELETE"]) {
            return modify::plan(self);
        }
        if pieces.is_any_word(0, &["SHOW", "DESC", "DESCRIBE", "EXPLAIN", "HELP"]) {
            let traits = StatementTraits { returns_rows: true, ..StatementTraits::default() };
            return Ok(PlanForm::Fixed(FixedTargetForm {
                target: Target::Any,
                traits,
                insert_id: InsertId::None,
                named_id: None,
                access: AccessSetForm::default(),
            }));
        }
        if pieces.is_word(0, "LOAD") {
            self.check_loaded()?;
            return load::plan(self);
        }
        if pieces.is_word(0, "DO") {
            return unparsed::plan(self, &AnalysisError { reason: "DO is not analyzed".into() });
        }
        let verb = String::from_utf8_lossy(pieces.text(0)).to_uppercase();
        Err(Refusal::not_supported(
            format!("statement {verb} is not supported"),
            "use SELECT, INSERT, REPLACE, UPDATE, DELETE, SHOW, SET or DDL",
        ))
    }

    /// Checks that each shard can evaluate the SET clause of LOAD DATA for its own lines.
    fn check_loaded(&self) -> Result<(), Refusal> {
        if self.catalog.shards.len() == 1 {
            return Ok(());
        }
        CallDependencies::check_multi_shard(self.called().as_deref())?;
        // Skip the target table.
        let names = table_refs::tables(self.pieces).into_iter();
        let read = names.filter(|name| !self.pieces.is_word(name.start - 1, "TABLE"));
        let read =
            read.filter_map(|name| table_refs::named(self.pieces, &name, self.view.database));
        let mut read =
            read.filter_map(|(database, name)| bind::find_table(self.catalog, &database, &name));
        match read.find(|table| table.is_view() || !matches!(table.kind, TableKind::Broadcast)) {
            Some(table) => Err(Refusal::not_supported(
                format!("LOAD DATA cannot read '{}', which is not a broadcast table", table.name),
                "load the file first, then set the values with UPDATE",
            )),
            None => Ok(()),
        }
    }

    /// Parses the statement and resolves its names against the catalog.
    pub(crate) fn facts(&self) -> Result<(Box<Statement>, BoundStatement), AnalysisError> {
        let parsed = parse::parse(self.pieces)?;
        let facts = bind::bind(&parsed.statement, self.pieces, self.catalog, self.view.database)?;
        Ok((parsed.statement, facts))
    }

    /// Whether a table has global indexes.
    pub(crate) fn is_indexed(&self, table: Option<&Table>) -> bool {
        let indexed = |table: &Table| self.catalog.global_indexes_of(table.id).next().is_some();
        !self.catalog.global_indexes.is_empty() && table.is_some_and(indexed)
    }

    /// Refuses direct writes to the table that stores a global index.
    pub(crate) fn refuse_index(&self, table: Option<&Table>) -> Result<(), Refusal> {
        match table.filter(|table| self.catalog.is_global_index(table.id)) {
            Some(table) => Err(Refusal::not_supported(
                format!("cannot write directly to global index '{}'", table.name),
                "write to the base table; the index is maintained automatically",
            )),
            None => Ok(()),
        }
    }

    /// Refuses what no plan supports: names without a database, tables missing from the catalog,
    /// and views in a cluster of more than one shard.
    pub(crate) fn check_tables(
        &self,
        statement: &Statement,
        facts: &BoundStatement,
    ) -> Result<(), Refusal> {
        if facts.lacks_database {
            return Err(Refusal::no_database());
        }
        // The session's database name is spliced into the SQL sent to the shards.
        if !self.pieces.mode.utf8_names
            && facts.instances.iter().any(|one| !one.database.is_ascii())
        {
            return Err(Refusal::of_encoded_name());
        }
        if let Some(one) =
            facts.instances.iter().find(|one| one.table.is_none() && !one.is_built_in)
        {
            let name = one.table_name(self.pieces).unwrap_or_default();
            return Err(Refusal::unknown_table(&one.database, &name));
        }
        let mut tables = facts.instances.iter().filter_map(|instance| instance.table.as_ref());
        if self.catalog.shards.len() == 1 || !tables.any(|table| table.is_view()) {
            return Ok(());
        }
        // A CTE may shadow the view's name.
        let database = self.view.database;
        match expand::references(statement, self.pieces, database, self.catalog).first() {
            Some(first) => Err(Refusal::of_view(&first.view.database, &first.view.name)),
            None => Ok(()),
        }
    }

    pub(crate) fn refuse_not_understood(&self, error: &AnalysisError) -> Refusal {
        Refusal::not_supported(
            format!("{}, and its tables span multiple shards", error.reason),
            "simplify the syntax, or keep all its tables on one shard (SINGLE)",
        )
    }
}

/// The name of a table kind, for messages.
pub(crate) fn kind_name(kind: &TableKind) -> &'static str {
    match kind {
        TableKind::Sharded(_) => "sharded",
        TableKind::Broadcast => "broadcast",
        TableKind::Single { .. } => "single",
    }
}
