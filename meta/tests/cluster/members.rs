//! Tests of adding and removing nodes, and of nodes that lose their data.

use crate::harness::{Cluster, eventually, rename};
use shardline_meta::Timing;
use shardline_meta_client::{MetaClient, NodeRole};
use std::{collections::BTreeSet, time::Duration};

/// Adds the `new` nodes as learners, waits for them to catch up, and makes `all` the voters.
async fn become_voters(client: &MetaClient, cluster: &Cluster, new: &[u64], all: &[u64]) {
    for id in new {
        client.add_node(*id, cluster.members[id].clone()).await.unwrap();
    }
    eventually("the new nodes have everything", || async {
        let status = client.cluster_status().await.ok()?;
        let nodes = status.nodes.iter().filter(|node| new.contains(&node.id));
        nodes.into_iter().all(|node| node.matched_index >= status.applied_index).then_some(())
    })
    .await;
    client.set_voters(all.iter().copied().collect()).await.unwrap();
    let status = client.cluster_status().await.unwrap();
    let voters = status.nodes.iter().filter(|node| node.role != NodeRole::Learner);
    let voters: BTreeSet<u64> = voters.map(|node| node.id).collect();
    assert_eq!(voters, all.iter().copied().collect());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_node_is_replaced_while_the_service_works() {
    let mut cluster = Cluster::start(3, Timing::default()).await;
    let client = cluster.client().await;
    client.propose(rename("before")).await.unwrap();
    cluster.kill(3);
    cluster.join(&[4], &[1, 2, 4]).await;
    become_voters(&client, &cluster, &[4], &[1, 2, 4]).await;
    client.propose(rename("replaced")).await.unwrap();

    // The new node counts toward the majority, although this client was not configured with it.
    let leader = cluster.leader(&client).await;
    cluster.kill(leader);
    client.propose(rename("after")).await.unwrap();
    assert_eq!(client.catalog().cluster, "after");

    // An unreachable learner is removed.
    client.add_node(9, "127.0.0.1:1".to_owned()).await.unwrap();
    client.set_voters([1, 2, 4].into()).await.unwrap();
    eventually("only voters are left", || async {
        let status = client.cluster_status().await.ok()?;
        (status.nodes.iter().map(|node| node.id).eq([1, 2, 4])).then_some(())
    })
    .await;

    let refused = client.add_node(5, cluster.members[&4].clone()).await.unwrap_err().to_string();
    assert!(refused.contains("unique id and address"), "{refused}");
    let refused = client.set_voters([2, 4].into()).await.unwrap_err().to_string();
    assert!(refused.contains("1, 3 or 5"), "{refused}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_node_becomes_three_and_one_again() {
    let mut cluster = Cluster::start(1, Timing::default()).await;
    let client = cluster.client().await;
    client.propose(rename("alone")).await.unwrap();
    cluster.join(&[2, 3], &[1, 2, 3]).await;
    become_voters(&client, &cluster, &[2, 3], &[1, 2, 3]).await;
    cluster.stop(1).await;
    client.propose(rename("without the first")).await.unwrap();
    cluster.start_node(1).await;
    become_voters(&client, &cluster, &[], &[2]).await;
    for id in [1, 3] {
        cluster.stop(id).await;
    }
    client.propose(rename("alone again")).await.unwrap();
    assert_eq!(client.catalog().cluster, "alone again");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn who_has_forgotten_does_not_vote_for_who_never_knew() {
    let mut cluster = Cluster::start(3, Timing::default()).await;
    let client = cluster.client().await;
    client.propose(rename("known to all")).await.unwrap();
    let leader = cluster.leader(&client).await;
    let (behind, forgets) = match leader {
        1 => (2, 3),
        2 => (1, 3),
        _ => (1, 2),
    };
    cluster.stop(behind).await;
    client.propose(rename("acknowledged")).await.unwrap();
    cluster.kill(leader);
    cluster.stop(forgets).await;
    std::fs::remove_dir_all(cluster.data_dir(forgets)).unwrap();

    // These two form a majority that lacks the last change.
    cluster.start_node(behind).await;
    cluster.start_node(forgets).await;
    tokio::time::sleep(Duration::from_secs(3)).await;
    let early = tokio::time::timeout(Duration::from_secs(2), client.propose(rename("wrong"))).await;
    assert!(early.is_err(), "a majority without memory took a change: {early:?}");

    cluster.start_node(leader).await;
    let fresh = cluster.client().await;
    assert_ne!(fresh.catalog().cluster, "known to all");
    client.propose(rename("on")).await.unwrap();
}
