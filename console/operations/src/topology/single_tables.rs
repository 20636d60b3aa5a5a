//! Moves single tables off a draining shard to their databases' new home shards. Each table gets
//! its own job, which finishes as soon as the table has moved.

use super::Topology;
use shardline_admin::error::OperationError;
use shardline_model::{
    catalog::{Catalog, Shard, Table, TableKind},
    change::Change,
    id::ShardId,
    moves::{DesiredState, Job, JobKind, JobPhase, JobState, Throttle},
    sql::quote_qualified,
    table_definition::TableSharding,
};
use std::sync::Arc;

/// Maximum number of tables moved per drain; draining again moves the next batch.
const TABLES_MAX: usize = 100;

/// Returns the single tables on a shard that are not already being moved.
pub(super) fn living_on(catalog: &Catalog, shard: ShardId) -> Vec<Arc<Table>> {
    let lives = |table: &&Arc<Table>| {
        table.kind == (TableKind::Single { shard })
            && !table.is_view()
            && catalog.reshard_of(table.id).is_none()
    };
    catalog.tables().filter(lives).cloned().collect()
}

/// Checks against the catalog that each table can move; its job checks the servers later.
///
/// # Errors
/// Names the first table that cannot move, and why.
pub(super) fn check(
    catalog: &Catalog,
    tables: &[Arc<Table>],
    to: ShardId,
) -> Result<(), OperationError> {
    // A table without a primary key gets one when its job starts.
    for table in
        tables.iter().filter(|it| !(it.primary_key().is_empty() && catalog.has_all_details()))
    {
        let mut trial = catalog.clone();
        let tried = trial.apply(&new_job(table)).and_then(|applied| {
            let sharding = TableSharding::Single { shard: Some(to) };
            trial.apply(&Change::BeginReshard { job: applied.job.unwrap_or_default(), sharding })
        });
        tried.map_err(|error| stays(table, &error.to_string()))?;
    }
    Ok(())
}

fn stays(table: &Table, error: &str) -> OperationError {
    let message = format!("cannot move {}.{} off the shard: {error}", table.database, table.name);
    OperationError::precondition("single_table", message).hint(
        "fix the error, drop the table or shard it (ALTER TABLE ... SHARD BY ...), then retry",
    )
}

fn new_job(table: &Table) -> Change {
    let state = JobState {
        phase: JobPhase::Planned,
        wish: DesiredState::Finish,
        owner: None,
        throttle: Throttle::default(),
        last_error: None,
        totals: Default::default(),
    };
    let kind = JobKind::Full { table: table.id };
    Change::CreateJob { kind, summary: String::new(), created_unix_s: 0, state }
}

impl Topology {
    /// Fails if one of the shard's `tables` has an engine, a history or partitions that no job can move.
    pub(super) async fn check_engines(
        &self,
        shard: &Shard,
        tables: &[Arc<Table>],
    ) -> Result<(), OperationError> {
        if tables.is_empty() {
            return Ok(());
        }
        let query = "SELECT table_schema, table_name, engine, table_type FROM information_schema.tables \
                     WHERE (engine <> 'InnoDB' AND table_type <> 'SEQUENCE') OR table_type = 'SYSTEM VERSIONED' \
                     OR create_options LIKE '%partitioned%'";
        for row in self.control.server(&shard.name, &shard.primary).await?.texts(query).await? {
            let is_it = |table: &&Arc<Table>| table.database == row[0] && table.name == row[1];
            let Some(table) = tables.iter().find(is_it) else { continue };
            let (problem, remedy) = match (row[2].as_str(), row[3].as_str()) {
                ("InnoDB", "SYSTEM VERSIONED") => {
                    ("it is system-versioned".to_owned(), "DROP SYSTEM VERSIONING")
                }
                ("InnoDB", _) if !table.primary_key().is_empty() => continue,
                ("InnoDB", _) => (
                    "it is partitioned, and has no primary key".to_owned(),
                    "ADD PRIMARY KEY (...)",
                ),
                (engine, _) => (format!("it uses the {engine} storage engine"), "ENGINE=InnoDB"),
            };
            let name = quote_qualified(&table.database, &table.name);
            return Err(stays(table, &problem).hint(format!("ALTER TABLE {name} {remedy}")));
        }
        Ok(())
    }

    /// Moves the sequences, starts one job per other table and returns the job ids.
    pub(crate) async fn move_to_home_shards(
        &self,
        tables: &[Arc<Table>],
        throttle: Throttle,
    ) -> Result<Vec<u64>, OperationError> {
        let mut jobs = Vec::new();
        for table in tables.iter().take(TABLES_MAX) {
            let moved = self.statistics.inside()?.move_sequence(&table.database, &table.name).await;
            if moved.map_err(|error| stays(table, &error.message_text()))? {
                continue;
            }
            let begun =
                self.statistics.inside()?.reshard(&table.database, &table.name, "SINGLE").await;
            let job = begun.map_err(|error| stays(table, &error.message_text()))?;
            // Finish automatically: an operator should not have to finish 100 jobs by hand.
            let finish =
                |job: &Job| JobState { wish: DesiredState::Finish, throttle, ..job.state.clone() };
            self.rebalancing.change_job(job, |_, job| Ok(finish(job))).await?;
            jobs.push(job.0);
        }
        Ok(jobs)
    }
}
