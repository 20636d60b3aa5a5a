//! Finds a server whose tables were rolled back while its binary log, on another volume, was not. Its
//! GTIDs then claim transactions that it lacks.
//!
//! The catalog has a number that only grows in each data directory: its *mark*.

use crate::{
    Supervisor, SupervisorError,
    group::history::POSITION_INTERVAL,
    member::{Member, MemberError},
    probe::ServerStatus,
    record::GroupRecord,
    witnesses,
};
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use shardline_admin::server::{number, place};
use shardline_base::Shutdown;
use shardline_model::{
    catalog::{Catalog, ServerAddress},
    change::Change,
    id::{Epoch, ShardId},
};
use std::collections::BTreeMap;

/// Returns no row on MariaDB.
const REDO_POSITION: &str = "SHOW GLOBAL STATUS LIKE 'Innodb_redo_log_flushed_to_disk_lsn'";

/// What a mark counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MarkKind {
    /// The version of the group's record that the server stores, as a [witness](witnesses) does.
    RecordVersion,
    /// MySQL's redo log position, because its replicas accept no write. A restart advances it too, which
    /// hides a loss of less redo than that.
    RedoPosition,
}

impl MarkKind {
    /// The kind of the catalog records. A record's name is its shard's id.
    pub(crate) fn record_kind(self) -> &'static str {
        match self {
            Self::RecordVersion => "data_marks",
            Self::RedoPosition => "redo_marks",
        }
    }

    async fn read(
        self,
        member: &mut Member,
        catalog: &Catalog,
        shard: ShardId,
    ) -> Result<Option<u64>, MemberError> {
        Ok(match self {
            Self::RecordVersion => Some(witnesses::read_version(member, catalog, shard).await?.0),
            Self::RedoPosition => read_redo_position(member).await?,
        })
    }
}

async fn read_redo_position(member: &mut Member) -> Result<Option<u64>, MemberError> {
    Ok(member.texts(REDO_POSITION).await?.concat().last().map(|it| number(it)))
}

/// Every kind of mark.
pub(crate) const KINDS: [MarkKind; 2] = [MarkKind::RecordVersion, MarkKind::RedoPosition];

/// A mark that a server has, but the catalog does not yet.
struct Mark {
    kind: MarkKind,
    identity: String,
    value: u64,
}

/// The marks of one shard, by data identity.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DataMarks(BTreeMap<String, u64>);

impl DataMarks {
    /// Returns them with the version of their record.
    fn read(catalog: &Catalog, kind: MarkKind, shard: ShardId) -> (Self, Option<Epoch>) {
        let record =
            catalog.records.get(kind.record_kind()).and_then(|all| all.get(&shard.to_string()));
        let marks = record.and_then(|it| serde_json::from_str(&it.text).ok());
        (marks.unwrap_or_default(), record.map(|it| it.version))
    }
}

/// Whether a server lacks a mark that the catalog has for it.
pub(crate) async fn is_behind(
    catalog: &Catalog,
    shard: ShardId,
    member: &mut Member,
    status: &ServerStatus,
) -> Result<bool, MemberError> {
    let Some(identity) = &status.instance.identity else { return Ok(false) };
    for kind in KINDS {
        let (DataMarks(marks), _) = DataMarks::read(catalog, kind, shard);
        if let Some(expected) = marks.get(identity)
            && kind.read(member, catalog, shard).await?.is_some_and(|found| found < *expected)
        {
            return Ok(true);
        }
    }
    Ok(false)
}

impl Supervisor {
    /// Advances the marks while this process leads. They enter the catalog one interval after they
    /// were written, so that a power cut cannot undo one.
    pub(crate) async fn keep_data_marks(&self, id: ShardId, stop: &Shutdown) {
        let mut written = Vec::new();
        let mut attempted = None;
        while stop.or(tokio::time::sleep(POSITION_INTERVAL)).await.is_some() {
            if !self.leads() {
                written.clear();
                continue;
            }
            for kind in KINDS {
                if let Err(error) = self.store_marks(id, kind, &written).await {
                    tracing::debug!(shard = %id, %error, "cannot record the data marks");
                }
            }

            let catalog = self.catalog();
            let Some(shard) = catalog.shards.get(&id) else { continue };
            let Some((version, sql)) = witnesses::statement(&catalog, id) else { continue };
            if attempted.replace(version) == Some(version) {
                continue;
            }
            let record = GroupRecord::of(&catalog, shard);
            let servers = [&shard.primary].into_iter().chain(&shard.replicas);
            let writes =
                Vec::from_iter(servers.map(|it| self.write_mark(it, &record, version, &sql)));
            // A server that fails keeps its earlier mark.
            written =
                stop.or(join_all(writes)).await.into_iter().flatten().flatten().flatten().collect();
        }
    }

    /// Returns `None` if the server is not a process that has passed its restart check.
    async fn write_mark(
        &self,
        address: &ServerAddress,
        record: &GroupRecord,
        version: Epoch,
        sql: &str,
    ) -> Result<Option<Mark>, MemberError> {
        let known = record.server(&place(address));
        let Some(identity) = known.instance.identity.clone().filter(|_| known.is_consistent())
        else {
            return Ok(None);
        };
        let mut member = self.member(address);
        let status = member.status().await?;
        if status.instance != known.instance {
            return Ok(None);
        }
        if status.read_only
            && let Some(value) = read_redo_position(&mut member).await?
        {
            return Ok(Some(Mark { kind: MarkKind::RedoPosition, identity, value }));
        }
        witnesses::write(member, sql).await?;
        Ok(Some(Mark { kind: MarkKind::RecordVersion, identity, value: version.0 }))
    }

    async fn store_marks(
        &self,
        id: ShardId,
        kind: MarkKind,
        written: &[Mark],
    ) -> Result<(), SupervisorError> {
        let catalog = self.catalog();
        let (old, from) = DataMarks::read(&catalog, kind, id);
        let GroupRecord { primary, mut servers, .. } = GroupRecord::stored(&catalog, id);
        // A rebuild replaces the mark.
        servers.retain(|name, server| *name == primary || server.is_consistent());
        let marks = servers.into_values().filter_map(|server| {
            let identity = server.instance.identity?;
            let newer = written.iter().find(|it| it.kind == kind && it.identity == identity);
            let mark = *newer.map(|it| &it.value).or(old.0.get(&identity))?;
            Some((identity, mark))
        });
        let new = DataMarks(marks.collect());
        if new != old {
            let text = serde_json::to_string(&new).expect("all map keys are strings");
            self.propose(Change::PutRecord {
                kind: kind.record_kind().to_owned(),
                name: id.to_string(),
                from,
                text,
            })
            .await?;
        }
        Ok(())
    }
}
