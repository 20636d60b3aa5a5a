//! Tests of handovers: one at a time, by compare-and-set, and only to a replica.

use super::*;
use crate::supervision::{HandoverKind, NOTES_MAX, NoteKind};

const SHARD: ShardId = ShardId(1);

fn server(port: u16) -> ServerAddress {
    ServerAddress { host: "h".to_owned(), port, socket: None }
}

fn grouped() -> Catalog {
    let mut catalog = Catalog::default();
    let (primary, replicas) = (server(1), vec![server(2), server(3)]);
    let name = "s1".to_owned();
    catalog.apply(&Change::AddShard { name, primary, replicas }).unwrap();
    catalog
}

fn begin(primary: u16) -> Change {
    let kind = HandoverKind::Failover;
    Change::BeginHandover { shard: SHARD, primary: server(primary), kind }
}

fn set_primary(since: Epoch, from: u16, to: u16) -> Change {
    Change::SetPrimary { shard: SHARD, since, from: server(from), to: server(to) }
}

#[test]
fn the_primary_changes_in_a_handover_from_what_was_seen() {
    let mut catalog = grouped();
    assert!(catalog.apply(&set_primary(Epoch(1), 1, 2)).is_err(), "without a handover");
    assert!(matches!(catalog.apply(&begin(2)), Err(ChangeError::PrimaryMoved { .. })));
    let planned = catalog.planned;
    let since = catalog.apply(&begin(1)).unwrap().epoch;
    assert!(matches!(catalog.apply(&begin(1)), Err(ChangeError::HandoverMoved { .. })));
    assert!(matches!(
        catalog.apply(&set_primary(Epoch(since.0 + 1), 1, 2)),
        Err(ChangeError::HandoverMoved { .. })
    ));
    assert!(matches!(catalog.apply(&set_primary(since, 1, 9)), Err(ChangeError::NoReplica { .. })));
    catalog.apply(&set_primary(since, 1, 3)).unwrap();
    // A second caller that still expects the old primary is rejected.
    assert!(matches!(
        catalog.apply(&set_primary(since, 1, 2)),
        Err(ChangeError::PrimaryMoved { .. })
    ));
    let shard = &catalog.shards[&SHARD];
    assert_eq!((&shard.primary, &shard.replicas), (&server(3), &vec![server(2), server(1)]));
    let replicas =
        Change::SetReplicas { shard: SHARD, from: shard.replicas.clone(), to: Vec::new() };
    assert!(catalog.apply(&replicas).is_err(), "in a handover");
    catalog.apply(&Change::EndHandover { shard: SHARD, since }).unwrap();
    assert!(catalog.apply(&Change::EndHandover { shard: SHARD, since }).is_err());
    catalog.apply(&replicas).unwrap();
    assert!(matches!(catalog.apply(&begin(3)), Err(ChangeError::NoReplica { .. })));
    assert_eq!(catalog.planned, planned, "no plan depends on it");
    catalog.validate().unwrap();
}

#[test]
fn the_journal_keeps_the_newest_notes() {
    let mut catalog = grouped();
    for number in 0..NOTES_MAX as u64 + 5 {
        let (kind, text) = (NoteKind::Seen, format!("note {number}"));
        let note = Change::NoteSupervision { shard: SHARD, at_unix_s: number, kind, text };
        catalog.apply(&note).unwrap();
    }
    let journal = &catalog.supervision.journal;
    assert_eq!(journal.len(), NOTES_MAX);
    assert_eq!(journal.front().map(|note| note.number), Some(6));
    assert_eq!(journal.back().map(|note| note.number), Some(NOTES_MAX as u64 + 5));
}
