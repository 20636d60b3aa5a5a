//! Serves one watcher: a snapshot if needed, then each change in order, with heartbeats in between.
//! Only the leader serves watchers, so that they do not receive stale state.

use crate::{service::Context, watch_feed::WatchUpdate};
use futures_util::TryFutureExt;
use openraft::{Instant, ServerState, rt::WatchReceiver};
use shardline_meta_client::{
    codec::{Encoded, Message},
    frame::{FrameError, SNAPSHOT_BYTES_MAX, SNAPSHOT_PART_BYTES},
    rpc::{Response, WatchEvent},
    timeline::TimelineHistory,
    transport::Frames,
};
use shardline_model::{catalog::Catalog, id::Epoch};
use std::time::Duration;

/// Maximum interval between events sent to a watcher.
const ALIVE_INTERVAL: Duration = Duration::from_millis(500);
/// Timeout for sending one frame. A slower watcher is dropped; it reconnects for a snapshot.
const WRITE_LIMIT: Duration = Duration::from_secs(10);

impl Context {
    /// Streams the catalog until the watcher leaves or this node stops leading.
    pub(crate) async fn stream(
        &self,
        mut frames: Frames,
        from: Option<Epoch>,
    ) -> Result<(), FrameError> {
        match self.confirm_leadership().and_then(|()| self.begin_timeline()).await {
            Ok(()) => {}
            Err(Response::NotLeader { leader }) => {
                return send(&mut frames, &WatchEvent::Moved { leader }).await;
            }
            Err(_) => return send(&mut frames, &WatchEvent::Moved { leader: None }).await,
        }
        let mut bell = self.machine.hub().subscribe();
        // An epoch of this timeline may also be one that the service has lost.
        let start = self.machine.with_state(|it| TimelineHistory::of(&it.catalog).last_start());
        let mut have = from.filter(|from| start.is_none_or(|start| *from < start));
        while self.leads() {
            bell.borrow_and_update();
            match self.machine.hub().after(have) {
                WatchUpdate::Change(epoch, encoded) => {
                    let sending = frames.send_encoded(&encoded);
                    let sent = tokio::time::timeout(WRITE_LIMIT, sending).await;
                    sent.unwrap_or(Err(FrameError::Cut))?;
                    have = Some(epoch);
                }
                WatchUpdate::Snapshot(catalog) => {
                    self.send_snapshot(&mut frames, &catalog).await?;
                    have = Some(catalog.epoch);
                }
                WatchUpdate::Nothing => {
                    // The sender lives in the state machine, so the channel never closes.
                    let rung = tokio::time::timeout(ALIVE_INTERVAL, bell.changed()).await;
                    if let (Err(_), Some(epoch)) = (rung, have) {
                        send(&mut frames, &WatchEvent::Alive { epoch }).await?;
                    }
                }
            }
        }
        let leader = self.leader_address();
        send(&mut frames, &WatchEvent::Moved { leader }).await
    }

    async fn send_snapshot(
        &self,
        frames: &mut Frames,
        catalog: &Catalog,
    ) -> Result<(), FrameError> {
        // The semaphore is never closed. The permit covers the encoded copy in memory.
        let _permit = self.snapshots.acquire().await;
        let Encoded { version, bytes: encoded } = catalog.encode()?;
        if encoded.len() as u64 > SNAPSHOT_BYTES_MAX {
            tracing::error!(bytes = encoded.len(), "the catalog is too large to be sent");
            return Err(FrameError::TooLong { bytes: encoded.len() });
        }
        let mut remaining_bytes = encoded.len() as u64;
        for part in encoded.chunks(SNAPSHOT_PART_BYTES) {
            remaining_bytes -= part.len() as u64;
            let event = WatchEvent::Snapshot { part: part.to_vec(), remaining_bytes, version };
            send(frames, &event).await?;
        }
        Ok(())
    }

    /// Whether this node is the leader and a majority has acknowledged it recently.
    fn leads(&self) -> bool {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let alone = metrics.membership_config.membership().voter_ids().count() == 1;
        let heard = metrics.last_quorum_acked.is_none_or(|at| at.elapsed() < self.quorum_silence);
        metrics.running_state.is_ok() && metrics.state == ServerState::Leader && (alone || heard)
    }

    fn leader_address(&self) -> Option<String> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let leader = metrics.current_leader.filter(|leader| *leader != self.node_id)?;
        metrics.membership_config.membership().get_node(&leader).map(|node| node.addr.clone())
    }
}

async fn send(frames: &mut Frames, event: &WatchEvent) -> Result<(), FrameError> {
    let sent = tokio::time::timeout(WRITE_LIMIT, frames.send(event)).await;
    sent.unwrap_or(Err(FrameError::Cut))
}
