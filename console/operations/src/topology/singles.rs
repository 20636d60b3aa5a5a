//! Single tables leave a shard that is being drained, for the new homes of their databases. Each has a job of
//! its own, which is finished as soon as the table is there.

use super::Topology;
use shardline_admin::error::OperationError;
use shardline_model::{
    catalog::{Catalog, Table, TableKind},
    change::Change,
    declared::TableSharding,
    id::ShardId,
    moves::{Job, JobKind, JobPhase, JobState, Throttle, Wish},
};
use std::sync::Arc;

/// Tables that leave at a time; whoever drains the shard again takes the next ones.
const TABLES_MAX: usize = 100;

/// The single tables that live on a shard and are not leaving it already.
pub(super) fn living_on(catalog: &Catalog, shard: ShardId) -> Vec<Arc<Table>> {
    let lives = |table: &&Arc<Table>| {
        table.kind == (TableKind::Single { shard })
            && !table.is_view()
            && catalog.reshard_of(table.id).is_none()
    };
    catalog.tables().filter(lives).cloned().collect()
}

/// Whether each of them could leave for another shard, by the catalog; its job looks at the servers.
///
/// # Errors
/// The first that cannot, and why.
pub(super) fn check(
    catalog: &Catalog,
    tables: &[Arc<Table>],
    to: ShardId,
) -> Result<(), OperationError> {
    for table in tables {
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
    let message = format!("{}.{} cannot leave the shard: {error}", table.database, table.name);
    OperationError::precondition("single_table", message).hint(
        "mend that, drop the table, or spread it (ALTER TABLE ... SHARD BY ...), and run it again",
    )
}

fn new_job(table: &Table) -> Change {
    let state = JobState {
        phase: JobPhase::Planned,
        wish: Wish::Finish,
        owner: None,
        throttle: Throttle::default(),
        last_error: None,
    };
    let kind = JobKind::Full { table: table.id };
    Change::CreateJob { kind, summary: String::new(), created_unix_s: 0, state }
}

impl Topology {
    /// Begins a job for each table; their numbers.
    pub(crate) async fn send_home(
        &self,
        tables: &[Arc<Table>],
        throttle: Throttle,
    ) -> Result<Vec<u64>, OperationError> {
        let mut jobs = Vec::new();
        for table in tables.iter().take(TABLES_MAX) {
            let begun =
                self.statistics.inside()?.spread_anew(&table.database, &table.name, "SINGLE").await;
            let job = begun.map_err(|error| stays(table, &error.message_text()))?;
            // Nobody is to look after a hundred of them.
            let finish = |job: &Job| JobState { wish: Wish::Finish, throttle, ..job.state.clone() };
            self.rebalancing.change_job(job, |_, job| Ok(finish(job))).await?;
            jobs.push(job.0);
        }
        Ok(jobs)
    }
}
