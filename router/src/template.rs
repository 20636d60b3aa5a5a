//! Templates: a statement is planned once per digest, then bound to the literals and parameters of
//! each execution. Binding a single-shard statement with one integer key does not allocate.

use crate::plan::{TableName, WriteEffects};
use crate::side_effects::SideEffects;
use crate::write_plan::WritePlan;
use crate::{
    access_set::{self, AccessSet, AccessSetForm},
    conjunct::ValueRef,
    hint::RoutingHint,
    lexer::SqlMode,
    parse::Pieces,
    plan::{
        AffectedRows, IndexLookup, InsertId, Plan, Refusal, Rewrite, StatementTraits, Target, Write,
    },
    planner::{
        self, Context, holds::Holds, insert::InsertForm, load::LoadForm, modify::ModifyForm,
        ownership_filter::parts, select::ReadForm, session_call::SessionCall,
        staged_write::StagedWriteForm,
    },
    privileges::{self, PrivilegeRequirement},
    route::{Destination, Values},
    view::SessionView,
};
use shardline_model::{catalog::Catalog, id::TableId, key::Literal, privileges::Privileges};
use std::{
    ops::Range,
    sync::{Arc, OnceLock},
};

pub(crate) mod clock;
mod editor;
mod read;
mod system_schema;
mod write;

pub(crate) use editor::{Editor, alias};

pub use crate::{
    planner::{holds::Waits, named_lock::signature},
    statement_digest::StatementDigest,
};

/// The location of a literal in a statement's SQL text.
pub use crate::lexer::LiteralSpan;

/// Receives a query's LAST_INSERT_ID(expr) value, unless the call is evaluated per row.
pub const INSERT_ID_VARIABLE: &str = "@_shardline_insert_id";

/// The system variables whose global values the cluster stores.
pub const TIME_VARIABLES: [&str; 3] =
    ["long_query_time", "max_statement_time", "max_execution_time"];

/// Session values for functions and variables that a pooled shard connection cannot provide.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct SessionValues {
    /// CONNECTION_ID().
    pub connection_id: u64,
    /// LAST_INSERT_ID().
    pub last_insert_id: u64,
    /// USER(), SESSION_USER(), SYSTEM_USER(): `name@host`.
    pub user: String,
    /// CURRENT_USER(): `name@host pattern`.
    pub current_user: String,
    /// CURRENT_ROLE().
    pub current_role: Option<String>,
    /// `sql_select_limit`, when the session has set it.
    pub select_limit: Option<u64>,
    /// A merge or an upsert attempt was abandoned, so the statement needs a compute node.
    pub falls_back: bool,
    /// `auto_increment_increment` and `auto_increment_offset`, if the session has set one of them.
    pub id_series: Option<(u64, u64)>,
    /// `@@event_scheduler`.
    pub runs_events: bool,
    /// FOUND_ROWS().
    pub found_rows: u64,
    /// ROW_COUNT().
    pub row_count: i64,
    /// `@@warning_count`.
    pub warnings: u16,
    /// `@@error_count`.
    pub errors: u16,
    /// `shardline_read_consistency`.
    pub read_consistency: &'static str,
    /// `shardline_read_from`.
    pub read_from: &'static str,
    /// `@@socket`: the proxy's socket path; empty if it has none.
    pub socket: Arc<str>,
    /// `@@port`: the proxy's port.
    pub port: u16,
    /// The cluster's values of [`TIME_VARIABLES`] for the session and globally, as SQL. With `None`,
    /// the server's value is right.
    pub time_variables: Option<Box<[[Option<String>; 2]; 3]>>,
}

/// One execution of a template.
#[derive(Clone, Debug)]
pub struct BindInput<'a> {
    /// The SQL text, which has the same fingerprint as the template's.
    pub sql: &'a [u8],
    /// The literals in `sql`.
    pub literals: &'a [LiteralSpan],
    /// The parameters of a prepared statement, one per `?`; None for a plain query.
    pub params: Option<&'a [Literal<'a>]>,
    /// The session's values.
    pub session: &'a SessionValues,
    /// The catalog snapshot that the template was planned against.
    pub catalog: &'a Catalog,
    /// The reserved ids, after [`BindError::NeedsIds`] requested them.
    pub ids: Option<Range<u64>>,
}

/// Why binding a template produced no plan.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum BindError {
    /// Ids are needed first: reserve them and bind again.
    #[error("the statement needs {count} generated ids for table {table}")]
    NeedsIds {
        /// The sequence's table.
        table: TableId,
        /// Number of consecutive ids.
        count: u64,
        /// The ids must exceed this explicit id from another row of the statement; usually 0.
        above: u64,
    },
    /// The statement is refused for these values.
    #[error("{}", .0.reason)]
    Refused(Refusal),
}

/// A statement whose target shard does not depend on its values.
#[derive(Debug)]
pub(crate) struct FixedTargetForm {
    pub(crate) target: Target,
    pub(crate) traits: StatementTraits,
    pub(crate) insert_id: InsertId,
    /// The source of `named` in [`InsertId::IfGenerated`].
    pub(crate) named_id: Option<ValueRef>,
    pub(crate) access: AccessSetForm,
}

impl FixedTargetForm {
    fn insert_id(&self, values: &Values<'_>) -> InsertId {
        let InsertId::IfGenerated { may_update, .. } = self.insert_id else {
            return self.insert_id;
        };
        let named = match self.named_id.and_then(|value| values.get(value)) {
            // A server reports a negative id as the same 64 bits, unsigned.
            Some(Literal::Integer(number)) => number as u64,
            Some(Literal::Text(text)) => text.parse().unwrap_or(0),
            _ => 0,
        };
        InsertId::IfGenerated { named, may_update }
    }
}

/// The value-independent form of a statement's plan.
#[derive(Debug)]
pub(crate) enum PlanForm {
    Fixed(FixedTargetForm),
    Read(ReadForm),
    Insert(InsertForm),
    Modify(ModifyForm),
    /// A staged write, regardless of its values.
    StagedWrite(Box<StagedWriteForm>),
    /// LOAD DATA LOCAL.
    Load(Box<LoadForm>),
    /// A plan that is the same for every execution.
    Constant(Plan, AccessSetForm),
}

/// A statement planned for one digest and one epoch.
#[derive(Debug)]
pub struct Template {
    digest: StatementDigest,
    form: PlanForm,
    calls: Vec<SessionCall>,
    parameter_count: usize,
    mode: SqlMode,
    traits: StatementTraits,
    holds: Holds,
    /// The required privileges, computed on first use.
    needs: OnceLock<Box<[PrivilegeRequirement]>>,
    reads_clock: OnceLock<bool>,
    names_system_schema: OnceLock<bool>,
    effects: OnceLock<Option<Box<WriteEffects>>>,
    write_plan: OnceLock<Option<Arc<WritePlan>>>,
    side_effects: Option<Box<SideEffects>>,
    hint: Option<RoutingHint>,
}

impl Template {
    pub(crate) fn new(
        form: PlanForm,
        calls: Vec<SessionCall>,
        pieces: &Pieces<'_>,
        holds: Holds,
    ) -> Self {
        let traits = match &form {
            PlanForm::Fixed(fixed) => fixed.traits,
            PlanForm::Read(read) => read.traits,
            PlanForm::Insert(insert) => insert.traits,
            PlanForm::Modify(modify) => modify.traits,
            PlanForm::StagedWrite(rehearsal) => rehearsal.traits,
            PlanForm::Load(load) => load.traits,
            PlanForm::Constant(..) => StatementTraits::default(),
        };
        let (parameter_count, mode) = (pieces.parameters, pieces.mode);
        let digest = StatementDigest::default();
        let (needs, reads_clock, names_system_schema, effects) = Default::default();
        Self {
            digest,
            form,
            calls,
            parameter_count,
            mode,
            traits,
            holds,
            needs,
            reads_clock,
            names_system_schema,
            effects,
            write_plan: OnceLock::new(),
            side_effects: None,
            hint: None,
        }
    }

    /// Wraps a finished plan, as for DDL and session statements. The template is valid only for
    /// texts with the same literals. `touches` is the plan's write set and lock set.
    pub fn of_plan(plan: Plan, touches: AccessSet, parameter_count: usize) -> Self {
        let traits = match &plan {
            Plan::Single(single) => single.traits,
            Plan::Scatter(scatter) => scatter.traits,
            Plan::Compute(compute) => compute.statement.traits,
            Plan::Write(_) | Plan::Steps(_) => {
                StatementTraits { writes: true, ..StatementTraits::default() }
            }
            Plan::StagedWrite(rehearsal) => rehearsal.compute.statement.traits,
            Plan::Ddl(_) | Plan::Session(_) | Plan::Rewrite(..) | Plan::Refuse(_) => {
                StatementTraits::default()
            }
        };
        let mode = SqlMode::default();
        let form = PlanForm::Constant(plan, AccessSetForm::told(touches));
        let holds = Holds::default();
        let digest = StatementDigest::default();
        Self {
            digest,
            form,
            calls: Vec::new(),
            parameter_count,
            mode,
            traits,
            holds,
            needs: OnceLock::new(),
            reads_clock: OnceLock::new(),
            names_system_schema: OnceLock::new(),
            effects: OnceLock::new(),
            write_plan: OnceLock::new(),
            side_effects: None,
            hint: None,
        }
    }

    /// Attaches the side effects of the stored functions that it calls.
    pub(crate) fn calling(mut self, side_effects: Option<Box<SideEffects>>) -> Self {
        self.traits.writes |= side_effects.as_ref().is_some_and(|it| it.writes);
        Self { side_effects, ..self }
    }

    /// Returns the side effects of the stored functions that it calls.
    #[inline]
    pub fn side_effects(&self) -> Option<&SideEffects> {
        self.side_effects.as_deref()
    }

    /// Attaches the digest used in statistics, and the routing hint.
    pub(crate) fn named(self, digest: StatementDigest, hint: Option<RoutingHint>) -> Self {
        Self { digest, hint, ..self }
    }

    /// Returns the statement's routing hint.
    #[inline]
    pub fn hint(&self) -> Option<RoutingHint> {
        self.hint
    }

    /// Returns the plan of a DDL or session statement, which does not depend on any value.
    pub fn constant_plan(&self) -> Option<&Plan> {
        let PlanForm::Constant(plan, _) = &self.form else { return None };
        Some(plan)
    }

    /// Returns the digest that identifies the statement in statistics.
    pub fn digest(&self) -> &StatementDigest {
        &self.digest
    }

    /// Attaches the moves that the plan must wait for.
    pub(crate) fn waiting(mut self, waits: Waits) -> Self {
        self.holds.known = Some(waits).filter(|waits| !waits.is_empty());
        self
    }

    /// The contents of its plan, if that is a [`Plan::Rewrite`].
    #[inline]
    pub fn rewrite(&self) -> Option<(Rewrite, &Refusal)> {
        let PlanForm::Constant(Plan::Rewrite(rewrite, refusal), _) = &self.form else {
            return None;
        };
        Some((*rewrite, refusal))
    }

    /// Whether units of its tables are held, so that [`Template::waits`] may be non-empty.
    #[inline]
    pub fn may_wait(&self) -> bool {
        !self.holds.is_empty()
    }

    /// Whether units of its tables were cut over, so that [`Template::arrived`] may be non-empty.
    #[inline]
    pub fn may_have_arrived(&self) -> bool {
        self.holds.has_arrived()
    }

    /// The epoch before which a snapshot may lack rows of a table that was replaced since.
    pub fn rebuilt(&self) -> shardline_model::id::Epoch {
        self.holds.rebuilt
    }

    /// Returns the moves that brought this execution's units to their shard. An older snapshot of
    /// that shard lacks some of their rows.
    pub fn arrived(&self, input: &BindInput<'_>, plan: &Plan) -> Waits {
        self.holds.arrived(&self.form, input, &self.values(input), plan)
    }

    /// Returns the moves that hold this execution's units. It waits for their cutover or release
    /// and is then replanned. `input` and `plan` are as in [`Template::bind`].
    pub fn waits(&self, input: &BindInput<'_>, plan: &Plan) -> Waits {
        self.holds.waits(&self.form, input, &self.values(input), plan)
    }

    /// Returns the global index lookup to run before this execution, if any.
    pub fn lookup(&self, input: &BindInput<'_>) -> Option<Box<IndexLookup>> {
        let PlanForm::Read(form) = &self.form else { return None };
        form.lookup.as_ref()?.bind(&self.values(input), input.catalog)
    }

    /// Returns the tables that it may reference and that some session has locked.
    pub fn locked_tables(&self) -> &[TableId] {
        &self.holds.locked
    }

    /// Returns the locked tables that it may change.
    pub fn locked_written_tables(&self) -> &[TableId] {
        &self.holds.locked_written
    }

    /// Returns the required privileges. The arguments must be those that the template was planned
    /// with, or equivalent ones.
    pub fn needs(
        &self,
        sql: &[u8],
        view: &SessionView<'_>,
        catalog: &Catalog,
    ) -> &[PrivilegeRequirement] {
        self.needs.get_or_init(|| {
            // A statement that cannot be analyzed requires all privileges.
            let unknown = |_| vec![PrivilegeRequirement::Everywhere(Privileges::ALL)];
            privileges::required_privileges(sql, view, catalog).unwrap_or_else(unknown).into()
        })
    }

    /// Returns the tables that it writes.
    pub fn written_tables(&self) -> &[Arc<TableName>] {
        &self.access_set_form().written
    }

    /// Number of `?` parameters.
    pub fn parameter_count(&self) -> usize {
        self.parameter_count
    }

    /// Returns the statement's side effects.
    pub fn traits(&self) -> StatementTraits {
        self.traits
    }

    /// Returns the databases that it writes or locks, or reads while a guard is active.
    pub fn touched_databases(&self) -> &[Arc<str>] {
        &self.access_set_form().databases
    }

    /// Returns the databases of its [`AccessSet::sources`].
    pub fn source_databases(&self) -> &[Arc<str>] {
        self.access_set_form().sources.as_ref().map_or(&[], |it| &it.databases)
    }

    fn access_set_form(&self) -> &AccessSetForm {
        match &self.form {
            PlanForm::Fixed(fixed) => &fixed.access,
            PlanForm::Read(read) => &read.access,
            PlanForm::Insert(insert) => &insert.access,
            PlanForm::Modify(modify) => &modify.access,
            PlanForm::StagedWrite(rehearsal) => &rehearsal.access,
            PlanForm::Load(load) => &load.access,
            PlanForm::Constant(_, access) => access,
        }
    }

    /// Returns the rows that one execution writes or locks, or reads while a guard is active.
    /// `input` is the one passed to [`Template::bind`], including the ids.
    pub fn touches(&self, input: &BindInput<'_>) -> AccessSet {
        let values = self.values(input);
        self.access_set_form().touches(&values, input.catalog, || match &self.form {
            PlanForm::Insert(form) => access_set::insert::of_form(form, input, &values),
            PlanForm::Fixed(_)
            | PlanForm::Read(_)
            | PlanForm::Modify(_)
            | PlanForm::StagedWrite(_)
            | PlanForm::Load(_)
            | PlanForm::Constant(..) => Vec::new(),
        })
    }

    /// Whether the template is valid for other texts with its digest; LOAD DATA's is not.
    pub(crate) fn is_reusable(&self) -> bool {
        !matches!(self.form, PlanForm::Load(_))
    }

    pub(crate) fn form(&self) -> &PlanForm {
        &self.form
    }

    pub(crate) fn values<'a>(&self, input: &BindInput<'a>) -> Values<'a> {
        let params = input.params.unwrap_or_default();
        Values { sql: input.sql, mode: self.mode, literals: input.literals, params }
    }

    /// Returns the plan for one execution.
    ///
    /// # Errors
    /// [`BindError::NeedsIds`] if ids must be reserved first, or [`BindError::Refused`].
    #[inline]
    pub fn bind(&self, input: &BindInput<'_>) -> Result<Plan, BindError> {
        match &self.side_effects {
            None => self.bind_form(input),
            Some(effects) => effects.apply(self.bind_form(input)?).map_err(BindError::Refused),
        }
    }

    fn bind_form(&self, input: &BindInput<'_>) -> Result<Plan, BindError> {
        let values = self.values(input);
        let editor = Editor { template: self, input };
        match &self.form {
            PlanForm::Constant(plan, _) => Ok(plan.clone()),
            PlanForm::Fixed(fixed) => {
                editor.plan_single(fixed.target, fixed.traits, fixed.insert_id(&values))
            }
            PlanForm::Read(form) if form.offset.is_some() => {
                self.bind_page(form, input, values, &editor)
            }
            PlanForm::Read(form) => self.bind_read(form, input, values, &editor),
            PlanForm::Modify(form) => self.bind_modify(form, input, values, &editor),
            PlanForm::Insert(form) => self.bind_insert(form, input, &values, &editor),
            PlanForm::StagedWrite(form) => form.bind(&values, input.catalog, &editor, true),
            PlanForm::Load(form) => form.bind(&editor),
        }
    }

    fn bind_insert(
        &self,
        form: &InsertForm,
        input: &BindInput<'_>,
        values: &Values<'_>,
        editor: &Editor<'_>,
    ) -> Result<Plan, BindError> {
        let refusal = match planner::insert::bind::bind(form, input, values, editor) {
            Err(BindError::Refused(refusal))
                if refusal.is_sharding_limit()
                    && refusal.rewrite.is_none()
                    && !refusal.needs_steps =>
            {
                refusal
            }
            // IGNORE supplies a default for a missing or NULL key.
            Err(BindError::Refused(refusal @ Refusal { code: 1048 | 1364, .. }))
                if form.may_keep_rows =>
            {
                refusal
            }
            bound => return bound,
        };
        let refused = |refusal: Refusal| BindError::Refused(refusal);
        if form.ids_only_generated {
            // The check for explicit ids applies to staged writes too.
            planner::insert::ids::row_ids(form, input, values)?;
        }
        let pieces = editor.pieces().map_err(refused)?;
        let view = SessionView {
            database: form.database.as_deref(),
            sql_mode: self.mode,
            allow_explicit_ids: !form.ids_only_generated,
        };
        let context = Context { pieces: &pieces, view: &view, catalog: input.catalog };
        let (table, ids) = (&form.table, form.ids_only_generated);
        let otherwise = planner::insert::rehearsed(&context, table, form.traits, ids, &refusal);
        otherwise.map_err(refused)?.bind(values, input.catalog, editor, true)
    }

    fn bind_modify(
        &self,
        form: &ModifyForm,
        input: &BindInput<'_>,
        values: Values<'_>,
        editor: &Editor<'_>,
    ) -> Result<Plan, BindError> {
        let otherwise = |refusal: Refusal, wide: bool| match form.otherwise.as_deref() {
            Some(Ok(rehearsal)) => rehearsal.bind(&values, input.catalog, editor, wide),
            Some(Err(refusal)) => Err(BindError::Refused(refusal.clone())),
            None => Err(BindError::Refused(refusal)),
        };
        for assignment in &form.key_assignments {
            if let Err(refusal) = assignment.check(&values) {
                return otherwise(refusal, true);
            }
        }
        let (shards, affected) = if form.copies {
            (planner::modify::all_shards(input.catalog), AffectedRows::Copies)
        } else {
            match form.route.destination(&values, input.catalog) {
                Destination::One(shard) if form.following.is_some() => {
                    (vec![shard], AffectedRows::Sum)
                }
                Destination::One(shard) => {
                    return editor.plan_single(Target::Shard(shard), form.traits, form.insert_id);
                }
                Destination::Anywhere => {
                    return editor.plan_single(Target::Any, form.traits, form.insert_id);
                }
                Destination::Several(shards) => (shards.into_iter().collect(), AffectedRows::Sum),
                Destination::DifferentShards => (Vec::new(), AffectedRows::Sum),
            }
        };
        if let ([shard], None) = (shards.as_slice(), &form.following) {
            return editor.plan_single(Target::Shard(*shard), form.traits, form.insert_id);
        }
        let pieces = editor.pieces().map_err(BindError::Refused)?;
        let mut splicer = editor.splicer(&pieces, Vec::new(), true);
        let choice = form.limited.as_ref().and_then(|limited| {
            let choice = limited.bind(input, &values, &splicer)?;
            splicer.edits.push(limited.limit_edit(choice.count));
            Some(choice)
        });
        if let (false, Err(refusal), None) = (form.copies, &form.several, &choice) {
            return otherwise(refusal.clone(), false);
        }
        if shards.is_empty() {
            let refusal = Refusal::not_supported(
                "the statement's tables are on different shards",
                "read the values first, then change one table at a time",
            );
            return otherwise(refusal, false);
        }
        let text = |edits| splicer.with(edits).text(0..pieces.len());
        let follows = form.following.as_ref();
        let follows =
            follows.map(|one| one.bind(&shards, &splicer, &form.unowned_filter, input.catalog));
        let follows = follows.transpose().map_err(BindError::Refused)?.unwrap_or_default();
        let unowned_filter = form.unowned_filter.reason(shards.iter().copied());
        let reason = match affected {
            AffectedRows::Sum => {
                format!("rows of {} are on several shards{unowned_filter}", form.table)
            }
            AffectedRows::Copies => {
                format!("broadcast table {} has a copy on every shard", form.table)
            }
        };
        Ok(Plan::Write(Write {
            opens_no_snapshot: form.traits.opens_no_snapshot,
            locks_rows: true,
            choice,
            locator: form.locator.as_ref().and_then(|locator| locator.bind(&values)),
            affected,
            reason,
            follows,
            ..Write::step(parts(shards, &form.unowned_filter, text))
        }))
    }
}

/// Renders a parameter value as an SQL literal.
pub fn literal_sql(literal: &Literal<'_>, mode: SqlMode) -> Vec<u8> {
    let mut text = Vec::new();
    crate::splice::write_literal(literal, mode.no_backslash_escapes, &mut text);
    text
}
