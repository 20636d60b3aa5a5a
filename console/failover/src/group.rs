//! The supervisor's state machine for one shard: decides whether the primary is dead, whether a
//! replica may be promoted, and how to reconfigure the servers. It does no I/O and reads no clock;
//! [`crate::watch`] probes the servers, steps it, and executes its commands.
//!
//! No acknowledged write is lost, because a replica is trusted only while it still has everything
//! it acknowledged. Every replica that may have acknowledged a write must be trusted, and the new
//! primary must have all their transactions. No replica is repointed or rebuilt unless the
//! primary's running process has been verified against the catalog's record and the replicas.

mod cross_zone;
pub(crate) mod history;
mod replica;

use crate::{
    gtid::GtidHistory,
    probe::{ProbeOutcome, Replication, ServerProbe, ServerStatus, ShardProbe, Skips},
    record::{GroupRecord, PrimaryState},
};
use cross_zone::CrossZoneAck;
use history::HistoryTracker;
use shardline_admin::server::place;
use shardline_model::{
    catalog::ServerAddress,
    supervision::{FailoverPolicy, Handover, HandoverKind, NoteKind},
};
use std::{
    collections::{BTreeMap, BTreeSet, VecDeque, btree_map::Entry},
    time::{Duration, Instant},
};

/// How long a commit may wait for a replica that has it, before the acknowledgement counts as lost.
const ACKNOWLEDGEMENT_TIMEOUT: Duration = Duration::from_secs(2);
/// Interval between attempts to stamp a server. One that keeps failing is used without.
const STAMP_RETRY: Duration = Duration::from_secs(3);
/// How a refusal to promote ends.
const REMEDY: &str = "or see what may be lost with shardline shard switchover --force --dry-run";
/// The events after which a replica must catch up before it is trusted again.
pub(crate) const CAUSES_OF_LAG: &str =
    "a restart, a change of replication or a pause of semisynchronous replication";
const OUTSIDER: &str =
    "a semisynchronous replica outside the shard may have the only copy of a commit";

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
    /// Store the record in the catalog. If that fails, the later commands must not run.
    Store(Box<GroupRecord>),
    /// Give a server a data identity, and stamp it with its current run.
    AssignIdentity(ServerAddress),
    /// End all writes to a primary that has lost history.
    Fence,
    /// Make a replica stop receiving, and apply everything that it has.
    Drain(ServerAddress),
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

/// The state machine of one shard's replica group.
#[derive(Clone, Debug)]
pub struct GroupState {
    rules: FailoverLimits,
    primary: Option<ServerAddress>,
    failing_since: Option<Instant>,
    failures: u32,
    history: HistoryTracker,
    /// The replicas that have applied everything that the primary had one probe earlier.
    keeping_up: BTreeSet<String>,
    /// Since when a commit has been waiting while the primary's history stood still.
    stalled_since: Option<Instant>,
    /// The recent attempts to stamp a server, by its name and start time.
    stamped: BTreeMap<(String, u64), Instant>,
    has_just_stamped: bool,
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
            history: HistoryTracker::default(),
            keeping_up: BTreeSet::new(),
            stalled_since: None,
            stamped: BTreeMap::new(),
            has_just_stamped: false,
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
            _ if self.assign_identities(now, look, handover, &mut commands) => {}
            Some(handover) => self.in_handover(now, look, handover, &mut commands),
            None => {
                self.handover_seen = None;
                self.history.record.promotion = None;
                match self.history.serving(look) {
                    Some(primary) => self.arrange(now, look, primary, &mut commands),
                    None => self.failing(now, look, verdict, policy, &mut commands),
                }
            }
        }
        if commands.iter().any(|it| matches!(it, Command::BeginFailover(_) | Command::Promote)) {
            // A promotion drains its candidates, and expects them as they were probed.
            commands.retain(|command| !matches!(command, Command::Drain(_)));
        }
        for command in &commands {
            // A replica may acknowledge, or discard its relay log, as soon as the command is issued.
            if let Command::Follow(replica, true)
            | Command::Listen(replica)
            | Command::Acknowledge(replica, true) = command
            {
                let server = self.history.record.server_mut(&place(replica));
                server.acknowledges_to.insert(look.primary.place());
            }
            if let Command::Follow(replica, _) | Command::Rebuild(replica, _) = command {
                self.history.distrust(&place(replica));
            }
        }
        if self.history.must_store(now) {
            commands.insert(0, Command::Store(Box::new(self.record().clone())));
        }
        commands
    }

    /// Has new runs stamped, and returns whether it did. All else then waits for the next probe,
    /// so that the record has a stamp before the server gets new transactions.
    fn assign_identities(
        &mut self,
        now: Instant,
        look: &ShardProbe,
        handover: Option<Handover>,
        commands: &mut Vec<Command>,
    ) -> bool {
        let is_switching = handover.is_some_and(|it| it.kind == HandoverKind::Switchover);
        // However long a failing attempt takes, every other step is free for the rest.
        if std::mem::take(&mut self.has_just_stamped)
            || is_switching
            || self.history.serving(look).is_none()
        {
            return false;
        }
        self.stamped.retain(|_, at| now - *at < STAMP_RETRY);
        for server in look.replicas.iter().chain([&look.primary]) {
            if let Some(status) = server.status().filter(|status| status.needs_identity())
                && let Entry::Vacant(run) =
                    self.stamped.entry((server.place(), status.instance.started_unix_s))
            {
                run.insert(now);
                commands.push(Command::AssignIdentity(server.address.clone()));
            }
        }
        self.has_just_stamped = !commands.is_empty();
        self.has_just_stamped
    }

    /// The record of the servers, as of the last probe.
    pub fn record(&self) -> &GroupRecord {
        &self.history.record
    }

    /// Issues the current journal entries again, after a step whose commands did not run.
    pub fn repeat_notes(&mut self) {
        self.said.clear();
    }

    /// Counts an automatic failover.
    pub fn promoted(&mut self, now: Instant) {
        self.failovers.push_back(now);
    }

    /// Records a probe without acting.
    pub fn remember(&mut self, now: Instant, look: &ShardProbe) {
        if self.primary.as_ref() != Some(&look.primary.address) {
            self.primary = Some(look.primary.address.clone());
            (self.failing_since, self.failures) = (None, 0);
            self.primary_had = None;
            self.distant = CrossZoneAck::default();
        }
        match look.primary.working() {
            Some(_) => (self.failing_since, self.failures) = (None, 0),
            None => {
                self.failing_since.get_or_insert(now);
                self.failures += 1;
            }
        }
        self.history.observe(now, look);

        let Some(primary) = look.primary.status() else { return };
        let had = self.primary_had.replace(primary.history.clone());
        let keeps_up = |replica: &&ServerProbe| {
            replica.status().zip(had.as_ref()).is_some_and(|(it, had)| it.has_passed(had))
        };
        self.keeping_up = look.replicas.iter().filter(keeps_up).map(ServerProbe::place).collect();
        let is_stalled = primary.has_waiting_commit && had == self.primary_had;
        self.stalled_since = is_stalled.then(|| self.stalled_since.unwrap_or(now));
    }

    /// The primary is dead if it has lost history, its disk stays full, or neither we nor any
    /// replica can reach it.
    pub fn verdict(&self, now: Instant, look: &ShardProbe) -> Verdict {
        if let PrimaryState::Fenced(reason) = &self.record().state {
            return Verdict::Dead(reason.clone());
        }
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
        if self.history.serving(look).is_some() {
            let kind = handover.kind;
            let text = format!("{} is responding; ending the {kind}", look.primary.place());
            self.note_once("handover", NoteKind::Decided, text, commands);
            commands.extend([Command::Lead, Command::EndHandover]);
            return;
        }
        self.preserve(look, commands);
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
        self.said.remove("history");
        if self.history.has_outsider {
            let text = format!("{OUTSIDER}; make it asynchronous, or failover stays blocked");
            self.note_once("outsider", NoteKind::Seen, text, commands);
        } else {
            self.said.remove("outsider");
        }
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
        for replica in &look.replicas {
            let topic = format!("replica {}", replica.place());
            if let Some(reason) = replica.trouble() {
                let text = format!("{topic} is not responding: {reason}");
                self.note_once(&topic, NoteKind::Seen, text, commands);
            } else {
                self.said.remove(&topic);
                commands.extend(replica::reconcile(look, self.record(), replica, primary));
            }
        }
        let record = &self.history.record;
        if self.stalled_since.take_if(|since| now - *since >= ACKNOWLEDGEMENT_TIMEOUT).is_some() {
            let repeat = |replica| replica::repeat_acknowledgement(record, replica, primary);
            commands.extend(look.replicas.iter().find_map(repeat));
        }
        let trusted = |seen: &ServerProbe| record.server(&seen.place()).is_trusted;
        let wanted =
            self.distant.arrange(now, look, primary, self.rules.cross_zone_timeout, trusted);
        let late = |address: &ServerAddress| {
            let name = place(address);
            !self.keeping_up.contains(&name) || record.server(&name).fork.is_some()
        };
        let is_repointing = commands.iter().any(|it| matches!(it, Command::Follow(_, true)));
        let wanted = wanted.into_iter().filter(|command| match command {
            // A lagging replica must apply its relay log first.
            Command::Acknowledge(replica, _) => !late(replica),
            // A replica in the primary's zone may be about to acknowledge.
            Command::SetDistant(true) => !is_repointing,
            _ => true,
        });
        commands.extend(wanted);
    }

    /// While no primary serves, secures what the replicas have, and fences a primary that lacks it.
    fn preserve(&mut self, look: &ShardProbe, commands: &mut Vec<Command>) {
        if self.record().is_fenced()
            && look.primary.status().is_some_and(|status| !status.read_only)
        {
            commands.push(Command::Fence);
        }
        if let Some(problem) = self.record().problem() {
            self.note_once("history", NoteKind::Seen, problem, commands);
        }
        let preserve = |replica| replica::preserve(self.record(), replica);
        commands.extend(look.replicas.iter().filter_map(preserve));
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
        self.preserve(look, commands);
        let is_fenced = self.record().is_fenced();
        if self.failures >= self.rules.failures_min && !is_fenced {
            let listen = |replica| replica::listen(look, self.record(), replica);
            commands.extend(look.replicas.iter().filter_map(listen));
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
        if !is_fenced {
            let text = format!("primary {place} is down: {reason}");
            self.note_once("verdict", NoteKind::Seen, text, commands);
        }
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
        let counted = look.replicas.iter().filter(|seen| self.history.counts(look, seen));
        counted.map(|seen| seen.address.clone()).collect()
    }

    /// Checks that every replica that may have acknowledged a write still has it.
    ///
    /// # Errors
    /// Promotion is unsafe; the message gives the reason and the remedy.
    pub fn check_promotable(&self, look: &ShardProbe) -> Result<(), String> {
        if self.history.has_outsider {
            return Err(format!(
                "cannot promote a replica: {OUTSIDER}; bring the primary back online, {REMEDY}"
            ));
        }
        let mut any = false;
        for replica in &look.replicas {
            let place = replica.place();
            if !self.history.counts(look, replica) {
                continue;
            }
            if let Some(reason) = replica.trouble() {
                return Err(format!(
                    "cannot promote a replica: {place} is not responding ({reason}) and may hold \
                     the only copy of acknowledged writes; bring it or the primary back online, \
                     {REMEDY}"
                ));
            }
            if replica.status().is_some_and(ServerStatus::is_filtered) {
                return Err(format!(
                    "cannot promote a replica: {place} has a replication filter or does not log \
                     all updates, and may have skipped writes that it acknowledged; \
                     bring the primary back online, {REMEDY}"
                ));
            }
            if replica.status().is_some_and(|it| it.skips != Skips::None) {
                return Err(format!(
                    "cannot promote a replica: {place} may have skipped writes that it \
                     acknowledged; bring the primary back online, {REMEDY}"
                ));
            }
            let known = self.record().server(&place);
            if !known.is_trusted && known.fork.is_some() && !known.has_lost_data {
                return Err(format!(
                    "cannot promote a replica: {place} may have transactions that the primary \
                     lacks; bring the primary back online, {REMEDY}"
                ));
            }
            if !known.is_trusted || (known.has_restarted && !self.history.is_nothing_missing(look))
            {
                return Err(format!(
                    "cannot promote a replica: {place} may lack acknowledged commits, because it \
                     had not caught up since {CAUSES_OF_LAG}; \
                     bring the primary back online with its data, {REMEDY}"
                ));
            }
            any = true;
        }
        match any {
            true => Ok(()),
            false => Err(format!(
                "cannot promote a replica: none has acknowledged a write; bring the primary back \
                 online with its data, {REMEDY}"
            )),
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
                 switchover --force or wait",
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

#[cfg(test)]
mod tests;
