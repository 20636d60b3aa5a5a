//! The simulation's invariants. They compare transaction ids on the disks, never GTIDs.

use super::world::{Disk, World};
use std::collections::BTreeSet;

#[derive(Debug, Default)]
pub(super) struct Oracle {
    /// The transactions that rebuilds have saved.
    pub(super) saved: BTreeSet<u64>,
    /// The acknowledged commits that the shard had to go on without.
    abandoned: BTreeSet<u64>,
    pub(super) violations: Vec<String>,
}

impl Oracle {
    /// The supervisor never erases the last copy of an acknowledged commit.
    pub(super) fn check_erasure(&mut self, world: &World, erased: &Disk) {
        for id in erased.all().map(|one| one.id).filter(|id| world.acknowledged.contains(id)) {
            if !self.saved.contains(&id) && !world.servers.iter().any(|it| it.disk.holds(id)) {
                self.violations.push(format!("erased the last copy of commit {id}"));
            }
        }
    }

    /// A server that serves has every acknowledged commit, unless a disk has lost it and no
    /// reachable server had another copy when it was chosen.
    pub(super) fn check_primary(&mut self, world: &World, primary: usize) {
        for id in self.missing(world, primary) {
            let is_available = |at| world.is_reachable(at) && world.servers[at].disk.holds(id);
            if !world.damaged.contains(&id) || (0..world.servers.len()).any(is_available) {
                self.violations.push(format!("the primary lacks commit {id}"));
            }
            self.abandoned.insert(id);
        }
    }

    /// The operator was warned, and has accepted the loss of what the server lacks.
    pub(super) fn accept_losses(&mut self, world: &World, primary: usize) {
        self.abandoned.extend(self.missing(world, primary));
    }

    /// Once all faults have ended, no replica has a transaction that the primary lacks.
    pub(super) fn check_replicas(&mut self, world: &World, primary: usize) {
        let log = &world.servers[primary].disk.log;
        if let Some(at) = world.servers.iter().position(|it| !log.starts_with(&it.disk.log)) {
            self.violations.push(format!("server {at} has diverged"));
        }
    }

    fn missing(&self, world: &World, at: usize) -> Vec<u64> {
        let required = world.acknowledged.difference(&self.abandoned).copied();
        required.filter(|id| !world.servers[at].disk.holds(*id)).collect()
    }
}
