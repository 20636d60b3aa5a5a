//! `Compute`: any other SELECT. The tables that the statement names are filled, on one server,
//! with the rows that can matter to it, under their own names; then the statement runs there as
//! it is written. So the plan has to know which tables those are, not what becomes of their
//! rows: what is not understood is brought as a whole.
//!
//! Each reference to a table says which of its rows can matter: those on the shards that its
//! shard key reaches, and of them those that meet the top conditions of WHERE that speak of that
//! reference alone. A table gets the rows that matter to any of its references.

mod apart;
mod chosen;
pub(crate) mod columns;
mod fetch;
mod filter;
mod find;
mod first;
mod lock;
mod near;
mod render;
mod search;

use crate::{
    bind::{BoundColumn, Facts},
    called::Called,
    lexer::TokenKind,
    parse::{self, Pieces, into_variables},
    plan::{
        self, Compute, FetchColumn, InsertId, Plan, Refusal, Single, TableName, Target, Traits,
    },
    planner::{
        Context,
        compute::{
            apart::Names,
            chosen::Choice,
            columns::{Needed, is_integer},
            fetch::Fetching,
            filter::Filter,
            find::{Finder, Found},
            lock::Lock,
            near::Near,
            render::Written,
            search::Search,
        },
        functions, modify,
        rehearse::Changed,
        scatter::ScatterForm,
        strangers,
    },
    route::{Pins, TableRoute, Values},
    splice::Edit,
    template::{BindError, Editor},
};
use shardline_model::{
    catalog::{Catalog, Table, TableKind, UniqueKey},
    id::ShardId,
};
use sqlparser::ast::Statement;
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    sync::Arc,
};

/// Most tables that are brought to one server for one statement.
const TABLES_MAX: usize = 1_024;
/// Most columns of others among whose values one reference's must be, that are looked at.
const LINKS_MAX: usize = 16;

/// A SELECT that one server can answer when it has the rows.
#[derive(Debug)]
pub(crate) struct ComputeForm {
    tables: Vec<Brought>,
    /// See [`Compute::views`].
    views: Vec<(TableName, String)>,
    /// Parts of the statement that the shards' queries have, first of all the subqueries of conditions.
    texts: Vec<Range<usize>>,
    /// What stands for that which the shards have done.
    edits: Vec<Edit>,
    replaces_parameter: bool,
    /// No other shard's server can run it.
    home: Option<ShardId>,
    /// Where tables and queries of WITH are named.
    names: Names,
    traits: Traits,
    /// Subqueries that are answered first.
    first: Vec<first::First>,
}

/// A table of the statement.
#[derive(Debug)]
struct Brought {
    table: Arc<Table>,
    columns: Vec<FetchColumn>,
    complete: bool,
    /// Keys that its rows have over all shards, where the statement must see equal ones.
    unique: Vec<UniqueKey>,
    /// What is known of each reference to it.
    references: Vec<Reference>,
    /// All rows matter.
    whole: bool,
    /// Its rows are locked.
    lock: Option<Lock>,
    /// The partitions or the time that its one reference names.
    choice: Option<Choice>,
    /// Its rows come with the times between which they were valid.
    has_periods: bool,
    /// And with what these say of them.
    searches: Vec<Search>,
    /// A stored function reads it.
    is_called: bool,
    /// On which shards it may have rows of others, and which those are.
    strangers: BTreeMap<ShardId, String>,
    /// The columns whose keys can matter, and whether they are shown; None when it may be any.
    sought: Option<BTreeSet<(usize, bool)>>,
    /// Of rows that are alike one is enough.
    distinct: bool,
}

/// The rows that matter to one reference to a table.
#[derive(Debug)]
struct Reference {
    /// None for what is not sharded.
    route: Option<TableRoute>,
    filters: Vec<Filter>,
    /// What the shards' rows of other tables say.
    near: Vec<Near>,
    links: Vec<Link>,
}

/// Rows matter to a reference only where a column's value is among those of another's rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Link {
    column: usize,
    /// The other: its table, by its place in the form, and the reference's.
    table: usize,
    reference: usize,
    /// The column of that.
    among: usize,
}

impl ComputeForm {
    /// That of a query which is understood.
    ///
    /// # Errors
    /// What even one server with all of the rows would not answer as it should.
    pub(crate) fn of_query(
        pieces: &Pieces<'_>,
        catalog: &Catalog,
        statement: &Statement,
        facts: &Facts,
        traits: Traits,
    ) -> Result<Self, Refusal> {
        check(pieces, traits)?;
        let (tables, found) = references(pieces, statement, facts, None)?;
        let mut form = Self::of_tables(pieces, catalog, tables, facts.called.as_deref(), traits)?;
        form.texts = found.subqueries;
        form.names = Names::of(pieces, statement, facts, &form.tables);
        if !traits.assigns_variables && !traits.locks && facts.called.is_none() {
            form.first = first::queries(pieces, facts, catalog);
        }
        for brought in &mut form.tables {
            brought.lock = Lock::of_query(pieces).filter(|_| traits.locks);
            if brought.is_called || brought.choice.is_some() {
                continue;
            }
            let is_it = |instance: usize| {
                let table = facts.instances[instance].table.as_ref();
                table.is_some_and(|table| table.id == brought.table.id)
            };
            let mut named = (0..facts.instances.len()).filter(|instance| is_it(*instance));
            if !traits.locks
                && named.next().is_some_and(|instance| found.asked.contains(&instance))
                && named.next().is_none()
                && let Some((columns, complete)) = Needed::of(pieces).unkeyed(&brought.table)
            {
                (brought.columns, brought.complete, brought.distinct) = (columns, complete, true);
            }
            let sought = found.sought.iter().flatten().filter(|(instance, ..)| is_it(*instance));
            let sought = sought.map(|(_, column, shown)| (*column, *shown)).collect();
            brought.sought = found.sought.is_some().then_some(sought);
        }
        Ok(form.with_what_shards_do(pieces))
    }

    /// That of a write which is understood; its targets' rows come with numbers and all columns.
    ///
    /// # Errors
    /// As for [`Self::of_query`].
    pub(crate) fn of_write(
        context: &Context<'_>,
        statement: &Statement,
        facts: &Facts,
        traits: Traits,
        targets: &[Changed],
    ) -> Result<Self, Refusal> {
        let pieces = context.pieces;
        // The table that an INSERT names first is not read by that.
        let unread = matches!(statement, Statement::Insert(_)).then_some(0);
        let (mut tables, _) = references(pieces, statement, facts, unread)?;
        // What a subquery has read would not be locked.
        for reference in tables.iter_mut().flat_map(|one| &mut one.1) {
            reference.filters.retain(|filter| !matches!(filter, Filter::Subquery(..)));
        }
        let mut form =
            Self::of_tables(pieces, context.catalog, tables, facts.called.as_deref(), traits)?;
        // What it changes keeps its name, unless that is one table twice.
        let changed = modify::targets(facts, statement).unwrap_or_else(|| vec![0]);
        if changed.len() == targets.len() {
            form.names = Names::of(pieces, statement, facts, &form.tables);
            form.names
                .put_first(|name| changed.iter().any(|one| facts.instances[*one].pieces == *name));
        }
        for brought in &mut form.tables {
            let target = targets
                .iter()
                .position(|one| one.table.id == brought.table.id && brought.choice.is_none());
            brought.lock = Some(if target.is_some() { Lock::Update } else { Lock::Share });
            let Some(number) = target else { continue };
            if targets[number].how.needs_all() {
                brought.whole = true;
                let indexes = context.catalog.keys_over_shards(brought.table.id);
                brought.unique = indexes.map(|index| index.key()).collect();
            }
            brought.columns = columns::all(&brought.table)?;
            brought.complete = true;
        }
        Ok(form.with_what_shards_do(pieces))
    }

    /// The same with what only the real tables can do left to the shards.
    fn with_what_shards_do(mut self, pieces: &Pieces<'_>) -> Self {
        self.choose_on_shards(pieces);
        self.search_on_shards(pieces);
        let mut replaced = self.edits.iter().flat_map(|edit| edit.pieces.clone());
        self.replaces_parameter = replaced.any(|at| pieces.is(at, TokenKind::Parameter));
        self
    }

    /// The plan of one execution; `met` is as in [`Fetching`].
    ///
    /// # Errors
    /// Its text cannot be read.
    pub(crate) fn bound(
        &self,
        values: &Values<'_>,
        catalog: &Catalog,
        editor: &Editor<'_>,
        select_limit: Option<u64>,
        met: Option<String>,
    ) -> Result<Compute, Refusal> {
        let (sql, apart) =
            (editor.single(self.edits.clone(), self.replaces_parameter)?, self.apart(editor)?);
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
        let written = Written { values, texts: &texts };
        let fetches = Fetching { form: self, written, catalog, select_limit, met }.fetches();
        let (home, groups, first) = (self.home, Vec::new(), Vec::new());
        Ok(Compute {
            statement,
            fetches,
            views: self.views.clone(),
            home,
            stays_home: home.is_some(),
            groups,
            apart,
            first,
        })
    }

    fn of_tables(
        pieces: &Pieces<'_>,
        catalog: &Catalog,
        mut tables: Referenced,
        called: Option<&Called>,
        traits: Traits,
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
                format!("Too many tables; one statement can read {TABLES_MAX}"),
                "read some of them in statements of their own",
            ));
        }
        let mut needed = Needed::of(pieces);
        if let Some(called) = called {
            needed.all |= called.uses.all_columns;
            needed.names.extend(called.uses.columns.iter().cloned());
        }
        let mut brought = Vec::with_capacity(tables.len());
        for (table, references, choice) in tables {
            let is_called = choice.is_none() && of_functions.iter().any(|one| one.id == table.id);
            let strangers = match strangers::of_table(&table, "", catalog) {
                Some(strangers) => strangers,
                None if table.sharding().is_none() => BTreeMap::new(),
                // Without it rows of others could be counted twice.
                None => {
                    return Err(Refusal::not_supported(
                        format!("whose each row of table '{}' is cannot be told", table.name),
                        "give the shard key a value in WHERE",
                    ));
                }
            };
            let (columns, complete) = needed.columns(&table)?;
            brought.push(Brought {
                table,
                columns,
                complete,
                unique: Vec::new(),
                references,
                whole: is_called,
                lock: None,
                choice,
                has_periods: false,
                searches: Vec::new(),
                is_called,
                strangers,
                sought: None,
                distinct: false,
            });
        }
        let home = called.map(|called| called.home(catalog)).transpose()?.flatten();
        let (texts, edits, replaces_parameter, names, first) = Default::default();
        let views = called.map(|called| called.views.clone()).unwrap_or_default();
        Ok(Self {
            tables: brought,
            views,
            texts,
            edits,
            replaces_parameter,
            home,
            names,
            traits,
            first,
        })
    }
}

/// Tables, each with what is known of the references to it. A reference that chooses its rows has one for itself.
type Referenced = Vec<(Arc<Table>, Vec<Reference>, Option<Choice>)>;

/// Those of a statement that is understood, and what its conditions say.
fn references(
    pieces: &Pieces<'_>,
    statement: &Statement,
    facts: &Facts,
    unread: Option<usize>,
) -> Result<(Referenced, Found), Refusal> {
    // An assignment in the statement may depend on every row that it looks at.
    let assigns = (0..pieces.len()).any(|at| pieces.is(at, TokenKind::Assign));
    let found = match assigns || functions::sets_insert_id(pieces) {
        true => Found::nothing(facts),
        false => Finder::find(statement, facts, pieces),
    };
    let mut tables = Referenced::new();
    let mut places = Vec::with_capacity(facts.instances.len());
    for (instance, bound) in facts.instances.iter().enumerate() {
        let Some(table) = &bound.table else {
            // Every server has its own, which says the same of all tables.
            if bound.is_built_in {
                places.push(None);
                continue;
            }
            return Err(Refusal::not_supported(
                format!("'{}.{}' is not in the catalog", bound.database, bound.name),
                "read it in a statement of its own",
            ));
        };
        let route = bound.sharding().map(|sharding| TableRoute {
            group: sharding.group,
            pins: Pins::of_shard_key(facts, instance, table, sharding),
        });
        let (filters, near) = (found.filters[instance].clone(), Near::of(facts, &found, instance));
        // What a write may change has to have its own name.
        let is_read_only = matches!(statement, Statement::Query(_)) || bound.scope > 0;
        let choice = Choice::of(pieces, bound).filter(|_| is_read_only);
        let shared = tables.iter().position(|one| one.0.id == table.id && one.2.is_none());
        let place = match shared.filter(|_| choice.is_none()) {
            Some(place) => place,
            None => {
                tables.push((table.clone(), Vec::new(), choice));
                tables.len() - 1
            }
        };
        let references = &mut tables[place].1;
        let is_read = unread != Some(instance);
        places.push(is_read.then_some((place, references.len())));
        if is_read {
            references.push(Reference { route, filters, near, links: Vec::new() });
        }
    }
    for (instance, place) in places.iter().enumerate() {
        let Some((table, reference)) = *place else { continue };
        tables[table].1[reference].links = links(facts, &found, instance, &places);
    }
    Ok((tables, found))
}

/// Those of one reference; the others' tables and places are known.
fn links(
    facts: &Facts,
    found: &Found,
    instance: usize,
    places: &[Option<(usize, usize)>],
) -> Vec<Link> {
    let integer = |bound: BoundColumn| facts.definition(bound).is_some_and(is_integer);
    let columns = facts.instances[instance].table.iter().flat_map(|table| 0..table.columns.len());
    let columns = columns.map(|column| BoundColumn { instance, column });
    let links = columns.filter(|column| integer(*column)).flat_map(|column| {
        let sources = found.sources(column).into_iter().filter(|source| integer(*source));
        sources.filter_map(move |source| {
            let (table, reference) = (*places.get(source.instance)?)?;
            Some(Link { column: column.column, table, reference, among: source.column })
        })
    });
    links.take(LINKS_MAX).collect()
}

impl ComputeForm {
    /// That of a query that several shards could answer but for its values.
    ///
    /// # Errors
    /// As for [`Self::of_query`].
    pub(crate) fn of_scatter(
        pieces: &Pieces<'_>,
        catalog: &Catalog,
        scatter: &ScatterForm,
        traits: Traits,
    ) -> Result<Self, Refusal> {
        let parsed = parse::parse(pieces).map_err(|error| {
            Refusal::not_supported(error.reason, "write it with simpler syntax")
        })?;
        Self::of_query(pieces, catalog, &parsed.statement, &scatter.facts, traits)
    }

    /// That of a query of which only the tables are known that it could name.
    ///
    /// # Errors
    /// As for [`Self::of_query`].
    pub(crate) fn of_names(
        context: &Context<'_>,
        tables: Vec<Arc<Table>>,
        traits: Traits,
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
            // A server that has prepared the same text with the real view would go on reading that.
            form.edits.push(Edit { pieces: 0..0, text: b"/* copies of views */".to_vec() });
        }
        for brought in &mut form.tables {
            brought.whole = true;
            brought.lock = Lock::of_query(pieces).filter(|_| traits.locks);
        }
        Ok(form.with_what_shards_do(pieces))
    }
}

/// What no plan of this kind can have.
fn check(pieces: &Pieces<'_>, traits: Traits) -> Result<(), Refusal> {
    if traits.writes {
        return Err(Refusal::not_supported(
            "a query that changes rows needs rows of several shards in one place",
            "SELECT first, then change by key",
        ));
    }
    let into = (0..pieces.len())
        .find(|index| pieces.is_word(*index, "INTO") && into_variables(pieces, *index) == 0);
    if into.is_some() {
        return Err(Refusal::not_supported(
            "the rows of several shards cannot be written to a file of one server",
            "leave INTO out and write the file at the client",
        ));
    }
    Ok(())
}

/// The plan for one execution.
pub(crate) fn bind(
    form: &ComputeForm,
    values: &Values<'_>,
    catalog: &Catalog,
    select_limit: Option<u64>,
    editor: &Editor<'_>,
) -> Result<Plan, BindError> {
    let compute =
        form.bound(values, catalog, editor, select_limit, None).map_err(BindError::Refused)?;
    let statement = Single { insert_id: InsertId::None, ..compute.statement };
    let home = compute.home.or_else(|| {
        form.tables.iter().find_map(|brought| match brought.table.kind {
            TableKind::Single { shard } => Some(shard),
            TableKind::Sharded(_) | TableKind::Broadcast => None,
        })
    });
    let first = match form.first.as_slice() {
        [] => Vec::new(),
        first => {
            let pieces = editor.pieces().map_err(BindError::Refused)?;
            let text = |one: &first::First| plan::First {
                text: pieces.start_of(one.pieces.start)..pieces.end_of(one.pieces.end),
                is_list: one.is_list,
            };
            first.iter().map(text).collect()
        }
    };
    Ok(Plan::Compute(Box::new(Compute { statement, home, first, ..compute })))
}
