//! Which nodes the metadata service has: changed while it works.

use super::host::{PAUSE, SETTLE_MAX, behind};
use shardline_admin::exit::{Failure, Reason};
use shardline_base::chain;
use shardline_meta_client::{ClusterStatus, MetaClient, NodeRole};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Instant,
};

/// Makes these the metadata nodes, `HOST:PORT` by number. New ones run already; those that are not named leave, and
/// are to be stopped afterwards. May be repeated.
///
/// # Errors
/// A new node cannot be reached, a number or an address was another node's, or there is no majority.
pub async fn set(meta: &MetaClient, wanted: &BTreeMap<u64, String>) -> Result<(), Failure> {
    let failed =
        |error: shardline_meta_client::CallError| Failure::new(Reason::Failed, chain(&error));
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
            let message = format!("the metadata nodes stay as they are: {reason}");
            return Err(Failure::new(Reason::TimedOut, message));
        }
        tokio::time::sleep(PAUSE).await;
    }
    meta.set_voters(wanted.keys().copied().collect()).await.map_err(failed)
}

fn voters(status: &ClusterStatus) -> BTreeSet<u64> {
    let voters = status.nodes.iter().filter(|node| node.role != NodeRole::Learner);
    voters.map(|node| node.id).collect()
}
