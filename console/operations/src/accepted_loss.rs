//! What a forced switchover that may lose commits means for the rest of the cluster.

use crate::{Operations, control::ControlPlane, topology::replicas::SwitchoverRequest};
use shardline_admin::error::OperationError;
use shardline_failover::{SupervisorError, SwitchoverResult};
use shardline_model::{
    catalog::{Catalog, Shard, TableKind},
    change::Change,
};
use shardline_rebalancer::driver::UNSAVED_COPIES;
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_millis(250);
const RETRY_PAUSE: Duration = Duration::from_secs(10);
/// Maximum number of sequences that a result names.
const SEQUENCES_MAX: usize = 20;

impl ControlPlane {
    /// Runs `switchover` unless the request is a dry run, and completes its list of losses.
    pub(crate) async fn accept_loss(
        &self,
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

        let mut result = if request.dry_run { preview } else { switchover.await? };
        if !result.may_lose.is_empty() {
            result.may_lose.extend(sequences(&catalog, shard));
            result.may_lose.extend(is_moving.then(|| {
                "rows of open moves; their copies on other shards are saved to a file, which \
                 shardline shard journal names"
                    .to_owned()
            }));
        }
        Ok(result)
    }
}

/// Describes the sequences that may repeat values which other shards have stored.
fn sequences(catalog: &Catalog, shard: &Shard) -> Option<String> {
    let own = catalog.tables().filter(|table| table.kind == TableKind::Single { shard: shard.id });
    let sequences = own.filter(|table| table.column("next_not_cached_value").is_some());
    let names: Vec<_> =
        sequences.take(SEQUENCES_MAX).map(|it| format!("{}.{}", it.database, it.name)).collect();
    (!names.is_empty()).then(|| {
        format!(
            "the position of sequences ({}); advance them with SETVAL before clients write",
            names.join(", ")
        )
    })
}

impl Operations {
    /// Saves the copies that moves wait for, while this process leads, until it is dropped.
    pub(crate) async fn save_moved_rows(&self) {
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let Some(supervisor) = self.topology.supervisor.get().filter(|it| it.leads()) else {
                continue;
            };
            let records = self.control.meta.catalog().records.clone();
            for (name, record) in records.get(UNSAVED_COPIES).into_iter().flatten() {
                let saved = async {
                    let catalog = self.control.catalog();
                    if let Some(shard) =
                        catalog.shards.values().find(|it| it.id.0.to_string() == *name)
                    {
                        supervisor.save_moved_rows(shard).await?;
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
