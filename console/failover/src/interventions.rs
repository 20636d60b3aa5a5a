//! Tells an operator's restarts of replication from the supervisor's own. One can skip transactions,
//! or discard those received since the last probe, so that no position shows their loss. No I/O.

use crate::probe::{ProbeOutcome, ServerStatus, ShardProbe, Skips};
use std::collections::BTreeMap;

/// What is known of each replica's restarts, by name.
#[derive(Debug, Default)]
pub(super) struct Interventions(BTreeMap<String, ReplicaRestarts>);

#[derive(Debug, Default)]
struct ReplicaRestarts {
    /// The server's start time and its count at the last probe; `None` once it has been claimed.
    last: Option<(u64, u64)>,
    /// Whether it has an unexplained gap that an operator may have caused.
    is_suspect: bool,
}

impl ReplicaRestarts {
    fn has_changed(&self, status: &ServerStatus) -> bool {
        self.last.is_some_and(|(started_unix_s, restarts)| {
            started_unix_s == status.instance.started_unix_s && restarts != status.restarts
        })
    }

    fn mark(&mut self, status: &mut ServerStatus) {
        status.was_restarted_by_hand = self.has_changed(status);
        let was_stopped_by_hand = self.last.is_some() && status.has_unread_relay_log();
        let has_gap = status.skips == Skips::Suspected;
        self.is_suspect =
            has_gap && (self.is_suspect || status.was_restarted_by_hand || was_stopped_by_hand);
        if has_gap && !self.is_suspect {
            // The supervisor's restarts skip nothing, so the gap is an empty transaction.
            status.skips = Skips::None;
        }
        self.last = Some((status.instance.started_unix_s, status.restarts));
    }
}

impl Interventions {
    /// Adds to a probe what someone else has done to the replicas.
    pub(super) fn mark(&mut self, probe: &mut ShardProbe) {
        self.0.retain(|name, _| probe.replicas.iter().any(|it| it.place() == *name));
        for replica in &mut probe.replicas {
            let known = self.0.entry(replica.place()).or_default();
            if let ProbeOutcome::Status(status) = &mut replica.answer {
                known.mark(status);
            }
        }
    }

    /// Accepts all restarts of a server until its next probe. Fails if there is one already.
    pub(super) fn claim(&mut self, name: &str, status: &ServerStatus) -> bool {
        let Some(known) = self.0.get_mut(name) else { return true };
        let is_unchanged = !known.has_changed(status);
        known.last.take_if(|_| is_unchanged);
        is_unchanged
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_restart_by_hand_makes_a_gap_suspect() {
        let mut all = Interventions::default();
        let status = |restarts, skips| ServerStatus { restarts, skips, ..ServerStatus::default() };
        let mark = |all: &mut Interventions, mut status| {
            all.0.entry("replica".to_owned()).or_default().mark(&mut status);
            (status.was_restarted_by_hand, status.skips)
        };
        assert_eq!(mark(&mut all, status(1, Skips::None)), (false, Skips::None));
        assert!(all.claim("replica", &status(1, Skips::None)));
        assert_eq!(mark(&mut all, status(3, Skips::Suspected)), (false, Skips::None));

        assert!(!all.claim("replica", &status(4, Skips::None)));
        assert_eq!(mark(&mut all, status(4, Skips::Suspected)), (true, Skips::Suspected));
        assert_eq!(mark(&mut all, status(4, Skips::Suspected)), (false, Skips::Suspected));
    }
}
