//! The metadata formats: their layouts are frozen for each cluster version, and what the released
//! build wrote reads with the same content and is written again byte for byte.

use crate::{
    log_entry::LogEntry,
    log_store::LogStore,
    machine::Machine,
    raft_messages::{RaftRequest, RaftResponse, SnapshotHeader},
    raft_types::Vote,
    snapshot_file,
    state::State,
};
use bytes::BytesMut;
use openraft::{
    RaftLogReader, RaftSnapshotBuilder,
    storage::{RaftLogStorage, RaftStateMachine},
};
use serde::{Deserialize, Serialize};
use shardline_formats::{Walker, fixture, layout};
use shardline_meta_client::{
    codec::{self, Message},
    frame,
    rpc::{Request, Response, WatchEvent},
};
use shardline_model::{
    catalog::TableKind,
    moves::{JobPhase, MoveState},
    version::{ClusterVersion, Since, in_version},
};
use std::{collections::BTreeSet, fs, path::Path, sync::Arc};

type Stored = (LogEntry, Vote, SnapshotHeader, State);
type Sent = (Request, Response, WatchEvent, RaftRequest, RaftResponse);

#[test]
fn no_metadata_type_changes_without_a_new_cluster_version() {
    for version in ClusterVersion::FIRST.0..=ClusterVersion::CURRENT.0 {
        let mut found = String::new();
        // The walk encounters variants of later versions and omits them.
        let _ = in_version(ClusterVersion(version), || {
            found = Walker::binary(&[("end", "16384")]).layout::<(Stored, Sent)>();
        });
        layout::check("metadata", version, &found);
    }
}

#[test]
fn golden_files_of_later_cluster_versions_read_and_write_alike() {
    type Golden = (Vec<LogEntry>, Vec<State>);
    // JSON cannot show the keys of `table_locks`.
    let walker = || {
        Walker::binary(&[
            ("end", "16384"),
            ("table_locks[]", "0"),
            ("version", "2"),
            ("FinalizeUpgrade", "2"),
        ])
    };
    for version in (ClusterVersion::FIRST.0 + 1..=ClusterVersion::CURRENT.0).map(ClusterVersion) {
        let encode = |value: &Golden| in_version(version, || postcard::to_vec(value));
        let stored = fixture::golden(&format!("metadata-{}.bin", version.0), || {
            let mut samples = Golden::default();
            let _ = in_version(version, || samples = (walker().samples(), walker().samples()));
            encode(&samples).expect("of this version").expect("encoded")
        });
        let value: Golden = codec::decode(version, &stored).expect("decoded");
        let recorded = fixture::golden(&format!("metadata-{}.json", version.0), || {
            serde_json::to_vec(&value).expect("JSON")
        });
        fixture::assert_contains(&value, &serde_json::from_slice(&recorded).expect("JSON"));
        assert_eq!(encode(&value).expect("of this version").expect("encoded"), stored);
    }
}

fn check_frames<T: Message + Serialize>(name: &str) {
    let mut stream =
        BytesMut::from(&fixture::bytes(&format!("e6da92f/metadata/{name}.frames.gz"))[..]);
    for recorded in fixture::json_lines(&format!("e6da92f/metadata/{name}.jsonl.gz")) {
        let body = frame::take(&mut stream).expect("a frame").expect("one for each line");
        let message: T = frame::decode(&body, ClusterVersion::FIRST).expect("decoded");
        fixture::assert_contains(&message, &recorded);
        let sent = frame::build(&message.encode().expect("encoded"), ClusterVersion::FIRST);
        assert_eq!(sent.expect("the released build can read it")[4..], body[..]);
    }
    assert!(stream.is_empty());
}

#[test]
fn released_protocol_frames_read_and_write_alike() {
    check_frames::<Request>("request");
    check_frames::<Response>("response");
    check_frames::<WatchEvent>("watch-event");
    check_frames::<RaftRequest>("raft-request");
    check_frames::<RaftResponse>("raft-response");
}

fn open_log(directory: &Path, name: &str) -> LogStore {
    let path = directory.join("log.redb");
    fs::write(&path, fixture::bytes(name)).expect("written");
    LogStore::open(&path).expect("opened")
}

/// Checks that a log has the vote, the positions and the entries of `metadata/log.redb.gz`.
pub(crate) async fn assert_released_content(log: &mut LogStore) {
    let recorded = fixture::json_lines("e6da92f/metadata/log.jsonl.gz");
    let last = recorded.len() as u64;
    let entries = log.try_get_log_entries(1..=last).await.expect("read");
    fixture::assert_contains(&entries, &recorded.into());
    assert_eq!(log.read_vote().await.expect("read"), Some(Vote::new_committed(3, 2)));
    assert_eq!(log.read_committed().await.expect("read").map(|id| id.index), Some(last));
    let purged = log.get_log_state().await.expect("read").last_purged_log_id;
    assert_eq!(purged.map(|id| id.index), Some(0));
}

#[tokio::test]
async fn the_released_log_reads_whole_before_and_after_its_migration() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut log = open_log(directory.path(), "e6da92f/metadata/log.redb.gz");
    assert_released_content(&mut log).await;
    log.migrate(ClusterVersion::CURRENT).expect("migrated");
    assert_released_content(&mut log).await;
}

#[tokio::test]
async fn the_released_snapshot_reads_and_writes_alike() {
    let directory = tempfile::tempdir().expect("a directory");
    let (path, released) =
        (directory.path().join("snapshot"), fixture::bytes("e6da92f/metadata/snapshot.gz"));
    fs::write(&path, &released).expect("written");
    let file = snapshot_file::read(directory.path()).expect("read").expect("present");
    let header: SnapshotHeader = codec::decode(file.version, &file.meta).expect("decoded");
    let mut machine = Machine::open(directory.path()).expect("opened");
    let meta = machine.get_current_snapshot().await.expect("read").expect("present").meta;
    assert_eq!(meta, header.clone().into_meta());
    let mut state = machine.with_state(State::clone);
    let phases = state.catalog.jobs.values().map(|job| format!("{:?}", job.state.phase));
    assert_eq!(phases.collect::<BTreeSet<_>>().len(), 13);
    let locks = Vec::from_iter(std::mem::take(&mut Arc::make_mut(&mut state.catalog).table_locks));
    let recorded = fixture::json_lines("e6da92f/metadata/snapshot.jsonl.gz").remove(0);
    fixture::assert_contains(&(header, state, locks), &recorded);

    // Until the upgrade is finalized, the released build can read the next snapshot too.
    assert_eq!(machine.build_snapshot().await.expect("built").snapshot.bytes, file.body);
    assert_eq!(fs::read(&path).expect("read")[..8], released[..8]);
}

#[test]
fn the_released_snapshot_loads_after_a_field_is_added() {
    #[derive(Deserialize)]
    struct NextState {
        state: State,
        #[serde(default, with = "Since::<{ ClusterVersion::CURRENT.0 + 1 }>")]
        tenants: Vec<String>,
    }
    let directory = tempfile::tempdir().expect("a directory");
    fs::write(directory.path().join("snapshot"), fixture::bytes("e6da92f/metadata/snapshot.gz"))
        .expect("written");
    let file = snapshot_file::read(directory.path()).expect("read").expect("present");
    let next: NextState = codec::decode(file.version, &file.body).expect("decoded");
    assert_eq!((next.state.catalog.jobs.len(), next.tenants.len()), (13, 0));
}

#[tokio::test]
async fn the_log_of_a_released_cluster_replays_to_its_catalog() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut log = open_log(directory.path(), "e6da92f/up/log.redb.gz");
    let machine = Machine::open(directory.path()).expect("opened");
    machine.replay(log.try_get_log_entries(..).await.expect("read")).expect("applied");
    let catalog = machine.with_state(|state| state.catalog.clone());
    assert_eq!((catalog.version, catalog.shards.len()), (ClusterVersion::FIRST, 3));
    assert_eq!(Vec::from_iter(catalog.users.keys()), ["report", "root"]);
    assert!(catalog.access.users.contains_key("auditor"));
    assert!(catalog.table("bank", "rich").expect("a view").is_view());
    assert_eq!(catalog.table("bank", "currency").expect("a table").kind, TableKind::Broadcast);
    assert_eq!(catalog.global_indexes.len(), 1);
    assert_eq!(catalog.records["backup"].len(), 2);
    assert_eq!(catalog.jobs.values().next_back().expect("a job").state.phase, JobPhase::Watching);
    let states = Vec::from_iter(catalog.moves.values().map(|open| open.state));
    assert!(!states.is_empty() && states.iter().all(|state| *state == MoveState::Outgoing));
}

#[test]
fn a_newer_snapshot_is_refused_with_both_versions() {
    let directory = tempfile::tempdir().expect("a directory");
    fs::write(directory.path().join("snapshot"), b"SLSNAP\0\x63 anything").expect("written");
    let text = Machine::open(directory.path()).err().expect("refused").to_string();
    assert!(text.contains("version 99") && text.contains("version 9"), "{text}");
    assert!(!text.contains("damaged"), "{text}");
}
