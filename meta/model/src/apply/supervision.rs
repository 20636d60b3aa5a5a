//! Catalog changes for handovers, replica lists and the supervisor's journal.

use super::check_limit;
use crate::{
    catalog::{Catalog, ServerAddress, Shard},
    change::{ChangeError, REPLICAS_MAX},
    id::{Epoch, ShardId},
    supervision::{
        Handover, HandoverKind, NOTE_BYTES_MAX, NOTES_MAX, NoteKind, Supervision, SupervisorNote,
    },
};
use std::sync::Arc;

impl Catalog {
    pub(super) fn begin_handover(
        &mut self,
        id: ShardId,
        primary: &ServerAddress,
        kind: HandoverKind,
    ) -> Result<(), ChangeError> {
        let shard = self.shard_of(id)?;
        check_primary(&shard, primary)?;
        if let Some(now) = self.handovers.get(&id) {
            return Err(ChangeError::HandoverMoved { shard: shard.name.clone(), now: Some(*now) });
        }
        if shard.replicas.is_empty() {
            return Err(ChangeError::NoReplica { shard: shard.name.clone() });
        }
        self.handovers.insert(id, Handover { kind, since: Epoch(self.epoch.0 + 1) });
        Ok(())
    }

    pub(super) fn set_primary(
        &mut self,
        id: ShardId,
        since: Epoch,
        from: &ServerAddress,
        to: &ServerAddress,
    ) -> Result<(), ChangeError> {
        let shard = self.shard_of(id)?;
        self.check_handover(&shard, since)?;
        check_primary(&shard, from)?;
        let Some(place) = shard.replicas.iter().position(|replica| replica == to) else {
            return Err(ChangeError::NoReplica { shard: shard.name.clone() });
        };
        let mut next = Shard::clone(&shard);
        next.replicas[place] = std::mem::replace(&mut next.primary, to.clone());
        self.shards.insert(id, Arc::new(next));
        Ok(())
    }

    pub(super) fn end_handover(&mut self, id: ShardId, since: Epoch) -> Result<(), ChangeError> {
        let shard = self.shard_of(id)?;
        self.check_handover(&shard, since)?;
        self.handovers.remove(&id);
        Ok(())
    }

    pub(super) fn set_replicas(
        &mut self,
        id: ShardId,
        from: &[ServerAddress],
        to: &[ServerAddress],
    ) -> Result<(), ChangeError> {
        let shard = self.shard_of(id)?;
        if let Some(now) = self.handovers.get(&id) {
            return Err(ChangeError::HandoverMoved { shard: shard.name.clone(), now: Some(*now) });
        }
        if shard.replicas != from {
            return Err(ChangeError::ReplicasMoved { shard: shard.name.clone() });
        }
        check_limit("replicas", to.len(), REPLICAS_MAX)?;
        if to.contains(&shard.primary) {
            return Err(ChangeError::ReplicasMoved { shard: shard.name.clone() });
        }
        let next = Shard { replicas: to.to_vec(), ..Shard::clone(&shard) };
        self.shards.insert(id, Arc::new(next));
        Ok(())
    }

    pub(super) fn note_supervision(
        &mut self,
        id: ShardId,
        at_unix_s: u64,
        kind: NoteKind,
        text: &str,
    ) -> Result<(), ChangeError> {
        self.shard_of(id)?;
        check_limit("bytes in a supervisor journal entry", text.len(), NOTE_BYTES_MAX)?;
        let supervision: &mut Supervision = Arc::make_mut(&mut self.supervision);
        supervision.last_note += 1;
        let (number, text) = (supervision.last_note, text.to_owned());
        supervision.journal.push_back(SupervisorNote { number, at_unix_s, shard: id, kind, text });
        while supervision.journal.len() > NOTES_MAX {
            supervision.journal.pop_front();
        }
        Ok(())
    }

    fn shard_of(&self, id: ShardId) -> Result<Arc<Shard>, ChangeError> {
        self.require_shard(id)?;
        let shard = self.shards.get(&id).cloned();
        shard.ok_or_else(|| super::unknown("shard", &id.to_string()))
    }

    fn check_handover(&self, shard: &Shard, since: Epoch) -> Result<(), ChangeError> {
        match self.handovers.get(&shard.id) {
            Some(handover) if handover.since == since => Ok(()),
            now => Err(ChangeError::HandoverMoved { shard: shard.name.clone(), now: now.copied() }),
        }
    }
}

fn check_primary(shard: &Shard, seen: &ServerAddress) -> Result<(), ChangeError> {
    if shard.primary == *seen {
        return Ok(());
    }
    let now = format!("{}:{}", shard.primary.host, shard.primary.port);
    Err(ChangeError::PrimaryMoved { shard: shard.name.clone(), now })
}
