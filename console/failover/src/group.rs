//! The supervisor's judgement of one shard, as a pure state machine: whether the primary is dead,
//! whether a replica may take its place, and what servers have to be told. It does no I/O and
//! reads no clock: [`crate::watch`] looks, steps it, and does what it says.
//!
//! No acknowledged write is lost, because a replica counts only while it has kept what it
//! acknowledged: it was seen to have everything that the primary had a look before, and has
//! neither been restarted nor stopped since (a restarted one throws away what it had
//! received and not applied). All replicas that may have acknowledged something must count; the
//! new primary is one that has what all of them have.

use crate::{
    distant::Distant,
    gtid::History,
    look::{Answer, Look, Replication, Seen, Status},
};
use shardline_admin::server::place;
use shardline_model::{
    catalog::ServerAddress,
    supervision::{FailoverPolicy, Handover, HandoverKind, NoteKind},
};
use std::{
    collections::{BTreeMap, VecDeque},
    time::{Duration, Instant},
};

/// How patient it is.
#[derive(Clone, Copy, Debug)]
pub struct Rules {
    /// Looks without an answer until a primary can be dead.
    pub failures_min: u32,
    /// How long nobody has been there.
    pub gone_after: Duration,
    /// How long there has been no answer.
    pub silent_after: Duration,
    /// Failovers of one shard by itself at most, in [`Rules::flapping_window`].
    pub failovers_max: usize,
    /// See there.
    pub flapping_window: Duration,
    /// A switchover whose driver is gone is ended after so long.
    pub switchover_max: Duration,
    /// How long commits wait for replicas of other zones before those near the primary may acknowledge.
    pub distant_patience: Duration,
}

impl Default for Rules {
    fn default() -> Self {
        Rules {
            failures_min: 3,
            gone_after: Duration::from_millis(500),
            silent_after: Duration::from_millis(1_500),
            failovers_max: 8,
            flapping_window: Duration::from_secs(300),
            switchover_max: Duration::from_secs(8),
            distant_patience: Duration::from_secs(5),
        }
    }
}

/// What is to be done.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    /// Write it down.
    Note(NoteKind, String),
    /// The primary is to take writes, with commits that wait for a replica, and to replicate nobody.
    Lead,
    /// A replica is to take none, and to replicate the primary; whether it acknowledges.
    Follow(ServerAddress, bool),
    /// A replica that was restarted is to receive again what the primary writes, and to acknowledge it.
    Listen(ServerAddress),
    /// A replica is to acknowledge what it replicates, or not to.
    Acknowledge(ServerAddress, bool),
    /// The catalog is to say that no replica near the primary acknowledges, or that one may.
    SetDistant(bool),
    /// A replica is to be made anew, for this reason.
    Rebuild(ServerAddress, String),
    /// Nothing may be sent to the primary any more, which is dead for this reason.
    BeginFailover(String),
    /// A replica is to take the primary's place.
    Promote,
    /// Statements go to the primary again.
    EndHandover,
}

/// Whether the primary is alive.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// It answers.
    Alive,
    /// It does not, but that is not enough.
    Doubtful(String),
    /// It is dead, and why.
    Dead(String),
}

/// What is remembered of a replica.
#[derive(Clone, Copy, Debug)]
struct Member {
    /// It has all that it acknowledged.
    trusted: bool,
    /// It may have acknowledged something to this primary.
    acknowledges: bool,
    /// It has applied all that the primary had a look before.
    keeps_up: bool,
    /// It does not receive anything now. When it does again it may have thrown away what it had not applied.
    deaf: bool,
    uptime_s: u64,
}

impl Member {
    /// One of which nothing is known: it may have acknowledged anything.
    const STRANGER: Self =
        Member { trusted: false, acknowledges: true, keeps_up: false, deaf: true, uptime_s: 0 };
}

/// One shard.
#[derive(Clone, Debug)]
pub struct Group {
    rules: Rules,
    primary: Option<ServerAddress>,
    failing_since: Option<Instant>,
    failures: u32,
    members: BTreeMap<String, Member>,
    /// What the primary had at the look before, if it answered.
    primary_had: Option<History>,
    failovers: VecDeque<Instant>,
    handover_seen: Option<(Handover, Instant)>,
    distant: Distant,
    /// What was noted last, by what it is about.
    said: BTreeMap<String, String>,
}

impl Group {
    /// A shard that nothing is known of.
    pub fn new(rules: Rules) -> Self {
        Group {
            rules,
            primary: None,
            failing_since: None,
            failures: 0,
            members: BTreeMap::new(),
            primary_had: None,
            failovers: VecDeque::new(),
            handover_seen: None,
            distant: Distant::default(),
            said: BTreeMap::new(),
        }
    }

    /// What follows from a look.
    pub fn step(
        &mut self,
        now: Instant,
        look: &Look,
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
            // From the moment at which it is told it may.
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

    /// The primary has been replaced. Only who was told to follow the new one can have acknowledged something to it.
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
            self.members.entry(old).or_insert(Member::STRANGER);
        }
        (self.failing_since, self.failures) = (None, 0);
        self.primary_had = None;
        self.distant = Distant::default();
        self.members.remove(&place(primary));
        self.members.values_mut().for_each(|member| {
            (member.trusted, member.acknowledges) = (false, true);
        });
    }

    /// Takes note of a look, for when it is to judge: a replica counts only for who has seen it keep all that it had.
    pub fn remember(&mut self, now: Instant, look: &Look) {
        if self.primary.as_ref() != Some(&look.primary.address) {
            // Somebody else has replaced it.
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
            let member = self.members.entry(replica.place()).or_insert(Member::STRANGER);
            let Some(status) = replica.status() else {
                // It may have been restarted until it answers again; then its uptime tells.
                continue;
            };
            let follows = status.follows(&source);
            let restarted = status.uptime_s < member.uptime_s;
            member.uptime_s = status.uptime_s;
            member.acknowledges |= follows && status.acknowledges;
            let connected = status.replication.as_ref().is_some_and(|one| one.connected);
            let has_all = |had: &History| status.received().contains(had);
            let caught_up = follows && connected && self.primary_had.as_ref().is_some_and(has_all);
            // Who is to be promoted receives nothing any more, and applies what it has.
            let keeps = if follows { !member.deaf } else { status.applies(&source) };
            member.trusted = !restarted && (caught_up || (member.trusted && keeps));
            member.deaf = !follows;
            let has_applied = |had: &History| status.history.contains(had);
            member.keeps_up = follows && self.primary_had.as_ref().is_some_and(has_applied);
        }
        let known: Vec<String> = look.replicas.iter().map(Seen::place).collect();
        self.members.retain(|place, _| known.contains(place));
        if let Some(status) = look.primary.status() {
            self.primary_had = Some(status.history.clone());
        }
    }

    /// Dead is a primary that neither we nor any replica that tries can reach.
    pub fn verdict(&self, now: Instant, look: &Look) -> Verdict {
        let since = self.failing_since.map_or(Duration::ZERO, |since| now - since);
        let is_early = |patience| self.failures < self.rules.failures_min || since < patience;
        let (reason, patience) = match &look.primary.answer {
            Answer::Status(status) if !status.disk_full => return Verdict::Alive,
            Answer::Status(_) | Answer::Full(_) => {
                let reason = "its disk is full, and writes wait for room".to_owned();
                return match is_early(self.rules.silent_after) {
                    true => Verdict::Doubtful(reason),
                    // It says so itself: nobody else has to.
                    false => Verdict::Dead(reason),
                };
            }
            Answer::Strange(reason) => {
                return Verdict::Doubtful(format!("it answers, but: {reason}"));
            }
            Answer::Gone(reason) => (reason, self.rules.gone_after),
            Answer::Silent(reason) => (reason, self.rules.silent_after),
        };
        if is_early(patience) {
            return Verdict::Doubtful(reason.clone());
        }
        let source = look.primary.place();
        let of_source = |seen: &Seen| -> Option<Replication> {
            let replication = seen.status()?.replication.clone()?;
            (replication.source == source && replication.receiving).then_some(replication)
        };
        let witnesses: Vec<Replication> = look.replicas.iter().filter_map(of_source).collect();
        if witnesses.is_empty() {
            return Verdict::Doubtful(format!("{reason}; and no replica can say whether it lives"));
        }
        let connected = witnesses.iter().filter(|one| one.connected).count();
        if connected > 0 {
            return Verdict::Doubtful(format!(
                "{reason}; but {connected} of its replicas are connected to it"
            ));
        }
        Verdict::Dead(format!("{reason}; its replicas do not reach it either"))
    }

    fn in_handover(
        &mut self,
        now: Instant,
        look: &Look,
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
            let text = format!("{} answers: the {kind} is over", look.primary.place());
            self.say("handover", NoteKind::Decided, text, commands);
            commands.extend([Command::Lead, Command::EndHandover]);
            return;
        }
        match self.candidates(look) {
            Ok(()) => commands.push(Command::Promote),
            Err(refusal) => self.say("failover", NoteKind::Refused, refusal, commands),
        }
    }

    /// The primary answers: everybody gets the part that the catalog says.
    fn arrange(
        &mut self,
        now: Instant,
        look: &Look,
        primary: &Status,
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
                "replicates another server"
            } else if primary.read_only {
                "is read-only"
            } else {
                "does not wait for its replicas"
            };
            let text = format!("the primary {} {wrong}: set right", look.primary.place());
            self.say("lead", NoteKind::Seen, text, commands);
            commands.push(Command::Lead);
        }
        let source = look.primary.place();
        for replica in &look.replicas {
            let topic = format!("replica {}", replica.place());
            let silent = look.distant && replica.near;
            // Only one that acknowledges takes back what it has written itself and lost.
            let lacks_own =
                |status: &Status| primary.history.has_more_of(status.writer, &status.history);
            let follow = || match replica.status() {
                Some(status) if silent && lacks_own(status) => Command::SetDistant(false),
                _ => Command::Follow(replica.address.clone(), !silent),
            };
            let Some(status) = replica.status() else {
                let reason = replica.trouble().unwrap_or_default();
                let text = format!("replica {} does not answer: {reason}", replica.place());
                self.say(&topic, NoteKind::Seen, text, commands);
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
                let why = format!("it has {gtid}, which the primary lacks and nobody acknowledged");
                commands.push(Command::Rebuild(replica.address.clone(), why));
            } else {
                commands.push(follow());
            }
        }
        let (patience, members) = (self.rules.distant_patience, &self.members);
        let known = |seen: &Seen| members.get(&seen.place());
        let trusted = |seen: &Seen| known(seen).is_some_and(|one| one.trusted);
        let wanted = self.distant.arrange(now, look, primary, patience, trusted);
        let late = |address: &ServerAddress| {
            members.get(&place(address)).is_none_or(|member| !member.keeps_up)
        };
        // Who has much to apply is told later.
        let wanted = wanted.into_iter().filter(
            |command| !matches!(command, Command::Acknowledge(replica, _) if late(replica)),
        );
        commands.extend(wanted);
    }

    fn failing(
        &mut self,
        now: Instant,
        look: &Look,
        verdict: Verdict,
        policy: FailoverPolicy,
        commands: &mut Vec<Command>,
    ) {
        let place = look.primary.place();
        if self.failures >= self.rules.failures_min {
            commands.extend(deaf(look));
        }
        let reason = match verdict {
            Verdict::Alive => return,
            Verdict::Doubtful(reason) => {
                if self.failures == self.rules.failures_min {
                    let text = format!("the primary {place} does not answer: {reason}");
                    self.say("verdict", NoteKind::Seen, text, commands);
                }
                return;
            }
            Verdict::Dead(reason) => reason,
        };
        let text = format!("the primary {place} is dead: {reason}");
        self.say("verdict", NoteKind::Seen, text, commands);
        let refusal = match policy {
            FailoverPolicy::Off => {
                Some("failover is off: shardline shard failover auto".to_owned())
            }
            FailoverPolicy::Auto | FailoverPolicy::Suggest => {
                self.candidates(look).err().or_else(|| self.flapping(now))
            }
        };
        match (refusal, policy) {
            (Some(refusal), _) => self.say("failover", NoteKind::Refused, refusal, commands),
            (None, FailoverPolicy::Auto) => {
                let text = format!("a replica is to take the place of {place}");
                self.say("failover", NoteKind::Decided, text, commands);
                commands.push(Command::BeginFailover(reason));
            }
            (None, FailoverPolicy::Suggest | FailoverPolicy::Off) => {
                let text = "a replica could take over; the policy is suggest: switch by \
                            shardline shard failover auto, or bring the primary back"
                    .to_owned();
                self.say("failover", NoteKind::Decided, text, commands);
            }
        }
    }

    /// The replicas that may have acknowledged something: the new primary is one of them.
    pub fn counted(&self, look: &Look) -> Vec<ServerAddress> {
        let counted = look.replicas.iter().filter(|seen| self.counts(look, seen));
        counted.map(|seen| seen.address.clone()).collect()
    }

    fn counts(&self, look: &Look, seen: &Seen) -> bool {
        let silent = look.distant && seen.near;
        !silent && self.members.get(&seen.place()).is_none_or(|member| member.acknowledges)
    }

    /// Whether a replica may take over: all that may have acknowledged something have it still.
    ///
    /// # Errors
    /// Why not, and what to do.
    pub fn candidates(&self, look: &Look) -> Result<(), String> {
        let mut any = false;
        for replica in &look.replicas {
            let place = replica.place();
            let member = self.members.get(&place);
            if !self.counts(look, replica) {
                continue;
            }
            if let Some(reason) = replica.trouble() {
                return Err(format!(
                    "no replica is promoted: {place} may alone have acknowledged writes, and does not \
                     answer ({reason}); bring it or the primary back"
                ));
            }
            if !member.is_some_and(|member| member.trusted) {
                return Err(format!(
                    "no replica is promoted: {place} may have lost writes that it acknowledged, since it was \
                     restarted or stopped and had not caught up; bring the primary back"
                ));
            }
            any = true;
        }
        match any {
            true => Ok(()),
            false => {
                Err("no replica is promoted: none has acknowledged anything; bring the primary \
                          back"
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
                "no replica is promoted: the shard's primary was replaced {} times within {} s, so that \
                 something else is wrong; look at its servers, then switch by shardline shard \
                 switchover or wait",
                self.failovers.len(),
                window.as_secs()
            )
        })
    }

    /// Notes something once.
    fn say(&mut self, topic: &str, kind: NoteKind, text: String, commands: &mut Vec<Command>) {
        if self.said.get(topic) != Some(&text) {
            self.said.insert(topic.to_owned(), text.clone());
            commands.push(Command::Note(kind, text));
        }
    }
}

/// Replicas that would hear the primary if they were told to, as after a restart. They may be the only ones that can: then
/// its commits go on, and it is known to live.
fn deaf(look: &Look) -> impl Iterator<Item = Command> {
    let source = look.primary.place();
    let is_deaf = move |seen: &&Seen| {
        let silent = look.distant && seen.near;
        let replication = seen.status().and_then(|status| status.replication.as_ref());
        !silent
            && replication.is_some_and(|one| {
                one.source == source && one.by_gtid && !one.receiving && one.error.is_none()
            })
    };
    look.replicas.iter().filter(is_deaf).map(|seen| Command::Listen(seen.address.clone()))
}

/// The replica that has what all have, the first of the most complete ones.
///
/// # Errors
/// None has: what is missing where, and what to do.
pub fn choose(histories: &[(ServerAddress, History)]) -> Result<ServerAddress, String> {
    let all = || histories.iter();
    let complete = all().find(|(_, history)| all().all(|(_, other)| history.contains(other)));
    if let Some((address, _)) = complete {
        return Ok(address.clone());
    }
    let listed: Vec<String> =
        all().map(|(address, history)| format!("{} has {history}", place(address))).collect();
    Err(format!(
        "no replica is promoted: none has all that the others have ({}); bring the primary back, or \
         take away the replicas that are wrong: shardline shard remove-replica",
        listed.join("; ")
    ))
}

#[cfg(test)]
mod tests;
