//! Annotates a plan with what its execution needs, while the template and values are available.

use super::{
    import, index_lookup, large_statement,
    planned::{AnnotatedPlan, PlanObstacle},
    replaced_rows, self_check,
    server_checks::ServerChecks,
    unlocked_reads,
    write_route::no_steps,
};
use crate::{
    execute::{
        single::SingleRun,
        statement_context::StatementContext,
        transaction::{commit::is_guarded, statement_timestamp, write_set::WriteSetEntry},
    },
    session::Session,
};
use shardline_error::{SqlError, failure::Failure};
use shardline_model::{catalog::Catalog, privileges::Privileges};
use shardline_router::{
    hint,
    plan::{Plan, Rewrite, Single, Target},
    router::Scratch,
    template::{BindError, BindInput, Template},
};
use smallvec::SmallVec;
use std::sync::Arc;

impl Session {
    /// Builds the annotated plan of a statement whose hint names a shard.
    #[cold]
    pub(super) fn confine_plan(
        &self,
        template: &Template,
        input: &BindInput<'_>,
        context: StatementContext,
        bound: Result<Plan, BindError>,
    ) -> Result<AnnotatedPlan, PlanObstacle> {
        let refused = |refusal| PlanObstacle::Refused(SqlError::refused(&refusal));
        let (mut plan, shard) = match (bound, template.hint().and_then(|hint| hint.shard)) {
            (Ok(plan), Some(shard)) => (plan, shard),
            (Err(BindError::Refused(it)), _) if it.rewrite().is_none() && !it.needs_steps() => {
                return Err(refused(it));
            }
            _ => return Err(refused(hint::not_confinable())),
        };
        // A server's own tables are not filtered by the account's privileges.
        if hint::confine(&mut plan, shard).map_err(refused)? && !self.may(Privileges::PROCESS) {
            return Err(PlanObstacle::Refused(SqlError::denied_globally(&["PROCESS"])));
        }
        if self.may_meet_moves(template) {
            self.check_moves(template, input, &plan)?;
        }
        match self.annotate_plan(template, input, context, plan) {
            Err(PlanObstacle::Rewrite(..)) => Err(refused(hint::not_confinable())),
            noted => noted.map(|noted| AnnotatedPlan { check: None, ..noted }),
        }
    }

    /// Builds the annotated plan.
    pub(super) fn annotate_plan(
        &self,
        template: &Template,
        input: &BindInput<'_>,
        context: StatementContext,
        mut plan: Plan,
    ) -> Result<AnnotatedPlan, PlanObstacle> {
        if matches!(plan, Plan::Steps(_)) {
            return Ok(AnnotatedPlan::of(plan));
        }
        if self.would_reveal_definitions(template, input, context, &plan) {
            let reason = "this statement cannot read information_schema with your privileges";
            let error = SqlError::not_supported(reason, "read it in a SELECT of its own");
            return Err(PlanObstacle::Rewrite(Rewrite::FilterSystemTables, error));
        }
        let mut used_imports = Vec::new();
        if input.catalog.has_imports() {
            match import::admit(self, (template, input), context, &mut plan)? {
                Some(sources) => used_imports = sources,
                None => return Ok(AnnotatedPlan::of(plan)),
            }
        }
        let reading = self.read_set(template, input, &plan);
        let note = self.note(template, input, context, &plan);
        let mut server_checks = ServerChecks::All;
        if template.traits().writes {
            match self.server_checks(template, input, context, &mut plan, note.as_ref()) {
                Some(checks) => server_checks = checks,
                None if matches!(&plan, Plan::Write(write) if write.load.is_some()) => {
                    return Err(PlanObstacle::Refused(SqlError::not_supported(
                        "LOAD DATA cannot have SET or user variables if the proxy checks the table's foreign keys \
                         or fires its triggers",
                        "load the file into another table, and then use INSERT .. SELECT",
                    )));
                }
                None => return self.plan_steps(template, input.sql, input.catalog, no_steps()),
            }
        }
        if note.as_ref().is_some_and(|it| it.logs_time_zone) {
            super::time_zone_log::require_fixed_zone(template, input.catalog)
                .map_err(PlanObstacle::Refused)?;
        }
        let scattered = matches!(&plan, Plan::Scatter(_));
        let lookup = scattered.then(|| template.lookup(input)).flatten();
        let plain = lookup.is_none();
        let check =
            if plain { self_check::check(&self.exec, template, input, &plan) } else { None };
        let timed = statement_timestamp::is_on_several(&plan)
            && (matches!(plan, Plan::Ddl(_)) || template.reads_clock(input));
        Ok(AnnotatedPlan { plan, note, reading, lookup, check, timed, server_checks, used_imports })
    }

    /// Returns the write set entry of a statement that writes or locks rows, for COMMIT or for the
    /// autocommit lock check. Usually `None`: no transaction is open and no guard is up.
    fn note(
        &self,
        template: &Template,
        input: &BindInput<'_>,
        context: StatementContext,
        plan: &Plan,
    ) -> Option<WriteSetEntry> {
        let traits = template.traits();
        if !traits.writes && !traits.locks {
            return self.note_of_locking_read(input.catalog);
        }
        let mut databases: SmallVec<Arc<str>, 1> = SmallVec::new();
        let effects = traits
            .writes
            .then(|| self.effects(template, input.sql, input.catalog, context))
            .flatten();
        let related = effects.map_or(&[][..], |effects| &effects.related);
        let databases = match related {
            [] => template.touched_databases(),
            _ => {
                databases.extend(template.touched_databases().iter().cloned());
                databases.extend(related.iter().map(|table| Arc::from(table.database.as_str())));
                &databases
            }
        };
        let (one, several) = match plan {
            Plan::Single(Single { target: Target::Shard(shard), .. }) => (Some(*shard), false),
            Plan::Write(write) => match write.alone() {
                Some(part) => (Some(part.shard), false),
                None => (None, true),
            },
            Plan::StagedWrite(_) => (None, true),
            Plan::Single(Single { target: Target::Any, .. })
            | Plan::Scatter(_)
            | Plan::Compute(_)
            | Plan::Steps(_)
            | Plan::Ddl(_)
            | Plan::Session(_)
            | Plan::Rewrite(..)
            | Plan::Refuse(_) => (None, false),
        };
        let spreads = self.exec.transaction.has_multiple_writers()
            || one.is_some_and(|shard| self.exec.transaction.would_add_writer(shard));
        // Only one shard, the first one written, may have an unknown lock set.
        let only_locks = !traits.writes && self.exec.transaction.is_transactional();
        let logs_time_zone = super::time_zone_log::is_needed(self, template, input);
        let unlogged_uses = super::unlogged_variables::uses(self, template, input);
        let wanted = several
            || !unlogged_uses.is_empty()
            || logs_time_zone
            || only_locks
            || spreads
            || is_guarded(input.catalog, databases)
            || is_guarded(input.catalog, template.source_databases());
        if !wanted && !self.exec.transaction.is_transactional() {
            return None;
        }
        let mut touches = wanted.then(|| match plan {
            Plan::StagedWrite(plan) if plan.wide => template.touches(input).unpinned(),
            _ => template.touches(input),
        });
        if let Some((touches, effects)) = touches.as_mut().zip(effects) {
            related.iter().for_each(|table| touches.add_table(table));
            effects.colocated.iter().for_each(|table| touches.add_colocated(table));
        }
        let written = touches.as_ref().filter(|_| traits.writes);
        let unlocked = written
            .and_then(|it| unlocked_reads::of_write(&self.exec, plan, it, effects, input.catalog));
        let replaced = written
            .map(|it| replaced_rows::of_write(self, (template, input), context, plan, it))
            .unwrap_or_default();
        let note = WriteSetEntry {
            databases: databases.into(),
            touches,
            reads: false,
            unlocked,
            replaced,
            logs_time_zone,
            unlogged_uses,
        };
        Some(if input.catalog.under.is_some() { self.exec.temporary().strip(note) } else { note })
    }

    /// Plans a statement of a procedure's body without running it, and passes `accept` the plan and
    /// its write set entry. Returns whether it needs the privileged role; `None` if it cannot run
    /// inside a block.
    pub(crate) fn plan_in_block(
        &self,
        sql: &[u8],
        catalog: &Arc<Catalog>,
        accept: impl FnOnce(&Plan, &dyn Fn() -> WriteSetEntry) -> Option<()>,
    ) -> Option<bool> {
        let context = StatementContext::default();
        let mut scratch = Scratch::new();
        let is_small = sql.len() < large_statement::BYTES_MIN;
        let template =
            is_small.then(|| self.template_of_any(sql, context, catalog, &mut scratch))?.ok()?;
        let is_governed = super::policy::needs_attention(&self.exec, &template, sql, catalog);
        if template.rewrite().is_some()
            || self.may_meet_moves(&template)
            || is_governed
            || super::compensated_rows::may_exist(&self.exec)
            || super::unique_checks::are_off(&self.exec)
        {
            return None;
        }
        let effects = template
            .traits()
            .writes
            .then(|| self.effects(&template, sql, catalog, context))
            .flatten();
        if template.side_effects().is_some() || effects.is_some_and(|effects| !effects.are_local())
        {
            return None;
        }
        index_lookup::require_repaired(&template, catalog).ok()?;
        let is_privileged = self.check_template(&template, sql, catalog).ok()?;
        let (literals, session) = (scratch.literals(), self.exec.values());
        let input = BindInput { sql, literals, params: None, session, catalog, ids: None };
        let plan = template.bind(&input).ok()?;
        if matches!(&plan, Plan::Single(single) if self.asks_of_server(single, sql))
            || self.would_reveal_definitions(&template, &input, context, &plan)
        {
            return None;
        }
        if template.traits().writes
            && self.note(&template, &input, context, &plan).is_some_and(|it| {
                it.unlocked.is_some() || it.logs_time_zone || !it.unlogged_uses.is_empty()
            })
        {
            return None;
        }
        let note = || {
            let touches = template.touches(&input);
            WriteSetEntry {
                databases: template.touched_databases().into(),
                replaced: replaced_rows::of_write(
                    self,
                    (&template, &input),
                    context,
                    &plan,
                    &touches,
                ),
                touches: Some(touches),
                ..WriteSetEntry::default()
            }
        };
        accept(&plan, &note).map(|()| is_privileged)
    }

    /// Runs a statement on one shard. `note` is kept for COMMIT, or under autocommit checked now.
    pub(super) async fn run_single_tracked(
        &mut self,
        run: SingleRun<'_>,
        note: Option<&WriteSetEntry>,
    ) -> Result<(), Failure> {
        let Some(note) = note else { return self.exec.run_single(run).await };
        if self.exec.transaction.is_transactional() {
            self.exec.connections.written_mut().note(run.shard, note)?;
            return self.exec.run_single(run).await;
        }
        if !run.traits.writes {
            return self.exec.run_single(run).await;
        }
        Box::pin(self.exec.run_checked(SingleRun { held: true, ..run }, note)).await
    }
}
