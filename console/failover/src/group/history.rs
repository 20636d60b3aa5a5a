//! Keeps a [`GroupRecord`] up to date with the probes: verifies a restarted primary, and tracks
//! which replicas still have what they acknowledged. Part of the [`crate::group`] state machine.

use crate::{
    gtid::GtidHistory,
    probe::{ServerProbe, ServerStatus, ShardProbe, Skips},
    record::{GroupRecord, PrimaryState},
};
use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

/// How long a restarted primary waits for a replica that may have more than it has.
pub(crate) const VERIFY_TIMEOUT: Duration = Duration::from_secs(10);
/// Minimum interval between catalog changes that only advance positions.
pub(crate) const POSITION_INTERVAL: Duration = Duration::from_secs(5);
/// How long a surplus semisynchronous connection may be one that a member has just replaced.
const OUTSIDER_GRACE: Duration = Duration::from_secs(1);

/// A supervisor's working copy of the record.
#[derive(Clone, Debug, Default)]
pub(super) struct HistoryTracker {
    pub(super) record: GroupRecord,
    /// The catalog's record at the last probe, and when it last changed.
    stored: GroupRecord,
    stored_at: Option<Instant>,
    unverified_since: Option<Instant>,
    replicas: BTreeMap<String, ReplicaProgress>,
    /// Since when the primary has had more semisynchronous replicas than the shard.
    surplus_since: Option<Instant>,
    /// Whether a server outside the shard could acknowledge commits when the primary last served.
    pub(super) has_outsider: bool,
    /// The primary's [`ServerStatus::semi_sync_stops`] at its last probe.
    semi_sync_stops: Option<u64>,
}

#[derive(Clone, Debug, Default)]
struct ReplicaProgress {
    /// The primary's history after the replica last lost anything. With that, it is trusted again.
    target: Option<GtidHistory>,
    had_unread_relay_log: bool,
    /// What it had received when its relay log was last known.
    received: GtidHistory,
}

impl HistoryTracker {
    /// Updates the working copy with a probe.
    pub(super) fn observe(&mut self, now: Instant, probe: &ShardProbe) {
        if probe.record != self.stored {
            if probe.record != self.record {
                // Another process has acted, perhaps on a replica.
                self.replicas.values_mut().for_each(|progress| progress.target = None);
            }
            self.stored.clone_from(&probe.record);
            self.record.clone_from(&probe.record);
            self.stored_at = Some(now);
        }
        let primary = probe.primary.place();
        if self.record.primary != primary {
            self.replicas.clear();
            (self.surplus_since, self.has_outsider) = (None, false);
            self.semi_sync_stops = None;
        }
        let replicas = probe.replicas.iter().map(ServerProbe::place).collect();
        if self.record.loses_acknowledger(&replicas) {
            self.replicas.values_mut().for_each(|progress| progress.target = None);
        }
        self.record.set_topology(&primary, replicas);

        for replica in &probe.replicas {
            if let Some(status) = replica.status() {
                self.detect_losses(&replica.place(), status, &primary);
            }
        }
        if let Some(status) = probe.primary.status() {
            self.verify_primary(now, probe, status);
        }
        self.detect_errant_transactions(probe);
        if probe.primary.status().is_some_and(|status| self.has_stopped_waiting(status)) {
            probe.replicas.iter().for_each(|it| self.distrust(&it.place()));
            return;
        }
        let Some(serving) = self.serving(probe) else { return };
        self.detect_outsider(now, probe, serving);
        for replica in &probe.replicas {
            let Some(status) = replica.status() else { continue };
            let server = self.record.server_mut(&replica.place());
            if status.follows(&primary) {
                self.advance(&replica.place(), status, serving);
            } else if !status.has_waiting_commit && !status.history.is_incomplete() {
                // A former primary lacks transactions that it wrote itself.
                let written = server.shared_with(&serving.history);
                server.has_lost_data |= written.has_more_of(status.writer, &status.history);
            }
        }
    }

    /// Whether commits may have returned without a replica since the last probe, as after an operator
    /// has turned semisynchronous replication off. The replicas must then catch up with those.
    fn has_stopped_waiting(&mut self, primary: &ServerStatus) -> bool {
        let before = self.semi_sync_stops.replace(primary.semi_sync_stops);
        before.is_some_and(|it| it < primary.semi_sync_stops)
            || !(primary.read_only || (primary.semi_sync && primary.waits_for_replica))
    }

    /// A commit returns after one acknowledgement, so no member need have what an outsider has.
    fn detect_outsider(&mut self, now: Instant, probe: &ShardProbe, primary: &ServerStatus) {
        // The primary may still count the lost connection of any other replica.
        let is_silent = |it: &ServerStatus| it.is_connected() && !it.acknowledges;
        let members =
            probe.replicas.iter().filter(|it| !it.status().is_some_and(is_silent)).count();
        self.surplus_since =
            (primary.acknowledging as usize > members).then(|| self.surplus_since.unwrap_or(now));
        self.has_outsider = self.surplus_since.is_some_and(|since| now - since >= OUTSIDER_GRACE);
        if self.has_outsider {
            probe.replicas.iter().for_each(|it| self.distrust(&it.place()));
        }
    }

    /// The primary's status, if it responds, can write, and is verified.
    pub(super) fn serving<'a>(&self, probe: &'a ShardProbe) -> Option<&'a ServerStatus> {
        probe.primary.working().filter(|_| self.record.state == PrimaryState::Verified)
    }

    /// Whether a replica may have acknowledged a commit of this primary.
    pub(super) fn counts(&self, probe: &ShardProbe, replica: &ServerProbe) -> bool {
        let is_silent = probe.distant && replica.near;
        !is_silent
            && self.record.server(&replica.place()).acknowledges_to.contains(&self.record.primary)
    }

    /// Whether the replicas that count have every transaction that is known to exist. A disk that
    /// claims to have flushed everything is believed only then.
    pub(super) fn is_nothing_missing(&self, probe: &ShardProbe) -> bool {
        let counted = probe.replicas.iter().filter(|replica| self.counts(probe, replica));
        let all = counted
            .filter_map(ServerProbe::status)
            .fold(GtidHistory::default(), |all, status| all.with(&status.received()));
        let mut statuses =
            probe.replicas.iter().chain([&probe.primary]).filter_map(ServerProbe::status);
        all.contains(&self.record.server(&self.record.primary).position)
            && statuses.all(|it| !it.has_unread_relay_log() && all.contains(&it.received()))
    }

    /// Records that a replica may have lost commits that it acknowledged.
    pub(super) fn distrust(&mut self, name: &str) {
        self.record.server_mut(name).is_trusted = false;
        self.replicas.remove(name);
    }

    /// Whether the working copy must be stored now.
    pub(super) fn must_store(&self, now: Instant) -> bool {
        let is_due = self.stored_at.is_none_or(|at| now - at >= POSITION_INTERVAL);
        self.record != self.stored && (is_due || !self.record.has_only_advanced(&self.stored))
    }

    fn detect_losses(&mut self, name: &str, status: &ServerStatus, primary: &str) {
        let server = self.record.server_mut(name);
        let progress = self.replicas.entry(name.to_owned()).or_default();
        let has_restarted = server.instance.started_unix_s != status.instance.started_unix_s;
        let lacks_changes = status.is_filtered() || status.skips == Skips::Found;
        let has_lost_data = server.shortfall(status).is_some() || lacks_changes;
        let is_receiving = status.replication.as_ref().is_some_and(|one| one.receiving);
        // A supervisor that was not leading sees an operator's CHANGE MASTER only in this way.
        let has_less = !status.has_unread_relay_log() && {
            let before = std::mem::replace(&mut progress.received, status.received());
            !progress.received.contains(&before)
        };
        let has_lost_relay_log = !status.has_source(primary)
            || has_less
            || status.was_restarted_by_hand
            || (has_restarted && !status.durable_relay_log)
            || (is_receiving && (has_restarted || progress.had_unread_relay_log));
        if has_lost_data || has_lost_relay_log || status.skips == Skips::Suspected {
            server.is_trusted = false;
            progress.target = None;
        }
        if has_restarted {
            server.has_restarted = true;
            progress.target = None;
        }
        // A process loses history only by RESET MASTER, after which its position proves nothing.
        if server.has_other_identity(status)
            || lacks_changes
            || (has_lost_data && !has_restarted && status.replication.is_some())
        {
            server.fork = Some(GtidHistory::default());
        }
        if has_lost_data {
            server.has_lost_data = true;
            server.position = GtidHistory::default();
        }
        server.instance.clone_from(&status.instance);
        progress.had_unread_relay_log = status.has_unread_relay_log();

        server.acknowledges_to.retain(|source| source == primary || status.has_source(source));
        if let Some(replication) = status.replication.as_ref()
            && is_receiving
            && status.acknowledges
        {
            server.acknowledges_to.insert(replication.source.clone());
        }
        if !status.has_unread_relay_log() && !status.has_waiting_commit {
            server.fork.take_if(|fork| fork.contains(&status.received()));
        }
    }

    /// Marks the replicas that someone has written to. They would seem to be the most advanced ones.
    fn detect_errant_transactions(&mut self, probe: &ShardProbe) {
        let serving = self.serving(probe);
        for replica in &probe.replicas {
            let Some(status) = replica.status() else { continue };
            let follows = status.follows(&self.record.primary);
            let server = self.record.server_mut(&replica.place());
            // A trusted replica's position has all that it wrote as a former primary.
            let known =
                serving.map(|it| &it.history).or(server.is_trusted.then_some(&server.position));
            let Some(known) = known.filter(|_| follows && server.fork.is_none()) else { continue };
            let has_mark = status.history.is_incomplete() && !known.is_incomplete();
            // A session can write under any server's GTIDs, as when it replays a binlog. MySQL's
            // primary lists a transaction only after a replica has acknowledged it.
            let has_foreign = serving.is_some_and(|primary| {
                let foreign = status.history.clone().except_from(status.writer);
                !primary.has_waiting_commit && !known.contains(&foreign.except_from(primary.writer))
            });
            if has_foreign && !has_mark {
                server.fork = Some(status.received().intersection(known));
                self.distrust(&replica.place());
            } else if has_mark || status.history.has_more_of(status.writer, known) {
                let replicated = status.received().except_from(status.writer);
                server.fork = Some(replicated.with(&status.history.intersection(known)));
                self.distrust(&replica.place());
            }
        }
    }

    fn verify_primary(&mut self, now: Instant, probe: &ShardProbe, status: &ServerStatus) {
        let name = probe.primary.place();
        let instance = &mut self.record.server_mut(&name).instance;
        if instance.started_unix_s != status.instance.started_unix_s {
            instance.started_unix_s = status.instance.started_unix_s;
            self.record.state = PrimaryState::Unverified;
            self.unverified_since = None;
        }
        if self.record.is_fenced() {
            return;
        }
        if let Some(reason) = self.lost_history(probe, status) {
            self.record.state = PrimaryState::Fenced(reason);
            let server = self.record.server_mut(&name);
            // A server that accepted writes has reused GTIDs.
            let is_prefix = status.read_only && !server.has_other_identity(status);
            server.fork = Some(if is_prefix { status.history.clone() } else { Default::default() });
            server.has_lost_data = true;
            return;
        }
        if self.record.state == PrimaryState::Unverified && !self.admit(now, probe, status) {
            return;
        }
        let server = self.record.server_mut(&name);
        server.instance.clone_from(&status.instance);
        server.acknowledges_to.clear();
        server.fork = None;
        server.has_lost_data = false;
    }

    /// Looks for proof that the primary lacks transactions that it once had.
    fn lost_history(&self, probe: &ShardProbe, primary: &ServerStatus) -> Option<String> {
        let name = &self.record.primary;
        if let Some(reason) = self.record.server(name).shortfall(primary) {
            return Some(reason);
        }
        if self.record.state == PrimaryState::Verified && !primary.read_only {
            return None;
        }
        probe.replicas.iter().find_map(|replica| {
            let status = replica.status().filter(|status| !status.history.is_incomplete())?;
            // On MySQL, a connected replica has a commit before the primary lists it.
            let may_be_ahead = !primary.read_only && status.is_connected();
            let may_have_rejoined = self.record.state == PrimaryState::Unverified
                && status.has_source(name)
                && self.counts(probe, replica);
            let evidence =
                if self.record.server(&replica.place()).fork.is_some() && !may_have_rejoined {
                    return None;
                } else if primary.history.is_empty() && !primary.has_waiting_commit {
                    status.received()
                } else if status.has_source(name) && !may_be_ahead {
                    status.received().except_from(status.writer)
                } else {
                    return None;
                };
            let missing = evidence.missing_in(&primary.history)?;
            Some(format!("it lacks transaction {missing}, which replica {} has", replica.place()))
        })
    }

    /// Verifies a primary once it has been compared with every replica, or with all that respond
    /// in time. Returns whether it did.
    fn admit(&mut self, now: Instant, probe: &ShardProbe, primary: &ServerStatus) -> bool {
        if probe.replicas.iter().all(|replica| replica.status().is_none()) {
            self.unverified_since = None;
            return false;
        }
        let is_unknown = |replica: &&ServerProbe| {
            replica.status().is_none_or(ServerStatus::has_unread_relay_log)
        };
        let unknown = || probe.replicas.iter().filter(is_unknown);
        let since = *self.unverified_since.get_or_insert(now);
        let is_awaited = |it: &ServerProbe| it.status().is_some() || self.counts(probe, it);
        if now - since < VERIFY_TIMEOUT && unknown().any(is_awaited) {
            return false;
        }
        for replica in unknown() {
            self.distrust(&replica.place());
            let server = self.record.server_mut(&replica.place());
            server.fork = Some(server.shared_with(&primary.history));
        }
        // Clients can now read the commits that were waiting for a replica when it stopped.
        for replica in &probe.replicas {
            let has_all = |it: &ServerStatus| it.received().contains(&primary.history);
            if !replica.status().is_some_and(has_all) {
                self.distrust(&replica.place());
            }
        }
        self.record.state = PrimaryState::Verified;
        self.unverified_since = None;
        true
    }

    /// Records the progress of a replica that follows the serving primary.
    fn advance(&mut self, name: &str, status: &ServerStatus, primary: &ServerStatus) {
        let server = self.record.server_mut(name);
        if server.fork.is_some() || status.skips != Skips::None {
            return;
        }
        let received = status.received();
        let progress = self.replicas.entry(name.to_owned()).or_default();
        // The primary is probed after its replicas, and so after any loss that this probe shows.
        let target = progress.target.get_or_insert_with(|| primary.history.clone());
        if self.surplus_since.is_some() {
            // A removed replica may still be acknowledging commits beyond the target.
            progress.target = None;
        } else if status.is_connected() && received.contains(target) {
            server.is_trusted = true;
            server.has_restarted = false;
            server.has_lost_data = false;
        }
        server.position = status.history.intersection(&primary.history);

        // A primary flushes a transaction before it sends it, but may list it even earlier.
        let flushed = received.intersection(&primary.history);
        let name = self.record.primary.clone();
        let server = self.record.server_mut(&name);
        server.position = flushed.with(&server.position);
    }
}
