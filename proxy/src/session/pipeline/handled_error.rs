//! Inside a trigger or a stored function, a server has no savepoint for each statement. If a handler catches
//! the error of a write, the rows before the failed one stay, and so does what its triggers have done.

use super::write_steps::can_roll_back_all;
use crate::{execute::statement_context::StatementContext, session::Session};
use shardline_backend::state::SessionState;
use shardline_error::SqlError;
use shardline_model::er;
use shardline_programs::StepError;
use shardline_results::answer::Protocol;
use shardline_router::{
    write_plan::WritePlan,
    write_statement::{WriteBody, WriteStatement},
};

/// Repeats a statement that has failed and been rolled back, this time up to its failed row. `before` is the
/// state in which it began.
pub(in crate::session) async fn repeat(
    session: &mut Session,
    sql: &[u8],
    before: SessionState,
    error: SqlError,
) -> Result<(), StepError> {
    let is_one_change = |write: WriteStatement| matches!(write.body, WriteBody::Insert(it) if it.rows.len() == 1 && !it.replaces && it.table.triggers().is_empty());
    let catalog = session.exec.catalog_of(sql);
    let has_parts = !WriteStatement::of(sql, &session.view(), &catalog).is_none_or(is_one_change);
    let plan = has_parts.then(|| WritePlan::of(sql, &session.view(), &catalog)).flatten();
    drop(catalog);
    let is_uncaught = [er::LOCK_WAIT_TIMEOUT, er::STATEMENT_TIMEOUT].contains(&error.number);
    let Some(plan) = plan.filter(|_| !is_uncaught) else { return Err(error.into()) };
    if !can_roll_back_all(&session.exec, &plan).await {
        return Err(error.into());
    }

    *session.exec.state_mut() = before;
    let context = StatementContext { keeps_earlier_rows: true, ..StatementContext::default() };
    match session.response_in(sql, Protocol::Text, context).await {
        Err(StepError::Raised(it)) if it.error.number == er::NOT_SUPPORTED_YET => Err(error.into()),
        done => done.map(drop),
    }
}
