//! Health probes for one shard: periodic pings while it is up, and connection attempts with backoff
//! while it is down.

use crate::{BackendError, connection::BackendConnection, pool::ShardPool};
use shardline_base::{BackoffConfig, Shutdown, chain};
use shardline_model::er;
use std::{sync::Arc, time::Duration};

/// Backoff while the shard is down; its recovery is detected within 500 ms.
const BACKOFF: BackoffConfig = BackoffConfig { first_ms: 50, longest_ms: 400 };
/// Probe timeouts after which the shard counts as down. A refused probe counts at once.
const TIMEOUTS_MAX: u32 = 2;
/// Minimum interval between probes, however often one is requested.
const PROBE_SPACING: Duration = Duration::from_millis(20);

/// The result of a probe.
#[derive(Debug)]
enum ProbeResult {
    Up,
    NoAnswer,
    Down(String),
}

/// Probes a shard until shutdown.
pub(crate) async fn watch(pool: Arc<ShardPool>, shutdown: Shutdown) {
    let mut control: Option<BackendConnection> = None;
    let mut backoff = BACKOFF.build();
    let mut timeouts = 0;
    loop {
        if shutdown.or(pool.wait_for_handover_end()).await.is_none() {
            return;
        }
        let finding = match shutdown.or(probe(&pool, &mut control)).await {
            Some(finding) => finding,
            None => return,
        };
        let wait = match finding {
            ProbeResult::Up => {
                timeouts = 0;
                backoff.reset();
                pool.set_up();
                clean_up(&pool, &mut control).await;
                None
            }
            ProbeResult::NoAnswer if timeouts + 1 < TIMEOUTS_MAX => {
                timeouts += 1;
                Some(backoff.next_delay())
            }
            ProbeResult::NoAnswer => {
                let waited = pool.config().probe_timeout;
                pool.set_down(format!("no response within {waited:?}").into());
                Some(backoff.next_delay())
            }
            ProbeResult::Down(reason) => {
                pool.set_down(reason.into());
                Some(backoff.next_delay())
            }
        };
        let waited = match wait {
            Some(wait) => shutdown.or(tokio::time::sleep(wait)).await,
            None => shutdown.or(next_turn(&pool)).await,
        };
        if waited.is_none() {
            return;
        }
    }
}

/// Kills half-open connections. After a failure, the next probe reconnects and retries.
async fn clean_up(pool: &ShardPool, control: &mut Option<BackendConnection>) {
    let Some(connection) = control else { return };
    let done =
        tokio::time::timeout(pool.config().probe_timeout, pool.kill_half_open(connection)).await;
    control.take_if(|_| !matches!(done, Ok(Ok(()))));
}

/// Waits until the next probe of a healthy shard is due.
async fn next_turn(pool: &ShardPool) {
    tokio::time::sleep(PROBE_SPACING).await;
    // A timeout and a probe request are handled alike.
    let _ = tokio::time::timeout(pool.config().probe_interval, pool.suspicion.notified()).await;
}

/// Pings over the control connection, or over a new one if that fails.
async fn probe(pool: &ShardPool, control: &mut Option<BackendConnection>) -> ProbeResult {
    let attempt = async {
        if let Some(mut connection) = control.take()
            && connection.ping().await.is_ok()
            && pool.still_leads(&mut connection).await?
        {
            *control = Some(connection);
            return Ok(());
        }
        let mut connection = pool.connect_control().await?;
        connection.ping().await?;
        *control = Some(connection);
        Ok::<(), BackendError>(())
    };
    match tokio::time::timeout(pool.config().probe_timeout, attempt).await {
        Ok(Ok(())) => ProbeResult::Up,
        Ok(Err(error)) => match error.server_error() {
            Some(server)
                if matches!(server.code, er::CON_COUNT_ERROR | er::TOO_MANY_USER_CONNECTIONS) =>
            {
                ProbeResult::Up
            }
            _ => ProbeResult::Down(chain(&error)),
        },
        Err(_) => ProbeResult::NoAnswer,
    }
}
