//! Runs the steps of a write whose foreign keys, triggers or explicit ids the proxy must handle itself.
//! They become statements in one transaction; see [`shardline_rowwise`].

mod host;
mod old_values;
mod safe_updates;

use crate::{
    execute::{Executor, statement::Statement, statement_context::OldValues},
    session::Session,
};
use futures_util::future::BoxFuture;
use host::SessionHost;
use shardline_error::{SqlError, failure::Failure};
use shardline_model::{
    catalog::{Catalog, Table, TableKind},
    er,
};
use shardline_programs::{StepError, calls};
use shardline_router::{
    plan::TableName,
    write_plan::WritePlan,
    write_statement::{WriteBody, WriteStatement},
};
use shardline_rowwise::{Request, Settings};
use std::sync::Arc;

/// Makes several statements as atomic as one.
pub(crate) struct StatementScope {
    /// Its savepoint; `None` if it has a transaction of its own.
    savepoint: Option<usize>,
}

/// Copies a catalog, and the one below any temporary tables.
fn detached(catalog: &Catalog) -> Catalog {
    Catalog { under: catalog.under.as_deref().map(|it| Arc::new(detached(it))), ..catalog.clone() }
}

/// Whether a table has the same constraints and triggers, and the same foreign keys to it, in both catalogs.
fn is_unchanged(table: &Table, planned: &Catalog, now: &Catalog) -> bool {
    let keys = |catalog: &Catalog| {
        Vec::from_iter(catalog.children_of(table).into_iter().map(|(_, key)| key.clone()))
    };
    now.planned == planned.planned
        || (now.table(&table.database, &table.name).is_none_or(|it| it.details == table.details)
            && keys(now) == keys(planned))
}

/// Whether a rollback is known to undo the changes of a table.
pub(super) async fn can_roll_back(exec: &Executor, table: &Table) -> bool {
    let name = TableName { database: table.database.clone(), table: table.name.clone() };
    let catalog = exec.catalog();
    let shard = match table.kind {
        _ if exec.is_temporary(&name) => return false,
        TableKind::Single { shard } => Some(shard),
        TableKind::Sharded(_) | TableKind::Broadcast => catalog.open_shards().first().copied(),
    };
    let Some(shard) = shard else { return false };
    Box::pin(exec.shared.distributed.is_transactional(&catalog, shard, &name.into())).await
}

/// The same for all tables that a write may change.
pub(super) async fn can_roll_back_all(exec: &Executor, plan: &WritePlan) -> bool {
    for used in plan.tables.values().filter(|it| it.is_written) {
        if !can_roll_back(exec, &used.table).await {
            return false;
        }
    }
    true
}

impl Session {
    /// Runs the steps of a write that was planned otherwise. `error` applies if it has none.
    pub(crate) async fn fall_back_to_steps(
        &mut self,
        statement: Statement<'_>,
        error: SqlError,
        catalog: Arc<Catalog>,
    ) -> Result<(), Failure> {
        let plan = WritePlan::of(statement.sql, &self.view(), &catalog);
        match plan.filter(|_| !statement.context.is_write_step()) {
            Some(plan) => self.run_write_steps(&plan, statement, catalog).await,
            None => Err(self.refusal(error, statement.sql, statement.context, &catalog).await),
        }
    }

    /// Runs the steps of a write, and responds. Its future is boxed, since the steps are statements too.
    pub(super) fn run_write_steps<'a>(
        &'a mut self,
        plan: &'a WritePlan,
        statement: Statement<'a>,
        catalog: Arc<Catalog>,
    ) -> BoxFuture<'a, Result<(), Failure>> {
        Box::pin(self.check_and_run_steps(plan, statement, catalog))
    }

    async fn check_and_run_steps(
        &mut self,
        plan: &WritePlan,
        statement: Statement<'_>,
        catalog: Arc<Catalog>,
    ) -> Result<(), Failure> {
        // A view has no triggers or keys of its own, and the steps would turn off those of its table.
        if plan.changes.iter().any(|it| it.table.is_view()) {
            return Box::pin(self.run_with_inlined_views(statement, catalog)).await;
        }

        let sql = self.with_literals(&statement)?;
        let write = WriteStatement::of(&sql, &self.view(), &catalog);
        let Some(write) = write.filter(|_| !statement.context.is_write_step()) else {
            let error = super::write_route::no_steps();
            return Err(self.refusal(error, statement.sql, statement.context, &catalog).await);
        };
        let calls_functions =
            calls::has_calls(&sql, self.exec.mode(), self.exec.state().database(), &catalog);
        if calls_functions {
            self.refuse_built_in_names(&sql, &catalog).await?;
        }
        if statement.context.needs_privileges() {
            self.check_text(&sql, &catalog)?;
        }

        let tables = || plan.changes.iter().map(|it| &it.table);
        let reads_old_values = statement.context.old_values == OldValues::Unread
            && !calls_functions
            && !statement.context.keeps_earlier_rows
            && tables().any(|it| it.depends_on_session());
        // Parts of the statement may never run, so a server must check it as a whole.
        let needs_validation = !matches!(&write.body,
            WriteBody::Insert(it) if it.query.is_none() && it.on_duplicate.is_empty());
        if needs_validation && !reads_old_values {
            self.validate(&sql, &catalog).await?;
        }
        if let WriteBody::Change(change) = &write.body {
            safe_updates::check(self, change, &sql).await?;
        }

        // Each step takes the current catalog. This copy does not delay changes to it.
        let known = detached(&catalog);
        drop(catalog);
        let settings = Settings {
            mode: self.exec.mode(),
            checks_foreign_keys: self.exec.state().checks_foreign_keys(),
            calls_functions,
            keeps_earlier_rows: statement.context.keeps_earlier_rows,
            checks_ids: !self.exec.settings.allow_explicit_ids,
        };
        let request = Request { plan, statement: &write, sql: &sql, catalog: &known, settings };
        if reads_old_values {
            if Box::pin(old_values::run(self, statement, request)).await? {
                return Ok(());
            }
            if needs_validation {
                self.validate(&sql, &known).await?;
            }
        }
        self.run_atomically(request, statement).await
    }

    async fn run_atomically(
        &mut self,
        request: Request<'_>,
        statement: Statement<'_>,
    ) -> Result<(), Failure> {
        let tables = || request.plan.changes.iter().map(|it| &it.table);
        let observed = self.exec.observed.clone();
        let is_pinned = request.plan.reads_clock && self.exec.variables.pin_timestamp()?;
        let scope = self.begin_scope()?;
        let outer_zone = self.programs.replace_next_zone(None);

        let mut host = SessionHost::new(self, &scope, request.statement);
        let done = shardline_rowwise::run(&mut host, request).await;
        let keeps_rows = request.settings.keeps_earlier_rows
            && matches!(&done, Err(StepError::Raised(it)) if it.error.number != er::NOT_SUPPORTED_YET);
        let undone = if keeps_rows { host.undo_failed_row().await } else { Ok(()) };
        let response = host.finish();

        if let Some(zone) = self.programs.replace_next_zone(outer_zone) {
            self.exec.state_mut().restore_variable("time_zone", zone);
        }
        let now = self.exec.catalog();
        let mut done = done.map_err(Failure::from);
        if done.is_ok() && !tables().all(|it| is_unchanged(it, request.catalog, &now)) {
            done = Err(SqlError::table_definition_changed().into());
        }
        drop(now);

        let done = match keeps_rows {
            true => self.end_scope(scope, undone.map_err(Failure::from)).await.and(done),
            false => self.end_scope(scope, done).await,
        };
        if is_pinned {
            self.exec.variables.unpin_timestamp();
        }
        self.exec.observed.counts_as(&observed);
        response.send(&mut self.exec, done?, request.statement, &statement)
    }

    /// Has a server check a statement's names and syntax, once per statement digest.
    async fn validate(&mut self, sql: &[u8], catalog: &Catalog) -> Result<(), Failure> {
        let version = shardline_meta_client::memo::SchemaVersion::of(catalog);
        let key =
            (self.exec.state().database().map(str::to_owned), self.scratch.digest().text.to_vec());
        if self.exec.shared.memos.valid_writes.get(version, &key).is_none() {
            self.prepare_on_shard(sql, catalog).await?;
            self.exec.shared.memos.valid_writes.put(version, key, ());
        }
        Ok(())
    }

    /// Begins a transaction for the running statement, or sets a savepoint in the client's.
    pub(crate) fn begin_scope(&mut self) -> Result<StatementScope, SqlError> {
        let mut savepoint = None;
        match !self.exec.transaction.is_transactional() {
            true => self.exec.transaction.begin_statement(),
            false => savepoint = Some(self.exec.transaction.set_step_savepoint()?),
        }
        self.open_scopes += 1;
        Ok(StatementScope { savepoint })
    }

    /// Keeps the scope's changes if `done` is a success, and otherwise rolls them back.
    pub(crate) async fn end_scope<T>(
        &mut self,
        scope: StatementScope,
        done: Result<T, Failure>,
    ) -> Result<T, Failure> {
        self.open_scopes -= 1;
        let Some(savepoint) = scope.savepoint else { return self.exec.end_statement(done).await };
        let ended = self.exec.end_step_savepoint(savepoint, done.is_err()).await;
        done.and_then(|done| ended.map(|()| done))
    }
}
