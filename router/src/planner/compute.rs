//! `Compute` plans, the fallback for any SELECT. The rows that the statement may need are
//! materialized on one server, in temporary tables with the original names, and the statement runs
//! there as written. The planner only has to identify the tables: if it cannot analyze how one is
//! used, it fetches the whole table.
//!
//! Each table reference needs only the rows that are on the shards its shard key selects and that
//! satisfy the conjuncts on that reference alone, often only those with a join partner, and
//! sometimes only the first few. A table gets the union of the rows that its references need.

mod access;
mod aliased_copies;
mod calls;
pub(crate) mod columns;
pub(crate) mod comparison;
mod derived_columns;
mod fetch;
mod filter;
mod from_clause;
pub(crate) mod function_reads;
mod local_semi_join;
pub(crate) mod lock;
mod predicate_analysis;
mod pushdown;
mod render;
mod search;
mod table_selector;
mod top_rows;
mod uncorrelated;

use super::{ownership_filter, staged_write::WriteTarget};
use crate::{
    bind::BoundStatement,
    call_dependencies::CallDependencies,
    lexer::TokenKind,
    parse::{self, Pieces, into_variables},
    plan::{
        self, Compute, FetchColumn, InsertId, Plan, Refusal, ShardStatement, Single,
        StatementTraits, TableName, Target,
    },
    planner::{
        Context,
        compute::{
            columns::NeededColumns, fetch::FetchBuilder, filter::Filter, lock::FetchLock,
            render::RenderContext, search::FullTextSearch,
        },
        modify,
        scatter::ScatterForm,
        shape,
    },
    route::Values,
    splice::Edit,
    template::{BindError, BindInput, Editor},
};
use access::{ReferencedTables, TableAccess, references};
use aliased_copies::TableReferences;
use shardline_model::global_index::GlobalIndex;
use shardline_model::{
    catalog::{Catalog, Table, TableKind},
    id::ShardId,
};
use sqlparser::ast::Statement;
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    sync::Arc,
};
use table_selector::TableSelector;

/// Maximum number of tables materialized for one statement.
const TABLES_MAX: usize = 1_024;

/// Template of a statement that runs on one server, on materialized rows.
#[derive(Debug)]
pub(crate) struct ComputeForm {
    tables: Vec<FetchedTable>,
    calls: Vec<calls::CallForm>,
    /// See [`Compute::views`].
    views: Vec<(TableName, String)>,
    /// Token ranges copied into the fetch queries, starting with the subqueries of filters.
    texts: Vec<Range<usize>>,
    /// The index in `texts` of the FROM and WHERE clauses, if an inexact limit needs them.
    joined_rows: Option<usize>,
    /// Edits that replace the parts of the statement that were pushed down.
    edits: Vec<Edit>,
    replaces_parameter: bool,
    /// The only shard whose server can run the statement, if it is so restricted.
    home: Option<ShardId>,
    /// Positions of the table and CTE references.
    names: TableReferences,
    traits: StatementTraits,
    /// Uncorrelated subqueries to evaluate before the statement.
    first: Vec<uncorrelated::UncorrelatedSubqueryForm>,
    /// See [`Compute::is_self_contained`].
    is_self_contained: bool,
}

/// A table to materialize on the compute node.
#[derive(Debug)]
struct FetchedTable {
    table: Arc<Table>,
    columns: Vec<FetchColumn>,
    complete: bool,
    /// Globally unique keys to create on the copy, when the statement must detect duplicates.
    unique: Vec<Arc<GlobalIndex>>,
    /// The routing and filters of each reference to the table.
    references: Vec<TableAccess>,
    /// Whether all rows are needed.
    whole: bool,
    /// How the fetched rows are locked; `None` for a nonlocking read.
    lock: Option<FetchLock>,
    /// The PARTITION or FOR SYSTEM_TIME clause of the table's only reference.
    choice: Option<TableSelector>,
    /// Whether rows are fetched with their system-versioning period columns.
    has_periods: bool,
    /// Full-text searches whose results are fetched with each row.
    searches: Vec<FullTextSearch>,
    /// Whether a stored function reads the table.
    is_called: bool,
    /// For each shard that may hold unowned rows, the SQL condition that matches them.
    unowned_filter: BTreeMap<ShardId, String>,
    /// Columns whose indexes may be needed, and whether each is selected; `None` for all.
    keyed_columns: Option<BTreeSet<(usize, bool)>>,
    /// Whether duplicate rows can be dropped (`SELECT DISTINCT`).
    distinct: bool,
}

impl ComputeForm {
    /// Builds the form of a parsed query.
    ///
    /// # Errors
    /// Even one server with all the rows could not run the query correctly.
    pub(crate) fn of_query(
        pieces: &Pieces<'_>,
        catalog: &Catalog,
        statement: &Statement,
        facts: &BoundStatement,
        traits: StatementTraits,
    ) -> Result<Self, Refusal> {
        check(pieces, traits)?;
        let (tables, found) = references(pieces, statement, facts, None)?;
        let mut form = Self::of_tables(pieces, catalog, tables, facts.called.as_deref(), traits)?;
        form.texts = found.subqueries;
        form.is_self_contained = is_self_contained(facts);
        form.names = TableReferences::of(pieces, statement, facts, &form.tables);
        let mut tops = form.tables.iter().flat_map(|one| &one.references).flat_map(|one| &one.top);
        if tops.any(|top| !top.is_exact)
            && facts.called.is_none()
            && let Some(shape) = shape::of(pieces).filter(|shape| !shape.into)
        {
            form.joined_rows = Some(form.texts.len());
            form.texts.push(shape.list_end..shape.filter_end);
        }
        if !traits.assigns_variables && !traits.locks && facts.called.is_none() {
            form.first = uncorrelated::queries(pieces, facts, catalog);
        }
        for fetched in &mut form.tables {
            fetched.lock = FetchLock::of_query(pieces).filter(|_| traits.locks);
            if fetched.is_called || fetched.choice.is_some() {
                continue;
            }
            let is_it = |instance: usize| {
                let table = facts.instances[instance].table.as_ref();
                table.is_some_and(|table| table.id == fetched.table.id)
            };
            let mut named = (0..facts.instances.len()).filter(|instance| is_it(*instance));
            if !traits.locks
                && named.next().is_some_and(|instance| found.asked.contains(&instance))
                && named.next().is_none()
                && let Some((columns, complete)) = NeededColumns::of(pieces).unkeyed(&fetched.table)
            {
                (fetched.columns, fetched.complete, fetched.distinct) = (columns, complete, true);
            }
            let keyed_columns =
                found.keyed_columns.iter().flatten().filter(|(instance, ..)| is_it(*instance));
            let keyed_columns = keyed_columns.map(|(_, column, shown)| (*column, *shown)).collect();
            fetched.keyed_columns = found.keyed_columns.is_some().then_some(keyed_columns);
        }
        form.find_calls(pieces, facts, catalog);
        Ok(form.with_pushdowns(pieces))
    }

    /// Builds the form of a parsed write. Its target tables are fetched with all columns.
    ///
    /// # Errors
    /// As for [`Self::of_query`].
    pub(crate) fn of_write(
        context: &Context<'_>,
        statement: &Statement,
        facts: &BoundStatement,
        traits: StatementTraits,
        targets: &[WriteTarget],
    ) -> Result<Self, Refusal> {
        let pieces = context.pieces;
        // Naming a table as the INSERT target does not read it.
        let unread = matches!(statement, Statement::Insert(_)).then_some(0);
        let (mut tables, _) = references(pieces, statement, facts, unread)?;
        // A pushed-down subquery would not lock the rows it reads.
        for reference in tables.iter_mut().flat_map(|one| &mut one.1) {
            reference.filters.retain(|filter| !matches!(filter, Filter::Subquery(..)));
        }
        let mut form =
            Self::of_tables(pieces, context.catalog, tables, facts.called.as_deref(), traits)?;
        form.is_self_contained = is_self_contained(facts);
        // Target references keep the table's name, unless one table is a target twice.
        let changed = modify::targets(facts, statement).unwrap_or_else(|| vec![0]);
        if changed.len() == targets.len() {
            form.names = TableReferences::of(pieces, statement, facts, &form.tables);
            form.names
                .put_first(|name| changed.iter().any(|one| facts.instances[*one].pieces == *name));
        }
        for fetched in &mut form.tables {
            let target = targets
                .iter()
                .position(|one| one.table.id == fetched.table.id && fetched.choice.is_none());
            fetched.lock =
                Some(if target.is_some() { FetchLock::Update } else { FetchLock::Share });
            let Some(number) = target else { continue };
            if targets[number].how.needs_all() {
                fetched.whole = true;
                let indexes = context.catalog.unique_global_indexes(fetched.table.id);
                fetched.unique = indexes.filter(|index| !index.is_primary()).cloned().collect();
            }
            fetched.columns = columns::all(&fetched.table)?;
            fetched.complete = true;
        }
        form.find_calls(pieces, facts, context.catalog);
        Ok(form.with_pushdowns(pieces))
    }

    /// Fetches only the rows of an upsert's target, the first table, that the statement reads. The
    /// caller adds those that conflict. Returns false if all rows are needed anyway.
    pub(crate) fn leave_conflicts_out(&mut self) -> bool {
        let target = self.tables.first_mut().filter(|it| !it.is_called && it.searches.is_empty());
        target.map(|target| target.whole = false).is_some()
    }

    /// The locking queries for all rows of the first table.
    pub(crate) fn all_rows(
        &self,
        values: &Values<'_>,
        input: &BindInput<'_>,
    ) -> Vec<ShardStatement> {
        let (written, catalog) = (RenderContext { values, texts: &[] }, input.catalog);
        let builder = FetchBuilder {
            form: self,
            written,
            catalog,
            input,
            select_limit: None,
            joined_rows: None,
        };
        builder.all_rows(&self.tables[0])
    }

    /// Pushes down the clauses that temporary tables do not support.
    fn with_pushdowns(mut self, pieces: &Pieces<'_>) -> Self {
        self.choose_on_shards(pieces);
        self.search_on_shards(pieces);
        let mut replaced = self.edits.iter().flat_map(|edit| edit.pieces.clone());
        self.replaces_parameter = replaced.any(|at| pieces.is(at, TokenKind::Parameter));
        self
    }

    /// Builds the plan for one execution.
    ///
    /// # Errors
    /// The SQL text cannot be tokenized.
    pub(crate) fn bind_compute(
        &self,
        values: &Values<'_>,
        catalog: &Catalog,
        editor: &Editor<'_>,
        select_limit: Option<u64>,
    ) -> Result<Compute, Refusal> {
        let (sql, apart) = (
            editor.single(self.edits.clone(), self.replaces_parameter)?,
            self.alias_copies(editor)?,
        );
        let statement = Single {
            target: Target::Any,
            sql,
            traits: self.traits,
            insert_id: InsertId::FromServer,
        };
        let texts = match self.texts.as_slice() {
            [] => Vec::new(),
            ranges => {
                let pieces = editor.pieces()?;
                let splicer = editor.splicer(&pieces, Vec::new(), true);
                ranges.iter().map(|range| splicer.text(range.clone())).collect()
            }
        };
        let written = RenderContext { values, texts: &texts };
        // The query that counts the joined rows has none of the statement's rewrites.
        let is_rewritten = !self.edits.is_empty() || (apart.is_some() && !values.mode.is_mariadb());
        let joined_rows = self.joined_rows.filter(|_| !is_rewritten).map(|at| texts[at].as_slice());
        let input = editor.input;
        let fetches =
            FetchBuilder { form: self, written, catalog, input, select_limit, joined_rows }
                .fetches();
        let (home, groups, first) = (self.home, Vec::new(), Vec::new());
        Ok(Compute {
            statement,
            fetches,
            calls: self.calls.iter().map(|call| call.bind(values)).collect(),
            views: self.views.clone(),
            home,
            stays_home: home.is_some(),
            groups,
            apart,
            first,
            is_self_contained: self.is_self_contained,
            reason: String::new(),
        })
    }

    fn of_tables(
        pieces: &Pieces<'_>,
        catalog: &Catalog,
        mut tables: ReferencedTables,
        called: Option<&CallDependencies>,
        traits: StatementTraits,
    ) -> Result<Self, Refusal> {
        let of_functions = called.map_or(&[][..], |called| &called.tables);
        for table in of_functions {
            if !tables.iter().any(|(known, _, choice)| known.id == table.id && choice.is_none()) {
                tables.push((table.clone(), Vec::new(), None));
            }
        }
        if tables.len() > TABLES_MAX {
            return Err(Refusal::new(
                1116,
                format!("Too many tables; one statement can read at most {TABLES_MAX}"),
                "split the query into several statements",
            ));
        }
        let mut needed = NeededColumns::of(pieces);
        if let Some(called) = called {
            needed.all |= called.uses.all_columns;
            needed.names.extend(called.uses.columns.iter().cloned());
        }
        let mut fetched = Vec::with_capacity(tables.len());
        for (table, mut references, choice) in tables {
            let is_called = choice.is_none() && of_functions.iter().any(|one| one.id == table.id);
            if is_called {
                // The function's rows could tie with the first ones.
                references.iter_mut().for_each(|reference| reference.top = None);
                references.push(TableAccess { is_of_functions: true, ..TableAccess::default() });
            }
            let unowned_filter = match ownership_filter::of_table(&table, "", catalog) {
                Some(unowned_filter) => unowned_filter,
                None if table.sharding().is_none() => BTreeMap::new(),
                // Without an ownership filter, a row could be counted twice.
                None => {
                    return Err(Refusal::not_supported(
                        format!("cannot determine row ownership for table '{}'", table.name),
                        "add a shard key value to the WHERE clause",
                    ));
                }
            };
            let (columns, complete) = needed.columns(&table)?;
            fetched.push(FetchedTable {
                table,
                columns,
                complete,
                unique: Vec::new(),
                references,
                whole: false,
                lock: None,
                choice,
                has_periods: false,
                searches: Vec::new(),
                is_called,
                unowned_filter,
                keyed_columns: None,
                distinct: false,
            });
        }
        let home = called.map(|called| called.home(catalog)).transpose()?.flatten();
        let (texts, edits, replaces_parameter, names, first) = Default::default();
        let views = called.map(|called| called.views.clone()).unwrap_or_default();
        Ok(Self {
            tables: fetched,
            calls: Vec::new(),
            views,
            texts,
            joined_rows: None,
            edits,
            replaces_parameter,
            home,
            names,
            traits,
            first,
            is_self_contained: false,
        })
    }
}

impl ComputeForm {
    /// Builds the fallback form of a scatter query that cannot be merged for these values.
    ///
    /// # Errors
    /// As for [`Self::of_query`].
    pub(crate) fn of_scatter(
        pieces: &Pieces<'_>,
        catalog: &Catalog,
        scatter: &ScatterForm,
        traits: StatementTraits,
    ) -> Result<Self, Refusal> {
        let parsed = parse::parse(pieces)
            .map_err(|error| Refusal::not_supported(error.reason, "simplify the syntax"))?;
        Self::of_query(pieces, catalog, &parsed.statement, &scatter.facts, traits)
    }

    /// Builds the form of an unparsed query from the tables that it might reference.
    ///
    /// # Errors
    /// As for [`Self::of_query`].
    pub(crate) fn of_names(
        context: &Context<'_>,
        tables: Vec<Arc<Table>>,
        traits: StatementTraits,
    ) -> Result<Self, Refusal> {
        let pieces = context.pieces;
        check(pieces, traits)?;
        let called = context.called();
        let sequences = || called.iter().flat_map(|called| &called.sequences);
        let has_rows =
            |table: &Arc<Table>| !table.is_view() && sequences().all(|one| one.id != table.id);
        let tables =
            tables.into_iter().filter(has_rows).map(|table| (table, Vec::new(), None)).collect();
        let mut form = Self::of_tables(pieces, context.catalog, tables, called.as_deref(), traits)?;
        if called.is_some_and(|called| called.has_own_views) {
            // A server that prepared the same SQL against the real view would keep reading it.
            form.edits.push(Edit { pieces: 0..0, text: b"/* copies of views */".to_vec() });
        }
        for fetched in &mut form.tables {
            fetched.whole = true;
            fetched.lock = FetchLock::of_query(pieces).filter(|_| traits.locks);
        }
        Ok(form.with_pushdowns(pieces))
    }
}

/// Whether the statement reads no system table, view or sequence.
fn is_self_contained(facts: &BoundStatement) -> bool {
    facts.instances.iter().all(|instance| instance.table.is_some())
        && facts.called.as_ref().is_none_or(|it| it.views.is_empty() && it.sequences.is_empty())
}

/// Refuses queries that a compute plan cannot run.
fn check(pieces: &Pieces<'_>, traits: StatementTraits) -> Result<(), Refusal> {
    if traits.writes {
        return Err(Refusal::not_supported(
            "a query that modifies rows cannot combine rows from multiple shards",
            "SELECT the rows first, then modify them by key",
        ));
    }
    let into = (0..pieces.len())
        .find(|index| pieces.is_word(*index, "INTO") && into_variables(pieces, *index) == 0);
    if into.is_some() {
        return Err(Refusal::not_supported(
            "the result of a cross-shard query cannot be written to a file on a server",
            "remove the INTO clause and write the file on the client",
        ));
    }
    Ok(())
}

/// Builds the plan for one execution.
pub(crate) fn bind(
    form: &ComputeForm,
    values: &Values<'_>,
    catalog: &Catalog,
    select_limit: Option<u64>,
    editor: &Editor<'_>,
) -> Result<Plan, BindError> {
    let compute =
        form.bind_compute(values, catalog, editor, select_limit).map_err(BindError::Refused)?;
    let statement = Single { insert_id: InsertId::None, ..compute.statement };
    let home = compute.home.or_else(|| {
        form.tables.iter().find_map(|fetched| match fetched.table.kind {
            TableKind::Single { shard } => Some(shard),
            TableKind::Sharded(_) | TableKind::Broadcast => None,
        })
    });
    let first = match form.first.as_slice() {
        [] => Vec::new(),
        first => {
            let pieces = editor.pieces().map_err(BindError::Refused)?;
            let text = |one: &uncorrelated::UncorrelatedSubqueryForm| plan::UncorrelatedSubquery {
                text: pieces.start_of(one.pieces.start)..pieces.end_of(one.pieces.end),
                is_list: one.is_list,
            };
            first.iter().map(text).collect()
        }
    };
    Ok(Plan::Compute(Box::new(Compute { statement, home, first, ..compute })))
}
