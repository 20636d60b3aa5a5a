//! Gives [`shardline_ddl`] its access to a session.

use crate::{
    cluster::peers::PEER_USER,
    execute::{Executor, statement_context::StatementContext},
    session::Session,
};
use shardline_backend::{TextResult, state::SessionState};
use shardline_ddl::{Cluster, DdlExecutor, DdlSession};
use shardline_error::failure::Failure;
use shardline_model::{catalog::Catalog, definer::Definer, id::ShardId};
use shardline_registry::Registration;
use shardline_results::diagnostics::Diagnostics;
use shardline_router::{definer::Clauses, lexer::SqlMode, plan::LockedTable};
use shardline_wire::OkPacket;
use std::sync::Arc;
use tokio::sync::RwLockReadGuard;

impl DdlExecutor for Executor {
    fn cluster(&self) -> &Arc<Cluster> {
        &self.shared.ddl
    }

    fn registration(&self) -> &Registration {
        &self.registration
    }

    fn mode(&self) -> SqlMode {
        self.mode()
    }

    fn state(&self) -> &SessionState {
        self.state()
    }

    fn state_mut(&mut self) -> &mut SessionState {
        self.state_mut()
    }

    fn diagnostics(&mut self) -> &mut Diagnostics {
        &mut self.diagnostics
    }

    fn push_note(&mut self, number: u16, text: impl Into<Vec<u8>>) {
        self.push_note(number, text);
    }

    async fn on_shard(&mut self, shard: ShardId, sql: &[u8]) -> Result<OkPacket, Failure> {
        self.on_shard(shard, sql).await
    }

    async fn query_shard(&mut self, shard: ShardId, sql: &str) -> Result<TextResult, Failure> {
        self.query_shard(shard, sql).await
    }

    async fn await_interruptibly<T>(
        &mut self,
        wait: impl Future<Output = T>,
    ) -> Result<T, Failure> {
        self.await_interruptibly(wait).await
    }

    async fn await_while_connected<T>(
        &mut self,
        wait: impl Future<Output = T>,
    ) -> Result<T, Failure> {
        self.await_while_connected(wait).await
    }

    async fn begin_schema_change<'c>(
        &mut self,
        cluster: &'c Cluster,
    ) -> Result<(RwLockReadGuard<'c, ()>, Arc<Catalog>), Failure> {
        self.begin_schema_change(cluster).await
    }
}

impl DdlSession for Session {
    type Executor = Executor;

    fn exec(&self) -> &Executor {
        &self.exec
    }

    fn exec_mut(&mut self) -> &mut Executor {
        &mut self.exec
    }

    fn current_user(&self) -> &str {
        self.current_user()
    }

    fn is_internal(&self) -> bool {
        self.user == PEER_USER
    }

    fn definer_of(&self, clauses: Clauses) -> Option<Definer> {
        self.definer_of(clauses)
    }

    fn has_table_lock(&self) -> bool {
        self.table_lock.is_some()
    }

    async fn lock_tables(&mut self, tables: &[LockedTable]) -> Result<(), Failure> {
        self.lock_tables(tables, false, None).await
    }

    async fn unlock_tables(&mut self) -> Result<(), Failure> {
        self.unlock_tables().await
    }

    async fn query(&mut self, sql: &str) -> Result<TextResult, Failure> {
        let context = StatementContext::default().checked();
        let found = Box::pin(self.rows_for(sql.as_bytes(), context)).await;
        self.exec.commit_implicitly().await?;
        self.sync_entered_shards();
        Ok(found?)
    }

    fn forget_sequences(&self) {
        let catalog = self.exec.catalog();
        self.exec.shared.sequences.retain(|table| catalog.table_by_id(table).is_some());
    }
}
