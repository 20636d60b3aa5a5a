//! Runs a schema change that copies its table. [`crate::workflow`] selects the steps as for a move,
//! and each runs on all shards at once.

mod cutover;

use super::{Driver, MoveStatus, transfer};
use crate::{
    CutoverRecords, JobThrottle, MoveError, Progress,
    fault::point,
    shadow::{STAGE_NAME, ShadowJob, ShardLink, exchange_dropped_values},
    state::{Direction, FlowStateSql},
    workflow::{self, FlowView, LagRequirement, MoveView, Step, WaitReason},
};
use futures_util::future::join_all;
use shardline_model::{
    catalog::{Catalog, ServerAddress},
    change::Change,
    details::ReferentialAction,
    id::{Incarnation, MoveId},
    moves::{DesiredState, MoveState},
    schema::{SchemaChange, SchemaStage},
    shadow::Version,
    swap::INTERNAL_DATABASE,
};
use std::{
    sync::Arc,
    time::{Duration, Instant},
};

/// How long the driver rests when there is nothing to copy.
const PAUSE: Duration = Duration::from_millis(200);
/// The delay after a retryable error.
const ERROR_PAUSE: Duration = Duration::from_millis(250);
/// A copy fails after retryable errors for this long. A cutover or cleanup never gives up.
const ERRORS_FOR: Duration = Duration::from_secs(600);

/// The error of a step, and the index of its shard's link.
type ShardError = (usize, MoveError);

/// A schema change that this process is running.
pub(super) struct ShadowRun {
    driver: Arc<Driver>,
    id: MoveId,
    job: Arc<ShadowJob>,
    links: Vec<ShardLink>,
    /// The primaries that the links lead to.
    primaries: Vec<ServerAddress>,
    /// Whether every change of the table's rows is known to reach the binlog.
    is_logged: bool,
    /// The desired state at the previous step.
    wish: Option<DesiredState>,
    /// Since when a cutover has been waiting for the shards to catch up.
    waits_since: Option<Instant>,
    /// The earliest time of the next cutover attempt.
    not_before: Instant,
    attempts: u32,
    pause: Option<Duration>,
    last_error: Option<String>,
    errors_since: Option<Instant>,
}

/// Returns the results of a step on all shards, or the error that matters most.
fn all<T>(results: Vec<Result<T, MoveError>>) -> Result<Vec<T>, ShardError> {
    let errors = results.iter().enumerate().filter_map(|(at, it)| Some((at, it.as_ref().err()?)));
    match errors.min_by_key(|(_, error)| error.is_retryable()) {
        Some((at, error)) => Err((at, error.clone())),
        None => Ok(results.into_iter().flatten().collect()),
    }
}

fn primaries(catalog: &Catalog) -> Vec<ServerAddress> {
    catalog.shards.values().map(|shard| shard.primary.clone()).collect()
}

impl ShadowRun {
    /// Runs the change until it is removed from the catalog.
    ///
    /// # Errors
    /// An error is not retryable, or persists.
    pub(super) async fn drive(
        driver: Arc<Driver>,
        id: MoveId,
        me: Incarnation,
        pace: Arc<JobThrottle>,
    ) -> Result<(), String> {
        let catalog = Catalog::clone(&driver.meta.catalog());
        let Some(one) = catalog.schema_changes.get(&id) else { return Ok(()) };
        let shadow = one.work.shadow.clone().ok_or("it has no shadow table")?;
        let table = catalog.table_by_id(shadow.table).ok_or("the table no longer exists")?;
        let owner = driver.clone();
        let shared = ShadowJob {
            names: FlowStateSql {
                id: id.to_string(),
                owner: me.to_string(),
                direction: Direction::Forward,
            },
            shadow,
            settings: one.work.settings.clone(),
            table: table.clone(),
            pace,
            is_owner: Box::new(move || (owner.incarnation)() == Some(me)),
        };
        let mut run = Self {
            driver,
            id,
            job: Arc::new(shared),
            links: Vec::new(),
            primaries: Vec::new(),
            is_logged: false,
            wish: None,
            waits_since: None,
            not_before: Instant::now(),
            attempts: 0,
            pause: None,
            last_error: None,
            errors_since: None,
        };
        while let Some((one, wish)) = run.load() {
            let driver = run.driver.clone();
            let interrupted = interruption(&driver, run.primaries.clone(), &one, wish);
            let stepped = tokio::select! {
                stepped = run.step(&one, wish) => stepped,
                () = interrupted => continue,
            };
            match stepped {
                Ok(()) => run.errors_since = None,
                Err(error) => {
                    // The step may have begun or ended a hold.
                    let now = run.current().unwrap_or(one);
                    run.retry_or_fail(&now, error).await?;
                }
            }
        }
        Ok(())
    }

    /// Returns the change and its job's desired state, and follows changes of primary.
    fn load(&mut self) -> Option<(Arc<SchemaChange>, DesiredState)> {
        let catalog = self.driver.meta.catalog();
        if self.primaries != primaries(&catalog) {
            self.primaries = primaries(&catalog);
            let shards = self.driver.shards().into_iter();
            self.links = shards.map(|(id, at)| ShardLink::new(id, at, self.job.clone())).collect();
        }
        let one = catalog.schema_changes.get(&self.id)?;
        Some((one.clone(), catalog.jobs.get(&one.job)?.state.wish))
    }

    async fn retry_or_fail(
        &mut self,
        one: &SchemaChange,
        (at, error): ShardError,
    ) -> Result<(), String> {
        let (state, text) = (one.copy_state(), self.describe(at, &error));
        tracing::warn!(schema_change = %self.id, error = text, "shadow table step failed");
        self.last_error = Some(text.clone());
        let has_lasted = self.errors_since.get_or_insert_with(Instant::now).elapsed() > ERRORS_FOR;
        let is_copying = matches!(state, MoveState::Incoming | MoveState::Outgoing);
        if state == MoveState::Incoming && matches!(error, MoveError::Purged { .. }) && !has_lasted
        {
            // The changes since the saved position are gone, so this shard's copy starts again.
            let _ = self.links[at].clear().await;
        } else if (!error.is_retryable() && !state.holds()) || (has_lasted && is_copying) {
            return Err(text);
        }
        tokio::time::sleep(ERROR_PAUSE).await;
        Ok(())
    }

    /// Describes an error. That of a server is given as its client would see it.
    fn describe(&self, at: usize, error: &MoveError) -> String {
        let shard = self.driver.meta.catalog().shard_name(self.links[at].shard);
        let MoveError::Refused { error, .. } = error else {
            return format!("shard {shard}: {error}");
        };
        let mut message = error.message_text().replace(STAGE_NAME, &self.job.table.name);
        for version in [Version::Old, Version::New] {
            message = message.replace(&version.name(&self.job.shadow.prefix), &self.job.table.name);
        }
        let message = message
            .replace(&format!("`{INTERNAL_DATABASE}`"), &format!("`{}`", self.job.table.database));
        let state = String::from_utf8_lossy(&error.sql_state);
        format!("shard {shard}: ERROR {} ({state}): {message}", error.code)
    }

    async fn step(&mut self, one: &SchemaChange, wish: DesiredState) -> Result<(), ShardError> {
        let state = one.copy_state();
        if let SchemaStage::Swapping(_, attachments, undo) = &one.stage {
            self.publish(state, Step::CutOver(direction(state)));
            return self.swap(one, attachments, *undo).await;
        }
        // The copy may have waited for days, so a request for a cutover verifies it again.
        let is_new_request = self.wish.replace(wish) != Some(wish);
        if self.driver.to_verify.lock().remove(&self.id) || is_new_request {
            self.links.iter_mut().for_each(ShardLink::reset_verified);
        }
        let is_irreversible = state == MoveState::Outgoing && self.job.shadow.reverse.is_none();
        let step = match (workflow::next(wish, &self.view(one)), wish) {
            (Step::Start(_), DesiredState::GoOn(_)) if is_irreversible => Step::Idle,
            (step, _) => step,
        };
        self.publish(state, step);
        let waits = step == Step::Wait(WaitReason::Lag);
        self.waits_since = waits.then(|| self.waits_since.unwrap_or_else(Instant::now));
        let links = self.links.iter_mut();
        match step {
            Step::Check => self.wait_until_logged(one).await?,
            Step::Start(direction) => {
                drop(all(join_all(links.map(|it| it.start(direction))).await)?)
            }
            Step::Verify => {
                all(join_all(links.map(ShardLink::verify)).await)?;
                // This leaves little for the cutover, which holds statements.
                exchange_dropped_values(&mut self.links).await?;
            }
            Step::Stop => links.for_each(ShardLink::stop),
            Step::CutOver(direction) => self.attempt(one, direction).await?,
            Step::Set(to) => drop(self.set(one, to).await),
            Step::Clear(_) => {
                all(join_all(links.map(ShardLink::clear)).await)?;
                point("shadow.cleared").await.map_err(|error| (0, error))?;
                self.set(one, None).await;
            }
            Step::Wait(_) | Step::Idle | Step::ClearCutoverRecord(_) => {
                let running = links.filter(|link| link.running().is_some());
                let worked = all(join_all(running.map(ShardLink::advance)).await)?;
                let is_urgent = matches!(step, Step::Wait(WaitReason::Copy | WaitReason::Lag));
                let busy = if worked.contains(&true) { PAUSE / 10 } else { PAUSE };
                tokio::time::sleep(if is_urgent { Duration::ZERO } else { busy }).await;
            }
        }
        Ok(())
    }

    fn view(&self, one: &SchemaChange) -> MoveView {
        let running: Option<Vec<_>> = self.links.iter().map(ShardLink::running).collect();
        let waited = self.waits_since.map(|since| since.elapsed()).unwrap_or_default();
        let lag_max = LagRequirement::after(waited).lag_max;
        let flow = match running.as_deref() {
            Some(all @ [(direction, _), ..]) => FlowView::Running {
                direction: *direction,
                copied: all.iter().all(|(_, copied)| *copied),
                calm: self.progress().lag_ms.is_some_and(|ms| Duration::from_millis(ms) <= lag_max),
            },
            Some([]) | None => FlowView::Stopped,
        };
        MoveView {
            needs_repair: false,
            state: one.copy_state(),
            since: one.since,
            acknowledged: true,
            switches: CutoverRecords::default(),
            checked: self.is_logged,
            flow,
            verified: self.links.iter().all(ShardLink::is_verified),
            backs_off: Instant::now() < self.not_before,
        }
    }

    /// MariaDB does not log cascades. Proxies run those of a table that is being copied, so this
    /// waits for the statements and transactions from before the change.
    async fn wait_until_logged(&mut self, one: &SchemaChange) -> Result<(), ShardError> {
        let keys = self.job.table.foreign_keys().iter();
        let mut actions = keys.flat_map(|key| [key.on_delete, key.on_update]);
        if actions.any(|action| action != ReferentialAction::Restrict) {
            if !self.driver.is_acknowledged(one.since).await {
                tokio::time::sleep(PAUSE).await;
                return Ok(());
            }
            all(join_all(self.links.iter_mut().map(ShardLink::wait_for_open_transactions)).await)?;
        }
        self.is_logged = true;
        Ok(())
    }

    fn progress(&self) -> Progress {
        let mut progress = Progress { copied: true, lag_ms: Some(0), ..Progress::default() };
        self.links.iter().for_each(|link| transfer::add(&mut progress, link.progress()));
        progress
    }

    fn publish(&self, state: MoveState, step: Step) {
        let status = MoveStatus {
            state,
            step,
            progress: self.progress(),
            pause: self.pause,
            attempts: self.attempts,
            last_error: self.last_error.clone(),
        };
        self.driver.status.lock().insert(self.id, status);
    }

    /// Changes the state in the catalog. Returns false if it changed meanwhile or is unavailable.
    async fn set(&self, one: &SchemaChange, to: Option<MoveState>) -> bool {
        self.propose(Change::SetMove { id: self.id, from: (one.copy_state(), one.since), to }).await
    }

    async fn propose(&self, change: Change) -> bool {
        match self.driver.change(change).await {
            Ok(applied) => applied.is_some(),
            Err(error) => {
                tracing::warn!(schema_change = %self.id, %error, "cannot record the next state");
                tokio::time::sleep(ERROR_PAUSE).await;
                false
            }
        }
    }
}

/// Returns the direction in which rows are copied in this state.
fn direction(state: MoveState) -> Direction {
    if state.is_owned_by_source() { Direction::Forward } else { Direction::Reverse }
}

/// Completes when a step must not go on: a primary has changed, or the job was paused or cancelled.
async fn interruption(
    driver: &Driver,
    known: Vec<ServerAddress>,
    one: &SchemaChange,
    wish: DesiredState,
) {
    let mut epochs = driver.meta.subscribe();
    loop {
        let catalog = driver.meta.catalog();
        let now = catalog.jobs.get(&one.job).map_or(wish, |job| job.state.wish);
        let stops = now != wish && matches!(now, DesiredState::Pause | DesiredState::Cancel);
        if stops || primaries(&catalog) != known {
            return;
        }
        drop(catalog);
        if epochs.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}
