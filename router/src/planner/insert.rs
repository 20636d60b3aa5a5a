//! Plans INSERT and REPLACE: which shard owns each row, and which rows get an id from the cluster's
//! sequence. Works on tokens alone, so a bulk INSERT needs no parse tree.

pub(crate) mod bind;
pub(crate) mod broadcast;
pub(crate) mod conflicts;
pub(crate) mod global_index;
pub(crate) mod ids;
mod pushdown;
pub(crate) mod syntax;
mod upsert;

use super::{
    ownership_filter::OwnershipFilter,
    staged_write::{StagedWriteForm, WriteKind, WriteTarget},
    unparsed,
};
use crate::{
    access_set::{
        AccessSetForm,
        insert::{PrimaryKeyPositions, reassigns},
    },
    bind::{column_index, find_table, is_system_schema},
    conjunct::ValueRef,
    parse::{AnalysisError, Pieces},
    plan::{InsertId, Refusal, StatementTraits, Target},
    planner::{Context, functions, modify},
    route::{Route, Values},
    template::{FixedTargetForm, PlanForm},
};
use global_index::InsertIndex;
use shardline_model::{
    catalog::{Table, TableKind},
    key::{KeyType, Literal},
    lock_scope::{LockScope, RowAccess},
};
use std::{ops::Range, sync::Arc};
use syntax::{InsertHead, ValueSource};
use upsert::UpsertForm;

/// Template of an INSERT for which Shardline routes the rows or generates the ids.
#[derive(Debug)]
pub(crate) struct InsertForm {
    pub(crate) table: Arc<Table>,
    pub(crate) traits: StatementTraits,
    pub(crate) layout: Layout,
    pub(crate) rows: Vec<Row>,
    /// The source of each shard key column's value; empty unless the table is sharded.
    pub(crate) key: Vec<ColumnSource>,
    /// The types of the shard key columns.
    pub(crate) key_types: Vec<KeyType>,
    /// The AUTO_INCREMENT column, where the table has one.
    pub(crate) auto: Option<ColumnSource>,
    /// The source of the primary key values, when those keys are the statement's entire write set.
    pub(crate) primary: Option<PrimaryKeyPositions>,
    /// Which rows of each key it accesses.
    pub(crate) scope: LockScope<()>,
    /// Whether a unique key lacks the shard key and relies on generated ids for uniqueness.
    pub(crate) id_is_uncovered: bool,
    /// ON DUPLICATE KEY UPDATE may assign the AUTO_INCREMENT column.
    pub(crate) reassigns_id: bool,
    /// Whether IGNORE or ON DUPLICATE KEY UPDATE may keep an existing row instead of a new one.
    pub(crate) may_keep_rows: bool,
    /// Whether the statement calls `LAST_INSERT_ID(expr)`.
    pub(crate) sets_id: bool,
    /// Explicit ids are refused.
    pub(crate) ids_only_generated: bool,
    /// The global indexes to maintain.
    pub(crate) indexes: Vec<InsertIndex>,
    /// Set if the statement handles duplicate keys although there are global indexes.
    pub(crate) upsert: Option<UpsertForm>,
    /// The route of the tables that subqueries read.
    pub(crate) others: Route,
    pub(crate) returning: bool,
    pub(crate) access: AccessSetForm,
    /// The session's database, for replanning the statement as a staged write.
    pub(crate) database: Option<Box<str>>,
}

/// Token positions of the parts of an INSERT.
#[derive(Debug)]
pub(crate) struct Layout {
    /// Everything before the first row, or up to and including SET.
    pub(crate) head: Range<usize>,
    pub(crate) tail: Range<usize>,
    /// The closing parenthesis of the column list, and whether the list is empty.
    pub(crate) list_close: Option<(usize, bool)>,
    /// Token index of VALUES, VALUE or SET.
    pub(crate) values_word: usize,
    /// Whether the statement is `INSERT .. SET`.
    pub(crate) set_form: bool,
}

/// One row of an INSERT.
#[derive(Debug)]
pub(crate) struct Row {
    /// The row's tokens, including parentheses; in the SET form, the assignments.
    pub(crate) pieces: Range<usize>,
    /// The value of each listed column.
    pub(crate) values: Vec<(Range<usize>, ValueSource)>,
}

/// A table column and the position of its value in each row.
#[derive(Clone, Debug)]
pub(crate) struct ColumnSource {
    pub(crate) column: usize,
    /// Index among the row's values; `None` if the statement omits the column.
    pub(crate) position: Option<usize>,
    /// The column's default, when it is a literal.
    pub(crate) default: Option<ColumnDefault>,
}

/// A column's default.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ColumnDefault {
    /// The default as SQL text.
    pub(crate) text: String,
}

/// Plans INSERT or REPLACE.
pub(crate) fn plan(context: &Context<'_>) -> Result<PlanForm, Refusal> {
    let Some(head) = syntax::head(context.pieces) else {
        let error = AnalysisError { reason: "this form of INSERT cannot be parsed".into() };
        return unparsed::plan(context, &error);
    };
    let database = match (&head.database, context.view.database) {
        (Some(database), _) => database.clone(),
        (None, Some(database)) => database.to_owned(),
        (None, None) => return Err(Refusal::no_database()),
    };
    let pieces = context.pieces;
    let returning = (0..pieces.len()).any(|index| pieces.is_word(index, "RETURNING"));
    let assigns_variables = functions::assigns_variables(pieces);
    let traits = StatementTraits {
        writes: true,
        opens_no_snapshot: !head.query && functions::locks_all_it_reads(pieces, head.body),
        returns_rows: returning,
        assigns_variables,
        ..StatementTraits::default()
    };
    let Some(table) = find_table(context.catalog, &database, &head.table) else {
        if is_system_schema(&database) {
            return Err(Refusal::not_supported(
                format!("writing to system schema {database} would change only one shard"),
                "change users and settings with Shardline's own statements",
            ));
        }
        return Err(Refusal::unknown_table(&database, &head.table));
    };
    if table.is_view() && context.catalog.shards.len() > 1 {
        return Err(Refusal::of_view(&database, &table.name));
    }
    context.refuse_index(Some(&table))?;
    let others = others(context, &head)?;
    let only_generated = !context.view.allow_explicit_ids && table.relies_on_generated_ids();
    let is_upsert = context.is_indexed(Some(&table)) && handles_duplicates(pieces);
    // A generated id conflicts with no row, so an upsert with one is about another key.
    let names_id = |id| listed_columns(&head, &table).is_ok_and(|listed| listed.contains(&id));
    // A shard would take its copy of another shard's row for the duplicate, and the write would be lost.
    let may_meet_copy = context.catalog.has_unowned_rows(&table)
        && handles_duplicates(pieces)
        && (is_upsert
            || (table.relies_on_generated_ids() && table.auto_increment.is_some_and(names_id)));
    if may_meet_copy {
        let refusal =
            Refusal::not_supported("the table's rows are being moved", "simplify the syntax");
        let form = rehearsed(context, &table, traits, only_generated, &refusal)?;
        return Ok(PlanForm::StagedWrite(Box::new(form)));
    }
    let upsert = (is_upsert && table.auto_increment.is_none_or(names_id))
        .then(|| UpsertForm::of(pieces, context.catalog, &table))
        .flatten();
    if context.is_indexed(Some(&table)) && (head.query || (is_upsert && upsert.is_none())) {
        let reason = "the table's global indexes must be updated";
        let refusal = Refusal::not_supported(reason, "simplify the syntax");
        let form = rehearsed(context, &table, traits, only_generated, &refusal)?;
        return Ok(PlanForm::StagedWrite(Box::new(form)));
    }
    if let TableKind::Single { shard } = &table.kind {
        let alone =
            others.tables.is_empty() && (others.homes.is_empty() || others.homes == [*shard]);
        if alone && !context.is_indexed(Some(&table)) {
            let (insert_id, named_id) =
                of_single(pieces, &head, &table).unwrap_or((InsertId::FromServer, None));
            return Ok(PlanForm::Fixed(FixedTargetForm {
                target: Target::Shard(*shard),
                traits,
                insert_id,
                named_id,
                access: AccessSetForm::in_text(&table),
            }));
        }
    }
    if head.query {
        return plan_query(context, &head, &table, others, traits, only_generated);
    }
    match plan_values(context, &head, table.clone(), others, traits) {
        Err(refusal) if refusal.is_sharding_limit() => {
            let form = rehearsed(context, &table, traits, only_generated, &refusal)?;
            Ok(PlanForm::StagedWrite(Box::new(form)))
        }
        plan_values => plan_values.map(|mut form| {
            form.upsert = upsert;
            form.traits.inserts_one_row = form.rows.len() == 1
                && !returning
                && !handles_duplicates(pieces)
                && !functions::sets_insert_id(pieces);
            PlanForm::Insert(form)
        }),
    }
}

/// For a single table: how to interpret the server's insert id, and the last row's id value.
fn of_single(
    pieces: &Pieces<'_>,
    head: &InsertHead,
    table: &Table,
) -> Option<(InsertId, Option<ValueRef>)> {
    let id = table.auto_increment.filter(|_| !head.query && !functions::sets_insert_id(pieces))?;
    let columns = listed_columns(head, table).ok()?;
    let (_, rows) = syntax::body(pieces, head, columns.len())?;
    let position = place_of(table, &columns, &rows, id).position;
    let named = position.and_then(|position| bindable_value(&rows.last()?.values.get(position)?.1));
    let may_update = rows.len() == 1 && !pieces.is_word(0, "REPLACE");
    Some((InsertId::IfGenerated { named: 0, may_update }, named))
}

/// Plans the INSERT as a staged write.
pub(crate) fn rehearsed(
    context: &Context<'_>,
    table: &Arc<Table>,
    traits: StatementTraits,
    only_generated: bool,
    refusal: &Refusal,
) -> Result<StagedWriteForm, Refusal> {
    let pieces = context.pieces;
    let (statement, facts) = context.facts().map_err(|_| refusal.clone())?;
    context.check_tables(&statement, &facts)?;
    let ignores_ids = !traits.returns_rows && ids::are_ignored(pieces, &statement, table);
    let replaces = pieces.is_word(0, "REPLACE");
    let how = match handles_duplicates(pieces) {
        true => WriteKind::Upsert { only_generated, ignores_ids, replaces },
        false => WriteKind::Insert { only_generated, ignores_ids },
    };
    let assigned =
        (0..table.columns.len()).filter(|it| reassigns(table, pieces, 0..pieces.len(), &[*it]));
    let assigned = (!replaces).then(|| assigned.collect());
    let changed = vec![WriteTarget { table: table.clone(), how, assigned }];
    let reason = refusal.reason.clone();
    StagedWriteForm::of(context, &statement, &facts, changed, traits, reason)
}

/// Whether the statement handles duplicate keys: REPLACE, IGNORE or ON DUPLICATE KEY UPDATE.
fn handles_duplicates(pieces: &Pieces<'_>) -> bool {
    pieces.is_word(0, "REPLACE")
        || (1..4).any(|index| pieces.is_word(index, "IGNORE"))
        || (0..pieces.len()).any(|index| pieces.are_words(index, &["ON", "DUPLICATE", "KEY"]))
}

/// Routes the tables read by subqueries and by INSERT ... SELECT.
fn others(context: &Context<'_>, head: &InsertHead) -> Result<Route, Refusal> {
    let pieces = context.pieces;
    let reads = (0..pieces.len()).any(|i| pieces.is_any_word(i, &["SELECT", "TABLE", "WITH"]));
    if !reads && !head.query {
        let mut route = Route::default();
        route.add_called(context.called().as_deref());
        return Ok(route);
    }
    let (statement, mut facts) =
        context.facts().map_err(|error| context.refuse_not_understood(&error))?;
    context.check_tables(&statement, &facts)?;
    // The first table reference is the INSERT target.
    if let Some(target) = facts.instances.first_mut() {
        target.table = None;
    }
    Ok(Route::of(&facts))
}

/// Plans INSERT ... SELECT: on one shard, pushed down to each shard, or as a staged write.
fn plan_query(
    context: &Context<'_>,
    head: &InsertHead,
    table: &Arc<Table>,
    others: Route,
    traits: StatementTraits,
    only_generated: bool,
) -> Result<PlanForm, Refusal> {
    let refusal = Refusal::not_supported(
        format!("INSERT ... SELECT into '{}' is a cross-shard statement", table.name),
        "SELECT the rows, then INSERT them with VALUES",
    );
    let rehearsed = || rehearsed(context, table, traits, only_generated, &refusal);
    let one_shard = context.catalog.shards.len() == 1;
    let mut route = others;
    let (several, insert_id) = match &table.kind {
        TableKind::Single { shard } => {
            if !route.homes.contains(shard) {
                route.homes.push(*shard);
            }
            (Err(refusal.clone()), InsertId::FromServer)
        }
        TableKind::Sharded(_) if !one_shard && is_pushed(context, head, table) => {
            (Ok(()), InsertId::None)
        }
        TableKind::Sharded(_) | TableKind::Broadcast => {
            // AUTO_INCREMENT values must come from the cluster's sequence.
            let shard = context.catalog.shards.keys().next();
            let shard = shard.filter(|_| one_shard && table.auto_increment.is_none());
            return Ok(match shard {
                None => PlanForm::StagedWrite(Box::new(rehearsed()?)),
                Some(shard) => PlanForm::Fixed(FixedTargetForm {
                    target: Target::Shard(*shard),
                    traits,
                    insert_id: InsertId::FromServer,
                    named_id: None,
                    access: AccessSetForm::of_tables([table.as_ref()]),
                }),
            });
        }
    };
    let otherwise = several.is_err().then(|| Box::new(rehearsed()));
    Ok(PlanForm::Modify(modify::ModifyForm {
        route,
        traits,
        insert_id,
        copies: false,
        several,
        limited: None,
        locator: None,
        key_assignments: Vec::new(),
        table: table.name.clone(),
        access: AccessSetForm::of_tables([table.as_ref()]),
        unowned_filter: OwnershipFilter::default(),
        otherwise,
        following: None,
    }))
}

fn is_pushed(context: &Context<'_>, head: &InsertHead, table: &Table) -> bool {
    let (pieces, catalog) = (context.pieces, context.catalog);
    context.facts().is_ok_and(|(statement, facts)| {
        facts.called.is_none()
            && pushdown::is_pushed(pieces, catalog, head, table, &statement, &facts)
    })
}

fn plan_values(
    context: &Context<'_>,
    head: &InsertHead,
    table: Arc<Table>,
    others: Route,
    traits: StatementTraits,
) -> Result<InsertForm, Refusal> {
    if functions::numbers_rows(context.pieces) {
        functions::refuse_stateful_functions(context.pieces)?;
    }
    if context.pieces.are_words(head.body, &["VALUES", "ROW"]) {
        return Err(Refusal::not_supported("VALUES ROW() is used", "remove the ROW keyword"));
    }
    let columns = listed_columns(head, &table)?;
    let body = syntax::body(context.pieces, head, columns.len());
    let Some((layout, rows)) = body else {
        return Err(Refusal::syntax(
            "cannot parse the rows of this INSERT",
            "write INSERT INTO table (columns) VALUES (values), ...",
        ));
    };
    check_counts(&layout, &rows, columns.len())?;
    let empty = rows.iter().all(|row| row.values.is_empty());
    let place = |column: usize| place_of(&table, &columns, &rows, column);
    // The server generates the ids of a single table itself.
    let is_single = matches!(table.kind, TableKind::Single { .. });
    let auto = table.auto_increment.filter(|_| !is_single).map(place);
    let hidden = auto.as_ref().is_some_and(|auto| auto.position.is_none())
        && !empty
        && layout.list_close.is_none_or(|(_, is_empty)| is_empty)
        && !layout.set_form;
    if hidden {
        return Err(Refusal::not_supported(
            "an INSERT without a column list omits the invisible AUTO_INCREMENT column",
            "add a column list",
        ));
    }
    auto.iter().try_for_each(|auto| ids::check_unread(context.pieces, &table, auto, &rows))?;
    let key = table.sharding().map(|s| s.key_columns.iter().copied().map(place).collect());
    let key: Vec<ColumnSource> = key.unwrap_or_default();
    if key.iter().any(|place| table.columns[place.column].generated) {
        return Err(Refusal::not_supported("the shard key is a generated column", "use a SELECT"));
    }
    let is_served = is_single && table.auto_increment.is_some();
    if context.is_indexed(Some(&table)) && (is_served || table.kind == TableKind::Broadcast) {
        return Err(Refusal::not_supported("its global indexes must be updated", "drop them"));
    }
    if table.sharding().is_none() {
        broadcast::check_copy(context, &table, &columns, empty)?;
    }
    check_duplicate_key(context, &table, &layout)?;
    let id_is_uncovered = table.relies_on_generated_ids();
    let reassigns_id = table
        .auto_increment
        .is_some_and(|id| reassigns(&table, context.pieces, layout.tail.clone(), &[id]));
    let primary = PrimaryKeyPositions::of(&table, context.pieces, layout.tail.clone(), place);
    let access =
        if handles_duplicates(context.pieces) { RowAccess::Any } else { RowAccess::Insert };
    let scope = match others.tables.is_empty() || table.sharding().is_none() {
        true => context.catalog.lock_scope(&table, access),
        // It may read other rows of the same key.
        false => LockScope::KeyAndRows,
    };
    let indexes = InsertIndex::all(context.catalog, &table, place);
    let indexes = indexes.ok_or_else(|| {
        Refusal::not_supported("cannot resolve a global index of the table", "retry")
    })?;
    let key_types = table.key_types().map_err(|error| {
        Refusal::not_supported(error.to_string(), "redefine the table with a supported shard key")
    })?;
    Ok(InsertForm {
        returning: traits.returns_rows,
        traits,
        layout,
        rows,
        key,
        key_types,
        auto,
        primary,
        scope,
        ids_only_generated: !context.view.allow_explicit_ids && id_is_uncovered,
        id_is_uncovered,
        reassigns_id,
        may_keep_rows: handles_duplicates(context.pieces) && !context.pieces.is_word(0, "REPLACE"),
        sets_id: functions::sets_insert_id(context.pieces),
        access: AccessSetForm::in_form(
            [table.as_ref()].into_iter().chain(indexes.iter().map(|index| index.own.as_ref())),
        ),
        indexes,
        upsert: None,
        database: context.view.database.map(Into::into),
        others,
        table,
    })
}

/// Locates `column` in the rows of an INSERT whose column list is `listed`.
fn place_of(table: &Table, listed: &[usize], rows: &[Row], column: usize) -> ColumnSource {
    let empty = rows.iter().all(|row| row.values.is_empty());
    ColumnSource {
        column,
        position: listed.iter().position(|one| *one == column).filter(|_| !empty),
        default: table.columns[column].default.clone().map(|text| ColumnDefault { text }),
    }
}

/// The value that a row gives a column, or the reason why it is unknown at bind time.
fn row_value<'v>(
    table: &Table,
    row: &Row,
    place: &ColumnSource,
    values: &Values<'v>,
) -> Result<Literal<'v>, &'static str> {
    let source = place.position.and_then(|position| row.values.get(position));
    match source.map(|(_, source)| source) {
        Some(source @ (ValueSource::Value(_) | ValueSource::Expression)) => {
            let literal = bindable_value(source).and_then(|value| values.get(value));
            literal.ok_or("a value is an expression")
        }
        Some(ValueSource::Default) | None => {
            let default = place.default.as_ref();
            let is_null = default.is_none_or(|one| one.text.eq_ignore_ascii_case("NULL"));
            match is_null && table.columns[place.column].nullable {
                true => Ok(Literal::Null),
                false => Err("a value is omitted"),
            }
        }
    }
}

/// Checks that each row has one value per listed column, or is empty (all defaults).
fn check_counts(layout: &Layout, rows: &[Row], columns: usize) -> Result<(), Refusal> {
    for (number, row) in rows.iter().enumerate() {
        let empty = row.values.is_empty() && layout.list_close.is_none_or(|(_, empty)| empty);
        if row.values.len() != columns && !empty {
            return Err(Refusal::new(
                1136,
                format!("Column count doesn't match value count at row {}", number + 1),
                "provide one value for each listed column",
            ));
        }
    }
    Ok(())
}

/// The indexes of the columns that a row's values are assigned to.
pub(crate) fn listed_columns(head: &InsertHead, table: &Table) -> Result<Vec<usize>, Refusal> {
    let Some(names) = head.columns.as_ref().filter(|names| !names.is_empty()) else {
        return Ok((0..table.columns.len()).filter(|i| !table.columns[*i].invisible).collect());
    };
    let find = |name: &String| {
        column_index(table, name).ok_or_else(|| {
            Refusal::new(
                1054,
                format!("Unknown column '{name}' in 'field list'"),
                format!("SHOW COLUMNS FROM `{}` lists the columns", table.name),
            )
        })
    };
    let columns = names.iter().map(find).collect::<Result<Vec<_>, _>>()?;
    match (1..columns.len()).find(|at| columns[..*at].contains(&columns[*at])) {
        None => Ok(columns),
        Some(at) => Err(Refusal::new(
            shardline_model::er::FIELD_SPECIFIED_TWICE,
            format!("Column '{}' specified twice", names[at]),
            "list each column once",
        )),
    }
}

/// Refuses an ON DUPLICATE KEY UPDATE that may change the shard key.
fn check_duplicate_key(
    context: &Context<'_>,
    table: &Table,
    layout: &Layout,
) -> Result<(), Refusal> {
    let pieces = context.pieces;
    let tail = layout.tail.clone();
    let Some(on) =
        tail.clone().find(|i| pieces.are_words(*i, &["ON", "DUPLICATE", "KEY", "UPDATE"]))
    else {
        return Ok(());
    };
    let end = tail.clone().find(|i| pieces.is_word(*i, "RETURNING")).unwrap_or(tail.end);
    for assignment in pieces.split_commas(on + 4..end) {
        let equal = syntax::equal_sign(pieces, assignment.clone());
        let name = equal.and_then(|equal| pieces.identifier(equal.checked_sub(1)?));
        let Some(name) = name else { continue };
        let column = column_index(table, &name);
        let keys = table.sharding().map(|s| s.key_columns.as_slice()).unwrap_or_default();
        let value = equal.map_or(assignment.end, |equal| equal + 1);
        let same = pieces.is_any_word(value, &["VALUES", "VALUE"])
            && pieces.identifier(value + 2).and_then(|n| column_index(table, &n)) == column
            && value + 4 == assignment.end;
        if column.map_or(!keys.is_empty(), |column| keys.contains(&column)) && !same {
            return Err(Refusal::not_supported(
                format!("ON DUPLICATE KEY UPDATE of shard key column '{name}' may move the row"),
                "remove the shard key column from the update list",
            ));
        }
    }
    Ok(())
}

/// The value of `source`, if it is known at bind time.
pub(crate) fn bindable_value(source: &ValueSource) -> Option<ValueRef> {
    match source {
        ValueSource::Value(value) => Some(*value),
        ValueSource::Default | ValueSource::Expression => None,
    }
}
