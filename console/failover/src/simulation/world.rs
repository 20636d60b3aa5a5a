//! Simulated MariaDB servers with disks, semisynchronous replication and clients. A transaction has
//! a unique id beside its GTID, which a server that has lost history uses again.

use crate::{
    gtid::{GtidHistory, GtidOrigin},
    probe::{ProbeOutcome, Replication, ServerInstance, ServerProbe, ServerStatus},
};
use shardline_admin::server::place;
use shardline_model::catalog::ServerAddress;
use std::collections::BTreeSet;

/// While this many commits wait, no further one reaches the binary log.
const WAITING_MAX: usize = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Transaction {
    pub(super) id: u64,
    origin: u32,
    number: u64,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Disk {
    pub(super) identity: Option<u64>,
    pub(super) stamp: u64,
    pub(super) log: Vec<Transaction>,
    pub(super) relay_log: Vec<Transaction>,
    pub(super) source: Option<usize>,
}

impl Disk {
    pub(super) fn all(&self) -> impl DoubleEndedIterator<Item = &Transaction> {
        self.log.iter().chain(&self.relay_log)
    }

    pub(super) fn holds(&self, id: u64) -> bool {
        self.all().any(|one| one.id == id)
    }
}

/// What a server forgets when it crashes.
#[derive(Clone, Debug, Default)]
pub(super) struct Process {
    /// Unique to each start; 0 while the server is down.
    pub(super) started: u64,
    pub(super) is_paused: bool,
    pub(super) is_writable: bool,
    pub(super) is_demoted: bool,
    pub(super) receiving: bool,
    pub(super) applying: bool,
    pub(super) acknowledges: bool,
    pub(super) is_broken: bool,
    /// The commits that wait for a replica, and whether each still has a client.
    pub(super) waiting: Vec<(Transaction, bool)>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Server {
    pub(super) disk: Disk,
    pub(super) process: Process,
    /// An earlier state of the disk.
    image: Disk,
    /// The server that this one cannot reach.
    pub(super) cut_from: Option<usize>,
}

#[derive(Debug, Default)]
pub(super) struct World {
    random: u64,
    last_id: u64,
    pub(super) zones: &'static [u8],
    pub(super) servers: Vec<Server>,
    /// The server that the supervisor cannot reach.
    pub(super) unseen: Option<usize>,
    pub(super) syncs_relay_logs: bool,
    pub(super) loses_acknowledgements: bool,
    /// The commits whose clients got OK.
    pub(super) acknowledged: BTreeSet<u64>,
    /// The transactions of which a disk fault has destroyed a copy.
    pub(super) damaged: BTreeSet<u64>,
}

pub(super) fn address(at: usize) -> ServerAddress {
    ServerAddress { host: "s".to_owned(), port: at as u16 + 1, socket: None }
}

pub(super) fn history<'a>(all: impl IntoIterator<Item = &'a Transaction>) -> GtidHistory {
    let mut history = GtidHistory::default();
    all.into_iter().for_each(|one| history.add(0, one.origin, one.number));
    history
}

impl World {
    pub(super) fn new(seed: u64, zones: &'static [u8]) -> Self {
        let random = seed.wrapping_mul(0x9E37_79B9_7F4A_7C15) | 1;
        let servers = vec![Server::default(); zones.len()];
        let mut world = World { random, zones, servers, ..World::default() };
        world.start_all();
        world
    }

    pub(super) fn below(&mut self, limit: usize) -> usize {
        self.random ^= self.random << 13;
        self.random ^= self.random >> 7;
        self.random ^= self.random << 17;
        (self.random >> 8) as usize % limit
    }

    pub(super) fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    fn runs(&self, at: usize) -> bool {
        let process = &self.servers[at].process;
        process.started != 0 && !process.is_paused
    }

    pub(super) fn is_reachable(&self, at: usize) -> bool {
        self.runs(at) && self.unseen != Some(at)
    }

    fn connected_source(&self, at: usize) -> Option<usize> {
        let server = &self.servers[at];
        let source = server.disk.source.filter(|_| self.runs(at) && server.process.receiving)?;
        (self.runs(source) && server.cut_from != Some(source)).then_some(source)
    }

    pub(super) fn assign_identity(&mut self, at: usize) {
        let identity = self.next_id();
        let Server { disk, process, .. } = &mut self.servers[at];
        disk.identity.get_or_insert(identity);
        disk.stamp = process.started;
    }

    pub(super) fn crash(&mut self, at: usize) {
        self.servers[at].process = Process::default();
    }

    /// Crashes a server, whose disk then has other contents.
    fn damage(&mut self, at: usize, disk: Disk) {
        self.crash(at);
        let lost = self.servers[at].disk.all().filter(|one| !disk.holds(one.id));
        self.damaged.extend(lost.map(|one| one.id));
        self.servers[at].disk = disk;
    }

    pub(super) fn blank_disk(&mut self, at: usize) {
        self.damage(at, Disk::default());
    }

    pub(super) fn take_image(&mut self, at: usize) {
        self.servers[at].image = self.servers[at].disk.clone();
    }

    pub(super) fn restore_image(&mut self, at: usize) {
        self.damage(at, self.servers[at].image.clone());
    }

    /// Crashes a zone's servers. They lose unsynced writes; a faulty disk loses synced ones too.
    pub(super) fn cut_power(&mut self, zone: u8, faulty: Option<usize>) {
        let zones = self.zones;
        for at in (0..zones.len()).filter(|at| zones[*at] == zone) {
            let mut disk = self.servers[at].disk.clone();
            if faulty == Some(at) {
                disk.relay_log.clear();
                disk.log.truncate(disk.log.len().saturating_sub(self.below(3)));
            } else if !self.syncs_relay_logs {
                disk.relay_log.truncate(self.below(disk.relay_log.len() + 1));
            }
            self.damage(at, disk);
        }
    }

    pub(super) fn start(&mut self, at: usize) {
        if self.servers[at].process.started == 0 {
            self.servers[at].process = Process { started: self.next_id(), ..Process::default() };
        }
    }

    pub(super) fn start_all(&mut self) {
        (0..self.servers.len()).for_each(|at| self.start(at));
    }

    pub(super) fn heal(&mut self) {
        self.unseen = None;
        for server in &mut self.servers {
            server.process.is_paused = false;
            server.cut_from = None;
        }
        self.start_all();
    }

    /// Runs a `KILL` statement on the leader of the waiting commit group.
    pub(super) fn kill_commit(&mut self, at: usize, statement: &str) {
        let Some((_, has_client)) = self.servers[at].process.waiting.first_mut() else { return };
        *has_client = false;
        if !statement.contains("SOFT") {
            self.release(at, u64::MAX);
        }
    }

    /// Ends the wait of the commits up to a sequence number.
    fn release(&mut self, at: usize, number: u64) {
        let waiting = &mut self.servers[at].process.waiting;
        let released = waiting.extract_if(.., |(one, _)| one.number <= number);
        self.acknowledged.extend(released.filter(|it| it.1).map(|(one, _)| one.id));
    }

    /// Acknowledges everything that a replica has received.
    pub(super) fn acknowledge(&mut self, at: usize) {
        let server = &self.servers[at];
        if let Some(source) = self.connected_source(at).filter(|_| server.process.acknowledges)
            && let Some(last) = server.disk.relay_log.last().or(server.disk.log.last())
        {
            self.release(source, last.number);
        }
    }

    pub(super) fn apply_relay_log(&mut self, at: usize) {
        let Disk { log, relay_log, .. } = &mut self.servers[at].disk;
        log.append(relay_log);
    }

    /// A client may write to `primary`, and the replicas may receive and apply.
    pub(super) fn work(&mut self, primary: Option<usize>) {
        if let Some(at) = primary.filter(|at| self.runs(*at))
            && self.below(5) == 0
        {
            let id = self.next_id();
            let Server { disk, process, .. } = &mut self.servers[at];
            if process.is_writable && process.waiting.len() < WAITING_MAX {
                let number = disk.log.last().map_or(1, |last| last.number + 1);
                let transaction = Transaction { id, origin: at as u32 + 1, number };
                disk.log.push(transaction);
                process.waiting.push((transaction, true));
            }
        }
        for at in 0..self.servers.len() {
            if let Some(source) = self.connected_source(at)
                && self.below(3) == 0
            {
                self.receive(at, source);
            }
            if self.runs(at) && self.servers[at].process.applying && self.below(5) == 0 {
                self.apply_relay_log(at);
            }
        }
    }

    fn receive(&mut self, at: usize, source: usize) {
        let log = &self.servers[source].disk.log;
        let next = self.servers[at].disk.all().next_back().map_or(Some(0), |last| {
            let same = |one: &Transaction| (one.origin, one.number) == (last.origin, last.number);
            log.iter().rposition(same).map(|found| found + 1)
        });
        let fresh = next.map(|next| Vec::from_iter(log[next..].iter().copied().take(8)));
        let server = &mut self.servers[at];
        let Some(fresh) = fresh else {
            server.process.receiving = false;
            server.process.is_broken = true;
            return;
        };
        server.disk.relay_log.extend(&fresh);
        let is_lost = self.loses_acknowledgements && self.below(5) == 0;
        if !fresh.is_empty() && !is_lost {
            self.acknowledge(at);
        }
    }

    pub(super) fn status(&self, at: usize) -> ServerStatus {
        let Server { disk, process, .. } = &self.servers[at];
        let is_running = process.receiving || process.applying;
        let replication = disk.source.map(|source| Replication {
            source: place(&address(source)),
            connected: self.connected_source(at).is_some(),
            receiving: process.receiving,
            applying: process.applying,
            by_gtid: true,
            received: history(disk.relay_log.last().filter(|_| is_running)),
            broken: process.is_broken,
            ..Replication::default()
        });
        let identity = disk.identity.map(|identity| identity.to_string());
        ServerStatus {
            writer: GtidOrigin::Number(at as u32 + 1),
            instance: ServerInstance {
                identity,
                started_unix_s: process.started,
                stamp_unix_s: disk.stamp,
            },
            durable_relay_log: self.syncs_relay_logs,
            has_waiting_commit: !process.waiting.is_empty(),
            read_only: !process.is_writable,
            waits_for_replica: true,
            semi_sync: !process.is_demoted,
            acknowledges: process.acknowledges,
            history: history(&disk.log),
            replication,
            ..ServerStatus::default()
        }
    }

    pub(super) fn probe(&self, at: usize, primary: usize) -> ServerProbe {
        let answer = if self.servers[at].process.started == 0 {
            ProbeOutcome::Gone("refused".to_owned())
        } else if self.is_reachable(at) {
            ProbeOutcome::Status(Box::new(self.status(at)))
        } else {
            ProbeOutcome::Silent("no response".to_owned())
        };
        let zone = self.zones[primary];
        let spans_zones = self.zones.iter().any(|other| *other != zone);
        let near = at != primary && spans_zones && self.zones[at] == zone;
        ServerProbe { address: address(at), answer, near }
    }
}
