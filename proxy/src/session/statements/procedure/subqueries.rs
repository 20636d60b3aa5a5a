//! The locks of subqueries in SET, IF, RETURN and the arguments of CALL. InnoDB reads the latest rows
//! for them and share-locks those, at every isolation level, except in a function that a SELECT calls.

use crate::session::Session;
use shardline_router::shared_locks::with_shared_locks;

/// How the subqueries of expressions read. The outermost statement decides, apart from CALL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SubqueryReads {
    Locking,
    Snapshot,
}

/// Runs the query that evaluates an expression, with the locking clauses that it needs.
pub(crate) async fn evaluate<T>(
    session: &mut Session,
    query: &[u8],
    run: impl AsyncFnOnce(&mut Session, &[u8]) -> T,
) -> T {
    let outer = session.subquery_reads;
    let reads = *session.subquery_reads.get_or_insert(SubqueryReads::Locking);
    let exec = &session.exec;
    // Under autocommit the locks would end with the query.
    let locking = (reads == SubqueryReads::Locking && exec.transaction.is_transactional())
        .then(|| with_shared_locks(query, exec.mode, exec.state.database()));
    let result = run(session, locking.as_deref().unwrap_or(query)).await;
    session.subquery_reads = outer;
    result
}
