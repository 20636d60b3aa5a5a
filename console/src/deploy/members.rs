//! Online membership changes of the metadata service.

use super::host::{PAUSE, SETTLE_MAX, behind};
use shardline_admin::exit::{ExitReason, Failure};
use shardline_base::chain;
use shardline_meta_client::{ClusterStatus, MetaClient, NodeRole};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Instant,
};

/// Sets the metadata nodes to `wanted` (id to `HOST:PORT`). New nodes must already be running;
/// unlisted nodes leave and can be stopped afterwards. Idempotent.
///
/// # Errors
/// A new node is unreachable, an id or address belonged to another node, or there is no majority.
pub async fn set(meta: &MetaClient, wanted: &BTreeMap<u64, String>) -> Result<(), Failure> {
    let failed =
        |error: shardline_meta_client::CallError| Failure::new(ExitReason::Failed, chain(&error));
    let status = meta.cluster_status().await.map_err(failed)?;
    if voters(&status) == wanted.keys().copied().collect() && status.nodes.len() == wanted.len() {
        return Ok(());
    }
    for (id, address) in wanted {
        meta.add_node(*id, address.clone()).await.map_err(failed)?;
    }
    let begun = Instant::now();
    let new = |status: &ClusterStatus| {
        let nodes = status.nodes.iter().filter(|node| wanted.contains_key(&node.id)).cloned();
        behind(&ClusterStatus { nodes: nodes.collect(), ..status.clone() })
    };
    while let Some(reason) = new(&meta.cluster_status().await.map_err(failed)?) {
        if begun.elapsed() > SETTLE_MAX {
            let message = format!("the voting metadata nodes were not changed: {reason}");
            return Err(Failure::new(ExitReason::TimedOut, message));
        }
        tokio::time::sleep(PAUSE).await;
    }
    meta.set_voters(wanted.keys().copied().collect()).await.map_err(failed)
}

fn voters(status: &ClusterStatus) -> BTreeSet<u64> {
    let voters = status.nodes.iter().filter(|node| node.role != NodeRole::Learner);
    voters.map(|node| node.id).collect()
}
