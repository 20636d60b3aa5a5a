//! Checks that a restarted server's tables have what its GTIDs claim, before it gets a role.

use crate::{
    Supervisor, SupervisorRole, data_marks,
    gtid::GtidHistory,
    member::Member,
    outdated_binlog,
    probe::{ProbeOutcome, ServerStatus, ShardProbe},
    record::{GroupRecord, PrimaryState},
};
use futures_util::future::join_all;
use shardline_admin::server::place;
use shardline_model::{
    catalog::{Catalog, Shard},
    supervision::NoteKind,
};
use std::{sync::Arc, time::Duration};

impl GroupRecord {
    /// Whether a known server has restarted since this record, on the same data directory.
    fn needs_restart_check(&self, name: &str, status: &ServerStatus) -> bool {
        self.servers.get(name).is_some_and(|known| {
            known.instance.identity.is_some()
                && known.instance.started_unix_s != status.instance.started_unix_s
                && !known.has_other_identity(status)
        })
    }

    fn note_outdated_tables(&mut self, name: &str, status: &ServerStatus, reason: String) {
        if name == self.primary {
            self.state = PrimaryState::Fenced(reason);
        }
        let server = self.server_mut(name);
        server.instance.started_unix_s = status.instance.started_unix_s;
        server.fork = Some(GtidHistory::default());
        server.has_lost_data = true;
        server.is_trusted = false;
    }
}

impl Supervisor {
    /// Checks the servers that have restarted. Returns the record to store, if one has lost data. A server
    /// that cannot be checked within `wait` counts as not responding. `members` has the primary first.
    pub(crate) async fn check_restarts(
        self: &Arc<Self>,
        catalog: &Catalog,
        shard: &Shard,
        members: &mut [Member],
        probe: &mut ShardProbe,
        wait: Duration,
    ) -> Option<GroupRecord> {
        let ShardProbe { primary, replicas, record: stored, .. } = probe;
        let mut checks = Vec::new();
        for (member, seen) in members.iter_mut().zip([primary].into_iter().chain(replicas)) {
            let status = seen.status().filter(|it| stored.needs_restart_check(&seen.place(), it));
            let Some(status) = status.cloned() else { continue };
            checks.push(async move {
                (self.find_loss(catalog, shard, member, &status, wait).await, seen, status)
            });
        }

        let mut record = stored.clone();
        for (loss, seen, status) in join_all(checks).await {
            match loss {
                Ok(Some(reason)) => {
                    if seen.address != shard.primary && self.part() == SupervisorRole::Leader {
                        let text = format!(
                            "replica {} is promoted only by shard switchover --force --to: {reason}",
                            seen.place()
                        );
                        self.note(shard, NoteKind::Seen, &text).await;
                    }
                    record.note_outdated_tables(&seen.place(), &status, reason);
                }
                Ok(None) => {}
                Err(reason) => seen.answer = ProbeOutcome::Strange(reason),
            }
        }
        (record != *stored).then_some(record)
    }

    /// Describes what the server has lost, or fails with the reason why that is not known yet.
    async fn find_loss(
        self: &Arc<Self>,
        catalog: &Catalog,
        shard: &Shard,
        member: &mut Member,
        status: &ServerStatus,
        wait: Duration,
    ) -> Result<Option<String>, String> {
        if status.replication.is_some()
            && outdated_binlog::is_behind(member).await.map_err(|it| it.reason)?
        {
            return Ok(Some("its binary log is older than its tables".to_owned()));
        }
        let known = GroupRecord::stored(catalog, shard.id);
        if known.server(&place(&member.address)).shortfall(status).is_some() {
            // Its GTIDs show the loss.
            return Ok(None);
        }

        if data_marks::is_behind(catalog, shard.id, member, status).await.map_err(|it| it.reason)? {
            return Ok(Some("its tables are older than its binary log".to_owned()));
        }
        let comparison = self.compare_with_log(shard, &member.address, status);
        let Ok(table) = tokio::time::timeout(wait, comparison).await else {
            return Err("it has restarted, and its tables are being compared with its binary log"
                .to_owned());
        };
        let reason = table.map(|it| {
            format!("its table {it} is older than its binary log, or has unlogged changes")
        });
        Ok(reason
            .inspect(|reason| tracing::warn!(server = place(&member.address), reason, "lost data")))
    }
}
