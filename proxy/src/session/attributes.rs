//! Query attributes. They are not forwarded to shards; `traceparent` links a statement to a trace.

use super::Session;
use bytes::Bytes;
use shardline_error::SqlError;
use shardline_wire::{
    DecodeError,
    attributes::{QueryAttributes, split_execute},
    command::Command,
    connection::Payload,
};

const TRACE: &str = "traceparent";

impl Session {
    /// Strips the query attributes from a command.
    ///
    /// # Errors
    /// The packet is malformed, so the start of the SQL text is unknown.
    pub(super) fn take_attributes(&mut self, command: &mut Payload) -> Result<(), SqlError> {
        let attributes = match Command::decode(command) {
            Ok(Command::Query(_)) => command.take_query_attributes(),
            Ok(Command::StmtExecute { statement_id, .. }) => {
                self.executed_with(statement_id, command)
            }
            _ => return Ok(()),
        };
        let attributes = attributes.map_err(|_| SqlError::malformed_packet("query attributes"))?;
        for (name, value) in attributes {
            if &*name == TRACE {
                self.exec.shared.statistics.set_trace(&mut self.exec.observed, &value);
            }
        }
        Ok(())
    }

    fn executed_with(
        &mut self,
        id: u32,
        command: &mut Payload,
    ) -> Result<QueryAttributes, DecodeError> {
        // An unknown statement id is reported at execution.
        let Ok(prepared) = self.statements.get_mut(id, "") else { return Ok(Vec::new()) };
        let parameters = prepared.parameters;
        let (plain, attributes) =
            split_execute(command, parameters, &mut prepared.sent, &prepared.long)?;
        *command = Payload::from(Bytes::from(plain));
        Ok(attributes)
    }
}
