//! Inlines the views of a cross-shard statement.

use super::source_schema;
use crate::{execute::statement::Statement, session::Session};
use shardline_ddl::information_schema::view_collation_sql;
use shardline_error::{SqlError, failure::Failure};
use shardline_meta_client::memo::SchemaVersion;
use shardline_model::catalog::{Catalog, Table};
use shardline_passthrough::source_of;
use shardline_router::{
    expand::{self, InlineContext, ViewCollations},
    lexer::Lexer,
};
use std::{sync::Arc, time::Instant};

impl Session {
    /// Runs a statement with its views inlined.
    pub(super) async fn run_with_inlined_views(
        &mut self,
        statement: Statement<'_>,
        catalog: Arc<Catalog>,
    ) -> Result<(), Failure> {
        let (text, is_hidden) = match self.inline_views(statement.sql, &catalog).await? {
            Ok(written) => written,
            Err(error) => {
                return Err(self.refusal(error, statement.sql, statement.context, &catalog).await);
            }
        };
        self.check_text(statement.sql, &catalog)?;
        let verbs = ["INSERT", "REPLACE", "UPDATE", "DELETE"];
        if Lexer::tokenize(statement.sql, self.exec.mode())
            .is_ok_and(|tokens| verbs.iter().any(|verb| tokens.is_keyword(0, verb)))
        {
            // Let a server check that the view is updatable.
            self.prepare_on_shard(statement.sql, &catalog).await?;
        }
        drop(catalog);
        let aside = is_hidden.then(|| std::mem::take(self.exec.connections.temporary_mut()));
        let inlined = Statement { sql: &text, context: statement.context.checked(), ..statement };
        let done = self.statement(inlined, None, Instant::now()).await;
        if let Some(temporary) = aside {
            *self.exec.connections.temporary_mut() = temporary;
        }
        done
    }

    /// Inlines views. The flag is set if temporary tables shadow their tables and must be hidden. The
    /// inner error is the planner's refusal.
    pub(crate) async fn inline_views(
        &mut self,
        sql: &[u8],
        catalog: &Arc<Catalog>,
    ) -> Result<Result<(Vec<u8>, bool), SqlError>, Failure> {
        let (catalog, mut collations) = match source_of(catalog) {
            Some(source) => {
                Box::pin(source_schema::with_current_views(&mut self.exec, source, sql, catalog))
                    .await?
            }
            None => (catalog.clone(), self.view_collations(sql, catalog).await?),
        };
        let catalog = &catalog;
        self.exec.state().names().collation().clone_into(&mut collations.connection);

        let reading = InlineContext {
            database: self.exec.state().database(),
            mode: self.exec.mode(),
            utf8: self.exec.state().names().client_is_utf8(),
            catalog: &self.exec.temporary().over_all(catalog),
            collations: &collations,
        };
        // The statement needs neither the temporary tables nor their connection.
        let is_apart = self.exec.temporary().is_any()
            && catalog.under.is_none()
            && !self.exec.transaction.is_transactional();
        let written = match expand::inline_views(sql, &reading) {
            Err(_) if is_apart => expand::inline_views(sql, &InlineContext { catalog, ..reading })
                .map(|text| (text, true)),
            written => written.map(|text| (text, false)),
        };
        if let Ok((text, _)) = &written {
            Box::pin(self.interpreter().prepare_collations(text)).await;
        }
        Ok(written.map_err(|refusal| SqlError::refused(&refusal)))
    }

    async fn view_collations(
        &mut self,
        sql: &[u8],
        catalog: &Catalog,
    ) -> Result<ViewCollations, Failure> {
        let mut collations = ViewCollations::default();
        let (mode, database) = (self.exec.mode(), self.exec.state().database());
        for view in expand::views_with_strings(sql, mode, database, catalog) {
            let collation = Box::pin(self.view_collation(view, catalog)).await?;
            collations.views.extend(collation.map(|it| (view.id, it)));
        }
        Ok(collations)
    }

    /// Returns the `collation_connection` that a view was created with; `None` if it has been dropped.
    async fn view_collation(
        &mut self,
        view: &Table,
        catalog: &Catalog,
    ) -> Result<Option<String>, Failure> {
        let (shared, version) = (self.exec.shared.clone(), SchemaVersion::of(catalog));
        if let Some(known) = shared.memos.view_collations.get(version, &view.id) {
            return Ok(Some(known));
        }
        let sql = view_collation_sql(&view.database, &view.name);
        let found = self.query_any_shard(sql.as_bytes()).await?.rows.concat().pop().flatten();
        let collation = found.map(|it| String::from_utf8_lossy(&it).into_owned());
        if let Some(collation) = &collation {
            shared.memos.view_collations.put(version, view.id, collation.clone());
        }
        Ok(collation)
    }
}
