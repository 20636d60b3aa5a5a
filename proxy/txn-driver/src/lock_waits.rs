//! Who waits for whose locks on a server, as its own views tell.
//!
//! InnoDB renews these views only when nobody has read them for 100 ms. Several who each ask ten times a
//! second would all look at one old state for ever. So those who ask take turns, by a named lock of the
//! server, and let that time pass within their turn; those of one proxy who ask meanwhile share what is
//! seen. Only a monitor that reads the views all the time can keep them old.

use crate::{
    anchor::number,
    control::{Control, ControlError},
};
use bytes::Bytes;
use parking_lot::Mutex;
use shardline_backend::TextResult;
use shardline_model::id::ShardId;
use shardline_txn::sql::{Packet, Part};
use std::{collections::HashMap, sync::Arc, time::Instant};

/// Takes the turn. Who does not get it looks all the same: what is old is seen as a state of before.
const TAKE_TURN: &str = "DO GET_LOCK('_shardline.lock_waits', 1)";
const END_TURN: &str = "DO RELEASE_LOCK('_shardline.lock_waits')";
/// Longer than InnoDB keeps what somebody has read.
const LET_IT_AGE: &str = "DO SLEEP(0.11)";
/// Lock waits that are read at once.
const WAITS_MAX: usize = 10_000;

/// MariaDB's view. The join to `INNODB_TRX` tells the connections.
const WAITS_MARIADB: &str = "SELECT r.trx_mysql_thread_id, r.trx_id, b.trx_mysql_thread_id, b.trx_id \
     FROM information_schema.INNODB_LOCK_WAITS w \
     JOIN information_schema.INNODB_TRX r ON r.trx_id = w.requesting_trx_id \
     JOIN information_schema.INNODB_TRX b ON b.trx_id = w.blocking_trx_id";
/// MySQL's; empty on a server whose `performance_schema` is off.
const WAITS_MYSQL: &str = "SELECT r.trx_mysql_thread_id, r.trx_id, b.trx_mysql_thread_id, b.trx_id \
     FROM performance_schema.data_lock_waits w \
     JOIN information_schema.INNODB_TRX r ON r.trx_id = w.REQUESTING_ENGINE_TRANSACTION_ID \
     JOIN information_schema.INNODB_TRX b ON b.trx_id = w.BLOCKING_ENGINE_TRANSACTION_ID";

/// A local transaction on its server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Local {
    /// The server's number of the connection.
    pub thread: u32,
    /// InnoDB's number of the transaction.
    pub transaction: u64,
}

/// One waits for a lock of the other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LockWait {
    pub(crate) waiter: Local,
    pub(crate) blocker: Local,
}

/// What was seen last on each shard.
#[derive(Debug, Default)]
pub(super) struct Looks(Mutex<HashMap<ShardId, Arc<tokio::sync::Mutex<Look>>>>);

#[derive(Debug, Default)]
struct Look {
    begun: Option<Instant>,
    waits: Arc<[LockWait]>,
}

impl Control {
    /// The lock waits on a shard at some moment since this was called.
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

    async fn look_at_waits(&self, shard: ShardId) -> Result<Arc<[LockWait]>, ControlError> {
        let mut connection = self.connection(shard).await?;
        let mariadb = connection.server_version().contains("MariaDB");
        let view = if mariadb { WAITS_MARIADB } else { WAITS_MYSQL };
        let packet = Packet::default()
            .then(Part::Plain, TAKE_TURN)
            .then(Part::Plain, LET_IT_AGE)
            .then(Part::Plain, &format!("{view} LIMIT {WAITS_MAX}"))
            .then(Part::Plain, END_TURN);
        let mut answer = connection.run(&packet).await?;
        if let Some((_, error)) = answer.failed {
            // The connection is dropped, and the turn with it.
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
        Some(Local { thread, transaction: value(at + 1)? })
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
        let local = |thread, transaction| Local { thread, transaction };
        assert_eq!(found[..], [LockWait { waiter: local(7, 100), blocker: local(8, 101) }]);
    }
}
