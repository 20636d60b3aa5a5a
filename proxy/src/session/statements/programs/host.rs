//! Gives [`shardline_programs`] its access to a session.

use crate::{
    execute::statement_context::StatementContext,
    session::{Session, pipeline::write_steps::StatementScope},
};
use shardline_backend::{TextResult, variables::Variables};
use shardline_base::chain;
use shardline_ddl::shard::built_in_functions;
use shardline_error::{SqlError, failure::Failure};
use shardline_model::{catalog::Catalog, definer::Definer, id::ShardId};
use shardline_programs::{
    Host, RunningPrograms, SessionStatus, StepError,
    cache::ProgramCache,
    frame::{Conversion, Frame},
    pushdown::Outputs,
    value::ResultFormat,
};
use shardline_results::{answer::Protocol, diagnostics::Diagnostics, held::RowStream};
use shardline_router::plan::TableName;
use shardline_txn_driver::setup::Readiness;
use shardline_wire::column::ColumnDefinition;
use std::sync::Arc;

impl Host for Session {
    type Context = StatementContext;
    type Scope = StatementScope;

    fn variables(&self) -> &Variables {
        &self.exec.variables
    }

    fn variables_mut(&mut self) -> &mut Variables {
        &mut self.exec.variables
    }

    fn programs(&self) -> &RunningPrograms {
        &self.programs
    }

    fn programs_mut(&mut self) -> &mut RunningPrograms {
        &mut self.programs
    }

    fn diagnostics(&mut self) -> &mut Diagnostics {
        &mut self.exec.diagnostics
    }

    fn cache(&self) -> &Arc<ProgramCache> {
        &self.exec.shared.programs
    }

    fn catalog(&self) -> Arc<Catalog> {
        self.exec.catalog()
    }

    fn catalog_of(&self, sql: &[u8]) -> Arc<Catalog> {
        self.exec.catalog_of(sql)
    }

    fn status(&self) -> SessionStatus {
        let (transaction, kill) = (&self.exec.transaction, &self.exec.registration.kill);
        let is_stopped = kill.state().is_some();
        SessionStatus {
            is_transactional: transaction.is_transactional(),
            has_begun: transaction.has_begun(),
            is_in_statement: self.open_scopes > 0,
            is_in_substatement: transaction.is_in_substatement(),
            has_temporary_tables: self.exec.temporary().is_any(),
            is_stopped,
            is_killed: is_stopped && !kill.is_deadlock(),
        }
    }

    fn check_execute(&self, name: &TableName, definer: Option<&Definer>) -> Result<(), SqlError> {
        self.check_execute(name, definer, &self.exec.catalog())
    }

    fn set_definer(&mut self, definer: Option<String>) -> Option<String> {
        self.set_definer(definer)
    }

    async fn run_inside(&mut self, sql: &[u8], protocol: Protocol) -> Result<(), StepError> {
        self.run_inside(sql, protocol).await
    }

    async fn execute(&mut self, sql: &[u8]) -> Result<(), StepError> {
        self.response(sql).await.map(drop)
    }

    async fn query(
        &mut self,
        sql: &[u8],
        format: Option<ResultFormat>,
        whole: StatementContext,
    ) -> Result<TextResult, StepError> {
        self.read_rows(sql, format, whole).await
    }

    async fn open_rows(
        &mut self,
        sql: &[u8],
        format: ResultFormat,
        whole: StatementContext,
    ) -> Result<RowStream, StepError> {
        self.open_rows(sql, format, whole).await
    }

    async fn query_any_shard(&mut self, sql: &[u8]) -> Result<TextResult, Failure> {
        self.query_any_shard(sql).await
    }

    async fn query_own_shard(&mut self, sql: &[u8]) -> Result<TextResult, Failure> {
        let catalog = self.exec.catalog();
        let mut shards = self.exec.any_shards(&catalog);
        if shards.iter().any(|it| !catalog.shards.contains_key(it)) {
            shards = catalog.open_shards().into_iter().collect();
        }
        self.query_one_of(&shards, sql).await
    }

    async fn calls_built_in_namesake(&self, sql: &[u8]) -> Result<bool, SqlError> {
        let Some(database) = self.exec.state().database() else { return Ok(false) };
        let calls =
            built_in_functions::resolve(&self.exec.shared.ddl, sql, self.exec.mode(), database);
        Ok(!calls.await?.built_in.is_empty())
    }

    async fn describe(&mut self, sql: &[u8]) -> Result<Vec<ColumnDefinition>, Failure> {
        Ok(self.prepare_on_shard(sql, &self.exec.catalog_of(sql)).await?.columns.to_vec())
    }

    async fn create_functions(&self, shard: ShardId, all: &[Conversion]) -> Result<(), SqlError> {
        let distributed = &self.exec.shared.distributed;
        let unreachable = |reason: &str| SqlError::shard_unreachable(&shard.to_string(), reason);
        if let Readiness::NotReady(reason) | Readiness::Unknown(reason) =
            distributed.readiness(shard).await
        {
            return Err(unreachable(&reason));
        }
        let connection = distributed.control.connection(shard).await;
        // The connection is never returned to the pool, so its sql_mode cannot leak.
        let mut connection = connection.map_err(|error| unreachable(&chain(&error)))?;
        for conversion @ Conversion { function, .. } in all {
            // Creating an existing function would wait for all transactions that use it.
            if connection.query(&format!("SHOW CREATE FUNCTION {function}")).await.is_ok() {
                continue;
            }
            for sql in conversion.create() {
                let made = connection.query(&sql).await;
                made.map_err(|error| unreachable(&chain(&error)))?;
            }
        }
        Ok(())
    }

    async fn run_on_one_shard(
        &mut self,
        frame: &Frame,
        protocol: Protocol,
    ) -> Result<Option<Outputs>, StepError> {
        let Some(pushed) = self.pushdown(frame, protocol) else { return Ok(None) };
        self.run_pushed(pushed).await.map(Some)
    }

    fn begin_scope(&mut self, has_snapshot: bool) -> Result<StatementScope, SqlError> {
        let scope = self.begin_scope()?;
        if has_snapshot {
            self.exec.transaction.keep_snapshots();
        }
        Ok(scope)
    }

    async fn end_scope<T>(
        &mut self,
        scope: StatementScope,
        done: Result<T, Failure>,
    ) -> Result<T, Failure> {
        self.end_scope(scope, done).await
    }

    fn enter_substatement(&mut self) {
        self.exec.transaction.enter_substatement();
    }

    fn leave_substatement(&mut self) {
        self.exec.transaction.leave_substatement();
    }

    async fn check_interrupt(&mut self) -> Result<(), Failure> {
        tokio::task::yield_now().await;
        let gone =
            tokio::time::timeout(std::time::Duration::ZERO, self.exec.client.hung_up()).await;
        if let Ok(lost) = gone {
            return Err(Failure::Client(lost.into()));
        }
        match self.exec.registration.kill.state() {
            Some(_) => Err(SqlError::interrupted().into()),
            None => Ok(()),
        }
    }
}
