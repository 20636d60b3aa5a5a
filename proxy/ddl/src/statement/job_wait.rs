//! A DDL statement's waits for jobs: for those that are in its way, and for its own.

use super::reshard;
use crate::DdlExecutor;
use shardline_error::{SqlError, failure::Failure};
use shardline_meta_client::MetaClient;
use shardline_model::{
    catalog::Catalog,
    id::JobId,
    moves::{DesiredState, JobPhase, MoveState},
};
use shardline_registry::{CHANGING_SCHEMA, WAITING_FOR_JOB};
use std::time::{Duration, Instant};

/// How long a statement waits behind a job that only an operator can advance.
const OPERATOR_MAX: Duration = Duration::from_secs(50);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Waits until `blocker` finds no job. Returns false if it gives up. The caller must hold no catalog
/// snapshot, because the job may be waiting for it.
pub async fn wait_behind(
    exec: &mut impl DdlExecutor,
    deadline: Instant,
    blocker: impl Fn(&Catalog) -> Option<JobId>,
) -> Result<bool, Failure> {
    let meta = exec.cluster().meta.clone();
    let wait = async {
        let (mut epochs, mut advanced) = (meta.subscribe(), Instant::now());
        loop {
            let catalog = meta.catalog();
            let Some(job) = blocker(&catalog) else { return true };
            if catalog.jobs.get(&job).is_none_or(|job| !job.state.needs_operator()) {
                advanced = Instant::now();
            }
            drop(catalog);
            if Instant::now() >= deadline.min(advanced + OPERATOR_MAX) {
                return false;
            }
            let _ = tokio::time::timeout(POLL_INTERVAL, epochs.changed()).await;
        }
    };
    exec.registration().set_state(WAITING_FOR_JOB);
    let waited = exec.await_interruptibly(wait).await;
    exec.registration().set_state("");
    waited
}

/// Waits until the shards have all their constraints again, so that DDL can be prepared. The caller
/// must hold no catalog snapshot.
pub(super) async fn wait_for_swap(
    exec: &mut impl DdlExecutor,
    deadline: Instant,
) -> Result<(), Failure> {
    let blocker = |catalog: &Catalog| catalog.detaching().map(|it| it.job);
    if Instant::now() < deadline && wait_behind(exec, deadline, blocker).await? {
        return Ok(());
    }
    Err(SqlError::blocked_by("another schema change (see SHOW JOBS)").into())
}

/// Waits for the outcome of the statement's own change. KILL QUERY or a disconnect runs `cancel`.
/// That may be too late, so a killed statement keeps waiting, and reports what really happened.
pub(super) async fn await_outcome<T>(
    exec: &mut impl DdlExecutor,
    outcome: impl Future<Output = T>,
    cancel: impl Future<Output = ()>,
) -> Result<T, Failure> {
    let mut outcome = std::pin::pin!(outcome);
    exec.registration().set_state(CHANGING_SCHEMA);
    let mut waited = exec.await_interruptibly(&mut outcome).await;
    if waited.is_err() {
        cancel.await;
    }
    if let Err(Failure::Sql(_)) = waited {
        waited = exec.await_while_connected(outcome).await;
    }
    exec.registration().set_state("");
    waited
}

/// Cancels a job that is still copying.
pub(super) async fn cancel_before_cutover(meta: &MetaClient, id: JobId) {
    if meta.catalog().transfers_of(id).any(|one| one.state == MoveState::Incoming) {
        let _ = reshard::set(meta, id, |state| state.wish = DesiredState::Cancel).await;
    }
}

/// Waits for the job that copies the table of an ALTER TABLE. Interrupting the statement before the
/// cutover cancels the job.
pub(super) async fn wait_for_copy(exec: &mut impl DdlExecutor, id: JobId) -> Result<(), Failure> {
    let meta = exec.cluster().meta.clone();
    let ended = async {
        let mut epochs = meta.subscribe();
        loop {
            let state = meta.catalog().jobs.get(&id)?.state.clone();
            if state.phase.is_over() || state.phase == JobPhase::Failed {
                return Some(state);
            }
            // An operator paused and resumed it.
            if state.phase == JobPhase::Watching && matches!(state.wish, DesiredState::GoOn(_)) {
                let _ = reshard::set(&meta, id, |state| state.wish = DesiredState::Finish).await;
            }
            let _ = tokio::time::timeout(POLL_INTERVAL, epochs.changed()).await;
        }
    };
    match await_outcome(exec, ended, cancel_before_cutover(&meta, id)).await? {
        Some(state) if state.phase == JobPhase::Finished => Ok(()),
        Some(state) => Err(match state.last_error {
            Some(text) => crate::alter::error_of_job(&text, exec.mode()).into(),
            None => SqlError::interrupted().into(),
        }),
        None => Err(SqlError::blocked_by(&format!("job {id}, whose outcome is unknown")).into()),
    }
}
