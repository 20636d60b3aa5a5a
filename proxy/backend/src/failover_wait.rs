//! Queues statements while a shard has no reachable primary, with limits on their number and their
//! wait time. Statements on a shard without replicas fail at once, because no failover can happen.

use crate::{
    BackendError, ConnRequest, PooledConnection,
    pool::{Health, ShardPool},
};
use shardline_model::{
    catalog::Shard,
    supervision::{Handover, HandoverKind},
};
use std::{
    sync::{Arc, atomic::Ordering},
    time::{Duration, Instant},
};

/// Maximum interval between retries, even without a notification.
const AGAIN_AFTER: Duration = Duration::from_millis(100);
/// How often probes check whether a handover has ended.
const HELD_PAUSE: Duration = Duration::from_millis(20);

impl ShardPool {
    /// Returns an idle connection, a new one, or the next to be released. Cancel-safe.
    pub(crate) async fn checkout(
        self: &Arc<Self>,
        wanted: ConnRequest,
    ) -> Result<PooledConnection, BackendError> {
        let failure = match self.attempt(wanted).await {
            Ok(pooled) => return Ok(pooled),
            Err(failure) => failure,
        };
        if !self.is_transient(&failure) {
            return Err(failure);
        }
        Box::pin(self.retry_checkout(wanted, failure)).await
    }

    /// Retries the checkout until it succeeds or times out.
    async fn retry_checkout(
        self: &Arc<Self>,
        wanted: ConnRequest,
        mut failure: BackendError,
    ) -> Result<PooledConnection, BackendError> {
        let limits = self.config().limits;
        let Some(_place) = PrimaryWaitGuard::take(self, limits.waiters_max) else {
            let (name, limit) = (self.name().clone(), limits.connections_max);
            return Err(BackendError::QueueFull { name, limit, waiters: limits.waiters_max });
        };
        let deadline = Instant::now() + self.config().unreachable_wait;
        loop {
            if Instant::now() >= deadline {
                return Err(failure);
            }
            // A notification and a timeout are handled alike.
            let _ = tokio::time::timeout(AGAIN_AFTER, self.opened.notified()).await;
            if self.is_held() {
                continue;
            }
            match self.attempt(wanted).await {
                Ok(pooled) => return Ok(pooled),
                Err(error) if self.is_transient(&error) => failure = error,
                Err(error) => return Err(error),
            }
        }
    }

    /// Whether a failure is transient: a failover or the primary's recovery would end it.
    fn is_transient(&self, failure: &BackendError) -> bool {
        match failure {
            BackendError::Down { .. } | BackendError::Connect { .. } => self.has_replicas(),
            BackendError::Broken { .. } => self.has_replicas(),
            BackendError::UnknownShard { .. }
            | BackendError::QueueFull { .. }
            | BackendError::CheckoutTimeout { .. }
            | BackendError::Answer { .. }
            | BackendError::Unexpected { .. }
            | BackendError::Server { .. }
            | BackendError::Restore { .. }
            | BackendError::NotRestorable { .. } => false,
        }
    }

    /// Applies the catalog's primary address and handover state. Connections to a former or dead
    /// primary are aborted, so that statements waiting for its response fail at once.
    pub(crate) fn follow(&self, shard: &Shard, handover: Option<Handover>) {
        let is_dead = |one: &Handover| one.kind == HandoverKind::Failover;
        let (retired, waiters, cut, opened) = {
            let mut core = self.core().lock();
            core.replicas.clone_from(&shard.replicas);
            let moved = core.address != shard.primary;
            if !moved && core.handover == handover {
                return;
            }
            let dies = handover.filter(is_dead).is_some() && core.handover != handover;
            let opened = moved || (core.handover.is_some() && handover.is_none());
            core.handover = handover;
            if moved {
                core.address = shard.primary.clone();
            }
            if opened {
                core.health = Health::Up;
            }
            let cut = moved || dies;
            if cut {
                core.term += 1;
            }
            let retired = if cut { core.state.retire_all() } else { Vec::new() };
            let waiters = if handover.is_some() { core.dismiss_waiters() } else { Vec::new() };
            (retired, waiters, cut, opened)
        };
        drop(retired);
        if cut {
            let connections = self.cuts.cut_all();
            tracing::info!(shard = %self.name(), connections, "closed all connections to a former or failed primary");
            self.suspicion.notify_one();
        }
        ShardPool::tell(waiters, "its primary is being replaced".into());
        if opened {
            self.opened.notify_waiters();
        }
    }

    /// Whether the server is still writable. Always true for a shard without replicas.
    pub(crate) async fn still_leads(
        &self,
        connection: &mut crate::BackendConnection,
    ) -> Result<bool, BackendError> {
        Ok(!self.has_replicas() || read_only(connection).await?.is_none())
    }

    /// Waits while the primary is being replaced.
    pub(crate) async fn wait_for_handover_end(&self) {
        while self.is_held() {
            tokio::time::sleep(HELD_PAUSE).await;
        }
    }

    pub(crate) fn is_held(&self) -> bool {
        self.core().lock().handover.is_some()
    }

    fn has_replicas(&self) -> bool {
        !self.core().lock().replicas.is_empty()
    }
}

/// Checks `read_only` on a server. Returns an error text unless the server is writable.
pub(crate) async fn read_only(
    connection: &mut crate::BackendConnection,
) -> Result<Option<String>, BackendError> {
    let limits = crate::TextLimits::default();
    let answer = connection.query_rows(b"SELECT @@global.read_only", limits).await?;
    let first = answer.rows.first().and_then(|row| row.first()?.as_deref());
    let writable = first.is_some_and(|value| !shardline_wire::variable::is_on(value));
    Ok((!writable).then(|| "the server is read-only, so it is not the current primary".to_owned()))
}

/// Counts a statement among those that wait for a primary, until dropped.
struct PrimaryWaitGuard<'a>(&'a ShardPool);

impl<'a> PrimaryWaitGuard<'a> {
    fn take(pool: &'a ShardPool, most: usize) -> Option<Self> {
        let before = pool.patient.fetch_add(1, Ordering::AcqRel);
        let place = PrimaryWaitGuard(pool);
        (before < most).then_some(place)
    }
}

impl Drop for PrimaryWaitGuard<'_> {
    fn drop(&mut self) {
        self.0.patient.fetch_sub(1, Ordering::AcqRel);
    }
}
