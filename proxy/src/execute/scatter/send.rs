//! Sends the parts of a read: all at once, or shard by shard if they take locks. Statements that
//! lock their shards in the same order cannot deadlock with each other across shards.

use super::{Source, Sources};
use crate::execute::{
    Executor,
    lock_order::NO_WAIT,
    outgoing::Outgoing,
    transaction::{Access, branches::QueuedPreamble},
};
use shardline_backend::PooledConnection;
use shardline_error::failure::{BackendFailure, Failure};
use shardline_router::plan::ShardStatement;
use shardline_wire::relay::{EndKind, EndPacket, RequestKind, ResponseTracker};

/// Maximum bytes of a part's response that are buffered before the next shard is locked anyway.
const BUFFERED_MAX: usize = 4 << 20;

impl Executor {
    /// Sends the parts, which are in shard order. `outgoing` wraps each part's SQL, and `locks` says
    /// whether it has a locking clause.
    pub(in crate::execute) async fn send_parts<'a>(
        &mut self,
        parts: &'a [ShardStatement],
        outgoing: impl Fn(&'a [u8]) -> Outgoing<'a>,
        locks: bool,
    ) -> Result<Sources, Failure> {
        // Outside a transaction, each shard releases its locks without waiting for the others.
        let in_order = self.transaction.is_transactional()
            && (locks || self.transaction.reads_lock(self.state().is_serializable()));
        let no_wait = self.begin_locking(in_order && parts.len() > 1);
        let in_order = in_order && !no_wait;
        let connections = self.connections_of(parts).await?;
        let (mut sources, mut entries) = (Sources::default(), Vec::with_capacity(parts.len()));
        let mut taken = Ok(());
        for (index, (part, mut connection)) in parts.iter().zip(connections).enumerate() {
            if taken.is_err() {
                self.hold_or_release(connection);
                continue;
            }
            match self.send_part(&mut connection, outgoing(&part.sql), no_wait).await {
                Ok(entry) => entries.push((index, entry)),
                Err(failure) => taken = Err(self.lost_part(&mut connection, failure).await),
            }
            let (shard, ended, failed) = (connection.shard(), taken.is_err(), taken.is_err());
            sources.all.push(Source {
                shard,
                connection,
                warnings: 0,
                head_read: false,
                ended,
                failed,
            });
            if in_order
                && index + 1 < parts.len()
                && let Some((_, entry)) = entries.pop()
            {
                taken = Box::pin(self.await_locks(&mut sources, index, entry)).await;
            }
        }
        for (index, entry) in entries {
            taken = taken.and(self.read_part_entry(&mut sources.all[index], entry).await);
        }
        match taken {
            Ok(()) => Ok(sources),
            Err(failure) => {
                self.close_sources(sources, false).await?;
                Err(failure)
            }
        }
    }

    async fn send_part(
        &mut self,
        connection: &mut PooledConnection,
        outgoing: Outgoing<'_>,
        no_wait: bool,
    ) -> Result<QueuedPreamble, BackendFailure> {
        let Outgoing::Query(sql) = outgoing else {
            return self.send_entered(connection, Access::READ, outgoing).await;
        };
        let prefixed = no_wait.then(|| [NO_WAIT, sql].concat());
        self.send_batched(connection, Access::READ, None, prefixed.as_deref().unwrap_or(sql)).await
    }

    /// Returns a connection for each part. They are acquired in shard order, so that two statements
    /// never wait for each other's connections.
    pub(in crate::execute) async fn connections_of(
        &mut self,
        parts: &[ShardStatement],
    ) -> Result<Vec<PooledConnection>, Failure> {
        let mut order: Vec<usize> = (0..parts.len()).collect();
        order.sort_by_key(|part| parts[*part].shard);
        let mut connections = Vec::with_capacity(parts.len());
        for part in order {
            match self.connection(parts[part].shard).await {
                Ok(connection) => connections.push((part, connection)),
                Err(failure) => {
                    connections.into_iter().for_each(|(_, idle)| self.hold_or_release(idle));
                    return Err(failure);
                }
            }
        }
        connections.sort_by_key(|(part, _)| *part);
        Ok(connections.into_iter().map(|(_, connection)| connection).collect())
    }

    async fn read_part_entry(
        &mut self,
        source: &mut Source,
        entry: QueuedPreamble,
    ) -> Result<(), Failure> {
        let Err(failure) = self.read_entry(&mut source.connection, entry).await else {
            return Ok(());
        };
        (source.ended, source.failed) = (true, true);
        Err(self.lost_part(&mut source.connection, failure).await)
    }

    /// Waits until a part's whole response has arrived, and leaves it unread unless it is an error.
    async fn await_locks(
        &mut self,
        sources: &mut Sources,
        index: usize,
        entry: QueuedPreamble,
    ) -> Result<(), Failure> {
        self.read_part_entry(&mut sources.all[index], entry).await?;
        let capabilities = sources.all[index].connection.capabilities();
        let mut tracker =
            ResponseTracker::new(RequestKind::Query, capabilities, EndPacket::Forward);
        let mut seen = 0;
        // A malformed response is reported when it is read.
        while let Ok(progress) =
            tracker.feed(&sources.all[index].connection.wire().buffered()[seen..])
        {
            seen += progress.forward;
            if progress.complete && tracker.end().kind == EndKind::Err {
                loop {
                    self.read_packet(sources, index).await?;
                }
            }
            if progress.complete || seen > BUFFERED_MAX {
                break;
            }
            self.wait_for_parts(sources, index..index + 1).await?;
        }
        Ok(())
    }
}
