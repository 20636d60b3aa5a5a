//! The session's side of a schema change: it registers the change in the catalog and waits for the
//! driver. If another change holds the same objects, it waits for that and prepares again.

use super::{
    check_not_moving, dry_run, global_index, job_wait,
    prepare::{self, PreparedDdl},
    recycle, reshard, reshard_keys, scratch_conflict, trial, unsharded,
};
pub(super) use crate::spec::{SchemaChangeSpec, object};
use crate::{
    DdlExecutor, DdlSession, index_change,
    job::{self, SchemaChangeHandle, of_state},
    logged,
    spec::{RowCheck, full_name, name_of},
};
use shardline_error::{SqlError, failure::Failure};
use shardline_meta_client::{ProposeError, RejectionKind};
use shardline_model::{
    binlog::Logged, catalog::Catalog, change::Change, details::DetailsChange, er,
    moves::DesiredState, schema::ApplyDetection, table_definition::ColocateWith, version::Requires,
};
use shardline_results::diagnostics::Level;
use shardline_router::{
    clause::of_table::clause_of,
    plan::{Ddl, LockedTable, ShardingClause, TableName},
};
use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

/// How long a schema change may block others while it waits for open transactions and for the
/// servers, unless the session's timeout is shorter.
const HOLD_MAX: Duration = Duration::from_secs(50);
/// Maximum wait behind other schema changes; the servers' default `lock_wait_timeout`.
const WAIT: Duration = Duration::from_secs(86_400);
/// The least wait before a conflicting change is prepared again.
const RETRY_PAUSE: Duration = Duration::from_millis(5);
/// Timeout for dropping an unused table.
const CLEARING_MAX: Duration = Duration::from_secs(10);

/// What a schema change does besides running its statement.
pub(super) struct Additions<'a> {
    /// What the cluster binlog gets.
    pub(super) logged: Option<Logged>,
    /// Global indexes, by table and name, to backfill if the statement runs in place and can be undone.
    /// Otherwise they may still fail, so the cluster binlog gets only the statement itself.
    pub(super) backfills: &'a [(&'a TableName, &'a str)],
}

/// Prepares and applies a client's schema change.
pub async fn change_schema(
    session: &mut impl DdlSession,
    ddl: &Ddl,
    deadline: Instant,
) -> Result<(), Failure> {
    let logged = logged::of_statement(ddl, session.exec().mode(), session.current_user());
    change_schema_as(session, ddl, Additions { logged, backfills: &[] }, deadline).await
}

/// Prepares and applies a schema change.
pub(super) async fn change_schema_as(
    session: &mut impl DdlSession,
    ddl: &Ddl,
    additions: Additions<'_>,
    deadline: Instant,
) -> Result<(), Failure> {
    let mut attempts = 0;
    loop {
        // It would limit our own queries, and limits no DDL.
        let join_limit = session.exec().state().variable("max_join_size").cloned();
        session.exec_mut().state_mut().restore_variable("max_join_size", None);
        let changed = Box::pin(try_change_schema(session, ddl, &additions, deadline)).await;
        session.exec_mut().state_mut().restore_variable("max_join_size", join_limit);
        attempts += 1;
        if !matches!(&changed, Err(Failure::Sql(error)) if scratch_conflict::is_possible(error))
            || attempts == scratch_conflict::ATTEMPTS_MAX
            || (!scratch_conflict::resolve(session.exec_mut()).await?
                && attempts >= scratch_conflict::ATTEMPTS_MIN)
        {
            return changed;
        }
    }
}

async fn try_change_schema(
    session: &mut impl DdlSession,
    ddl: &Ddl,
    Additions { logged, backfills }: &Additions<'_>,
    deadline: Instant,
) -> Result<(), Failure> {
    loop {
        let catalog = session.exec().catalog();
        check_not_moving(&catalog, &ddl.kind)?;
        let prepared = prepare::prepared(session, &catalog, ddl).await;
        let is_answered = matches!(prepared, Ok(PreparedDdl::Answered));
        if !is_answered && session.exec().catalog().has_detached_since(&catalog) {
            drop(catalog);
            job_wait::wait_for_swap(session.exec_mut(), deadline).await?;
            continue;
        }
        let wanted = match prepared? {
            PreparedDdl::Change(mut wanted) => {
                let mut logged = logged.clone();
                for (table, index) in *backfills {
                    if wanted.back.is_some() && wanted.shadow.is_none() {
                        index_change::attach_backfill(&mut wanted, &catalog, table, index)?;
                    } else {
                        logged = crate::logged::of_table(table, &String::from_utf8_lossy(&ddl.sql));
                    }
                }
                SchemaChangeSpec { logged, ..*wanted }
            }
            PreparedDdl::Answered => return Ok(()),
            PreparedDdl::Unique(table, keys) => {
                drop(catalog);
                return Box::pin(global_index::add_global_indexes(
                    session, &table, &keys, deadline,
                ))
                .await;
            }
            PreparedDdl::Unsharded(alter) => {
                drop(catalog);
                return Box::pin(unsharded::run(session, *alter, ddl, deadline)).await;
            }
            PreparedDdl::RowId(table) => {
                drop(catalog);
                Box::pin(reshard_keys::add_row_id(
                    session.exec().cluster(),
                    &name_of(&table),
                    &table,
                    session.exec().state().variable("time_zone"),
                ))
                .await?;
                continue;
            }
            PreparedDdl::Widen(tables) => {
                drop(catalog);
                for (table, clauses) in &tables {
                    Box::pin(global_index::alter(session, table, clauses, deadline)).await?;
                }
                continue;
            }
        };
        // The driver waits until this catalog snapshot is released.
        drop(catalog);
        if check_and_apply(session, wanted, deadline).await? {
            return Ok(());
        }
    }
}

/// Checks the existing rows and applies the change, while no other session can write them.
async fn check_and_apply(
    session: &mut impl DdlSession,
    mut wanted: SchemaChangeSpec,
    deadline: Instant,
) -> Result<bool, Failure> {
    let checks = std::mem::take(&mut wanted.checks);
    let names: BTreeSet<_> = checks.iter().flat_map(|check| check.tables.clone()).collect();
    let read = wanted.blocks_writes.take().filter(|name| !names.contains(name));
    let written = names.into_iter().map(|name| LockedTable { name, writes: true });
    let read = read.map(|name| LockedTable { name, writes: false });
    let tables: Vec<_> = written.chain(read).collect();
    let locks = !tables.is_empty() && !session.has_table_lock();
    if locks {
        session.lock_tables(&tables).await?;
    }
    let applied = async {
        for RowCheck { query, error, .. } in checks {
            let found = session.query(&query).await?;
            if let Some(value) = found.rows.into_iter().flatten().next() {
                return Err(error(&String::from_utf8_lossy(&value.unwrap_or_default())).into());
            }
        }
        if let Some(trial) = &wanted.trial {
            Box::pin(trial::run(session.exec_mut(), trial, &wanted.forward)).await?;
        }
        apply_with_index_tables(session, wanted, deadline).await
    };
    let applied = applied.await;
    if locks {
        session.unlock_tables().await?;
    }
    applied
}

/// Colocates the tables whose COLOCATE clause names a table that has just been created.
pub async fn colocate_awaiting(
    session: &mut impl DdlSession,
    new: &TableName,
    deadline: Instant,
) -> Result<(), Failure> {
    let awaited = Some(ColocateWith { database: new.database.clone(), table: new.table.clone() });
    let catalog = session.exec().catalog();
    let waiting =
        catalog.tables().filter(|it| it.details.as_ref().is_some_and(|it| it.awaited == awaited));
    let waiting: Vec<TableName> = waiting.map(|table| name_of(table)).collect();
    drop(catalog);
    for table in waiting {
        match colocate(session, &table, new, deadline).await {
            Err(Failure::Sql(error)) => {
                let text = format!(
                    "{} is not colocated with this table: {}",
                    full_name(&table),
                    error.message_text()
                );
                session.exec_mut().diagnostics().push(Level::Warning, error.number, text);
            }
            done => done?,
        }
    }
    Ok(())
}

async fn colocate(
    session: &mut impl DdlSession,
    table: &TableName,
    with: &TableName,
    deadline: Instant,
) -> Result<(), Failure> {
    let change = |change| {
        Change::ChangeDetails(Requires, table.database.clone(), table.table.clone(), change)
    };
    loop {
        let catalog = Catalog::clone(&session.exec().catalog());
        let Some(found) = catalog.table(&table.database, &table.table) else { return Ok(()) };
        let is_alike = catalog.check(&change(DetailsChange::JoinAwaited)).is_ok();
        let group = |table: &shardline_model::catalog::Table| table.sharding().map(|it| it.group);
        let members = catalog.tables().filter(|other| is_alike && group(other) == group(found));
        let sql = format!("DO 0 /* colocate a table with table {} */", found.id);
        let wanted = SchemaChangeSpec {
            tables: members.map(|member| member.id).collect(),
            told: ApplyDetection::Again(Vec::new()),
            changes: vec![change(if is_alike {
                DetailsChange::JoinAwaited
            } else {
                DetailsChange::Await(None)
            })],
            ..prepare::of_table(table, None, sql.as_bytes())
        };
        if !apply(session.exec_mut(), wanted, deadline).await? {
            continue;
        }
        let colocate = Some(with.clone());
        let sharding = match clause_of(found, &catalog).filter(|_| !is_alike) {
            Some(ShardingClause::Hash { columns, .. }) => {
                ShardingClause::Hash { columns, colocate }
            }
            Some(ShardingClause::Range { columns, .. }) => {
                ShardingClause::Range { columns, units: Vec::new(), colocate }
            }
            Some(ShardingClause::List { columns, .. }) => {
                ShardingClause::List { columns, units: Vec::new(), default: None, colocate }
            }
            _ => return Ok(()),
        };
        return reshard::reshard(
            session,
            reshard::ReshardSpec { table, sharding: &sharding, wait: reshard::Wait::Interruptibly },
        )
        .await;
    }
}

/// Like [`apply`], but also creates prerequisite tables and drops obsolete ones.
async fn apply_with_index_tables(
    session: &mut impl DdlSession,
    mut wanted: SchemaChangeSpec,
    deadline: Instant,
) -> Result<bool, Failure> {
    let first = std::mem::take(&mut wanted.first);
    let mut useless = std::mem::take(&mut wanted.behind);
    let (mut there, mut made) = (Vec::new(), Ok(true));
    for (name, wanted) in first {
        made = apply_prerequisite(session.exec_mut(), wanted, deadline).await;
        if !matches!(made, Ok(true)) {
            break;
        }
        there.push(name);
    }
    if matches!(made, Ok(true)) {
        made = apply(session.exec_mut(), wanted, deadline).await;
    }
    if !matches!(made, Ok(true)) {
        useless = there;
    }
    for table in &useless {
        session.exec().registration().kill.rearm();
        // The table stays if a change that another driver is completing uses it.
        let dropped = drop_table(session, table, Instant::now() + CLEARING_MAX).await;
        if let Err(Failure::Sql(error)) = dropped {
            tracing::warn!(%error, table = %table.table, "cannot drop an unused global index table");
        }
    }
    made
}

/// For CREATE OR REPLACE: validates the new table, then drops the old one.
pub async fn make_way(
    session: &mut impl DdlSession,
    ddl: &Ddl,
    table: &TableName,
    deadline: Instant,
) -> Result<(), Failure> {
    let mut without = Catalog::clone(&session.exec().catalog());
    let (database, name) = (table.database.clone(), table.table.clone());
    let Some(found) = without.table(&database, &name) else { return Ok(()) };
    if found.is_view() {
        return Err(SqlError::is_a_view(&database, &name).into());
    }
    let dropped = without.apply(&Change::DropTable { database, name });
    dropped.map_err(|error| SqlError::invalid_sharding(error.to_string()))?;
    prepare::prepared(session, &without, ddl).await?;
    Box::pin(dry_run::check_parents(session.exec_mut(), &without, table, &ddl.sql)).await?;
    drop_tables(session, std::slice::from_ref(table), true, deadline).await
}

/// Drops tables one at a time, because a multi-table DROP may partly succeed on a server.
pub async fn drop_tables(
    session: &mut impl DdlSession,
    tables: &[TableName],
    if_exists: bool,
    deadline: Instant,
) -> Result<(), Failure> {
    for table in tables {
        super::check_database(&table.database)?;
    }
    let catalog = session.exec().catalog();
    let known = |table: &&TableName| {
        let found = catalog.table(&table.database, &table.table);
        found.is_some_and(|found| !(if_exists && found.is_view()))
    };
    let (mut there, missing): (Vec<_>, Vec<_>) = tables.iter().partition(known);
    drop(catalog);
    if !missing.is_empty() && !if_exists && !session.exec().mode().is_mariadb() {
        // MySQL then drops none.
        there.clear();
    }
    while !there.is_empty() {
        let count = there.len();
        let mut left = Vec::new();
        for table in there {
            match drop_table(session, table, deadline).await {
                Ok(()) => {}
                // The referencing table may be among those being dropped.
                Err(Failure::Sql(error)) if REFERRED_TO.contains(&error.number) => {
                    left.push((table, error));
                }
                Err(failure) => return Err(failure),
            }
        }
        if left.len() == count {
            let first = left.into_iter().next();
            return first.map_or(Ok(()), |(_, error)| Err(error.into()));
        }
        there = left.into_iter().map(|(table, _)| table).collect();
    }
    if missing.is_empty() {
        return Ok(());
    }
    super::unknown_tables(session.exec_mut(), missing.into_iter(), if_exists)
}

async fn drop_table(
    session: &mut impl DdlSession,
    table: &TableName,
    deadline: Instant,
) -> Result<(), Failure> {
    loop {
        let catalog = session.exec().catalog();
        let check = catalog.check_table_not_moving(&table.database, &table.table);
        check.map_err(|error| SqlError::table_moves(error.to_string()))?;
        let Some(found) = catalog.table(&table.database, &table.table) else { return Ok(()) };
        if found.is_view() {
            return Err(SqlError::is_a_view(&table.database, &table.table).into());
        }
        let (dropped, found) = (found.clone(), found.id);
        if catalog.is_global_index(found) {
            let instead = "use DROP INDEX name ON the indexed table";
            return Err(global_index::is_one(&table.table, instead).into());
        }
        let indexes = catalog.global_indexes_of(found);
        let indexes = indexes.filter_map(|index| catalog.table_by_id(index.table));
        let indexes: Vec<TableName> = indexes
            .map(|own| TableName { database: own.database.clone(), table: own.name.clone() })
            .collect();
        let (database, name) = (table.database.clone(), table.table.clone());
        let sql = format!("DROP TABLE {}", full_name(table));
        let mut wanted = SchemaChangeSpec {
            told: ApplyDetection::Again(vec![er::BAD_TABLE_ERROR]),
            changes: vec![Change::DropTable { database, name }],
            logged: logged::of_table(table, &sql),
            ..prepare::of_table(table, Some(found), sql.as_bytes())
        };
        let prepared =
            recycle::keep_rows(session.exec_mut(), (&catalog, &dropped), &mut wanted).await;
        let is_outdated = session.exec().catalog().has_detached_since(&catalog);
        drop(catalog);
        if is_outdated {
            job_wait::wait_for_swap(session.exec_mut(), deadline).await?;
            continue;
        }
        prepared?;
        if apply(session.exec_mut(), wanted, deadline).await? {
            session.forget_sequences();
            for index in &indexes {
                Box::pin(drop_table(session, index, deadline)).await?;
            }
            return Ok(());
        }
    }
}

/// Returns the deadline for waiting behind other schema changes.
pub fn schema_deadline(exec: &impl DdlExecutor) -> Instant {
    let set = exec.state().variable("lock_wait_timeout");
    let set = set.and_then(|seconds| seconds.as_str().parse().ok()).map(Duration::from_secs);
    Instant::now() + set.unwrap_or(WAIT).min(WAIT)
}

/// Applies a schema change. Returns false after a conflict: the caller must prepare it again.
pub(super) async fn apply(
    exec: &mut impl DdlExecutor,
    wanted: SchemaChangeSpec,
    deadline: Instant,
) -> Result<bool, Failure> {
    let is_applied = apply_prerequisite(exec, wanted, deadline).await?;
    if is_applied {
        // A kill has come too late to fail the statement.
        exec.registration().kill.rearm();
    }
    Ok(is_applied)
}

/// Like [`apply`], but a kill that comes too late for this change cancels the next one.
pub(super) async fn apply_prerequisite(
    exec: &mut impl DdlExecutor,
    wanted: SchemaChangeSpec,
    deadline: Instant,
) -> Result<bool, Failure> {
    let lease = exec.cluster().lease.load_full().filter(|lease| lease.valid());
    let me = lease.ok_or_else(SqlError::no_lease)?.incarnation();
    let (objects, assumes_empty) = (wanted.objects.clone(), wanted.assumes_empty);
    let may_be_outdated = wanted.assumes_unchanged.is_some();
    let preconditions = job::Preconditions {
        assumes_empty,
        assumes_unchanged: wanted.assumes_unchanged.clone(),
        drain: wanted.drain.clone(),
    };
    let new = wanted.asked_by(me, of_state(exec.state()), &exec.catalog());
    let wish = new.work.shadow.as_ref().map(|shadow| shadow.wish);
    let proposing = exec.cluster().schema_changes.proposing();
    let begun = exec.cluster().meta.propose(Change::BeginSchemaChange(Box::new(new))).await;
    let proposing = begun.is_ok().then_some(proposing);
    let id = match begun {
        Ok(applied) => match applied.job.zip(wish) {
            Some((job, DesiredState::Finish)) => {
                drop(proposing);
                return job_wait::wait_for_copy(exec, job).await.map(|()| true);
            }
            Some((job, _)) => {
                reshard::note_job(exec, job, "altering");
                return Ok(true);
            }
            None => applied.first_move,
        },
        Err(ProposeError::Rejected(why)) if why.kind == RejectionKind::Moved => {
            let blocker = |catalog: &Catalog| {
                let overlapping = objects.iter().find_map(|one| catalog.schema_change_of(one));
                overlapping.or(catalog.swapping()).map(|one| one.job)
            };
            // This proxy may not have seen the other change yet.
            tokio::time::sleep(RETRY_PAUSE).await;
            return match Instant::now() < deadline
                && job_wait::wait_behind(exec, deadline, blocker).await?
            {
                true => Ok(false),
                false => Err(SqlError::blocked_by("another schema change (see SHOW JOBS)").into()),
            };
        }
        Err(ProposeError::Rejected(why)) => {
            return Err(SqlError::invalid_sharding(why.to_string()).into());
        }
        Err(error) => {
            let operation = "the schema change";
            return Err(SqlError::metadata_unavailable(operation, &error.to_string()).into());
        }
    };
    let id = id.ok_or_else(|| SqlError::internal("the schema change was not assigned an id"))?;
    let cluster = exec.cluster().clone();
    let deadline = deadline.min(Instant::now() + HOLD_MAX);
    let SchemaChangeHandle { ended, control } =
        job::begin(&cluster, id, me, deadline, preconditions);
    drop(proposing);
    let ended = job_wait::await_outcome(exec, ended, async { control.cancel() }).await?;
    let shutdown = "the shutdown of this proxy (check the progress with SHOW JOBS)";
    match ended.map_err(|_| SqlError::blocked_by(shutdown))? {
        Err(error)
            if assumes_empty.is_some() && error.number == job::row_probe::NO_LONGER_EMPTY =>
        {
            return Ok(false);
        }
        Err(error)
            if may_be_outdated
                && error.number == SqlError::table_definition_changed().number
                && Instant::now() < deadline =>
        {
            return Ok(false);
        }
        warnings => exec.diagnostics().extend(warnings?),
    }
    Ok(true)
}

/// Server error numbers for a table that a foreign key references.
const REFERRED_TO: [u16; 3] =
    [er::ROW_IS_REFERENCED, er::ROW_IS_REFERENCED_2, er::FK_CANNOT_DROP_PARENT];
