//! Plans each statement on one catalog snapshot and dispatches it to its executor.

use super::{
    import, index_lookup, large_statement,
    planned::{AnnotatedPlan, PlanObstacle, PlannedStatement, refused, runnable},
    policy, replicas, self_check,
};
use crate::{
    error::{SqlError, failure::Failure},
    execute::{
        Position,
        client::Restart,
        outgoing::Outgoing,
        relay::{ColumnOverrides, FastPathResult},
        single::SingleRun,
        statement::{Statement, single_run},
        transaction::{Chain, Verb, write_set::WriteSetEntry},
    },
    session::{Session, prepared::CachedTemplate, statements::binlog},
};
use shardline_backend::config::ReadFrom;
use shardline_model::{
    catalog::Catalog,
    id::{ShardId, TableId},
};
use shardline_router::{
    plan::{InsertId, Plan, SessionStatement, Single, StatementTraits, Target, Write},
    router::Scratch,
    sequence_values::SequenceCalls,
    template::{BindError, BindInput, Template},
    view::SessionView,
};
use shardline_stats::Phase;
use smallvec::SmallVec;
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
        if self.exec.named_locks.is_any() {
            self.exec.check_named_locks()?;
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
        if self.exec.settings.read_from != ReadFrom::Primary {
            Box::pin(replicas::lead_to_replicas(&mut self.exec, &mut planned)).await;
        }
        if self.exec.transaction.is_transactional() && planned.runs_on_shards() {
            self.exec.count_statement(now);
        }
        if let Ok(AnnotatedPlan { plan, .. }) = &planned.plan {
            self.enter_shards(plan, planned.catalog.epoch);
        }
        self.allow_restart(&planned);
        let was_open = self.exec.transaction.is_open();
        let done = if let Ok(AnnotatedPlan { plan: Plan::Single(single), note, reading, .. }) =
            &planned.plan
            && reading.as_deref().is_none_or(|read| self.is_ready_now(read, &planned.catalog))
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
            let run = single_run(single, running.shard(), &statement);
            let done = Box::pin(self.continue_on_slow_path(running, quick, run)).await;
            drop(catalog);
            Box::pin(self.finish_fast_read(reading.as_deref(), statement, done)).await
        } else {
            self.exec.client.end_ticket();
            Box::pin(self.carry_out(planned, statement)).await
        };
        match std::mem::take(&mut self.exec.client.restart) {
            Restart::Begun => Box::pin(self.finish_restart(done, statement, was_open)).await,
            Restart::Impossible | Restart::Possible { .. } => done,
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
        let catalog = import::planning_catalog(self, statement.sql);
        (self.exec.values.warnings, self.exec.values.errors) = self.exec.diagnostics.counts();
        self.exec.values.runs_events = catalog.runs_events();
        let mut plan = self.plan(statement, known, &catalog);
        if !matches!(plan, Ok(AnnotatedPlan { plan: Plan::Single(_), .. })) && catalog.has_imports()
        {
            import::enter(self, &catalog, &mut plan);
        }
        let about_last = matches!(
            &plan,
            Ok(AnnotatedPlan { plan: Plan::Session(SessionStatement::ShowWarnings { .. }), .. })
        );
        if !about_last {
            self.exec.diagnostics.begin(statement.sql, self.exec.mode);
        }
        if let Ok(AnnotatedPlan { plan, .. }) = &plan {
            self.exec.shared.metrics.planned(plan);
            self.exec.observed.planned(plan);
        }
        if self.exec.policy.is_engaged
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
        let mut noted = match plan {
            Ok(noted) => noted,
            Err(PlanObstacle::Refused(error)) => {
                return Err(Box::pin(self.refusal(error, statement.sql, &catalog)).await);
            }
            Err(PlanObstacle::Rewrite(rewrite, error)) => {
                return Box::pin(self.rewrite_and_run(rewrite, error, statement, catalog)).await;
            }
            Err(PlanObstacle::SnapshotTooOld) => return Err(self.snapshot_too_old().await),
            Err(
                PlanObstacle::NeedsIds { .. }
                | PlanObstacle::Held(_)
                | PlanObstacle::Locked(_)
                | PlanObstacle::Switching(..),
            ) => {
                let text = "the statement requested AUTO_INCREMENT values twice";
                return Err(SqlError::internal(text).into());
            }
        };
        if matches!(&noted.plan, Plan::StagedWrite(plan) if plan.compute.stays_home)
            && let Some(numbers) = SequenceCalls::of(statement.sql, self.exec.mode)
        {
            drop((noted, catalog));
            return Box::pin(self.run_with_sequence_values(statement, numbers)).await;
        }
        if let Some(note) = noted.note.as_ref().filter(|it| it.unlocked.is_some()) {
            Box::pin(super::unlocked_reads::register(&mut self.exec, note)).await?;
        }
        let stopped = noted.timed && self.exec.pin_timestamp()?;
        let is_unlimited = matches!(
            noted.plan,
            Plan::Write(_)
                | Plan::StagedWrite(_)
                | Plan::Ddl(_)
                | Plan::Session(SessionStatement::Call { .. })
        );
        let lifted = is_unlimited.then(|| self.exec.lift_limits());
        let done = match noted.reading.take() {
            Some(read) => Box::pin(self.run_at_level((read, noted), statement, catalog)).await,
            None => self.run_plan(noted, statement, catalog).await,
        };
        if let Some(lifted) = lifted {
            self.exec.restore_limits(lifted);
        }
        if stopped {
            self.exec.unpin_timestamp();
        }
        done
    }

    pub(super) async fn run_plan(
        &mut self,
        noted: AnnotatedPlan,
        statement: Statement<'_>,
        catalog: Arc<Catalog>,
    ) -> Result<(), Failure> {
        let AnnotatedPlan { plan, note, lookup, check, .. } = noted;
        match plan {
            Plan::Single(single) if single.traits.locks_names => {
                drop(catalog);
                Box::pin(self.exec.named_lock(&single, &statement)).await
            }
            Plan::Single(Single { target: Target::Any, .. })
                if binlog::shows_variables(self, statement.sql) =>
            {
                drop(catalog);
                Box::pin(binlog::show_variables(self, statement)).await
            }
            Plan::Single(single) => self.single(&single, statement, note, catalog).await,
            Plan::Scatter(mut scatter) => {
                if lookup.is_some() {
                    Box::pin(index_lookup::narrow(&mut self.exec, &mut scatter, lookup)).await?;
                }
                if let Some(note) = note.filter(|_| self.exec.transaction.is_transactional()) {
                    for part in &scatter.parts {
                        self.exec.written.note(part.shard, &note)?;
                    }
                }
                if let Some(check) = check {
                    let twice = self_check::read_twice(
                        &mut self.exec,
                        &scatter,
                        &check,
                        &statement,
                        catalog,
                    );
                    return Box::pin(twice).await;
                }
                self.exec.in_use = Some(catalog);
                let run = Box::pin(self.exec.run_scatter(&scatter, &statement)).await;
                self.exec.in_use = None;
                run
            }
            Plan::Compute(compute) => {
                Box::pin(self.computed(&compute, &statement, note, catalog)).await
            }
            Plan::Write(write) => Box::pin(self.write(&write, statement, note, catalog)).await,
            Plan::StagedWrite(plan) => {
                Box::pin(self.run_staged_write(&plan, &statement, note, catalog)).await
            }
            Plan::Ddl(ddl) => {
                // The implicit commit must not wait for this statement's own catalog snapshot.
                drop(catalog);
                Box::pin(self.ddl(&ddl, statement.sql, statement.position)).await
            }
            Plan::Session(SessionStatement::Call { .. } | SessionStatement::Program) => {
                drop(catalog);
                Box::pin(self.call(&statement)).await
            }
            Plan::Session(session) => {
                drop(catalog);
                let (protocol, position) = (statement.protocol, statement.position);
                self.session_statement(session, statement.sql, protocol, position).await
            }
            Plan::Rewrite(_, refusal) | Plan::Refuse(refusal) => {
                let error = SqlError::refused(&refusal);
                Err(self.refusal(error, statement.sql, &catalog).await)
            }
        }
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
                plan => {
                    if let Ok(AnnotatedPlan { plan, .. }) = &plan {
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
        let template = self.template_off_worker(sql, catalog, scratch).await?;
        if template.rewrite().is_none() {
            let privileged = self.check_template(&template, sql, catalog)?;
            self.exec.state.set_privileged(privileged);
        }
        Ok(template)
    }

    /// Returns the template of a statement whose privileges are already checked.
    pub(crate) fn template_of_any(
        &self,
        sql: &[u8],
        catalog: &Arc<Catalog>,
        scratch: &mut Scratch,
    ) -> Result<Arc<Template>, SqlError> {
        let template = self.exec.shared.router.prepare(sql, &self.view(), catalog, scratch);
        template.map_err(|refusal| SqlError::refused(&refusal))
    }

    fn plan(
        &mut self,
        statement: &Statement<'_>,
        known: Option<&mut Option<CachedTemplate>>,
        catalog: &Arc<Catalog>,
    ) -> Result<AnnotatedPlan, PlanObstacle> {
        let may_everything = self.is_exempt_from_checks(catalog);
        let view = SessionView {
            database: self.exec.state.database(),
            sql_mode: self.exec.mode,
            allow_explicit_ids: self.exec.settings.allow_explicit_ids,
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
        let worker = self.exec.worker_slot.worker();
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
            self.exec.state.set_privileged(true);
        } else if !self.views_inlined {
            let privileged = self.check_template(template, statement.sql, catalog);
            self.exec.state.set_privileged(privileged.map_err(PlanObstacle::Refused)?);
        }
        if template.traits().writes {
            index_lookup::require_repaired(template, catalog).map_err(PlanObstacle::Refused)?;
            self.check_effects((template, statement.sql, catalog), None)?;
            self.exec.values.id_series = self.exec.id_series();
        }
        if let Some(called) = template.side_effects() {
            self.exec.function_variables = called.variables.join(",");
        }
        self.exec.shared.statistics.read_trace_comment(&mut self.exec.observed, statement.sql);
        let limit = self.exec.state.variable("sql_select_limit");
        self.exec.values.select_limit = limit.and_then(|limit| limit.as_str().parse().ok());
        let mut input = BindInput {
            sql: statement.sql,
            literals,
            params: statement.literals,
            session: &self.exec.values,
            catalog,
            ids: None,
        };
        loop {
            match template.bind(&input) {
                bound if template.hint().is_some_and(|hint| hint.shard.is_some()) => {
                    return self.confine_plan(template, &input, bound);
                }
                Ok(plan) => {
                    if self.may_meet_moves(template) {
                        self.check_moves(template, &input, &plan)?;
                    }
                    self.exec.observed.reaches(template, &input, &plan);
                    return self.annotate_plan(template, &input, plan);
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
        let template = self.template_of_any(statement.sql, catalog, &mut scratch);
        let input = BindInput {
            sql: statement.sql,
            literals: scratch.literals(),
            params: statement.literals,
            session: &self.exec.values,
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
        self.annotate_plan(&template, &input, plan)
    }

    async fn single(
        &mut self,
        single: &Single,
        statement: Statement<'_>,
        note: Option<WriteSetEntry>,
        catalog: Arc<Catalog>,
    ) -> Result<(), Failure> {
        if let InsertId::Explicit { high, table, .. } = single.insert_id {
            self.advance(table, high).await?;
        }
        let edited;
        let single = match self.asks_of_server(single, statement.sql) {
            true => {
                edited = Box::pin(self.as_one_server(single, statement.sql)).await?;
                edited.as_ref().unwrap_or(single)
            }
            false => single,
        };
        // Reads hold the catalog too, so that their units cannot move until they finish.
        let candidates: SmallVec<[ShardId; 4]> = match single.target {
            Target::Shard(shard) => SmallVec::from_slice(&[shard]),
            Target::Any => self.shards_for(statement.sql, &catalog),
        };
        let mut candidates = candidates.into_iter().peekable();
        while let Some(shard) = candidates.next() {
            let run = single_run(single, shard, &statement);
            match self.run_single_tracked(run, note.as_ref()).await {
                Err(Failure::Sql(error))
                    if error.is_unreachable_shard() && candidates.peek().is_some() => {}
                outcome => return outcome,
            }
        }
        Err(SqlError::no_shards().into())
    }

    pub(crate) async fn advance(&self, table: TableId, high: u64) -> Result<(), Failure> {
        if !self.exec.shared.sequences.advance_now(table, high) {
            Box::pin(self.exec.shared.sequences.advance(table, high)).await?;
        }
        Ok(())
    }

    /// Returns the candidate shards for SQL that can run anywhere unless it uses a temporary table.
    pub(crate) fn shards_for(&self, sql: &[u8], catalog: &Catalog) -> SmallVec<[ShardId; 4]> {
        match self.exec.temporary.home_of(sql) {
            Some(home) => SmallVec::from_slice(&[home]),
            None => self.exec.any_shards(catalog),
        }
    }

    async fn write(
        &mut self,
        write: &Write,
        statement: Statement<'_>,
        note: Option<WriteSetEntry>,
        catalog: Arc<Catalog>,
    ) -> Result<(), Failure> {
        if let Some(load) = &write.load {
            // The client may be slow to send its file.
            drop(catalog);
            return Box::pin(self.load(load, statement)).await;
        }
        if let InsertId::Explicit { high, table, .. } = write.insert_id {
            self.advance(table, high).await?;
        }
        let Some(part) = write.alone() else {
            let noted = note.unwrap_or_default();
            for part in write.statements() {
                self.exec.written.note(part.shard, &noted)?;
            }
            return Box::pin(self.exec.run_write(write, statement.position, catalog)).await;
        };
        let traits = StatementTraits {
            writes: true,
            opens_no_snapshot: write.opens_no_snapshot,
            ..StatementTraits::default()
        };
        let run = SingleRun {
            shard: part.shard,
            outgoing: Outgoing::Query(&part.sql),
            traits,
            insert_id: write.insert_id,
            position: statement.position,
            held: false,
            shown: &ColumnOverrides::Own,
        };
        self.run_single_tracked(run, note.as_ref()).await
    }
}
