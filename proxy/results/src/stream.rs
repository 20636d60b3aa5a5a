//! Streams the result of one of the proxy's internal queries row by row.

use bytes::Bytes;
use shardline_backend::BackendConnection;
use shardline_error::failure::{BackendFailure, server_error};
use shardline_wire::{
    ErrPacket, column,
    command::Command,
    response::{self, ERR},
};

/// Sends a query and reads its response up to the first row.
pub async fn open_rows(
    connection: &mut BackendConnection,
    sql: &str,
) -> Result<(), BackendFailure> {
    let sql = sql.as_bytes();
    connection.response_begins().queue_with(|out| Command::Query(sql).encode(out));
    connection.flush().await?;
    skip_columns(connection).await
}

/// Reads the response to a query up to its first row.
pub async fn skip_columns(connection: &mut BackendConnection) -> Result<(), BackendFailure> {
    let head = packet(connection).await?;
    let count = column::decode_count(&head);
    let count = count.map_err(|error| BackendFailure::Lost(error.to_string()))?;
    let ends = usize::from(!connection.capabilities().deprecate_eof());
    for _ in 0..count + ends {
        packet(connection).await?;
    }
    Ok(())
}

/// Returns the next row, or `None` at the end.
pub async fn next_row(connection: &mut BackendConnection) -> Result<Option<Bytes>, BackendFailure> {
    let payload = packet(connection).await?;
    let capabilities = connection.capabilities();
    if !response::ends_rows(&payload, capabilities) {
        return Ok(Some(payload));
    }
    let end = response::decode_rows_end(&payload, capabilities);
    let end = end.map_err(|error| BackendFailure::Lost(error.to_string()))?;
    connection.response_ended(end.status);
    Ok(None)
}

async fn packet(connection: &mut BackendConnection) -> Result<Bytes, BackendFailure> {
    let payload = connection.wire().read_packet().await;
    let payload = payload.map_err(|error| BackendFailure::Lost(error.to_string()))?;
    if payload.first() != Some(&ERR) {
        return Ok(payload);
    }
    connection.response_failed();
    Err(match ErrPacket::decode(&payload) {
        Ok(error) => BackendFailure::Told(server_error(&error)),
        Err(error) => BackendFailure::Lost(error.to_string()),
    })
}
