//! What stored programs need of the session that runs them.

use crate::{
    RunningPrograms,
    cache::ProgramCache,
    frame::{Condition, Conversion, Frame},
    pushdown::Outputs,
    value::ResultFormat,
};
use shardline_backend::{TextResult, variables::Variables};
use shardline_error::{SqlError, failure::Failure};
use shardline_model::{catalog::Catalog, definer::Definer, er, id::ShardId};
use shardline_results::{answer::Protocol, diagnostics::Diagnostics, held::RowStream};
use shardline_router::plan::TableName;
use shardline_wire::column::ColumnDefinition;
use std::sync::Arc;

/// A client's session.
#[expect(async_fn_in_trait, reason = "it is never used as a trait object")]
pub trait Host {
    /// What has been checked of the statement that a query is a part of. By default, nothing.
    type Context: Copy + Default;
    /// Makes several statements as atomic as one.
    type Scope;

    /// Its variables.
    fn variables(&self) -> &Variables;
    /// The same, for a change.
    fn variables_mut(&mut self) -> &mut Variables;
    /// The programs that it is running.
    fn programs(&self) -> &RunningPrograms;
    /// The same, for a change.
    fn programs_mut(&mut self) -> &mut RunningPrograms;
    /// The warnings of its last statement.
    fn diagnostics(&mut self) -> &mut Diagnostics;
    /// Its proxy's cache.
    fn cache(&self) -> &Arc<ProgramCache>;
    /// Returns the current catalog snapshot.
    fn catalog(&self) -> Arc<Catalog>;
    /// The same with the session's temporary tables, if `sql` may use one.
    fn catalog_of(&self, sql: &[u8]) -> Arc<Catalog>;
    /// Returns what it is in the middle of.
    fn status(&self) -> SessionStatus;

    /// Refuses a routine that the current account, or the definer it runs as, may not execute.
    fn check_execute(&self, name: &TableName, definer: Option<&Definer>) -> Result<(), SqlError>;
    /// Has an account's privileges apply in place of the client's. Returns the previous one.
    fn set_definer(&mut self, definer: Option<String>) -> Option<String>;

    /// Runs a statement. Its result set goes to the client; its OK packet or error does not.
    async fn run_inside(&mut self, sql: &[u8], protocol: Protocol) -> Result<(), StepError>;
    /// Runs a statement of which the client gets nothing.
    async fn execute(&mut self, sql: &[u8]) -> Result<(), StepError>;
    /// Runs a query. Without a format, its rows are as the client would get them.
    async fn query(
        &mut self,
        sql: &[u8],
        format: Option<ResultFormat>,
        whole: Self::Context,
    ) -> Result<TextResult, StepError>;
    /// Runs a query whose result may be of any size.
    async fn open_rows(
        &mut self,
        sql: &[u8],
        format: ResultFormat,
        whole: Self::Context,
    ) -> Result<RowStream, StepError>;
    /// Runs a query that reads no rows of users, on a server that has the tables which it names.
    async fn query_any_shard(&mut self, sql: &[u8]) -> Result<TextResult, Failure>;
    /// Like [`Self::query_any_shard`], but never on an import's source.
    async fn query_own_shard(&mut self, sql: &[u8]) -> Result<TextResult, Failure>;
    /// Whether a statement calls a built-in function that has the name of a stored one.
    async fn calls_built_in_namesake(&self, sql: &[u8]) -> Result<bool, SqlError>;
    /// Returns the columns of a query, without running it.
    async fn describe(&mut self, sql: &[u8]) -> Result<Vec<ColumnDefinition>, Failure>;
    /// Creates conversion functions on a shard, outside any open transaction.
    async fn create_functions(&self, shard: ShardId, all: &[Conversion]) -> Result<(), SqlError>;
    /// Has one shard run a procedure's body; `None` if that is not possible now.
    async fn run_on_one_shard(
        &mut self,
        frame: &Frame,
        protocol: Protocol,
    ) -> Result<Option<Outputs>, StepError>;

    /// Begins a transaction, or sets a savepoint. With `has_snapshot`, its queries share one.
    fn begin_scope(&mut self, has_snapshot: bool) -> Result<Self::Scope, SqlError>;
    /// Keeps its changes if `done` is a success, and otherwise rolls them back.
    async fn end_scope<T>(
        &mut self,
        scope: Self::Scope,
        done: Result<T, Failure>,
    ) -> Result<T, Failure>;
    /// Begins the savepoint level of a trigger or function.
    fn enter_substatement(&mut self);
    /// Ends it.
    fn leave_substatement(&mut self);
    /// Yields and checks for KILL and disconnect, so that a loop without SQL statements can end.
    async fn check_interrupt(&mut self) -> Result<(), Failure>;

    /// Whether a handler may catch the error. A statement that has lost its transaction must end.
    /// So must one that may have committed: a handler would retry it, or report a rollback.
    fn can_continue_after(&self, error: &SqlError) -> bool {
        let status = self.status();
        !status.is_interrupted_by(error)
            && !error.may_have_committed()
            && (!status.is_in_statement || status.has_begun)
    }
}

/// What a session is in the middle of.
#[derive(Clone, Copy, Debug, Default)]
pub struct SessionStatus {
    /// Its statements run in a transaction.
    pub is_transactional: bool,
    /// That transaction has begun.
    pub has_begun: bool,
    /// Its statements are parts of one, and as atomic.
    pub is_in_statement: bool,
    /// A trigger or a function is running.
    pub is_in_substatement: bool,
    /// It has a temporary table.
    pub has_temporary_tables: bool,
    /// Its statement is being stopped.
    pub is_stopped: bool,
    /// That is due to KILL, and not to a deadlock.
    pub is_killed: bool,
}

impl SessionStatus {
    /// Whether the error comes from stopping the statement, which no handler may catch.
    pub fn is_interrupted_by(self, error: &SqlError) -> bool {
        error.number == er::QUERY_INTERRUPTED && self.is_stopped
    }
}

/// Why a nested statement or an instruction did not complete.
pub enum StepError {
    /// It raised a condition, which a handler may catch.
    Raised(Condition),
    /// The client's statement ends.
    Ended(Failure),
}

impl From<SqlError> for StepError {
    fn from(error: SqlError) -> Self {
        StepError::Raised(error.into())
    }
}

impl From<StepError> for Failure {
    fn from(stopped: StepError) -> Self {
        match stopped {
            StepError::Raised(condition) => condition.error.into(),
            StepError::Ended(failure) => failure,
        }
    }
}
