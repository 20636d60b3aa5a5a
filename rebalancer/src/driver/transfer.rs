//! Runs one transfer (a move of units, or a reshard) with one mover per pair of shards.
//! [`crate::workflow`] selects each pair's next step, and this module combines the steps. All rows
//! are cut over in a single epoch.

use super::{
    Driver, MoveStatus,
    combine::{self, CombinedStep},
    movers,
    pair::{self, ShardPair, TransferContext},
};
use crate::{
    JobThrottle, MoveError, Progress, Side,
    state::Direction,
    workflow::{self, Step, WaitReason},
};
use futures_util::future::{join_all, try_join_all};
use shardline_model::{
    catalog::Catalog,
    change::Change,
    id::{Epoch, Incarnation, JobId, MoveId},
    moves::{DesiredState, MoveState},
    repair::lost_commits::Stage,
    reshard::Transfer,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::{Duration, Instant},
};

/// Polling interval of a waiting transfer.
const PAUSE: Duration = Duration::from_millis(50);
/// Initial backoff after an aborted cutover; it doubles up to `BACK_OFF_MAX`.
const BACK_OFF: Duration = Duration::from_millis(500);
const BACK_OFF_MAX: Duration = Duration::from_secs(30);
/// Change stream lag is logged after this wait, and again each time the wait doubles.
const LAG_LOG_AFTER: Duration = Duration::from_secs(10);
/// Maximum number of consecutive retryable errors, and the delay after each.
const ERRORS_MAX: u32 = 60;
const ERROR_PAUSE: Duration = Duration::from_secs(1);

/// A transfer that this process is running.
pub(super) struct TransferRun {
    pub(super) driver: Arc<Driver>,
    job: JobId,
    pub(super) id: MoveId,
    me: Incarnation,
    pace: Arc<JobThrottle>,
    pub(super) pairs: Vec<ShardPair>,
    acknowledged: Option<Epoch>,
    /// The desired state at the previous step.
    wish: Option<DesiredState>,
    /// Earliest time of the next cutover attempt.
    not_before: Instant,
    /// Since when the transfer has been waiting only for change streams to catch up.
    waits_since: Option<Instant>,
    /// The wait after which the lag is logged next.
    tells_after: Duration,
    attempts: u32,
    pub(super) pause: Option<Duration>,
    last_error: Option<String>,
    errors: u32,
}

impl TransferRun {
    /// Runs the transfer until it is removed from the catalog.
    ///
    /// # Errors
    /// An error is not retryable, or the retries are exhausted.
    pub(super) async fn drive(
        driver: Arc<Driver>,
        (job, id): (JobId, MoveId),
        me: Incarnation,
        pace: Arc<JobThrottle>,
    ) -> Result<(), String> {
        let Some(catalog) = wait_for_schema_changes(&driver, id).await else { return Ok(()) };
        let pairs = movers::build_pairs(&driver, &catalog, id, me, &pace)?;
        drop(catalog);
        let run = TransferRun {
            driver,
            job,
            id,
            me,
            pace,
            pairs,
            acknowledged: None,
            wish: None,
            not_before: Instant::now(),
            waits_since: None,
            tells_after: LAG_LOG_AFTER,
            attempts: 0,
            pause: None,
            last_error: None,
            errors: 0,
        };
        run.run().await
    }

    async fn run(mut self) -> Result<(), String> {
        while let Some((one, wish)) = self.load_transfer() {
            if !one.state.holds() && self.wait_for_saved_copies(one.state).await {
                continue;
            }
            self.follow_primaries().await?;
            let (steps, together) = match self.next_steps(&one, wish).await {
                Ok(found) => found,
                Err(error) => {
                    self.retry_or_fail(error).await?;
                    continue;
                }
            };
            self.publish(one.state, together.displayed_step(&steps));
            match self.perform(&one, wish, &steps, together).await {
                Ok(()) => self.errors = 0,
                Err(error) => self.retry_or_fail(error).await?,
            }
        }
        for pair in &mut self.pairs {
            pair.mover.stop().await;
        }
        Ok(())
    }

    /// Returns the transfer and its job's desired state, if both still exist.
    fn load_transfer(&self) -> Option<(Transfer, DesiredState)> {
        let catalog = self.driver.meta.catalog();
        let one = catalog.transfer(self.id)?;
        Some((one, catalog.jobs.get(&self.job)?.state.wish))
    }

    /// Stops the flows and rests if copies of lost rows are still to be saved. Returns whether it did.
    async fn wait_for_saved_copies(&mut self, state: MoveState) -> bool {
        let records = self.driver.meta.catalog().records.clone();
        if records.get(super::UNSAVED_COPIES).is_none_or(|shards| shards.is_empty())
            && Stage::Schema.pending(&self.driver.meta.catalog()).is_empty()
        {
            return false;
        }
        for pair in &mut self.pairs {
            pair.mover.stop().await;
            pair.reset_verified();
        }
        self.last_error = Some(
            "a shard has lost data; waiting until the copies of its rows are saved and its schema is repaired".to_owned(),
        );
        self.publish(state, Step::Wait(WaitReason::Acknowledgement));
        self.last_error = None;
        self.rest(PAUSE).await;
        true
    }

    /// Recreates the movers after a shard's primary changes. Each flow then finds its
    /// checkpoint in the new binlog.
    async fn follow_primaries(&mut self) -> Result<(), String> {
        let catalog = self.driver.meta.catalog();
        if self.pairs.iter().all(|pair| pair.is_current(&catalog)) {
            return Ok(());
        }
        tracing::info!(transfer = %self.id, "a shard's primary changed; recreating the transfer's movers");
        for pair in &mut self.pairs {
            pair.mover.stop().await;
        }
        self.pairs = movers::build_pairs(&self.driver, &catalog, self.id, self.me, &self.pace)?;
        Ok(())
    }

    /// Waits before a retry, or fails the job if the error is permanent or persists.
    async fn retry_or_fail(&mut self, error: MoveError) -> Result<(), String> {
        self.errors += 1;
        // The step may have waited in vain for a former primary.
        let has_failed_over =
            !self.pairs.iter().all(|it| it.is_current(&self.driver.meta.catalog()));
        if !(error.is_retryable() || has_failed_over) || self.errors > ERRORS_MAX {
            return Err(error.to_string());
        }
        tracing::warn!(transfer = %self.id, %error, "transfer step failed; retrying");
        self.last_error = Some(error.to_string());
        tokio::time::sleep(ERROR_PAUSE).await;
        Ok(())
    }

    fn publish(&self, state: MoveState, step: Step) {
        let mut progress = Progress { copied: true, lag_ms: Some(0), ..Progress::default() };
        for pair in &self.pairs {
            add(&mut progress, pair.mover.progress());
        }
        let status = MoveStatus {
            state,
            step,
            progress,
            pause: self.pause,
            attempts: self.attempts,
            last_error: self.last_error.clone(),
        };
        self.driver.status.lock().insert(self.id, status);
    }

    /// Returns each pair's next step and their combination.
    async fn next_steps(
        &mut self,
        one: &Transfer,
        wish: DesiredState,
    ) -> Result<(Vec<Step>, CombinedStep), MoveError> {
        if self.acknowledged < Some(one.since) && self.driver.is_acknowledged(one.since).await {
            self.acknowledged = Some(one.since);
        }
        // The copy may have waited for days, so a request for a cutover verifies it again.
        let is_new_request = self.wish.replace(wish) != Some(wish);
        if self.driver.to_verify.lock().remove(&self.id) || is_new_request {
            self.pairs.iter_mut().for_each(ShardPair::reset_verified);
        }
        let around = TransferContext {
            acknowledged: self.acknowledged >= Some(one.since),
            backs_off: Instant::now() < self.not_before,
            waited: self.waits_since.map(|since| since.elapsed()).unwrap_or_default(),
        };
        let looks = self.pairs.iter_mut().map(|pair| pair.view(one, around));
        let mut views = try_join_all(looks).await?;
        if views.is_empty() {
            views.push(pair::empty_transfer_view(one, around));
        }
        let steps: Vec<Step> = views.iter().map(|view| workflow::next(wish, view)).collect();
        let together = combine::combine_steps(one.state, &steps);
        self.wait_for_streams(together == CombinedStep::All(Step::Wait(WaitReason::Lag)));
        Ok((steps, together))
    }

    /// Tracks how long the transfer has waited only for change streams, and logs long waits.
    fn wait_for_streams(&mut self, waits: bool) {
        self.waits_since = waits.then(|| self.waits_since.unwrap_or_else(Instant::now));
        let waited = self.waits_since.map(|since| since.elapsed()).unwrap_or_default();
        if !waits {
            self.tells_after = LAG_LOG_AFTER;
        } else if waited >= self.tells_after {
            self.tells_after *= 2;
            let lag_ms = self.pairs.iter().filter_map(|pair| pair.mover.progress().lag_ms).max();
            tracing::info!(transfer = %self.id, lag_ms, ?waited, "cutover is waiting for change streams to catch up");
        }
    }

    async fn perform(
        &mut self,
        one: &Transfer,
        wish: DesiredState,
        steps: &[Step],
        together: CombinedStep,
    ) -> Result<(), MoveError> {
        let all = match together {
            CombinedStep::PerPair => return self.run_pair_steps(wish, steps).await,
            CombinedStep::All(step) => step,
        };
        match all {
            Step::Wait(_) | Step::Idle => self.rest(PAUSE).await,
            Step::CutOver(direction) => self.attempt(one, direction).await,
            Step::Set(to) => self.set(one, to).await,
            Step::Clear(side) => self.clear(one, side).await?,
            // These run independently per pair.
            Step::Check
            | Step::Start(_)
            | Step::Stop
            | Step::Verify
            | Step::ClearCutoverRecord(_) => {}
        }
        Ok(())
    }

    async fn run_pair_steps(
        &mut self,
        wish: DesiredState,
        steps: &[Step],
    ) -> Result<(), MoveError> {
        let (driver, id, job) = (&self.driver, self.id, self.job);
        let other_wish = || async move {
            let mut epochs = driver.meta.subscribe();
            loop {
                let catalog = driver.meta.catalog();
                let wanted = catalog.jobs.get(&job).map(|job| job.state.wish);
                if wanted != Some(wish) || catalog.transfer(id).is_none() {
                    return;
                }
                drop(catalog);
                if epochs.changed().await.is_err() {
                    return;
                }
            }
        };
        let pairs = self.pairs.iter_mut().zip(steps);
        join_all(pairs.map(|(pair, step)| pair.perform(*step, other_wish())))
            .await
            .into_iter()
            .collect()
    }

    async fn attempt(&mut self, one: &Transfer, direction: Direction) {
        let cut = self.cut_over(one, direction).await;
        self.pairs.iter_mut().for_each(ShardPair::clear_cached_state);
        match cut {
            Ok(()) => {
                self.attempts = 0;
                self.last_error = None;
            }
            Err(reason) => {
                self.attempts += 1;
                let longer = BACK_OFF * 2_u32.saturating_pow(self.attempts.min(8) - 1);
                self.not_before = Instant::now() + longer.min(BACK_OFF_MAX);
                tracing::info!(transfer = %self.id, reason, "cutover aborted; will retry");
                self.last_error = Some(reason);
            }
        }
    }

    /// Sleeps for `pause` or until the catalog changes.
    async fn rest(&self, pause: Duration) {
        let mut epochs = self.driver.meta.subscribe();
        let _ = tokio::time::timeout(pause, epochs.changed()).await;
    }

    /// Updates the move's state. Losing the race is not an error: the next poll reads the result.
    async fn set(&self, one: &Transfer, to: Option<MoveState>) {
        let change = Change::SetMove { id: self.id, from: (one.state, one.since), to };
        if let Err(error) = self.driver.change(change).await {
            tracing::warn!(transfer = %self.id, %error, "failed to update the transfer's state in the catalog");
            self.rest(ERROR_PAUSE).await;
        }
    }

    /// Purges unowned rows. First waits for open transactions on the owners, whose snapshots may
    /// predate the cutover. Then waits for those whose snapshots still have the purged rows, because
    /// the ownership filters end with the transfer.
    async fn clear(&mut self, one: &Transfer, side: Side) -> Result<(), MoveError> {
        if one.owned_since > Epoch(0) {
            let mut seen = BTreeSet::new();
            for pair in &self.pairs {
                for (side, shard) in [(Side::Source, pair.source), (Side::Target, pair.target)] {
                    if one.owners.contains(&shard) && seen.insert(shard) {
                        pair.mover.wait_for_open_transactions(side).await?;
                    }
                }
            }
        }
        try_join_all(self.pairs.iter_mut().map(|pair| pair.purge(side))).await?;

        let mut purged = BTreeMap::new();
        for pair in &self.pairs {
            if side == Side::Source {
                purged.insert(pair.source, &pair.mover);
            } else if pair.mover.is_prepared().await? {
                purged.insert(pair.target, &pair.mover);
            }
        }
        try_join_all(purged.values().map(|mover| mover.wait_for_open_transactions(side))).await?;

        try_join_all(self.pairs.iter_mut().map(ShardPair::forget)).await?;
        self.set(one, None).await;
        Ok(())
    }
}

/// Waits until no schema change that started before the transfer can still alter its tables.
/// Returns the catalog, or `None` if the transfer was removed.
async fn wait_for_schema_changes(driver: &Driver, id: MoveId) -> Option<Arc<Catalog>> {
    loop {
        let catalog = driver.meta.catalog();
        let one = catalog.transfer(id)?;
        if one.state != MoveState::Incoming {
            return Some(catalog);
        }
        // Do not keep an old catalog alive while waiting.
        drop(catalog);
        if driver.is_acknowledged(one.since).await {
            let catalog = driver.meta.catalog();
            return catalog.transfer(id).is_some().then_some(catalog);
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Adds a pair's progress to the total: counts are summed, ETA and lag take the maximum.
pub(super) fn add(all: &mut Progress, one: Progress) {
    all.rows_copied += one.rows_copied;
    all.bytes_copied += one.bytes_copied;
    all.rows_estimated += one.rows_estimated;
    all.copied &= one.copied;
    all.rows_per_second += one.rows_per_second;
    all.bytes_per_second += one.bytes_per_second;
    all.eta_seconds = all.eta_seconds.max(one.eta_seconds);
    all.rows_streamed += one.rows_streamed;
    all.lag_ms = all.lag_ms.zip(one.lag_ms).map(|(all, one)| all.max(one));
    all.lag_bytes += one.lag_bytes;
    all.restarts += one.restarts;
    if all.waits_for.is_none() {
        all.waits_for = one.waits_for;
    }
}
