//! Executes `Scatter` plans: the parts run on their shards concurrently, and their rows are merged
//! as a stream. Nothing is read from a shard until the merge needs it.

mod send;

use super::{
    Position,
    lock_order::NoWait,
    outgoing::{Outgoing, Parameters},
    relay::{FLUSH_BYTES, Interruption, interruption},
    statement::Statement,
    transaction::Access,
};
use crate::execute::Executor;
use bytes::Bytes;
use shardline_backend::{Cancellation, PooledConnection};
use shardline_error::{
    SqlError,
    failure::{BackendFailure, Failure, server_error},
};
use shardline_merge::{MergeError, MergeLimits, Merger, NeededSource, RowFormat, Step};
use shardline_model::id::ShardId;
use shardline_results::answer::{Protocol, header_packets};
use shardline_router::plan::Scatter;
use shardline_stats::Phase;
use shardline_wire::{
    ConnectionError, ErrPacket, OkPacket,
    column::{self, ColumnDefinition},
    relay::{EndKind, EndPacket, RequestKind, ResponseTracker},
    response::{self, ERR, OK},
};
use std::{future::poll_fn, ops::Range, task::Poll};

/// Maximum number of rows that a merge may keep in memory.
const ROWS_MAX: usize = 10_000_000;
/// Maximum number of rows fed to the merge from one part at a time.
const ROWS_AHEAD: usize = 256;
/// Maximum bytes of unneeded rows that are drained to keep a connection.
const DRAIN_BYTES_MAX: usize = 256 * 1024;

/// A shard's part of the statement.
struct Source {
    shard: ShardId,
    connection: PooledConnection,
    warnings: u16,
    /// Whether the column definitions have been read.
    head_read: bool,
    ended: bool,
    failed: bool,
}

/// All parts of a statement.
#[derive(Default)]
pub(super) struct Sources {
    all: Vec<Source>,
    /// KILL QUERY requests in flight. A connection is not reused until its kill completes, or the
    /// kill could hit the next statement.
    kills: Vec<Cancellation>,
    /// Whether the parts lock every row that they read. A transaction without a snapshot can send
    /// its lock check together with its commit.
    pub(super) opens_no_snapshot: bool,
}

impl Sources {
    pub(super) fn len(&self) -> usize {
        self.all.len()
    }

    /// Whether any part still has rows to read.
    pub(super) fn any_left(&self) -> bool {
        self.all.iter().any(|source| !source.ended)
    }

    /// Discards the parts' warnings so that the client does not see them.
    pub(super) fn forget_warnings(&mut self) {
        self.all.iter_mut().for_each(|source| source.warnings = 0);
    }
}

impl Executor {
    /// Runs a read on its shards and sends the merged rows.
    pub(crate) async fn run_scatter(
        &mut self,
        plan: &Scatter,
        statement: &Statement<'_>,
    ) -> Result<(), Failure> {
        let Statement { protocol, position, .. } = *statement;
        if plan.traits.writes {
            return Err(SqlError::internal("a scatter plan must not write").into());
        }
        let chosen = match (self.locate(plan.locator.as_deref(), &plan.parts).await?, &plan.choice)
        {
            (Some(rows), _) => Some(rows.narrow(&plan.parts, self.mode())),
            (None, Some(choice)) => Box::pin(self.narrow_read(choice, &plan.parts)).await?,
            (None, None) => None,
        };
        let parts = chosen.as_ref().unwrap_or(&plan.parts);
        self.step(|it| format!("read from {} and merge", it.shard_names(parts)));
        let prepared = with_parameters(plan, statement).filter(|_| chosen.is_none());
        let outgoing = |sql| prepared.unwrap_or_else(|| Outgoing::literal(sql, protocol, true));
        let mut sources = self.send_parts(parts, outgoing, plan.traits.locks).await?;
        sources.opens_no_snapshot = plan.traits.opens_no_snapshot;
        let phase = self.observed.enter(Phase::Merge);
        let merged = self.merge(plan, protocol, position, &mut sources).await;
        self.observed.enter(phase);
        let closed = self.close_sources(sources, merged.is_ok()).await;
        merged?;
        closed
    }

    /// Returns the client's error for a part that failed before or during its response.
    async fn lost_part(
        &mut self,
        connection: &mut PooledConnection,
        failure: BackendFailure,
    ) -> Failure {
        if let BackendFailure::Lost(_) = &failure {
            connection.poison();
        }
        Box::pin(self.lost(connection.shard(), Access::READ, failure)).await
    }

    async fn merge(
        &mut self,
        plan: &Scatter,
        protocol: Protocol,
        position: Position,
        sources: &mut Sources,
    ) -> Result<(), Failure> {
        let mut merger = self.open_merger(plan, protocol, sources).await?;
        self.client.confirm().await;
        if !self.transaction.is_transactional() {
            // Every shard has started to respond, so a later cutover cannot affect the result.
            self.running.release_catalog();
        }
        let visible = merger.visible_columns().unwrap_or_default();
        if let Some(result_checksum) = &mut self.running.checksum {
            result_checksum.columns(visible);
        }
        let header = header_packets(visible, self.client.capabilities(), self.status(position));
        let mut rows_sent = 0;
        // Until rows are sent to the client, the merge can fall back to a compute plan.
        let (mut first, mut bytes) = (Vec::new(), 0);
        while bytes < FLUSH_BYTES
            && let Some(row) = self.next_merged(&mut merger, sources).await?
        {
            bytes += row.len();
            // Copy the row so that its hidden columns, which may be long, are freed.
            first.push(if plan.merge.hidden > 0 { Bytes::copy_from_slice(&row) } else { row });
        }
        self.client.queue_all(&header);
        let mut first = first.into_iter();
        while let Some(row) = match first.next() {
            None => self.next_merged(&mut merger, sources).await.map_err(too_late)?,
            row => row,
        } {
            if let Some(result_checksum) = &mut self.running.checksum {
                match protocol {
                    Protocol::Text => result_checksum.add(&row),
                    Protocol::Binary => result_checksum.add_binary(&row),
                }
            }
            rows_sent += 1;
            self.governed.check_rows(rows_sent)?;
            self.client.connection().queue_packet(&row);
            if self.client.connection().unsent() >= FLUSH_BYTES {
                self.client.flush(&self.registration.kill).await?;
            }
        }
        self.values_mut().found_rows = merger.rows_passed() + rows_sent;
        self.observed.rows = rows_sent;
        self.values_mut().row_count = -1;
        let warnings = sources
            .all
            .iter()
            .map(|source| source.warnings)
            .fold(self.governed.warnings().len() as u16, u16::saturating_add);
        let ok = OkPacket { warnings, ..OkPacket::with_status(self.status(position)) };
        let capabilities = self.client.capabilities();
        self.client
            .connection()
            .queue_with(|out| response::encode_rows_end(&ok, capabilities, out));
        Ok(())
    }

    /// Creates a merger and reads the column definitions of all parts.
    pub(super) async fn open_merger(
        &mut self,
        plan: &Scatter,
        protocol: Protocol,
        sources: &mut Sources,
    ) -> Result<Merger, Failure> {
        let format = match protocol {
            Protocol::Text => RowFormat::Text,
            Protocol::Binary => RowFormat::Binary,
        };
        let bytes_max = self.shared.settings().config.limits.merge_bytes_max;
        let limits = MergeLimits { rows_max: ROWS_MAX, bytes_max };
        let mut merger = Merger::new(&plan.merge, format, sources.all.len(), limits)
            .within(&self.shared.settings().merging);
        for index in 0..sources.all.len() {
            let columns = self.read_head(sources, index).await?;
            merger.columns(index, &columns).map_err(|error| match error {
                // A NULL user variable keeps its last type, which can differ between connections.
                MergeError::ColumnsDiffer { .. } | MergeError::NeedsServer => {
                    SqlError::needs_fallback(error.to_string()).into()
                }
                error => merge_error(error),
            })?;
        }
        Ok(merger)
    }

    /// Returns the next merged row, or `None` at the end.
    pub(super) async fn next_merged(
        &mut self,
        merger: &mut Merger,
        sources: &mut Sources,
    ) -> Result<Option<Bytes>, Failure> {
        loop {
            let step = merger.step().map_err(|error| {
                match matches!(error, MergeError::NotSorted { .. })
                    || (merger.depends_on_order() && is_too_large(&error))
                {
                    true => SqlError::needs_fallback(error.to_string()).into(),
                    false => merge_error(error),
                }
            });
            match step? {
                Step::Row(row) => return Ok(Some(row)),
                Step::Need(wanted) => self.feed(sources, merger, wanted).await?,
                Step::Done => return Ok(None),
            }
        }
    }

    /// Reads the column definitions that start a part's response.
    pub(super) async fn read_head(
        &mut self,
        sources: &mut Sources,
        index: usize,
    ) -> Result<Vec<ColumnDefinition>, Failure> {
        let head = self.read_packet(sources, index).await?;
        if head.first() == Some(&OK) {
            return Err(SqlError::internal("a shard returned no result set for a read").into());
        }
        let decoded = column::decode_count(&head);
        let count = self.decoded(sources, index, decoded).await?;
        let mut columns = Vec::with_capacity(count);
        for _ in 0..count {
            let payload = self.read_packet(sources, index).await?;
            let decoded = ColumnDefinition::decode(&payload);
            columns.push(self.decoded(sources, index, decoded).await?);
        }
        if !sources.all[index].connection.capabilities().deprecate_eof() {
            self.read_packet(sources, index).await?;
        }
        sources.all[index].head_read = true;
        Ok(columns)
    }

    /// Feeds buffered rows to the merge, waiting for some if there are none.
    async fn feed(
        &mut self,
        sources: &mut Sources,
        merger: &mut Merger,
        wanted: NeededSource,
    ) -> Result<(), Failure> {
        let parts = match wanted {
            NeededSource::Source(index) => index..index + 1,
            NeededSource::Any => 0..sources.all.len(),
        };
        loop {
            let mut fed = false;
            for index in parts.clone() {
                for _ in 0..ROWS_AHEAD {
                    let Some(payload) = self.try_packet(sources, index).await? else { break };
                    fed = true;
                    match self.row_or_end(sources, index, payload).await? {
                        Some(row) => merger.push(index, row).map_err(merge_error)?,
                        None => merger.end(index).map_err(merge_error)?,
                    }
                }
            }
            if fed {
                return Ok(());
            }
            self.wait_for_parts(sources, parts.clone()).await?;
        }
    }

    /// Returns a part's next packet if it is buffered. An ERR packet fails the statement.
    pub(super) async fn try_packet(
        &mut self,
        sources: &mut Sources,
        index: usize,
    ) -> Result<Option<Bytes>, Failure> {
        if sources.all[index].ended {
            return Ok(None);
        }
        match sources.all[index].connection.wire().try_read_packet() {
            Ok(Some(payload)) => self.row_or_error(sources, index, payload).map(Some),
            Ok(None) => Ok(None),
            Err(error) => Err(self.broken_part(sources, index, error).await),
        }
    }

    /// Waits for data from any of `parts`, while watching for a client disconnect or KILL.
    pub(super) async fn wait_for_parts(
        &mut self,
        sources: &mut Sources,
        parts: Range<usize>,
    ) -> Result<(), Failure> {
        let phase = self.observed.enter(Phase::Shards);
        loop {
            let all = &mut sources.all;
            let received = poll_fn(|cx| {
                for index in parts.clone() {
                    let source = &mut all[index];
                    if source.ended {
                        continue;
                    }
                    if let Poll::Ready(read) = source.connection.wire().poll_read_some(cx) {
                        return Poll::Ready((index, read));
                    }
                }
                Poll::Pending
            });
            tokio::select! {
                biased;
                (index, read) = received => {
                    let error = match read {
                        Ok(1..) => {
                            self.observed.enter(phase);
                            return Ok(());
                        }
                        Ok(0) => ConnectionError::Closed,
                        Err(error) => error,
                    };
                    return Err(self.broken_part(sources, index, error).await);
                }
                event = interruption(
                    &mut self.client,
                    &self.registration.kill,
                    sources.kills.is_empty(),
                ) => match event {
                    Interruption::Query => self.kill_parts(sources),
                    Interruption::Lost(lost) => return Err(lost.into()),
                },
            }
        }
    }

    /// Returns the packet if it is a row, or `None` if it ends the part's result.
    pub(super) async fn row_or_end(
        &mut self,
        sources: &mut Sources,
        index: usize,
        payload: Bytes,
    ) -> Result<Option<Bytes>, Failure> {
        let capabilities = sources.all[index].connection.capabilities();
        if !response::ends_rows(&payload, capabilities) {
            self.count_rows(1);
            self.observed.rows_fetched += 1;
            return Ok(Some(payload));
        }
        let decoded = response::decode_rows_end(&payload, capabilities);
        let end = self.decoded(sources, index, decoded).await?;
        let source = &mut sources.all[index];
        source.ended = true;
        self.observed.answered(self.shared.pools.home(source.shard));
        source.warnings = end.warnings;
        source.connection.response_ended(end.status);
        Ok(None)
    }

    async fn decoded<T>(
        &mut self,
        sources: &mut Sources,
        index: usize,
        decoded: Result<T, shardline_wire::DecodeError>,
    ) -> Result<T, Failure> {
        match decoded {
            Ok(value) => Ok(value),
            Err(error) => {
                let source = &mut sources.all[index];
                (source.ended, source.failed) = (true, true);
                let failure = BackendFailure::Lost(error.to_string());
                Err(self.lost_part(&mut source.connection, failure).await)
            }
        }
    }

    /// Reads a part's next packet. An ERR packet fails the statement.
    async fn read_packet(&mut self, sources: &mut Sources, index: usize) -> Result<Bytes, Failure> {
        loop {
            match sources.all[index].connection.wire().try_read_packet() {
                Ok(Some(payload)) => return self.row_or_error(sources, index, payload),
                Ok(None) => self.wait_for_parts(sources, index..index + 1).await?,
                Err(error) => return Err(self.broken_part(sources, index, error).await),
            }
        }
    }

    fn row_or_error(
        &self,
        sources: &mut Sources,
        index: usize,
        payload: Bytes,
    ) -> Result<Bytes, Failure> {
        if payload.first() != Some(&ERR) {
            return Ok(payload);
        }
        let source = &mut sources.all[index];
        (source.ended, source.failed) = (true, true);
        source.connection.response_failed();
        Err(match ErrPacket::decode(&payload) {
            Ok(error) => server_error(&error).into(),
            Err(error) => SqlError::internal(error.to_string()).into(),
        })
    }

    async fn broken_part(
        &mut self,
        sources: &mut Sources,
        index: usize,
        error: ConnectionError,
    ) -> Failure {
        let source = &mut sources.all[index];
        (source.ended, source.failed) = (true, true);
        let failure = BackendFailure::Lost(error.to_string());
        self.lost_part(&mut source.connection, failure).await
    }

    fn kill_parts(&self, sources: &mut Sources) {
        for source in sources.all.iter().filter(|source| !source.ended) {
            let pools = self.shared.pools.clone();
            sources.kills.push(Cancellation::start(
                pools,
                source.shard,
                source.connection.thread_id(),
            ));
        }
    }

    /// Releases the connections. Unread rows are drained if they are few or the connection belongs
    /// to a transaction; otherwise the connection is closed.
    pub(super) async fn close_sources(
        &mut self,
        mut sources: Sources,
        succeeded: bool,
    ) -> Result<(), Failure> {
        let mut outcome = Ok(());
        let transactional = self.transaction.is_transactional();
        let may_wait = self.running.no_wait != NoWait::Used;
        if !succeeded && transactional && may_wait && sources.kills.is_empty() {
            self.kill_parts(&mut sources);
        }
        let killed = !sources.kills.is_empty();
        for kill in sources.kills {
            kill.finish().await;
        }
        for mut source in sources.all {
            if !transactional && (killed || (!succeeded && !source.ended)) {
                // The pool closes the connection and stops its running statement.
                if source.ended {
                    source.connection.poison();
                }
                continue;
            }
            if !source.ended {
                let bytes_max = if transactional { usize::MAX } else { DRAIN_BYTES_MAX };
                match drain(&mut source.connection, source.head_read, bytes_max).await {
                    Ok(failed) => source.failed = failed,
                    Err(()) => {
                        source.connection.poison();
                        let failure = BackendFailure::Lost("its response was abandoned".into());
                        if self.transaction.is_branch(source.shard) {
                            outcome = Err(self.lost(source.shard, Access::READ, failure).await);
                        }
                        continue;
                    }
                }
            }
            if source.warnings > 0 && succeeded {
                self.fetch_warnings(&mut source.connection, source.warnings).await;
            }
            let access = Access { opens_snapshot: !sources.opens_no_snapshot, ..Access::READ };
            outcome = outcome.and(self.leave(source.connection, access, source.failed).await);
        }
        outcome
    }
}

/// Returns an execution of the plan's parameterized statement, if it has a usable one.
fn with_parameters<'a>(plan: &'a Scatter, statement: &Statement<'a>) -> Option<Outgoing<'a>> {
    let (prepared, Parameters { types, values, long }) =
        (plan.prepared.as_ref()?, statement.parameters);
    let (types, values) = (types.get(..prepared.parameters)?, values.get(..prepared.parameters)?);
    let parameters = Parameters { types, values, long };
    let fits = statement.protocol == Protocol::Binary && long.is_none();
    fits.then_some(Outgoing::Execute { sql: &prepared.sql, parameters })
}

/// Reads a response to its end and returns whether it was an error.
pub(super) async fn drain(
    connection: &mut PooledConnection,
    head_read: bool,
    bytes_max: usize,
) -> Result<bool, ()> {
    let capabilities = connection.capabilities();
    let request = if head_read { RequestKind::Fetch } else { RequestKind::Query };
    let mut tracker = ResponseTracker::new(request, capabilities, EndPacket::Forward);
    let mut bytes = 0;
    loop {
        let progress = tracker.feed(connection.wire().buffered()).map_err(|_| ())?;
        connection.wire().consume(progress.forward);
        bytes += progress.forward;
        if progress.complete {
            let failed = tracker.end().kind == EndKind::Err;
            match failed {
                true => connection.response_failed(),
                false => connection.response_ended(tracker.end().status),
            }
            return Ok(failed);
        }
        if bytes > bytes_max {
            return Err(());
        }
        match connection.wire().read_some().await {
            Ok(0) | Err(_) => return Err(()),
            Ok(_) => {}
        }
    }
}

fn too_late(failure: Failure) -> Failure {
    match failure {
        Failure::Sql(error) if error.is_fallback() => SqlError::internal(format!(
            "{}. Hint: servers sort long strings by a prefix only; use ORDER BY LEFT(column, 200)",
            error.message_text()
        ))
        .into(),
        failure => failure,
    }
}

fn is_too_large(error: &MergeError) -> bool {
    use MergeError::{NeedsServer, NoRoom, TooManyBytes, TooManyRows};
    matches!(error, TooManyRows { .. } | TooManyBytes { .. } | NoRoom | NeedsServer)
}

fn merge_error(error: MergeError) -> Failure {
    if is_too_large(&error) {
        let text = format!(
            "{error}. Hint: narrow the statement with WHERE or LIMIT, or raise \
             limits.merge_bytes_max"
        );
        return SqlError::result_too_large(text).into();
    }
    SqlError::internal(error.to_string()).into()
}
