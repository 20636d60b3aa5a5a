//! `Compute`: any other SELECT. The tables that the statement names are filled, on one server,
//! with the rows that can matter to it, under their own names; then the statement runs there as
//! it is written. So the plan has to know which tables those are, not what becomes of their
//! rows: what is not understood is brought as a whole.
//!
//! Each reference to a table says which of its rows can matter: those on the shards that its
//! shard key reaches, and of them those that meet the top conditions of WHERE that speak of that
//! reference alone. A table gets the rows that matter to any of its references.

mod apart;
pub(crate) mod columns;
mod fetch;
mod filter;
mod find;
mod first;
mod near;
mod render;

use crate::{
    bind::{BoundColumn, Facts, Instance},
    lexer::TokenKind,
    parse::{self, Pieces, into_variables, locking_clause},
    plan::{self, Compute, FetchColumn, InsertId, Plan, Refusal, Single, Target, Traits},
    planner::{
        Context,
        compute::{
            apart::Names,
            columns::{Needed, is_integer},
            fetch::Fetching,
            filter::Filter,
            find::{Finder, Found},
            near::Near,
            render::Written,
        },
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
const TABLES_MAX: usize = 64;
/// Most columns of others among whose values one reference's must be, that are looked at.
const LINKS_MAX: usize = 16;

/// A SELECT that one server can answer when it has the rows.
#[derive(Debug)]
pub(crate) struct ComputeForm {
    tables: Vec<Brought>,
    /// Where the subqueries stand that conditions of the tables name.
    subqueries: Vec<Range<usize>>,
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
    /// The partitions that the statement names.
    partitions: Option<Partitions>,
    /// On which shards it may have rows of others, and which those are.
    strangers: BTreeMap<ShardId, String>,
    /// The columns whose keys can matter, and whether they are shown; None when it may be any.
    sought: Option<BTreeSet<(usize, bool)>>,
    /// Of rows that are alike one is enough.
    distinct: bool,
}

/// `PARTITION (a, b)`.
#[derive(Debug)]
struct Partitions {
    pieces: Range<usize>,
    /// Behind a space.
    text: String,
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

/// How the rows are locked that are read.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Lock {
    /// By a write that changes them.
    Update,
    /// By a write that looks at them.
    Share,
    /// As a query says.
    Asked(Box<str>),
}

impl Lock {
    /// What a query asks for, whichever of its levels says so: the strongest for all.
    fn of_query(pieces: &Pieces<'_>) -> Option<Self> {
        let clauses = (0..pieces.len()).map(|index| (index, locking_clause(pieces, index)));
        let (start, length) = clauses
            .filter(|(_, length)| *length > 0)
            .max_by_key(|(index, _)| pieces.is_word(index + 1, "UPDATE"))?;
        let end = start + length;
        let mut text = match pieces.is_word(start + 1, "UPDATE") {
            true => "FOR UPDATE".to_owned(),
            false if pieces.is_word(start, "LOCK") => "LOCK IN SHARE MODE".to_owned(),
            false => "FOR SHARE".to_owned(),
        };
        let waits = if pieces.is_word(end - 1, "NOWAIT") {
            end - 1..end
        } else if pieces.is_any_word(end - 2, &["SKIP", "WAIT"]) {
            end - 2..end
        } else {
            end..end
        };
        for piece in waits.filter_map(|index| pieces.get(index)) {
            text.push(' ');
            text.push_str(&String::from_utf8_lossy(piece.span.of(pieces.sql)));
        }
        Some(Self::Asked(text.into()))
    }

    fn sql(&self) -> &str {
        match self {
            Self::Update => "FOR UPDATE",
            Self::Share => "LOCK IN SHARE MODE",
            Self::Asked(text) => text,
        }
    }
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
        let (tables, found) = references(pieces, statement, facts, traits, None)?;
        let mut form = Self::of_tables(pieces, catalog, tables, traits)?;
        form.subqueries = found.subqueries;
        form.names = Names::of(pieces, statement, facts, &form.tables);
        if !traits.assigns_variables && !traits.locks {
            form.first = first::queries(pieces, facts, catalog);
        }
        for brought in &mut form.tables {
            brought.lock = Lock::of_query(pieces).filter(|_| traits.locks);
            brought.partitions = partitions(pieces, facts, &brought.table);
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
        Ok(form)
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
        let (tables, _) = references(pieces, statement, facts, traits, unread)?;
        let mut form = Self::of_tables(pieces, context.catalog, tables, traits)?;
        // The one that it changes is named first, unless it names several.
        if facts.scopes.first().is_some_and(|scope| scope.instances.len() == 1) {
            form.names = Names::of(pieces, statement, facts, &form.tables);
        }
        for brought in &mut form.tables {
            let target = targets.iter().position(|one| one.table.id == brought.table.id);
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
        Ok(form)
    }

    /// The plan of one execution of a write.
    ///
    /// # Errors
    /// Its text cannot be read.
    pub(crate) fn bound(
        &self,
        values: &Values<'_>,
        catalog: &Catalog,
        editor: &Editor<'_>,
        traits: Traits,
        met: Option<String>,
    ) -> Result<Compute, Refusal> {
        let (sql, apart) = (editor.single(Vec::new(), false)?, self.apart(editor)?);
        let statement =
            Single { target: Target::Any, sql, traits, insert_id: InsertId::FromServer };
        let written = Written { values, subqueries: &[] };
        let fetches = Fetching { form: self, written, catalog, select_limit: None, met }.fetches();
        Ok(Compute { statement, fetches, home: None, groups: Vec::new(), apart, first: Vec::new() })
    }

    fn of_tables(
        pieces: &Pieces<'_>,
        catalog: &Catalog,
        tables: Referenced,
        traits: Traits,
    ) -> Result<Self, Refusal> {
        if tables.len() > TABLES_MAX {
            return Err(Refusal::not_supported(
                format!("more than {TABLES_MAX} tables are read in one statement"),
                "read some of them in statements of their own",
            ));
        }
        let needed = Needed::of(pieces);
        let mut brought = Vec::with_capacity(tables.len());
        for (table, references) in tables {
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
                whole: false,
                lock: None,
                partitions: None,
                strangers,
                sought: None,
                distinct: false,
            });
        }
        let (subqueries, names, first) = Default::default();
        Ok(Self { tables: brought, subqueries, names, traits, first })
    }
}

/// The partitions of a table that a query names, which its copy does not have; None where it names the table twice.
fn partitions(pieces: &Pieces<'_>, facts: &Facts, table: &Table) -> Option<Partitions> {
    let is_it = |instance: &&Instance| instance.table.as_ref().is_some_and(|t| t.id == table.id);
    let mut named = facts.instances.iter().filter(is_it);
    let start = named.next().filter(|_| named.next().is_none())?.pieces.end;
    let chosen = pieces.is_word(start, "PARTITION") && pieces.is(start + 1, TokenKind::LeftParen);
    let clause = start..pieces.behind_parenthesis(start + 1).min(pieces.len());
    let text = pieces.sql.get(pieces.start_of(start)..pieces.end_of(clause.end))?;
    let text = format!(" {}", std::str::from_utf8(text).ok()?);
    chosen.then_some(Partitions { pieces: clause, text })
}

/// Tables, and what is known of each reference to them.
type Referenced = Vec<(Arc<Table>, Vec<Reference>)>;

/// Those of a statement that is understood, and what its conditions say.
fn references(
    pieces: &Pieces<'_>,
    statement: &Statement,
    facts: &Facts,
    traits: Traits,
    unread: Option<usize>,
) -> Result<(Referenced, Found), Refusal> {
    // An assignment in the statement may depend on every row that it looks at.
    let found = match traits.assigns_variables {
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
        let place = match tables.iter().position(|(known, _)| known.id == table.id) {
            Some(place) => place,
            None => {
                tables.push((table.clone(), Vec::new()));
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
        let tables = tables.into_iter().map(|table| (table, Vec::new())).collect();
        let mut form = Self::of_tables(pieces, context.catalog, tables, traits)?;
        for brought in &mut form.tables {
            brought.whole = true;
            brought.lock = Lock::of_query(pieces).filter(|_| traits.locks);
        }
        Ok(form)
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
    let chosen = form.tables.iter().filter_map(|brought| brought.partitions.as_ref());
    let chosen = chosen.map(|one| Edit { pieces: one.pieces.clone(), text: Vec::new() }).collect();
    let sql = editor.single(chosen, false).map_err(BindError::Refused)?;
    let statement =
        Single { target: Target::Any, sql, traits: form.traits, insert_id: InsertId::None };
    let home = form.tables.iter().find_map(|brought| match brought.table.kind {
        TableKind::Single { shard } => Some(shard),
        TableKind::Sharded(_) | TableKind::Broadcast => None,
    });
    let subqueries = match form.subqueries.as_slice() {
        [] => Vec::new(),
        ranges => {
            let pieces = editor.pieces().map_err(BindError::Refused)?;
            let splicer = editor.splicer(&pieces, Vec::new(), true);
            ranges.iter().map(|range| splicer.text(range.clone())).collect()
        }
    };
    let written = Written { values, subqueries: &subqueries };
    let fetches = Fetching { form, written, catalog, select_limit, met: None }.fetches();
    let apart = form.apart(editor).map_err(BindError::Refused)?;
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
    Ok(Plan::Compute(Box::new(Compute {
        statement,
        fetches,
        home,
        groups: Vec::new(),
        apart,
        first,
    })))
}
