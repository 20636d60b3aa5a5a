//! Writes whose foreign keys, triggers or explicit ids the proxy must handle itself. The statement
//! runs as many statements in one transaction; see [`shardline_rowwise`].

mod hidden_tables;
mod host;
mod old_values;
mod safe_updates;

use super::planned::PlanObstacle;
use crate::{
    error::{SqlError, failure::Failure},
    execute::{Executor, statement::Statement, transaction::write_set::WriteSetEntry},
    session::Session,
};
use host::SessionHost;
use old_values::OldValues;
use shardline_backend::state::SqlLiteral;
use shardline_model::{
    catalog::{Catalog, Table, TableKind},
    id::Epoch,
};
use shardline_router::{
    plan::{Plan, Rewrite, TableName, WriteEffects},
    side_effects,
    template::{BindInput, Template},
    view::SessionView,
    write_statement::{WriteBody, WriteStatement},
};
use shardline_rowwise::{Settings, calls, effects, has_local_parents};
use std::{sync::Arc, time::Instant};

const FOREIGN_KEY_CHECKS: &str = "foreign_key_checks";

/// The state of the writes that a session is running row by row.
#[derive(Debug, Default)]
pub(crate) struct RowByRow {
    /// Whether the running statement is a step of such a write, and so has no effects of its own.
    pub(crate) is_step: bool,
    /// The plan epoch in which the running INSERT was found to need only parents on its own shards.
    has_local_parents: Option<Epoch>,
    old_values: OldValues,
    /// The tables whose triggers are running, which those must not write.
    pub(crate) in_use: Vec<TableName>,
    /// How many [`StatementScope`]s are open.
    pub(crate) scopes: usize,
    /// The `time_zone` that a trigger has set. It applies once the write ends, whose timestamps are
    /// local times of the earlier zone. The inner `None` is the default zone.
    pub(crate) next_zone: Option<Option<shardline_backend::state::SqlLiteral>>,
}

/// Makes several statements as atomic as one.
pub(crate) struct StatementScope {
    /// Its savepoint; `None` if it has a transaction of its own.
    savepoint: Option<usize>,
}

/// Whether `foreign_key_checks` is on.
pub(crate) fn checks_foreign_keys(exec: &Executor) -> bool {
    let value = exec.state.variable(FOREIGN_KEY_CHECKS).map(SqlLiteral::plain_text);
    value.is_none_or(|value| value != "0" && !value.eq_ignore_ascii_case("OFF"))
}

/// Turns `foreign_key_checks` off, and returns the value for [`restore_checks`].
fn skip_checks(exec: &mut Executor) -> Result<Option<SqlLiteral>, SqlError> {
    let before = exec.state.variable(FOREIGN_KEY_CHECKS).cloned();
    let set = exec.state.set_variable(FOREIGN_KEY_CHECKS, SqlLiteral::integer(0));
    set.map(|()| before).map_err(|error| SqlError::internal(error.to_string()))
}

fn restore_checks(exec: &mut Executor, before: Option<SqlLiteral>) {
    match before {
        // The value was stored before, so it fits.
        Some(value) => drop(exec.state.set_variable(FOREIGN_KEY_CHECKS, value)),
        None => exec.state.set_variable_default(FOREIGN_KEY_CHECKS),
    }
}

/// Copies a catalog, and the one below any temporary tables.
fn detached(catalog: &Catalog) -> Catalog {
    Catalog { under: catalog.under.as_deref().map(|it| Arc::new(detached(it))), ..catalog.clone() }
}

/// The obstacle for a write that needs a rewrite. Its error applies if that cannot be done.
fn obstacle(rewrite: Rewrite) -> PlanObstacle {
    let reason = "the proxy must enforce this statement's foreign keys or fire its triggers, but \
                  cannot take this form of statement apart";
    PlanObstacle::Rewrite(rewrite, SqlError::not_supported(reason, "simplify the statement"))
}

impl Session {
    /// Returns the effects of a write that still apply.
    pub(super) fn effects<'t>(
        &self,
        template: &'t Template,
        sql: &[u8],
        catalog: &Catalog,
    ) -> Option<&'t WriteEffects> {
        self.all_effects(template, sql, catalog).filter(|_| !self.row_by_row.is_step)
    }

    /// Returns the effects of a write, even if it is a step of another.
    pub(super) fn all_effects<'t>(
        &self,
        template: &'t Template,
        sql: &[u8],
        catalog: &Catalog,
    ) -> Option<&'t WriteEffects> {
        let analyze = |written: &[Arc<TableName>]| {
            let own = effects::of_statement(sql, &self.view(), catalog, written);
            let Some(called) = template.side_effects().filter(|it| it.writes) else { return own };
            let mut all = effects::of_program(&called.tables, catalog, self.exec.mode);
            if let Some(own) = own {
                all.fires_in_proxy |=
                    own.fires_in_proxy || own.checks_in_proxy || own.needs_checks_off;
                all.cascades |= own.cascades;
                all.replaced = own.replaced;
                all.replaced_by_programs.extend(own.replaced_by_programs);
                all.related.extend(own.related);
                all.reads_in_triggers |= own.reads_in_triggers;
                all.colocated.extend(own.colocated);
            }
            Some(all)
        };
        template.effects(analyze)
    }

    /// The tables that a statement may write, also through triggers, functions and foreign keys.
    pub(super) fn tables_written<'t>(
        &self,
        template: &'t Template,
        input: &BindInput<'t>,
    ) -> impl Iterator<Item = &'t Table> + use<'t> {
        let catalog = input.catalog;
        let direct = template.written_tables().iter();
        let direct = direct.filter_map(move |name| catalog.table(&name.database, &name.table));
        let effects = self.all_effects(template, input.sql, catalog);
        let indirect = effects.into_iter().flat_map(|it| it.related.iter().chain(&it.colocated));
        direct.chain(indirect).map(|table| &**table)
    }

    /// Refuses to plan a write as usual if the servers cannot handle its effects. `planned` is its
    /// plan and write set entry, once they are known.
    pub(super) fn check_effects(
        &self,
        (template, sql, catalog): (&Template, &[u8], &Catalog),
        planned: Option<(&mut Plan, Option<&WriteSetEntry>)>,
    ) -> Result<(), PlanObstacle> {
        let mut written = template.written_tables().iter();
        if let Some(table) = written
            .find(|table| self.row_by_row.in_use.contains(table))
            .filter(|_| !self.row_by_row.is_step)
        {
            return Err(PlanObstacle::Refused(SqlError::table_in_use(&table.table)));
        }
        let effects = self.effects(template, sql, catalog);
        if self.exec.temporary.is_any() && checks_foreign_keys(&self.exec) {
            hidden_tables::check(&self.exec, (template, sql), effects)
                .map_err(PlanObstacle::Refused)?;
        }
        let Some(effects) = effects else { return Ok(()) };
        let checks = checks_foreign_keys(&self.exec)
            && self.row_by_row.has_local_parents != Some(catalog.planned);
        let mut needs_proxy = effects.fires_in_proxy || (checks && effects.checks_in_proxy);
        // An import writes the rows of a failed transaction again, and functions must not run twice.
        let reads_old_values = self.importer.is_none() && template.side_effects().is_none();
        let known =
            if reads_old_values { self.row_by_row.old_values } else { OldValues::Reproducible };
        match planned {
            None if effects.is_load => return Ok(()),
            None => {}
            Some((plan, note)) => {
                // After an unlogged change, the shard must never be compensated: it is the only
                // one written, or the anchor because its write set is unknown.
                let is_single = |name: &Arc<TableName>| {
                    catalog
                        .table(&name.database, &name.table)
                        .is_some_and(|it| matches!(it.kind, TableKind::Single { .. }))
                };
                let is_final = !self.exec.transaction.is_transactional()
                    || (note.is_some_and(|note| note.touches.is_none())
                        && template.written_tables().iter().all(is_single));
                needs_proxy |=
                    checks && effects.cascades && !(is_final && matches!(plan, Plan::Single(_)));
                needs_proxy |= known == OldValues::Unread && effects.deletes_by_recomputed_values;
                needs_proxy |= matches!(plan, Plan::StagedWrite(_))
                    && (effects.cannot_be_staged
                        || (known != OldValues::Reproducible && effects.recomputes_if_staged));
                if let Plan::Write(write) = plan
                    && let Some(load) =
                        write.load.as_mut().filter(|load| needs_proxy && load.rows.is_some())
                {
                    Arc::make_mut(load).needs_rows = true;
                    return Ok(());
                }
            }
        }
        match needs_proxy {
            true if template.side_effects().is_some_and(|it| !it.are_settings_only()) => {
                Err(PlanObstacle::Rewrite(
                    Rewrite::CallFunctions,
                    SqlError::refused(&side_effects::refusal()),
                ))
            }
            true => Err(obstacle(Rewrite::RowByRow)),
            false if checks && effects.needs_checks_off => Err(obstacle(Rewrite::SkipChecks)),
            false => Ok(()),
        }
    }

    /// Runs a write that changes no foreign key, with the servers' checks off.
    pub(super) async fn run_unchecked(&mut self, statement: Statement<'_>) -> Result<(), Failure> {
        let before = skip_checks(&mut self.exec)?;
        let done = self.statement(statement, None, Instant::now()).await;
        restore_checks(&mut self.exec, before);
        done
    }

    /// Runs a write row by row. `error` applies if that is not possible.
    pub(crate) async fn run_row_by_row(
        &mut self,
        statement: Statement<'_>,
        error: SqlError,
        catalog: Arc<Catalog>,
    ) -> Result<(), Failure> {
        let sql = self.with_literals(&statement)?;
        let view: SessionView<'_> = self.view();
        let write = WriteStatement::of(&sql, &view, &catalog).filter(|_| !self.row_by_row.is_step);
        let Some(write) = write else {
            return Err(self.refusal(error, statement.sql, &catalog).await);
        };
        let calls_functions =
            calls::has_calls(&sql, self.exec.mode, self.exec.state.database(), &catalog);
        if calls_functions {
            self.refuse_built_in_names(&sql, &catalog).await?;
        }
        // The second attempt comes back here if the statement has another reason to run row by row.
        if self.row_by_row.has_local_parents.take().is_none()
            && !calls_functions
            && checks_foreign_keys(&self.exec)
            && !error.is_explicit_id()
            && !error.is_unreserved_ids()
            && has_local_parents(&write, &catalog, self.exec.mode)
        {
            self.row_by_row.has_local_parents = Some(catalog.planned);
            drop((write, catalog));
            let done = Box::pin(self.statement(statement, None, Instant::now())).await;
            self.row_by_row.has_local_parents = None;
            return done;
        }
        if !self.views_inlined {
            self.check_text(&sql, &catalog)?;
        }
        let tables: Vec<_> = match &write.body {
            WriteBody::Insert(insert) => vec![&insert.table],
            WriteBody::Change(change) => change.targets.iter().map(|it| &it.table).collect(),
        };
        let reads_old_values = std::mem::take(&mut self.row_by_row.old_values) == OldValues::Unread
            && !calls_functions
            && tables.iter().any(|it| it.depends_on_session());
        // Row by row, parts of the statement may never run, so a server must check it as a whole.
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
            mode: self.exec.mode,
            checks_foreign_keys: checks_foreign_keys(&self.exec),
            calls_functions,
            checks_ids: !self.exec.settings.allow_explicit_ids,
        };
        if reads_old_values {
            let statement = statement.written_as(&sql);
            if Box::pin(old_values::run(self, statement, &write, &known, settings)).await? {
                return Ok(());
            }
            if needs_validation {
                self.validate(&sql, &known).await?;
            }
        }
        let observed = self.exec.observed.clone();
        let is_pinned =
            tables.iter().any(|it| !it.triggers().is_empty() || it.depends_on_session())
                && self.exec.pin_timestamp()?;
        let scope = self.begin_scope()?;
        let outer_zone = self.row_by_row.next_zone.take();
        let mut host = SessionHost::new(self, &scope);
        let done = shardline_rowwise::run(&mut host, &known, settings, (&write, &sql)).await;
        let response = host.finish();
        if let Some(zone) = std::mem::replace(&mut self.row_by_row.next_zone, outer_zone) {
            self.restore_variable("time_zone", zone);
        }
        let now = self.exec.catalog();
        let is_same = |table: &&Arc<shardline_model::catalog::Table>| {
            let keys = |catalog: &Catalog| {
                catalog.children_of(table).into_iter().map(|it| it.1.clone()).collect::<Vec<_>>()
            };
            now.table(&table.database, &table.name).is_none_or(|it| it.details == table.details)
                && keys(&now) == keys(&known)
        };
        let is_current = now.planned == known.planned || tables.iter().all(is_same);
        drop(now);
        let done = done.map_err(Failure::from).and_then(|outcome| match is_current {
            true => Ok(outcome),
            false => Err(SqlError::table_definition_changed().into()),
        });
        let done = self.end_scope(scope, done).await;
        if is_pinned {
            self.exec.unpin_timestamp();
        }
        self.exec.observed.counts_as(&observed);
        response.send(&mut self.exec, done?, &write, &statement)
    }

    /// Has a server check a statement's names and syntax, once per statement digest.
    async fn validate(&mut self, sql: &[u8], catalog: &Catalog) -> Result<(), Failure> {
        let version = crate::cluster::memos::SchemaVersion::of(catalog);
        let key =
            (self.exec.state.database().map(str::to_owned), self.scratch.digest().text.to_vec());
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
        self.row_by_row.scopes += 1;
        Ok(StatementScope { savepoint })
    }

    /// Keeps the scope's changes if `done` is a success, and otherwise rolls them back.
    pub(crate) async fn end_scope<T>(
        &mut self,
        scope: StatementScope,
        done: Result<T, Failure>,
    ) -> Result<T, Failure> {
        self.row_by_row.scopes -= 1;
        let Some(savepoint) = scope.savepoint else { return self.exec.end_statement(done).await };
        let ended = self.exec.end_step_savepoint(savepoint, done.is_err()).await;
        done.and_then(|done| ended.map(|()| done))
    }
}
