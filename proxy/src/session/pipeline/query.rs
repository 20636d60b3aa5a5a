//! Plans each statement on one catalog snapshot, and runs it.

use super::{
    compensated_rows, import, index_lookup, large_statement,
    planned::{AnnotatedPlan, PlanObstacle, PlannedStatement, refused, runnable},
    policy, rejection, replicas,
    server_checks::ServerChecks,
    source_privileges::SourceCheck,
    time_zone_log, unlocked_reads, unlogged_variables,
    write_route::no_steps,
};
use crate::{
    execute::{
        Position,
        relay::FastPathResult,
        statement::{Statement, single_run},
        statement_context::StatementContext,
        transaction::{Chain, Verb},
    },
    session::{Session, prepared::CachedTemplate},
};
use shardline_backend::config::ReadFrom;
use shardline_error::{SqlError, failure::Failure};
use shardline_model::{catalog::Catalog, id::TableId};
use shardline_router::{
    plan::{Plan, Rewrite, SessionStatement},
    router::Scratch,
    sequence_values::SequenceCalls,
    template::{BindError, BindInput, Template},
    variable_hints::VariableHints,
    view::SessionView,
};
use shardline_stats::Phase;
use std::{future::poll_fn, sync::Arc, time::Instant};

impl Session {
    pub(crate) async fn text(&mut self, sql: &[u8], position: Position) -> Result<(), Failure> {
        self.statement(Statement::text(sql, position), None, Instant::now()).await
    }

    /// Plans and runs a statement received at `now`.
    pub(crate) async fn statement(
        &mut self,
        statement: Statement<'_>,
        mut known: Option<&mut Option<CachedTemplate>>,
        now: Instant,
    ) -> Result<(), Failure> {
        if let Err(error) = self.exec.shared.check_lease(now) {
            return Err(Box::pin(self.refused_without_lease(error, &statement)).await);
        }
        if self.exec.connections.has_named_locks() {
            self.exec.check_named_locks()?;
        }
        if self.exec.connections.sources().has_locks() {
            self.exec.check_source_locks()?;
        }
        let mut planned = match statement.sql.len() < large_statement::BYTES_MIN {
            true => self.planned(&statement, known.as_deref_mut()),
            false => Box::pin(self.plan_large(&statement, known.as_deref_mut())).await,
        };
        if self.is_held(&planned) {
            drop(planned);
            let phase = self.exec.observed.enter(Phase::Locks);
            Box::pin(self.exec.until_admitted()).await?;
            self.exec.observed.enter(phase);
            planned = self.planned(&statement, known);
        }
        let uses_replica = self.exec.settings.read_from != ReadFrom::Primary
            && Box::pin(replicas::lead_to_replicas(&mut self.exec, &mut planned)).await;
        if self.exec.transaction.is_transactional() && planned.runs_on_shards() {
            self.exec.count_statement(now);
        }
        if let Ok(plan) = &planned.plan {
            self.enter_shards(plan, planned.catalog.epoch);
        }
        self.allow_restart(&planned);
        let was_open = self.exec.transaction.is_open();
        let done =
            if let Ok(noted @ AnnotatedPlan { plan: Plan::Single(single), note, reading, .. }) =
                &planned.plan
                && reading.as_deref().is_none_or(|read| self.is_ready_now(read, &planned.catalog))
                && super::source_schema::changed_source(&noted.plan, &planned.catalog).is_none()
                && noted.server_checks == ServerChecks::All
                && SourceCheck::of(self, &planned.plan, statement.context, &planned.catalog)
                    .is_none()
                && let Some(mut running) = self.begin_fast_path(single, note.as_ref(), &statement)
            {
                let mut catalog = Some(planned.catalog);
                let quick = poll_fn(|cx| {
                    let polled = self.poll_fast_path(&mut running, cx);
                    if polled.is_pending() && self.can_release_catalog(&running) {
                        // The read has begun, so moving its rows cannot affect it.
                        catalog = None;
                    }
                    polled
                })
                .await;
                if let FastPathResult::Ended = quick
                    && self.is_plain_end(&running)
                {
                    return self.end_fast_path(running);
                }
                self.exec.client.confirm_rejection(
                    catalog
                        .as_ref()
                        .and_then(|catalog| rejection::ticket(&self.exec, noted, catalog)),
                );
                let run = single_run(single, running.shard(), &statement);
                let done = Box::pin(self.continue_on_slow_path(running, quick, run)).await;
                drop(catalog);
                Box::pin(self.finish_fast_read(reading.as_deref(), statement, done)).await
            } else {
                self.exec.client.end_ticket();
                Box::pin(self.carry_out(planned, statement)).await
            };
        if uses_replica && replicas::falls_back_to_primaries(&mut self.exec, &done) {
            self.exec.shared.metrics.count_retry();
            return Box::pin(self.statement(statement, None, Instant::now())).await;
        }
        if self.exec.client.end_restart() {
            Box::pin(self.finish_restart(done, statement, was_open)).await
        } else {
            done
        }
    }

    /// Fails a statement for lack of a lease. COMMIT and ROLLBACK still roll back: clients assume
    /// that they end the transaction, so later writes would join it and never be committed.
    async fn refused_without_lease(
        &mut self,
        error: SqlError,
        statement: &Statement<'_>,
    ) -> Failure {
        let ends_transaction = matches!(
            self.planned(statement, None).plan,
            Ok(AnnotatedPlan {
                plan: Plan::Session(
                    SessionStatement::Commit { .. } | SessionStatement::Rollback { .. }
                ),
                ..
            })
        );
        if ends_transaction {
            let rollback = self.exec.transaction.finish(Verb::Rollback, Chain::No);
            if let Err(Failure::Client(lost)) = self.exec.finish(rollback).await {
                return lost.into();
            }
        }
        error.into()
    }

    /// Plans a statement without waiting for anything.
    pub(crate) fn planned(
        &mut self,
        statement: &Statement<'_>,
        known: Option<&mut Option<CachedTemplate>>,
    ) -> PlannedStatement {
        let mut catalog = self.exec.catalog_of(statement.sql);
        let has_imports = catalog.has_imports();
        let own = (has_imports || !self.following_databases.is_empty()).then(|| catalog.clone());
        if has_imports {
            catalog = import::during_import(self, statement.sql, catalog);
        }
        let values = self.exec.variables.values_mut();
        (values.warnings, values.errors) = self.exec.diagnostics.counts();
        values.runs_events = catalog.runs_events();
        let mut plan = self.plan(statement, known, &catalog);
        if has_imports {
            import::admit_to_standby(self, (statement.sql, &catalog), &mut plan);
            import::enter(self, (statement.sql, &catalog), &mut plan);
        }
        if let Some(own) = own {
            import::check_snapshot(self, (statement.sql, &own), &mut plan);
        }
        let about_last = matches!(
            &plan,
            Ok(AnnotatedPlan { plan: Plan::Session(SessionStatement::ShowWarnings { .. }), .. })
        );
        if !about_last {
            self.exec.diagnostics.begin(statement.sql, self.exec.mode());
        }
        if let Ok(AnnotatedPlan { plan, .. }) = &plan {
            self.exec.shared.metrics.planned(plan);
            self.exec.observed.planned(plan);
        }
        if self.exec.running.policy().is_engaged
            && let Ok(noted) = &plan
            && let Err(error) = policy::check_plan(&mut self.exec, &noted.plan)
        {
            plan = Err(PlanObstacle::Refused(error));
        }
        PlannedStatement { catalog, plan }
    }

    pub(super) async fn run_planned_once(
        &mut self,
        planned: PlannedStatement,
        statement: Statement<'_>,
    ) -> Result<(), Failure> {
        let PlannedStatement { catalog, plan } =
            self.replan_when_ready(planned, &statement).await?;
        if let Some(check) = SourceCheck::of(self, &plan, statement.context, &catalog) {
            return check.run_statement(self, PlannedStatement { catalog, plan }, statement).await;
        }
        self.run_authorized(PlannedStatement { catalog, plan }, statement).await
    }

    /// Runs a statement that needs no further wait or privilege check.
    pub(super) async fn run_authorized(
        &mut self,
        PlannedStatement { catalog, plan }: PlannedStatement,
        statement: Statement<'_>,
    ) -> Result<(), Failure> {
        let mut noted = match plan {
            Ok(noted) => noted,
            Err(PlanObstacle::Refused(error)) => {
                return Err(Box::pin(self.refusal(
                    error,
                    statement.sql,
                    statement.context,
                    &catalog,
                ))
                .await);
            }
            Err(PlanObstacle::Rewrite(rewrite, error)) => {
                return Box::pin(self.rewrite_and_run(rewrite, error, statement, catalog)).await;
            }
            Err(PlanObstacle::SnapshotTooOld) => return Err(self.snapshot_too_old().await),
            Err(
                PlanObstacle::NeedsIds { .. }
                | PlanObstacle::Held(_)
                | PlanObstacle::Locked(_)
                | PlanObstacle::Switching(..)
                | PlanObstacle::BeingCopied(_)
                | PlanObstacle::EventsPaused(_),
            ) => {
                let text = "the statement requested AUTO_INCREMENT values twice";
                return Err(SqlError::internal(text).into());
            }
        };
        if matches!(&noted.plan, Plan::StagedWrite(plan) if plan.compute.stays_home)
            && let Some(numbers) = SequenceCalls::of(statement.sql, self.exec.mode())
        {
            drop((noted, catalog));
            return Box::pin(self.run_with_sequence_values(statement, numbers)).await;
        }
        let mut changed_source = None;
        if catalog.has_imports() {
            changed_source = super::source_schema::changed_source(&noted.plan, &catalog);
            Box::pin(import::read_triggers(&mut self.exec, (&noted.plan, statement.sql), &catalog))
                .await?;
        }
        if noted.note.as_ref().is_some_and(|it| !it.unlogged_uses.is_empty()) {
            Box::pin(unlogged_variables::refuse_stored(&self.exec, &noted, &catalog)).await?;
        }
        if compensated_rows::may_exist(&self.exec) {
            Box::pin(compensated_rows::wait(&mut self.exec, &noted, &catalog)).await?;
        }
        if let Some(note) = noted.note.as_ref().filter(|it| it.unlocked.is_some()) {
            Box::pin(unlocked_reads::register(&mut self.exec, note)).await?;
        }
        if noted.note.as_ref().is_some_and(|it| it.logs_time_zone) {
            Box::pin(time_zone_log::omit_if_nontransactional(&self.exec, &mut noted, &catalog))
                .await;
        }
        let stopped = noted.timed && self.exec.variables.pin_timestamp()?;
        let own_checks = noted.server_checks.apply(&mut self.exec).inspect_err(|_| {
            if stopped {
                self.exec.variables.unpin_timestamp();
            }
        })?;
        let is_unlimited = matches!(
            noted.plan,
            Plan::Write(_)
                | Plan::StagedWrite(_)
                | Plan::Ddl(_)
                | Plan::Session(SessionStatement::Call { .. })
        );
        let lifted = is_unlimited.then(|| self.exec.variables.lift_limits());
        let mut ticket = rejection::ticket(&self.exec, &noted, &catalog);
        let is_watched = ticket.is_some();
        self.exec
            .client
            .confirm_rejection(ticket.take_if(|_| rejection::is_forwarded(&noted.plan)));
        let done = match noted.reading.take() {
            Some(read) => Box::pin(self.run_at_level((read, noted), statement, catalog)).await,
            None => self.run_plan(noted, statement, catalog).await,
        };
        if let Some(own) = own_checks {
            own.restore(&mut self.exec);
        }
        if let Some(source) = changed_source {
            Box::pin(super::source_schema::after_change(&mut self.exec, source)).await;
        }
        if let Some(lifted) = lifted {
            self.exec.variables.restore_limits(lifted);
        }
        if stopped {
            self.exec.variables.unpin_timestamp();
        }
        if is_watched { rejection::confirm(&mut self.exec, ticket, done).await } else { done }
    }

    /// Waits for AUTO_INCREMENT values, cutover holds and table locks, replanning as needed.
    pub(crate) async fn replan_when_ready(
        &mut self,
        planned: PlannedStatement,
        statement: &Statement<'_>,
    ) -> Result<PlannedStatement, Failure> {
        let began = Instant::now();
        let mut planned = planned;
        loop {
            let PlannedStatement { catalog, plan } = planned;
            let plan = match plan {
                Err(PlanObstacle::NeedsIds { table, count, above }) => {
                    if above > 0 {
                        self.advance(table, above).await?;
                    }
                    self.plan_with_ids(statement, &catalog, table, count).await
                }
                plan => plan,
            };
            match plan {
                Err(PlanObstacle::Held(holds)) => {
                    // The proxy's acknowledgements must not wait for this statement.
                    drop(catalog);
                    let phase = self.exec.observed.enter(Phase::Locks);
                    self.wait_for_cutover(&holds, began).await?;
                    self.exec.observed.enter(phase);
                    planned = self.planned(statement, None);
                }
                Err(PlanObstacle::Locked(locks)) => {
                    drop(catalog);
                    let phase = self.exec.observed.enter(Phase::Locks);
                    Box::pin(self.wait_for_unlock(&locks)).await?;
                    self.exec.observed.enter(phase);
                    planned = self.planned(statement, None);
                }
                Err(PlanObstacle::Switching(id, since)) => {
                    drop(catalog);
                    let phase = self.exec.observed.enter(Phase::Locks);
                    Box::pin(import::wait(self, id, since)).await?;
                    self.exec.observed.enter(phase);
                    planned = self.planned(statement, None);
                }
                Err(PlanObstacle::EventsPaused(id)) => {
                    drop(catalog);
                    Box::pin(import::wait_for_events(self, id)).await?;
                    planned = self.planned(statement, None);
                }
                Err(PlanObstacle::BeingCopied(timeout)) => {
                    drop(catalog);
                    Box::pin(import::wait_for_copy(self, began, timeout)).await?;
                    planned = self.planned(statement, None);
                }
                plan => {
                    if let Ok(plan) = &plan {
                        self.enter_shards(plan, catalog.epoch);
                    }
                    return Ok(PlannedStatement { catalog, plan });
                }
            }
        }
    }

    /// Returns the statement's template on this catalog snapshot, after checking privileges.
    pub(crate) async fn template(
        &mut self,
        sql: &[u8],
        catalog: &Arc<Catalog>,
        scratch: &mut Scratch,
    ) -> Result<Arc<Template>, SqlError> {
        let template =
            self.template_off_worker(sql, StatementContext::default(), catalog, scratch).await?;
        if template.rewrite().is_none() {
            let privileged = self.check_template(&template, sql, catalog)?;
            self.exec.state_mut().set_privileged(privileged);
        }
        Ok(template)
    }

    /// Returns the template of a statement whose privileges are already checked.
    pub(crate) fn template_of_any(
        &self,
        sql: &[u8],
        context: StatementContext,
        catalog: &Arc<Catalog>,
        scratch: &mut Scratch,
    ) -> Result<Arc<Template>, SqlError> {
        let template =
            self.exec.shared.router.prepare(sql, &self.view_in(context), catalog, scratch);
        template.map_err(|refusal| SqlError::refused(&refusal))
    }

    fn plan(
        &mut self,
        statement: &Statement<'_>,
        known: Option<&mut Option<CachedTemplate>>,
        catalog: &Arc<Catalog>,
    ) -> Result<AnnotatedPlan, PlanObstacle> {
        if VariableHints::of(statement.sql, self.exec.mode()).is_some() {
            let error =
                SqlError::not_supported("SET_VAR hint", "SET the variable before the statement");
            return Err(PlanObstacle::Rewrite(Rewrite::SetVariables, error));
        }

        if catalog.holding_swaps().next().is_some() {
            self.check_swaps(statement.sql, catalog)?;
        }

        let context = statement.context;
        let may_everything = self.is_exempt_from_checks(catalog);
        let view = SessionView {
            database: self.exec.state().database(),
            sql_mode: self.exec.mode(),
            allow_explicit_ids: self.exec.settings.allow_explicit_ids || context.is_write_step(),
        };
        let mut prepare =
            || self.exec.shared.router.prepare(statement.sql, &view, catalog, &mut self.scratch);
        let template;
        let (template, literals) = match known {
            Some(slot) => {
                let current = slot.take().filter(|known| known.holds(&view, catalog.planned));
                let known = match current {
                    Some(known) => known,
                    None => {
                        let template = runnable(prepare().map_err(refused)?)?;
                        CachedTemplate::new(&view, catalog.planned, template, &self.scratch)
                    }
                };
                let known = slot.insert(known);
                (&*known.template, &*known.literals)
            }
            None => {
                template = runnable(prepare().map_err(refused)?)?;
                (&*template, self.scratch.literals())
            }
        };
        let (key, traits) = (template.digest().key, template.traits());
        let shown = if policy::is_ruled(template) { key } else { 0 };
        self.exec.registration.set_digest(shown, traits.writes || traits.locks);
        let worker = self.exec.connections.worker().worker();
        let of_rows = template.accesses_rows();
        self.exec.shared.statistics.is(worker, &mut self.exec.observed, template.digest(), of_rows);
        if !self.exec.governed.is_clear(catalog.epoch, key) {
            let admitted =
                policy::admit(&mut self.exec, &self.user, (template, statement.sql), catalog);
            admitted.map_err(PlanObstacle::Refused)?;
        }
        if template.hint().is_some_and(|hint| hint.replica) {
            policy::read_from_replica(&mut self.exec);
        }
        if may_everything {
            self.exec.state_mut().set_privileged(true);
        } else if context.needs_privileges() {
            let privileged = self.check_template(template, statement.sql, catalog);
            self.exec.state_mut().set_privileged(privileged.map_err(PlanObstacle::Refused)?);
        }
        if template.traits().writes {
            index_lookup::require_repaired(template, catalog).map_err(PlanObstacle::Refused)?;
            if self
                .always_needs_steps(template, statement, catalog)
                .map_err(PlanObstacle::Refused)?
            {
                return self.plan_steps(template, statement.sql, catalog, no_steps());
            }
            self.exec.values_mut().id_series = self.exec.variables.id_series();
        }
        match template.side_effects() {
            Some(called) => {
                self.exec.running.set_function_variables(&called.variables);
                self.exec.state_mut().set_volatile_variables(&called.system_variables);
            }
            None => self.exec.state_mut().set_volatile_variables(&[]),
        }
        self.exec.shared.statistics.read_trace_comment(&mut self.exec.observed, statement.sql);
        let limit = self.exec.state().variable("sql_select_limit");
        self.exec.values_mut().select_limit = limit.and_then(|limit| limit.as_str().parse().ok());
        let mut input = BindInput {
            sql: statement.sql,
            literals,
            params: statement.literals,
            session: self.exec.variables.values(),
            catalog,
            ids: None,
        };
        loop {
            match template.bind(&input) {
                bound if template.hint().is_some_and(|hint| hint.shard.is_some()) => {
                    return self.confine_plan(template, &input, context, bound);
                }
                Ok(plan) => {
                    if self.may_meet_moves(template) {
                        self.check_moves(template, &input, &plan)?;
                    }
                    self.exec.observed.reaches(template, &input, &plan);
                    return self.annotate_plan(template, &input, context, plan);
                }
                Err(BindError::Refused(refusal)) if refusal.needs_steps() => {
                    return self.plan_steps(
                        template,
                        statement.sql,
                        catalog,
                        SqlError::refused(&refusal),
                    );
                }
                Err(BindError::Refused(refusal)) => return Err(refused(refusal)),
                Err(BindError::NeedsIds { table, count, above }) => {
                    let ids = (above == 0)
                        .then(|| self.exec.shared.sequences.take_now(table, count))
                        .flatten();
                    if ids.is_none() || input.ids.is_some() {
                        return Err(PlanObstacle::NeedsIds { table, count, above });
                    }
                    input.ids = ids;
                }
            }
        }
    }

    async fn plan_with_ids(
        &mut self,
        statement: &Statement<'_>,
        catalog: &Arc<Catalog>,
        table: TableId,
        count: u64,
    ) -> Result<AnnotatedPlan, PlanObstacle> {
        let ids =
            self.exec.shared.sequences.take(table, count).await.map_err(PlanObstacle::Refused)?;
        let mut scratch = Scratch::new();
        let template =
            self.template_of_any(statement.sql, statement.context, catalog, &mut scratch);
        let input = BindInput {
            sql: statement.sql,
            literals: scratch.literals(),
            params: statement.literals,
            session: self.exec.variables.values(),
            catalog,
            ids: Some(ids),
        };
        let template = template.map_err(PlanObstacle::Refused)?;
        let plan = template.bind(&input).map_err(|error| match error {
            BindError::Refused(refusal) => refused(refusal),
            BindError::NeedsIds { table, count, above } => {
                PlanObstacle::NeedsIds { table, count, above }
            }
        })?;
        if self.may_meet_moves(&template) {
            self.check_moves(&template, &input, &plan)?;
        }
        self.exec.shared.metrics.planned(&plan);
        self.exec.observed.planned(&plan);
        self.exec.observed.reaches(&template, &input, &plan);
        self.annotate_plan(&template, &input, statement.context, plan)
    }
}
