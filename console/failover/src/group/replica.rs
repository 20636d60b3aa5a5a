//! Decides what a replica needs: to follow the primary, to apply its relay log, or to be rebuilt.
//! Part of the [`crate::group`] state machine; no I/O.

use super::Command;
use crate::{
    gtid::GtidOrigin,
    probe::{ServerProbe, ServerStatus, ShardProbe},
    record::GroupRecord,
};

/// The next command for a responding replica of a verified primary.
pub(super) fn reconcile(
    probe: &ShardProbe,
    record: &GroupRecord,
    replica: &ServerProbe,
    primary: &ServerStatus,
) -> Option<Command> {
    let status = replica.status()?;
    let known = record.server(&replica.place());
    let address = || replica.address.clone();
    let rebuild = |reason: String| Some(Command::Rebuild(address(), reason));
    let follows = status.follows(&record.primary);
    let is_silent = probe.distant && replica.near;
    if status.is_filtered() {
        // A rebuild is futile until the filter is removed, and commits may need its acknowledgement.
        return (!follows).then(|| Command::Follow(address(), !is_silent));
    }

    let replication = status.replication.as_ref();
    if known.fork.is_some() || !follows {
        let has = if known.fork.is_some() { status.received() } else { status.history.clone() };
        // MySQL lists a commit only after its acknowledgement, so a replica can have it first.
        let is_early = known.fork.is_none()
            && status.has_source(&record.primary)
            && primary.has_waiting_commit;
        let has = if is_early { has.except_from(primary.writer) } else { has };
        if let Some(gtid) = has.missing_in(&known.shared_with(&primary.history)) {
            return rebuild(match known.has_lost_data && primary.history.contains(&has) {
                true => "it has lost or skipped changes".to_owned(),
                false => format!("it has transaction {gtid}, which the primary lacks"),
            });
        }
    }
    if let Some(one) = replication
        && ((one.broken && one.source == record.primary)
            || (one.apply_failed && known.fork.is_some()))
    {
        return rebuild(one.error.clone().unwrap_or_default());
    }
    if known.fork.is_some() {
        // The next probe shows whether it has diverged.
        return Some(Command::Drain(address()));
    }
    if follows && status.read_only && !status.semi_sync {
        return None;
    }
    // It may have been the primary of an earlier term, and would skip events with its `server_id`.
    if known.has_lost_data
        && !status.history.contains(&primary.history.clone().except_from(primary.writer))
    {
        return rebuild("its data directory was replaced or rolled back".to_owned());
    }
    // Following discards the relay log, which may have the only second copy of acknowledged commits.
    let is_complete = |other: &ServerProbe| {
        other.status().is_some_and(|it| it.follows(&record.primary))
            && record.server(&other.place()).is_trusted
    };
    let is_needed = status.has_source(&record.primary)
        && known.is_consistent()
        && !probe.replicas.iter().any(is_complete);
    let drain = preserve(record, replica).filter(|_| is_needed);
    Some(drain.unwrap_or_else(|| Command::Follow(address(), !is_silent)))
}

/// The command that applies a stopped replica's relay log. Nothing that it has is discarded.
pub(super) fn preserve(record: &GroupRecord, replica: &ServerProbe) -> Option<Command> {
    let status = replica.status()?;
    let replication = status.replication.as_ref().filter(|one| !one.apply_failed)?;
    let is_fenced = record.is_fenced();
    (!replication.applying || status.has_unread_relay_log() || (is_fenced && replication.receiving))
        .then(|| Command::Drain(replica.address.clone()))
}

/// Restarts a stopped I/O thread. The replica may be the only one that can reach the primary; if
/// so, its commits resume and it is known to be alive.
pub(super) fn listen(
    probe: &ShardProbe,
    record: &GroupRecord,
    replica: &ServerProbe,
) -> Option<Command> {
    let status = replica.status().filter(|status| status.applies(&record.primary))?;
    let is_silent = probe.distant && replica.near;
    let is_idle = status.replication.as_ref().is_some_and(|one| !one.receiving && !one.broken);
    (is_idle && !is_silent && record.server(&replica.place()).is_consistent())
        .then(|| Command::Listen(replica.address.clone()))
}

/// Repeats an acknowledgement that was lost with its connection. MySQL does that by itself.
pub(super) fn repeat_acknowledgement(
    record: &GroupRecord,
    replica: &ServerProbe,
    primary: &ServerStatus,
) -> Option<Command> {
    let status = replica.status().filter(|status| status.follows(&record.primary))?;
    let has_all = status.has_passed(&primary.history) && record.server(&replica.place()).is_trusted;
    let is_mariadb = matches!(primary.writer, GtidOrigin::Number(_));
    (is_mariadb && has_all && status.acknowledges && status.is_connected())
        .then(|| Command::Acknowledge(replica.address.clone(), true))
}
