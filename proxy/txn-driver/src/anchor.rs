//! Requests to an anchor over control connections: abort a transaction, or read its decision.
//! Nothing here makes a decision itself.

use crate::{
    account::account_name,
    control::{Control, ControlError},
};
use bytes::Bytes;
use shardline_backend::TextResult;
use shardline_model::{er, id::ShardId};
use shardline_txn::{
    outcome::{AbortResult, DecisionRead, DecisionState, decision_state},
    sql::{self, TxnParticipants},
    xid::Xid,
};

/// Part of the process list state of a thread that waits for a semi-sync acknowledgement.
const WAITING_FOR_REPLICA: &str = "semi-sync";

impl Control {
    /// Inserts `gtx(xid, ABORTED)` on the anchor. On a conflict, returns the existing decision.
    pub(crate) async fn insert_aborted(&self, names: TxnParticipants<'_>) -> AbortResult {
        match self.try_insert_aborted(names).await {
            Ok(answer) => answer,
            Err(_) if self.pools.was_removed(names.anchor) => AbortResult::Forgotten,
            Err(error) if error.number() == Some(er::LOCK_WAIT_TIMEOUT) => AbortResult::Waiting,
            Err(error) => {
                tracing::debug!(xid = %names.xid, anchor = %names.anchor, %error, "cannot record an abort on the anchor yet");
                AbortResult::Unreachable
            }
        }
    }

    async fn try_insert_aborted(
        &self,
        names: TxnParticipants<'_>,
    ) -> Result<AbortResult, ControlError> {
        let mut connection = self.connection(names.anchor).await?;
        match connection.run(&sql::abort(names)).await?.failed {
            None => {
                connection.release();
                return Ok(AbortResult::Inserted);
            }
            Some((_, error)) if error.code == er::DUP_ENTRY => {}
            Some((_, error)) => {
                connection.release();
                return Err(ControlError::Refused(error));
            }
        }
        // The existing row may be trusted only once a later commit proves it durable.
        let mut answer = connection.run(&sql::confirm_decision(names.xid)).await?;
        connection.release();
        if let Some((_, error)) = answer.failed {
            return Err(ControlError::Refused(error));
        }
        let read = reading(&answer.last_rows());
        Ok(read.map_or(AbortResult::Unreachable, |read| AbortResult::of_duplicate(names.xid, read)))
    }

    /// Kills the connection that holds an uncommitted decision, but only if it belongs to the
    /// account of the transaction's incarnation.
    pub(crate) async fn kill_anchor(&self, xid: Xid, anchor: ShardId, thread: u64) {
        let account = account_name(xid.incarnation);
        if let Err(error) = self.kill_writer(anchor, thread, |user| user == account).await {
            tracing::debug!(%xid, %anchor, %error, "cannot kill the anchor's connection");
        }
    }

    /// Kills a connection if `is_meant` accepts its user, and returns whether it did. Never kills
    /// one that waits for a semi-sync acknowledgement: the wait would go on, and its client
    /// would only lose the response.
    pub(super) async fn kill_writer(
        &self,
        shard: ShardId,
        thread: u64,
        is_meant: impl Fn(&str) -> bool,
    ) -> Result<bool, ControlError> {
        let sql = format!(
            "SELECT user, COALESCE(state, '') FROM information_schema.processlist WHERE id = {thread}"
        );
        let row = self.query(shard, &sql).await?.rows.pop();
        let Some([Some(user), Some(state)]) = row.as_deref() else { return Ok(false) };
        let meant = std::str::from_utf8(user).is_ok_and(is_meant);
        if !meant || String::from_utf8_lossy(state).contains(WAITING_FOR_REPLICA) {
            return Ok(false);
        }
        self.kill(shard, thread).await?;
        Ok(true)
    }

    /// Reads a transaction's state from its anchor; `None` if the anchor does not respond.
    pub(crate) async fn standing(&self, xid: Xid, anchor: ShardId) -> Option<DecisionState> {
        let Ok(rows) = self.query(anchor, &sql::read_decision(xid)).await else {
            return self.pools.was_removed(anchor).then_some(DecisionState::Finished);
        };
        reading(&rows).map(|reading| decision_state(xid, reading))
    }

    /// Reads the states of `xids`, in order, from their common anchor; `None` if it does not
    /// respond.
    pub(super) async fn standings(
        &self,
        xids: &[Xid],
        anchor: ShardId,
    ) -> Option<Vec<DecisionState>> {
        let answer = self.query(anchor, &sql::read_decisions(xids)).await.ok()?;
        let readings = answer.rows.iter().map(|row| reading_of(row));
        let standings: Option<Vec<_>> = xids
            .iter()
            .zip(readings)
            .map(|(xid, reading)| reading.map(|reading| decision_state(*xid, reading)))
            .collect();
        standings.filter(|found| found.len() == xids.len())
    }
}

/// Parses the result of [`sql::read_decision`].
fn reading(result: &TextResult) -> Option<DecisionRead> {
    reading_of(result.rows.first()?)
}

fn reading_of(row: &[Option<Bytes>]) -> Option<DecisionRead> {
    let [state, below] = row else { return None };
    match state {
        Some(state) => sql::decision_of(number(state)?.try_into().ok()?).map(DecisionRead::Row),
        None => {
            let below = below.as_ref().map_or(Some(0), number)?;
            Some(DecisionRead::Absent { below })
        }
    }
}

/// Parses an unsigned integer in the text protocol.
pub fn number(text: &Bytes) -> Option<u64> {
    std::str::from_utf8(text).ok()?.parse().ok()
}

/// Parses an xid in its stored form.
pub fn xid_of(bytes: &Bytes) -> Option<Xid> {
    <[u8; 16]>::try_from(bytes.as_ref()).ok().map(Xid::from_bytes)
}

/// Parses a row of [`sql::find_lock_holders`]: a lock holder's xid and anchor. The anchor is `None`
/// if the holder's branch row is gone.
pub fn holder_of(row: &[Option<Bytes>]) -> Option<(Xid, Option<ShardId>)> {
    let [Some(xid), anchor] = row else { return None };
    let anchor = match anchor {
        None => None,
        Some(anchor) => Some(ShardId(number(anchor)?.try_into().ok()?)),
    };
    Some((xid_of(xid)?, anchor))
}
