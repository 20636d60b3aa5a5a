//! The publisher's side: which proxies each commit must wait for.

use super::{
    GRACE_PERIOD, Link, Members, Output, Role, SUBSCRIPTION_PERIOD,
    message::{Announcement, Ending, Message},
};
use crate::{
    rules::{Rule, Rules},
    xid::Xid,
};
use shardline_model::id::{Incarnation, ShardId};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Instant,
};

/// A silent subscriber's connections to one shard, which may carry unchecked writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Disconnect {
    /// The subscriber, and the link on which it last renewed.
    pub link: Link,
    /// The shard.
    pub shard: ShardId,
}

/// The promise not to prepare without a subscriber's admission.
#[derive(Debug)]
struct Promise {
    link: u64,
    until: Instant,
    /// The shards on which the subscriber's connections were killed after `until`.
    disconnected: BTreeSet<ShardId>,
}

#[derive(Debug, Default)]
struct Peer {
    link: Option<Link>,
    promise: Option<Promise>,
}

impl Peer {
    fn must_admit(&self, commit: &Announcement) -> bool {
        let may_write = |promise: &Promise| {
            commit.branches.iter().any(|(shard, _)| !promise.disconnected.contains(shard))
        };
        self.link.is_some() || self.promise.as_ref().is_some_and(may_write)
    }
}

#[derive(Debug)]
pub(super) struct Publisher {
    own: Incarnation,
    /// Until when earlier proxies may not know about this one.
    unknown_until: Option<Instant>,
    has_members: bool,
    is_stopped: bool,
    peers: BTreeMap<Incarnation, Peer>,
    /// Each running commit, with the proxies that have yet to admit it.
    commits: BTreeMap<Xid, (Arc<Announcement>, BTreeSet<Incarnation>)>,
    rules: Rules,
}

impl Publisher {
    pub(super) fn new(own: Incarnation, unknown_until: Option<Instant>, rules: Rules) -> Self {
        let (peers, commits) = Default::default();
        Publisher {
            own,
            unknown_until,
            has_members: false,
            is_stopped: false,
            peers,
            commits,
            rules,
        }
    }

    pub(super) fn is_ready(&self) -> bool {
        self.has_members && !self.is_stopped
    }

    pub(super) fn set_members(&mut self, now: Instant, members: &Members, out: &mut Vec<Output>) {
        self.peers.retain(|peer, _| !members.is_fenced(*peer));
        for (id, has_lease) in &members.peers {
            let until = self.unknown_until.filter(|_| *id < self.own);
            let promise = until.map(|until| Promise {
                link: 0,
                until: until + GRACE_PERIOD,
                disconnected: BTreeSet::new(),
            });
            let peer = self.peers.entry(*id).or_insert(Peer { link: None, promise });
            // A proxy without a lease relies on nothing.
            if let Some(promise) = peer.promise.as_mut().filter(|_| !has_lease) {
                promise.until = promise.until.min(now);
            }
        }
        self.has_members = true;
        self.update_awaited(out);
    }

    pub(super) fn announce(&mut self, commit: &Arc<Announcement>, out: &mut Vec<Output>) {
        let peers = self.peers.iter().filter(|(_, peer)| peer.must_admit(commit));
        let awaited = peers.map(|(id, _)| *id).chain([self.own]).collect();
        self.commits.insert(commit.xid, (commit.clone(), awaited));
        self.broadcast(&Message::Announce(commit.clone()), out);
    }

    pub(super) fn admitted(&mut self, xid: Xid, by: Incarnation, out: &mut Vec<Output>) {
        if let Some((_, awaited)) = self.commits.get_mut(&xid)
            && awaited.remove(&by)
            && awaited.is_empty()
        {
            out.push(Output::MayPrepare(xid));
        }
    }

    pub(super) fn may_prepare(&self, xid: Xid) -> bool {
        self.commits.get(&xid).is_some_and(|(_, awaited)| awaited.is_empty())
    }

    pub(super) fn end(&mut self, xid: Xid, ending: Ending, out: &mut Vec<Output>) {
        self.commits.remove(&xid);
        self.broadcast(&Message::End(xid, ending), out);
    }

    pub(super) fn stop(&mut self, has_no_writes: bool, out: &mut Vec<Output>) {
        self.is_stopped = true;
        if has_no_writes && self.commits.is_empty() {
            self.broadcast(&Message::Goodbye, out);
        }
    }

    fn broadcast(&self, message: &Message, out: &mut Vec<Output>) {
        let links = self.peers.values().filter_map(|peer| peer.link);
        out.extend(links.map(|link| Output::Send(Role::Publisher, link, message.clone())));
    }

    pub(super) fn connected(&mut self, link: Link, out: &mut Vec<Output>) -> bool {
        let Some(peer) = self.peers.get_mut(&link.peer) else { return false };
        peer.link = Some(link);
        for (commit, awaited) in self.commits.values() {
            let message = match awaited.contains(&link.peer) {
                true => Message::Announce(commit.clone()),
                false => Message::Running(commit.clone()),
            };
            out.push(Output::Send(Role::Publisher, link, message));
        }
        true
    }

    pub(super) fn has_link(&self, link: Link) -> bool {
        self.peers.get(&link.peer).is_some_and(|peer| peer.link == Some(link))
    }

    pub(super) fn renew(&mut self, now: Instant, link: Link) {
        let Some(peer) = self.peers.get_mut(&link.peer) else { return };
        let until = now + SUBSCRIPTION_PERIOD + GRACE_PERIOD;
        let until = peer.promise.as_ref().map_or(until, |earlier| until.max(earlier.until));
        peer.promise = Some(Promise { link: link.number, until, disconnected: BTreeSet::new() });
    }

    pub(super) fn closed(&mut self, link: Link, out: &mut Vec<Output>) {
        if let Some(peer) = self.peers.get_mut(&link.peer).filter(|it| it.link == Some(link)) {
            peer.link = None;
            if !self.rules.keeps(Rule::SilentProxyIsDisconnected) {
                peer.promise = None;
            }
            self.update_awaited(out);
        }
    }

    pub(super) fn left(&mut self, peer: Incarnation, out: &mut Vec<Output>) {
        self.peers.insert(peer, Peer::default());
        self.update_awaited(out);
    }

    pub(super) fn unsubscribed(&mut self, link: Link, out: &mut Vec<Output>) {
        if let Some(peer) = self.peers.get_mut(&link.peer) {
            peer.promise.take_if(|promise| promise.link <= link.number);
            self.update_awaited(out);
        }
    }

    pub(super) fn disconnects(&self, now: Instant) -> Vec<Disconnect> {
        let mut due = BTreeSet::new();
        for (id, peer) in self.peers.iter().filter(|(_, peer)| peer.link.is_none()) {
            let Some(promise) = peer.promise.as_ref().filter(|it| now >= it.until) else {
                continue;
            };
            let link = Link { peer: *id, number: promise.link };
            let waiting = self.commits.values().filter(|(_, awaited)| awaited.contains(id));
            let shards = waiting.flat_map(|(commit, _)| &commit.branches).map(|(shard, _)| *shard);
            let connected = shards.filter(|shard| !promise.disconnected.contains(shard));
            due.extend(connected.map(|shard| Disconnect { link, shard }));
        }
        due.into_iter().collect()
    }

    pub(super) fn disconnected(&mut self, done: Disconnect, out: &mut Vec<Output>) {
        let promise = self.peers.get_mut(&done.link.peer).and_then(|peer| peer.promise.as_mut());
        if let Some(promise) = promise.filter(|promise| promise.link == done.link.number) {
            promise.disconnected.insert(done.shard);
            self.update_awaited(out);
        }
    }

    fn update_awaited(&mut self, out: &mut Vec<Output>) {
        for (commit, awaited) in self.commits.values_mut().filter(|(_, it)| !it.is_empty()) {
            awaited.retain(|id| {
                *id == self.own || self.peers.get(id).is_some_and(|peer| peer.must_admit(commit))
            });
            if awaited.is_empty() {
                out.push(Output::MayPrepare(commit.xid));
            }
        }
    }
}
