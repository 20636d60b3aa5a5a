//! Splits a Raft snapshot into chunks that fit a frame, and joins them on the receiving node.

use crate::{
    raft_messages::{SnapshotChunk, SnapshotHeader, SnapshotMismatch, SnapshotOffset},
    raft_types::{Snapshot, Vote},
};
use shardline_meta_client::codec::Encoded;

const CHUNK_BYTES: usize = 1 << 20;

/// Returns the chunks in which the leader with `vote` sends a snapshot: at least one.
pub(crate) fn split(vote: Vote, snapshot: Snapshot) -> impl Iterator<Item = SnapshotChunk> {
    let Encoded { version, bytes } = snapshot.snapshot;
    let header = SnapshotHeader::new(snapshot.meta, version);
    (0..bytes.len().max(1)).step_by(CHUNK_BYTES).map(move |start| {
        let end = bytes.len().min(start + CHUNK_BYTES);
        let (data, done) = (bytes[start..end].to_vec(), end == bytes.len());
        SnapshotChunk { vote, meta: header.clone(), offset: start as u64, data, done }
    })
}

/// Holds the one snapshot that a node is receiving.
#[derive(Default)]
pub(crate) struct SnapshotReceiver {
    transfer: Option<(Vote, SnapshotHeader)>,
    bytes: Vec<u8>,
}

impl SnapshotReceiver {
    /// Adds a chunk, and returns the snapshot after its last one. A first chunk starts a new
    /// transfer, and any chunk but the last may be repeated.
    pub(crate) fn receive(
        &mut self,
        chunk: SnapshotChunk,
    ) -> Result<Option<Snapshot>, SnapshotMismatch> {
        let SnapshotChunk { vote, meta: header, offset, data, done } = chunk;
        let transfer = (vote, header);
        if self.transfer.as_ref() != Some(&transfer) && offset == 0 {
            *self = Self { transfer: Some(transfer.clone()), bytes: Vec::new() };
        }
        if self.transfer.as_ref() != Some(&transfer) || offset > self.bytes.len() as u64 {
            let at = |offset| SnapshotOffset { id: transfer.1.snapshot_id.clone(), offset };
            return Err(SnapshotMismatch { expect: at(0), got: at(offset) });
        }
        self.bytes.truncate(offset as usize);
        self.bytes.extend(data);
        Ok(done.then(|| {
            let (version, bytes) = (transfer.1.body_version(), std::mem::take(self).bytes);
            Snapshot { meta: transfer.1.into_meta(), snapshot: Encoded { version, bytes } }
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft_types::{SnapshotMeta, log_id};
    use shardline_model::version::ClusterVersion;

    fn snapshot(index: u64) -> Snapshot {
        let bytes = (0..CHUNK_BYTES as u64 * 5 / 2).map(|at| (at % 251 + index) as u8).collect();
        let last_log_id = Some(log_id(2, 1, index));
        Snapshot {
            meta: SnapshotMeta { last_log_id, last_membership: Default::default() },
            snapshot: Encoded { version: ClusterVersion::CURRENT, bytes },
        }
    }

    /// Delivers chunks, each given as its leader's term, its snapshot's index and its number.
    fn deliver(chunks: &[(u64, u64, usize)]) -> Result<Option<Snapshot>, SnapshotMismatch> {
        let mut receiver = SnapshotReceiver::default();
        chunks.iter().try_fold(None, |_, &(term, index, number)| {
            let mut all = split(Vote::new_committed(term, 1), snapshot(index));
            receiver.receive(all.nth(number).expect("three chunks"))
        })
    }

    #[test]
    fn a_snapshot_arrives_whole_after_repeated_chunks_and_an_abandoned_transfer() {
        let chunks = [(2, 7, 0), (2, 7, 1), (2, 9, 0), (2, 9, 1), (2, 9, 1), (2, 9, 2)];
        assert!(deliver(&chunks[..5]).unwrap().is_none());
        let received = deliver(&chunks).unwrap().expect("complete");
        assert_eq!(received.meta, snapshot(9).meta);
        assert!(received.snapshot == snapshot(9).snapshot);
    }

    #[test]
    fn a_chunk_that_does_not_continue_the_transfer_is_rejected() {
        assert!(deliver(&[(2, 7, 1)]).is_err(), "no start");
        assert!(deliver(&[(2, 7, 0), (2, 7, 2)]).is_err(), "a gap");
        assert!(deliver(&[(2, 7, 0), (2, 9, 1)]).is_err(), "another snapshot");
        assert!(deliver(&[(2, 7, 0), (3, 7, 1)]).is_err(), "another leader");
        assert!(deliver(&[(2, 7, 0), (2, 7, 1), (2, 7, 2), (2, 7, 2)]).is_err(), "after the end");
    }
}
