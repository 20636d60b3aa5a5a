//! Resolves a conflict between the copies of dry runs. They share one database, in which the name of
//! a constraint is unique, and a crashed proxy leaves its copies behind.

use crate::{DdlExecutor, shard::definition::texts};
use shardline_error::{SqlError, failure::Failure};
use shardline_model::sql::quote_qualified;
use shardline_router::reserved::OWN_SCHEMA;
use std::time::Duration;

/// A copy of this age is abandoned unless a statement is using it. A wrong guess only fails that DDL.
const ABANDONED_S: u32 = 10;
const PAUSE: Duration = Duration::from_millis(250);
/// The conflicting copy may be gone before it is looked for.
pub(super) const ATTEMPTS_MIN: u32 = 4;
/// Enough attempts for a copy to reach that age.
pub(super) const ATTEMPTS_MAX: u32 = 60;

/// Whether a server has found the name of a foreign key or CHECK constraint taken.
pub(super) fn is_possible(error: &SqlError) -> bool {
    [1826, 3822].contains(&error.number)
        || (error.number == 1005 && error.message_text().contains("errno: 121"))
}

/// Drops abandoned copies. Returns whether there were any copies.
pub(super) async fn resolve(exec: &mut impl DdlExecutor) -> Result<bool, Failure> {
    let list = format!(
        "SELECT table_name, create_time < NOW() - INTERVAL {ABANDONED_S} SECOND FROM information_schema.tables \
         WHERE table_schema = '{OWN_SCHEMA}' AND table_name REGEXP '^(new|child|rehearsal|moved|cost|filled|trial)_[0-9]+$'"
    );
    let shards = Vec::from_iter(exec.catalog().shards.keys().copied());
    let mut has_copies = false;
    for shard in shards {
        let Ok(mut server) = exec.cluster().distributed.control.connection(shard).await else {
            continue;
        };
        for row in server.query(&list).await.map(texts).unwrap_or_default() {
            has_copies = true;
            if let [Some(name), Some(is_old)] = &row[..]
                && is_old == "1"
                && server.query("SET lock_wait_timeout = 1").await.is_ok()
            {
                // The next attempt shows whether that has helped.
                let _ = server
                    .query(&format!("DROP TABLE IF EXISTS {}", quote_qualified(OWN_SCHEMA, name)))
                    .await;
            }
        }
    }
    if has_copies {
        exec.await_interruptibly(tokio::time::sleep(PAUSE)).await?;
    }
    Ok(has_copies)
}
