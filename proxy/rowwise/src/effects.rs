//! Decides from the catalog which foreign keys and triggers of a write the servers can handle.

use crate::row::positions;
use crate::{old_values, same_key};
use shardline_model::{
    catalog::{Catalog, Table, TableKind},
    details::{ReferentialAction, RowEvent, Trigger},
    id::TableId,
    privileges::Privileges,
};
use shardline_router::{
    lexer::{Lexer, SqlMode, TokenKind},
    plan::{TableName, WriteEffects},
    trigger::BodyTraits,
    view::SessionView,
    write_statement::{Change, WriteBody, WriteStatement},
};
use std::{collections::BTreeSet, sync::Arc};

const EVENTS: [RowEvent; 3] = [RowEvent::Insert, RowEvent::Update, RowEvent::Delete];

/// Analyzes a statement that writes these tables; `None` if they have no foreign keys or triggers.
pub fn of_statement(
    sql: &[u8],
    view: &SessionView<'_>,
    catalog: &Catalog,
    written: &[Arc<TableName>],
) -> Option<WriteEffects> {
    let tables = written.iter().filter_map(|name| catalog.table(&name.database, &name.table));
    let has_index = tables.clone().any(|it| catalog.unique_global_indexes(it.id).next().is_some());
    let has_row_id = tables.clone().any(|it| needs_column_list(it, view.sql_mode));
    let has_copies = tables.clone().any(|it| catalog.has_unowned_rows(it));
    if (has_index && changes_unique_keys_in_order(sql, view, catalog))
        || (has_copies && returns_upserted_rows(sql, view, catalog))
        || (has_row_id && inserts_without_columns(sql, view.sql_mode))
    {
        return Some(WriteEffects { fires_in_proxy: true, ..WriteEffects::default() });
    }
    let tables: Vec<_> =
        tables.filter(|table| catalog.has_effects(table) || table.has_unstable_columns()).collect();
    tables.first()?;
    let mut analysis = Analysis::new(catalog, view.sql_mode);
    let assigned = |list: &[(usize, Vec<u8>)]| list.iter().map(|it| it.0).collect::<Vec<_>>();
    let statement = WriteStatement::of(sql, view, catalog);
    let mut is_plain_insert = false;
    let mut replaces_rows = true;
    match statement.as_ref().map(|it| &it.body) {
        Some(WriteBody::Insert(insert)) => {
            analysis.change(&insert.table, RowEvent::Insert, Vec::new(), true);
            if insert.replaces {
                analysis.change(&insert.table, RowEvent::Delete, Vec::new(), true);
                analysis.effects.cannot_be_staged = true;
            }
            if !insert.on_duplicate.is_empty() {
                analysis.change(
                    &insert.table,
                    RowEvent::Update,
                    assigned(&insert.on_duplicate),
                    true,
                );
            }
            replaces_rows = insert.replaces || !insert.on_duplicate.is_empty();
            is_plain_insert = insert.on_duplicate.is_empty()
                && statement.as_ref().is_some_and(|it| it.returning.is_none());
        }
        Some(WriteBody::Change(change)) => change.targets.iter().for_each(|target| {
            let event =
                if target.assignments.is_empty() { RowEvent::Delete } else { RowEvent::Update };
            analysis.change(&target.table, event, assigned(&target.assignments), true);
        }),
        None => {
            let tokens = Lexer::tokenize(sql, view.sql_mode).ok()?;
            let replaces = (0..tokens.len()).any(|at| tokens.is_keyword(at, "REPLACE"));
            analysis.effects.is_load = tokens.is_keyword(0, "LOAD");
            replaces_rows = !analysis.effects.is_load || replaces;
            let events = if replaces_rows { &EVENTS[..] } else { &EVENTS[..1] };
            tables.iter().for_each(|table| analysis.any_change(table, events));
        }
    }
    let has_effects = tables.iter().any(|it| catalog.has_effects(it));
    let mut effects = if has_effects { analysis.effects } else { WriteEffects::default() };
    let replaced =
        tables.iter().filter(|it| replaces_rows && old_values::are_omitted(it, view.sql_mode));
    effects.replaced = replaced.map(|it| Arc::clone(it)).collect();
    if let Some(WriteStatement { body, .. }) = &statement
        && tables.iter().any(|it| it.depends_on_session())
    {
        let inserted = match body {
            WriteBody::Insert(it) if !it.replaces && it.on_duplicate.is_empty() => Some(&it.table),
            WriteBody::Insert(_) | WriteBody::Change(_) => None,
        };
        effects.deletes_by_recomputed_values = matches!(body, WriteBody::Change(change)
            if old_values::needs_stored_values(change, catalog, view.sql_mode)
                || change.targets.iter().any(|it| old_values::may_break_replay(it, view.sql_mode)));
        effects.recomputes_if_staged =
            inserted.is_none_or(|it| old_values::are_read(it, sql, view.sql_mode));
    }
    // A staged write applies its result with other kinds of statements, which ignore nothing.
    let has_triggers = tables.iter().any(|table| !table.triggers().is_empty());
    effects.cannot_be_staged |= (statement.is_some_and(|it| it.ignores) && has_effects)
        || (has_triggers && !is_plain_insert);
    if effects.needs_checks_off && (analysis.touches_keys || has_triggers || tables.len() > 1) {
        effects.checks_in_proxy = true;
    }
    Some(effects)
}

/// For VALUES without a column list, MySQL skips the default expression of the invisible primary key.
fn needs_column_list(table: &Table, mode: SqlMode) -> bool {
    !mode.is_mariadb() && table.has_row_id()
}

fn inserts_without_columns(sql: &[u8], mode: SqlMode) -> bool {
    let Ok(tokens) = Lexer::tokenize(sql, mode) else { return false };
    let is_any = |at: usize, words: &[&str]| words.iter().any(|word| tokens.is_keyword(at, word));
    let sources = ["VALUES", "VALUE", "SELECT", "WITH"];
    let is_list =
        |at: usize| tokens.kind(at) == Some(TokenKind::LeftParen) && !is_any(at + 1, &sources);
    let first =
        (1..tokens.len()).find(|at| is_any(*at, &sources) || is_any(*at, &["SET"]) || is_list(*at));
    is_any(0, &["INSERT", "REPLACE"]) && first.is_some_and(|at| is_any(at, &sources[..2]))
}

/// Whether it is an upsert with RETURNING whose duplicate may be on another shard. During a move that
/// needs a staged write, which returns no rows.
fn returns_upserted_rows(sql: &[u8], view: &SessionView<'_>, catalog: &Catalog) -> bool {
    let returns = sql.windows(9).any(|word| word.eq_ignore_ascii_case(b"RETURNING"));
    let statement = returns.then(|| WriteStatement::of(sql, view, catalog)).flatten();
    let Some(WriteStatement { ignores, returning: Some(_), body: WriteBody::Insert(insert) }) =
        statement
    else {
        return false;
    };
    let table = &insert.table;
    (ignores || insert.replaces || !insert.on_duplicate.is_empty())
        && (table.relies_on_generated_ids() || catalog.global_indexes_of(table.id).next().is_some())
}

fn changes_unique_keys_in_order(sql: &[u8], view: &SessionView<'_>, catalog: &Catalog) -> bool {
    let is_ordered = sql.windows(5).any(|word| word.eq_ignore_ascii_case(b"ORDER"));
    let statement = is_ordered.then(|| WriteStatement::of(sql, view, catalog)).flatten();
    matches!(statement.map(|it| it.body), Some(WriteBody::Change(it)) if is_checked_in_order(&it, catalog))
}

/// Describes, for EXPLAIN SHARDING, how a write's foreign keys and triggers change its plan.
pub fn describe(sql: &[u8], view: &SessionView<'_>, catalog: &Catalog) -> Option<&'static str> {
    let tables = match WriteStatement::of(sql, view, catalog)?.body {
        WriteBody::Insert(insert) => vec![insert.table],
        WriteBody::Change(change) => change.targets.into_iter().map(|it| it.table).collect(),
    };
    let name =
        |it: &Arc<Table>| TableName { database: it.database.clone(), table: it.name.clone() };
    let effects =
        of_statement(sql, view, catalog, &Vec::from_iter(tables.iter().map(name).map(Arc::new)))?;
    if effects.fires_in_proxy {
        Some("row by row: the proxy fires triggers or checks unique keys for each row")
    } else if effects.checks_in_proxy {
        Some("row by row: the proxy enforces foreign keys that one shard cannot")
    } else {
        effects.cascades.then_some("row by row in a transaction: the binary log omits cascades")
    }
}

/// Whether an UPDATE .. ORDER BY assigns a global unique key. Each row must then be checked in turn,
/// whereas a global index is checked after the whole statement.
pub(crate) fn is_checked_in_order(change: &Change, catalog: &Catalog) -> bool {
    change.order_and_limit.to_ascii_uppercase().starts_with(b"ORDER")
        && change.targets.iter().any(|target| {
            let indexes = catalog.unique_global_indexes(target.table.id);
            let mut columns = indexes.flat_map(|index| positions(&target.table, &index.columns));
            let is_assigned = |at: usize| {
                let is_generated = target.table.columns[at].generated;
                target.assignments.iter().any(|it| it.0 == at || is_generated)
            };
            columns.any(is_assigned)
        })
}

/// Analyzes a stored program that may change these tables in any way, on one server.
pub fn of_program(tables: &[Arc<Table>], catalog: &Catalog, mode: SqlMode) -> WriteEffects {
    let mut analysis = Analysis::new(catalog, mode);
    for table in tables {
        analysis.relate(table);
        analysis.replace_rows(table);
        analysis.any_change(table, &EVENTS);
    }
    let has_index = tables.iter().any(|table| {
        catalog.global_indexes_of(table.id).next().is_some()
            || catalog.is_moving(table)
            || needs_column_list(table, mode)
    });
    let mut effects = analysis.effects;
    effects.reads_in_triggers = true;
    effects.fires_in_proxy |= has_index || effects.checks_in_proxy || effects.needs_checks_off;
    effects
}

/// The SQLSTATE by which a BEFORE trigger skips its row, from MariaDB 11.7 on.
const SKIP_ROW: &str = "02TRG";

struct Analysis<'c> {
    catalog: &'c Catalog,
    mode: SqlMode,
    effects: WriteEffects,
    /// Whether any foreign key must be checked.
    touches_keys: bool,
    seen: BTreeSet<(TableId, RowEvent, Vec<usize>, bool)>,
}

impl<'c> Analysis<'c> {
    fn new(catalog: &'c Catalog, mode: SqlMode) -> Self {
        Self {
            catalog,
            mode,
            effects: WriteEffects::default(),
            touches_keys: false,
            seen: BTreeSet::new(),
        }
    }

    fn any_change(&mut self, table: &Arc<Table>, events: &[RowEvent]) {
        for event in events {
            self.change(table, *event, (0..table.columns.len()).collect(), true);
        }
    }

    /// Adds a change of rows, which for an update assigns `columns`. Referential actions fire no
    /// triggers.
    fn change(
        &mut self,
        table: &Arc<Table>,
        event: RowEvent,
        mut columns: Vec<usize>,
        fires: bool,
    ) {
        if !self.seen.insert((table.id, event, columns.clone(), fires)) {
            return;
        }
        for trigger in table.triggers().iter().filter(|it| fires && it.event == event) {
            columns.extend(self.trigger(table, trigger));
        }
        let catalog = self.catalog;
        let is_changed = |names: &[String]| {
            event != RowEvent::Update
                || positions(table, names)
                    .iter()
                    .any(|at| columns.contains(at) || table.columns[*at].generated)
        };
        // The catalog does not record ON UPDATE CURRENT_TIMESTAMP, which a shard key cannot have.
        let has_clock = |names: &[String]| {
            let mut columns = names.iter().filter_map(|name| table.column(name));
            fires
                && columns.any(|it| {
                    ["datetime", "timestamp"].contains(&it.type_name())
                        && !table.key_column_names().contains(&it.name.as_str())
                })
        };
        for key in table.foreign_keys().iter().filter(|_| event != RowEvent::Delete) {
            let is_checked = is_changed(&key.columns) || has_clock(&key.columns);
            self.touches_keys |= is_checked;
            self.effects.cannot_be_staged |= is_checked && key.references(table);
            // The parent row has a lock key of its own.
            if is_checked && key.references(table) && table.sharding().is_none() {
                self.relate(table);
            }
            if !catalog.is_enforced_by_servers(table, key) {
                // InnoDB checks a key whenever it writes an entry of that key's index.
                self.effects.needs_checks_off = true;
            }
        }
        for (child, key) in
            catalog.children_of(table).into_iter().filter(|_| event != RowEvent::Insert)
        {
            // A staged write deletes and reinserts a row in which any key changes.
            let shard_key: Vec<String> =
                table.key_column_names().into_iter().map(str::to_owned).collect();
            self.effects.cannot_be_staged |= key.references(child)
                || (event == RowEvent::Update
                    && (is_changed(&shard_key)
                        || table.unique_keys.iter().any(|it| is_changed(&it.columns))));
            if !is_changed(&key.parent_columns) && !has_clock(&key.parent_columns) {
                continue;
            }
            self.touches_keys = true;
            self.effects.checks_in_proxy |= !catalog.is_enforced_by_servers(child, key);
            if table.sharding().is_none() {
                self.relate(child);
            }
            let action = if event == RowEvent::Delete { key.on_delete } else { key.on_update };
            if action != ReferentialAction::Restrict {
                self.effects.cascades = true;
                self.effects.checks_in_proxy |= catalog.is_moving(child)
                    || catalog.has_binlog()
                    || catalog.global_indexes_of(child.id).next().is_some()
                    || (action == ReferentialAction::SetNull && table.sharding().is_some())
                    || (table.sharding().is_none()
                        && child.key_column_names().iter().any(|name| {
                            key.columns.iter().any(|it| it.eq_ignore_ascii_case(name))
                        }));
                let deletes = event == RowEvent::Delete && action == ReferentialAction::Cascade;
                self.change(
                    child,
                    if deletes { event } else { RowEvent::Update },
                    positions(child, &key.columns),
                    false,
                );
            }
        }
    }

    /// Adds a trigger, and returns the columns that it may assign.
    fn trigger(&mut self, table: &Arc<Table>, trigger: &Trigger) -> Vec<usize> {
        let catalog = self.catalog;
        let mode = self.mode.changed_to(&trigger.sql_mode).unwrap_or(self.mode);
        let body = BodyTraits::of(&trigger.body, mode, &table.database, catalog);
        let assigned = positions(table, &body.assigned);
        let indexes = catalog.global_indexes_of(table.id);
        let mut routed = positions(table, &table.key_column_names());
        routed.extend(
            indexes
                .flat_map(|index| index.pairs())
                .filter_map(|(name, _)| table.column_index(name)),
        );
        // The proxy supplies a distributed table's id before a server would fire the trigger.
        routed.extend(
            table.auto_increment.filter(|_| !matches!(table.kind, TableKind::Single { .. })),
        );
        let has_generated = routed.iter().any(|at| table.columns[*at].generated);
        let used = Privileges::SELECT
            .union(Privileges::INSERT)
            .union(Privileges::UPDATE)
            .union(Privileges::DELETE);
        let is_local = |other: &Arc<Table>| {
            let is_there = match (&table.kind, &other.kind) {
                (_, TableKind::Broadcast) => !body.writes,
                (TableKind::Single { .. }, _) => table.kind == other.kind,
                (TableKind::Sharded(_), TableKind::Sharded(_)) => {
                    same_key::holds((table, trigger, mode), other, catalog)
                }
                _ => false,
            };
            // A server would run the body with the privileges of the proxy's account.
            let is_allowed = trigger.definer.as_ref().is_none_or(|definer| {
                catalog
                    .effective_privileges(definer, &[])
                    .on(&other.database, Some(&other.name))
                    .contains(used)
            });
            is_there
                && is_allowed
                && !needs_column_list(other, mode)
                && !catalog.is_moving(other)
                && catalog.global_indexes_of(other.id).next().is_none()
        };
        let copies_differ = body.is_volatile && table.kind == TableKind::Broadcast;
        let reroutes = assigned.iter().any(|at| has_generated || routed.contains(at));
        // The proxy would not know of a row that a server skips. Its own triggers fail instead.
        let may_skip = mode.is_mariadb() && trigger.body.contains(SKIP_ROW);
        let hides_skip = may_skip && catalog.global_indexes_of(table.id).next().is_some();
        self.effects.cannot_be_staged |= may_skip;
        let is_native = !(body.needs_proxy || copies_differ || reroutes || hides_skip)
            && body.tables.iter().all(is_local);
        self.effects.fires_in_proxy |= !is_native;
        self.effects.reads_in_triggers |= is_native && !body.tables.is_empty();
        self.effects.cannot_be_staged |=
            !body.is_row_only() || !assigned.is_empty() && !table.foreign_keys().is_empty();
        // The statement's text then does not show which keys it takes or frees.
        let mut keys = table.unique_keys.iter().flat_map(|key| positions(table, &key.columns));
        if table.sharding().is_none() && keys.any(|at| assigned.contains(&at)) {
            self.relate(table);
        }
        for other in body.tables.iter().filter(|_| is_native) {
            match other.sharding() {
                Some(_) => self.effects.colocated.push(other.clone()),
                None => self.relate(other),
            }
            if body.writes && body.replaces_rows {
                self.replace_rows(other);
            }
            if body.writes {
                self.any_change(other, &EVENTS);
                self.effects.fires_in_proxy |=
                    self.effects.checks_in_proxy || self.effects.needs_checks_off;
            }
        }
        assigned
    }

    fn replace_rows(&mut self, table: &Arc<Table>) {
        let known = &mut self.effects.replaced_by_programs;
        if old_values::are_omitted(table, self.mode) && known.iter().all(|it| it.id != table.id) {
            known.push(table.clone());
        }
    }

    fn relate(&mut self, table: &Arc<Table>) {
        if self.effects.related.iter().all(|known| known.id != table.id) {
            self.effects.related.push(table.clone());
        }
    }
}
