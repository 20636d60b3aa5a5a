//! Tests that the replica either follows a stream exactly or reports a gap.

use super::{CatalogReplica, ReplicaUpdate, StreamGap};
use crate::{codec::Message, frame::SNAPSHOT_BYTES_MAX, rpc::WatchEvent};
use shardline_model::{catalog::Catalog, change::Change, id::Epoch, version::ClusterVersion};
use std::sync::Arc;

fn catalog(epoch: u64) -> Catalog {
    Catalog { epoch: Epoch(epoch), cluster: "c".repeat(300), ..Catalog::default() }
}

fn change(epoch: u64, name: &str) -> WatchEvent {
    let change = Arc::new(Change::SetCluster { name: name.to_owned() });
    WatchEvent::Change { epoch: Epoch(epoch), change }
}

/// Feeds a snapshot in parts of `part_bytes`.
fn feed(replica: &mut CatalogReplica, catalog: &Catalog, part_bytes: usize) {
    let encoded = catalog.encode().unwrap().bytes;
    let mut remaining_bytes = encoded.len() as u64;
    for part in encoded.chunks(part_bytes) {
        remaining_bytes -= part.len() as u64;
        let event = WatchEvent::Snapshot {
            part: part.to_vec(),
            remaining_bytes,
            version: ClusterVersion::FIRST,
        };
        let step = replica.step(event).unwrap();
        assert_eq!(matches!(step, ReplicaUpdate::Advanced(_)), remaining_bytes == 0);
    }
}

#[test]
fn a_snapshot_in_parts_and_the_changes_after_it_are_followed() {
    let mut replica = CatalogReplica::default();
    assert_eq!(replica.epoch(), None);
    feed(&mut replica, &catalog(4), 7);
    assert_eq!(replica.epoch(), Some(Epoch(4)));
    let Ok(ReplicaUpdate::Advanced(next)) = replica.step(change(5, "five")) else {
        panic!("no step")
    };
    assert_eq!((next.epoch, next.cluster.as_str()), (Epoch(5), "five"));
    assert!(matches!(
        replica.step(WatchEvent::Alive { epoch: Epoch(5) }),
        Ok(ReplicaUpdate::Unchanged)
    ));
    let moved = replica.step(WatchEvent::Moved { leader: Some("x:1".to_owned()) });
    assert!(matches!(moved, Ok(ReplicaUpdate::Moved(Some(leader))) if leader == "x:1"));
}

#[test]
fn a_gap_is_never_stepped_over() {
    let mut replica = CatalogReplica::default();
    let early = replica.step(change(1, "x")).unwrap_err();
    assert_eq!(early, StreamGap::Epoch { have: None, got: Epoch(1) });
    feed(&mut replica, &catalog(4), 4_096);
    for epoch in [3, 4, 6] {
        let gap = replica.step(change(epoch, "x")).unwrap_err();
        assert_eq!(gap, StreamGap::Epoch { have: Some(Epoch(4)), got: Epoch(epoch) });
    }
    assert!(replica.step(WatchEvent::Alive { epoch: Epoch(6) }).is_err());
    let impossible = Arc::new(Change::DropUser { name: "absent".to_owned() });
    let event = WatchEvent::Change { epoch: Epoch(5), change: impossible };
    assert!(matches!(replica.step(event), Err(StreamGap::Change { .. })));
    assert_eq!(replica.epoch(), Some(Epoch(4)));
    replica.forget();
    assert_eq!(replica.epoch(), None);
}

#[test]
fn parts_of_a_broken_stream_are_not_mixed_with_the_next() {
    let mut replica = CatalogReplica::default();
    let half = WatchEvent::Snapshot {
        part: vec![1, 2, 3],
        remaining_bytes: 10,
        version: ClusterVersion::FIRST,
    };
    assert!(matches!(replica.step(half), Ok(ReplicaUpdate::Unchanged)));
    replica.restart();
    feed(&mut replica, &catalog(9), 64);
    assert_eq!(replica.epoch(), Some(Epoch(9)));
}

#[test]
fn an_endless_or_unreadable_snapshot_is_refused() {
    let mut replica = CatalogReplica::default();
    for remaining_bytes in [SNAPSHOT_BYTES_MAX, u64::MAX] {
        let event =
            WatchEvent::Snapshot { part: vec![0], remaining_bytes, version: ClusterVersion::FIRST };
        assert!(matches!(replica.step(event), Err(StreamGap::TooLong { .. })));
    }
    let event = WatchEvent::Snapshot {
        part: vec![0xff; 30],
        remaining_bytes: 0,
        version: ClusterVersion::FIRST,
    };
    assert!(matches!(replica.step(event), Err(StreamGap::Undecodable { .. })));
}
