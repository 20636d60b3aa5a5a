//! Tests of nodes at distant sites, with latency added to every link.

use crate::harness::{Cluster, add_shard, create_database, eventually};
use shardline_meta::Timing;
use std::time::Duration;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{
        TcpListener, TcpStream,
        tcp::{OwnedReadHalf, OwnedWriteHalf},
    },
    sync::mpsc,
    time::{Instant, sleep, sleep_until},
};

/// Forwards connections with `delay` in each direction, until the test's runtime ends.
pub(crate) async fn relay(listen: &str, target: String, delay: Duration) {
    let listener = TcpListener::bind(listen).await.unwrap();
    tokio::spawn(async move {
        while let Ok((near, _)) = listener.accept().await {
            let target = target.clone();
            tokio::spawn(async move {
                // TCP's own handshake takes a round trip.
                sleep(2 * delay).await;
                let Ok(far) = TcpStream::connect(target).await else { return };
                near.set_nodelay(true).and(far.set_nodelay(true)).ok();
                let (near, far) = (near.into_split(), far.into_split());
                tokio::join!(forward(near.0, far.1, delay), forward(far.0, near.1, delay));
            });
        }
    });
}

async fn forward(mut from: OwnedReadHalf, mut to: OwnedWriteHalf, delay: Duration) {
    let (sender, mut in_flight) = mpsc::channel::<(Instant, Vec<u8>)>(1_024);
    let read = async move {
        let mut buffer = vec![0; 1 << 16];
        while let Ok(length @ 1..) = from.read(&mut buffer).await {
            if sender.send((Instant::now() + delay, buffer[..length].to_vec())).await.is_err() {
                return;
            }
        }
    };
    let write = async move {
        while let Some((due, bytes)) = in_flight.recv().await {
            sleep_until(due).await;
            if to.write_all(&bytes).await.is_err() {
                return;
            }
        }
    };
    tokio::join!(read, write);
}

async fn survives_its_leader(timing: Timing, round_trip_ms: u64) {
    let mut cluster = Cluster::start_distant(3, timing, Duration::from_millis(round_trip_ms)).await;
    let client = cluster.client().await;
    client.propose(add_shard("before")).await.unwrap();
    let leader = cluster.leader(&client).await;
    cluster.kill(leader);
    eventually("a new leader commits a change", || async {
        // An attempt that timed out may have been applied.
        client.propose(create_database("after")).await.ok();
        client.catalog().databases.contains_key("after").then_some(())
    })
    .await;
    assert!(client.catalog().shard_named("before").is_some());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_default_timing_works_at_a_round_trip_of_36_ms() {
    survives_its_leader(Timing::default(), 36).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_longer_heartbeat_works_at_a_round_trip_of_100_ms() {
    survives_its_leader(Timing::with_heartbeat(300), 100).await;
}
