//! Runs the client's statement on the compute node under the session's state. The response is
//! forwarded, except that the proxy rewrites the last packet: the compute node knows nothing of the
//! session's transaction.

use super::{
    super::single::{Attempt, ForwardedResponse, SingleRun, broken_off},
    scratch::ComputeConnection,
};
use crate::execute::Executor;
use bytes::Bytes;
use shardline_backend::state::SessionState;
use shardline_error::{
    SqlError,
    failure::{BackendFailure, Failure, server_error},
};
use shardline_model::er;
use shardline_router::plan::InsertId;
use shardline_wire::{
    Capabilities, OkPacket,
    relay::{EndKind, ResponseSummary},
    response,
};

impl Executor {
    /// Forwards the response to [`ComputeConnection::send_statement`], except its last packet.
    pub(in crate::execute) async fn forward_from(
        &mut self,
        scratch: &mut ComputeConnection,
        run: &SingleRun<'_>,
        is_numbered: bool,
    ) -> Result<ForwardedResponse, Failure> {
        let attempt = match is_numbered {
            true => self.forward_answer(&mut scratch.connection, run).await,
            false => self.forward_renumbered(&mut scratch.connection, run).await,
        };
        match attempt {
            Attempt::Answered(forwarded) => {
                scratch.unread = 0;
                Ok(forwarded)
            }
            Attempt::ServerError(error) => Err(error.into()),
            Attempt::Lost(reason, sent) => {
                Err(broken_off(sent, scratch.failure(BackendFailure::Lost(reason))))
            }
            Attempt::Client(lost) => Err(lost.into()),
        }
    }

    /// Returns the session state without its transaction-related settings.
    pub(crate) fn state_without_transaction(&self) -> SessionState {
        let mut state = self.state().clone();
        if state.variable("autocommit").is_some() {
            state.set_variable_default("autocommit");
        }
        state.set_next_transaction(None);
        state
    }

    pub(super) async fn finish_compute_response(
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
            let read =
                self.read_back_after_response(&mut scratch.connection, run.outgoing.sql()).await;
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
            let is_killed = end.error.is_some_and(|(code, _)| code == er::QUERY_INTERRUPTED);
            match self.registration.kill.reason().filter(|_| is_killed) {
                Some(reason) => self.client.queue_error(&reason),
                None => self.client.connection().queue_packet(payload),
            }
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
        ok.last_insert_id = end.last_insert_id;
        ok.warnings = ok.warnings.saturating_add(self.diagnostics.has(er::TABLE_COPIED).into());
        ok.warnings = ok.warnings.saturating_add(self.governed.warnings().len() as u16);
        let capabilities = self.client.capabilities();
        self.client.connection().queue_with(|out| match rows {
            true => response::encode_rows_end(&ok, capabilities, out),
            false => ok.encode(capabilities, out),
        });
        Ok(())
    }
}
