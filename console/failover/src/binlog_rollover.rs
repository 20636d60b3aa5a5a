//! Takes a primary past binary log 999999. Semisynchronous replication compares file names as text,
//! so from file 1000000 on every commit would count as acknowledged, until it is restarted.

use crate::{Supervisor, SupervisorError, claim::Premise, member::Member};
use shardline_model::{catalog::Shard, supervision::NoteKind};
use shardline_mysql::version::status_statement;
use std::{sync::Arc, time::Duration};
use tokio::task::JoinHandle;

/// How many files before and after a rollover the supervisor acts.
const MARGIN: u64 = 100;
const INTERVAL: Duration = Duration::from_secs(10);
/// The query waits for stalled commits. Repeating it would use up the server's connections.
const STATUS_MAX: Duration = Duration::from_secs(600);

/// The first file number with another digit, if `number` is close to it.
fn nearby_rollover(number: u64) -> Option<u64> {
    (6..10).map(|digits| 10_u64.pow(digits)).find(|it| it.abs_diff(number) <= MARGIN)
}

/// The periodic check of one shard. Its result is the last rollover that it has handled.
#[derive(Default)]
pub(super) struct RolloverWatch(Option<JoinHandle<Option<u64>>>);

impl RolloverWatch {
    /// Starts a check of a serving primary, if one is due.
    pub(super) fn poll(&mut self, supervisor: &Arc<Supervisor>, shard: &Arc<Shard>) {
        if self.0.as_ref().is_some_and(|it| !it.is_finished()) {
            return;
        }
        let (previous, supervisor, shard) = (self.0.take(), supervisor.clone(), shard.clone());
        self.0 = Some(tokio::spawn(async move {
            let handled = async { previous?.await.ok()? }.await;
            let checked = check(&supervisor, &shard, handled).await;
            if let Err(error) = &checked {
                tracing::warn!(shard = %shard.name, %error, "cannot check or advance the number of the binary log");
            }
            tokio::time::sleep(INTERVAL).await;
            checked.ok()?
        }));
    }
}

async fn file_number(server: &mut Member) -> Result<u64, SupervisorError> {
    let version = server.value("SELECT VERSION()").await?.unwrap_or_default();
    let row = server.ask(status_statement(&version), STATUS_MAX).await?.pop();
    Ok(row.and_then(|it| it.get::<String, _>(0)?.rsplit('.').next()?.parse().ok()).unwrap_or(0))
}

async fn check(
    supervisor: &Supervisor,
    shard: &Arc<Shard>,
    handled: Option<u64>,
) -> Result<Option<u64>, SupervisorError> {
    let number = file_number(&mut supervisor.member(&shard.primary)).await?;
    let Some(rollover) = nearby_rollover(number) else { return Ok(None) };
    if number >= rollover && handled == Some(rollover) {
        return Ok(handled);
    }
    let mut primary = supervisor.claim(&shard.primary, &Premise::new(shard, None)).await?;
    if !primary.status().await?.semi_sync {
        return Ok(None);
    }
    // The lock waits for the commits in progress, blocks all others, and ends with the connection.
    primary.execute("SET SESSION lock_wait_timeout = 2").await?;
    if let Err(error) = primary.execute("FLUSH TABLES WITH READ LOCK").await {
        let text = format!(
            "from binary log {rollover} on, commits do not wait for a replica until the supervisor \
             gets a global read lock; end the primary's long queries"
        );
        supervisor.note(shard, NoteKind::Refused, &text).await;
        return Err(error.into());
    }
    for _ in number..rollover {
        primary.execute("FLUSH LOCAL BINARY LOGS").await?;
    }
    primary.execute_translated("SET GLOBAL rpl_semi_sync_master_enabled = OFF, GLOBAL rpl_semi_sync_master_enabled = ON").await?;
    tracing::info!(shard = %shard.name, rollover, "restarted semisynchronous replication for longer file names");
    Ok(Some(rollover))
}
