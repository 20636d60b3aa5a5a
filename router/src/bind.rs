//! Name resolution: binds a statement's table and column names to the catalog, scope by scope.

mod derived;
mod in_subquery;
mod names;

pub(crate) use self::{
    derived::AggregateFinder,
    names::{column_index, column_parts, find_table, is_built_in, primary_key, same_name},
};
use crate::{
    call_dependencies::CallDependencies,
    conjunct::Conjuncts,
    parse::{AnalysisError, Pieces, piece_of},
    planner::functions,
    table_refs,
    walk::Walk,
    word::WordFlags,
};
pub(crate) use in_subquery::{filterable_item, only_item};
pub use names::is_system_schema;
use shardline_model::catalog::{Catalog, Column, Sharding, Table, TableKind};
use smallvec::SmallVec;
use sqlparser::ast::{
    Expr, FromTable, Ident, Join, JoinConstraint, JoinOperator, ObjectName, Query, Select, SetExpr,
    Statement, TableFactor, TableObject, TableWithJoins, Visitor,
};
use std::{
    collections::BTreeSet,
    ops::{ControlFlow, Range},
    sync::Arc,
};

/// Maximum number of table references in one statement.
const INSTANCES_MAX: usize = 256;

/// One reference to a table.
#[derive(Clone, Debug)]
pub(crate) struct TableInstance {
    /// The catalog entry. None for system schemas, temporary tables and missing tables.
    pub(crate) table: Option<Arc<Table>>,
    /// The name that qualifies its columns: the alias, or else the table name.
    pub(crate) name: String,
    /// The database named in the statement, or else the session's current database.
    pub(crate) database: String,
    /// Whether an alias hides the table's own name.
    pub(crate) aliased: bool,
    pub(crate) scope: usize,
    /// The pieces of the table name, including any database qualifier.
    pub(crate) pieces: Range<usize>,
    /// A CTE has the same name, so the reference may mean the CTE.
    pub(crate) is_hidden: bool,
    /// A system or series table that the server provides without any CREATE.
    pub(crate) is_built_in: bool,
}

impl TableInstance {
    /// Returns the real table name, ignoring any alias.
    pub(crate) fn table_name(&self, pieces: &Pieces<'_>) -> Option<String> {
        let known = self.table.as_ref().map(|table| &table.name);
        let known = known.or((!self.aliased).then_some(&self.name)).cloned();
        known.or_else(|| Some(pieces.identifier(self.pieces.end.checked_sub(1)?)?.into_owned()))
    }

    pub(crate) fn sharding(&self) -> Option<&Sharding> {
        match self.table.as_deref().map(|table| &table.kind) {
            Some(TableKind::Sharded(sharding)) => Some(sharding),
            Some(TableKind::Broadcast | TableKind::Single { .. }) | None => None,
        }
    }
}

/// The name scope of one SELECT, UPDATE or DELETE; searched before its parent.
#[derive(Clone, Debug)]
pub(crate) struct Scope {
    pub(crate) parent: Option<usize>,
    pub(crate) instances: Range<usize>,
    /// The scope also reads derived tables or CTEs, whose columns are not known here.
    pub(crate) opaque: bool,
    /// Number of derived tables and CTEs that the scope reads.
    others: usize,
}

/// A column of a table instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BoundColumn {
    pub(crate) instance: usize,
    pub(crate) column: usize,
}

/// The result of name resolution: a statement's tables, scopes, joins and key predicates.
#[derive(Debug, Default)]
pub(crate) struct BoundStatement {
    pub(crate) instances: Vec<TableInstance>,
    pub(crate) scopes: Vec<Scope>,
    pub(crate) conjuncts: Conjuncts,
    derived: Vec<derived::DerivedTable>,
    /// Number of SELECTs; more than one means subqueries, derived tables or UNION.
    pub(crate) selects: usize,
    /// Preserved and null-supplied tables of each outer join.
    pub(crate) outer_joins: Vec<(Range<usize>, Range<usize>)>,
    /// The statement has UNION, EXCEPT or INTERSECT, so a plain scatter must not be tried.
    pub(crate) has_set_operation: bool,
    /// A table name is unqualified and the session has no current database.
    pub(crate) lacks_database: bool,
    /// A table is read with FOR SYSTEM_TIME.
    pub(crate) reads_past: bool,
    pub(crate) called: Option<Box<CallDependencies>>,
}

impl BoundStatement {
    /// Drops everything but the outermost scope.
    pub(crate) fn without_subqueries(mut self) -> Self {
        let end = self.scopes.first().map_or(0, |scope| scope.instances.end);
        self.instances.truncate(end);
        self.scopes.truncate(1);
        self.outer_joins.retain(|(preserved, supplied)| preserved.end.max(supplied.end) <= end);
        self.selects = 1;
        self
    }

    /// Returns the columns of all tables in the statement.
    pub(crate) fn columns(&self) -> impl Iterator<Item = &Column> {
        self.instances
            .iter()
            .filter_map(|instance| instance.table.as_deref())
            .flat_map(|t| &t.columns)
    }

    /// Resolves a column from `scope` outwards. None if it is unknown or ambiguous.
    pub(crate) fn column(&self, scope: usize, parts: &[&str]) -> Option<BoundColumn> {
        let (name, qualifier) = parts.split_last()?;
        let mut scope = Some(scope);
        while let Some(index) = scope {
            let this = self.scopes.get(index)?;
            let mut found = None;
            for instance in this.instances.clone() {
                if !self.matches_qualifier(instance, qualifier) {
                    continue;
                }
                if self.instances[instance].is_hidden {
                    return None;
                }
                let Some(table) = &self.instances[instance].table else { continue };
                let Some(column) = column_index(table, name) else { continue };
                if found.is_some() {
                    return None;
                }
                found = Some(BoundColumn { instance, column });
            }
            if found.is_some() {
                return found;
            }
            let unknown = this.instances.clone().any(|i| self.instances[i].table.is_none());
            if this.opaque || unknown {
                return None;
            }
            scope = this.parent;
        }
        None
    }

    fn matches_qualifier(&self, instance: usize, qualifier: &[&str]) -> bool {
        let instance = &self.instances[instance];
        match qualifier {
            [] => true,
            [name] => instance.name.eq_ignore_ascii_case(name),
            [database, name] => {
                !instance.aliased && instance.database == *database && instance.name == *name
            }
            _ => false,
        }
    }

    pub(crate) fn definition(&self, bound: BoundColumn) -> Option<&Column> {
        self.instances.get(bound.instance)?.table.as_ref()?.columns.get(bound.column)
    }

    /// Returns a column's position in its table's shard key.
    pub(crate) fn key_index(&self, bound: BoundColumn) -> Option<usize> {
        let sharding = self.instances.get(bound.instance)?.sharding()?;
        sharding.key_columns.iter().position(|&column| column == bound.column)
    }

    /// Returns a column's position in its table's primary key.
    pub(crate) fn primary_index(&self, bound: BoundColumn) -> Option<usize> {
        let table = self.instances.get(bound.instance)?.table.as_deref()?;
        let name = &table.columns.get(bound.column)?.name;
        primary_key(table)?.columns.iter().position(|column| same_name(column, name))
    }
}

/// Resolves the names in a parsed statement.
pub(crate) fn bind(
    statement: &Statement,
    pieces: &Pieces<'_>,
    catalog: &Catalog,
    database: Option<&str>,
) -> Result<BoundStatement, AnalysisError> {
    let mut binder = Binder {
        pieces,
        catalog,
        database,
        facts: BoundStatement::default(),
        stack: SmallVec::new(),
        firsts: SmallVec::new(),
        cte_names: BTreeSet::new(),
        bound_names: BTreeSet::new(),
    };
    match statement.walk(&mut binder) {
        ControlFlow::Continue(()) => {
            let mut facts = binder.facts;
            facts.called = CallDependencies::of(pieces, catalog, database);
            facts.reads_past = pieces.has_marked(WordFlags::SKIPPED)
                && table_refs::has_system_time(pieces, 0..pieces.len());
            if facts.reads_past && !names::system_time_is_on_base_tables(pieces, &facts) {
                return unsupported("FOR SYSTEM_TIME on a view or derived table");
            }
            // ROWNUM() in a subquery also counts rows that an outer condition filters out.
            if facts.selects > 1 && functions::numbers_rows(pieces) {
                return unsupported("a subquery with ROWNUM()");
            }
            in_subquery::record_key_equalities(statement, &mut facts, pieces);
            Ok(facts)
        }
        ControlFlow::Break(error) => Err(error),
    }
}

struct Binder<'a> {
    pieces: &'a Pieces<'a>,
    catalog: &'a Catalog,
    database: Option<&'a str>,
    facts: BoundStatement,
    /// Scopes that names are looked up in, innermost last.
    stack: SmallVec<Option<usize>, 4>,
    /// For each enclosing derived table, its first inner scope.
    firsts: SmallVec<usize, 4>,
    cte_names: BTreeSet<String>,
    /// Pieces at which a bound table's name starts.
    bound_names: BTreeSet<usize>,
}

/// A join's ON or USING clause, with the table instances on each side.
struct OnClause<'e> {
    constraint: &'e JoinConstraint,
    left: Range<usize>,
    right: Range<usize>,
    kind: OnKind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum OnKind {
    /// Inner join: the condition filters rows like WHERE.
    Inner,
    /// Inner join within the null-supplied side of an outer join.
    NullableInner,
    /// LEFT JOIN.
    Left,
    /// RIGHT JOIN.
    Right,
}

type Flow = ControlFlow<AnalysisError>;

fn unsupported<T>(what: &str) -> Result<T, AnalysisError> {
    Err(AnalysisError { reason: format!("cannot analyze {what}") })
}

impl Binder<'_> {
    fn scope<'e>(
        &mut self,
        from: &'e [TableWithJoins],
        selection: Option<&'e Expr>,
    ) -> Result<(), AnalysisError> {
        let parent = self.stack.last().copied().flatten();
        let scope = self.facts.scopes.len();
        let start = self.facts.instances.len();
        self.facts.scopes.push(Scope { parent, instances: start..start, opaque: false, others: 0 });
        self.stack.push(Some(scope));
        let mut clauses = Vec::new();
        for tree in from {
            self.join_tree(tree, false, scope, &mut clauses)?;
        }
        self.facts.scopes[scope].instances = start..self.facts.instances.len();
        let mut conjuncts = std::mem::take(&mut self.facts.conjuncts);
        for clause in &clauses {
            self.on_clause(clause, scope, &mut conjuncts);
        }
        if let Some(selection) = selection {
            conjuncts.filter(&self.facts, self.pieces, scope, selection, true);
        }
        self.facts.conjuncts = conjuncts;
        Ok(())
    }

    fn on_clause(&mut self, clause: &OnClause<'_>, scope: usize, conjuncts: &mut Conjuncts) {
        let (preserved, supplied) = match clause.kind {
            OnKind::Inner | OnKind::NullableInner => {
                match clause.constraint {
                    JoinConstraint::On(expr) => {
                        let filters = clause.kind == OnKind::Inner;
                        conjuncts.filter(&self.facts, self.pieces, scope, expr, filters);
                    }
                    JoinConstraint::Using(columns) | JoinConstraint::UsingAlias(columns, _) => {
                        conjuncts.using(&self.facts, &clause.left, &clause.right, columns);
                    }
                    JoinConstraint::Natural | JoinConstraint::None => {}
                }
                return;
            }
            OnKind::Left => (clause.left.clone(), clause.right.clone()),
            OnKind::Right => (clause.right.clone(), clause.left.clone()),
        };
        match clause.constraint {
            JoinConstraint::On(expr) => {
                conjuncts.outer(&self.facts, self.pieces, scope, expr, &preserved, &supplied);
            }
            JoinConstraint::Using(columns) | JoinConstraint::UsingAlias(columns, _) => {
                conjuncts.using(&self.facts, &preserved, &supplied, columns);
            }
            JoinConstraint::Natural | JoinConstraint::None => {}
        }
        self.facts.outer_joins.push((preserved, supplied));
    }

    fn join_tree<'e>(
        &mut self,
        tree: &'e TableWithJoins,
        nullable: bool,
        scope: usize,
        clauses: &mut Vec<OnClause<'e>>,
    ) -> Result<(), AnalysisError> {
        let start = self.facts.instances.len();
        let last_right = tree.joins.iter().rposition(is_right_join);
        self.factor(&tree.relation, nullable || last_right.is_some(), scope, clauses)?;
        for (index, join) in tree.joins.iter().enumerate() {
            let left = start..self.facts.instances.len();
            let nullable = nullable || last_right.is_some_and(|last| last > index);
            let (constraint, kind) = match &join.join_operator {
                JoinOperator::Join(c)
                | JoinOperator::Inner(c)
                | JoinOperator::CrossJoin(c)
                | JoinOperator::StraightJoin(c) => {
                    (c, if nullable { OnKind::NullableInner } else { OnKind::Inner })
                }
                JoinOperator::Left(c) | JoinOperator::LeftOuter(c) => (c, OnKind::Left),
                JoinOperator::Right(c) | JoinOperator::RightOuter(c) => (c, OnKind::Right),
                _ => return unsupported("this kind of join"),
            };
            self.factor(&join.relation, nullable || kind == OnKind::Left, scope, clauses)?;
            let right = left.end..self.facts.instances.len();
            clauses.push(OnClause { constraint, left, right, kind });
        }
        Ok(())
    }

    fn factor<'e>(
        &mut self,
        factor: &'e TableFactor,
        nullable: bool,
        scope: usize,
        clauses: &mut Vec<OnClause<'e>>,
    ) -> Result<(), AnalysisError> {
        match factor {
            TableFactor::Table { name, alias, args: None, version: None, sample: None, .. } => {
                let alias = alias.as_ref().map(|alias| alias.name.value.as_str());
                self.table(name, alias, scope)
            }
            TableFactor::NestedJoin { table_with_joins, alias: None } => {
                self.join_tree(table_with_joins, nullable, scope, clauses)
            }
            TableFactor::Derived { .. } => {
                self.facts.scopes[scope].opaque = true;
                self.facts.scopes[scope].others += 1;
                Ok(())
            }
            _ => unsupported("this table expression"),
        }
    }

    fn table(
        &mut self,
        name: &ObjectName,
        alias: Option<&str>,
        scope: usize,
    ) -> Result<(), AnalysisError> {
        let parts = name_parts(name)?;
        let (database, table) = match parts.as_slice() {
            [table] => (None, *table),
            [database, table] => (Some(database.value.clone()), *table),
            _ => return unsupported("a three-part table name"),
        };
        let place = |part: Option<&&Ident>| part.and_then(|part| piece_of(&part.span));
        let pieces = match (place(parts.first()), place(parts.last())) {
            (Some(first), Some(last)) => first..last + 1,
            _ => return unsupported("this table reference"),
        };
        self.bound_names.insert(pieces.start);
        let is_dual = table.quote_style.is_none() && table.value.eq_ignore_ascii_case("dual");
        if database.is_none() && is_dual {
            return Ok(());
        }
        let is_cte = database.is_none()
            && !self.cte_names.is_empty()
            && self.cte_names.contains(&table.value.to_lowercase());
        if is_cte {
            self.facts.scopes[scope].opaque = true;
            self.facts.scopes[scope].others += 1;
        }
        let Some(database) = database.or_else(|| self.database.map(str::to_owned)) else {
            self.facts.lacks_database |= !is_cte;
            return Ok(());
        };
        let found = find_table(self.catalog, &database, &table.value);
        if is_cte && found.is_none() {
            return Ok(());
        }
        if self.facts.instances.len() >= INSTANCES_MAX {
            return unsupported("a statement with this many tables");
        }
        // Whether these are distinct names depends on the servers' configuration.
        let name = alias.unwrap_or(&table.value);
        let is_alike =
            |other: &TableInstance| other.name != name && other.name.eq_ignore_ascii_case(name);
        if self.facts.instances.iter().any(is_alike) {
            return unsupported("table names that differ only in case");
        }
        self.facts.instances.push(TableInstance {
            is_built_in: found.is_none() && is_built_in(&database, &table.value),
            table: found,
            name: name.to_owned(),
            database,
            aliased: alias.is_some(),
            scope,
            pieces,
            is_hidden: is_cte,
        });
        Ok(())
    }

    fn try_query(&mut self, query: &Query) -> Result<(), AnalysisError> {
        if let Some(with) = &query.with {
            for cte in &with.cte_tables {
                self.cte_names.insert(cte.alias.name.value.to_lowercase());
            }
        }
        let mut bodies = vec![query.body.as_ref()];
        while let Some(body) = bodies.pop() {
            match body {
                SetExpr::Select(_) | SetExpr::Query(_) | SetExpr::Values(_) => {}
                SetExpr::SetOperation { left, right, .. } => {
                    self.facts.has_set_operation = true;
                    bodies.extend([left.as_ref(), right.as_ref()]);
                }
                _ => return unsupported("this kind of query"),
            }
        }
        Ok(())
    }

    fn try_statement(&mut self, statement: &Statement) -> Result<(), AnalysisError> {
        match statement {
            Statement::Query(_) => Ok(()),
            Statement::Update(update) if update.from.is_none() => {
                self.scope(std::slice::from_ref(&update.table), update.selection.as_ref())
            }
            Statement::Delete(delete) => {
                let (FromTable::WithFromKeyword(from) | FromTable::WithoutKeyword(from)) =
                    &delete.from;
                match &delete.using {
                    Some(using) => {
                        self.note_names(from);
                        self.scope(using, delete.selection.as_ref())
                    }
                    None => self.scope(from, delete.selection.as_ref()),
                }
            }
            Statement::Insert(insert) => {
                if let TableObject::TableName(name) = &insert.table {
                    let start = self.facts.instances.len();
                    let scope = self.facts.scopes.len();
                    self.facts.scopes.push(Scope {
                        parent: None,
                        instances: start..start,
                        opaque: false,
                        others: 0,
                    });
                    self.table(name, None, scope)?;
                    self.facts.scopes[scope].instances = start..self.facts.instances.len();
                    Ok(())
                } else {
                    unsupported("this INSERT")
                }
            }
            _ => unsupported("this kind of statement"),
        }
    }

    /// Marks DELETE targets as bound; the USING clause names them again.
    fn note_names(&mut self, from: &[TableWithJoins]) {
        for tree in from {
            if let TableFactor::Table { name, .. } = &tree.relation
                && let Ok(parts) = name_parts(name)
                && let Some(first) = parts.first().and_then(|part| piece_of(&part.span))
            {
                self.bound_names.insert(first);
            }
        }
    }
}

fn is_right_join(join: &Join) -> bool {
    matches!(join.join_operator, JoinOperator::Right(_) | JoinOperator::RightOuter(_))
}

fn name_parts(name: &ObjectName) -> Result<Vec<&Ident>, AnalysisError> {
    match name.0.iter().map(|part| part.as_ident()).collect::<Option<Vec<_>>>() {
        Some(parts) => Ok(parts),
        None => unsupported("this identifier"),
    }
}

fn flow(result: Result<(), AnalysisError>) -> Flow {
    match result {
        Ok(()) => ControlFlow::Continue(()),
        Err(error) => ControlFlow::Break(error),
    }
}

impl Visitor for Binder<'_> {
    type Break = AnalysisError;

    fn pre_visit_statement(&mut self, statement: &Statement) -> Flow {
        flow(self.try_statement(statement))
    }

    fn pre_visit_query(&mut self, query: &Query) -> Flow {
        flow(self.try_query(query))
    }

    fn pre_visit_select(&mut self, select: &Select) -> Flow {
        self.facts.selects += 1;
        flow(self.scope(&select.from, select.selection.as_ref()))
    }

    fn post_visit_select(&mut self, select: &Select) -> Flow {
        let scope = self.stack.pop().flatten();
        if let Some(scope) = scope.filter(|scope| self.facts.reads_derived(*scope)) {
            let mut conjuncts = std::mem::take(&mut self.facts.conjuncts);
            self.facts.collect_derived_predicates(self.pieces, scope, select, &mut conjuncts);
            self.facts.conjuncts = conjuncts;
        }
        ControlFlow::Continue(())
    }

    fn pre_visit_table_factor(&mut self, factor: &TableFactor) -> Flow {
        if let TableFactor::Derived { lateral: false, .. } = factor {
            // A derived table cannot refer to the other tables of its FROM clause.
            let around = self.stack.last().copied().flatten();
            self.stack.push(around.and_then(|scope| self.facts.scopes[scope].parent));
            self.firsts.push(self.facts.scopes.len());
        }
        ControlFlow::Continue(())
    }

    fn post_visit_table_factor(&mut self, factor: &TableFactor) -> Flow {
        if let TableFactor::Derived { lateral: false, subquery, alias, .. } = factor {
            self.stack.pop();
            let around = self.stack.last().copied().flatten();
            if let (Some(around), Some(within), Some(alias)) = (around, self.firsts.pop(), alias) {
                self.facts.note_derived(self.pieces, (around, within), subquery, alias);
            }
        }
        ControlFlow::Continue(())
    }

    /// The parser accepts any word as a column name, so `SELECT word * FROM t` may parse as a
    /// product with the alias `t` and appear to read no table.
    fn pre_visit_expr(&mut self, expr: &Expr) -> Flow {
        let Expr::Identifier(name) = expr else { return ControlFlow::Continue(()) };
        match piece_of(&name.span).is_some_and(|at| self.pieces.is_word(at, "FROM")) {
            true => flow(unsupported("the expression before FROM")),
            false => ControlFlow::Continue(()),
        }
    }

    fn pre_visit_relation(&mut self, relation: &ObjectName) -> Flow {
        let first = name_parts(relation).ok().and_then(|parts| piece_of(&parts.first()?.span));
        match first {
            Some(first) if self.bound_names.contains(&first) => ControlFlow::Continue(()),
            _ => flow(unsupported("a table name in this position")),
        }
    }
}
