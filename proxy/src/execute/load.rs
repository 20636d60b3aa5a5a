//! Distributes a client's LOAD DATA file: each shard requests a file and receives its own lines.

use super::write::{AnsweredPart, SentPart};
use crate::execute::Executor;
use bytes::Bytes;
use futures_util::future::join_all;
use shardline_backend::{BackendError, PooledConnection};
use shardline_error::failure::{BackendFailure, ClientLost, server_error};
use shardline_model::id::ShardId;
use shardline_txn_driver::open::BackendThread;
use shardline_wire::{
    ErrPacket,
    response::{ERR, LOCAL_INFILE},
};
use std::{collections::BTreeMap, sync::Arc};

/// Bytes of lines per packet; below any server's packet limit.
const PACKET_BYTES: usize = 64 * 1024;

/// The lines of a file, split by shard.
#[derive(Debug, Default)]
pub(crate) struct LinesByShard(BTreeMap<ShardId, Portion>);

/// The lines destined for one shard.
#[derive(Clone, Debug, Default)]
pub(crate) struct Portion {
    /// The lines, as sent.
    pub(crate) text: Bytes,
    /// The number of each line in the client's file.
    pub(crate) numbers: Arc<[u64]>,
}

impl LinesByShard {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn get(&self, shard: ShardId) -> Option<&Portion> {
        self.0.get(&shard)
    }

    pub(crate) fn insert(&mut self, shard: ShardId, portion: Portion) {
        self.0.insert(shard, portion);
    }
}

impl Executor {
    /// Waits for each shard's file request, then sends all shards their lines concurrently. Failed
    /// parts move to `answered`; the others are returned with their responses pending.
    pub(super) async fn distribute_lines<'a>(
        &mut self,
        running: Vec<SentPart<'a>>,
        answered: &mut Vec<AnsweredPart<'a>>,
        scans: &LinesByShard,
    ) -> Result<Vec<SentPart<'a>>, ClientLost> {
        let mut asking = Vec::with_capacity(running.len());
        for mut part in running {
            match self.read_request(&mut part).await? {
                Ok(()) => asking.push(part),
                Err(failure) => {
                    let SentPart { sql, connection, .. } = part;
                    answered.push(AnsweredPart { sql, connection, answer: Err(failure) });
                }
            }
        }
        // User variables keep the last line's values, so its shard is read back last.
        asking.sort_by_key(|part| {
            scans.get(part.connection.shard()).and_then(|portion| portion.numbers.last().copied())
        });
        let places: Vec<BackendThread> =
            asking.iter().map(|part| place(&part.connection)).collect();
        let sent = join_all(asking.iter_mut().map(|part| {
            let text = scans.get(part.connection.shard()).map(|portion| portion.text.clone());
            send_lines(&mut part.connection, text.unwrap_or_default())
        }));
        // A killed statement still reads the rest of the file before returning its error.
        let (sent, _) = self.working(&places, sent).await?;
        let mut given = Vec::with_capacity(asking.len());
        for (part, sent) in asking.into_iter().zip(sent) {
            match sent {
                Ok(()) => given.push(part),
                Err(error) => {
                    let SentPart { sql, connection, .. } = part;
                    answered.push(AnsweredPart { sql, connection, answer: Err(error.into()) });
                }
            }
        }
        Ok(given)
    }

    /// Reads the responses to a part's preamble, then the server's file request.
    async fn read_request(
        &mut self,
        part: &mut SentPart<'_>,
    ) -> Result<Result<(), BackendFailure>, ClientLost> {
        let entry = std::mem::take(&mut part.entry);
        let connection = &mut part.connection;
        match self.read_entry(connection, entry).await {
            Ok(()) => self.read_file_request(connection).await,
            Err(failure) => Ok(Err(failure)),
        }
    }

    /// Reads the response to LOAD DATA LOCAL, which must be a file request.
    pub(super) async fn read_file_request(
        &mut self,
        connection: &mut PooledConnection,
    ) -> Result<Result<(), BackendFailure>, ClientLost> {
        let place = place(connection);
        let (payload, _) = self.working(&[place], connection.wire().read_packet()).await?;
        let payload = match payload {
            Ok(payload) => payload,
            Err(error) => return Ok(Err(connection.fail_with_io_error(error).into())),
        };
        Ok(match payload.first() {
            Some(&LOCAL_INFILE) => Ok(()),
            Some(&ERR) => {
                connection.response_failed();
                match ErrPacket::decode(&payload) {
                    Ok(error) => Err(BackendFailure::Told(server_error(&error))),
                    Err(error) => Err(connection.unreadable(error).into()),
                }
            }
            _ => Err(connection.unexpected("expected a LOCAL INFILE request").into()),
        })
    }
}

fn place(connection: &PooledConnection) -> BackendThread {
    BackendThread { shard: connection.shard(), thread: connection.thread_id() }
}

/// Sends the file, terminated by an empty packet.
async fn send_lines(connection: &mut PooledConnection, text: Bytes) -> Result<(), BackendError> {
    for packet in text.chunks(PACKET_BYTES) {
        connection.wire().queue_packet(packet);
        connection.flush().await?;
    }
    connection.wire().queue_packet(b"");
    connection.flush().await
}
