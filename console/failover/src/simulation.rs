//! Runs the failover state machine against simulated servers that are randomly killed, paused and
//! partitioned. The primary must have every acknowledged write, and writes must resume afterwards.

use crate::{
    group::{Command, FailoverLimits, GroupState, choose},
    gtid::{GtidHistory, GtidOrigin},
    probe::{ProbeOutcome, Replication, ServerProbe, ServerStatus, ShardProbe},
};
use shardline_admin::server::place;
use shardline_model::{
    catalog::ServerAddress,
    id::Epoch,
    supervision::{FailoverPolicy, Handover, HandoverKind},
};
use std::time::{Duration, Instant};

/// Zone layouts: a single zone, or two data centers.
const ANYWHERE: &[u8] = &[0, 0, 0];
const TWO_ZONES: &[u8] = &[1, 1, 2, 2];
const SEEDS: u64 = 50;
const TICK: Duration = Duration::from_millis(200);

/// A transaction: its originating server and sequence number.
type Made = (usize, u64);

#[derive(Clone, Debug, Default)]
struct Server {
    up: bool,
    stopped: bool,
    started_at: u64,
    read_only: bool,
    semi_sync: bool,
    applied: Vec<Made>,
    received: Vec<Made>,
    source: Option<usize>,
    receiving: bool,
    applying: bool,
    acknowledges: bool,
    /// The server that this one cannot reach.
    cut_from: Option<usize>,
}

struct World {
    random: u64,
    tick: u64,
    zones: &'static [u8],
    servers: Vec<Server>,
    /// The server that the supervisor cannot reach.
    unseen: Option<usize>,
    primary: usize,
    handover: Option<Handover>,
    /// The primary for which the catalog records cross-zone acknowledgement.
    distant: Option<usize>,
    acknowledged: Vec<Made>,
    failovers: u32,
}

impl World {
    fn new(seed: u64, zones: &'static [u8]) -> Self {
        let server = Server { up: true, read_only: true, semi_sync: true, ..Server::default() };
        World {
            random: seed.wrapping_mul(0x9E37_79B9_7F4A_7C15) | 1,
            tick: 0,
            zones,
            servers: vec![server; zones.len()],
            unseen: None,
            primary: 0,
            handover: None,
            distant: None,
            acknowledged: Vec::new(),
            failovers: 0,
        }
    }

    fn below(&mut self, limit: u64) -> u64 {
        self.random ^= self.random << 13;
        self.random ^= self.random >> 7;
        self.random ^= self.random << 17;
        self.random % limit
    }

    fn answers(&self, at: usize) -> bool {
        self.servers[at].up && !self.servers[at].stopped
    }

    fn connected(&self, replica: usize) -> bool {
        let server = &self.servers[replica];
        let reaches = |source: usize| self.answers(source) && server.cut_from != Some(source);
        self.answers(replica) && server.receiving && server.source.is_some_and(reaches)
    }

    /// Injects or heals one random fault.
    fn fault(&mut self) {
        let any = self.below(self.servers.len() as u64) as usize;
        let at = if self.below(2) == 0 { self.primary } else { any };
        match self.below(12) {
            0 if self.zones != ANYWHERE && self.below(2) == 0 => self.kill_zone(self.zones[at]),
            0 => self.kill(at),
            // The process manager restarts the servers.
            1..=2 => self.start_all(),
            3 => self.servers[at].stopped = true,
            4..=5 => self.servers.iter_mut().for_each(|server| server.stopped = false),
            6 => self.unseen = Some(at),
            7 => {
                let other = self.below(self.servers.len() as u64) as usize;
                self.servers[at].cut_from = Some(other);
            }
            _ => {
                self.unseen = None;
                self.servers[at].cut_from = None;
            }
        }
    }

    fn kill(&mut self, at: usize) {
        let server = &mut self.servers[at];
        // A restart discards received but unapplied events.
        server.received.clear();
        (server.up, server.receiving, server.applying) = (false, false, false);
        (server.read_only, server.semi_sync) = (true, true);
    }

    fn kill_zone(&mut self, zone: u8) {
        (0..self.servers.len()).filter(|at| self.zones[*at] == zone).for_each(|at| self.kill(at));
    }

    fn heal(&mut self) {
        self.unseen = None;
        for server in &mut self.servers {
            (server.stopped, server.cut_from) = (false, None);
        }
        self.start_all();
    }

    fn start_all(&mut self) {
        let tick = self.tick;
        for server in &mut self.servers {
            if !server.up {
                (server.up, server.started_at) = (true, tick);
            }
        }
    }

    /// The primary's clients write, replicas receive and apply.
    fn work(&mut self) {
        for leader in 0..self.servers.len() {
            // Proxies write only to the catalog's primary, and never during a handover.
            let writes = leader == self.primary && self.handover.is_none();
            let idle = self.below(4) != 0;
            if writes && !idle && self.answers(leader) && !self.servers[leader].read_only {
                let last = self.servers[leader].applied.iter().map(|made| made.1).max();
                let made = (leader, last.unwrap_or(0) + 1);
                self.servers[leader].applied.push(made);
            }
        }
        for at in 0..self.servers.len() {
            if self.connected(at) && self.below(3) == 0 {
                let Some(source) = self.servers[at].source else { continue };
                let all = self.servers[source].applied.clone();
                let server = &mut self.servers[at];
                let fresh: Vec<Made> = all
                    .into_iter()
                    .filter(|one| !server.applied.contains(one) && !server.received.contains(one))
                    .take(2)
                    .collect();
                server.received.extend(fresh.iter().copied());
                let acknowledges = self.servers[at].acknowledges && self.servers[source].semi_sync;
                if source == self.primary && acknowledges {
                    self.acknowledged.extend(fresh);
                }
            }
            if self.answers(at) && self.servers[at].applying && self.below(4) == 0 {
                let received = std::mem::take(&mut self.servers[at].received);
                self.servers[at].applied.extend(received);
            }
        }
    }

    fn history(&self, all: &[Made]) -> GtidHistory {
        let text: Vec<String> =
            all.iter().map(|(server, number)| format!("0-{}-{number}", server + 1)).collect();
        GtidHistory::parse(&text.join(",")).expect("a history")
    }

    fn seen(&self, at: usize) -> ServerProbe {
        let server = &self.servers[at];
        let answer = if !server.up {
            ProbeOutcome::Gone("refused".to_owned())
        } else if server.stopped || self.unseen == Some(at) {
            ProbeOutcome::Silent("no answer".to_owned())
        } else {
            let replication = server.source.map(|source| Replication {
                source: place(&address(source)),
                connected: self.connected(at),
                receiving: server.receiving,
                applying: server.applying,
                by_gtid: true,
                received: self.history(&server.received),
                ..Replication::default()
            });
            ProbeOutcome::Status(Box::new(ServerStatus {
                writer: GtidOrigin::Number(at as u32 + 1),
                uptime_s: self.tick - server.started_at,
                read_only: server.read_only,
                waits_for_replica: true,
                semi_sync: server.semi_sync,
                acknowledges: server.acknowledges,
                history: self.history(&server.applied),
                replication,
                ..ServerStatus::default()
            }))
        };
        let of_primary = self.zones[self.primary];
        let elsewhere = self.zones.iter().any(|zone| *zone != of_primary);
        let near = at != self.primary && elsewhere && self.zones[at] == of_primary;
        ServerProbe { address: address(at), answer, near }
    }

    fn look(&self) -> ShardProbe {
        let replicas = (0..self.servers.len()).filter(|at| *at != self.primary);
        ShardProbe {
            primary: self.seen(self.primary),
            replicas: replicas.map(|at| self.seen(at)).collect(),
            distant: self.distant == Some(self.primary),
        }
    }

    fn obey(&mut self, group: &mut GroupState, now: Instant, command: Command) {
        let reached = |world: &World, at: usize| world.answers(at) && world.unseen != Some(at);
        match command {
            Command::Note(..) => {}
            Command::Lead => {
                let at = self.primary;
                if reached(self, at) {
                    let server = &mut self.servers[at];
                    let received = std::mem::take(&mut server.received);
                    server.applied.extend(received);
                    (server.source, server.receiving, server.applying) = (None, false, false);
                    (server.semi_sync, server.read_only) = (true, false);
                }
            }
            Command::Follow(replica, acknowledges) => self.follow(number(&replica), acknowledges),
            Command::Listen(replica) => {
                let at = number(&replica);
                if reached(self, at) {
                    self.servers[at].receiving = true;
                }
            }
            Command::Acknowledge(replica, on) => {
                let at = number(&replica);
                if reached(self, at) {
                    self.servers[at].acknowledges = on;
                }
            }
            Command::SetDistant(on) => self.distant = on.then_some(self.primary),
            Command::Rebuild(replica, _) => {
                let at = number(&replica);
                if reached(self, at) {
                    let tick = self.tick;
                    let server = &mut self.servers[at];
                    server.applied.clear();
                    server.received.clear();
                    server.started_at = tick;
                    self.follow(at, false);
                }
            }
            Command::BeginFailover(_) => {
                let since = Epoch(self.tick + 1);
                self.handover = Some(Handover { kind: HandoverKind::Failover, since });
                self.promote(group, now);
            }
            Command::Promote => self.promote(group, now),
            Command::EndHandover => self.handover = None,
        }
    }

    fn follow(&mut self, at: usize, acknowledges: bool) {
        if self.answers(at) && self.unseen != Some(at) {
            let primary = self.primary;
            let server = &mut self.servers[at];
            server.received.clear();
            (server.read_only, server.semi_sync) = (true, false);
            server.acknowledges = acknowledges;
            (server.source, server.receiving, server.applying) = (Some(primary), true, true);
        }
    }

    /// Mirrors a real failover: the candidates stop receiving and apply their relay logs, the
    /// catalog is updated, the new primary is promoted, and the others are repointed.
    fn promote(&mut self, group: &mut GroupState, now: Instant) {
        self.distant = self.distant.filter(|primary| *primary == self.primary);
        let counted: Vec<usize> = group.counted(&self.look()).iter().map(number).collect();
        let mut histories = Vec::new();
        for at in counted {
            if !self.answers(at) || self.unseen == Some(at) || !self.servers[at].applying {
                return;
            }
            let server = &mut self.servers[at];
            server.receiving = false;
            let received = std::mem::take(&mut server.received);
            server.applied.extend(received);
            histories.push((address(at), self.history(&self.servers[at].applied)));
        }
        let Ok(chosen) = choose(&histories) else { return };
        let old = self.primary;
        self.primary = number(&chosen);
        self.failovers += 1;
        let missing: Vec<&Made> = self
            .acknowledged
            .iter()
            .filter(|made| !self.servers[self.primary].applied.contains(made))
            .collect();
        assert!(missing.is_empty(), "acknowledged and lost: {missing:?}");
        // The supervisor may crash here; the next probe resumes the failover.
        if self.below(4) == 0 {
            return;
        }
        self.obey(group, now, Command::Lead);
        let new = self.primary;
        let others = (0..self.servers.len()).filter(|at| *at != new && *at != old);
        let told: Vec<usize> =
            others.filter(|at| self.answers(*at) && self.unseen != Some(*at)).collect();
        told.iter().for_each(|at| self.follow(*at, true));
        self.handover = None;
        let told: Vec<ServerAddress> = told.into_iter().map(address).collect();
        group.promoted(now, &address(new), &told);
    }
}

fn address(at: usize) -> ServerAddress {
    ServerAddress { host: "s".to_owned(), port: at as u16 + 1, socket: None }
}

fn number(address: &ServerAddress) -> usize {
    usize::from(address.port) - 1
}

/// A simulated shard and its supervisors.
struct Run {
    world: World,
    group: GroupState,
    /// A standby supervisor.
    understudy: GroupState,
    start: Instant,
}

impl Run {
    fn new(seed: u64, zones: &'static [u8]) -> Self {
        let rules = FailoverLimits { failovers_max: 1_000, ..FailoverLimits::default() };
        let (group, understudy) = (GroupState::new(rules), GroupState::new(rules));
        Run { world: World::new(seed, zones), group, understudy, start: Instant::now() }
    }

    fn step(&mut self) {
        let Run { world, group, understudy, start } = self;
        world.tick += 1;
        let now = *start + TICK * u32::try_from(world.tick).expect("few");
        let look = world.look();
        understudy.remember(now, &look);
        for command in group.step(now, &look, world.handover, FailoverPolicy::Auto) {
            world.obey(group, now, command);
        }
        for _ in 0..3 {
            world.work();
        }
    }

    /// Runs `count` ticks and returns the number of writes acknowledged.
    fn steps(&mut self, count: u32) -> usize {
        let before = self.world.acknowledged.len();
        (0..count).for_each(|_| self.step());
        self.world.acknowledged.len() - before
    }

    fn check(&self) {
        let leader = &self.world.servers[self.world.primary];
        let lost = self.world.acknowledged.iter().find(|made| !leader.applied.contains(made));
        assert_eq!(lost, None, "acknowledged and lost");
    }
}

/// Runs one seed and returns the number of failovers.
fn run(seed: u64, zones: &'static [u8]) -> u32 {
    let mut run = Run::new(seed, zones);
    for round in 0..400 {
        if round > 20 && run.world.below(5) == 0 {
            run.world.fault();
        }
        // Occasionally a fresh or a standby supervisor takes over.
        match run.world.below(90) {
            0 => {
                run.group = GroupState::new(FailoverLimits {
                    failovers_max: 1_000,
                    ..FailoverLimits::default()
                })
            }
            1..=2 => run.group = run.understudy.clone(),
            _ => {}
        }
        run.step();
    }
    run.world.heal();
    assert!(run.steps(60) > 0, "nobody takes writes after peace has come");
    run.check();
    run.world.failovers
}

#[test]
fn whoever_leads_has_every_acknowledged_write() {
    for zones in [ANYWHERE, TWO_ZONES] {
        let mut failovers = 0;
        for seed in 1..=SEEDS {
            let done = std::panic::catch_unwind(|| run(seed, zones));
            failovers += done.unwrap_or_else(|_| panic!("seed {seed} in {zones:?}"));
        }
        assert!(
            u64::from(failovers) > SEEDS / 2,
            "only {failovers} failovers: the simulation shows nothing"
        );
    }
}

/// The host of both the primary and the leading supervisor is lost.
#[test]
fn who_looked_on_replaces_a_primary_that_is_lost_with_its_supervisor() {
    for seed in 1..=SEEDS {
        let mut run = Run::new(seed, ANYWHERE);
        assert!(run.steps(100) > 0);
        run.world.kill(run.world.primary);
        run.group = run.understudy.clone();
        run.steps(40);
        assert!(run.steps(60) > 0, "seed {seed}: writes stop");
        run.check();
    }
}

/// Writes continue if only a restarted replica, and not the supervisor, can reach the primary.
#[test]
fn a_replica_that_was_restarted_listens_to_a_primary_that_others_do_not_reach() {
    for seed in 1..=SEEDS {
        let mut run = Run::new(seed, ANYWHERE);
        assert!(run.steps(100) > 0);
        let primary = run.world.primary;
        let other = (primary + 1) % ANYWHERE.len();
        for at in (0..ANYWHERE.len()).filter(|at| *at != primary && *at != other) {
            run.world.servers[at].cut_from = Some(primary);
        }
        run.world.unseen = Some(primary);
        run.world.kill(other);
        run.world.start_all();
        run.steps(20);
        assert!(run.steps(60) > 0, "seed {seed}: writes stop");
        run.check();
    }
}

/// Half of the servers are lost at once, with or without the primary.
#[test]
fn a_zone_that_is_lost_takes_nothing_with_it() {
    for seed in 1..=SEEDS {
        for with_primary in [true, false] {
            let mut run = Run::new(seed, TWO_ZONES);
            assert!(run.steps(100) > 0);
            let primary = run.world.primary;
            assert_eq!(run.world.distant, Some(primary), "seed {seed}: those near it acknowledge");
            let zone = run.world.zones[primary];
            run.world.kill_zone(if with_primary { zone } else { 3 - zone });
            run.steps(60);
            assert_eq!(run.world.primary != primary, with_primary, "seed {seed}");
            assert!(run.steps(60) > 0, "seed {seed}: writes stop");
            run.check();
            // The survivors may fail too: nothing waits for the servers that were lost earlier.
            run.world.start_all();
            assert!(run.steps(100) > 0, "seed {seed}: no peace");
            run.check();
        }
    }
}
