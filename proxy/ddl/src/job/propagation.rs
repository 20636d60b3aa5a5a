//! Waits until the other proxies have a catalog change, so that a client which is told of the
//! change finds it on every proxy.

use crate::Cluster;
use shardline_meta_client::rpc::LeaseStatus;
use shardline_model::id::Epoch;
use std::time::Duration;

/// Timeout of the wait. A proxy that is stopped or cut off loses its lease sooner.
const WAIT_MAX: Duration = Duration::from_secs(30);
const PAUSE_MIN: Duration = Duration::from_millis(1);
const PAUSE_MAX: Duration = Duration::from_millis(50);

/// Returns once every proxy with a lease plans new statements on the catalog of `epoch` or a later
/// one. Running statements are not waited for, and a new lease starts from a later epoch.
pub async fn await_proxies(cluster: &Cluster, epoch: Epoch) {
    let own = cluster.lease.load().as_ref().map(|lease| lease.incarnation());
    let has_it = |lease: &LeaseStatus| {
        let reported = lease.admits_by.max(lease.acknowledged).max(Some(lease.schema_acknowledged));
        Some(lease.incarnation) == own || reported >= Some(epoch)
    };
    let wait = async {
        let mut pause = PAUSE_MIN;
        loop {
            let status = cluster.meta.cluster_status().await;
            if status.is_ok_and(|it| it.epoch >= epoch && it.leases.iter().all(has_it)) {
                return;
            }
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(PAUSE_MAX);
        }
    };
    if tokio::time::timeout(WAIT_MAX, wait).await.is_err() {
        tracing::warn!(%epoch, "not every proxy has confirmed a schema or account change");
    }
}
