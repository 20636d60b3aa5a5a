//! The subscriber's side: whether this proxy hears of every commit.

use super::{Link, MEMBERS_PERIOD, Members};
use crate::rules::{Rule, Rules};
use shardline_model::id::{Incarnation, ShardId};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Instant,
};

/// A search for prepared branches of fenced incarnations.
#[derive(Clone, Debug)]
pub struct OrphanScan {
    /// `None` if a subscription is missing, so that the result proves nothing.
    generation: Option<u64>,
    /// The incarnations whose branches are announced.
    pub publishers: Vec<Incarnation>,
}

impl OrphanScan {
    /// Whether a shard without orphans is covered afterwards.
    pub fn can_cover(&self) -> bool {
        self.generation.is_some()
    }
}

/// What an [`OrphanScan`] found on a shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ScanResult {
    /// Only branches of the publishers.
    Clean,
    /// A branch of another incarnation.
    Orphans,
}

#[derive(Debug)]
struct Subscription {
    link: u64,
    is_connected: bool,
    until: Option<Instant>,
    /// The publisher commits no more.
    has_left: bool,
}

#[derive(Debug, Default)]
pub(super) struct Subscriber {
    members_until: Option<Instant>,
    publishers: BTreeMap<Incarnation, Subscription>,
    /// When the first subscription expires; `None` if one has.
    until: Option<Instant>,
    /// Counts the times that announcements may have been missed.
    generation: u64,
    /// The shards that had no orphans in this generation.
    covered: BTreeSet<ShardId>,
    is_stopped: bool,
    rules: Rules,
}

impl Subscriber {
    pub(super) fn new(rules: Rules) -> Self {
        Subscriber { rules, ..Subscriber::default() }
    }

    pub(super) fn is_current(&self, now: Instant) -> bool {
        self.until.is_some_and(|until| now < until || !self.rules.keeps(Rule::SubscriptionExpires))
    }

    pub(super) fn covers(&self, now: Instant, shard: ShardId) -> bool {
        self.is_current(now) && self.covered.contains(&shard)
    }

    pub(super) fn generation(&self) -> u64 {
        self.generation
    }

    pub(super) fn expire(&mut self, now: Instant) {
        if self.until.is_some() && !self.is_current(now) {
            self.invalidate();
        }
    }

    fn invalidate(&mut self) {
        self.until = None;
        self.generation += 1;
        self.covered.clear();
    }

    /// Recomputes `until` after a change.
    fn update(&mut self, now: Instant) {
        self.expire(now);
        let active = self.publishers.values().filter(|it| !it.has_left);
        let until = active.map(|it| it.until).fold(self.members_until, Ord::min);
        match until.filter(|until| now < *until && !self.is_stopped) {
            None => self.invalidate(),
            until => self.until = until,
        }
    }

    /// A publisher that the last list lacked waits for this proxy for as long as that list counts.
    fn subscription(&mut self, peer: Incarnation) -> &mut Subscription {
        let until = self.members_until;
        let implied = Subscription { link: 0, is_connected: false, until, has_left: false };
        self.publishers.entry(peer).or_insert(implied)
    }

    pub(super) fn set_members(&mut self, now: Instant, members: &Members) {
        let fenced = self.publishers.extract_if(.., |peer, _| members.is_fenced(*peer));
        if fenced.filter(|(_, it)| !it.has_left).count() > 0 {
            self.invalidate();
        }
        for peer in members.peers.keys() {
            self.subscription(*peer);
        }
        self.members_until = members.all_announce.then(|| members.requested + MEMBERS_PERIOD);
        self.update(now);
    }

    pub(super) fn connected(&mut self, now: Instant, link: Link) -> bool {
        let subscription = self.subscription(link.peer);
        if link.number <= subscription.link {
            return false;
        }
        // The gate lacks the commits of the earlier link until the publisher has repeated them.
        if subscription.link > 0 {
            subscription.until = None;
        }
        (subscription.link, subscription.is_connected) = (link.number, true);
        self.update(now);
        true
    }

    pub(super) fn link_of(&self, peer: Incarnation) -> Option<Link> {
        let subscription = self.publishers.get(&peer).filter(|it| it.is_connected)?;
        Some(Link { peer, number: subscription.link })
    }

    pub(super) fn closed(&mut self, link: Link) {
        if self.link_of(link.peer) == Some(link) {
            self.subscription(link.peer).is_connected = false;
        }
    }

    pub(super) fn renewed(&mut self, now: Instant, peer: Incarnation, until: Instant) {
        self.subscription(peer).until = Some(until);
        self.update(now);
    }

    pub(super) fn left(&mut self, now: Instant, peer: Incarnation) {
        self.subscription(peer).has_left = true;
        self.update(now);
    }

    pub(super) fn stop(&mut self) {
        self.is_stopped = true;
        self.invalidate();
    }

    pub(super) fn expired(&self, now: Instant) -> Vec<Link> {
        let is_over = |it: &Subscription| !it.is_connected && !it.has_left && it.until <= Some(now);
        let over = self.publishers.iter().filter(|(_, it)| is_over(it));
        over.map(|(peer, it)| Link { peer: *peer, number: it.link }).collect()
    }

    pub(super) fn begin_scan(&mut self, now: Instant, own: Incarnation) -> OrphanScan {
        self.expire(now);
        OrphanScan {
            generation: self.until.map(|_| self.generation),
            publishers: self.publishers.keys().copied().chain([own]).collect(),
        }
    }

    pub(super) fn scanned(&mut self, scan: &OrphanScan, shard: ShardId, result: ScanResult) {
        let is_clean = result == ScanResult::Clean || !self.rules.keeps(Rule::OrphansAreChecked);
        if scan.generation != Some(self.generation) {
            return;
        }
        if is_clean {
            self.covered.insert(shard);
        } else if self.covered.contains(&shard) {
            self.invalidate();
        }
    }
}
