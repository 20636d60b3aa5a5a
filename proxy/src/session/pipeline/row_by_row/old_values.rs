//! Runs a write by its usual plan, after reading the [old values](old_values) of its rows.

use super::host::SessionHost;
use crate::{
    error::failure::Failure,
    execute::statement::Statement,
    session::{Session, statements::procedure::inner::ROWS_BYTES_MAX},
};
use shardline_model::catalog::Catalog;
use shardline_router::write_statement::WriteStatement;
use shardline_rowwise::{
    Settings,
    old_values::{self, PreparedWrite},
};
use shardline_wire::connection::Overflow;

/// What is known of the generated values that the running write replaces.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum OldValues {
    #[default]
    Unread,
    /// Some are from another time zone.
    Differing,
    /// A staged write may compute them again.
    Reproducible,
}

/// Returns false, having changed nothing, if the write must run row by row.
pub(super) async fn run(
    session: &mut Session,
    statement: Statement<'_>,
    write: &WriteStatement,
    catalog: &Catalog,
    settings: Settings,
) -> Result<bool, Failure> {
    let observed = session.exec.observed.clone();
    let is_pinned = session.exec.pin_timestamp()?;
    let scope = session.begin_scope()?;
    let run = async {
        let mut host = SessionHost::new(session, &scope);
        let prepared =
            old_values::prepare(&mut host, catalog, settings, write, statement.sql).await;
        session.exec.diagnostics.clear();
        let Some(PreparedWrite { sql, may_be_staged }) = prepared? else { return Ok(None) };
        session.row_by_row.old_values =
            if may_be_staged { OldValues::Reproducible } else { OldValues::Differing };
        // The response waits for the commit.
        let held = session.held(statement.written_as(&sql), ROWS_BYTES_MAX, Overflow::Send).await;
        session.row_by_row.old_values = OldValues::Unread;
        held.map(Some)
    };
    let done = run.await.map_err(Failure::from);
    let done = session.end_scope(scope, done).await;
    if is_pinned {
        session.exec.unpin_timestamp();
    }
    session.exec.observed.counts_as(&observed);

    let Some(held) = done? else { return Ok(false) };
    session.exec.client.connection.queue_raw(&held.packets);
    session.exec.client.connection.set_sequence(held.sequence);
    Ok(true)
}
