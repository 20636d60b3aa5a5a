//! Tests what a subscriber gets at each position in the ring, and that the ring is bounded.

use super::{WatchFeed, WatchUpdate};
use shardline_meta_client::{codec::Message, rpc::WatchEvent};
use shardline_model::{catalog::Catalog, change::Change, id::Epoch};
use std::sync::Arc;

fn push(hub: &WatchFeed, catalog: &mut Catalog, name: &str) {
    let change = Arc::new(Change::SetCluster { name: name.to_owned() });
    // The hub does not interpret the change, so it need not be applied.
    catalog.epoch.0 += 1;
    hub.push(Arc::new(catalog.clone()), &change).unwrap();
}

fn change_at(hub: &WatchFeed, have: u64) -> (Epoch, String) {
    let WatchUpdate::Change(epoch, encoded) = hub.after(Some(Epoch(have))) else {
        panic!("no change")
    };
    let WatchEvent::Change { epoch: inside, change } =
        WatchEvent::decode(encoded.version, &encoded.bytes).unwrap()
    else {
        panic!("no change inside")
    };
    assert_eq!(epoch, inside);
    let Change::SetCluster { name } = &*change else { panic!("another change") };
    (epoch, name.clone())
}

#[test]
fn each_position_gets_the_change_that_follows_it() {
    let mut catalog = Catalog { epoch: Epoch(10), ..Catalog::default() };
    let hub = WatchFeed::new(Arc::new(catalog.clone()));
    assert!(matches!(hub.after(Some(Epoch(10))), WatchUpdate::Nothing));
    for name in ["eleven", "twelve", "thirteen"] {
        push(&hub, &mut catalog, name);
    }
    assert_eq!(change_at(&hub, 10), (Epoch(11), "eleven".to_owned()));
    assert_eq!(change_at(&hub, 12), (Epoch(13), "thirteen".to_owned()));
    assert!(matches!(hub.after(Some(Epoch(13))), WatchUpdate::Nothing));
    for lost in [None, Some(Epoch(9)), Some(Epoch(14))] {
        let WatchUpdate::Snapshot(whole) = hub.after(lost) else {
            panic!("no snapshot for {lost:?}")
        };
        assert_eq!(*whole, catalog);
    }
    hub.reset(Arc::new(catalog.clone()));
    assert!(matches!(hub.after(Some(Epoch(12))), WatchUpdate::Snapshot(_)));
    assert_eq!(*hub.subscribe().borrow(), Epoch(13));
}

#[test]
fn old_changes_leave_the_ring_by_bytes_and_the_slow_get_a_snapshot() {
    let mut catalog = Catalog::default();
    let hub = WatchFeed::new(Arc::new(catalog.clone()));
    let long = "n".repeat(2 << 20);
    for number in 0..40 {
        push(&hub, &mut catalog, &format!("{number}{long}"));
    }
    assert!(matches!(hub.after(Some(Epoch(0))), WatchUpdate::Snapshot(_)));
    assert!(matches!(hub.after(Some(Epoch(20))), WatchUpdate::Snapshot(_)));
    assert!(matches!(hub.after(Some(Epoch(30))), WatchUpdate::Change(Epoch(31), _)));
}
