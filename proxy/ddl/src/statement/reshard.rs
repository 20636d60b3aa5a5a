//! `ALTER TABLE t SHARD BY .. | BROADCAST | SINGLE`: creates the reshard job, but does not drive
//! it. For a small table the statement waits until the job finishes. A larger table needs ASYNC,
//! and its job can be rolled back until an operator finishes it.

use super::{check_database, dry_run, job_wait, sharding};
use crate::{DdlExecutor, DdlSession, shard::definition::texts, spec::full_name, statement};
use shardline_error::{SqlError, failure::Failure};
use shardline_meta_client::{MetaClient, ProposeError, RejectionKind};
use shardline_model::{
    catalog::{Catalog, Table},
    change::Change,
    er,
    id::{JobId, ShardId},
    moves::{DesiredState, Job, JobKind, JobPhase, JobState, StopPoint, Throttle},
    table_definition::TableSharding,
};
use shardline_results::diagnostics::Level;
use shardline_router::{
    clause,
    plan::{ShardingClause, TableName},
};
use std::{
    collections::BTreeSet,
    sync::Arc,
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

/// Tables with more estimated rows than this require ASYNC.
const INLINE_ROWS_MAX: u64 = 200_000;
/// Tables with more bytes than this require ASYNC.
const INLINE_BYTES_MAX: u64 = 64 << 20;
/// How long a statement waits for its job.
const INLINE_MAX: Duration = Duration::from_secs(120);
/// Polling interval for the job's state while no new epoch arrives.
const LOOK_PAUSE: Duration = Duration::from_millis(200);
/// Maximum attempts of a job update that loses a race.
const ATTEMPTS: u32 = 20;

/// A request to reshard a table.
#[derive(Clone, Copy)]
pub struct ReshardSpec<'a> {
    /// The table.
    pub table: &'a TableName,
    /// Its new distribution.
    pub sharding: &'a ShardingClause,
    /// How its statement waits.
    pub wait: Wait,
}

/// How a statement waits for its job.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Wait {
    /// It returns at once.
    No,
    /// KILL or a disconnect cancels the job.
    Interruptibly,
    /// Nothing cancels the job.
    ToEnd,
}

/// Reshards a table, after the running job that moves or alters it.
pub async fn reshard(
    session: &mut impl DdlSession,
    wanted: ReshardSpec<'_>,
) -> Result<(), Failure> {
    let deadline = super::change::schema_deadline(session.exec());
    let blocker = |catalog: &Catalog| running_job_on(catalog, wanted.table);
    let started = loop {
        let is_in_time = blocker(&session.exec().catalog()).is_none()
            || job_wait::wait_behind(session.exec_mut(), deadline, blocker).await?;
        match Box::pin(start(session, wanted)).await {
            // Another job was faster.
            Err(Failure::Sql(error))
                if is_in_time
                    && error.number != SqlError::interrupted().number
                    && blocker(&session.exec().catalog()).is_some() => {}
            started => break started?,
        }
    };
    let Some(job) = started else { return Ok(()) };
    match wanted.wait {
        Wait::No => note_job(session.exec_mut(), job, "resharding"),
        wait => wait_for_reshard(session.exec_mut(), job, wait).await?,
    }
    session.exec().registration().kill.rearm();
    Ok(())
}

fn running_job_on(catalog: &Catalog, name: &TableName) -> Option<JobId> {
    let table = catalog.table(&name.database, &name.table)?;
    let moving = catalog.check_table_not_moving(&name.database, &name.table).err();
    let altering = catalog.schema_changes.values().find(|it| it.tables.contains(&table.id));
    let job = moving.and_then(|it| it.blocking_job()).or(altering.map(|it| it.job))?;
    catalog.is_job_running(job).then_some(job)
}

/// Starts the job. A sequence moves at once, without one.
async fn start(
    session: &mut impl DdlSession,
    wanted: ReshardSpec<'_>,
) -> Result<Option<JobId>, Failure> {
    let cluster = session.exec().cluster().clone();
    let declared = validate(session.exec_mut(), wanted).await?;
    if let TableSharding::Single { shard } = declared
        && Box::pin(super::sequence::relocate(&cluster, wanted.table, shard)).await?
    {
        return Ok(None);
    }
    let time_zone = session.exec().state().variable("time_zone");
    Box::pin(super::reshard_keys::prepare(&cluster, wanted.table, &declared, time_zone)).await?;
    let (_at_rest, catalog) = session.exec_mut().begin_schema_change(&cluster).await?;
    let check = catalog.check_table_not_moving(&wanted.table.database, &wanted.table.table);
    check.map_err(|error| SqlError::table_moves(error.to_string()))?;
    Ok(Some(begin_reshard(&cluster.meta, &catalog, wanted, declared).await?))
}

/// Checks a request before anything changes, and returns the new distribution.
pub(super) async fn validate(
    exec: &mut impl DdlExecutor,
    wanted: ReshardSpec<'_>,
) -> Result<TableSharding, Failure> {
    let catalog = &Catalog::clone(&exec.catalog());
    let TableName { database, table: name } = wanted.table;
    check_database(database)?;
    let table = catalog.table(database, name).cloned();
    let table = table.ok_or_else(|| SqlError::no_such_table(database, name))?;
    let first = catalog.shards.keys().next().copied().ok_or_else(SqlError::no_shards)?;
    let definition = statement::read_definition(exec, first, wanted.table).await?;
    let declared = || sharding::sharding_from_clause(wanted.sharding, &definition.columns, catalog);
    let declared = crate::shard::collations::with_weights(exec.cluster(), declared).await?;
    if let TableSharding::Sharded { columns, .. } = &declared {
        crate::sharding::check_new_key(
            columns,
            &dry_run::definition_text(exec, first, wanted.table).await?,
        )?;
    }
    let create = create_job(&table, wanted);
    let owners = check(catalog, &create, &declared)?;
    if wanted.wait != Wait::No {
        check_small(exec, wanted, &owners).await?;
    }
    Ok(declared)
}

/// Creates the reshard job. No rows have moved when this returns.
async fn begin_reshard(
    meta: &MetaClient,
    catalog: &Catalog,
    wanted: ReshardSpec<'_>,
    declared: TableSharding,
) -> Result<JobId, SqlError> {
    let TableName { database, table } = wanted.table;
    let table =
        catalog.table(database, table).ok_or_else(|| SqlError::no_such_table(database, table))?;
    create_and_start_job(meta, create_job(table, wanted), declared).await
}

/// Rejects a synchronous reshard of a large table.
async fn check_small(
    exec: &mut impl DdlExecutor,
    wanted: ReshardSpec<'_>,
    owners: &BTreeSet<ShardId>,
) -> Result<(), Failure> {
    let TableName { database, table } = wanted.table;
    let sql = format!(
        "SELECT TABLE_ROWS, DATA_LENGTH FROM information_schema.TABLES \
             WHERE TABLE_SCHEMA = {} AND TABLE_NAME = {}",
        shardline_router::utf8_literal(database),
        shardline_router::utf8_literal(table)
    );
    let (mut rows, mut bytes) = (0_u64, 0_u64);
    for shard in owners {
        let found = texts(exec.query_shard(*shard, &sql).await?);
        let number = |place: usize| {
            let value = found.first().and_then(|row| row.get(place)?.as_ref()?.parse().ok());
            value.unwrap_or(0_u64)
        };
        rows = rows.saturating_add(number(0));
        bytes = bytes.saturating_add(number(1));
    }
    if rows <= INLINE_ROWS_MAX && bytes <= INLINE_BYTES_MAX {
        return Ok(());
    }
    Err(SqlError::not_supported(
        format!(
            "{} is too large to reshard synchronously: about {rows} rows, {} MB",
            full_name(wanted.table),
            bytes >> 20
        ),
        "append ASYNC to the statement to run it as a background job",
    )
    .into())
}

/// Waits until the job ends. The caller must hold no catalog snapshot.
async fn wait_for_reshard(
    exec: &mut impl DdlExecutor,
    job: JobId,
    wait: Wait,
) -> Result<(), Failure> {
    let meta = exec.cluster().meta.clone();
    let cancel = async {
        if wait == Wait::Interruptibly {
            job_wait::cancel_before_cutover(&meta, job).await;
        }
    };
    match job_wait::await_outcome(exec, ended(&meta, job), cancel).await? {
        Some((JobPhase::Cancelled, _)) => Err(SqlError::interrupted().into()),
        Some((JobPhase::Finished, _)) => Ok(()),
        Some((JobPhase::Failed, reason)) => {
            // Roll the job back.
            let _ = set(&meta, job, |state| {
                state.phase = JobPhase::Preparing;
                state.wish = DesiredState::Cancel;
            })
            .await;
            let reason = reason.unwrap_or_else(|| "the reshard job failed".to_owned());
            Err(SqlError::invalid_sharding(format!("{reason} (job {job} is being cancelled)"))
                .into())
        }
        Some((phase, _)) => {
            Err(SqlError::invalid_sharding(format!("reshard job {job} is {phase}")).into())
        }
        None => Err(SqlError::blocked_by(&format!(
            "job {job}, which was not reported as ended within {} s (check the progress with \
                 SHOW JOBS and SHOW CREATE TABLE)",
            INLINE_MAX.as_secs()
        ))
        .into()),
    }
}

/// Adds a note with the id of the new job.
pub(super) fn note_job(exec: &mut impl DdlExecutor, job: JobId, doing: &str) {
    exec.diagnostics().push(
        Level::Note,
        er::RESHARD_NOTE,
        format!("job {job} is {doing} the table"),
    );
}

/// Creates a job and starts the reshard in it.
pub(super) async fn create_and_start_job(
    meta: &MetaClient,
    create: Change,
    declared: TableSharding,
) -> Result<JobId, SqlError> {
    let created = meta.propose(create).await.map_err(refused)?;
    let job = created.job.ok_or_else(|| SqlError::internal("the job was not assigned an id"))?;
    let begin = Change::BeginReshard { job, sharding: declared };
    if let Err(error) = meta.propose(begin).await {
        // The job will never have any work, so cancel it.
        let _ = set(meta, job, |state| {
            state.phase = JobPhase::Cancelled;
            state.wish = DesiredState::Cancel;
        })
        .await;
        return Err(refused(error));
    }
    Ok(job)
}

pub(super) fn create_job(table: &Table, wanted: ReshardSpec<'_>) -> Change {
    let wish = if wanted.wait == Wait::No {
        DesiredState::GoOn(StopPoint::Moved)
    } else {
        DesiredState::Finish
    };
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let mut summary = format!(
        "{}.{}: {}",
        table.database,
        table.name,
        clause::render(wanted.sharding, &table.database)
    );
    let cut = summary.floor_char_boundary(SUMMARY_BYTES_MAX);
    summary.truncate(cut);
    Change::CreateJob {
        kind: JobKind::Full { table: table.id },
        summary,
        created_unix_s: now.as_secs(),
        state: JobState {
            phase: JobPhase::Planned,
            wish,
            owner: None,
            throttle: Throttle::default(),
            last_error: None,
            totals: Default::default(),
        },
    }
}

/// Maximum length of the job summary; a clause may list thousands of values.
const SUMMARY_BYTES_MAX: usize = 400;

/// Validates the reshard on a copy of the catalog. Returns the shards that hold the table's rows.
pub(super) fn check(
    catalog: &Catalog,
    create: &Change,
    declared: &TableSharding,
) -> Result<BTreeSet<ShardId>, SqlError> {
    let mut trial = catalog.clone();
    if let Change::CreateJob { kind: JobKind::Full { table }, .. } = create {
        super::reshard_keys::assume_prepared(&mut trial, *table);
    }
    let tried = trial.apply(create).and_then(|applied| {
        let job = applied.job.unwrap_or_default();
        trial.apply(&Change::BeginReshard { job, sharding: declared.clone() })
    });
    match tried {
        Ok(applied) => {
            let begun = applied.first_move.and_then(|id| trial.reshards.get(&id));
            Ok(begun.map(|one| one.from_shards.clone()).unwrap_or_default())
        }
        Err(error) => Err(SqlError::invalid_sharding(error.to_string())),
    }
}

fn refused(error: ProposeError) -> SqlError {
    match error {
        ProposeError::Rejected(error) => SqlError::invalid_sharding(error.to_string()),
        error => SqlError::metadata_unavailable("the job", &error.to_string()),
    }
}

/// Waits for the job's final phase and last error; `None` on timeout or if the job was evicted.
async fn ended(meta: &MetaClient, job: JobId) -> Option<(JobPhase, Option<String>)> {
    let deadline = Instant::now() + INLINE_MAX;
    let mut epochs = meta.subscribe();
    while Instant::now() < deadline {
        epochs.borrow_and_update();
        let found: Option<Arc<Job>> = meta.catalog().jobs.get(&job).cloned();
        // The job ended and was evicted for newer ones, so its outcome is unknown.
        let found = found?;
        if found.state.phase.is_over() || found.state.phase == JobPhase::Failed {
            return Some((found.state.phase, found.state.last_error.clone()));
        }
        let _ = tokio::time::timeout(LOOK_PAUSE, epochs.changed()).await;
    }
    None
}

/// Updates a job's state, retrying if its driver updates it concurrently.
pub(super) async fn set(
    meta: &MetaClient,
    id: JobId,
    change: impl Fn(&mut JobState),
) -> Result<(), ProposeError> {
    for attempt in 0..ATTEMPTS {
        let Some(job) = meta.catalog().jobs.get(&id).cloned() else { return Ok(()) };
        let mut state = job.state.clone();
        change(&mut state);
        match meta.propose(Change::SetJob { id, from: job.since, state }).await {
            Ok(_) => return Ok(()),
            Err(ProposeError::Rejected(why))
                if why.kind == RejectionKind::Moved && attempt + 1 < ATTEMPTS => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}
