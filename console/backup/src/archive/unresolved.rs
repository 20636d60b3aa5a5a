//! Finds the branches that are unresolved at a recovery point. A compensation reads its branch from
//! the restored server's binlog, which has only what was replayed. So the dump must precede them.

use super::{
    binlog_window::xid_and_state,
    directory::ArchiveDir,
    log_file::{LogFile, broken, files_after},
    replay_plan::{BinlogRange, ReplayPlan},
};
use shardline_admin::{error::OperationError, server::Server};
use shardline_binlog::{
    Decoder, EventBody,
    control::Checksum,
    gtid::executed::{ExecutedGtids, Gtid},
};
use shardline_model::{id::ShardId, swap::INTERNAL_DATABASE};
use shardline_txn::{sql::PREPARED, xid::Xid};
use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

/// Longer than the recovery from a proxy's crash. An archive without a dump protects nothing.
const RESOLUTION_TIMEOUT: Duration = Duration::from_secs(15);
const POLL_PERIOD: Duration = Duration::from_millis(100);

/// Waits for the end of the branches in a dump that no other precedes. Returns false on timeout.
pub(super) async fn wait_for_resolution(server: &mut Server) -> bool {
    let deadline = Instant::now() + RESOLUTION_TIMEOUT;
    let sql = format!("SELECT HEX(xid) FROM {INTERNAL_DATABASE}.branch WHERE state = {PREPARED}");
    // A shard that has never had a branch may lack the table.
    let mut dumped = server.texts(&sql).await.unwrap_or_default();
    while !dumped.is_empty() && Instant::now() < deadline {
        tokio::time::sleep(POLL_PERIOD).await;
        if let Ok(current) = server.texts(&sql).await {
            dumped.retain(|xid| current.contains(xid));
        }
    }
    dumped.is_empty()
}

/// The GTID of each unresolved branch.
#[derive(Default)]
pub(super) struct UnresolvedBranches(BTreeMap<Xid, ExecutedGtids>);

impl UnresolvedBranches {
    /// Reads those that `plan` replays. Blocks the thread.
    pub(super) fn read(place: &ArchiveDir, shard: ShardId, plan: &ReplayPlan) -> Self {
        let mut branches = Self::default();
        for range in &plan.stretches {
            if let Err(error) = branches.add_range(place, shard, range) {
                tracing::warn!(%shard, %error, "cannot search the archive for in-doubt transactions");
                return Self::default();
            }
        }
        branches
    }

    /// Whether `plan` replays all of them.
    pub(super) fn are_replayed_by(&self, plan: &ReplayPlan) -> bool {
        !self.0.values().any(|gtid| plan.base.has.has(gtid))
    }

    fn add_range(
        &mut self,
        place: &ArchiveDir,
        shard: ShardId,
        range: &BinlogRange,
    ) -> Result<(), OperationError> {
        for path in files_after(place.logs(shard, range.run), &range.from)? {
            let Some(mut file) = LogFile::open(&path)? else { continue };
            let mut decoder = Decoder::new(Checksum::Crc32);
            let mut current = None;
            while let Some(event) = file.next()? {
                if let Some(gtid) = Gtid::of_event(&event).map(ExecutedGtids::of) {
                    if !range.to.has(&gtid) {
                        return Ok(());
                    }
                    current = Some(gtid).filter(|gtid| !range.from.has(gtid));
                }
                match (decoder.decode(event), &current) {
                    (Err(error), _) if error.is_corruption() => {
                        return Err(broken(&path, &error.to_string()));
                    }
                    (Ok(event), Some(gtid)) => self.add_event(event.body, gtid),
                    _ => {}
                }
            }
        }
        Ok(())
    }

    fn add_event(&mut self, body: EventBody, gtid: &ExecutedGtids) {
        match body {
            EventBody::Payload(events) => {
                events.into_iter().for_each(|it| self.add_event(it.body, gtid))
            }
            EventBody::Rows(rows)
                if (&*rows.table().database, &*rows.table().table)
                    == (INTERNAL_DATABASE, "branch") =>
            {
                for images in rows.map_while(Result::ok) {
                    let [before, after] =
                        [images.before, images.after].map(|row| xid_and_state(&row?));
                    if let Some((xid, PREPARED)) = after {
                        self.0.entry(xid).or_insert_with(|| gtid.clone());
                    } else if let Some((xid, _)) = before {
                        self.0.remove(&xid);
                    }
                }
            }
            _ => {}
        }
    }
}
