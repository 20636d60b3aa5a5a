//! Records the metadata fixtures. `record.sh` builds this inside the released source tree, as a
//! binary of `meta`; it is not part of the current workspace.

#![allow(warnings)]

mod command;
mod hub;
mod incarnations;
mod log_store;
mod machine;
mod network;
mod registry;
mod snapshot_file;
mod state;
mod walker;

use command::MetaRaft;
use openraft::{
    CommittedLeaderId, Entry, LogId, Vote,
    storage::{RaftLogStorage, RaftLogStorageExt, RaftStateMachine},
};
use serde::{Serialize, de::DeserializeOwned};
use shardline_meta_client::{frame, rpc};
use std::{fs, io::Cursor, path::Path};
use walker::Walker;

/// The last run of slots ends at 16384. JSON cannot show the keys of `table_locks`.
fn walker() -> Walker {
    Walker::binary(&[("end", "16384"), ("table_locks[]", "0")])
}

/// Collections long enough for every variant, so that one catalog has them all.
const WHOLE_CATALOG: &[(&str, &str)] = &[
    ("end", "16384"),
    ("apart[]", "3"),
    ("groups[]", "40"),
    ("guards[]", "4"),
    ("handovers[]", "2"),
    ("jobs[]", "13"),
    ("journal[]", "4"),
    ("lines[]", "3"),
    ("known[]", "3"),
    ("moves[]", "6"),
    ("reshards[]", "2"),
    ("schema_changes[]", "3"),
    ("table_locks[]", "2"),
    ("tokens[]", "7"),
    ("users[]", "5"),
];

fn write_json<T: Serialize>(path: &Path, values: &[T]) {
    let lines = values.iter().map(|value| serde_json::to_string(value).unwrap() + "\n");
    fs::write(path, lines.collect::<String>()).unwrap();
}

fn record_frames<T: Serialize + DeserializeOwned>(out: &Path, name: &str) {
    let samples = walker().samples::<T>();
    let frames: Vec<u8> = samples.iter().flat_map(|it| frame::encode(it).unwrap()).collect();
    fs::write(out.join(format!("{name}.frames")), frames).unwrap();
    write_json(&out.join(format!("{name}.jsonl")), &samples);
}

#[tokio::main]
async fn main() {
    let out = std::path::PathBuf::from(std::env::args_os().nth(1).unwrap());
    record_frames::<rpc::Request>(&out, "request");
    record_frames::<rpc::Response>(&out, "response");
    record_frames::<rpc::WatchEvent>(&out, "watch-event");
    record_frames::<network::Question>(&out, "raft-request");
    record_frames::<network::Answer>(&out, "raft-response");

    let mut entries = walker().samples::<Entry<MetaRaft>>();
    for (index, entry) in (1..).zip(&mut entries) {
        entry.log_id = LogId::new(CommittedLeaderId::new(3, 2), index);
    }
    write_json(&out.join("log.jsonl"), &entries);
    let last = entries.last().unwrap().log_id;
    let mut log = log_store::LogStore::open(&out.join("log.redb")).unwrap();
    log.blocking_append(entries).await.unwrap();
    log.save_committed(Some(last)).await.unwrap();
    log.purge(LogId::new(CommittedLeaderId::new(1, 1), 0)).await.unwrap();
    log.save_vote(&Vote::new_committed(3, 2)).await.unwrap();

    let state = Walker::binary(WHOLE_CATALOG).samples::<state::State>().remove(0);
    let meta = walker().samples::<openraft::SnapshotMeta<u64, openraft::BasicNode>>().remove(0);
    let body = Box::new(Cursor::new(postcard::to_stdvec(&state).unwrap()));
    machine::Machine::open(&out).unwrap().install_snapshot(&meta, body).await.unwrap();
    let mut shown = state.clone();
    let locks = std::mem::take(&mut std::sync::Arc::make_mut(&mut shown.catalog).table_locks);
    write_json(&out.join("snapshot.jsonl"), &[(meta, shown, Vec::from_iter(locks))]);

    type Stored = (Entry<MetaRaft>, Vote<u64>, openraft::SnapshotMeta<u64, openraft::BasicNode>, state::State);
    type Sent = (rpc::Request, rpc::Response, rpc::WatchEvent, network::Question, network::Answer);
    fs::write(out.join("metadata-1.txt"), Walker::binary(&[("end", "16384")]).layout::<(Stored, Sent)>()).unwrap();
}
