//! The locks of subqueries in SET, IF, RETURN and the arguments of CALL. InnoDB reads the latest rows
//! for them and share-locks those, at every isolation level, except in a function that a SELECT calls.

use crate::{Host, Interpreter, StepError};
use shardline_router::shared_locks::with_shared_locks;

/// How the subqueries of expressions read. The outermost statement decides, apart from CALL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SubqueryReads {
    /// They read the latest rows, and lock them.
    Locking,
    /// They read the statement's snapshot.
    Snapshot,
}

/// Runs the query that evaluates an expression, with the locks that it and its functions need. `context`
/// is that of its statement.
pub async fn with_subquery_locks<H: Host, T>(
    host: &mut H,
    (query, context): (&[u8], H::Context),
    run: impl AsyncFnOnce(&mut H, &[u8]) -> Result<T, StepError>,
) -> Result<T, StepError> {
    let outer = host.programs_mut().begin_subqueries(SubqueryReads::Locking);
    let variables = host.variables();
    // Under autocommit the locks would end with the query.
    let locking = (outer != Some(SubqueryReads::Snapshot) && host.status().is_transactional)
        .then(|| with_shared_locks(query, variables.mode(), variables.state().database()));
    let called = match &locking {
        Some(sql) => Box::pin(Interpreter::new(host).call_reading_functions(sql, context)).await,
        None => Ok(None),
    };
    let result = match called {
        Ok(called) => run(host, called.or(locking).as_deref().unwrap_or(query)).await,
        Err(stopped) => Err(stopped),
    };
    host.programs_mut().end_subqueries(outer);
    result
}
