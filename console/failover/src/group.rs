//! The supervisor's state machine for one shard: decides whether the primary is dead, whether a
//! replica may be promoted, and how to reconfigure the servers. It does no I/O and reads no clock;
//! [`crate::watch`] probes the servers, steps it, and executes its commands.
//!
//! No acknowledged write is lost, because a replica is trusted only while it still has everything
//! it acknowledged: it was observed with all that the primary had one probe earlier, and has not
//! been restarted or stopped since (a restart discards received but unapplied events). Every
//! replica that may have acknowledged a write must be trusted, and the new primary must have all
//! their transactions.

mod cross_zone;

use crate::{
    gtid::GtidHistory,
    probe::{ProbeOutcome, Replication, ServerProbe, ServerStatus, ShardProbe},
};
use cross_zone::CrossZoneAck;
use shardline_admin::server::place;
use shardline_model::{
    catalog::ServerAddress,
    supervision::{FailoverPolicy, Handover, HandoverKind, NoteKind},
};
use std::{
    collections::{BTreeMap, VecDeque},
    time::{Duration, Instant},
};

/// Timeouts and limits for failure detection.
#[derive(Clone, Copy, Debug)]
pub struct FailoverLimits {
    /// Minimum number of consecutive failed probes before a primary can be declared dead.
    pub failures_min: u32,
    /// How long connections must have been refused or broken before it is declared dead.
    pub gone_after: Duration,
    /// How long it must have been unresponsive before it is declared dead.
    pub silent_after: Duration,
    /// Maximum number of automatic failovers of one shard within [`FailoverLimits::flapping_window`].
    pub failovers_max: usize,
    /// The period over which [`FailoverLimits::failovers_max`] is counted.
    pub flapping_window: Duration,
    /// Time after which an abandoned switchover is ended.
    pub switchover_max: Duration,
    /// How long commits wait for other zones before same-zone replicas may acknowledge.
    pub cross_zone_timeout: Duration,
}

impl Default for FailoverLimits {
    fn default() -> Self {
        FailoverLimits {
            failures_min: 3,
            gone_after: Duration::from_millis(500),
            silent_after: Duration::from_millis(1_500),
            failovers_max: 8,
            flapping_window: Duration::from_secs(300),
            switchover_max: Duration::from_secs(8),
            cross_zone_timeout: Duration::from_secs(5),
        }
    }
}

/// An action for the caller of [`GroupState::step`] to perform.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    /// Write a journal entry.
    Note(NoteKind, String),
    /// Make the primary writable and semi-synchronous, and stop any replication into it.
    Lead,
    /// Make a replica read-only and point it at the primary. The flag enables acknowledgement.
    Follow(ServerAddress, bool),
    /// Start the I/O thread of a restarted replica, so that it receives and acknowledges again.
    Listen(ServerAddress),
    /// Enable or disable acknowledgement on a replica.
    Acknowledge(ServerAddress, bool),
    /// Record in the catalog whether only replicas in other zones acknowledge.
    SetDistant(bool),
    /// Rebuild a replica, for the given reason.
    Rebuild(ServerAddress, String),
    /// Stop all traffic to the primary, which is dead for the given reason.
    BeginFailover(String),
    /// Promote a replica to primary.
    Promote,
    /// Resume traffic to the primary.
    EndHandover,
}

/// Whether the primary is alive.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The primary responds and can write.
    Alive,
    /// The primary is failing, but the evidence is not conclusive.
    Doubtful(String),
    /// The primary is dead, for the given reason.
    Dead(String),
}

/// State tracked for one replica.
#[derive(Clone, Copy, Debug)]
struct ReplicaState {
    /// It still has everything it acknowledged.
    trusted: bool,
    /// It may have acknowledged a write to this primary.
    acknowledges: bool,
    /// It has applied everything that the primary had one probe earlier.
    keeps_up: bool,
    /// It is not receiving. When it resumes, it may have discarded its unapplied relay log.
    deaf: bool,
    uptime_s: u64,
}

impl ReplicaState {
    /// A replica with no history, which may have acknowledged anything.
    const STRANGER: Self = ReplicaState {
        trusted: false,
        acknowledges: true,
        keeps_up: false,
        deaf: true,
        uptime_s: 0,
    };
}

/// The state machine of one shard's replica group.
#[derive(Clone, Debug)]
pub struct GroupState {
    rules: FailoverLimits,
    primary: Option<ServerAddress>,
    failing_since: Option<Instant>,
    failures: u32,
    members: BTreeMap<String, ReplicaState>,
    /// The primary's GTID history at its last successful probe.
    primary_had: Option<GtidHistory>,
    failovers: VecDeque<Instant>,
    handover_seen: Option<(Handover, Instant)>,
    distant: CrossZoneAck,
    /// The last journal entry on each topic, to suppress repeats.
    said: BTreeMap<String, String>,
}

impl GroupState {
    /// Creates a state machine with no observations.
    pub fn new(rules: FailoverLimits) -> Self {
        GroupState {
            rules,
            primary: None,
            failing_since: None,
            failures: 0,
            members: BTreeMap::new(),
            primary_had: None,
            failovers: VecDeque::new(),
            handover_seen: None,
            distant: CrossZoneAck::default(),
            said: BTreeMap::new(),
        }
    }

    /// Processes one probe and returns the commands to execute.
    pub fn step(
        &mut self,
        now: Instant,
        look: &ShardProbe,
        handover: Option<Handover>,
        policy: FailoverPolicy,
    ) -> Vec<Command> {
        self.remember(now, look);
        let verdict = self.verdict(now, look);
        let mut commands = Vec::new();
        match handover {
            Some(handover) => self.in_handover(now, look, handover, &mut commands),
            None => {
                self.handover_seen = None;
                match look.primary.working() {
                    Some(primary) => self.arrange(now, look, primary, &mut commands),
                    None => self.failing(now, look, verdict, policy, &mut commands),
                }
            }
        }
        for command in &commands {
            // A replica may acknowledge as soon as the command is issued.
            if let Command::Follow(replica, true)
            | Command::Listen(replica)
            | Command::Acknowledge(replica, true) = command
                && let Some(member) = self.members.get_mut(&place(replica))
            {
                member.acknowledges = true;
            }
        }
        commands
    }

    /// Records a promotion. Only the replicas in `told` can have acknowledged to the new primary.
    pub fn promoted(&mut self, now: Instant, new: &ServerAddress, told: &[ServerAddress]) {
        self.failovers.push_back(now);
        self.turn_to(new);
        for (place, member) in &mut self.members {
            member.acknowledges =
                told.iter().any(|address| shardline_admin::server::place(address) == *place);
        }
    }

    fn turn_to(&mut self, primary: &ServerAddress) {
        if let Some(old) = self.primary.replace(primary.clone()) {
            let old = place(&old);
            self.members.entry(old).or_insert(ReplicaState::STRANGER);
        }
        (self.failing_since, self.failures) = (None, 0);
        self.primary_had = None;
        self.distant = CrossZoneAck::default();
        self.members.remove(&place(primary));
        self.members.values_mut().for_each(|member| {
            (member.trusted, member.acknowledges) = (false, true);
        });
    }

    /// Records a probe without acting. A supervisor trusts only replicas that it has observed.
    pub fn remember(&mut self, now: Instant, look: &ShardProbe) {
        if self.primary.as_ref() != Some(&look.primary.address) {
            // Another process replaced the primary.
            self.turn_to(&look.primary.address);
        }
        match look.primary.working() {
            Some(_) => (self.failing_since, self.failures) = (None, 0),
            None => {
                self.failing_since.get_or_insert(now);
                self.failures += 1;
            }
        }
        let source = look.primary.place();
        for replica in &look.replicas {
            let member = self.members.entry(replica.place()).or_insert(ReplicaState::STRANGER);
            let Some(status) = replica.status() else {
                // If it restarts while unreachable, its uptime reveals that later.
                continue;
            };
            let follows = status.follows(&source);
            let restarted = status.uptime_s < member.uptime_s;
            member.uptime_s = status.uptime_s;
            member.acknowledges |= follows && status.acknowledges;
            let connected = status.replication.as_ref().is_some_and(|one| one.connected);
            let has_all = |had: &GtidHistory| status.received().contains(had);
            let caught_up = follows && connected && self.primary_had.as_ref().is_some_and(has_all);
            // A promotion candidate stops receiving but keeps applying its relay log.
            let keeps = if follows { !member.deaf } else { status.applies(&source) };
            member.trusted = !restarted && (caught_up || (member.trusted && keeps));
            member.deaf = !follows;
            let has_applied = |had: &GtidHistory| status.history.contains(had);
            member.keeps_up = follows && self.primary_had.as_ref().is_some_and(has_applied);
        }
        let known: Vec<String> = look.replicas.iter().map(ServerProbe::place).collect();
        self.members.retain(|place, _| known.contains(place));
        if let Some(status) = look.primary.status() {
            self.primary_had = Some(status.history.clone());
        }
    }

    /// The primary is dead if its disk stays full, or neither we nor any replica can reach it.
    pub fn verdict(&self, now: Instant, look: &ShardProbe) -> Verdict {
        let since = self.failing_since.map_or(Duration::ZERO, |since| now - since);
        let is_early = |patience| self.failures < self.rules.failures_min || since < patience;
        let (reason, patience) = match &look.primary.answer {
            ProbeOutcome::Status(status) if !status.disk_full => return Verdict::Alive,
            ProbeOutcome::Status(_) | ProbeOutcome::Full(_) => {
                let reason = "its disk is full, and writes are waiting for space".to_owned();
                return match is_early(self.rules.silent_after) {
                    true => Verdict::Doubtful(reason),
                    // The primary reports this itself, so no witness is needed.
                    false => Verdict::Dead(reason),
                };
            }
            ProbeOutcome::Strange(reason) => {
                return Verdict::Doubtful(format!("unexpected response: {reason}"));
            }
            ProbeOutcome::Gone(reason) => (reason, self.rules.gone_after),
            ProbeOutcome::Silent(reason) => (reason, self.rules.silent_after),
        };
        if is_early(patience) {
            return Verdict::Doubtful(reason.clone());
        }
        let source = look.primary.place();
        let of_source = |seen: &ServerProbe| -> Option<Replication> {
            let replication = seen.status()?.replication.clone()?;
            (replication.source == source && replication.receiving).then_some(replication)
        };
        let witnesses: Vec<Replication> = look.replicas.iter().filter_map(of_source).collect();
        if witnesses.is_empty() {
            return Verdict::Doubtful(format!("{reason}; no replica can confirm that it is down"));
        }
        let connected = witnesses.iter().filter(|one| one.connected).count();
        if connected > 0 {
            return Verdict::Doubtful(format!(
                "{reason}; but {connected} of its replicas are still connected to it"
            ));
        }
        Verdict::Dead(format!("{reason}; its replicas cannot reach it either"))
    }

    fn in_handover(
        &mut self,
        now: Instant,
        look: &ShardProbe,
        handover: Handover,
        commands: &mut Vec<Command>,
    ) {
        let (_, first) = match self.handover_seen {
            Some((seen, at)) if seen == handover => (seen, at),
            Some(_) | None => *self.handover_seen.insert((handover, now)),
        };
        let waits = match handover.kind {
            HandoverKind::Switchover => now - first < self.rules.switchover_max,
            HandoverKind::Failover => false,
        };
        if waits {
            return;
        }
        if look.primary.working().is_some() {
            let kind = handover.kind;
            let text = format!("{} is responding; ending the {kind}", look.primary.place());
            self.note_once("handover", NoteKind::Decided, text, commands);
            commands.extend([Command::Lead, Command::EndHandover]);
            return;
        }
        match self.check_promotable(look) {
            Ok(()) => commands.push(Command::Promote),
            Err(refusal) => self.note_once("failover", NoteKind::Refused, refusal, commands),
        }
    }

    /// With a healthy primary, reconciles each server with its role in the catalog.
    fn arrange(
        &mut self,
        now: Instant,
        look: &ShardProbe,
        primary: &ServerStatus,
        commands: &mut Vec<Command>,
    ) {
        self.said.remove("failover");
        self.said.remove("verdict");
        let leads = !primary.read_only
            && primary.replication.is_none()
            && primary.semi_sync
            && primary.waits_for_replica;
        if leads {
            self.said.remove("lead");
        } else {
            let wrong = if primary.replication.is_some() {
                "replicates from another server"
            } else if primary.read_only {
                "is read-only"
            } else {
                "does not wait for replica acknowledgements"
            };
            let text = format!("primary {} {wrong}; reconfiguring it", look.primary.place());
            self.note_once("lead", NoteKind::Seen, text, commands);
            commands.push(Command::Lead);
        }
        let source = look.primary.place();
        for replica in &look.replicas {
            let topic = format!("replica {}", replica.place());
            let silent = look.distant && replica.near;
            // Only an acknowledging replica accepts back its own lost transactions.
            let lacks_own =
                |status: &ServerStatus| primary.history.has_more_of(status.writer, &status.history);
            let follow = || match replica.status() {
                Some(status) if silent && lacks_own(status) => Command::SetDistant(false),
                _ => Command::Follow(replica.address.clone(), !silent),
            };
            let Some(status) = replica.status() else {
                let reason = replica.trouble().unwrap_or_default();
                let text = format!("replica {} is not responding: {reason}", replica.place());
                self.note_once(&topic, NoteKind::Seen, text, commands);
                continue;
            };
            let broken =
                status.replication.as_ref().filter(|one| one.broken && one.source == source);
            if let Some(broken) = broken {
                let error = broken.error.clone().unwrap_or_default();
                commands.push(Command::Rebuild(replica.address.clone(), error));
            } else if status.follows(&source) {
                self.said.remove(&topic);
                if status.semi_sync || !status.read_only {
                    commands.push(follow());
                }
            } else if let Some(gtid) = status.history.missing_in(&primary.history) {
                let why =
                    format!("it has unacknowledged transaction {gtid}, which the primary lacks");
                commands.push(Command::Rebuild(replica.address.clone(), why));
            } else {
                commands.push(follow());
            }
        }
        let (patience, members) = (self.rules.cross_zone_timeout, &self.members);
        let known = |seen: &ServerProbe| members.get(&seen.place());
        let trusted = |seen: &ServerProbe| known(seen).is_some_and(|one| one.trusted);
        let wanted = self.distant.arrange(now, look, primary, patience, trusted);
        let late = |address: &ServerAddress| {
            members.get(&place(address)).is_none_or(|member| !member.keeps_up)
        };
        // Defer the change for a lagging replica, which must apply its relay log first.
        let wanted = wanted.into_iter().filter(
            |command| !matches!(command, Command::Acknowledge(replica, _) if late(replica)),
        );
        commands.extend(wanted);
    }

    fn failing(
        &mut self,
        now: Instant,
        look: &ShardProbe,
        verdict: Verdict,
        policy: FailoverPolicy,
        commands: &mut Vec<Command>,
    ) {
        let place = look.primary.place();
        if self.failures >= self.rules.failures_min {
            commands.extend(restart_io_threads(look));
        }
        let reason = match verdict {
            Verdict::Alive => return,
            Verdict::Doubtful(reason) => {
                if self.failures == self.rules.failures_min {
                    let text = format!("primary {place} is not responding: {reason}");
                    self.note_once("verdict", NoteKind::Seen, text, commands);
                }
                return;
            }
            Verdict::Dead(reason) => reason,
        };
        let text = format!("primary {place} is down: {reason}");
        self.note_once("verdict", NoteKind::Seen, text, commands);
        let refusal = match policy {
            FailoverPolicy::Off => {
                Some("failover is off; enable it with shardline shard failover auto".to_owned())
            }
            FailoverPolicy::Auto | FailoverPolicy::Suggest => {
                self.check_promotable(look).err().or_else(|| self.flapping(now))
            }
        };
        match (refusal, policy) {
            (Some(refusal), _) => self.note_once("failover", NoteKind::Refused, refusal, commands),
            (None, FailoverPolicy::Auto) => {
                let text = format!("starting failover from {place}");
                self.note_once("failover", NoteKind::Decided, text, commands);
                commands.push(Command::BeginFailover(reason));
            }
            (None, FailoverPolicy::Suggest | FailoverPolicy::Off) => {
                let text =
                    "a replica can be promoted, but the policy is suggest; run shardline shard \
                     failover auto, or bring the primary back online"
                        .to_owned();
                self.note_once("failover", NoteKind::Decided, text, commands);
            }
        }
    }

    /// The replicas that may have acknowledged a write. The new primary must be one of them.
    pub fn counted(&self, look: &ShardProbe) -> Vec<ServerAddress> {
        let counted = look.replicas.iter().filter(|seen| self.counts(look, seen));
        counted.map(|seen| seen.address.clone()).collect()
    }

    fn counts(&self, look: &ShardProbe, seen: &ServerProbe) -> bool {
        let silent = look.distant && seen.near;
        !silent && self.members.get(&seen.place()).is_none_or(|member| member.acknowledges)
    }

    /// Checks that every replica that may have acknowledged a write still has it.
    ///
    /// # Errors
    /// Promotion is unsafe; the message gives the reason and the remedy.
    pub fn check_promotable(&self, look: &ShardProbe) -> Result<(), String> {
        let mut any = false;
        for replica in &look.replicas {
            let place = replica.place();
            let member = self.members.get(&place);
            if !self.counts(look, replica) {
                continue;
            }
            if let Some(reason) = replica.trouble() {
                return Err(format!(
                    "cannot promote a replica: {place} is not responding ({reason}) and may hold \
                     the only copy of acknowledged writes; bring it or the primary back online"
                ));
            }
            if !member.is_some_and(|member| member.trusted) {
                return Err(format!(
                    "cannot promote a replica: {place} may have lost writes that it \
                     acknowledged, because it was restarted or stopped and had not caught up; \
                     bring the primary back online"
                ));
            }
            any = true;
        }
        match any {
            true => Ok(()),
            false => {
                Err("cannot promote a replica: none has acknowledged a write; bring the primary \
                     back online"
                    .to_owned())
            }
        }
    }

    fn flapping(&mut self, now: Instant) -> Option<String> {
        let window = self.rules.flapping_window;
        while self.failovers.front().is_some_and(|at| now - *at > window) {
            self.failovers.pop_front();
        }
        let many = self.failovers.len() >= self.rules.failovers_max;
        many.then(|| {
            format!(
                "cannot promote a replica: the primary was replaced {} times within {} s, which \
                 suggests another fault; check the shard's servers, then run shardline shard \
                 switchover or wait",
                self.failovers.len(),
                window.as_secs()
            )
        })
    }

    /// Emits a journal entry unless it repeats the last one on `topic`.
    fn note_once(
        &mut self,
        topic: &str,
        kind: NoteKind,
        text: String,
        commands: &mut Vec<Command>,
    ) {
        if self.said.get(topic) != Some(&text) {
            self.said.insert(topic.to_owned(), text.clone());
            commands.push(Command::Note(kind, text));
        }
    }
}

/// Restarts stopped I/O threads, as left by a replica restart. Those replicas may be the only ones
/// that can reach the primary; if so, its commits resume and it is known to be alive.
fn restart_io_threads(look: &ShardProbe) -> impl Iterator<Item = Command> {
    let source = look.primary.place();
    let is_deaf = move |seen: &&ServerProbe| {
        let silent = look.distant && seen.near;
        let replication = seen.status().and_then(|status| status.replication.as_ref());
        !silent
            && replication.is_some_and(|one| {
                one.source == source && one.by_gtid && !one.receiving && one.error.is_none()
            })
    };
    look.replicas.iter().filter(is_deaf).map(|seen| Command::Listen(seen.address.clone()))
}

/// Chooses the first replica whose history contains those of all the others.
///
/// # Errors
/// No replica qualifies; the message lists each history and the remedy.
pub fn choose(histories: &[(ServerAddress, GtidHistory)]) -> Result<ServerAddress, String> {
    let all = || histories.iter();
    let complete = all().find(|(_, history)| all().all(|(_, other)| history.contains(other)));
    if let Some((address, _)) = complete {
        return Ok(address.clone());
    }
    let listed: Vec<String> =
        all().map(|(address, history)| format!("{} has {history}", place(address))).collect();
    Err(format!(
        "cannot promote a replica: none has all transactions of the others ({}); bring the \
         primary back online, or remove the diverged replicas with shardline shard remove-replica",
        listed.join("; ")
    ))
}

#[cfg(test)]
mod tests;
