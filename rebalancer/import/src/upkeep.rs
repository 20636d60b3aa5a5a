//! Keeps current what the follower's row changes do not cover. A standby needs that at all times,
//! since its source may be lost before any cutover.

use crate::{error::Result, link::Link, switch::counters::Counters, tracker::Tracker};
use shardline_base::unix_s;
use shardline_model::{import::Side, repair::lost_commits::last_repaired};
use std::time::{Duration, Instant};

/// The interval between searches for changed accounts, and for clients' writes on the old server.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The interval at which a standby gets all counters. Rows advance most of them in between.
const COUNTERS_INTERVAL: Duration = Duration::from_secs(60);
/// The least interval between verifications for statements of other databases, in seconds.
const VERIFY_INTERVAL_S: u64 = 600;

/// When each step last ran on a link.
#[derive(Default)]
pub(crate) struct Upkeep {
    checked: Option<Instant>,
    counted: Option<Instant>,
}

fn is_due(last: &mut Option<Instant>, interval: Duration) -> bool {
    let is_due = last.is_none_or(|it| it.elapsed() >= interval);
    if is_due {
        *last = Some(Instant::now());
    }
    is_due
}

impl Upkeep {
    /// Runs the steps that are due.
    pub(crate) async fn run(&mut self, link: &mut Link, tracker: &mut Tracker) -> Result<()> {
        let is_standby = link.target.side == Side::Cluster && tracker.job.settings.follows_only;
        if is_standby && is_due(&mut self.counted, COUNTERS_INTERVAL) {
            Counters::default().carry(link, None, tracker).await?;
        }
        if !is_due(&mut self.checked, CHECK_INTERVAL) {
            return Ok(());
        }
        if link.target.side == Side::Source {
            return link.find_direct_writes(tracker).await;
        }
        if !link.follower.has_current_accounts {
            link.import_accounts(tracker).await?;
        }
        let (catalog, job) = (tracker.importer.meta.catalog(), &mut tracker.job);
        let checkpoint = &mut job.checkpoint;
        let repaired = catalog.shards.keys().filter_map(|id| last_repaired(&catalog, *id)).max();
        checkpoint.is_suspect |= std::mem::replace(&mut checkpoint.last_loss, repaired) < repaired;
        if job.verification.as_ref().is_none_or(|it| it.at_unix_s + VERIFY_INTERVAL_S <= unix_s()) {
            checkpoint.is_suspect |= std::mem::take(&mut checkpoint.has_foreign_statements);
        }
        Ok(())
    }
}
