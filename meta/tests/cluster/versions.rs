//! Tests that the cluster version rises only when all support it, then excludes older builds.

use crate::harness::{Cluster, PATIENCE, eventually, rename};
use shardline_meta::Timing;
use shardline_meta_client::{
    MetaClient, ProxyRegistration,
    frame::FrameStream,
    rpc::{LeaseInstance, ProxyLoad, Request, Response},
};
use shardline_model::{
    change::Change,
    id::Epoch,
    version::{ClusterVersion, Requires},
};
use tokio::{io::AsyncWriteExt, net::TcpStream};

/// Sends one request as a client of the first release does.
async fn ask_as_released(address: &str, request: &Request) -> Response {
    let mut stream = TcpStream::connect(address).await.expect("connected");
    stream.write_all(b"SLMETA\x01\x01").await.expect("written");
    let mut frames = FrameStream::new(stream, ClusterVersion::FIRST);
    frames.send(request).await.expect("sent");
    frames.receive().await.expect("received").expect("a response")
}

async fn refusal(client: &MetaClient) -> String {
    let refused = client.finalize_upgrade().await.expect_err("refused").to_string();
    assert_eq!(client.catalog().version, ClusterVersion::FIRST);
    refused
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_old_proxy_blocks_finalization_and_is_refused_afterwards() {
    let lease_ttl_ms = PATIENCE.as_millis() as u64 * 10;
    let cluster = Cluster::start(1, Timing { lease_ttl_ms, ..Timing::default() }).await;
    let (client, address, instance) =
        (cluster.client().await, &cluster.members[&1], LeaseInstance(7));
    let registration = ProxyRegistration { address: "old:3306".to_owned(), version: String::new() };
    let grant = Request::GrantLease { instance, registration };
    let Response::LeaseGranted { proxy, .. } = ask_as_released(address, &grant).await else {
        panic!("no lease");
    };
    let (acknowledged, admits_by, load) = (Epoch(0), Epoch(0), ProxyLoad::default());
    let renew = Request::RenewLease {
        schema_acknowledged: Default::default(),
        proxy,
        instance,
        acknowledged,
        admits_by,
        load,
    };
    assert!(matches!(ask_as_released(address, &renew).await, Response::LeaseHeld { .. }));
    let refused = refusal(&client).await;
    assert!(refused.contains("(old:3306) supports only version 1"), "{refused}");

    ask_as_released(address, &Request::EndLease { proxy, instance }).await;
    client.finalize_upgrade().await.expect("finalized");
    assert_eq!(client.catalog().version, ClusterVersion::CURRENT);
    let Response::Unavailable { reason } = ask_as_released(address, &grant).await else {
        panic!("an old proxy got a lease");
    };
    let current = format!("at version {}", ClusterVersion::CURRENT);
    assert!(reason.contains(&current) && reason.contains("only version 1"), "{reason}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_is_down_blocks_finalization_and_an_empty_one_catches_up() {
    let timing = Timing { snapshot_entries: 10, kept_entries: 2, ..Timing::default() };
    let mut cluster = Cluster::start(3, timing).await;
    let client = cluster.client().await;
    let follower = cluster.leader(&client).await % 3 + 1;
    cluster.stop(follower).await;
    let refused = refusal(&client).await;
    assert!(refused.contains(&format!("metadata node {follower} ")), "{refused}");

    cluster.start_node(follower).await;
    eventually("it is finalized", || async { client.finalize_upgrade().await.ok() }).await;
    cluster.stop(follower).await;
    std::fs::remove_dir_all(cluster.data_dir(follower)).expect("removed");
    for number in 0..40 {
        client.propose(rename(&format!("n{number}"))).await.expect("applied");
    }
    for _ in ["by a snapshot", "from its own disk"] {
        cluster.start_node(follower).await;
        eventually("the node has everything", || async {
            let status = client.cluster_status().await.ok().filter(|status| status.confirmed)?;
            status
                .nodes
                .iter()
                .all(|node| node.matched_index == status.last_log_index)
                .then_some(())
        })
        .await;
        cluster.stop(follower).await;
    }
    let snapshot = std::fs::read(cluster.data_dir(follower).join("snapshot")).expect("a snapshot");
    assert_eq!(snapshot[..8], *b"SLSNAP\0\x11");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_change_that_needs_a_later_version_says_so_and_is_not_logged() {
    let cluster = Cluster::start(1, Timing::default()).await;
    let client = cluster.client().await;
    let logged = client.cluster_status().await.expect("a status").last_log_index;
    // Any change with a variant of version 2 in it will do, except the one that raises the version.
    let also = vec![Change::FinalizeUpgrade(Requires, ClusterVersion::FIRST)];
    let (id, end) = (Default::default(), shardline_model::schema::SchemaEnd::Done);
    let change = Change::EndSchemaChange { id, from: Epoch(0), end, also, error: None };
    let refused = client.propose(change).await.expect_err("refused").to_string();
    assert!(refused.contains("requires cluster version 2"), "{refused}");
    assert!(refused.contains("shardline cluster finalize"), "{refused}");
    assert_eq!(client.cluster_status().await.expect("a status").last_log_index, logged);
}
