//! Compares the only server of a shard with its record. No I/O.
//!
//! The server starts writable, so it may have used lost GTIDs again before it is probed. Its stamp
//! is the proof instead: a position is recorded with a stamp that was written after it.

use crate::{
    probe::ServerStatus,
    record::{GroupRecord, PrimaryState, ServerRecord},
};
use shardline_admin::time::format_utc;

impl GroupRecord {
    /// The record of a standalone server whose data is accepted.
    pub(super) fn standalone(name: String, status: &ServerStatus) -> Self {
        let (instance, position) = (status.instance.clone(), status.history.clone());
        let server = ServerRecord { instance, position, ..ServerRecord::default() };
        let servers = [(name.clone(), server)].into();
        Self { primary: name, state: PrimaryState::Verified, servers, promotion: None }
    }

    /// Whether `status` is of another data directory than the recorded one, or none is recorded.
    pub(super) fn is_other_directory(&self, status: &ServerStatus) -> bool {
        let known = self.servers.get(&self.primary);
        known.is_none_or(|known| known.instance.identity != status.instance.identity)
    }

    /// Describes how the server falls short of this record, if it does.
    pub(super) fn standalone_shortfall(&self, status: &ServerStatus) -> Option<String> {
        let known = self.servers.get(&self.primary)?;
        let replicated = status.history.clone().except_from(status.writer);
        let is_promoted_replica = self.is_other_directory(status)
            && !known.position.is_empty()
            && replicated.contains(&known.position);
        let is_stamped = known.instance.stamp_unix_s > 0 && !known.has_other_identity(status);
        known.shortfall(status).filter(|_| !is_promoted_replica && !is_stamped)
    }

    /// Lists what accepting a server that falls short loses.
    pub(super) fn standalone_losses(&self, status: &ServerStatus) -> Vec<String> {
        let stamp = status.instance.stamp_unix_s;
        let mut losses = vec![if self.is_other_directory(status) || stamp == 0 {
            "all of the shard's rows that are not in this data directory".to_owned()
        } else {
            format!(
                "commits after {}, when this disk was last known to be current",
                format_utc(stamp)
            )
        }];
        let known = self.servers.get(&self.primary);
        if let Some(gtid) = known.and_then(|known| known.position.missing_in(&status.history)) {
            losses.push(format!("transactions up to {gtid}, which the shard had"));
        }
        losses
    }
}
