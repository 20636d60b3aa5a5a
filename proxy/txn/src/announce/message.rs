//! The messages between proxies, and their encoding: a 4-byte length, a tag, and big-endian fields.

use crate::{
    lock_key::{LockCheck, LockSet},
    xid::Xid,
};
use shardline_model::id::ShardId;
use std::sync::Arc;

/// The version of this encoding, which a publisher names when it connects.
pub const PROTOCOL_VERSION: u64 = 1;
/// Maximum size of a message: twice the locks of the largest transaction.
const MESSAGE_BYTES_MAX: usize = 16 << 20;

/// What a distributed commit writes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Announcement {
    /// The transaction.
    pub xid: Xid,
    /// Its Lamport timestamp. A commit never waits at a gate for a later one.
    pub order: u64,
    /// The locks of each branch that may be compensated.
    pub branches: Vec<(ShardId, LockSet)>,
    /// The rows written on the anchor; `None` if they are unknown.
    pub anchor: Option<LockSet>,
}

impl Announcement {
    /// Whether one of these rows of a shard is in doubt until the commit ends.
    pub fn locks(&self, shard: ShardId, check: &LockCheck) -> bool {
        self.branches.iter().any(|(branch, locks)| *branch == shard && locks.meets(check))
    }

    /// Whether the commit may write one of these rows on any shard.
    pub fn writes(&self, check: &LockCheck) -> bool {
        self.anchor.as_ref().is_none_or(|rows| rows.meets(check))
            || self.branches.iter().any(|(_, locks)| locks.meets(check))
    }
}

/// What the end of a commit means for the reads that ran beside it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    /// It committed, or never prepared.
    Clean,
    /// A read may have seen rows that were compensated.
    Compensated,
}

/// A message on a link. A subscriber sends `Admit` and `Renew`, and a publisher the rest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Message {
    /// A commit waits to be admitted.
    Announce(Arc<Announcement>),
    /// A commit from before this link does not wait.
    Running(Arc<Announcement>),
    /// The commit may prepare.
    Admit(Xid),
    /// The commit has ended.
    End(Xid, Ending),
    /// Asks for another subscription period.
    Renew {
        /// The subscriber's clock, in microseconds.
        at_us: u64,
    },
    /// Grants it.
    Renewed {
        /// The time in the request.
        at_us: u64,
    },
    /// The proxy has stopped, and leaves no commit or write behind.
    Goodbye,
}

/// Bytes that are not a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("malformed commit announcement")]
pub struct Malformed;

impl Message {
    /// Appends the encoded message.
    pub fn encode(&self, out: &mut Vec<u8>) {
        let start = out.len();
        out.extend([0; 4]);
        let mut put = |tag: u8, bytes: &[u8]| {
            out.push(tag);
            out.extend_from_slice(bytes);
        };
        match self {
            Message::Announce(commit) => put(1, &encode_announcement(commit)),
            Message::Running(commit) => put(2, &encode_announcement(commit)),
            Message::Admit(xid) => put(3, &xid.to_bytes()),
            Message::End(xid, Ending::Clean) => put(4, &xid.to_bytes()),
            Message::End(xid, Ending::Compensated) => put(5, &xid.to_bytes()),
            Message::Renew { at_us } => put(6, &at_us.to_be_bytes()),
            Message::Renewed { at_us } => put(7, &at_us.to_be_bytes()),
            Message::Goodbye => put(8, &[]),
        }
        let length = (out.len() - start - 4) as u32;
        out[start..start + 4].copy_from_slice(&length.to_be_bytes());
    }

    /// Decodes the first message and returns its length too; `None` if more bytes are needed.
    ///
    /// # Errors
    /// The bytes are not from [`Message::encode`].
    pub fn decode(mut bytes: &[u8]) -> Result<Option<(Self, usize)>, Malformed> {
        let Ok(length) = take(&mut bytes).map(|it| u32::from_be_bytes(it) as usize) else {
            return Ok(None);
        };
        if length > MESSAGE_BYTES_MAX {
            return Err(Malformed);
        }
        let Some(ref mut body) = bytes.get(..length) else { return Ok(None) };
        let message = match take(body)? {
            [1] => Message::Announce(decode_announcement(body)?),
            [2] => Message::Running(decode_announcement(body)?),
            [3] => Message::Admit(Xid::from_bytes(take(body)?)),
            [4] => Message::End(Xid::from_bytes(take(body)?), Ending::Clean),
            [5] => Message::End(Xid::from_bytes(take(body)?), Ending::Compensated),
            [6] => Message::Renew { at_us: u64::from_be_bytes(take(body)?) },
            [7] => Message::Renewed { at_us: u64::from_be_bytes(take(body)?) },
            [8] => Message::Goodbye,
            _ => return Err(Malformed),
        };
        if body.is_empty() { Ok(Some((message, length + 4))) } else { Err(Malformed) }
    }
}

fn encode_announcement(commit: &Announcement) -> Vec<u8> {
    let put_locks = |out: &mut Vec<u8>, locks: &LockSet| {
        out.extend((locks.keys().len() as u16).to_be_bytes());
        out.extend(locks.to_bytes());
    };
    let mut out = commit.xid.to_bytes().to_vec();
    out.extend(commit.order.to_be_bytes());
    out.push(commit.anchor.is_some().into());
    commit.anchor.iter().for_each(|rows| put_locks(&mut out, rows));
    for (shard, locks) in &commit.branches {
        out.extend(shard.0.to_be_bytes());
        put_locks(&mut out, locks);
    }
    out
}

fn decode_announcement(body: &mut &[u8]) -> Result<Arc<Announcement>, Malformed> {
    let take_locks = |body: &mut &[u8]| {
        let length = usize::from(u16::from_be_bytes(take(body)?)) * 16;
        body.split_off(..length).and_then(LockSet::from_bytes).ok_or(Malformed)
    };
    let (xid, order) = (Xid::from_bytes(take(body)?), u64::from_be_bytes(take(body)?));
    let anchor = (take(body)? != [0]).then(|| take_locks(body)).transpose()?;
    let mut branches = Vec::new();
    while !body.is_empty() {
        branches.push((ShardId(u32::from_be_bytes(take(body)?)), take_locks(body)?));
    }
    Ok(Arc::new(Announcement { xid, order, branches, anchor }))
}

fn take<const N: usize>(bytes: &mut &[u8]) -> Result<[u8; N], Malformed> {
    let (first, rest) = bytes.split_first_chunk().ok_or(Malformed)?;
    *bytes = rest;
    Ok(*first)
}
