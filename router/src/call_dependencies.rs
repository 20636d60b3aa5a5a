//! Indirect dependencies of a statement: tables read by stored functions, sequences and named
//! locks. If not every shard has them, one server runs it. See `docs/internals/query-planning.md`.

use crate::{
    bind::find_table,
    expand::{self, shadowed},
    lexer::{SqlMode, TokenKind},
    named_tables::NamedTables,
    parse::Pieces,
    plan::{Refusal, TableName},
    planner::{compute::columns::NeededColumns, functions, named_lock, sequence, session_call},
    table_refs,
};
use shardline_model::{
    catalog::{Catalog, Table, TableKind},
    function::FunctionDependencies,
    id::{ShardId, TableId},
};
use std::{collections::BTreeSet, mem::take, sync::Arc};

/// Functions of the client's account, role or connection.
const SESSION_FUNCTIONS: &[&str] = &[
    "USER",
    "SESSION_USER",
    "SYSTEM_USER",
    "CURRENT_USER",
    "CURRENT_ROLE",
    "CONNECTION_ID",
    "LAST_INSERT_ID",
];

/// The indirect dependencies of one statement. Most statements have none.
#[derive(Debug, Default)]
pub(crate) struct CallDependencies {
    /// What its stored functions use, transitively.
    pub(crate) uses: FunctionDependencies,
    /// The base tables in `uses` that exist in the catalog.
    pub(crate) tables: Vec<Arc<Table>>,
    /// The views reached, each with its SELECT.
    pub(crate) views: Vec<(TableName, String)>,
    /// The sequences that the statement advances or sets.
    pub(crate) sequences: Vec<Arc<Table>>,
    pub(crate) locks_names: bool,
    /// [`Self::views`] includes the views that the statement names directly.
    pub(crate) has_own_views: bool,
    reaches_hidden: bool,
    seen: BTreeSet<TableId>,
}

/// A database and an object name.
type Name = (String, String);

/// A pending item of the dependency traversal.
enum Step<'c> {
    /// Names to resolve, and the catalog to resolve their tables in.
    Uses(FunctionDependencies, &'c Catalog),
    Call(Name),
    Table(Arc<Table>),
    /// A view whose dependencies have all been visited.
    View(TableName, String),
}

fn named_views(pieces: &Pieces<'_>, catalog: &Catalog, database: Option<&str>) -> BTreeSet<Name> {
    let names = table_refs::program_tables(pieces);
    let names = names.iter().filter_map(|name| table_refs::named(pieces, name, database));
    names
        .filter(|name| find_table(catalog, &name.0, &name.1).is_some_and(|it| it.is_view()))
        .collect()
}

/// The base tables that the statement's views use, also through their functions.
pub(crate) fn tables_of_views(
    pieces: &Pieces<'_>,
    catalog: &Catalog,
    database: Option<&str>,
) -> Vec<Arc<Table>> {
    let tables = named_views(pieces, catalog, database);
    collect_transitive(FunctionDependencies { tables, ..Default::default() }, catalog).tables
}

/// The tables that a statement uses, also through views and functions, whether or not they exist.
pub fn used_tables(names: NamedTables, catalog: &Catalog) -> BTreeSet<(String, String)> {
    let tables = names.tables.into_iter().map(|it| (it.database, it.table)).collect();
    let named = FunctionDependencies { tables, calls: names.calls, ..Default::default() };
    collect_transitive(named, catalog).uses.tables
}

/// Whether a write to these tables, or its cascades, may need the proxy for a global index or a trigger.
fn has_indexes_or_triggers(mut open: Vec<Arc<Table>>, catalog: &Catalog) -> bool {
    let mut seen = BTreeSet::new();
    while let Some(table) = open.pop() {
        if !table.triggers().is_empty() || catalog.global_indexes_of(table.id).next().is_some() {
            return true;
        }
        let children = catalog.children_of(&table).into_iter().map(|(child, _)| child.clone());
        open.extend(children.filter(|it| seen.insert(it.id)));
    }
    false
}

/// Finds a view in the statement that even a lone shard cannot run by itself: its functions write or use
/// session state, or a write through it needs the proxy.
pub(crate) fn view_with_side_effects(
    pieces: &Pieces<'_>,
    catalog: &Catalog,
    database: Option<&str>,
) -> Option<Name> {
    if pieces.is_any_word(0, &["SHOW", "DESC", "DESCRIBE", "EXPLAIN", "HELP"]) {
        return None;
    }
    // An import's source fires its own triggers and generates its own ids. Its views may also be newer than the copy's.
    let is_source = catalog.shards.keys().any(|it| it.is_import_source());
    named_views(pieces, catalog, database).into_iter().find(|name| {
        let view = FunctionDependencies { tables: [name.clone()].into(), ..Default::default() };
        let CallDependencies { uses, tables, .. } = collect_transitive(view, catalog);
        let inserts = pieces.is_any_word(0, &["INSERT", "REPLACE", "LOAD"]);
        let writes = inserts || pieces.is_any_word(0, &["UPDATE", "DELETE"]);
        let needs_ids = |it: &Arc<Table>| {
            it.auto_increment.is_some() && !matches!(it.kind, TableKind::Single { .. })
        };
        let needs_proxy = (inserts && tables.iter().any(needs_ids))
            || (writes && has_indexes_or_triggers(tables, catalog));
        uses.has_side_effects() || !uses.variables.is_empty() || (needs_proxy && !is_source)
    })
}

/// Finds a stored function that writes or needs the proxy, and that the statement or its views call.
pub(crate) fn function_with_side_effects(
    pieces: &Pieces<'_>,
    catalog: &Catalog,
    database: Option<&str>,
) -> Option<Name> {
    let tables = named_views(pieces, catalog, database);
    first_with_side_effects(FunctionDependencies { tables, ..calls(pieces, database) }, catalog)
}

fn first_with_side_effects(used: FunctionDependencies, catalog: &Catalog) -> Option<Name> {
    collect_transitive(used, catalog).uses.calls.into_iter().find(|name| {
        catalog.function(&name.0, &name.1).is_some_and(|it| it.writes || it.needs_proxy)
    })
}

/// Refuses the query of a CREATE TABLE if its views or subqueries call a function with side effects. A server
/// evaluates constant ones even in the run that only finds the column types.
pub(crate) fn check_create_select(
    query: &[u8],
    mode: SqlMode,
    catalog: &Catalog,
    database: Option<&str>,
) -> Result<(), Refusal> {
    let pieces = Pieces::of(query, mode)?;
    let mut used = FunctionDependencies {
        tables: named_views(&pieces, catalog, database),
        ..Default::default()
    };
    let mut end = 1;
    while let Some(start) = (end..pieces.len()).find(|at| {
        pieces.is(*at, TokenKind::LeftParen)
            && pieces.is_any_word(at + 1, &["SELECT", "WITH", "VALUES"])
    }) {
        end = pieces.after_parenthesis(start).clamp(start + 1, pieces.len());
        let text = Vec::from_iter((start..end).map(|at| pieces.text(at))).join(&b' ');
        used.extend(calls(&Pieces::of(&text, mode)?, database));
    }
    let Some((database, function)) = first_with_side_effects(used, catalog) else { return Ok(()) };
    Err(Refusal::not_supported(
        format!(
            "function {database}.{function} writes or uses session state, and CREATE TABLE .. SELECT \
             could run it twice in a view or a subquery"
        ),
        "use CREATE TABLE, and then INSERT .. SELECT",
    ))
}

impl CallDependencies {
    /// Collects a statement's indirect dependencies; None if it has none.
    pub(crate) fn of(
        pieces: &Pieces<'_>,
        catalog: &Catalog,
        database: Option<&str>,
    ) -> Option<Box<Self>> {
        let minds_views = (catalog.under.is_some() || !pieces.mode.utf8)
            && (pieces.is(0, TokenKind::LeftParen)
                || pieces.is_any_word(0, &["SELECT", "WITH", "TABLE", "VALUES"]));
        if !catalog.has_functions() && !functions::has_special_words(pieces) && !minds_views {
            return None;
        }
        let sequences = sequence::calls(pieces).filter(sequence::SequenceCall::changes);
        let mut called = Self {
            sequences: sequences
                .filter_map(|call| call.sequence(pieces, catalog, database))
                .collect(),
            locks_names: named_lock::call(pieces).is_some(),
            ..collect_transitive(calls(pieces, database), catalog)
        };
        if minds_views {
            called.add_views(pieces, catalog, database);
        }
        let is_any = called.has_own_views
            || called.needs_one_server()
            || !called.uses.tables.is_empty()
            || called.uses.is_volatile
            || !called.uses.variables.is_empty()
            || called.uses.has_side_effects();
        is_any.then(|| Box::new(called))
    }

    /// Adds the query's views if one cannot be inlined: a temporary table hides a table that it
    /// reads, or the session's character set cannot represent its names.
    fn add_views(&mut self, pieces: &Pieces<'_>, catalog: &Catalog, database: Option<&str>) {
        let views = FunctionDependencies {
            tables: named_views(pieces, catalog, database),
            ..FunctionDependencies::default()
        };
        let alone = collect_transitive(views.clone(), catalog);
        let is_foreign = !pieces.mode.utf8 && alone.views.iter().any(|view| !view.1.is_ascii());
        if alone.reaches_hidden || is_foreign {
            // Reading a view requires no privileges on its base tables.
            let of_functions = self.uses.tables.clone();
            self.follow(views, catalog);
            (self.uses.tables, self.has_own_views) = (of_functions, true);
        }
    }

    /// Adds `used` and its transitive dependencies.
    fn follow(&mut self, used: FunctionDependencies, catalog: &Catalog) {
        let mut open = vec![Step::Uses(used, catalog)];
        while let Some(step) = open.pop() {
            match step {
                Step::Uses(mut used, within) => {
                    open.extend(take(&mut used.calls).into_iter().map(Step::Call));
                    let tables = used.tables.iter();
                    let tables = tables.filter_map(|name| find_table(within, &name.0, &name.1));
                    open.extend(tables.map(Step::Table));
                    self.uses.extend(used);
                }
                Step::Call(name) if self.uses.calls.insert(name.clone()) => {
                    let inner = catalog.function(&name.0, &name.1);
                    open.extend(inner.map(|inner| Step::Uses(inner, catalog)));
                }
                Step::Table(table) if self.seen.insert(table.id) => {
                    self.enter(table, catalog, &mut open)
                }
                Step::View(name, select) => self.views.push((name, select)),
                Step::Call(_) | Step::Table(_) => {}
            }
        }
    }

    fn enter<'c>(&mut self, table: Arc<Table>, catalog: &'c Catalog, open: &mut Vec<Step<'c>>) {
        let other = shadowed::other_name(&table, catalog);
        self.reaches_hidden |= other.is_some();
        let Some(select) = table.view.as_deref().map(expand::select) else {
            return self.tables.push(table);
        };
        let own = || TableName { database: table.database.clone(), table: table.name.clone() };
        let name = other.unwrap_or_else(own);
        match Pieces::of(select.as_bytes(), SqlMode::default()) {
            Ok(pieces) => open.extend([
                Step::View(name, shadowed::with_other_names(&pieces, catalog)),
                Step::Uses(
                    FunctionDependencies {
                        // A server would report the backend account, and a pooled connection.
                        needs_proxy: functions::calls(&pieces, 0..pieces.len(), SESSION_FUNCTIONS)
                            .is_some(),
                        ..uses(&pieces, &table.database)
                    },
                    catalog.under.as_deref().unwrap_or(catalog),
                ),
            ]),
            // `home` reports the error.
            Err(_) => open.push(Step::View(name, select.clone())),
        }
    }

    /// Whether it needs a table, sequence or named lock that not every shard has.
    pub(crate) fn needs_one_server(&self) -> bool {
        self.locks_names
            || !self.sequences.is_empty()
            || self.tables.iter().any(|table| !matches!(table.kind, TableKind::Broadcast))
    }

    /// Refuses multi-shard execution if the statement needs one server.
    pub(crate) fn check_multi_shard(called: Option<&Self>) -> Result<(), Refusal> {
        match called.is_some_and(Self::needs_one_server) {
            true => Err(Refusal::not_supported(
                "a function in the statement uses tables, a sequence or named locks that are not \
                 on every shard",
                "call it in a separate SELECT and use the result in the statement",
            )),
            false => Ok(()),
        }
    }

    /// Returns the shard that must run the statement, if any.
    ///
    /// # Errors
    /// Its sequences and named locks are on different shards, or a view cannot be tokenized.
    pub(crate) fn home(&self, catalog: &Catalog) -> Result<Option<ShardId>, Refusal> {
        for (_, select) in &self.views {
            Pieces::of(select.as_bytes(), SqlMode::default())?;
        }
        let homes = self.sequences.iter().filter_map(|sequence| match sequence.kind {
            TableKind::Single { shard } => Some(shard),
            TableKind::Sharded(_) | TableKind::Broadcast => None,
        });
        let homes: BTreeSet<_> =
            homes.chain(named_lock::home(catalog).filter(|_| self.locks_names)).collect();
        if homes.len() > 1 {
            return Err(Refusal::not_supported(
                "the statement's sequences and named locks are on different shards",
                "recreate the sequences; new ones are placed on the shard of the named locks",
            ));
        }
        Ok(homes.first().copied())
    }
}

/// Collects possible function calls: every name followed by `(`, with its database.
pub(crate) fn calls(pieces: &Pieces<'_>, database: Option<&str>) -> FunctionDependencies {
    let opens = (1..pieces.len()).filter(|at| pieces.is(*at, TokenKind::LeftParen));
    let names = opens.filter_map(|end| {
        let length = if end >= 3 && pieces.is(end - 2, TokenKind::Dot) { 3 } else { 1 };
        table_refs::named(pieces, &(end - length..end), database)
    });
    FunctionDependencies { calls: names.collect(), ..FunctionDependencies::default() }
}

/// Returns the transitive dependencies of `used`; each view follows the views that it reads.
fn collect_transitive(used: FunctionDependencies, catalog: &Catalog) -> CallDependencies {
    let mut all = CallDependencies::default();
    all.follow(used, catalog);
    all
}

/// Returns the direct dependencies of a function or view definition in `database`.
pub(crate) fn uses(pieces: &Pieces<'_>, database: &str) -> FunctionDependencies {
    let tables = table_refs::program_tables(pieces);
    let tables: BTreeSet<_> =
        tables.iter().filter_map(|name| table_refs::named(pieces, name, Some(database))).collect();
    let NeededColumns { all, names } =
        if tables.is_empty() { NeededColumns::default() } else { NeededColumns::of(pieces) };
    FunctionDependencies {
        tables,
        calls: calls(pieces, Some(database)).calls,
        columns: names,
        all_columns: all,
        is_volatile: functions::volatile(pieces).is_some(),
        ..FunctionDependencies::default()
    }
}

/// The functions that a statement may call, also through other functions and views.
pub(crate) fn all_calls(pieces: &Pieces<'_>, database: &str, catalog: &Catalog) -> BTreeSet<Name> {
    collect_transitive(uses(pieces, database), catalog).uses.calls
}

/// The tables that a statement's functions use, and that the catalog lacks.
pub(crate) fn missing_tables(pieces: &Pieces<'_>, database: &str, catalog: &Catalog) -> Vec<Name> {
    let tables = named_views(pieces, catalog, Some(database));
    let called = FunctionDependencies { tables, ..calls(pieces, Some(database)) };
    let used = collect_transitive(called, catalog).uses.tables.into_iter();
    used.filter(|it| find_table(catalog, &it.0, &it.1).is_none()).collect()
}

/// Whether `sql` may call a stored function that reads tables.
pub fn reads_tables(sql: &[u8], mode: SqlMode, database: Option<&str>, catalog: &Catalog) -> bool {
    catalog.has_functions()
        && Pieces::of(sql, mode).is_ok_and(|pieces| {
            !collect_transitive(calls(&pieces, database), catalog).uses.tables.is_empty()
        })
}

/// Whether `sql` may call a stored function whose result differs between servers.
pub fn is_volatile(sql: &[u8], mode: SqlMode, database: Option<&str>, catalog: &Catalog) -> bool {
    Pieces::of(sql, mode)
        .is_ok_and(|pieces| collect_transitive(calls(&pieces, database), catalog).uses.is_volatile)
}

/// Whether any server can evaluate an expression from session variables, without side effects.
pub fn is_plain_value(
    sql: &[u8],
    mode: SqlMode,
    database: Option<&str>,
    catalog: &Catalog,
) -> bool {
    Pieces::of(sql, mode).is_ok_and(|pieces| {
        table_refs::tables(&pieces).is_empty()
            && session_call::all(&pieces, catalog, database).is_empty()
            && CallDependencies::of(&pieces, catalog, database).is_none()
            && !functions::assigns_variables(&pieces)
            && !functions::sets_insert_id(&pieces)
    })
}

/// Returns the transitive dependencies of a stored function.
pub(crate) fn of_function(name: Name, catalog: &Catalog) -> CallDependencies {
    collect_transitive(FunctionDependencies { calls: [name].into(), ..Default::default() }, catalog)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_drivers_set_needs_no_plan() {
        let is_plain = |sql: &str| {
            is_plain_value(sql.as_bytes(), SqlMode::default(), None, &Catalog::default())
        };
        for sql in
            ["CONCAT(@@sql_mode, ',X')", "' from '", "DEFAULT", "(SELECT TRIM(',' FROM @old))"]
        {
            assert!(is_plain(sql), "{sql}");
        }
        for sql in ["(SELECT MAX(a) FROM t)", "ROW_COUNT()", "GET_LOCK('a', 0)", "@a := 1"] {
            assert!(!is_plain(sql), "{sql}");
        }
    }
}
