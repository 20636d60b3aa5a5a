//! Finds a server whose tables were rolled back while its binary log, on another volume, was not. Its
//! GTIDs then claim transactions that it lacks.
//!
//! Each server of a group stores the group's record in InnoDB, as a [witness](crate::witnesses) does.
//! The catalog has the version that each data directory is known to have: its *mark*.

use crate::{
    Supervisor, SupervisorError,
    group::history::POSITION_INTERVAL,
    gtid::GtidHistory,
    member::{Member, MemberError},
    probe::{ProbeOutcome, ServerStatus, ShardProbe},
    record::{GroupRecord, PrimaryState},
    witnesses,
};
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use shardline_admin::server::place;
use shardline_base::Shutdown;
use shardline_model::{
    catalog::{Catalog, ServerAddress},
    change::Change,
    id::{Epoch, ShardId},
};
use std::collections::BTreeMap;

/// The kind of these records. A record's name is its shard's id.
pub const KIND: &str = "data_marks";

/// The marks of one shard, by data identity.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DataMarks(BTreeMap<String, Epoch>);

impl DataMarks {
    /// Returns them with the version of their record.
    fn read(catalog: &Catalog, shard: ShardId) -> (Self, Option<Epoch>) {
        let record = catalog.records.get(KIND).and_then(|all| all.get(&shard.to_string()));
        let marks = record.and_then(|it| serde_json::from_str(&it.text).ok());
        (marks.unwrap_or_default(), record.map(|it| it.version))
    }

    /// The mark to look for on a server that has just restarted, and seems intact by its GTIDs.
    fn expected(&self, record: &GroupRecord, name: &str, status: &ServerStatus) -> Option<Epoch> {
        let known = record.servers.get(name)?;
        let has_restarted = known.instance.started_unix_s != status.instance.started_unix_s;
        let mark = self.0.get(known.instance.identity.as_ref()?)?;
        (has_restarted && known.shortfall(status).is_none()).then_some(*mark)
    }
}

impl GroupRecord {
    fn note_outdated_tables(&mut self, name: &str, status: &ServerStatus) {
        if name == self.primary {
            self.state =
                PrimaryState::Fenced("its tables are older than its binary log".to_owned());
        }
        let server = self.server_mut(name);
        server.instance.started_unix_s = status.instance.started_unix_s;
        server.fork = Some(GtidHistory::default());
        server.has_lost_data = true;
        server.is_trusted = false;
    }
}

/// Checks the servers that have restarted. Returns the record to store, if one has lost its mark. A server
/// that cannot be checked counts as not responding. `members` has the primary first.
pub(crate) async fn check(
    catalog: &Catalog,
    shard: ShardId,
    members: &mut [Member],
    probe: &mut ShardProbe,
) -> Option<GroupRecord> {
    let (marks, _) = DataMarks::read(catalog, shard);
    let mut record = probe.record.clone();
    for (member, seen) in
        members.iter_mut().zip([&mut probe.primary].into_iter().chain(&mut probe.replicas))
    {
        let Some(status) = seen.status() else { continue };
        let Some(expected) = marks.expected(&record, &seen.place(), status) else { continue };
        match witnesses::read_version(member, catalog, shard).await {
            Ok(found) if found < expected => record.note_outdated_tables(&seen.place(), status),
            Ok(_) => {}
            Err(error) => seen.answer = ProbeOutcome::Strange(error.to_string()),
        }
    }
    (record != probe.record).then_some(record)
}

impl Supervisor {
    /// Advances the marks while this process leads. They enter the catalog one interval after they
    /// were written, so that a power cut cannot undo one.
    pub(crate) async fn keep_data_marks(&self, id: ShardId, stop: &Shutdown) {
        let mut written = DataMarks::default();
        let mut attempted = None;
        while stop.or(tokio::time::sleep(POSITION_INTERVAL)).await.is_some() {
            if !self.leads() {
                written = DataMarks::default();
                continue;
            }
            if let Err(error) = self.store_marks(id, &written).await {
                tracing::debug!(shard = %id, %error, "cannot record the data marks");
            }

            let catalog = self.catalog();
            let Some(shard) = catalog.shards.get(&id) else { continue };
            let Some((version, sql)) = witnesses::statement(&catalog, id) else { continue };
            if attempted.replace(version) == Some(version) {
                continue;
            }
            let record = GroupRecord::of(&catalog, shard);
            let servers = [&shard.primary].into_iter().chain(&shard.replicas);
            let writes = Vec::from_iter(servers.map(|it| self.write_mark(it, &record, &sql)));
            // A server that fails keeps its earlier mark, as does a read-only MySQL replica.
            let marked = stop.or(join_all(writes)).await.into_iter().flatten().flatten().flatten();
            written = DataMarks(marked.map(|identity| (identity, version)).collect());
        }
    }

    /// Returns the server's identity, or `None` if it is not a process that has passed [`check`].
    async fn write_mark(
        &self,
        address: &ServerAddress,
        record: &GroupRecord,
        sql: &str,
    ) -> Result<Option<String>, MemberError> {
        let known = record.server(&place(address));
        let mut member = self.member(address);
        if !known.is_consistent() || member.status().await?.instance != known.instance {
            return Ok(None);
        }
        witnesses::write(member, sql).await.map(|()| known.instance.identity.clone())
    }

    async fn store_marks(&self, id: ShardId, written: &DataMarks) -> Result<(), SupervisorError> {
        let catalog = self.catalog();
        let (old, from) = DataMarks::read(&catalog, id);
        let GroupRecord { primary, mut servers, .. } = GroupRecord::stored(&catalog, id);
        // A rebuild replaces the mark.
        servers.retain(|name, server| *name == primary || server.is_consistent());
        let marks = servers.into_values().filter_map(|server| {
            let identity = server.instance.identity?;
            let mark = *written.0.get(&identity).or(old.0.get(&identity))?;
            Some((identity, mark))
        });
        let new = DataMarks(marks.collect());
        if new != old {
            let text = serde_json::to_string(&new).expect("all map keys are strings");
            self.propose(Change::PutRecord {
                kind: KIND.to_owned(),
                name: id.to_string(),
                from,
                text,
            })
            .await?;
        }
        Ok(())
    }
}
