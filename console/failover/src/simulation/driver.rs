//! The simulated catalog, supervisors and operator. They execute the state machine's commands as
//! the real drivers do, and may crash between any two.

use super::{
    oracle::Oracle,
    world::{Disk, Server, World, address, history},
};
use crate::{
    candidates::{Candidate, choose, choose_by_force, possible_losses},
    group::{Command, FailoverLimits, GroupState},
    probe::{ServerProbe, ShardProbe},
    record::{GroupRecord, PrimaryState, Promotion},
};
use shardline_admin::server::place;
use shardline_model::{
    catalog::ServerAddress,
    id::Epoch,
    sql::kill_connection,
    supervision::{FailoverPolicy, Handover, HandoverKind},
};
use std::time::{Duration, Instant};

const TICK: Duration = Duration::from_millis(500);

/// A fault of the product that the simulation must detect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Bug {
    /// Statements are cancelled with a plain `KILL`.
    HardKill,
    /// A restarted primary serves unverified, and a replica with more is rebuilt without saving.
    TrustsRestartedPrimary,
}

pub(super) struct Run {
    pub(super) world: World,
    pub(super) oracle: Oracle,
    pub(super) bug: Option<Bug>,
    pub(super) primary: usize,
    /// The primary for which the catalog records cross-zone acknowledgement.
    pub(super) distant: Option<usize>,
    pub(super) promotions: u64,
    pub(super) forced: u64,
    /// Whether to print faults and commands.
    pub(super) traces: bool,
    handover: Option<Handover>,
    record: GroupRecord,
    group: GroupState,
    now: Instant,
}

fn supervisor() -> GroupState {
    GroupState::new(FailoverLimits { failovers_max: 1_000, ..FailoverLimits::default() })
}

fn index(address: &ServerAddress) -> usize {
    usize::from(address.port) - 1
}

impl Run {
    pub(super) fn new(seed: u64, zones: &'static [u8]) -> Self {
        Run {
            world: World::new(seed, zones),
            oracle: Oracle::default(),
            bug: None,
            primary: 0,
            distant: None,
            promotions: 0,
            forced: 0,
            traces: false,
            handover: None,
            record: GroupRecord::default(),
            group: supervisor(),
            now: Instant::now(),
        }
    }

    /// A supervisor that has observed nothing takes over.
    pub(super) fn replace_supervisor(&mut self) {
        self.group = supervisor();
    }

    /// Injects or heals one random fault.
    pub(super) fn fault(&mut self) {
        let world = &mut self.world;
        let any = world.below(world.servers.len());
        let at = if world.below(2) == 0 { self.primary } else { any };
        let fault = world.below(30);
        if self.traces {
            println!("fault {fault} of s:{}, with s:{}", at + 1, any + 1);
        }
        match fault {
            0..=1 => world.crash(at),
            2 => {
                let faulty = (world.below(3) == 0).then_some(at);
                world.cut_power(world.zones[at], faulty);
                self.replace_supervisor();
            }
            3 => world.blank_disk(at),
            4 => world.restore_image(at),
            5..=7 => world.take_image(at),
            8 => world.servers[at].process.is_paused = true,
            9 => world.unseen = Some(at),
            10..=11 => world.servers[any].cut_from = Some(self.primary),
            12..=15 if self.bug == Some(Bug::HardKill) => world.kill_commit(self.primary, "KILL 1"),
            12..=15 => world.kill_commit(self.primary, &kill_connection(1)),
            16 => self.replace_supervisor(),
            17 => self.force(None),
            // Long enough for every timeout.
            18 => self.now += Duration::from_secs(10),
            19..=23 => world.start(at),
            24..=25 => world.start_all(),
            _ => world.heal(),
        }
    }

    /// Runs `count` ticks and returns the number of commits that were acknowledged.
    pub(super) fn steps(&mut self, count: u32) -> usize {
        let before = self.world.acknowledged.len();
        (0..count).for_each(|_| self.step());
        self.world.acknowledged.len() - before
    }

    fn step(&mut self) {
        self.now += TICK;
        if self.bug == Some(Bug::TrustsRestartedPrimary) {
            self.trust_restarted_primary();
        }
        let probe = self.probe();
        for command in self.group.step(self.now, &probe, self.handover, FailoverPolicy::Auto) {
            if self.world.below(50) == 0 {
                self.replace_supervisor();
                break;
            }
            if self.traces {
                self.trace(&command);
            }
            self.execute(&probe, command);
        }
        for _ in 0..3 {
            // Proxies write only to the catalog's primary, and never during a handover.
            self.world.work(self.handover.is_none().then_some(self.primary));
        }
    }

    fn trace(&self, command: &Command) {
        match command {
            Command::Store(record) => println!("{}", serde_json::json!(record)),
            command => println!("{command:?}"),
        }
        let last = |it: &Server| {
            (history(it.disk.all()).to_string(), it.disk.all().next_back().map(|one| one.id))
        };
        let disks = Vec::from_iter(self.world.servers.iter().map(last));
        println!("  disks {disks:?}, violations {:?}", self.oracle.violations);
    }

    fn trust_restarted_primary(&mut self) {
        let status = self.world.status(self.primary);
        if self.world.is_reachable(self.primary) && status.read_only {
            self.record = self.current_record();
            self.record.state = PrimaryState::Verified;
            let server = self.record.server_mut(&place(&address(self.primary)));
            server.instance = status.instance;
            server.position = status.history;
            self.lead();
        }
    }

    fn probe(&self) -> ShardProbe {
        let replicas = (0..self.world.servers.len()).filter(|at| *at != self.primary);
        ShardProbe {
            primary: self.world.probe(self.primary, self.primary),
            replicas: replicas.map(|at| self.world.probe(at, self.primary)).collect(),
            distant: self.distant == Some(self.primary),
            record: self.record.clone(),
        }
    }

    fn current_record(&self) -> GroupRecord {
        let ShardProbe { primary, replicas, mut record, .. } = self.probe();
        record.set_topology(&primary.place(), replicas.iter().map(ServerProbe::place).collect());
        record
    }

    fn execute(&mut self, probe: &ShardProbe, command: Command) {
        match command {
            Command::Note(..) => {}
            Command::Store(record) => {
                self.record = *record;
                if probe
                    .primary
                    .status()
                    .is_some_and(|it| it.read_only && self.record.is_verified(it))
                {
                    self.oracle.check_primary(&self.world, self.primary);
                }
            }
            Command::AssignIdentity(server) => self.world.assign_identity(index(&server)),
            Command::Fence => self.fence(self.primary),
            Command::Lead => self.lead(),
            Command::Drain(replica) => drop(self.drain(index(&replica))),
            Command::Follow(replica, acknowledges) => self.follow(index(&replica), acknowledges),
            Command::Listen(replica) => {
                if !self.world.servers[index(&replica)].process.applying {
                    self.discard_relay_log(index(&replica));
                }
                let process = &mut self.world.servers[index(&replica)].process;
                process.receiving = true;
                process.acknowledges = true;
            }
            Command::Acknowledge(replica, on) => {
                self.world.apply_relay_log(index(&replica));
                self.world.servers[index(&replica)].process.acknowledges = on;
                self.world.acknowledge(index(&replica));
            }
            Command::SetDistant(on) => self.distant = on.then_some(self.primary),
            Command::Rebuild(replica, _) => self.rebuild(index(&replica)),
            Command::BeginFailover(_) | Command::Promote => {
                let since = Epoch(self.world.next_id());
                self.handover.get_or_insert(Handover { kind: HandoverKind::Failover, since });
                let counted = self.group.counted(probe);
                let all: Vec<_> = counted.iter().map(|it| self.drain(index(it))).collect();
                if let Ok(chosen) = choose(&Vec::from_iter(&all)) {
                    self.promotions += 1;
                    self.install(chosen.promotion(self.group.record(), &all));
                }
            }
            Command::EndHandover => self.handover = None,
        }
    }

    fn lead(&mut self) {
        self.oracle.check_primary(&self.world, self.primary);
        let server = &mut self.world.servers[self.primary];
        server.disk.source = None;
        let process = &mut server.process;
        (process.receiving, process.applying, process.is_broken) = (false, false, false);
        (process.is_writable, process.is_demoted) = (true, false);
        self.world.apply_relay_log(self.primary);
    }

    fn fence(&mut self, at: usize) {
        let process = &mut self.world.servers[at].process;
        process.is_writable = false;
        process.waiting.clear();
    }

    fn drain(&mut self, at: usize) -> Candidate {
        self.fence(at);
        if self.world.servers[at].disk.source.is_some() {
            self.world.apply_relay_log(at);
            let process = &mut self.world.servers[at].process;
            (process.receiving, process.applying, process.is_demoted) = (false, true, true);
        }
        Candidate::new(place(&address(at)), self.world.status(at))
    }

    fn discard_relay_log(&mut self, at: usize) {
        let relay_log = std::mem::take(&mut self.world.servers[at].disk.relay_log);
        self.oracle.check_erasure(&self.world, &Disk { relay_log, ..Disk::default() });
    }

    fn follow(&mut self, at: usize, acknowledges: bool) {
        self.fence(at);
        self.discard_relay_log(at);
        let server = &mut self.world.servers[at];
        server.disk.source = Some(self.primary);
        let process = &mut server.process;
        (process.receiving, process.applying, process.is_demoted) = (true, true, true);
        (process.acknowledges, process.is_broken) = (acknowledges, false);
    }

    fn rebuild(&mut self, at: usize) {
        let name = self.drain(at).name;
        let mut record = self.current_record();
        let known = record.server(&name);
        let shared = known.shared_with(&self.world.status(self.primary).history);
        let erased = std::mem::take(&mut self.world.servers[at].disk);
        if self.bug != Some(Bug::TrustsRestartedPrimary) {
            let extra = erased
                .all()
                .skip_while(|one| !known.has_lost_data && shared.contains(&history([*one])));
            self.oracle.saved.extend(extra.map(|one| one.id));
        }
        self.oracle.check_erasure(&self.world, &erased);

        self.world.crash(at);
        self.world.start(at);
        record.forget_data(&name);
        self.record = record;
        self.follow(at, false);
    }

    fn index_of(&self, name: &str) -> usize {
        (0..self.world.servers.len()).find(|at| place(&address(*at)) == name).expect("a server")
    }

    fn install(&mut self, promotion: Promotion) {
        let new = self.index_of(&promotion.primary);
        self.oracle.check_primary(&self.world, new);
        self.distant = self.distant.filter(|primary| *primary == self.primary);
        // The proxies have closed their connections.
        self.world.servers[self.primary].process.waiting.iter_mut().for_each(|it| it.1 = false);
        self.record = self.current_record();
        if new == self.primary {
            self.record.begin_term(promotion.clone());
        } else {
            self.record.promotion = Some(promotion.clone());
        }
        self.primary = new;
        if self.world.below(4) == 0 {
            return self.replace_supervisor();
        }
        self.lead();
        promotion.followers.iter().for_each(|name| self.follow(self.index_of(name), true));
        self.handover = None;
    }

    /// Runs `shard switchover --force`, unless the primary serves.
    pub(super) fn force(&mut self, wanted: Option<usize>) {
        let probe = self.probe();
        let mut group = supervisor();
        group.remember(self.now, &probe);
        let record = group.record();
        if probe.primary.status().is_some_and(|primary| record.may_serve(primary)) {
            return;
        }
        let servers = probe.replicas.iter().chain([&probe.primary]);
        let responding = servers.filter(|it| it.status().is_some());
        let all: Vec<_> = responding.map(|it| self.drain(index(&it.address))).collect();
        let wanted = wanted.map(|at| place(&address(at)));
        let Ok(chosen) = choose_by_force(record, &all, wanted.as_deref()) else { return };
        if !possible_losses(&probe, record, &all, chosen).is_empty() {
            self.oracle.accept_losses(&self.world, self.index_of(&chosen.name));
        }
        self.forced += 1;
        self.record = self.current_record();
        self.record.add_findings(record);
        let new = self.index_of(&chosen.name);
        self.world.assign_identity(new);
        let instance = self.world.status(new).instance;
        self.install(Promotion { instance, ..chosen.promotion(record, &all) });
    }
}
