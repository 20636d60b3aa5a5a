//! Rows are copied in UTC, but a generated column such as `DATE(timestamp)` must be computed in the
//! session's time zone, both on the compute node and on the shards.

use crate::execute::compute::scratch::ComputeConnection;
use shardline_backend::state::SessionState;
use shardline_error::{SqlError, failure::Failure};
use shardline_model::sql::quote_identifier;
use shardline_router::plan::{ColumnCodec, StagedWrite};

/// Whether the statement changes a table with such a column. MariaDB computes it for DELETE too.
pub(super) fn matters(plan: &StagedWrite) -> bool {
    plan.outcomes.iter().any(|outcome| outcome.recompute.is_some())
}

/// Gives `state` the time zone of `session`.
pub(super) fn adopt(state: &mut SessionState, session: &SessionState) -> Result<(), SqlError> {
    state.set_variable_default("time_zone");
    let Some(zone) = session.variable("time_zone") else { return Ok(()) };
    state.set_variable("time_zone", zone.clone()).map_err(|it| SqlError::internal(it.to_string()))
}

/// Switches the compute node to the session's zone, if a written table has such a column.
pub(super) fn enter(
    plan: &StagedWrite,
    scratch: &mut ComputeConnection,
    session: &SessionState,
) -> Result<(), Failure> {
    if !matters(plan) {
        return Ok(());
    }
    let mut state = scratch.filling_state(false, session)?;
    adopt(&mut state, session)?;
    scratch.defer_state(&state)
}

/// Fails if a timestamp cannot be written in the session's zone.
pub(super) async fn check_writable(
    plan: &StagedWrite,
    scratch: &mut ComputeConnection,
) -> Result<(), Failure> {
    for (number, outcome) in plan.outcomes.iter().enumerate().filter(|(_, it)| it.index.is_none()) {
        let (rows, columns): (_, Vec<_>) = match (&outcome.new, &outcome.keep) {
            (Some(_), _) => {
                (scratch.name_of_copy(&outcome.table)?, outcome.columns.iter().collect())
            }
            (None, Some(_)) => (
                super::old_rows_table(outcome, number),
                outcome.key.iter().map(|it| &it.column).collect(),
            ),
            (None, None) => continue,
        };
        for column in columns.into_iter().filter(|it| it.codec == ColumnCodec::Timestamp) {
            let name = quote_identifier(&column.name);
            let sql = format!(
                "SELECT 1 FROM {rows} WHERE UNIX_TIMESTAMP({name}) <> UNIX_TIMESTAMP(CONCAT({name})) LIMIT 1"
            );
            if !scratch.query(&sql).await?.rows.is_empty() {
                let reason = format!(
                    "a generated column depends on the time zone, and a value of {name} is in the \
                     hour that occurs twice at the end of daylight saving time"
                );
                return Err(SqlError::not_supported(
                    reason,
                    "SET time_zone to a UTC offset for those rows",
                )
                .into());
            }
        }
    }
    Ok(())
}
