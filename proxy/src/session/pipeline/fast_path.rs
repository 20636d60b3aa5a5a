//! The fast path, which nearly all statements of a busy session take: the statement targets one
//! shard, an idle connection already has the session's state, and the response is forwarded
//! unchanged. It waits only on sockets. A statement that needs more continues on the slow path.

use crate::{
    execute::{
        Position,
        relay::{ActiveRelay, FastPathResult, Relay, RelayFailure, RelayProgress},
        single::{Attempt, SingleRun, awaits_confirmation, is_beyond_rows},
        statement::{Statement, outgoing},
        transaction::{Access, BranchAction, BranchStatus, write_set::WriteSetEntry},
    },
    session::Session,
};
use shardline_backend::PooledConnection;
use shardline_error::failure::{BackendFailure, Failure, server_error};
use shardline_model::id::ShardId;
use shardline_router::plan::{InsertId, Single, Target};
use shardline_txn_driver::open::BackendThread;
use shardline_wire::{
    Status,
    relay::{EndKind, EndPacket, RequestKind},
};
use std::{
    task::{Context, Poll, ready},
    time::Instant,
};

/// A statement in flight on the fast path.
pub(super) struct FastPathStatement {
    connection: PooledConnection,
    relaying: ActiveRelay,
    access: Access,
    insert_id: InsertId,
    /// Rows skipped by OFFSET, which FOUND_ROWS() counts too.
    offset: u32,
    /// Whether all of the statement was sent.
    sent: bool,
}

impl FastPathStatement {
    pub(crate) fn shard(&self) -> ShardId {
        self.connection.shard()
    }
}

impl Session {
    /// Queues a statement on a connection to its shard. Returns `None`, having sent nothing, if it
    /// needs the slow path.
    pub(super) fn begin_fast_path(
        &mut self,
        single: &Single,
        note: Option<&WriteSetEntry>,
        statement: &Statement<'_>,
    ) -> Option<FastPathStatement> {
        let Target::Shard(shard) = single.target else { return None };
        let traits = single.traits;
        let plain = statement.position == Position::Only
            && statement.parameters.long.is_none()
            && !traits.assigns_variables
            && !traits.locks_names
            && !self.exec.connections.sources().has_locks()
            && !self.exec.hides_source_transaction(shard)
            && note.is_none_or(|note| !note.logs_time_zone && note.unlogged_uses.is_empty())
            && note.is_none_or(|_| !super::unique_checks::are_off(&self.exec))
            && note.is_none_or(|_| !super::compensated_rows::may_exist(&self.exec))
            && !self.exec.governed.inspects_response()
            && self.has_server_insert_id(single);
        let access = Access::of(traits);
        if !plain
            || !self.exec.transaction.is_entered(shard)
            || note.is_some_and(|note| !super::unlocked_reads::register_now(&mut self.exec, note))
        {
            return None;
        }
        let is_transactional = self.exec.transaction.is_transactional();
        if let Some(note) = note.filter(|_| is_transactional) {
            self.exec.connections.written_mut().note(shard, note).ok()?;
        }
        let mut connection = match self.exec.connections.branches_mut().take(shard) {
            Some(held) => held,
            None => match self.exec.temporary().take(shard) {
                Some(kept) => kept,
                None if self.exec.temporary().is_lost() => return None,
                None => self.exec.shared.pools.try_checkout(shard, self.exec.wanted())?,
            },
        };
        let needs_check = awaits_confirmation(traits, &connection)
            || note.filter(|_| !is_transactional && traits.writes).is_some_and(|note| {
                !self.exec.begin_unchecked(&connection, traits, &note.check(shard))
            });
        if needs_check || !self.queue_fast_path(&mut connection, single, statement) {
            // Nothing was sent.
            self.exec.client.confirm_now();
            self.exec.hold_or_release(connection);
            return None;
        }
        self.exec.registration.set_backend(BackendThread { shard, thread: connection.thread_id() });
        let relay = Relay {
            request: RequestKind::Query,
            capabilities: connection.capabilities(),
            end_packet: EndPacket::Forward,
        };
        let (relaying, insert_id) = (relay.begin(), single.insert_id);
        Some(FastPathStatement {
            connection,
            relaying,
            access,
            insert_id,
            offset: traits.offset,
            sent: false,
        })
    }

    /// Whether the server's insert id is right for the client and no sequence wait is needed.
    fn has_server_insert_id(&self, single: &Single) -> bool {
        match single.insert_id {
            InsertId::None | InsertId::FromServer | InsertId::IfGenerated { .. } => true,
            InsertId::Generated(_) | InsertId::Offered { .. } => single.traits.inserts_one_row,
            InsertId::Explicit { high, table, .. } => {
                single.traits.inserts_one_row && self.exec.shared.sequences.advance_now(table, high)
            }
        }
    }

    fn queue_fast_path(
        &self,
        connection: &mut PooledConnection,
        single: &Single,
        statement: &Statement<'_>,
    ) -> bool {
        let outgoing = outgoing(single, statement);
        if !connection.can_take(outgoing.text()) || !connection.is_ready_for(self.exec.state()) {
            return false;
        }
        let number = match outgoing.needs_preparation() {
            None => Some(0),
            Some(sql) => connection.prepared(sql, self.exec.state()),
        };
        number.is_some_and(|number| outgoing.queue(connection, number).is_ok())
    }

    /// Sends the statement and forwards the response.
    pub(super) fn poll_fast_path(
        &mut self,
        running: &mut FastPathStatement,
        cx: &mut Context<'_>,
    ) -> Poll<FastPathResult> {
        let connection = &mut running.connection;
        if !running.sent {
            if let Err(error) = ready!(connection.wire().poll_flush(cx)) {
                let reason =
                    BackendFailure::from(connection.fail_with_io_error(error)).into_reason();
                let failure = RelayFailure::Backend { reason, sent: RelayProgress::Nothing };
                return Poll::Ready(FastPathResult::Failed(failure));
            }
            running.sent = true;
        }
        let kill = &self.exec.registration.kill;
        running.relaying.poll_quick(connection.wire(), &mut self.exec.client, kill, cx)
    }

    /// Whether an autocommit read has started to respond, so its catalog can be released.
    pub(super) fn can_release_catalog(&self, running: &FastPathStatement) -> bool {
        !running.access.writes
            && running.relaying.has_begun()
            && !self.exec.transaction.is_transactional()
    }

    /// Whether a fully forwarded response needs no follow-up query and ends no transaction.
    pub(super) fn is_plain_end(&self, running: &FastPathStatement) -> bool {
        let end = running.relaying.followed();
        if end.kind == EndKind::Err {
            return !self.exec.transaction.is_transactional();
        }
        let stays =
            end.status.contains(Status::IN_TRANS) || !self.exec.transaction.is_transactional();
        stays && end.warnings == 0 && !is_beyond_rows(running.offset, end)
    }

    /// Completes a fast-path statement: updates the session, and holds or releases the connection.
    pub(super) fn end_fast_path(&mut self, running: FastPathStatement) -> Result<(), Failure> {
        let FastPathStatement { mut connection, mut relaying, access, insert_id, offset, .. } =
            running;
        let (end, error) = relaying.end(connection.wire(), &mut self.exec.client);
        connection.answered(&end);
        if let Some(error) = &error {
            self.exec.diagnostics.error(&server_error(error));
        }
        self.exec.note_result(insert_id, offset, &end);
        let (shard, failed) = (connection.shard(), end.kind == EndKind::Err);
        let answer = BranchStatus { in_transaction: connection.in_transaction(), failed };
        let next = self.exec.transaction.answered(shard, access, answer);
        if next == BranchAction::Hold {
            self.exec.connections.branches_mut().put(connection);
        } else {
            let now = Instant::now();
            self.ended = Some(now);
            connection.give_back(now);
        }
        if failed { Err(Failure::Forwarded) } else { Ok(()) }
    }

    /// Continues a fast-path statement on the slow path.
    pub(super) async fn continue_on_slow_path(
        &mut self,
        running: FastPathStatement,
        quick: FastPathResult,
        run: SingleRun<'_>,
    ) -> Result<(), Failure> {
        let FastPathStatement { mut connection, mut relaying, access, .. } = running;
        let attempt = match quick {
            FastPathResult::Ended | FastPathResult::Stuck => {
                self.exec.follow(&mut connection, &run, &mut relaying).await
            }
            FastPathResult::Failed(RelayFailure::Backend { reason, sent }) => {
                Attempt::Lost(reason, sent)
            }
            FastPathResult::Failed(RelayFailure::Client(lost)) => Attempt::Client(lost),
        };
        // As on the slow path, a read whose response has not begun is retried once.
        let again = !access.writes;
        match self.exec.handle_attempt(connection, &run, attempt, again).await {
            Some(outcome) => outcome,
            None => self.exec.run_attempts(&run, 1).await,
        }
    }
}
