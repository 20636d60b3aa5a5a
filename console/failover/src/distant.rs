//! Who acknowledges commits where the servers of a shard are in several zones: when it can be had, only replicas in
//! other zones than the primary's. Then the loss of the primary's whole zone takes nothing that was acknowledged, and
//! whoever is left may take over. The catalog says when that is so, and no replica near the primary acknowledges as
//! long as it does: the word is taken back there first. Pure, as [`crate::group`], of which it is a part.

use crate::{
    group::Command,
    gtid::History,
    look::{Look, Seen, Status},
};
use std::time::{Duration, Instant};

/// What is remembered.
#[derive(Clone, Debug, Default)]
pub(super) struct Distant {
    /// Since when no replica of another zone acknowledges.
    gone_since: Option<Instant>,
    /// What the primary had when those near it had just stopped to acknowledge.
    settled: Option<History>,
}

impl Distant {
    /// What servers and the catalog are to be told while the primary lives. `trusted` says whether a replica has kept
    /// what it acknowledged.
    pub(super) fn arrange(
        &mut self,
        now: Instant,
        look: &Look,
        primary: &Status,
        patience: Duration,
        trusted: impl Fn(&Seen) -> bool,
    ) -> Vec<Command> {
        let source = look.primary.place();
        let tell = |seen: &Seen, on: bool| Command::Acknowledge(seen.address.clone(), on);
        let following = |seen: &Seen| {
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
        // One that does not answer may acknowledge all the same.
        let acknowledging = |seen: &&Seen| seen.status().is_none_or(|status| status.acknowledges);
        if near().next().is_none() {
            self.settled = None;
            commands.extend(look.distant.then_some(Command::SetDistant(false)));
        } else if near().any(|seen| acknowledging(&seen)) {
            self.settled = None;
            let told = near().filter(|seen| following(seen).is_some_and(|one| one.0));
            commands.extend(told.map(|seen| tell(seen, false)));
        } else if !look.distant {
            let settled = self.settled.get_or_insert_with(|| primary.history.clone());
            let has_all = |seen: &Seen| {
                trusted(seen)
                    && seen.status().is_some_and(|status| status.received().contains(settled))
            };
            commands.extend(far().any(has_all).then_some(Command::SetDistant(true)));
        }
        commands
    }
}
