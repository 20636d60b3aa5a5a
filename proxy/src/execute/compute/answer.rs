//! Runs the client's statement on the compute node under the session's state. The response is
//! forwarded, except that the proxy rewrites the last packet: the compute node knows nothing of the
//! session's transaction.

use super::{
    super::single::{Attempt, ForwardedResponse, SingleRun, broken_off},
    scratch::ComputeConnection,
};
use crate::error::number;
use crate::{
    error::{
        SqlError,
        failure::{BackendFailure, Failure, server_error},
    },
    execute::Executor,
};
use bytes::Bytes;
use shardline_backend::state::SessionState;
use shardline_router::plan::InsertId;
use shardline_wire::{
    Capabilities, OkPacket,
    relay::{EndKind, ResponseSummary},
    response,
};

impl Executor {
    pub(super) async fn answer_from(
        &mut self,
        scratch: &mut ComputeConnection,
        run: SingleRun<'_>,
    ) -> Result<(), Failure> {
        let state = self.state_without_transaction();
        let sent = send(scratch, &state, &run).await;
        sent.map_err(|failure| scratch.failure(failure))?;
        let forwarded = match self.forward_answer(&mut scratch.connection, &run).await {
            Attempt::Answered(forwarded) => forwarded,
            Attempt::ServerError(error) => return Err(error.into()),
            Attempt::Lost(reason, sent) => {
                let failure = scratch.failure(BackendFailure::Lost(reason));
                return Err(broken_off(sent, failure));
            }
            Attempt::Client(lost) => return Err(lost.into()),
        };
        self.finish_compute_response(scratch, &run, forwarded).await
    }

    /// Returns the session state without its transaction-related settings.
    pub(crate) fn state_without_transaction(&self) -> SessionState {
        let mut state = self.state.clone();
        if state.variable("autocommit").is_some() {
            state.set_variable_default("autocommit");
        }
        state.set_next_transaction(None);
        state
    }

    async fn finish_compute_response(
        &mut self,
        scratch: &mut ComputeConnection,
        run: &SingleRun<'_>,
        forwarded: ForwardedResponse,
    ) -> Result<(), Failure> {
        let ForwardedResponse { end, held, error, .. } = forwarded;
        let failed = end.kind == EndKind::Err;
        if let Some(error) = &error {
            self.diagnostics.error(&server_error(error));
        }
        if let Some(payload) = held {
            self.queue_end(scratch.connection.capabilities(), run, &end, &payload)?;
        }
        self.client.flush(&self.registration.kill).await?;
        self.note_result(InsertId::None, run.traits.offset, &end);
        if failed {
            if run.traits.assigns_variables {
                let state =
                    self.unsure_of_variables(self.state_without_transaction(), run.outgoing.sql());
                scratch.connection.note_applied(state);
            }
            return Err(Failure::Forwarded);
        }
        let connection = &mut scratch.connection;
        if end.warnings > 0 {
            self.fetch_warnings(connection, end.warnings).await;
        }
        self.count_passed(connection, run.traits, &end).await;
        if run.traits.assigns_variables {
            let read = self.read_back_variables(&mut scratch.connection, run.outgoing.sql()).await;
            // The connection is now marked as having the full session state, but has only part.
            scratch.connection.note_applied(self.state_without_transaction());
            return read;
        }
        Ok(())
    }

    /// Queues the last packet of a response, with the session's status flags.
    pub(in crate::execute) fn queue_end(
        &mut self,
        capabilities: Capabilities,
        run: &SingleRun<'_>,
        end: &ResponseSummary,
        payload: &Bytes,
    ) -> Result<(), Failure> {
        if end.kind == EndKind::Err {
            self.client.connection.queue_packet(payload);
            return Ok(());
        }
        let rows = end.kind == EndKind::RowsEnd;
        let decoded = match rows {
            true => response::decode_rows_end(payload, capabilities),
            false => OkPacket::decode(payload, capabilities),
        };
        let mut ok = decoded.map_err(|error| {
            SqlError::internal(format!("cannot decode the response from a shard: {error}"))
        })?;
        ok.status = self.status(run.position);
        ok.warnings = ok.warnings.saturating_add(self.diagnostics.has(number::TABLE_COPIED).into());
        let capabilities = self.client.capabilities;
        self.client.connection.queue_with(|out| match rows {
            true => response::encode_rows_end(&ok, capabilities, out),
            false => ok.encode(capabilities, out),
        });
        Ok(())
    }
}

/// Applies `state` to the connection and sends the statement.
pub(crate) async fn send(
    scratch: &mut ComputeConnection,
    state: &SessionState,
    run: &SingleRun<'_>,
) -> Result<(), BackendFailure> {
    let connection = &mut scratch.connection;
    connection.apply(state).await?;
    let number = match run.outgoing.needs_preparation() {
        Some(sql) => connection.prepare(sql).await?.id,
        None => 0,
    };
    run.outgoing.queue(connection, number)?;
    connection.flush().await?;
    Ok(())
}
