//! Chooses which replicas acknowledge commits when a shard spans zones. Whenever possible, only
//! replicas outside the primary's zone do, so losing that zone loses no acknowledged write and a
//! survivor can be promoted. The catalog records this mode, and the record is cleared before any
//! same-zone replica acknowledges again. Part of the [`crate::group`] state machine; no I/O.

use super::Command;
use crate::{
    gtid::GtidHistory,
    probe::{ServerProbe, ServerStatus, ShardProbe},
};
use std::time::{Duration, Instant};

/// State of cross-zone acknowledgement for one shard.
#[derive(Clone, Debug, Default)]
pub(super) struct CrossZoneAck {
    /// Since when no replica in another zone has been acknowledging.
    gone_since: Option<Instant>,
    /// The primary's GTID history just after the same-zone replicas stopped acknowledging.
    settled: Option<GtidHistory>,
}

impl CrossZoneAck {
    /// Returns the commands for servers and the catalog while the primary is alive. `trusted`
    /// reports whether a replica still has everything it acknowledged.
    pub(super) fn arrange(
        &mut self,
        now: Instant,
        look: &ShardProbe,
        primary: &ServerStatus,
        patience: Duration,
        trusted: impl Fn(&ServerProbe) -> bool,
    ) -> Vec<Command> {
        let source = look.primary.place();
        let tell = |seen: &ServerProbe, on: bool| Command::Acknowledge(seen.address.clone(), on);
        let following = |seen: &ServerProbe| {
            let status = seen.status().filter(|status| status.follows(&source))?;
            Some((
                status.acknowledges,
                status.replication.as_ref().is_some_and(|one| one.connected),
            ))
        };
        let far = || look.replicas.iter().filter(|seen| !seen.near);
        let near = || look.replicas.iter().filter(|seen| seen.near);
        let mut commands: Vec<Command> = far()
            .filter(|seen| following(seen).is_some_and(|(acknowledges, _)| !acknowledges))
            .map(|seen| tell(seen, true))
            .collect();
        if far().any(|seen| following(seen) == Some((true, true))) {
            self.gone_since = None;
        } else {
            self.settled = None;
            let since = *self.gone_since.get_or_insert(now);
            if near().next().is_none() || now - since < patience {
                return commands;
            }
            match look.distant {
                true => commands.push(Command::SetDistant(false)),
                false => {
                    let silent = near().filter(|seen| following(seen).is_some_and(|one| !one.0));
                    commands.extend(silent.map(|seen| tell(seen, true)));
                }
            }
            return commands;
        }
        // An unreachable replica may still be acknowledging.
        let acknowledging =
            |seen: &&ServerProbe| seen.status().is_none_or(|status| status.acknowledges);
        if near().next().is_none() {
            self.settled = None;
            commands.extend(look.distant.then_some(Command::SetDistant(false)));
        } else if near().any(|seen| acknowledging(&seen)) {
            self.settled = None;
            let told = near().filter(|seen| following(seen).is_some_and(|one| one.0));
            commands.extend(told.map(|seen| tell(seen, false)));
        } else if !look.distant {
            let settled = self.settled.get_or_insert_with(|| primary.history.clone());
            let has_all = |seen: &ServerProbe| {
                trusted(seen)
                    && seen.status().is_some_and(|status| status.received().contains(settled))
            };
            commands.extend(far().any(has_all).then_some(Command::SetDistant(true)));
        }
        commands
    }
}
