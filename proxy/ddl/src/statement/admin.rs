//! Schema changes that an operator requests outside a client session: creating a database, and
//! resharding a table in the background. They work the same way as the SQL statements.

use super::{
    change::SchemaChangeSpec,
    existing,
    reshard::{self, check, create_and_start_job, create_job},
    sharding,
};
use crate::{
    Cluster,
    information_schema::Definition,
    job::{self, of_state, propagation},
    shard::definition::show_create,
    spec::name_of,
};
use shardline_backend::state::{Names, SessionState};
use shardline_error::SqlError;
use shardline_meta_client::{ProposeError, RejectionKind};
use shardline_model::{
    binlog::Logged,
    catalog::{Catalog, Table},
    change::Change,
    details::{DETAILS_VERSION, DetailsChange},
    id::JobId,
    schema::ApplyDetection,
    sql::quote_identifier,
    table_definition::TableSharding,
    version::Requires,
};
use shardline_router::{
    plan::{ShardingClause, TableName},
    rule,
};
use shardline_syntax::ddl::ShownTable;
use std::{
    sync::Arc,
    time::{Duration, Instant},
};

/// Timeout for the schema change, including waits for conflicting changes.
const WAIT_MAX: Duration = Duration::from_secs(50);
/// Polling interval while the change is blocked.
const LOOK_PAUSE: Duration = Duration::from_millis(50);

/// Creates a database on all shards, and registers the tables that a shard has in it already.
pub async fn create_database(cluster: &Arc<Cluster>, name: &str) -> Result<(), SqlError> {
    super::check_database(name)?;
    let sql = format!("CREATE DATABASE {}", quote_identifier(name)).into_bytes();
    super::binlog_filter::require_logged(cluster, name).await?;
    let mut wanted = existing::database(cluster, name, &sql).await;
    wanted.logged = Some(Logged::Statement { sql, user: String::new() });
    let state = SessionState::new(Names::utf8mb4(), None);
    make(cluster, &state, wanted, |catalog| catalog.databases.contains_key(name)).await?;
    for problem in existing::register(cluster, name, true).await {
        tracing::warn!(database = name, problem, "an existing object needs attention");
    }
    Ok(())
}

/// Applies a schema change, unless `is_done` finds that another one already had its effect.
pub(super) async fn make(
    cluster: &Arc<Cluster>,
    state: &SessionState,
    wanted: SchemaChangeSpec,
    is_done: impl Fn(&Catalog) -> bool,
) -> Result<(), SqlError> {
    let deadline = Instant::now() + WAIT_MAX;
    let lease = cluster.lease.load_full().filter(|lease| lease.valid());
    let me = lease.ok_or_else(SqlError::no_lease)?.incarnation();
    let new = Box::new(wanted.asked_by(me, of_state(state), &cluster.meta.catalog()));
    while !is_done(&cluster.meta.catalog()) {
        let proposing = cluster.schema_changes.proposing();
        let begun = cluster.meta.propose(Change::BeginSchemaChange(new.clone())).await;
        let proposing = begun.is_ok().then_some(proposing);
        match begun {
            Ok(applied) => {
                let id = applied.first_move;
                let id = id.ok_or_else(|| {
                    SqlError::internal("the schema change was not assigned an id")
                })?;
                let asked = job::begin(cluster, id, me, deadline, Default::default());
                drop(proposing);
                let ended = asked.ended.await;
                let epoch = cluster.meta.catalog().epoch;
                propagation::await_proxies(cluster, epoch).await;
                let gone = |_| {
                    SqlError::blocked_by(
                        "the shutdown of this proxy (check the progress with SHOW JOBS)",
                    )
                };
                return ended.map_err(gone)?.map(|_| ());
            }
            Err(ProposeError::Rejected(why)) if why.kind == RejectionKind::Moved => {
                if Instant::now() >= deadline {
                    return Err(SqlError::blocked_by("another schema change (see SHOW JOBS)"));
                }
                tokio::time::sleep(LOOK_PAUSE).await;
            }
            Err(ProposeError::Rejected(why)) => {
                return Err(SqlError::invalid_sharding(why.to_string()));
            }
            Err(error) => {
                let operation = "the schema change";
                return Err(SqlError::metadata_unavailable(operation, &error.to_string()));
            }
        }
    }
    Ok(())
}

/// Starts the job that reshards a table, as `ALTER TABLE .. ASYNC` does.
pub async fn start_reshard(
    cluster: &Arc<Cluster>,
    table: &TableName,
    clause: &str,
) -> Result<JobId, SqlError> {
    let clause = rule::parse(clause).map_err(|refusal| SqlError::refused(&refusal))?;
    let clause = sharding::in_database(clause, &table.database);
    let deadline = Instant::now() + WAIT_MAX;
    record_details(cluster).await?;
    let attempt = || prepared(&cluster.meta.catalog(), table, &clause);
    let (_, declared) = crate::shard::collations::with_weights(cluster, attempt).await?;
    if let TableSharding::Sharded { columns, .. } = &declared {
        crate::sharding::check_new_key(columns, &definition_text(cluster, table).await?.1)?;
    }
    super::reshard_keys::prepare(cluster, table, &declared, None).await?;
    loop {
        let at_rest = cluster.schema_changes.at_rest.read().await;
        let catalog = cluster.meta.catalog();
        if catalog.barrier.is_none() {
            let attempt = || prepared(&catalog, table, &clause);
            let (create, declared) =
                crate::shard::collations::with_weights(cluster, attempt).await?;
            // The job waits until all older catalog snapshots are released.
            drop(catalog);
            return create_and_start_job(&cluster.meta, create, declared).await;
        }
        drop((at_rest, catalog));
        if Instant::now() >= deadline {
            return Err(SqlError::blocked_by("a commit barrier that was not lifted in time"));
        }
        tokio::time::sleep(LOOK_PAUSE).await;
    }
}

/// Checks that the table can be resharded with this clause.
///
/// # Errors
/// The reason why it cannot.
pub fn check_reshard(
    catalog: &Catalog,
    table: &TableName,
    clause: &ShardingClause,
) -> Result<(), SqlError> {
    prepared(catalog, table, clause).map(|_| ())
}

fn prepared(
    catalog: &Catalog,
    table: &TableName,
    clause: &ShardingClause,
) -> Result<(Change, TableSharding), SqlError> {
    let TableName { database, table: name } = table;
    super::check_database(database)?;
    let rests = catalog.check_table_not_moving(database, name);
    rests.map_err(|error| SqlError::table_moves(error.to_string()))?;
    let found = catalog.table(database, name);
    let found = found.ok_or_else(|| SqlError::no_such_table(database, name))?;
    let definition = Definition {
        columns: found.columns.clone(),
        unique_keys: found.unique_keys.clone(),
        auto_increment: found.auto_increment,
    };
    let declared = sharding::sharding_from_clause(clause, &definition.columns, catalog)?;
    let create = create_job(
        found,
        reshard::ReshardSpec { table, sharding: clause, wait: reshard::Wait::No },
    );
    check(catalog, &create, &declared)?;
    Ok((create, declared))
}

/// Returns a table and its SHOW CREATE TABLE output.
pub(super) async fn definition_text(
    cluster: &Cluster,
    name: &TableName,
) -> Result<(Arc<Table>, String), SqlError> {
    let catalog = Catalog::clone(&cluster.meta.catalog());
    let table = catalog.table(&name.database, &name.table);
    let table = table.ok_or_else(|| SqlError::no_such_table(&name.database, &name.table))?;
    let shard = super::prepare::first_shard(&catalog)?;
    let text = show_create(&cluster.distributed.control, shard, table).await;
    let text = text.map_err(|error| {
        SqlError::shard_unreachable(&catalog.shard_name(shard), &error.to_string())
    })?;
    Ok((table.clone(), text))
}

/// Adds the foreign keys of all tables from before cluster version 4 to the catalog, in one step.
pub async fn record_details(cluster: &Arc<Cluster>) -> Result<(), SqlError> {
    let catalog = Catalog::clone(&cluster.meta.catalog());
    if catalog.version < DETAILS_VERSION || catalog.has_all_details() {
        return Ok(());
    }
    let mut wanted =
        super::prepare::of_objects(Default::default(), b"DO 0 /* record the foreign keys */");
    wanted.told = ApplyDetection::Again(Vec::new());
    wanted.back = Some("DO 0".to_owned());
    for table in catalog.tables_without_details() {
        let (_, text) = definition_text(cluster, &name_of(table)).await?;
        let change =
            DetailsChange::FirstConstraints(ShownTable::parse(&text).constraints(&table.database));
        wanted.changes.push(Change::ChangeDetails(
            Requires,
            table.database.clone(),
            table.name.clone(),
            change,
        ));
    }
    make(cluster, &SessionState::new(Names::utf8mb4(), None), wanted, Catalog::has_all_details)
        .await
}
