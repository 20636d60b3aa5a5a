//! Writes the leader's own catalog changes, which [`shardline_meta_client::timeline`] defines.

use crate::{command::Command, service::Context};
use openraft::rt::WatchReceiver;
use shardline_meta_client::{
    rpc::{RequestId, Response},
    timeline,
};
use shardline_model::{
    catalog::Catalog,
    change::Change,
    id::{Epoch, Incarnation},
};
use std::{
    hash::{BuildHasher, RandomState},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::SystemTime,
};
use tokio::sync::Mutex;

/// What this process knows about its own timelines.
#[derive(Default)]
pub(crate) struct TimelineState {
    /// The last Raft term in which it began one.
    term: AtomicU64,
    /// Held while it writes a record.
    writer: Mutex<()>,
    /// Whether it has served, or received commands from a leader that did.
    has_taken_part: AtomicBool,
}

impl TimelineState {
    /// Notes that a leader has served since this process started.
    pub(crate) fn note_leader(&self) {
        self.has_taken_part.store(true, Ordering::Relaxed);
    }
}

impl Context {
    /// Makes sure that this node's term has a timeline. The error is the response to send.
    pub(crate) async fn begin_timeline(&self) -> Result<(), Response> {
        let (state, term) = (&self.timeline, self.raft.metrics().borrow_watched().current_term);
        let has_begun = || state.term.load(Ordering::Acquire) >= term.max(1);
        if has_begun() {
            return Ok(());
        }
        self.confirm_leadership().await?;
        let _writer = state.writer.lock().await;
        if !has_begun() {
            let is_restart = !state.has_taken_part.load(Ordering::Relaxed);
            self.write_record(|catalog| timeline::begin(catalog, random(), is_restart)).await?;
            state.note_leader();
            state.term.store(term, Ordering::Release);
        }
        Ok(())
    }

    /// Returns the epoch of a catalog that knows the incarnation.
    pub(crate) async fn record_incarnation(&self, new: Incarnation) -> Result<Epoch, Response> {
        let _writer = self.timeline.writer.lock().await;
        self.write_record(|catalog| timeline::record_incarnation(catalog, new)).await
    }

    async fn write_record(
        &self,
        change: impl FnOnce(&Catalog) -> Option<Change>,
    ) -> Result<Epoch, Response> {
        let catalog = self.machine.with_state(|state| state.catalog.clone());
        let Some(change) = change(&catalog).map(Arc::new) else { return Ok(catalog.epoch) };
        // A full catalog must stay usable, or nobody could make room in it.
        if let Err(error) = Catalog::clone(&catalog).apply(&change) {
            tracing::warn!(%error, "cannot record the timeline of the metadata service");
            return Ok(catalog.epoch);
        }
        let request = RequestId { client: random(), number: 0 };
        match self.commit(Command::Change { request, base: catalog.epoch, change }).await {
            Response::Applied { epoch, .. } => Ok(epoch),
            response @ (Response::NotLeader { .. } | Response::Unavailable { .. }) => Err(response),
            other => Err(Response::Unavailable {
                reason: format!("cannot record the timeline: {other:?}"),
            }),
        }
    }
}

fn random() -> u64 {
    RandomState::new().hash_one(SystemTime::now())
}
