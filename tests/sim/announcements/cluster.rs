//! The simulated proxies, their links, the metadata service and the faults.

use super::workload::{Counts, SHARDS, Step, Violation, Workload};
use crate::random::Random;
use shardline_model::id::{Incarnation, ShardId};
use shardline_txn::{
    announce::{
        ANNOUNCEMENTS_VERSION, Announcer, Disconnect, Link, Members, OrphanScan, Output, Role,
        SUBSCRIPTION_PERIOD, ScanResult, message::Message,
    },
    rules::Rules,
};
use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

const RUN_MS: u64 = 16_000;
/// Runs without faults are shorter and busier.
const CALM_RUN_MS: u64 = 2_500;
const LEASE_MS: u64 = 6_000;
const UPKEEP_MS: u64 = 400;

/// What happens to a proxy, which is identified by its incarnation's number.
pub(super) enum Event {
    Upkeep,
    Members(Members),
    Scanned(OrphanScan, ShardId, ScanResult),
    /// A message for this end of a link, or else the link's opening.
    Deliver(Role, Link, Option<Message>),
    Disconnected(Disconnect),
    Work(Step),
    Fault,
}

pub(super) struct Proxy {
    pub(super) announcer: Announcer,
    /// `u64::MAX` for a proxy that was killed.
    paused_until: u64,
    /// Until when it cannot reach the other proxies, and the metadata service.
    cut_until: [u64; 2],
    lease_until: u64,
    /// When each open link was last heard from.
    links: BTreeMap<(Role, Link), u64>,
    unsubscribed: Vec<Link>,
    /// How often its connections to each shard were killed.
    pub(super) kills: [u32; SHARDS],
}

pub(super) struct World {
    pub(super) random: Random,
    pub(super) ms: u64,
    pub(super) is_calm: bool,
    pub(super) proxies: Vec<Proxy>,
    pub(super) workload: Workload,
    origin: Instant,
    rules: Rules,
    events: BTreeMap<(u64, u64), (usize, Event)>,
    sequence: u64,
    /// The arrival of the last message from each end of a link; `u64::MAX` once one was lost.
    arrivals: BTreeMap<(Role, u64), u64>,
}

impl World {
    pub(super) fn run(seed: u64, rules: Rules) -> Result<Counts, Violation> {
        let (proxies, workload, events, arrivals) = Default::default();
        let (random, origin, is_calm) = (Random::new(seed), Instant::now(), seed.is_multiple_of(4));
        let mut world = World {
            random,
            ms: 0,
            is_calm,
            proxies,
            workload,
            origin,
            rules,
            events,
            sequence: 0,
            arrivals,
        };
        (0..3).for_each(|_| world.join());
        for _ in 0..if is_calm { 0 } else { 3 } {
            let proxy = world.random.below(3) as usize;
            world.within(9_000, proxy, Event::Fault);
        }
        let end = if is_calm { CALM_RUN_MS } else { RUN_MS };
        while let Some(((ms, sequence), (proxy, event))) =
            world.events.pop_first().filter(|it| it.0.0 < end)
        {
            world.ms = ms;
            let resumes = world.proxies[proxy].paused_until;
            if ms < resumes && !matches!(&event, Event::Work(step) if step.is_on_server()) {
                world.events.insert((resumes, sequence), (proxy, event));
                continue;
            }
            world.handle(proxy, event)?;
            for output in world.proxies[proxy].announcer.take_outputs() {
                match output {
                    Output::Send(role, link, message) => {
                        world.send(proxy, role, link, Some(message))
                    }
                    output => world.woken(proxy, &output)?,
                }
            }
        }
        Ok(world.workload.counts)
    }

    pub(super) fn now(&self) -> Instant {
        self.origin + Duration::from_millis(self.ms)
    }

    fn at(&mut self, ms: u64, proxy: usize, event: Event) {
        self.sequence += 1;
        self.events.insert((ms, self.sequence), (proxy, event));
    }

    /// Schedules an event at a random time within the next `ms`.
    pub(super) fn within(&mut self, ms: u64, proxy: usize, event: Event) {
        let at = self.ms + self.random.below(ms + 1);
        self.at(at, proxy, event);
    }

    pub(super) fn is_fenced(&self, proxy: usize) -> bool {
        self.ms > self.proxies[proxy].lease_until + 500
    }

    fn join(&mut self) {
        let id = self.proxies.len();
        let is_cut = id > 2 && self.random.per_mille(500);
        let announcer =
            Announcer::new(Incarnation(id as u64), ANNOUNCEMENTS_VERSION, self.now(), self.rules);
        self.proxies.push(Proxy {
            announcer,
            paused_until: 0,
            cut_until: [if is_cut { self.ms + 6_000 } else { 0 }, 0],
            lease_until: self.ms + LEASE_MS,
            links: BTreeMap::new(),
            unsubscribed: Vec::new(),
            kills: [0; SHARDS],
        });
        self.within(10, id, Event::Upkeep);
        self.at(self.ms + if self.is_calm { 1_500 } else { 0 }, id, Event::Work(Step::Client));
    }

    fn fault(&mut self, id: usize) {
        let (until, proxy) = (self.ms + self.random.below(8_000), &mut self.proxies[id]);
        match self.random.below(8) {
            0 | 1 => proxy.paused_until = until,
            2 => proxy.cut_until[0] = until,
            3 => proxy.cut_until = [until; 2],
            4 => proxy.paused_until = u64::MAX,
            // A restarted proxy ends its predecessor's lease early.
            5 => {
                (proxy.paused_until, proxy.lease_until) =
                    (u64::MAX, proxy.lease_until.min(self.ms));
                self.join();
            }
            6 => {
                proxy.announcer.leave();
                (proxy.paused_until, proxy.lease_until) =
                    (u64::MAX, proxy.lease_until.min(self.ms));
            }
            _ => self.join(),
        }
    }

    fn send(&mut self, from: usize, role: Role, link: Link, message: Option<Message>) {
        let to = link.peer.0 as usize;
        let is_cut = [from, to].iter().any(|it| self.ms < self.proxies[*it].cut_until[0]);
        let delay_max = if !self.is_calm && self.random.per_mille(2) { 2_000 } else { 6 };
        let due = if is_cut { u64::MAX } else { self.ms + self.random.below(delay_max) };
        let arrival = self.arrivals.entry((role, link.number)).or_default();
        *arrival = due.max(*arrival);
        let (due, link) = (*arrival, Link { peer: Incarnation(from as u64), ..link });
        let other = if role == Role::Publisher { Role::Subscriber } else { Role::Publisher };
        self.at(due, to, Event::Deliver(other, link, message));
    }

    fn handle(&mut self, id: usize, event: Event) -> Result<(), Violation> {
        let now = self.now();
        let Proxy { announcer, links, .. } = &mut self.proxies[id];
        match event {
            Event::Upkeep => self.upkeep(id),
            Event::Members(members) => announcer.set_members(now, &members),
            Event::Scanned(scan, shard, result) => announcer.scanned(&scan, shard, result),
            Event::Deliver(role, link, None) => {
                links.extend(announcer.subscribe_on(now, link).then_some(((role, link), self.ms)));
            }
            Event::Deliver(role, link, Some(message)) => {
                links.entry((role, link)).and_modify(|heard| *heard = self.ms);
                announcer.receive(now, link, message);
            }
            Event::Disconnected(done) => announcer.disconnected(done),
            Event::Work(step) => return self.work(id, step),
            Event::Fault => self.fault(id),
        }
        Ok(())
    }

    fn upkeep(&mut self, id: usize) {
        let (now, ms) = (self.now(), self.ms);
        self.at(ms + UPKEEP_MS, id, Event::Upkeep);
        self.resolve_orphans();
        if ms >= self.proxies[id].cut_until[1] && ms < self.proxies[id].lease_until {
            self.ask_metadata_service(id);
        }
        let Proxy { announcer, links, .. } = &mut self.proxies[id];
        announcer.tick(now);
        links.retain(|(role, link), heard| {
            let is_alive = Duration::from_millis(ms - *heard) <= SUBSCRIPTION_PERIOD;
            match role {
                _ if !is_alive => announcer.closed(*role, *link),
                Role::Subscriber => announcer.renew(now, *link),
                Role::Publisher => {}
            }
            is_alive
        });
        let scan = announcer.begin_scan(now);
        for due in announcer.disconnects(now) {
            self.proxies[due.link.peer.0 as usize].kills[due.shard.0 as usize] += 1;
            self.count("disconnect");
            self.within(20, id, Event::Disconnected(due));
        }
        for shard in (0..SHARDS as u32).map(ShardId) {
            if scan.can_cover() && !self.proxies[id].announcer.covers(now, shard) {
                let result = self.workload.scan(shard, &scan.publishers);
                self.within(20, id, Event::Scanned(scan.clone(), shard, result));
            }
        }
        (0..self.proxies.len()).filter(|peer| *peer != id).for_each(|peer| self.dial(id, peer));
    }

    fn dial(&mut self, id: usize, peer: usize) {
        let responds = |it: &Proxy| self.ms >= it.paused_until.max(it.cut_until[0]);
        let is_reachable = responds(&self.proxies[id]) && responds(&self.proxies[peer]);
        let link = Link { peer: Incarnation(peer as u64), number: self.sequence };
        let Proxy { announcer, links, .. } = &mut self.proxies[id];
        let is_linked =
            links.keys().any(|(role, it)| *role == Role::Publisher && it.peer == link.peer);
        if is_reachable && !is_linked && announcer.publish_on(link) {
            links.insert((Role::Publisher, link), self.ms);
            self.send(id, Role::Publisher, link, None);
        }
    }

    fn ask_metadata_service(&mut self, id: usize) {
        let (requested, mut peers) = (self.now(), BTreeMap::new());
        let own = &mut self.proxies[id];
        (own.lease_until, own.unsubscribed) =
            (self.ms + LEASE_MS, own.announcer.unsubscribed(requested));
        for other in 0..self.proxies.len() {
            if other == id || self.is_fenced(other) {
                continue;
            }
            let (peer, proxy) = (Incarnation(other as u64), &self.proxies[other]);
            peers.insert(peer, self.ms < proxy.lease_until);
            if let Some(&link) = proxy.unsubscribed.iter().find(|it| it.peer.0 == id as u64) {
                self.proxies[id].announcer.note_unsubscribed(Link { peer, ..link });
                self.count("unsubscribe");
            }
        }
        let latest = Incarnation(self.proxies.len() as u64 - 1);
        self.within(
            20,
            id,
            Event::Members(Members { requested, all_announce: true, peers, latest }),
        );
    }
}
