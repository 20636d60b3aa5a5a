//! Builds job views. The catalog supplies a job's phase and the driver its progress. If another
//! process drives the job, progress is read from the tracking tables on the target shards.

use super::{Rebalancing, queue, rebalance};
use crate::{EventView, JobView, MoveView};
use shardline_admin::{error::OperationError, server::number};
use shardline_model::{
    catalog::Catalog,
    id::{GroupId, MoveId, ShardId},
    moves::{DesiredState, Job, JobKind, JobPhase, StopPoint, UnitMove},
    reshard::Reshard,
    schema::SchemaChange,
    sql::quote_string,
};
use shardline_rebalancer::{
    driver::{MoveStatus, names_on_targets},
    plan::plan_document,
    workflow::{LagRequirement, Step, WaitReason},
};
use std::{collections::BTreeMap, time::Duration};

/// Total timeout for reading a move's progress from its targets.
const TARGETS_MAX: Duration = Duration::from_secs(3);

const OPERATOR: &str = "operator action";

impl Rebalancing {
    /// Lists all jobs in the catalog, newest first.
    pub async fn jobs(&self) -> Vec<JobView> {
        let catalog = self.control.catalog();
        let mut all = Vec::new();
        for job in catalog.jobs.values().rev() {
            all.push(self.view_of_job(&catalog, job).await);
        }
        all
    }

    /// Returns a job.
    ///
    /// # Errors
    /// The job does not exist.
    pub async fn job(&self, id: u64) -> Result<JobView, OperationError> {
        let catalog = self.control.catalog();
        Ok(self.view_of_job(&catalog, find_job(&catalog, id)?).await)
    }

    /// Returns the job events that this process observed.
    ///
    /// # Errors
    /// The job does not exist.
    pub fn job_events(&self, id: u64) -> Result<Vec<EventView>, OperationError> {
        find_job(&self.control.catalog(), id)?;
        Ok(self.journal.events(id))
    }

    async fn view_of_job(&self, catalog: &Catalog, job: &Job) -> JobView {
        let status = self.driver.get().map(|driver| driver.status()).unwrap_or_default();
        let remembered = self.journal.moves(job.id);
        let mut tables: BTreeMap<GroupId, Vec<String>> = BTreeMap::new();
        let units: Vec<_> = catalog.moves.values().filter(|one| one.job == job.id).collect();
        for table in catalog.tables().filter(|_| !units.is_empty()) {
            let Some(sharding) = table.sharding() else { continue };
            tables
                .entry(sharding.group)
                .or_default()
                .push(format!("{}.{}", table.database, table.name));
        }
        let of_group = |one: &UnitMove| tables.get(&one.group).cloned().unwrap_or_default();
        let mut views: Vec<MoveView> =
            units.iter().map(|one| of_units(catalog, one, of_group(one))).collect();
        let reshards = catalog.reshards.values().filter(|one| one.job == job.id);
        views.extend(reshards.map(|one| of_table(catalog, one)));
        let changes = catalog.schema_changes.values().filter(|one| one.job == job.id);
        views.extend(changes.filter_map(|one| of_shadow(catalog, one)));
        let driven_here = views.iter().any(|one| status.contains_key(&MoveId(one.id)));
        let mut is_copied = BTreeMap::new();
        for view in &mut views {
            let id = MoveId(view.id);
            // The first move of a batch has the figures of all.
            let first = catalog.moves.get(&id).and_then(|one| is_copied.get(&one.first()));
            if let Some(copied) = first {
                (view.copied, view.rows_estimated) = (*copied, Some(0));
                continue;
            }
            match status.get(&id) {
                Some(status) => from_driver(view, status, remembered.get(&id)),
                None => {
                    // Another process drives this move; progress that cannot be read stays unset.
                    let asked = self.ask_targets(catalog, id, view);
                    let _ = tokio::time::timeout(TARGETS_MAX, asked).await;
                }
            }
            is_copied.insert(id, view.copied);
        }
        let mut view = aggregate_job(job, views, &remembered);
        view.driven_here = driven_here;
        if let Some(other) = queue::queued_behind(catalog, job.id) {
            view.waits_for = format!("job {} to end", other.0);
        }
        if let Some(pace) = self.driver.get().and_then(|driver| driver.pace(job.id)) {
            view.share = Some(pace.share);
            view.clients_p99_ms = pace.felt_ms.map(|(felt, _)| felt);
            view.clients_p99_limit_ms = pace.felt_ms.map(|(_, limit)| limit);
        }
        let verbs = rebalance::allowed_verbs(catalog, job);
        view.next_steps = verbs
            .iter()
            .map(|verb| format!("shardline rebalance {} {}", verb.name(), job.id.0))
            .collect();
        view.verbs = verbs.iter().map(|verb| verb.name().to_owned()).collect();
        view
    }

    /// Reads the copy progress from the tracking tables on the target shards.
    async fn ask_targets(&self, catalog: &Catalog, id: MoveId, view: &mut MoveView) {
        let mut names: BTreeMap<ShardId, Vec<String>> = BTreeMap::new();
        for (target, name) in names_on_targets(catalog, id) {
            names.entry(target).or_default().push(quote_string(&name));
        }
        let mut copied = true;
        for (target, names) in names {
            let Some(target) = catalog.shards.get(&target) else { return };
            let sql = format!(
                "SELECT COALESCE(SUM(copied_rows), 0), COALESCE(SUM(copied_bytes), 0), \
                 COALESCE(MIN(done), 0) FROM _shardline.move_table WHERE move_id IN ({})",
                names.join(", ")
            );
            let Ok(mut server) = self.control.server(&target.name, &target.primary).await else {
                return;
            };
            // The table does not exist until the first move.
            let Ok(rows) = server.texts(&sql).await else { return };
            let of = |place: usize| {
                rows.first().and_then(|row| row.get(place)).map_or(0, |text| number(text))
            };
            view.rows_copied += of(0);
            view.bytes_copied += of(1);
            copied &= of(2) == 1;
        }
        view.copied = copied;
        view.rows_estimated = copied.then_some(view.rows_copied);
    }
}

/// Looks up a job by id.
pub(super) fn find_job(catalog: &Catalog, id: u64) -> Result<&Job, OperationError> {
    let job = catalog.jobs.get(&shardline_model::id::JobId(id));
    job.map(AsRef::as_ref)
        .ok_or_else(|| OperationError::not_found("job", id).hint("run `shardline job list`"))
}

/// Joins shard names with commas.
fn names<'a>(catalog: &Catalog, shards: impl IntoIterator<Item = &'a ShardId>) -> String {
    let name = |id: &ShardId| {
        catalog.shards.get(id).map_or_else(|| id.to_string(), |shard| shard.name.clone())
    };
    shards.into_iter().map(name).collect::<Vec<_>>().join(", ")
}

/// Builds the view of a reshard from the catalog.
fn of_table(catalog: &Catalog, one: &Reshard) -> MoveView {
    let table = catalog.table_by_id(one.table);
    MoveView {
        id: one.id.0,
        job: one.job.0,
        state: one.state.to_string(),
        tables: table
            .map(|table| format!("{}.{}", table.database, table.name))
            .into_iter()
            .collect(),
        what: "all rows".to_owned(),
        from: names(catalog, &one.from_shards),
        to: names(catalog, &one.to_shards),
        ..MoveView::default()
    }
}

/// Builds the view of a schema change that copies its table.
fn of_shadow(catalog: &Catalog, one: &SchemaChange) -> Option<MoveView> {
    let table = catalog.table_by_id(one.work.shadow.as_ref()?.table)?;
    Some(MoveView {
        id: one.id.0,
        job: one.job.0,
        state: one.copy_state().to_string(),
        tables: vec![format!("{}.{}", table.database, table.name)],
        what: "all rows".to_owned(),
        from: "old definition".to_owned(),
        to: "new definition".to_owned(),
        ..MoveView::default()
    })
}

/// Builds the view of a unit move from the catalog.
fn of_units(catalog: &Catalog, one: &UnitMove, tables: Vec<String>) -> MoveView {
    MoveView {
        id: one.id.0,
        job: one.job.0,
        state: one.state.to_string(),
        tables,
        what: match catalog.groups.get(&one.group) {
            Some(group) => plan_document::describe_units(&one.units, &group.key_types),
            None => one.units.to_string(),
        },
        from: names(catalog, [&one.from]),
        to: names(catalog, [&one.to]),
        ..MoveView::default()
    }
}

/// Adds the driver's progress to a move's view.
fn from_driver(view: &mut MoveView, status: &MoveStatus, before: Option<&MoveStatus>) {
    let progress = &status.progress;
    let old = before.map(|before| &before.progress);
    let kept = |now: u64, old: Option<u64>| now.max(old.unwrap_or(0));
    view.rows_copied = kept(progress.rows_copied, old.map(|old| old.rows_copied));
    view.bytes_copied = kept(progress.bytes_copied, old.map(|old| old.bytes_copied));
    let estimated = kept(progress.rows_estimated, old.map(|old| old.rows_estimated));
    view.copied = progress.copied || !status.state.is_owned_by_source();
    view.rows_estimated = Some(if view.copied { view.rows_copied } else { estimated });
    view.rows_per_second = Some(progress.rows_per_second);
    view.bytes_per_second = Some(progress.bytes_per_second);
    view.eta_s = progress.eta_seconds;
    view.lag_ms = progress.lag_ms;
    let pause = status.pause.max(before.and_then(|before| before.pause));
    view.pause_ms = pause.map(|pause| u64::try_from(pause.as_millis()).unwrap_or(u64::MAX));
    view.attempts = Some(status.attempts);
    view.last_error.clone_from(&status.last_error);
    view.waits_for = match &progress.waits_for {
        Some(error) => error.to_string(),
        None => waits_for(status.step).to_owned(),
    };
}

fn waits_for(step: Step) -> &'static str {
    match step {
        Step::Wait(WaitReason::Acknowledgement) => "proxies to acknowledge the catalog change",
        Step::Wait(WaitReason::Copy) => "the copy to finish",
        Step::Wait(WaitReason::Lag) => "the change stream to catch up",
        Step::Wait(WaitReason::Attempt) => "the next cutover attempt",
        Step::Verify => "verification to finish",
        Step::Idle => OPERATOR,
        Step::Check
        | Step::Start(_)
        | Step::Stop
        | Step::CutOver(_)
        | Step::ClearCutoverRecord(_)
        | Step::Set(_)
        | Step::Clear(_) => "",
    }
}

/// Builds a job's view by aggregating its moves.
fn aggregate_job(
    job: &Job,
    moves: Vec<MoveView>,
    remembered: &BTreeMap<MoveId, MoveStatus>,
) -> JobView {
    let state = &job.state;
    let kind = match job.kind {
        JobKind::Partial => "partial",
        JobKind::Full { .. } => "full",
        JobKind::Schema => "schema",
    };
    let window = state.throttle.window.map(|(from, until)| {
        format!("{:02}:{:02}-{:02}:{:02}", from / 60, from % 60, until / 60, until % 60)
    });
    let is_over = state.phase.is_over();
    let mut view = JobView {
        id: job.id.0,
        kind: kind.to_owned(),
        summary: job.summary.clone(),
        phase: state.phase.to_string(),
        wish: desired_state_name(state.wish).to_owned(),
        created_unix_s: job.created_unix_s,
        driver: state.owner.map(|owner| owner.to_string()),
        lag_gate_ms: u64::try_from(LagRequirement::after(Duration::ZERO).lag_max.as_millis())
            .unwrap_or(u64::MAX),
        last_error: state.last_error.clone(),
        max_mbps: state.throttle.max_mbps,
        lag_max_ms: state.throttle.lag_max_ms,
        p99_max_ms: state.throttle.p99_max_ms,
        window,
        min_mbps: state.throttle.min_mbps,
        finish_by_unix_s: state.throttle.finish_by_unix_s,
        is_over,
        rows_estimated: Some(0),
        ..JobView::default()
    };
    let gone = remembered.iter().filter(|(id, _)| moves.iter().all(|one| one.id != id.0));
    for (_, status) in gone {
        view.rows_copied += status.progress.rows_copied;
        view.bytes_copied += status.progress.bytes_copied;
        view.rows_estimated = view.rows_estimated.map(|rows| rows + status.progress.rows_copied);
        let pause = status.pause.map(|pause| u64::try_from(pause.as_millis()).unwrap_or(u64::MAX));
        view.pause_ms = view.pause_ms.max(pause);
        view.attempts += status.attempts;
    }
    for one in &moves {
        view.rows_copied += one.rows_copied;
        view.bytes_copied += one.bytes_copied;
        view.rows_estimated = view.rows_estimated.zip(one.rows_estimated).map(|(a, b)| a + b);
        view.rows_per_second += one.rows_per_second.unwrap_or(0.0);
        view.bytes_per_second += one.bytes_per_second.unwrap_or(0.0);
        view.eta_s = view.eta_s.max(one.eta_s);
        view.lag_ms = view.lag_ms.max(one.lag_ms);
        view.pause_ms = view.pause_ms.max(one.pause_ms);
        view.attempts += one.attempts.unwrap_or(0);
        if view.last_error.is_none() {
            view.last_error.clone_from(&one.last_error);
        }
        // One move may be ready while the others still copy.
        let is_idle =
            matches!(state.phase, JobPhase::Ready | JobPhase::Watching | JobPhase::Paused);
        if view.waits_for.is_empty() && (one.waits_for != OPERATOR || is_idle) {
            view.waits_for.clone_from(&one.waits_for);
        }
    }
    // A driver's own figures end with its process.
    view.rows_copied = view.rows_copied.max(state.totals.rows);
    view.bytes_copied = view.bytes_copied.max(state.totals.bytes);
    view.pause_ms = view.pause_ms.max(state.totals.pause_ms);
    view.rows_estimated = view.rows_estimated.map(|rows| rows.max(view.rows_copied));
    let all_copied = moves.iter().all(|one| one.copied);
    view.percent = match view.rows_estimated {
        _ if all_copied && state.phase != JobPhase::Planned => 100.0,
        Some(rows) if rows > 0 => (view.rows_copied as f64 / rows as f64 * 100.0).min(99.9),
        Some(_) | None => 0.0,
    };
    if is_over {
        view.waits_for.clear();
    } else if state.phase == JobPhase::Failed {
        view.waits_for =
            "operator action: fix the error, then resume, roll back or cancel".to_owned();
    } else if state.owner.is_none() {
        view.waits_for = "a proxy to run the job".to_owned();
    }
    view.moves = moves;
    view
}

/// Returns the name of a job's desired state.
pub(super) fn desired_state_name(wish: DesiredState) -> &'static str {
    match wish {
        DesiredState::GoOn(StopPoint::Ready) => "ready",
        DesiredState::GoOn(StopPoint::Moved) => "moved",
        DesiredState::Pause => "paused",
        DesiredState::Cancel => "cancelled",
        DesiredState::RollBack => "rolled back",
        DesiredState::Finish => "finished",
    }
}
