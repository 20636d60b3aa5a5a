//! Decides whether the servers can run a write with its foreign keys and triggers, or the proxy must run
//! its [steps](shardline_router::write_plan).

use super::{
    hidden_tables,
    planned::{AnnotatedPlan, PlanObstacle},
    server_checks::ServerChecks,
};
use crate::{
    execute::{
        statement::Statement,
        statement_context::{OldValues, StatementContext},
        transaction::write_set::WriteSetEntry,
    },
    session::Session,
};
use shardline_error::SqlError;
use shardline_model::catalog::{Catalog, Table, TableKind};
use shardline_router::{
    plan::{Plan, Rewrite, TableName, WriteEffects},
    side_effects,
    template::{BindInput, Template},
    write_statement::WriteStatement,
};
use shardline_rowwise::has_local_parents;
use std::sync::Arc;

/// The error for a write that needs its steps, and has none.
pub(super) fn no_steps() -> SqlError {
    let reason = "the proxy must enforce this statement's foreign keys or fire its triggers, but \
                  cannot take this form of statement apart";
    SqlError::not_supported(reason, "simplify the statement")
}

impl Session {
    /// Returns the effects of a write that its context leaves to it.
    pub(super) fn effects<'t>(
        &self,
        template: &'t Template,
        sql: &[u8],
        catalog: &Catalog,
        context: StatementContext,
    ) -> Option<&'t WriteEffects> {
        template.effects(sql, &self.view(), catalog).filter(|_| !context.is_write_step())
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
        let effects = template.effects(input.sql, &self.view(), catalog);
        let indirect = effects.into_iter().flat_map(|it| it.related.iter().chain(&it.colocated));
        direct.chain(indirect).map(|table| &**table)
    }

    /// Whether a write needs its steps, whichever shards it reaches.
    pub(super) fn always_needs_steps(
        &self,
        template: &Template,
        statement: &Statement<'_>,
        catalog: &Catalog,
    ) -> Result<bool, SqlError> {
        if statement.context.is_write_step() {
            return Ok(false);
        }
        let mut written = template.written_tables().iter();
        if let Some(table) = written.find(|table| self.programs.is_triggering(table)) {
            return Err(SqlError::table_in_use(&table.table));
        }

        let effects = template.effects(statement.sql, &self.view(), catalog);
        if self.exec.temporary().is_any() && self.exec.state().checks_foreign_keys() {
            hidden_tables::check(&self.exec, (template, statement.sql), effects)?;
        }
        if statement.context.keeps_earlier_rows {
            return Ok(true);
        }
        let Some(effects) = effects.filter(|it| !it.is_load) else { return Ok(false) };
        if effects.fires_in_proxy
            || !effects.checks_in_proxy
            || !self.exec.state().checks_foreign_keys()
        {
            return Ok(effects.fires_in_proxy);
        }

        let pairs =
            effects.local_parent_columns.as_ref().filter(|_| template.side_effects().is_none());
        let Some(pairs) = pairs else { return Ok(true) };
        let write = WriteStatement::of(&self.with_literals(statement)?, &self.view(), catalog);
        Ok(!write.is_some_and(|it| has_local_parents(&it, pairs, self.exec.mode())))
    }

    /// Returns what the servers do for a write with this plan; `None` if it needs its steps instead.
    pub(super) fn server_checks(
        &self,
        template: &Template,
        input: &BindInput<'_>,
        context: StatementContext,
        plan: &mut Plan,
        note: Option<&WriteSetEntry>,
    ) -> Option<ServerChecks> {
        if context.is_write_step() {
            return Some(ServerChecks::None);
        }
        let catalog = input.catalog;
        let Some(effects) = template.effects(input.sql, &self.view(), catalog) else {
            return Some(ServerChecks::All);
        };
        let checks = self.exec.state().checks_foreign_keys();

        // After an unlogged change, the shard must never be compensated: it is the only one written, or
        // the anchor because its write set is unknown.
        let is_single = |name: &Arc<TableName>| {
            catalog
                .table(&name.database, &name.table)
                .is_some_and(|it| matches!(it.kind, TableKind::Single { .. }))
        };
        let is_final = !self.exec.transaction.is_transactional()
            || (note.is_some_and(|note| note.touches.is_none())
                && template.written_tables().iter().all(is_single));
        let hides_cascade =
            checks && effects.cascades && !(is_final && matches!(plan, Plan::Single(_)));

        // An import writes the rows of a failed transaction again, and functions must not run twice.
        let reads_old_values = self.importer.is_none() && template.side_effects().is_none();
        let old_values =
            if reads_old_values { context.old_values } else { OldValues::Reproducible };
        let recomputes = old_values == OldValues::Unread && effects.deletes_by_recomputed_values;
        let cannot_be_staged = matches!(plan, Plan::StagedWrite(_))
            && (effects.cannot_be_staged
                || (old_values != OldValues::Reproducible && effects.recomputes_if_staged));

        let loads_rows =
            effects.is_load && (effects.fires_in_proxy || (checks && effects.checks_in_proxy));
        if !(hides_cascade || recomputes || cannot_be_staged || loads_rows) {
            let is_unchanged = checks && effects.needs_checks_off && !effects.checks_in_proxy;
            return Some(if is_unchanged { ServerChecks::Triggers } else { ServerChecks::All });
        }

        // The lines of a file become INSERT statements, which get their own steps.
        let Plan::Write(write) = plan else { return None };
        Arc::make_mut(write.load.as_mut().filter(|load| load.rows.is_some())?).needs_rows = true;
        Some(ServerChecks::All)
    }

    /// Plans a write as its steps. `error` applies if it has none.
    pub(super) fn plan_steps(
        &self,
        template: &Template,
        sql: &[u8],
        catalog: &Catalog,
        error: SqlError,
    ) -> Result<AnnotatedPlan, PlanObstacle> {
        if template.hint().is_some_and(|hint| hint.shard.is_some()) {
            return Err(PlanObstacle::Refused(SqlError::refused(
                &shardline_router::hint::not_confinable(),
            )));
        }
        if template.side_effects().is_some_and(|it| !it.are_settings_only()) {
            return Err(PlanObstacle::Rewrite(
                Rewrite::CallFunctions,
                SqlError::refused(&side_effects::refusal()),
            ));
        }
        let steps =
            template.write_plan(sql, &self.view(), catalog).ok_or(PlanObstacle::Refused(error))?;
        Ok(AnnotatedPlan::of(Plan::Steps(steps.clone())))
    }
}
