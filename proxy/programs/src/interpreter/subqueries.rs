//! The locks of subqueries in SET, IF, RETURN and the arguments of CALL. InnoDB reads the latest rows
//! for them and share-locks those, at every isolation level, except in a function that a SELECT calls.

use crate::Host;
use shardline_router::shared_locks::with_shared_locks;

/// How the subqueries of expressions read. The outermost statement decides, apart from CALL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SubqueryReads {
    /// They read the latest rows, and lock them.
    Locking,
    /// They read the statement's snapshot.
    Snapshot,
}

/// Runs the query that evaluates an expression, with the locking clauses that it needs.
pub async fn with_subquery_locks<H: Host, T>(
    host: &mut H,
    query: &[u8],
    run: impl AsyncFnOnce(&mut H, &[u8]) -> T,
) -> T {
    let outer = host.programs_mut().begin_subqueries(SubqueryReads::Locking);
    let variables = host.variables();
    // Under autocommit the locks would end with the query.
    let locking = (outer != Some(SubqueryReads::Snapshot) && host.status().is_transactional)
        .then(|| with_shared_locks(query, variables.mode(), variables.state().database()));
    let result = run(host, locking.as_deref().unwrap_or(query)).await;
    host.programs_mut().end_subqueries(outer);
    result
}
