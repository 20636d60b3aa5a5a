//! What a forced switchover that may lose commits means for the rest of the cluster.

use crate::{Operations, control::ControlPlane, counters, topology::replicas::SwitchoverRequest};
use serde::{Deserialize, Serialize};
use shardline_admin::{error::OperationError, records::ACCEPTED_LOSSES, time::format_utc};
use shardline_failover::{
    Supervisor, SupervisorError, SwitchoverResult, lost_commits::CERTAIN_LOSS,
};
use shardline_model::{
    catalog::{Catalog, Shard},
    change::Change,
    id::ShardId,
    moves::{JobKind, JobPhase},
    repair::lost_commits::{self, REPAIR_VERSION},
};
use shardline_rebalancer::driver::UNSAVED_COPIES;
use std::{collections::BTreeMap, time::Duration};

/// The kind of the records that say why a cluster binlog has stopped for good, by its id.
const STOPPED_BINLOG: &str = "stopped-binlog";
const POLL_INTERVAL: Duration = Duration::from_millis(250);
const RETRY_PAUSE: Duration = Duration::from_secs(10);
/// Maximum number of schema changes that a result names.
const LISTED_MAX: usize = 20;
/// How far back schema changes are listed for a replica, whose age is unknown.
const REPLICA_AGE: Duration = Duration::from_secs(86_400);
/// A change that began this long before a disk's stamp may have reached the disk after it.
const STAMP_SLACK: Duration = Duration::from_secs(60);

/// The last loss of commits that was accepted for a shard.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct AcceptedLoss {
    /// When it was accepted.
    pub(crate) unix_s: u64,
    /// The server has all schema changes that began before this time.
    pub(crate) current_unix_s: u64,
    /// Whether the server lacks more than the last seconds.
    pub(crate) is_outdated: bool,
}

impl AcceptedLoss {
    pub(crate) fn of(catalog: &Catalog, shard: ShardId) -> Option<Self> {
        serde_json::from_str(&catalog.records.get(ACCEPTED_LOSSES)?.get(&shard.0.to_string())?.text)
            .ok()
    }
}

/// Stops the cluster binlog once a shard serves from an outdated disk. Its readers have rows that the
/// cluster lacks, and their positions could be issued again.
pub(crate) fn binlog_obstacle(catalog: &Catalog) -> Option<String> {
    let id = catalog.binlog()?.0.id;
    if let Some(kept) = catalog.records.get(STOPPED_BINLOG).and_then(|it| it.get(&id.to_string())) {
        return Some(kept.text.to_string());
    }
    let enabled_unix_s = shardline_cdc::identity::enabled_unix_s(id);
    let losses = catalog.records.get(ACCEPTED_LOSSES)?;
    catalog.shards.values().find_map(|shard| {
        let loss = AcceptedLoss::of(catalog, shard.id)?;
        // The record precedes a switchover that may have failed.
        let marked = lost_commits::marked(catalog).get(&shard.id).copied();
        let is_accepted = marked.or(lost_commits::last_repaired(catalog, shard.id))?
            > losses.get(&shard.id.0.to_string())?.version;
        (is_accepted && loss.is_outdated && loss.unix_s > enabled_unix_s).then(|| {
            format!(
                "shard {} has lost commits; disable and enable the cluster binlog, \
                 and give its readers a new dump",
                shard.name
            )
        })
    })
}

impl ControlPlane {
    /// Makes a [`binlog_obstacle`] outlast the loss's record and its shard.
    async fn keep_binlog_stopped(&self) -> Result<(), OperationError> {
        let catalog = self.catalog();
        if let Some(reason) = binlog_obstacle(&catalog)
            && let Some(name) = catalog.binlog().map(|it| it.0.id.to_string())
            && !catalog.records.get(STOPPED_BINLOG).is_some_and(|all| all.contains_key(&name))
        {
            self.propose(lost_commits::put(&catalog, STOPPED_BINLOG, name, reason)).await?;
        }
        Ok(())
    }

    /// Runs `switchover` unless the request is a dry run, and completes its list of losses.
    pub(crate) async fn accept_loss(
        &self,
        supervisor: &Supervisor,
        shard: &Shard,
        request: &SwitchoverRequest,
        preview: SwitchoverResult,
        switchover: impl Future<Output = Result<SwitchoverResult, SupervisorError>>,
    ) -> Result<SwitchoverResult, OperationError> {
        let catalog = self.catalog();
        let is_moving =
            catalog.tables().any(|it| catalog.is_moving(it) && catalog.shadow_of(it.id).is_none());
        if is_moving && !request.dry_run {
            let name = shard.id.0.to_string();
            let from =
                catalog.records.get(UNSAVED_COPIES).and_then(|all| Some(all.get(&name)?.version));
            self.keep(UNSAVED_COPIES, &name, from, &serde_json::json!({})).await?;
        }

        let current = last_current_unix_s(supervisor, shard).await?;
        let current_unix_s = current.saturating_sub(STAMP_SLACK.as_secs());
        if !request.dry_run && !preview.may_lose.is_empty() {
            self.keep_binlog_stopped().await?;
            let is_unrepaired = lost_commits::marked(&catalog).contains_key(&shard.id);
            let is_outdated = shard.replicas.is_empty()
                || preview.may_lose.iter().any(|it| it.contains(CERTAIN_LOSS))
                || AcceptedLoss::of(&catalog, shard.id)
                    .is_some_and(|it| is_unrepaired && it.is_outdated);
            let loss =
                AcceptedLoss { unix_s: shardline_base::unix_s(), current_unix_s, is_outdated };
            let text = serde_json::json!(loss).to_string();
            self.propose(lost_commits::put(
                &catalog,
                ACCEPTED_LOSSES,
                shard.id.0.to_string(),
                text,
            ))
            .await?;
        }
        let mut result = if request.dry_run { preview } else { switchover.await? };
        if !request.dry_run
            && let Err(error) = self.keep_binlog_stopped().await
        {
            tracing::warn!(%error, "cannot record why the cluster binlog has stopped");
        }
        if !result.may_lose.is_empty() {
            result.may_lose.extend(schema_changes_since(&catalog, current_unix_s));
            result.may_lose.extend(moves_since(&catalog, current_unix_s));
            result.may_lose.extend(counters::warning(&catalog, shard.id));
            result.may_lose.extend(is_moving.then(|| {
                "rows of open moves; their copies on other shards are saved to a file, which \
                 shardline shard journal names"
                    .to_owned()
            }));
        }
        Ok(result)
    }
}

/// A time up to which the server that will serve the shard has all schema changes.
async fn last_current_unix_s(
    supervisor: &Supervisor,
    shard: &Shard,
) -> Result<u64, SupervisorError> {
    if !shard.replicas.is_empty() {
        return Ok(shardline_base::unix_s().saturating_sub(REPLICA_AGE.as_secs()));
    }
    let stamp = supervisor.status_despite_fence(shard).await?.instance.stamp_unix_s;
    // A blank server has no stamp, and gets the current definitions.
    Ok(if stamp == 0 { u64::MAX } else { stamp })
}

/// A move or a reshard may have moved rows of any age to the shard, and deleted them elsewhere.
fn moves_since(catalog: &Catalog, unix_s: u64) -> Option<String> {
    let moves = catalog
        .jobs
        .values()
        .filter(|it| it.kind != JobKind::Schema && it.created_unix_s >= unix_s);
    let ids = Vec::from_iter(moves.map(|it| it.id.0.to_string())).join(", ");
    (!ids.is_empty()).then(|| {
        format!(
            "rows of any age that were moved to the shard in that time; see jobs {ids} in SHOW JOBS"
        )
    })
}

/// Describes the schema changes that a server may lack.
fn schema_changes_since(catalog: &Catalog, unix_s: u64) -> Vec<String> {
    let applied = catalog.jobs.values().filter(|job| {
        job.kind == JobKind::Schema
            && matches!(job.state.phase, JobPhase::Finished | JobPhase::Watching)
            && job.created_unix_s >= unix_s
    });
    let applied: Vec<_> = applied.skip_while(|job| only_adds(&job.summary)).collect();
    if applied.is_empty() {
        return Vec::new();
    }
    let remedy = if catalog.version >= REPAIR_VERSION {
        "the repair replays them before the shard serves, so do not repeat them yourself"
    } else {
        "first repeat those there, or it serves renamed, truncated and dropped tables with their \
         old rows (copy a table before you truncate or drop it there)"
    };
    let head = format!("{} schema changes, if the server lacks them; {remedy}", applied.len());
    // A server that lacks any of them lacks the latest.
    let omitted = applied.len().saturating_sub(LISTED_MAX);
    let listed = applied[omitted..]
        .iter()
        .map(|job| format!("  {}: {}", format_utc(job.created_unix_s), job.summary));
    let rest = (omitted > 0).then(|| format!("  and {omitted} earlier ones; see SHOW JOBS"));
    std::iter::once(head).chain(listed).chain(rest).collect()
}

/// Whether a statement only creates an object, which can be copied from another shard instead.
pub(crate) fn only_adds(statement: &str) -> bool {
    let mut words = statement.split_whitespace().map(str::to_ascii_uppercase);
    words.next().is_some_and(|it| it == "CREATE") && words.next().is_some_and(|it| it != "OR")
}

impl Operations {
    /// Saves the copies that moves wait for, while this process leads, until it is dropped.
    pub(crate) async fn save_moved_rows(&self) {
        // The servers that are done, by the version of the record that asks for them.
        let mut done = BTreeMap::new();
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let Some(supervisor) = self.topology.supervisor.get().filter(|it| it.leads()) else {
                continue;
            };
            let records = self.control.meta.catalog().records.clone();
            let unsaved = || records.get(UNSAVED_COPIES).into_iter().flatten();
            done.retain(|version, _| unsaved().any(|(_, it)| it.version == *version));
            for (name, record) in unsaved() {
                let saved = async {
                    let catalog = self.control.catalog();
                    if let Some(shard) =
                        catalog.shards.values().find(|it| it.id.0.to_string() == *name)
                    {
                        supervisor
                            .save_moved_rows(shard, done.entry(record.version).or_default())
                            .await?;
                    }
                    let (kind, name) = (UNSAVED_COPIES.to_owned(), name.clone());
                    self.control
                        .propose(Change::DropRecord { kind, name, from: record.version })
                        .await
                };
                if let Err(error) = saved.await {
                    tracing::warn!(%error, "cannot save the copies of lost rows; moves wait for that");
                    tokio::time::sleep(RETRY_PAUSE).await;
                }
            }
        }
    }
}
