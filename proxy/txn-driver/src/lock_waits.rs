//! Reads a server's lock waits from its InnoDB views.
//!
//! InnoDB refreshes these views only after 100 ms without a read, so several readers that each poll
//! 10 times per second would see the same stale state forever. Readers therefore take turns under a
//! named lock on the server, and sleep for that time before reading. Concurrent callers in one
//! proxy share a result. Only an external monitor that reads constantly can keep the views stale.

use crate::{
    anchor::number,
    control::{Control, ControlError},
};
use bytes::Bytes;
use parking_lot::Mutex;
use shardline_backend::TextResult;
use shardline_model::id::ShardId;
use shardline_txn::sql::{Packet, StatementRole};
use std::{collections::HashMap, sync::Arc, time::Instant};

/// Takes the named lock. On a timeout the read proceeds anyway, and may see an earlier state.
const TAKE_TURN: &str = "DO GET_LOCK('_shardline.lock_waits', 1)";
const END_TURN: &str = "DO RELEASE_LOCK('_shardline.lock_waits')";
/// Sleeps for longer than InnoDB caches the views after a read.
const LET_IT_AGE: &str = "DO SLEEP(0.11)";
/// Maximum number of lock waits read at once.
const WAITS_MAX: usize = 10_000;

/// The query for MariaDB. The joins to `INNODB_TRX` supply the connection ids. All transactions
/// that have written nothing share the id 0, so any of them that holds a lock counts as the blocker.
const WAITS_MARIADB: &str = "SELECT r.trx_mysql_thread_id, r.trx_id, b.trx_mysql_thread_id, b.trx_id \
     FROM information_schema.INNODB_LOCK_WAITS w \
     JOIN information_schema.INNODB_TRX r ON r.trx_id = w.requesting_trx_id \
     AND r.trx_requested_lock_id = w.requested_lock_id \
     JOIN information_schema.INNODB_TRX b ON b.trx_id = w.blocking_trx_id \
     AND b.trx_lock_structs > 0 AND b.trx_mysql_thread_id <> r.trx_mysql_thread_id";
/// The query for MySQL; returns nothing if `performance_schema` is off.
const WAITS_MYSQL: &str = "SELECT r.trx_mysql_thread_id, r.trx_id, b.trx_mysql_thread_id, b.trx_id \
     FROM performance_schema.data_lock_waits w \
     JOIN information_schema.INNODB_TRX r ON r.trx_id = w.REQUESTING_ENGINE_TRANSACTION_ID \
     JOIN information_schema.INNODB_TRX b ON b.trx_id = w.BLOCKING_ENGINE_TRANSACTION_ID";

/// A local transaction on its server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct InnodbTxn {
    /// The server's connection id.
    pub thread: u32,
    /// InnoDB's transaction id.
    pub transaction: u64,
}

/// `waiter` waits for a lock that `blocker` holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LockWait {
    pub(crate) waiter: InnodbTxn,
    pub(crate) blocker: InnodbTxn,
}

/// The latest sample of each shard's lock waits.
#[derive(Debug, Default)]
pub(super) struct LockWaitSamples(Mutex<HashMap<ShardId, Arc<tokio::sync::Mutex<LockWaitSample>>>>);

#[derive(Debug, Default)]
struct LockWaitSample {
    begun: Option<Instant>,
    waits: Arc<[LockWait]>,
}

impl Control {
    /// Returns a shard's lock waits as of some time after this call began.
    pub(crate) async fn lock_waits(&self, shard: ShardId) -> Result<Arc<[LockWait]>, ControlError> {
        let asked = Instant::now();
        let look = self.looks.0.lock().entry(shard).or_default().clone();
        let mut look = look.lock().await;
        if look.begun.is_none_or(|begun| begun < asked) {
            let begun = Instant::now();
            look.waits = self.look_at_waits(shard).await?;
            look.begun = Some(begun);
        }
        Ok(look.waits.clone())
    }

    /// Returns the connections that wait for a row lock on a shard.
    pub async fn waiting_threads(&self, shard: ShardId) -> Result<Vec<u32>, ControlError> {
        Ok(self.lock_waits(shard).await?.iter().map(|wait| wait.waiter.thread).collect())
    }

    /// Returns a shard's row lock waits, as the waiting and the blocking connection.
    pub async fn blocked_threads(&self, shard: ShardId) -> Result<Vec<(u32, u32)>, ControlError> {
        let waits = self.lock_waits(shard).await?;
        Ok(waits.iter().map(|wait| (wait.waiter.thread, wait.blocker.thread)).collect())
    }

    async fn look_at_waits(&self, shard: ShardId) -> Result<Arc<[LockWait]>, ControlError> {
        let mut connection = self.connection(shard).await?;
        let mariadb = connection.server_version().contains("MariaDB");
        let view = if mariadb { WAITS_MARIADB } else { WAITS_MYSQL };
        let packet = Packet::default()
            .then(StatementRole::Plain, TAKE_TURN)
            .then(StatementRole::Plain, LET_IT_AGE)
            .then(StatementRole::Plain, &format!("{view} LIMIT {WAITS_MAX}"))
            .then(StatementRole::Plain, END_TURN);
        let mut answer = connection.run(&packet).await?;
        if let Some((_, error)) = answer.failed {
            // Dropping the connection releases the named lock.
            return Err(ControlError::Refused(error));
        }
        connection.release();
        answer.results.pop();
        Ok(read(&answer.last_rows()))
    }
}

fn read(result: &TextResult) -> Arc<[LockWait]> {
    let local = |row: &[Option<Bytes>], at: usize| {
        let value = |at: usize| number(row.get(at)?.as_ref()?);
        let thread = u32::try_from(value(at)?).ok().filter(|thread| *thread > 0)?;
        Some(InnodbTxn { thread, transaction: value(at + 1)? })
    };
    let wait = |row: &Vec<_>| Some(LockWait { waiter: local(row, 0)?, blocker: local(row, 2)? });
    result.rows.iter().filter_map(wait).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waits_without_a_connection_are_left_out() {
        let row = |texts: [&'static str; 4]| {
            texts.map(|text| Some(Bytes::from_static(text.as_bytes()))).to_vec()
        };
        let rows = vec![row(["7", "100", "8", "101"]), row(["7", "100", "0", "102"])];
        let found = read(&TextResult { rows, ..TextResult::default() });
        let local = |thread, transaction| InnodbTxn { thread, transaction };
        assert_eq!(found[..], [LockWait { waiter: local(7, 100), blocker: local(8, 101) }]);
    }
}
