//! Plans UPDATE and DELETE: on the shard that the key selects, on all shards that may have matching
//! rows, or on every copy of a broadcast table.

use super::{
    ownership_filter::{OwnershipFilter, WherePosition},
    row_choice::LimitedForm,
    row_locator::LocatorForm,
    staged_write::{
        StagedFallback, StagedWriteForm, WriteKind, WriteTarget,
        index_maintenance::IndexMaintenanceForm,
    },
    unparsed,
};
use crate::{
    access_set::{AccessSetForm, Change, RowSelection},
    bind::{BoundColumn, BoundStatement, column_index, column_parts, same_name},
    call_dependencies::CallDependencies,
    conjunct::{KeySlot, Predicate, ValueRef, and_terms, value_ref},
    parse::{AnalysisError, Pieces},
    plan::{InsertId, Refusal, StatementTraits},
    planner::{Context, functions},
    route::{Route, Values},
    template::PlanForm,
};
use shardline_model::{
    catalog::{Catalog, Column, TableKind},
    id::{GroupId, ShardId},
    key::{KeyType, KeyUse},
};
use sqlparser::ast::{
    AssignmentTarget, BinaryOperator, Delete, Expr, FromTable, ObjectName, Statement, TableFactor,
    Update,
};

/// Template of an UPDATE or DELETE whose routing depends on values.
#[derive(Debug)]
pub(crate) struct ModifyForm {
    pub(crate) route: Route,
    pub(crate) traits: StatementTraits,
    pub(crate) insert_id: InsertId,
    /// Whether it modifies a broadcast table, and so runs on all shards.
    pub(crate) copies: bool,
    /// `Err`, with the reason, if it cannot be pushed down to multiple shards.
    pub(crate) several: Result<(), Refusal>,
    /// Set if only its LIMIT prevents that, so that choosing the rows first is enough.
    pub(crate) limited: Option<Box<LimitedForm>>,
    /// The step that finds the shards of rows that a unique key identifies.
    pub(crate) locator: Option<Box<LocatorForm>>,
    pub(crate) key_assignments: Vec<KeyAssignment>,
    /// The table's name, for the plan's reason text.
    pub(crate) table: String,
    pub(crate) access: AccessSetForm,
    /// The ownership filters, which exclude unowned rows.
    pub(crate) unowned_filter: OwnershipFilter,
    /// The staged-write fallback; `None` if the statement can always be pushed down.
    pub(crate) otherwise: StagedFallback,
    /// The global indexes to maintain.
    pub(crate) following: Option<IndexMaintenanceForm>,
}

impl ModifyForm {
    /// The colocation groups of the global indexes to maintain.
    pub(crate) fn index_groups(&self) -> impl Iterator<Item = GroupId> {
        let tables = self.following.iter().flat_map(IndexMaintenanceForm::tables);
        tables.filter_map(|table| Some(table.sharding()?.group))
    }
}

/// `SET key_column = value` together with `WHERE key_column = old`.
#[derive(Debug)]
pub(crate) struct KeyAssignment {
    key_type: Option<KeyType>,
    column: String,
    old: Vec<Predicate>,
    new: Option<ValueRef>,
}

impl KeyAssignment {
    /// Refuses the assignment if it changes the key, because the row might have to move.
    pub(crate) fn check(&self, values: &Values<'_>) -> Result<(), Refusal> {
        let key_type = self.key_type.as_ref();
        let canonical =
            |value: ValueRef, usage| key_type?.canonical(&values.get(value)?, usage).ok();
        let old = self.old.iter().find_map(|predicate| match predicate {
            Predicate::In(list) if list.len() == 1 => canonical(list[0], KeyUse::Compare),
            _ => None,
        });
        let new = self.new.and_then(|value| canonical(value, KeyUse::Store));
        if old.is_some() && old == new {
            return Ok(());
        }
        Err(self.refusal())
    }

    fn refusal(&self) -> Refusal {
        Refusal::not_supported(
            format!("UPDATE of key column '{}' may move rows between shards", self.column),
            "INSERT the row with its new key and DELETE the old one",
        )
    }
}

/// Plans UPDATE or DELETE.
pub(crate) fn plan(context: &Context<'_>) -> Result<PlanForm, Refusal> {
    let (statement, facts) = match context.facts() {
        Ok(understood) => understood,
        Err(error) => return unparsed::plan(context, &error),
    };
    context.check_tables(&statement, &facts)?;
    let Some(targets) = targets(&facts, &statement) else {
        let error = AnalysisError { reason: "the target table cannot be determined".into() };
        return unparsed::plan(context, &error);
    };
    for target in &targets {
        context.refuse_index(facts.instances[*target].table.as_deref())?;
    }
    let route = Route::of(&facts);
    let pieces = context.pieces;
    let returning = (0..pieces.len()).any(|index| pieces.is_word(index, "RETURNING"));
    let assigns_variables = functions::assigns_variables(pieces)
        || super::session_call::hides_insert_id(pieces, context.catalog, context.view.database);
    let traits = StatementTraits {
        writes: true,
        opens_no_snapshot: facts.instances.len() == 1 && functions::locks_all_it_reads(pieces, 0),
        returns_rows: returning,
        assigns_variables,
        ..StatementTraits::default()
    };
    let rehearsed = |refusal: &Refusal| {
        let changed = write_targets(&facts, &statement, &targets, pieces);
        let reason = refusal.reason.clone();
        StagedWriteForm::of(context, &statement, &facts, changed, traits, reason)
    };
    let mut following = None;
    if targets.iter().any(|target| changes_indexes(context, &facts, &statement, *target)) {
        let changed = write_targets(&facts, &statement, &targets, pieces);
        let plain = facts.called.is_none()
            && !returning
            && !assigns_variables
            && !moves_rows(context, &facts, &statement);
        following = match changed.as_slice() {
            [one] if plain && one.table.kind != TableKind::Broadcast => {
                IndexMaintenanceForm::of(pieces, context.catalog, &facts, one)
            }
            _ => None,
        };
        if following.is_none() {
            let reason = "the table's global indexes must be updated";
            let refusal = Refusal::not_supported(reason, "drop the global indexes");
            return Ok(PlanForm::StagedWrite(Box::new(rehearsed(&refusal)?)));
        }
    }
    let copies = match check_copies(context, &facts, &targets, &route) {
        Ok(copies) => copies,
        Err(refusal) => return Ok(PlanForm::StagedWrite(Box::new(rehearsed(&refusal)?))),
    };
    let key_assignments = match statement.as_ref() {
        Statement::Update(update) => key_assignments(context, &facts, update),
        _ => Vec::new(),
    };
    let limited = match statement.as_ref() {
        Statement::Update(update) => update.limit.is_some(),
        Statement::Delete(delete) => delete.limit.is_some(),
        _ => false,
    };
    let sets_id = functions::calls(pieces, 0..pieces.len(), &["LAST_INSERT_ID"])
        .is_some_and(|index| !pieces.is(index + 2, crate::lexer::TokenKind::RightParen));
    let access = write_set(context, &facts, &statement, &targets);
    let table = targets.first().map(|i| facts.instances[*i].name.clone()).unwrap_or_default();
    let several = check_several(&facts, returning)
        .and_then(|()| functions::refuse_variable_assignment(assigns_variables))
        .and_then(|()| CallDependencies::check_multi_shard(facts.called.as_deref()))
        .and_then(|()| functions::refuse_stateful_functions(pieces));
    let (several, unowned_filter) = match several {
        Ok(()) => {
            match OwnershipFilter::of(&facts, context.catalog, WherePosition::of_change(pieces)) {
                Ok(unowned_filter) => (Ok(()), unowned_filter),
                Err(refusal) => (Err(refusal), OwnershipFilter::default()),
            }
        }
        Err(refusal) => (Err(refusal), OwnershipFilter::default()),
    };
    let (several, limited) = match several {
        Ok(()) if limited => {
            let refusal = Refusal::not_supported(
                "LIMIT in a cross-shard UPDATE or DELETE would apply to each shard separately",
                "add a shard key value to the WHERE clause, or identify the rows by primary key",
            );
            (Err(refusal), LimitedForm::of_write(pieces, &facts).map(Box::new))
        }
        several => (several, None),
    };
    let otherwise = match (&several, key_assignments.first()) {
        (Err(refusal), _) => Some(Box::new(rehearsed(refusal))),
        (Ok(()), Some(assignment)) => Some(Box::new(rehearsed(&assignment.refusal()))),
        (Ok(()), None) => None,
    };
    Ok(PlanForm::Modify(ModifyForm {
        several,
        limited,
        locator: LocatorForm::of(context.catalog, &facts, pieces, condition(&statement)),
        unowned_filter,
        otherwise,
        traits,
        insert_id: if sets_id { InsertId::FromServer } else { InsertId::None },
        route,
        copies,
        key_assignments,
        table,
        access,
        following,
    }))
}

/// Whether the statement may change the global index rows of table reference `instance`.
fn changes_indexes(
    context: &Context<'_>,
    facts: &BoundStatement,
    statement: &Statement,
    instance: usize,
) -> bool {
    let Some(table) = &facts.instances[instance].table else { return false };
    let set: Option<Vec<BoundColumn>> = match statement {
        Statement::Update(update) => {
            update.assignments.iter().map(|one| assigned(facts, &one.target)).collect()
        }
        _ => None,
    };
    let changes = |name: &String| {
        let Some(column) = column_index(table, name) else { return true };
        may_change_by_itself(&table.columns[column])
            || set.as_ref().is_none_or(|set| set.contains(&BoundColumn { instance, column }))
    };
    let mut indexes = context.catalog.global_indexes_of(table.id);
    indexes.any(|index| index.columns.iter().chain(&index.kept).any(changes))
}

/// Whether an UPDATE may change a column that it does not assign, as by ON UPDATE.
pub(crate) fn may_change_by_itself(column: &Column) -> bool {
    column.generated || ["datetime", "timestamp"].contains(&column.type_name())
}

/// Whether an UPDATE may change the keys by which global indexes point to rows.
fn moves_rows(context: &Context<'_>, facts: &BoundStatement, statement: &Statement) -> bool {
    let Statement::Update(update) = statement else { return false };
    update.assignments.iter().any(|one| {
        let Some(bound) = assigned(facts, &one.target) else { return true };
        let Some(table) = &facts.instances[bound.instance].table else { return true };
        let name = &table.columns[bound.column].name;
        let mut indexes = context.catalog.global_indexes_of(table.id);
        indexes.any(|index| index.kept.iter().any(|kept| same_name(kept, name)))
    })
}

/// The target tables, and the kind of change made to each.
fn write_targets(
    facts: &BoundStatement,
    statement: &Statement,
    targets: &[usize],
    pieces: &Pieces<'_>,
) -> Vec<WriteTarget> {
    let ignores = (1..4).any(|index| pieces.is_word(index, "IGNORE"));
    let how = match statement {
        Statement::Delete(_) => WriteKind::Delete,
        _ if ignores => WriteKind::UpdateIgnore,
        _ => WriteKind::Update,
    };
    let splits_rows = (0..pieces.len()).any(|at| pieces.are_words(at, &["FOR", "PORTION"]));
    let set: Option<Vec<BoundColumn>> = match statement {
        Statement::Update(update) if !splits_rows => {
            update.assignments.iter().map(|it| assigned(facts, &it.target)).collect()
        }
        _ => None,
    };
    let mut changed: Vec<WriteTarget> = Vec::new();
    for target in targets {
        let Some(table) = &facts.instances[*target].table else { continue };
        if !changed.iter().any(|known| known.table.id == table.id) {
            let is_own = |it: &&BoundColumn| {
                facts.instances[it.instance].table.as_ref().is_some_and(|it| it.id == table.id)
            };
            let assigned =
                set.as_ref().map(|set| set.iter().filter(is_own).map(|it| it.column).collect());
            changed.push(WriteTarget { table: table.clone(), how, assigned });
        }
    }
    changed
}

/// The statement's write set, as far as it is known at plan time.
fn write_set(
    context: &Context<'_>,
    facts: &BoundStatement,
    statement: &Statement,
    targets: &[usize],
) -> AccessSetForm {
    let change = match statement {
        Statement::Update(update) => {
            Change::Update(update.assignments.iter().map(|a| assigned(facts, &a.target)).collect())
        }
        Statement::Delete(_) => Change::Delete,
        _ => Change::Update(None),
    };
    let condition = condition(statement).filter(|_| own(facts).len() == 1);
    let pieces = context.pieces;
    AccessSetForm::of_choice(&RowSelection {
        catalog: context.catalog,
        facts,
        pieces,
        instances: targets.to_vec(),
        condition,
        change,
    })
}

/// The WHERE condition of an UPDATE or DELETE.
fn condition(statement: &Statement) -> Option<&Expr> {
    match statement {
        Statement::Update(update) => update.selection.as_ref(),
        Statement::Delete(delete) => delete.selection.as_ref(),
        _ => None,
    }
}

/// The table references of the outermost statement.
fn own(facts: &BoundStatement) -> std::ops::Range<usize> {
    facts.scopes.first().map(|scope| scope.instances.clone()).unwrap_or_default()
}

/// The table references that an UPDATE or DELETE modifies; `None` if ambiguous.
pub(crate) fn targets(facts: &BoundStatement, statement: &Statement) -> Option<Vec<usize>> {
    match statement {
        Statement::Update(update) => update_targets(facts, update),
        Statement::Delete(delete) => delete_targets(facts, delete),
        _ => None,
    }
}

fn update_targets(facts: &BoundStatement, update: &Update) -> Option<Vec<usize>> {
    let own = own(facts);
    if own.len() == 1 {
        return Some(vec![own.start]);
    }
    let columns = update.assignments.iter().map(|a| assigned(facts, &a.target));
    let mut targets: Vec<usize> = columns.map(|c| c.map(|c| c.instance)).collect::<Option<_>>()?;
    targets.dedup();
    Some(targets)
}

pub(crate) fn assigned(facts: &BoundStatement, target: &AssignmentTarget) -> Option<BoundColumn> {
    let AssignmentTarget::ColumnName(name) = target else { return None };
    let parts: Option<Vec<&str>> =
        name.0.iter().map(|part| Some(part.as_ident()?.value.as_str())).collect();
    facts.column(0, &parts?)
}

fn delete_targets(facts: &BoundStatement, delete: &Delete) -> Option<Vec<usize>> {
    let own = own(facts);
    let named = |name: &ObjectName| {
        let last = &name.0.last()?.as_ident()?.value;
        let mut found = own.clone().filter(|i| facts.instances[*i].name.eq_ignore_ascii_case(last));
        found.next().filter(|_| found.next().is_none())
    };
    if !delete.tables.is_empty() {
        return delete.tables.iter().map(named).collect();
    }
    if delete.using.is_some() {
        let (FromTable::WithFromKeyword(from) | FromTable::WithoutKeyword(from)) = &delete.from;
        let name = |tree: &sqlparser::ast::TableWithJoins| match &tree.relation {
            TableFactor::Table { name, .. } => named(name),
            _ => None,
        };
        return from.iter().map(name).collect();
    }
    (own.len() == 1).then(|| vec![own.start])
}

/// Whether the statement modifies broadcast tables. Refuses it if the copies could diverge.
fn check_copies(
    context: &Context<'_>,
    facts: &BoundStatement,
    targets: &[usize],
    route: &Route,
) -> Result<bool, Refusal> {
    let is_copy = |index: &usize| {
        matches!(
            facts.instances[*index].table.as_ref().map(|t| &t.kind),
            Some(TableKind::Broadcast)
        )
    };
    if !targets.iter().any(is_copy) {
        return Ok(false);
    }
    if context.catalog.shards.len() == 1 {
        return Ok(true);
    }
    let alone = route.tables.is_empty() && route.homes.is_empty();
    if !alone || !targets.iter().all(is_copy) {
        return Err(Refusal::not_supported(
            "a write to a broadcast table depends on tables that are not on every shard",
            "SELECT those rows first, then write their values to the broadcast table",
        ));
    }
    let unknown = facts.instances.iter().any(|instance| instance.table.is_none());
    if unknown {
        return Err(Refusal::not_supported(
            "a write to a broadcast table reads a table that is not in the catalog",
            "SELECT those rows first, then write their values to the broadcast table",
        ));
    }
    if (0..context.pieces.len()).any(|index| context.pieces.is_word(index, "RETURNING")) {
        return Err(Refusal::not_supported(
            "RETURNING would return rows from every copy of a broadcast table",
            "SELECT the rows first",
        ));
    }
    refuse_volatile(context)?;
    if (0..context.pieces.len()).any(|at| context.pieces.is_any_word(at, &["DEFAULT", "IGNORE"])) {
        return Err(Refusal::not_supported(
            "DEFAULT, or a foreign key under IGNORE, could affect each copy differently",
            "specify the values and rows explicitly",
        ));
    }
    functions::refuse_variable_assignment(functions::assigns_variables(context.pieces))?;
    let limited = (0..context.pieces.len()).any(|index| context.pieces.is_word(index, "LIMIT"));
    if limited {
        return Err(Refusal::not_supported(
            "LIMIT could select different rows in each copy of a broadcast table",
            "identify the rows by primary key",
        ));
    }
    Ok(true)
}

/// Refuses functions whose value could differ between the copies of a broadcast table.
pub(crate) fn refuse_volatile(context: &Context<'_>) -> Result<(), Refusal> {
    if context.catalog.shards.len() > 1 {
        functions::refuse_stateful_functions(context.pieces)?;
    }
    let stored = || context.called()?.uses.is_volatile.then(|| "a stored function".to_owned());
    match functions::volatile(context.pieces).or_else(stored) {
        Some(name) if context.catalog.shards.len() > 1 => Err(Refusal::not_supported(
            format!("{name} could return a different value for each copy of a broadcast table"),
            "compute the value in the client and send it as a literal",
        )),
        _ => Ok(()),
    }
}

fn check_several(facts: &BoundStatement, returning: bool) -> Result<(), Refusal> {
    let refuse = |reason: &str, hint: &str| Err(Refusal::not_supported(reason, hint));
    if facts.selects > 0 || own(facts).len() != 1 {
        return refuse(
            "a cross-shard UPDATE or DELETE references multiple tables or has subqueries",
            "specify a shard key value for every table, or SELECT first and modify one table",
        );
    }
    if returning {
        return refuse(
            "RETURNING would return a separate result from each shard",
            "add a shard key value to the WHERE clause, or SELECT the rows first",
        );
    }
    Ok(())
}

fn key_assignments(
    context: &Context<'_>,
    facts: &BoundStatement,
    update: &Update,
) -> Vec<KeyAssignment> {
    let mut found = Vec::new();
    for assignment in &update.assignments {
        let Some(bound) = assigned(facts, &assignment.target) else {
            // Servers accept other names for columns, such as `_rowid`.
            if facts.instances.first().is_some_and(|first| first.sharding().is_some()) {
                found.push(KeyAssignment {
                    key_type: None,
                    column: assignment.target.to_string(),
                    old: Vec::new(),
                    new: None,
                });
            }
            continue;
        };
        let table = facts.instances[bound.instance].table.iter();
        let keys =
            table.flat_map(|it| it.key_column_names().into_iter().filter_map(|key| it.column(key)));
        found.extend(keys.filter(|key| key.generated).map(|key| KeyAssignment {
            key_type: None,
            column: key.name.clone(),
            old: Vec::new(),
            new: None,
        }));
        let is_numbered = facts.instances[bound.instance].table.as_ref().is_some_and(|table| {
            table.auto_increment == Some(bound.column)
                && !matches!(table.kind, TableKind::Single { .. })
        });
        let old = match facts.key_index(bound) {
            Some(index) => facts.conjuncts.of(KeySlot { instance: bound.instance, index }),
            // The cluster's sequence must be informed of changed ids.
            None if is_numbered => equal_values(context.pieces, facts, update, bound),
            None => continue,
        };
        let definition = facts.definition(bound);
        found.push(KeyAssignment {
            key_type: definition.and_then(|column| KeyType::of_column(column).ok()),
            column: definition.map(|c| c.name.clone()).unwrap_or_default(),
            old,
            new: value_ref(&assignment.value, context.pieces),
        });
    }
    found
}

/// The predicates of the `column = value` conjuncts in WHERE.
fn equal_values(
    pieces: &Pieces<'_>,
    facts: &BoundStatement,
    update: &Update,
    column: BoundColumn,
) -> Vec<Predicate> {
    let terms = update.selection.iter().flat_map(and_terms).filter_map(|term| {
        let Expr::BinaryOp { left, op: BinaryOperator::Eq, right } = term else { return None };
        facts.column(0, &column_parts(left, pieces)?).filter(|named| *named == column)?;
        Some(Predicate::In(vec![value_ref(right, pieces)?]))
    });
    terms.collect()
}

/// All shards, which are the targets of a write to a broadcast table.
pub(crate) fn all_shards(catalog: &Catalog) -> Vec<ShardId> {
    catalog.shards.keys().copied().collect()
}
