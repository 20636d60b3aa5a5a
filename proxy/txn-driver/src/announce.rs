//! Drives [`shardline_txn::announce`] for one incarnation: shares its state between the threads,
//! and turns its outputs into messages and wake-ups.

mod aborts;
mod commit;
mod hold;
pub mod link;
mod read;
mod unlocked_reads;
pub mod upkeep;
mod write;

pub use aborts::AbortWatch;
pub(crate) use commit::AnnouncedCommit;
pub use hold::CommitHold;
pub use read::{ReadStatus, ShardChecks, WatchedRead};
pub use unlocked_reads::UnlockedReads;
pub use write::{UncheckedWrite, WriteOrigin};

use crate::control::Control;
use parking_lot::Mutex;
use shardline_base::Shutdown;
use shardline_model::{
    id::{Incarnation, ShardId},
    version::ClusterVersion,
};
use shardline_txn::{
    announce::{
        Announcer, Link, Output, Role,
        gate::{HoldId, WriteId},
        message::Message,
    },
    rules::Rules,
    xid::Xid,
};
use smallvec::SmallVec;
use std::{
    collections::{BTreeMap, BTreeSet},
    future::poll_fn,
    sync::Arc,
    task::{Poll, Waker},
    time::Instant,
};
use tokio::{
    runtime::Handle,
    sync::{Notify, mpsc},
};

/// The commit announcements that an incarnation sends and receives.
pub struct Announcements {
    incarnation: Incarnation,
    state: Mutex<AnnouncementState>,
    control: Arc<Control>,
    background: Handle,
    /// The shards whose last query failed or timed out. No commit waits for a snapshot of them.
    unresponsive: Mutex<BTreeSet<ShardId>>,
    /// Asks for a new list of the proxies.
    members_changed: Notify,
    /// Signals that a commit has been waiting for an unchecked write.
    write_blocks: Notify,
    stop: Shutdown,
}

impl std::fmt::Debug for Announcements {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Announcements").field(&self.incarnation).finish()
    }
}

struct AnnouncementState {
    announcer: Announcer,
    links: BTreeMap<(Role, Link), mpsc::Sender<Message>>,
    waiters: BTreeMap<Awaited, SmallVec<Waker, 1>>,
    writes: BTreeMap<WriteId, WriteOrigin>,
}

/// What a task waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Awaited {
    Admission(Xid),
    End(Xid),
    Hold(HoldId),
}

impl Announcements {
    pub(crate) fn new(
        incarnation: Incarnation,
        version: ClusterVersion,
        control: Arc<Control>,
        background: Handle,
    ) -> Arc<Self> {
        let announcer = Announcer::new(incarnation, version, Instant::now(), Rules::default());
        let (links, waiters, writes) = Default::default();
        Arc::new(Announcements {
            incarnation,
            state: Mutex::new(AnnouncementState { announcer, links, waiters, writes }),
            control,
            background,
            unresponsive: Mutex::default(),
            members_changed: Notify::new(),
            write_blocks: Notify::new(),
            stop: Shutdown::new(),
        })
    }

    /// Ends the announcements for good, and closes the links once their messages are sent.
    pub fn leave(&self) {
        self.update(|state, _| state.announcer.leave());
        self.state.lock().links.clear();
        self.stop.trigger();
    }

    /// Whether the in-doubt rows of all these shards are known here.
    pub fn covers(&self, shards: impl IntoIterator<Item = ShardId>) -> bool {
        self.inspect(|announcer, now| announcer.begin_read(now, shards).is_some())
    }

    /// Whether no announced commit has been running since then.
    pub fn is_quiet_since(&self, since: Instant) -> bool {
        self.state.lock().announcer.gate.is_quiet_since(since)
    }

    /// Whether the last query of a shard on behalf of readers succeeded.
    pub fn is_responsive(&self, shard: ShardId) -> bool {
        !self.unresponsive.lock().contains(&shard)
    }

    pub(crate) fn note_unresponsive(&self, shard: ShardId) {
        self.unresponsive.lock().insert(shard);
    }

    fn inspect<T>(&self, look: impl FnOnce(&Announcer, Instant) -> T) -> T {
        let state = self.state.lock();
        look(&state.announcer, Instant::now())
    }

    /// Changes the state and carries out what follows from that.
    fn update<T>(&self, change: impl FnOnce(&mut AnnouncementState, Instant) -> T) -> T {
        let mut state = self.state.lock();
        let result = change(&mut state, Instant::now());
        let mut woken = Vec::new();
        for output in state.announcer.take_outputs() {
            let awaited = match output {
                Output::MayPrepare(xid) => Awaited::Admission(xid),
                Output::Ended(xid) => Awaited::End(xid),
                Output::Hold(id) => Awaited::Hold(id),
                Output::Send(role, link, message) => {
                    // A link must not skip a message, so a full queue closes it.
                    let queue = state.links.get(&(role, link));
                    if queue.is_some_and(|queue| queue.try_send(message).is_err()) {
                        state.links.remove(&(role, link));
                    }
                    continue;
                }
            };
            woken.extend(state.waiters.remove(&awaited).into_iter().flatten());
        }
        drop(state);
        woken.into_iter().for_each(Waker::wake);
        result
    }

    /// Waits until `is_done` holds. Returns false if the incarnation ends first. Cancel-safe.
    async fn wait(&self, awaited: Awaited, is_done: impl Fn(&Announcer) -> bool) -> bool {
        let done = poll_fn(|cx| {
            let mut state = self.state.lock();
            if is_done(&state.announcer) {
                return Poll::Ready(());
            }
            let wakers = state.waiters.entry(awaited).or_default();
            if !wakers.iter().any(|waker| waker.will_wake(cx.waker())) {
                wakers.push(cx.waker().clone());
            }
            Poll::Pending
        });
        tokio::select! {
            biased;
            () = done => true,
            () = self.stop.triggered() => false,
        }
    }
}
