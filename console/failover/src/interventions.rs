//! Tells an operator's restarts of replication from the supervisor's own. One can discard commits
//! that were received since the last probe, so that no position shows their loss. No I/O.

use crate::probe::{ProbeOutcome, ServerStatus, ShardProbe};
use std::collections::BTreeMap;

/// The restarts that are accounted for, by server.
#[derive(Debug, Default)]
pub(super) struct Interventions {
    /// The start time and the count at the last probe. A server is absent once it has been claimed.
    known: BTreeMap<String, (u64, u64)>,
}

impl Interventions {
    /// Marks the replicas that someone else has restarted since the last probe.
    pub(super) fn mark(&mut self, probe: &mut ShardProbe) {
        self.known.retain(|name, _| probe.replicas.iter().any(|it| it.place() == *name));
        for replica in &mut probe.replicas {
            let name = replica.place();
            if let ProbeOutcome::Status(status) = &mut replica.answer {
                status.was_restarted_by_hand = self.has_changed(&name, status);
                self.known.insert(name, (status.instance.started_unix_s, status.restarts));
            }
        }
    }

    /// Accepts all restarts of a server until its next probe. Fails if there is one already.
    pub(super) fn claim(&mut self, name: &str, status: &ServerStatus) -> bool {
        let is_unchanged = !self.has_changed(name, status);
        if is_unchanged {
            self.known.remove(name);
        }
        is_unchanged
    }

    fn has_changed(&self, name: &str, status: &ServerStatus) -> bool {
        self.known.get(name).is_some_and(|(started_unix_s, restarts)| {
            *started_unix_s == status.instance.started_unix_s && *restarts != status.restarts
        })
    }
}
