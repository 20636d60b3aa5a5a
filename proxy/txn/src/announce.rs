//! Commit announcements, which let a proxy check for in-doubt rows in its own memory. No I/O.
//!
//! Before a commit prepares, its proxy (the *publisher*) sends its locks to every other proxy (the
//! *subscribers*) and waits until each has admitted it at its [`gate`]. A subscriber relies on
//! announcements only while every publisher has promised to wait for it; otherwise it checks the
//! lock rows on the servers. See `docs/internals/commit-protocol.md`.

pub mod gate;
pub mod message;
mod publisher;
mod subscriber;
#[cfg(test)]
mod tests;

pub use publisher::Disconnect;
pub use subscriber::{OrphanScan, ScanResult};

use crate::{
    lock_key::{LockCheck, LockSet},
    rules::{Rule, Rules},
    xid::Xid,
};
use gate::{Gate, GateEvent, HoldId, WriteId};
use message::{Announcement, Ending, Message};
use publisher::Publisher;
use shardline_model::{
    id::{Incarnation, ShardId},
    version::ClusterVersion,
};
use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};
use subscriber::Subscriber;

/// The cluster version from which every proxy announces its commits.
pub const ANNOUNCEMENTS_VERSION: ClusterVersion = ClusterVersion(6);
/// How long a subscription lasts after the subscriber asked to renew it.
pub const SUBSCRIPTION_PERIOD: Duration = Duration::from_millis(1_500);
/// Interval between renewals.
pub const RENEW_INTERVAL: Duration = Duration::from_millis(200);
/// How long a list of the proxies counts as complete, from its request. A new proxy waits as long
/// for an earlier one that it cannot reach.
pub const MEMBERS_PERIOD: Duration = Duration::from_secs(4);
/// Added to both periods by the publisher, for clock rates and for a subscriber to unsubscribe.
pub const GRACE_PERIOD: Duration = Duration::from_secs(1);
/// How long before a subscription expires the holders of snapshots are told to open them.
const EXPIRY_WARNING: Duration = Duration::from_millis(750);

/// One connection from a publisher to a subscriber.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Link {
    /// The proxy at the other end.
    pub peer: Incarnation,
    /// Counts the publisher's connections, from 1. Number 0 is the promise of a new proxy.
    pub number: u64,
}

/// This proxy's end of a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Role {
    /// It sends announcements.
    Publisher,
    /// It receives them.
    Subscriber,
}

/// The other incarnations that may write, as a confirmed metadata leader listed them.
#[derive(Clone, Debug)]
pub struct Members {
    /// When the list was requested.
    pub requested: Instant,
    /// Whether the cluster had [`ANNOUNCEMENTS_VERSION`] before that.
    pub all_announce: bool,
    /// The incarnations that are not fenced, and whether each has a lease.
    pub peers: BTreeMap<Incarnation, bool>,
    /// The latest incarnation in the list, fenced ones included.
    pub latest: Incarnation,
}

impl Members {
    /// Whether an incarnation can no longer write.
    pub fn is_fenced(&self, peer: Incarnation) -> bool {
        peer <= self.latest && !self.peers.contains_key(&peer)
    }
}

/// An instruction to the driver.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    /// Send a message. Those of one link must arrive in order and without gaps.
    Send(Role, Link, Message),
    /// [`Announcer::may_prepare`] has become true.
    MayPrepare(Xid),
    /// An announced commit has ended.
    Ended(Xid),
    /// The state of a hold has changed.
    Hold(HoldId),
}

/// The point from which a read relies on announcements.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadStart {
    generation: u64,
    aborts: u64,
}

/// One incarnation's side of the protocol, in both roles.
#[derive(Debug)]
pub struct Announcer {
    own: Incarnation,
    /// The announced commits, and the statements that they wait for.
    pub gate: Gate,
    publisher: Publisher,
    subscriber: Subscriber,
    /// A Lamport clock over announcements.
    clock: u64,
    /// The origin of the times in renewals.
    started: Instant,
    outputs: Vec<Output>,
    rules: Rules,
}

impl Announcer {
    /// Starts an incarnation whose lease was granted before `now`, at cluster version `version`.
    pub fn new(own: Incarnation, version: ClusterVersion, now: Instant, rules: Rules) -> Self {
        let is_expected = version >= ANNOUNCEMENTS_VERSION && rules.keeps(Rule::NewProxyAnnounces);
        Announcer {
            own,
            gate: Gate::new(rules),
            publisher: Publisher::new(own, is_expected.then_some(now + MEMBERS_PERIOD), rules),
            subscriber: Subscriber::new(rules),
            clock: 0,
            started: now,
            outputs: Vec::new(),
            rules,
        }
    }

    /// Returns the instructions that the calls so far have produced.
    pub fn take_outputs(&mut self) -> Vec<Output> {
        for event in self.gate.take_events() {
            match event {
                GateEvent::Admitted(xid) if xid.incarnation == self.own => {
                    self.publisher.admitted(xid, self.own, &mut self.outputs);
                }
                GateEvent::Admitted(xid) => {
                    let link = self.subscriber.link_of(xid.incarnation);
                    let admit = |link| Output::Send(Role::Subscriber, link, Message::Admit(xid));
                    self.outputs.extend(link.map(admit));
                }
                GateEvent::Ended(xid) => self.outputs.push(Output::Ended(xid)),
                GateEvent::Hold(id) => self.outputs.push(Output::Hold(id)),
            }
        }
        std::mem::take(&mut self.outputs)
    }

    /// Applies timeouts.
    pub fn tick(&mut self, now: Instant) {
        self.subscriber.expire(now);
        if !self.subscriber.is_current(now + EXPIRY_WARNING) {
            self.gate.request_releases(now);
        }
        self.gate.tick(now);
    }

    /// Takes a new list of the proxies.
    pub fn set_members(&mut self, now: Instant, members: &Members) {
        self.subscriber.set_members(now, members);
        self.publisher.set_members(now, members, &mut self.outputs);
        let own = self.own;
        self.gate.end_all(now, |peer| peer != own && members.is_fenced(peer));
    }

    /// Announces a commit of this proxy. Returns false if the other proxies are not known yet.
    pub fn announce(
        &mut self,
        now: Instant,
        xid: Xid,
        branches: Vec<(ShardId, LockSet)>,
        anchor: Option<LockSet>,
    ) -> bool {
        if !self.publisher.is_ready() {
            return false;
        }
        self.clock += 1;
        let commit = Arc::new(Announcement { xid, order: self.clock, branches, anchor });
        self.publisher.announce(&commit, &mut self.outputs);
        self.gate.announce(now, commit);
        true
    }

    /// Whether every proxy that relies on announcements has admitted the commit.
    pub fn may_prepare(&self, xid: Xid) -> bool {
        self.publisher.may_prepare(xid)
    }

    /// Ends an announcement of this proxy. No branch of it may be in doubt or uncompensated.
    pub fn end(&mut self, now: Instant, xid: Xid, ending: Ending) {
        self.publisher.end(xid, ending, &mut self.outputs);
        self.gate.end(now, xid, ending);
    }

    /// Starts announcing on a new connection to a subscriber. Returns false if that is fenced.
    pub fn publish_on(&mut self, link: Link) -> bool {
        self.publisher.connected(link, &mut self.outputs)
    }

    /// Accepts a publisher's connection. Returns false if a later one was accepted before.
    pub fn subscribe_on(&mut self, now: Instant, link: Link) -> bool {
        let is_new = self.subscriber.connected(now, link);
        if is_new {
            // The publisher repeats the commits that it still runs.
            self.gate.end_all(now, |peer| peer == link.peer);
            self.renew(now, link);
        }
        is_new
    }

    /// Asks a publisher to renew the subscription.
    pub fn renew(&mut self, now: Instant, link: Link) {
        let at_us = now.duration_since(self.started).as_micros() as u64;
        self.outputs.push(Output::Send(Role::Subscriber, link, Message::Renew { at_us }));
    }

    /// Records that a link is closed.
    pub fn closed(&mut self, role: Role, link: Link) {
        match role {
            Role::Publisher => self.publisher.closed(link, &mut self.outputs),
            Role::Subscriber => self.subscriber.closed(link),
        }
    }

    /// Handles a message. One from a closed link is ignored.
    pub fn receive(&mut self, now: Instant, link: Link, message: Message) {
        let outputs = &mut self.outputs;
        match message {
            Message::Admit(_) | Message::Renew { .. } if !self.publisher.has_link(link) => {}
            Message::Admit(xid) => self.publisher.admitted(xid, link.peer, outputs),
            Message::Renew { at_us } => {
                self.publisher.renew(now, link);
                outputs.push(Output::Send(Role::Publisher, link, Message::Renewed { at_us }));
            }
            _ if self.subscriber.link_of(link.peer) != Some(link) => {}
            Message::Announce(commit) => {
                self.clock = self.clock.max(commit.order);
                self.gate.announce(now, commit);
            }
            Message::Running(commit) => {
                self.clock = self.clock.max(commit.order);
                self.gate.add_running(now, commit);
            }
            Message::End(xid, ending) => self.gate.end(now, xid, ending),
            Message::Renewed { at_us } => {
                let asked = now.min(self.started + Duration::from_micros(at_us));
                self.subscriber.renewed(now, link.peer, asked + SUBSCRIPTION_PERIOD);
            }
            Message::Goodbye => {
                self.subscriber.left(now, link.peer);
                self.publisher.left(link.peer, outputs);
            }
        }
    }

    /// Stops in both roles. The other proxies then need not wait for this one, unless it leaves a
    /// commit or an unchecked write behind.
    pub fn leave(&mut self) {
        self.subscriber.stop();
        self.publisher.stop(!self.gate.has_writes(), &mut self.outputs);
    }

    /// The expired subscriptions that no running statement relies on. They never resume.
    pub fn unsubscribed(&self, now: Instant) -> Vec<Link> {
        if self.gate.has_writes() { Vec::new() } else { self.subscriber.expired(now) }
    }

    /// Takes an entry of another proxy's [`Self::unsubscribed`], with that proxy as the peer.
    pub fn note_unsubscribed(&mut self, link: Link) {
        self.publisher.unsubscribed(link, &mut self.outputs);
    }

    /// The backend connections that must be gone before the waiting commits can prepare.
    pub fn disconnects(&self, now: Instant) -> Vec<Disconnect> {
        self.publisher.disconnects(now)
    }

    /// Records that the connections which existed when `done` was returned are gone.
    pub fn disconnected(&mut self, done: Disconnect) {
        self.publisher.disconnected(done, &mut self.outputs);
    }

    /// Starts a search for prepared branches that nobody announces.
    pub fn begin_scan(&mut self, now: Instant) -> OrphanScan {
        self.subscriber.begin_scan(now, self.own)
    }

    /// Records what a scan found on a shard.
    pub fn scanned(&mut self, scan: &OrphanScan, shard: ShardId, result: ScanResult) {
        self.subscriber.scanned(scan, shard, result);
    }

    /// Whether the gate lists every in-doubt branch of the shard.
    pub fn covers(&self, now: Instant, shard: ShardId) -> bool {
        self.subscriber.covers(now, shard)
    }

    /// Registers an autocommit write that is sent without a lock check; `None` if it needs one. The
    /// write's connection must already be open, so that a [`Disconnect`] finds it.
    pub fn begin_write(
        &mut self,
        now: Instant,
        shard: ShardId,
        check: &LockCheck,
    ) -> Option<WriteId> {
        self.covers(now, shard).then(|| self.gate.begin_write(now, shard, check))?
    }

    /// Marks the start of a read; `None` unless all its shards are covered.
    pub fn begin_read(
        &self,
        now: Instant,
        shards: impl IntoIterator<Item = ShardId>,
    ) -> Option<ReadStart> {
        let generation = self.subscriber.generation();
        (self.subscriber.is_current(now) && shards.into_iter().all(|it| self.covers(now, it)))
            .then(|| ReadStart { generation, aborts: self.gate.aborts() })
    }

    /// Whether every commit since `start` was announced here.
    pub fn is_complete_since(&self, now: Instant, start: ReadStart) -> bool {
        self.subscriber.is_current(now) && self.subscriber.generation() == start.generation
    }

    /// Whether a commit that wrote these rows may have been compensated since `start`.
    pub fn has_aborted_since(&self, start: ReadStart, shard: ShardId, check: &LockCheck) -> bool {
        self.rules.keeps(Rule::AbortInvalidatesReads)
            && self.gate.has_aborted_since(start.aborts, shard, check)
    }
}
