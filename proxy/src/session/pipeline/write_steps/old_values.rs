//! Runs a write by its usual plan, after reading the [old values](old_values) of its rows.

use super::host::SessionHost;
use crate::{
    execute::{
        statement::Statement,
        statement_context::{OldValues, StatementContext},
    },
    session::{Session, nested::ROWS_BYTES_MAX},
};
use shardline_error::failure::Failure;
use shardline_rowwise::{
    Request,
    old_values::{self, PreparedWrite},
};
use shardline_wire::connection::Overflow;

/// Returns false, having changed nothing, if the proxy must run the write's steps.
pub(super) async fn run(
    session: &mut Session,
    statement: Statement<'_>,
    request: Request<'_>,
) -> Result<bool, Failure> {
    let observed = session.exec.observed.clone();
    let is_pinned = session.exec.variables.pin_timestamp()?;
    let scope = session.begin_scope()?;
    let run = async {
        let mut host = SessionHost::new(session, &scope, request.statement);
        let prepared = old_values::prepare(&mut host, request).await;
        session.exec.diagnostics.clear();
        let Some(PreparedWrite { sql, may_be_staged }) = prepared? else { return Ok(None) };
        let old_values = if may_be_staged { OldValues::Reproducible } else { OldValues::Differing };
        let context = StatementContext { old_values, ..statement.context };
        // The response waits for the commit.
        let prepared = Statement { context, ..statement.written_as(&sql) };
        session.held(prepared, ROWS_BYTES_MAX, Overflow::Send).await.map(Some)
    };
    let done = run.await.map_err(Failure::from);
    let done = session.end_scope(scope, done).await;
    if is_pinned {
        session.exec.variables.unpin_timestamp();
    }
    session.exec.observed.counts_as(&observed);

    let Some(held) = done? else { return Ok(false) };
    session.exec.client.queue_held(&held);
    Ok(true)
}
