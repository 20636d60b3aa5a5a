//! Plans large statements on a blocking thread, so they do not stall the worker's other sessions.

use super::planned::{PlanObstacle, PlannedStatement, runnable};
use crate::{
    execute::{statement::Statement, statement_context::StatementContext},
    session::{Session, prepared::CachedTemplate},
};
use shardline_error::SqlError;
use shardline_model::catalog::Catalog;
use shardline_router::{
    router::{Router, Scratch},
    template::Template,
    view::SessionView,
};
use std::sync::Arc;

/// Shorter statements are planned within a few milliseconds.
pub(super) const BYTES_MIN: usize = 16 << 10;

impl Session {
    /// The session's view for a statement in this context. A write's steps check their ids themselves.
    pub(super) fn view_in(&self, context: StatementContext) -> SessionView<'_> {
        let view = self.view();
        SessionView {
            allow_explicit_ids: view.allow_explicit_ids || context.is_write_step(),
            ..view
        }
    }

    /// Calls `plan` with `sql` and the session's view: on another thread if `sql` is large.
    pub(crate) async fn off_worker<T, F>(&mut self, sql: &[u8], plan: F) -> Result<T, SqlError>
    where
        T: Send + 'static,
        F: FnOnce(&Router, &[u8], &SessionView<'_>) -> Result<T, SqlError> + Send + 'static,
    {
        if sql.len() < BYTES_MIN {
            return plan(&self.exec.shared.router, sql, &self.view());
        }
        let (shared, sql) = (self.exec.shared.clone(), sql.to_vec());
        let SessionView { database, sql_mode, allow_explicit_ids } = self.view();
        let database = database.map(str::to_owned);
        let planning = tokio::task::spawn_blocking(move || {
            let view = SessionView { database: database.as_deref(), sql_mode, allow_explicit_ids };
            plan(&shared.router, &sql, &view)
        });
        planning.await.map_err(|error| SqlError::internal(format!("planning failed: {error}")))?
    }

    /// Returns the template of `sql`, with its literals in `scratch`. If the account's privileges
    /// will be checked, the template already knows which ones it needs.
    pub(super) async fn template_off_worker(
        &mut self,
        sql: &[u8],
        context: StatementContext,
        catalog: &Arc<Catalog>,
        scratch: &mut Scratch,
    ) -> Result<Arc<Template>, SqlError> {
        let is_checked = context.needs_privileges() && !self.is_exempt_from_checks(catalog);
        let (allow_explicit_ids, catalog) =
            (self.view_in(context).allow_explicit_ids, catalog.clone());
        let plan = move |router: &Router, sql: &[u8], view: &SessionView<'_>| {
            let view = &SessionView { allow_explicit_ids, ..*view };
            let mut scratch = Scratch::new();
            let template = router.prepare(sql, view, &catalog, &mut scratch);
            if let Some(template) = template.as_ref().ok().filter(|_| is_checked) {
                template.needs(sql, view, &catalog);
            }
            Ok((template, scratch))
        };
        let template;
        (template, *scratch) = self.off_worker(sql, plan).await?;
        template.map_err(|refusal| SqlError::refused(&refusal))
    }

    /// Like [`Self::planned`], for a statement of at least [`BYTES_MIN`].
    pub(super) async fn plan_large(
        &mut self,
        statement: &Statement<'_>,
        known: Option<&mut Option<CachedTemplate>>,
    ) -> PlannedStatement {
        let (catalog, mut unprepared) =
            (super::import::planning_catalog(self, statement.sql), None);
        let known = known.unwrap_or(&mut unprepared);
        if !known
            .as_ref()
            .is_some_and(|known| known.holds(&self.view_in(statement.context), catalog.planned))
        {
            let mut scratch = Scratch::new();
            let template = self
                .template_off_worker(statement.sql, statement.context, &catalog, &mut scratch)
                .await;
            match template.map_err(PlanObstacle::Refused).and_then(runnable) {
                Ok(template) => {
                    *known = Some(CachedTemplate::new(
                        &self.view_in(statement.context),
                        catalog.planned,
                        template,
                        &scratch,
                    ));
                }
                Err(unplanned) => {
                    self.exec.diagnostics.begin(statement.sql, self.exec.mode());
                    return PlannedStatement { catalog, plan: Err(unplanned) };
                }
            }
        }
        self.planned(statement, Some(known))
    }
}
