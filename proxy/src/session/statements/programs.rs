//! CALL, and statements whose stored functions have side effects. [`shardline_programs`] interprets them.

mod host;
mod pushdown;

use crate::{
    execute::statement::Statement,
    session::{Session, nested::ROWS_BYTES_MAX},
};
use shardline_ddl::shard::built_in_functions;
use shardline_error::{SqlError, failure::Failure};
use shardline_model::catalog::Catalog;
use shardline_programs::{
    Interpreter,
    calls::{self, Evaluation},
    interpreter::{SubqueryReads, lacks_conversion},
};
use shardline_router::{
    lexer::Lexer, plan::TableName, side_effects, write_plan::effects::reads_earlier_rows,
};
use shardline_wire::{OkPacket, connection::Overflow};
use std::sync::Arc;

impl Session {
    pub(crate) fn interpreter(&mut self) -> Interpreter<'_, Self> {
        Interpreter::new(self)
    }

    /// Runs a CALL and responds to the client.
    pub(crate) async fn call(&mut self, statement: &Statement<'_>) -> Result<(), Failure> {
        let sql = self.with_literals(statement)?;
        let observed = self.exec.observed.clone();
        let called = self.interpreter().call(&sql, statement.protocol).await;
        self.exec.observed.counts_as(&observed);

        let (affected_rows, warnings) = (called?, self.exec.diagnostics.count());
        let status = self.exec.status(statement.position);
        self.exec.client.queue_ok(&OkPacket {
            affected_rows,
            warnings,
            ..OkPacket::with_status(status)
        });
        Ok(())
    }

    /// Runs the statement as one unit. `error` applies if the proxy cannot make its calls.
    pub(crate) async fn call_functions(
        &mut self,
        statement: Statement<'_>,
        error: SqlError,
        catalog: Arc<Catalog>,
    ) -> Result<(), Failure> {
        let is_query = Lexer::tokenize(statement.sql, self.exec.mode())
            .is_ok_and(|tokens| tokens.is_keyword(0, "SELECT"));
        let is_pinned = self.exec.variables.pin_timestamp()?;
        let outer = (is_query && self.open_scopes == 0)
            .then(|| self.programs.begin_subqueries(SubqueryReads::Snapshot));
        let done = self.run_with_calls(statement, error, catalog).await;
        if is_pinned {
            self.exec.variables.unpin_timestamp();
        }
        outer.into_iter().for_each(|outer| self.programs.end_subqueries(outer));
        done.map_err(|failure| match failure {
            Failure::Sql(error) if lacks_conversion(&error) => {
                SqlError::helper_function_missing().into()
            }
            failure => failure,
        })
    }

    async fn run_with_calls(
        &mut self,
        statement: Statement<'_>,
        error: SqlError,
        catalog: Arc<Catalog>,
    ) -> Result<(), Failure> {
        let sql = self.with_literals(&statement)?;
        self.refuse_built_in_names(&sql, &catalog).await?;
        let (mode, context) = (self.exec.mode(), statement.context);
        let found = calls::evaluation(&sql, mode, self.exec.state().database(), &catalog);
        let mut found = found.filter(|_| !context.is_write_step()).ok_or_else(|| error.clone())?;
        if matches!(found, Evaluation::Once(_)) && reads_earlier_rows(&sql, &self.view(), &catalog)
        {
            found = Evaluation::InWrite;
        }
        match found {
            Evaluation::InWrite => {
                Box::pin(self.fall_back_to_steps(statement, error, catalog)).await
            }
            Evaluation::PerRow(items) => {
                drop(catalog);
                let scope = self.begin_scope()?;
                let done = self
                    .interpreter()
                    .call_for_rows(&sql, &items, statement.protocol, context)
                    .await
                    .map_err(Failure::from);
                let table = self.end_scope(scope, done).await?.into();
                self.exec.answer_table(&table, statement.protocol, statement.position)
            }
            Evaluation::Once(program) => {
                drop(catalog);
                let scope = self.begin_scope()?;
                let run = async {
                    let text = self.interpreter().call_once(&sql, &program, context).await?;
                    // The response waits for the commit.
                    self.held(statement.written_as(&text), ROWS_BYTES_MAX, Overflow::Send).await
                };
                let done = run.await.map_err(Failure::from);
                let held = self.end_scope(scope, done).await?;
                self.exec.client.queue_held(&held);
                Ok(())
            }
        }
    }

    /// Fails if the proxy would interpret a stored function where a server calls a built-in one.
    pub(crate) async fn refuse_built_in_names(
        &mut self,
        sql: &[u8],
        catalog: &Catalog,
    ) -> Result<(), SqlError> {
        let Some(database) = self.exec.state().database() else { return Ok(()) };
        let calls =
            built_in_functions::resolve(&self.exec.shared.ddl, sql, self.exec.mode(), database)
                .await?;
        for call in calls.built_in {
            let function = TableName { database: database.to_owned(), table: call.name };
            if side_effects::has_any(&function, catalog) {
                let name = function.table;
                return Err(SqlError::not_supported(
                    format!(
                        "a stored function that writes or uses session state has the name of built-in function {name}"
                    ),
                    format!("rename the stored function, or call it as {database}.{name}()"),
                ));
            }
        }
        Ok(())
    }
}
