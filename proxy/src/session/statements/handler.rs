//! Connects HANDLER statements to the session; see [`shardline_rowwise::handler`].

use crate::{execute::Position, session::Session};
use shardline_ddl::shard::definition::texts;
use shardline_error::failure::Failure;
use shardline_results::answer::{Protocol, Table};
use shardline_rowwise::handler::Step;

/// Runs a HANDLER statement and responds to the client.
pub(super) async fn run(
    session: &mut Session,
    sql: &[u8],
    protocol: Protocol,
    position: Position,
) -> Result<(), Failure> {
    let view = (session.exec.mode(), session.exec.state().database());
    let step = session.handlers.begin(sql, view, &session.exec.catalog())?;
    match step {
        Step::Done => {}
        Step::Open(opening, [check, indexes]) => {
            session.rows(check.as_bytes()).await?;
            let rows = texts(session.rows(indexes.as_bytes()).await?);
            session.handlers.open(opening, rows);
        }
        Step::Read(reading, query) => {
            let mut table = Table::from(session.rows_as_shown(&query).await?);
            let shown = table.columns.len() - session.handlers.read(reading, &table.rows);
            table.columns.truncate(shown);
            table.rows.iter_mut().for_each(|row| row.truncate(shown));
            return session.exec.answer_table(&table, protocol, position);
        }
    }
    session.exec.values_mut().row_count = 0;
    session.answer_ok_at(position)
}
