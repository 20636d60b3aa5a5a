//! Reads that never see in-doubt changes (`shardline_read_consistency = committed`). The locks on
//! the rows being read are looked up in the same snapshot as the rows. Each lock holder's status is
//! queried at its anchor, and the read waits while the holder is in doubt.

use super::{
    single::{ForwardedResponse, SingleRun},
    transaction::{Access, Chain, Verb},
};
use crate::execute::Executor;
use bytes::Bytes;
use shardline_backend::{BackendConnection, PacketResponse, PooledConnection, TextLimits};
use shardline_error::{
    SqlError,
    failure::{BackendFailure, Failure, server_error},
};
use shardline_model::{er, id::ShardId};
use shardline_txn::{
    lock_key::LockCheck,
    outcome::ReadVerdict,
    sql::{self, HOLDERS_MAX, Packet, StatementRole},
};
use shardline_txn_driver::{
    anchor::holder_of,
    reads::{DeadlineBackoff, VisibleTxn},
};
use shardline_wire::relay::EndKind;

/// Makes all reads of a transaction on a shard use one snapshot, whatever the server's default
/// isolation level. Outside a transaction, every level reads from one snapshot.
const REPEATABLE_READ: &[u8] = b"SET TRANSACTION ISOLATION LEVEL REPEATABLE READ";
const BEGIN: &[u8] = b"START TRANSACTION";
/// Errors meaning that Shardline's tables are missing: no distributed transaction wrote here.
const NO_TABLE: [u16; 2] = [er::NO_SUCH_TABLE, er::BAD_DB_ERROR];

impl Executor {
    /// Runs a single-shard read outside a transaction, in the snapshot of its lock lookup. It is sent
    /// only once that snapshot is known to be valid: it may be slow or have side effects.
    pub(crate) async fn run_checked_read(
        &mut self,
        run: SingleRun<'_>,
        check: &LockCheck,
    ) -> Result<(), Failure> {
        let run = SingleRun { held: true, ..run };
        let (mut patience, mut lost_before) = (DeadlineBackoff::start(), false);
        loop {
            let mut connection = self.connection(run.shard).await?;
            let lookup = self.send_lock_lookup(&mut connection, &[REPEATABLE_READ, BEGIN], check);
            let met = match lookup.await {
                Ok(met) => met,
                // Like any read, it is retried once if its response had not started.
                Err(BackendFailure::Lost(_)) if !lost_before => {
                    connection.poison();
                    lost_before = true;
                    continue;
                }
                Err(failure) => {
                    connection.poison();
                    return Err(self.lost(run.shard, Access::READ, failure).await);
                }
            };
            let verdict = match self.verdict(met.as_deref(), &mut patience).await {
                Ok(verdict) => verdict,
                Err(failure) => {
                    connection.poison();
                    return Err(failure);
                }
            };
            if verdict == ReadVerdict::Valid {
                if let Err(failure) = self.send_checked_read(&mut connection, &run).await {
                    connection.poison();
                    return Err(self.lost(run.shard, Access::READ, failure).await);
                }
                let forwarded = self.forward_held(&mut connection, &run).await?;
                return self.end_checked_read(connection, &run, forwarded).await;
            }
            roll_back(&mut connection).await;
            drop(connection);
            if verdict == ReadVerdict::Wait || !self.await_interruptibly(patience.pause()).await? {
                return Err(SqlError::read_in_doubt(&self.shard_name(run.shard)).into());
            }
        }
    }

    /// Sends the statement without a preamble, which the lookup has had.
    async fn send_checked_read(
        &self,
        connection: &mut PooledConnection,
        run: &SingleRun<'_>,
    ) -> Result<(), BackendFailure> {
        let number = self.prepared_id_on(connection, run.outgoing).await?;
        connection.expect(run.outgoing.text()).await?;
        run.outgoing.queue(connection, number)?;
        Ok(connection.flush().await?)
    }

    /// Responds to the client first, then ends the transaction, which changed nothing.
    async fn end_checked_read(
        &mut self,
        mut connection: PooledConnection,
        run: &SingleRun<'_>,
        forwarded: ForwardedResponse,
    ) -> Result<(), Failure> {
        let end = forwarded.end;
        let failed = end.kind == EndKind::Err;
        connection.answered(&end);
        let outcome = self.tell(&mut connection, run, forwarded).await?;
        if connection.query_ok(sql::COMMIT.as_bytes()).await.is_err() {
            connection.poison();
        }
        if run.traits.assigns_variables && failed {
            self.read_back_after_error(&mut connection, run.outgoing.sql()).await;
        } else if run.traits.assigns_variables {
            self.read_back_after_response(&mut connection, run.outgoing.sql()).await?;
        }
        self.leave(connection, Access::READ, false).await?;
        outcome
    }

    /// Checks, in the open transaction, that no shard's snapshot shows an in-doubt row covered by
    /// its check. A snapshot that has not been read from yet is reopened if necessary.
    pub(crate) async fn enter_checked(
        &mut self,
        checks: &[(ShardId, LockCheck)],
    ) -> Result<(), Failure> {
        let mut patience = DeadlineBackoff::start();
        for (shard, check) in checks.iter().filter(|(_, check)| *check != LockCheck::default()) {
            while !self.enter_once(*shard, check, &mut patience).await? {}
        }
        Ok(())
    }

    /// Returns false if the shard's snapshot must be reopened.
    async fn enter_once(
        &mut self,
        shard: ShardId,
        check: &LockCheck,
        patience: &mut DeadlineBackoff,
    ) -> Result<bool, Failure> {
        let mut connection = self.connection(shard).await?;
        let met = match self.send_lock_lookup(&mut connection, &[], check).await {
            Ok(met) => met,
            Err(failure) => {
                connection.poison();
                return Err(self.lost(shard, Access::READ, failure).await);
            }
        };
        let verdict = self.verdict(met.as_deref(), patience).await;
        let stays = self.transaction.is_branch(shard);
        if matches!(verdict, Ok(ReadVerdict::Valid)) || stays {
            self.leave(connection, Access::READ, false).await?;
        } else {
            self.take_back(connection).await;
        }
        let verdict = verdict?;
        let name = self.shard_name(shard);
        match verdict {
            ReadVerdict::Valid => Ok(true),
            ReadVerdict::Wait => Err(SqlError::read_in_doubt(&name).into()),
            // Already known when the snapshots were opened; other statements may still succeed.
            ReadVerdict::Reopen if stays && self.transaction.shows_undone() => {
                Err(SqlError::read_stuck(&name).into())
            }
            // Earlier reads from this snapshot must stay valid, so it cannot be reopened.
            ReadVerdict::Reopen if stays => {
                let finish = self.transaction.finish(Verb::Rollback, Chain::No);
                // A failure closes the connection, which rolls back too.
                let _ = self.finish(finish).await;
                Err(SqlError::read_undone(&name).into())
            }
            ReadVerdict::Reopen => match self.await_interruptibly(patience.pause()).await? {
                true => Ok(false),
                false => Err(SqlError::read_in_doubt(&name).into()),
            },
        }
    }

    /// Decides whether a snapshot that shows locks of `met` is valid (`None`: too many to list).
    /// Waits while they are in doubt, unless the statement is killed or the client disconnects.
    async fn verdict(
        &mut self,
        met: Option<&[VisibleTxn]>,
        patience: &mut DeadlineBackoff,
    ) -> Result<ReadVerdict, Failure> {
        let distributed = self.shared.distributed.clone();
        match met {
            Some([]) => Ok(ReadVerdict::Valid),
            Some(met) => self.await_interruptibly(distributed.decided(met, patience)).await,
            None => Ok(ReadVerdict::Reopen),
        }
    }

    /// Runs the statements `before` and the lock lookup, and returns the lock holders.
    async fn send_lock_lookup(
        &mut self,
        connection: &mut PooledConnection,
        before: &[&[u8]],
        check: &LockCheck,
    ) -> Result<Option<Vec<VisibleTxn>>, BackendFailure> {
        let mut entry = self.queue_entry(connection, Access::READ, b"").await?;
        before.iter().for_each(|sql| self.queue_before(connection, &mut entry, sql));
        let glance = sql::probe_locks(check, connection.lock_reads());
        let glances = glance.is_some();
        let whole = lock_lookup_packet(check);
        let first = glance.as_ref().unwrap_or(&whole);
        connection.queue_statements(first);
        connection.flush().await?;
        self.read_entry(connection, entry).await?;
        let response = connection.read_packet_response(first, TextLimits::default()).await?;
        let mut rows = shown_rows(response)?;
        if glances && !rows.is_empty() {
            // Run the full lookup in the same snapshot.
            rows = shown_rows(connection.run_packet(&whole, TextLimits::default()).await?)?;
        }
        Ok(holders(&rows))
    }

    /// Discards a snapshot that is not yet registered as a branch of the transaction.
    pub(crate) async fn take_back(&mut self, mut connection: PooledConnection) {
        if !connection.is_broken() && !connection.is_answering() && connection.in_transaction() {
            roll_back(&mut connection).await;
        }
        self.hold_or_release(connection);
    }
}

type Rows = Vec<Vec<Option<Bytes>>>;

/// Returns the lock holders, or `None` if the list may be incomplete.
fn holders(rows: &Rows) -> Option<Vec<VisibleTxn>> {
    if rows.len() >= HOLDERS_MAX { None } else { rows.iter().map(|row| holder_of(row)).collect() }
}

/// Rolls back. On failure the connection is closed, which also rolls back.
pub(super) async fn roll_back(connection: &mut BackendConnection) {
    if connection.query_ok(sql::ROLLBACK.as_bytes()).await.is_err() {
        connection.poison();
    }
}

/// Returns a lookup's rows, or no rows if Shardline's tables are missing.
fn shown_rows(answer: PacketResponse) -> Result<Rows, BackendFailure> {
    match &answer.failed {
        None => Ok(answer.results.into_iter().flat_map(|part| part.rows.rows).collect()),
        Some((_, error)) if NO_TABLE.contains(&error.code) => Ok(Vec::new()),
        Some((_, error)) => Err(BackendFailure::Told(server_error(error))),
    }
}

fn lock_lookup_packet(check: &LockCheck) -> Packet {
    Packet::default().then(StatementRole::Plain, &sql::find_lock_holders(check))
}
