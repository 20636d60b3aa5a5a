//! Connects a session to [`shardline_passthrough`], for statements on a database that is being
//! imported.

use super::planned::{AnnotatedPlan, PlanObstacle};
use crate::{
    cluster::peers::PEER_USER,
    execute::{
        Executor, Position, source_triggers, statement::Statement,
        statement_context::StatementContext,
    },
    session::Session,
};
use shardline_accounts::visibility::sees_table;
use shardline_backend::state::SqlLiteral;
use shardline_ddl::{shard::definition::texts, system_query};
use shardline_error::{SqlError, failure::Failure};
use shardline_model::{
    catalog::Catalog,
    er,
    id::{Epoch, ShardId},
    import::ImportRoute,
    privileges::Privileges,
};
use shardline_passthrough::{
    SessionFacts,
    admit::{Admission, ClusterStatement, Denial, Request},
    hold,
    locks::{self, SourceLock},
    sampler::{self, Sample},
    source_of,
    standby::CopyAccess,
};
use shardline_registry::{COMPOUND, WAITING_FOR_CUTOVER, WAITING_FOR_JOB};
use shardline_router::{
    named_tables::NamedTables,
    plan::{LockedTable, Plan, SessionStatement, ShowTarget, Single, TableName, Target},
    reserved::ROW_BY_ROW,
    template::{BindInput, Template},
};
use std::{collections::BTreeSet, sync::Arc, time::Instant};

/// The variable with which an import's own sessions ask for the cluster's copy.
pub(crate) const IMPORTER: &str = "shardline_importer";

fn with_facts<T>(session: &Session, run: impl FnOnce(SessionFacts<'_>) -> T) -> T {
    let transaction = &session.exec.transaction;
    run(SessionFacts {
        view: session.view(),
        branches: &transaction.branches(),
        writers: transaction.writers(),
        is_temporary: &|name| session.exec.temporary().has(name),
        would_reveal: &|name| {
            system_query::is_unfiltered(name)
                && !session.privileges(&session.exec.catalog()).is_all()
        },
    })
}

fn began(session: &Session) -> Option<Epoch> {
    session.entered.iter().map(|(_, epoch)| *epoch).min()
}

/// See [`shardline_passthrough::admit::FirstUse`].
fn first_use(session: &Session, source: ShardId) -> Option<Epoch> {
    let uses = session.entered.iter().filter(|(shard, _)| [source, COMPOUND].contains(shard));
    uses.map(|(_, epoch)| *epoch).min()
}

fn obstacle(denial: Denial) -> PlanObstacle {
    match denial {
        Denial::Held(id, since) => PlanObstacle::Switching(id, since),
        Denial::EventsPaused(id) => PlanObstacle::EventsPaused(id),
        Denial::BeingCopied(error) => PlanObstacle::BeingCopied(error),
        Denial::Refused(error) => PlanObstacle::Refused(error),
    }
}

/// Makes this an import's own session, whose writes fire no triggers.
pub(crate) fn become_importer(session: &mut Session) -> Result<(), SqlError> {
    if session.user != PEER_USER {
        return Err(SqlError::unknown_variable(IMPORTER));
    }
    let lease = session.exec.shared.lease.load();
    session.importer = Some(lease.as_ref().ok_or_else(SqlError::no_lease)?.incarnation());
    Ok(session.exec.state_mut().set_user_variable(ROW_BY_ROW, SqlLiteral::integer(1))?)
}

/// Returns the catalog to plan `sql` with.
#[inline]
pub(crate) fn planning_catalog(session: &Session, sql: &[u8]) -> Arc<Catalog> {
    let catalog = session.exec.catalog_of(sql);
    if catalog.has_imports() { during_import(session, sql, catalog) } else { catalog }
}

/// Returns the catalog that replaces the cluster's while it has imports.
#[cold]
pub(super) fn during_import(session: &Session, sql: &[u8], catalog: Arc<Catalog>) -> Arc<Catalog> {
    let shared = &session.exec.shared;
    let imports = shared.pass_through.imports(&catalog, &shared.pools);
    if session.importer.is_some() {
        return imports.applier_catalog(catalog);
    }
    if session.user == PEER_USER {
        // A backup reads the cluster's copy.
        return catalog;
    }
    let base = catalog.under.as_ref().unwrap_or(&catalog);
    with_facts(session, |facts| imports.passing_catalog(base, sql, facts)).unwrap_or(catalog)
}

/// Applies the imports' routes to a plan. Returns the sources whose copies it uses; `None` if it now runs
/// on a source.
#[cold]
pub(super) fn admit(
    session: &Session,
    (template, input): (&Template, &BindInput<'_>),
    context: StatementContext,
    plan: &mut Plan,
) -> Result<Option<Vec<ShardId>>, PlanObstacle> {
    let shared = &session.exec.shared;
    if let Some(own) = session.importer {
        // Another proxy may have taken the import over, and even cut it over.
        let is_current = shared.lease.load().as_ref().is_some_and(|it| it.incarnation() == own);
        return is_current
            .then(|| Some(Vec::new()))
            .ok_or(PlanObstacle::Refused(SqlError::no_lease()));
    }
    if session.user == PEER_USER && !template.traits().writes {
        return Ok(Some(Vec::new()));
    }
    let imports = shared.pass_through.imports(input.catalog, &shared.pools);
    let began = &|source| first_use(session, source);
    let is_super = session.may(Privileges::SUPER);
    let sees_all_of = &|database: &str, shown: Option<&ShowTarget>| {
        let rights = session.privileges(input.catalog);
        match shown {
            Some(ShowTarget::Triggers) => rights.on(database, None).contains(Privileges::TRIGGER),
            // These list all databases.
            Some(ShowTarget::Routines | ShowTarget::OpenTables) => rights.is_all(),
            _ => sees_table(&rights, database, ""),
        }
    };
    let triggers =
        source_of(input.catalog).and_then(|it| source_triggers::known(&session.exec, it));
    let has_plain_triggers = triggers.is_some_and(|it| it.are_none());
    let effects = template
        .traits()
        .writes
        .then(|| session.effects(template, input.sql, input.catalog, context));
    let (effects, hides_table) =
        (effects.flatten(), session.exec.temporary().hide_any(input.catalog));
    let admission = with_facts(session, |session| {
        let request = Request {
            template,
            input,
            session,
            began,
            effects,
            hides_table,
            is_super,
            has_plain_triggers,
            sees_all_of,
        };
        imports.admit(request, plan)
    });
    match admission {
        // The import itself disables and enables them.
        Err(Denial::EventsPaused(_)) if session.user == PEER_USER => Ok(Some(Vec::new())),
        Err(denial) => Err(obstacle(denial)),
        Ok(Admission::OnShards(sources)) => Ok(Some(sources)),
        Ok(Admission::OnSource(route)) => {
            if template.accesses_rows() {
                sample(session, route, template, input);
            }
            Ok(None)
        }
    }
}

/// Fails a read of a database that was cut over after the transaction began. Its snapshot would lack the
/// last changes of the source.
#[cold]
pub(super) fn check_snapshot(
    session: &mut Session,
    (sql, catalog): (&[u8], &Catalog),
    plan: &mut Result<AnnotatedPlan, PlanObstacle>,
) {
    let shared = &session.exec.shared;
    let imports =
        catalog.has_imports().then(|| shared.pass_through.imports(catalog, &shared.pools));
    let following =
        BTreeSet::from_iter(imports.iter().flat_map(|it| it.following_databases()).cloned());
    if session.exec.transaction.branches().is_empty() || session.user == PEER_USER {
        session.following_databases = following;
        return;
    }
    session.following_databases.extend(following.iter().cloned());

    let traits = match plan.as_ref().map(|it| &it.plan) {
        Ok(Plan::Single(single)) => single.traits,
        Ok(Plan::Scatter(scatter)) => scatter.traits,
        Ok(Plan::Compute(compute)) => compute.statement.traits,
        _ => return,
    };
    let switched = &session.following_databases - &following;
    if switched.is_empty() || traits.writes || traits.locks || !session.exec.keeps_one_snapshot() {
        return;
    }
    let NamedTables { tables, calls, .. } =
        NamedTables::of(sql, &session.view()).unwrap_or_default();
    let may_use_any = |database: &str, name: &str| {
        catalog.table(database, name).is_some_and(|it| it.is_view())
            || catalog.function(database, name).is_some_and(|it| !it.tables.is_empty())
    };
    if tables
        .iter()
        .any(|it| switched.contains(&it.database) || may_use_any(&it.database, &it.table))
        || calls.iter().any(|(database, name)| may_use_any(database, name))
    {
        *plan = Err(PlanObstacle::SnapshotTooOld);
    }
}

/// Lets a write that passes through give the source's triggers its session's state, and a schema
/// statement give it to the functions that it calls.
#[cold]
pub(super) async fn read_triggers(
    exec: &mut Executor,
    (plan, sql): (&Plan, &[u8]),
    catalog: &Catalog,
) -> Result<(), Failure> {
    // Such a statement was planned for the cluster.
    if let Plan::Single(Single { target: Target::Shard(source), traits, .. }) = plan
        && source.is_import_source()
        && source_of(catalog).is_none()
        && traits.assigns_variables
    {
        let effects = source_triggers::read_called(exec, *source, catalog, sql).await?;
        exec.running.set_source_triggers(effects);
        return Ok(());
    }

    let is_read_back = match plan {
        Plan::Single(single) => single.traits.writes && single.traits.assigns_variables,
        Plan::Write(write) => write.load.as_ref().is_some_and(|load| load.assigns_variables),
        _ => false,
    };
    let effects = match source_of(catalog).filter(|_| is_read_back) {
        Some(source) => source_triggers::read(exec, source, catalog).await?,
        None => None,
    };
    exec.running.set_source_triggers(effects);
    Ok(())
}

fn sample(session: &Session, route: &ImportRoute, template: &Template, input: &BindInput<'_>) {
    let (sampler, state) = (&session.exec.shared.pass_through.sampler, session.exec.state());
    if !sampler.count(route, template.digest().key) || input.sql.len() > sampler::BYTES_MAX {
        return;
    }
    let statement =
        Statement { literals: input.params, ..Statement::text(input.sql, Position::Only) };
    let text = session.with_literals(&statement).ok().filter(|it| it.len() <= sampler::BYTES_MAX);
    let Some(sql) = text.and_then(|text| String::from_utf8(text.into_owned()).ok()) else { return };
    let traits = template.traits();
    sampler.push(Sample {
        import: route.id,
        digest: template.digest().text.clone(),
        database: state.database().map(str::to_owned),
        sql_mode: state.variable("sql_mode").map(|mode| mode.as_str().to_owned()),
        sql,
        is_write: traits.writes || traits.locks,
    });
}

/// Holds back a read of a standby's table that is being copied.
#[cold]
pub(super) fn admit_to_standby(
    session: &Session,
    (sql, catalog): (&[u8], &Catalog),
    plan: &mut Result<AnnotatedPlan, PlanObstacle>,
) {
    if session.user == PEER_USER {
        return;
    }
    let reads_rows = match plan {
        Ok(AnnotatedPlan { plan: Plan::Session(statement), .. }) => {
            matches!(statement, SessionStatement::ChecksumTables { .. })
        }
        Ok(AnnotatedPlan { plan, .. }) => !matches!(plan, Plan::Ddl(_) | Plan::Steps(_)),
        // The catalog lacks a table while it is being created again.
        Err(PlanObstacle::Refused(error)) => error.number == er::NO_SUCH_TABLE,
        Err(_) => false,
    };

    let shared = &session.exec.shared;
    let imports = shared.pass_through.imports(catalog, &shared.pools);
    let (query, began) = (reads_rows.then_some(sql), began(session));
    let admitted = with_facts(session, |session| {
        shared.pass_through.standbys.admit(&imports, CopyAccess { query, catalog, session, began })
    });
    if let Err(denial) = admitted {
        *plan = Err(obstacle(denial));
    }
}

/// Makes a cutover wait for a statement that gives up its catalog before it has run.
#[cold]
pub(super) fn enter(
    session: &mut Session,
    (sql, catalog): (&[u8], &Catalog),
    plan: &mut Result<AnnotatedPlan, PlanObstacle>,
) {
    let is_lasting = match plan {
        Ok(AnnotatedPlan { plan: Plan::Session(statement), .. }) => {
            // The snapshots of a side that still follows would lack commits.
            let opens_snapshots =
                matches!(statement, SessionStatement::Begin { consistent_snapshot: true, .. });
            let changes_program = matches!(
                statement,
                SessionStatement::Routine(_)
                    | SessionStatement::Trigger(_)
                    | SessionStatement::Event
            );
            (opens_snapshots || changes_program) && session.user != PEER_USER
        }
        Ok(AnnotatedPlan { plan, .. }) => matches!(plan, Plan::Ddl(_) | Plan::Steps(_)),
        Err(obstacle) => matches!(obstacle, PlanObstacle::Rewrite(..)),
    };
    if !is_lasting || session.importer.is_some() {
        return;
    }
    let shared = &session.exec.shared;
    let imports = shared.pass_through.imports(catalog, &shared.pools);
    let began = &|source| first_use(session, source);
    let may_use_import = match plan {
        // Each of its rows would pass through, after the proxy had fired the source's triggers too.
        Ok(AnnotatedPlan { plan: Plan::Steps(steps), .. }) if source_of(catalog).is_none() => {
            let named = with_facts(session, |session| {
                let statement =
                    ClusterStatement { sql, catalog, session, began, writes: true, reached: &[] };
                imports.admit_on_shards(statement)
            });
            let mut reached = steps.tables.values().map(|it| &it.table.database);
            named.map(|sources| !sources.is_empty() || reached.any(|it| imports.has(it)))
        }
        _ => Ok(true),
    };
    if matches!(may_use_import, Ok(false)) {
        return;
    }
    match may_use_import.and(imports.admit_unplanned(began)) {
        Ok(()) => session.enter_shard(COMPOUND, catalog.epoch),
        Err(denial) => *plan = Err(obstacle(denial)),
    }
}

/// The routes of the imports whose sources run this session's statements.
fn passing_routes(session: &Session, catalog: &Catalog) -> Vec<ImportRoute> {
    let shared = &session.exec.shared;
    let imports = shared.pass_through.imports(catalog, &shared.pools);
    imports.passing().filter(|_| session.user != PEER_USER).cloned().collect()
}

/// START TRANSACTION WITH CONSISTENT SNAPSHOT, on the sources.
pub(super) async fn open_snapshots(
    session: &mut Session,
    catalog: &Catalog,
) -> Result<(), Failure> {
    for route in passing_routes(session, catalog) {
        session.exec.open_source_snapshot(route.source_id()).await?;
    }
    Ok(())
}

/// Repeats a client's table locks on the sources, whose direct clients must wait for them too.
/// `tables` is `None` for FLUSH TABLES WITH READ LOCK.
pub(crate) async fn lock_on_sources(
    session: &mut Session,
    sql: &[u8],
    tables: Option<&[LockedTable]>,
) -> Result<(), Failure> {
    let routes = passing_routes(session, &session.exec.catalog());
    for route in routes {
        let source = route.source_id();
        let lock = match tables {
            Some(tables) => with_facts(session, |facts| locks::plan(&route, sql, tables, facts))?,
            None => {
                let listed = session.exec.query_shard(source, &locks::list_tables(&route)).await?;
                let names = texts(listed).into_iter().filter_map(|row| {
                    let mut names = row.into_iter().flatten();
                    Some(TableName { database: names.next()?, table: names.next()? })
                });
                locks::for_reading(names)
            }
        };
        match lock {
            SourceLock::None => {}
            SourceLock::AsWritten => session.exec.lock_on_source(source, sql, true).await?,
            SourceLock::Aside(sql) => {
                session.exec.lock_on_source(source, sql.as_bytes(), false).await?;
            }
        }
    }
    Ok(())
}

/// Waits for a cutover or a rollback. The caller must hold no catalog snapshot.
pub(super) async fn wait(session: &mut Session, id: u32, since: Epoch) -> Result<(), Failure> {
    let (shared, began) = (session.exec.shared.clone(), Instant::now());
    let _place = shared.holds.wait(shared.settings().config.limits.held_statements_max)?;
    session.exec.registration.set_state(WAITING_FOR_CUTOVER);
    let waited = session.exec.await_interruptibly(hold::wait(&shared.meta, id, since)).await;
    session.exec.registration.set_state("");
    shared.metrics.held(began.elapsed());
    Ok(waited?.and_then(|()| shared.check_lease(Instant::now()))?)
}

/// Waits until an import has enabled its events again. The caller must hold no catalog snapshot.
pub(super) async fn wait_for_events(session: &mut Session, id: u32) -> Result<(), Failure> {
    // The statement would commit anyway, and the switch waits for open transactions.
    session.exec.commit_implicitly().await?;
    session.sync_entered_shards();
    let meta = session.exec.shared.meta.clone();
    session.exec.registration.set_state(WAITING_FOR_CUTOVER);
    let waited = session.exec.await_interruptibly(hold::wait_for_events(&meta, id)).await;
    session.exec.registration.set_state("");
    Ok(waited??)
}

/// Waits a moment for a standby's table, or fails with `timeout`. The caller must hold no catalog snapshot.
pub(super) async fn wait_for_copy(
    session: &mut Session,
    began: Instant,
    timeout: SqlError,
) -> Result<(), Failure> {
    let shared = session.exec.shared.clone();
    session.exec.registration.set_state(WAITING_FOR_JOB);
    let waited = session.exec.await_interruptibly(hold::wait_for_copy(&shared.meta, began)).await;
    session.exec.registration.set_state("");
    if !waited? {
        return Err(timeout.into());
    }
    Ok(shared.check_lease(Instant::now())?)
}
