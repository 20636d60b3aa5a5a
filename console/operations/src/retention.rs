//! Advances the [`RetentionClock`], which keeps retention from deleting too early.

use crate::{LEADER_POLL, Operations};
use shardline_admin::error::OperationError;
use shardline_base::unix_s;
use shardline_model::retention_clock::{self, RetentionClock};
use std::time::{Duration, Instant};

const CLOCK_INTERVAL: Duration = Duration::from_secs(600);

impl Operations {
    /// Never returns.
    pub(crate) async fn advance_retention_clock(&self) {
        let mut updated = None::<Instant>;
        loop {
            tokio::time::sleep(LEADER_POLL).await;
            if !self.recovery.leads() {
                updated = None;
            } else if updated.is_none_or(|at| at.elapsed() >= CLOCK_INTERVAL)
                && self.store_clock(updated.map_or(0, |at| at.elapsed().as_secs())).await.is_ok()
            {
                updated = Some(Instant::now());
            }
        }
    }

    async fn store_clock(&self, elapsed_s: u64) -> Result<(), OperationError> {
        let (kind, now) = (retention_clock::KIND, unix_s());
        let old = self.control.read_records::<RetentionClock>(kind).pop();
        let new = old.as_ref().map(|it| it.value).unwrap_or_default().advanced(elapsed_s, now);
        if !new.agrees_with(now) {
            tracing::warn!(
                "the clock has jumped, or the cluster was down; retention follows within a day"
            );
        }
        self.control.keep(kind, kind, old.map(|it| it.version), &new).await
    }
}
