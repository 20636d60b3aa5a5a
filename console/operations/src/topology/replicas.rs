//! Replica management: adding and removing replicas, switchover, the failover policy and the
//! supervisor's journal.

use super::{Topology, new_settings};
use crate::{ShardView, view::named};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use shardline_admin::{error::OperationError, server::place};
use shardline_failover::{
    Supervisor, SupervisorError, SwitchoverResult,
    claim::{Claim, Premise},
    member::{Member, MemberError},
    probe::ServerStatus,
    provision::{USER_TABLES, can_copy, needs_copy, provision},
    record::GroupRecord,
    switchover::is_called,
};
use shardline_model::{
    catalog::{Catalog, ServerAddress, Shard},
    change::Change,
    differing_replicas,
    repair::joining_replica,
    retention_clock::RetentionClock,
    supervision::FailoverPolicy,
};
use std::{
    sync::Arc,
    time::{Duration, Instant},
};

/// Timeout for a new replica to catch up.
const CATCH_UP_MAX: Duration = Duration::from_secs(6 * 3_600);
/// How long a new replica may be unreachable.
const ANSWER_MAX: Duration = Duration::from_secs(5);
const PAUSE: Duration = Duration::from_millis(50);
const PROMOTE_FIRST: &str = "choose a primary first: shardline shard switchover --force --dry-run";
/// Returns a row if a server would not log what it replicates.
const LOGS_NO_UPDATES: &str = "SHOW GLOBAL VARIABLES WHERE value = 'OFF' \
     AND variable_name IN ('log_bin', 'log_slave_updates', 'log_replica_updates')";

/// A request to add a replica.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct AddReplicaRequest {
    /// Start the replica's server on this host, alongside the primary.
    pub local: bool,
    /// `host:port` of a running server, which must be empty or a copy of the primary.
    pub server: Option<String>,
}

/// A request to remove a replica.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct RemoveReplicaRequest {
    /// The replica's `host:port`, port or local name (such as `s1-r1`).
    pub replica: String,
    /// Remove the replica even if it or the primary is unreachable.
    pub force: bool,
    /// Make all checks, and change nothing.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub dry_run: bool,
}

/// A request to promote a replica to primary.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct SwitchoverRequest {
    /// The replica's `host:port`, port or local name. Defaults to an up-to-date replica.
    pub to: Option<String>,
    /// If the primary is unreachable or has lost data, promote the best server that responds, even
    /// if acknowledged commits may be lost.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub force: bool,
    /// Return the expected result without changing anything.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub dry_run: bool,
}

/// The failover policy: what the supervisor does when a primary fails.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct FailoverRequest {
    /// `auto` (fail over), `suggest` (only recommend a failover) or `off`.
    pub policy: String,
}

/// An entry in the supervisor's journal.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[serde(rename = "NoteView")]
pub struct JournalEntryView {
    /// Sequence number.
    pub number: u64,
    /// Time of the entry, in Unix seconds.
    pub unix_s: u64,
    /// Shard name.
    pub shard: String,
    /// Entry type: `seen` (an observation), `decided`, `done` or `refused`.
    pub kind: String,
    /// Description of the event.
    pub text: String,
}

impl Topology {
    /// Returns the supervisor's journal, oldest first, optionally for one shard only.
    pub fn supervisor_notes(&self, shard: Option<&str>) -> Vec<JournalEntryView> {
        let catalog = self.control.catalog();
        let name = |id| catalog.shards.get(&id).map_or_else(String::new, |one| one.name.clone());
        let notes = catalog.supervision.journal.iter().map(|note| JournalEntryView {
            number: note.number,
            unix_s: note.at_unix_s,
            shard: name(note.shard),
            kind: note.kind.to_string(),
            text: note.text.clone(),
        });
        notes.filter(|note| shard.is_none_or(|shard| note.shard == shard)).collect()
    }

    /// Sets the failover policy.
    ///
    /// # Errors
    /// The policy name is invalid.
    pub async fn set_failover(
        &self,
        request: &FailoverRequest,
    ) -> Result<FailoverRequest, OperationError> {
        let policy: FailoverPolicy = request.policy.parse().map_err(OperationError::usage)?;
        self.control.propose(Change::SetFailoverPolicy(policy)).await?;
        Ok(FailoverRequest { policy: policy.name().to_owned() })
    }

    /// Returns the failover policy.
    pub fn failover(&self) -> FailoverRequest {
        FailoverRequest { policy: self.control.catalog().supervision.policy.name().to_owned() }
    }

    /// Promotes a shard's replica to primary.
    ///
    /// # Errors
    /// No replica can be promoted; the primary is unchanged.
    pub async fn switch_over(
        &self,
        name: &str,
        request: &SwitchoverRequest,
    ) -> Result<SwitchoverResult, OperationError> {
        let supervisor = self.supervisor()?;
        let shard = named(&self.control.catalog(), name)?.clone();
        let wanted = request.to.as_deref();
        if request.force
            && shard.replicas.is_empty()
            && wanted.is_none_or(|name| is_called(&shard.primary, name))
        {
            let preview = supervisor.preview_loss(&shard).await?;
            return self
                .control
                .accept_loss(supervisor, &shard, request, preview, supervisor.accept_loss(&shard))
                .await;
        }
        if request.force
            && let Some(forced) = supervisor.plan_forced_switchover(&shard, wanted).await?
        {
            return self
                .control
                .accept_loss(supervisor, &shard, request, forced.preview.clone(), forced.run())
                .await;
        }
        if request.dry_run {
            return Ok(supervisor.preview_switchover(&shard, wanted).await?);
        }
        Ok(supervisor.switchover(shard.id, wanted).await?)
    }

    /// Adds a replica to a shard without interrupting the shard.
    ///
    /// # Errors
    /// The server is unreachable or cannot be synchronized with the primary.
    pub async fn add_replica(
        &self,
        name: &str,
        request: &AddReplicaRequest,
    ) -> Result<ShardView, OperationError> {
        let _alone = self.membership.start_alone(()).map_err(|_| {
            OperationError::precondition("busy", "another server is being added or removed")
        })?;
        let shard = named(&self.control.catalog(), name)?.clone();
        match (request.local, &request.server) {
            (true, None) => {
                let local = self.local.get().ok_or_else(|| {
                    OperationError::precondition("not_local", "this process runs no servers")
                })?;
                let address = local.add_replica(&shard.name).await?;
                if let Err(error) = self.join_local_replica(&shard, &address).await {
                    local.remove_replica(&address, None).await?;
                    return Err(error);
                }
                local.set_replica_in_catalog(&address, true).await?;
            }
            (false, Some(text)) => {
                let address = super::joining::address(text)?;
                self.refuse_known_server(&self.control.catalog(), &address)?;
                self.member(&address).status().await?;
                let mut server = self.control.server(&shard.name, &address).await?;
                self.refuse_same_server(&self.control.catalog(), &mut server).await?;
                server.refuse_binlog_filter(&self.control.catalog()).await?;
                if let Ok(mut primary) = self.control.server(&shard.name, &shard.primary).await {
                    new_settings::refuse_other_zone(&mut server, &mut primary).await?;
                    new_settings::refuse_other_variables(&mut server, &mut primary).await?;
                }
                if !server.rows(LOGS_NO_UPDATES).await?.is_empty() {
                    let message = format!(
                        "{text} could never be promoted; start it with log_bin and log_slave_updates"
                    );
                    return Err(OperationError::precondition("no_log", message));
                }
                self.join_replica(name, &address).await?;
            }
            (true, Some(_)) | (false, None) => {
                let message = "specify either --local or the address of a running server";
                return Err(OperationError::usage(message));
            }
        }
        self.shard(name).await
    }

    /// Ends the additions and removals of local replicas that a crash has interrupted. Such a shard's primary
    /// has started as a member of a replica group, and so waits for acknowledgements.
    ///
    /// # Errors
    /// A primary is unreachable, or the cluster directory cannot be changed.
    pub async fn settle_local_replicas(&self) -> Result<(), OperationError> {
        let (Some(local), Ok(_alone)) = (self.local.get(), self.membership.start_alone(())) else {
            return Ok(());
        };
        for (name, address) in local.unsettled_replicas().await? {
            let shard = named(&self.control.catalog(), &name)?.clone();
            if shard.replicas.iter().chain([&shard.primary]).any(|it| it.socket == address.socket) {
                local.set_replica_in_catalog(&address, true).await?;
                continue;
            }
            if shard.replicas.is_empty() {
                self.claim(&shard, &shard.primary).await?.lead_alone().await?;
            }
            self.remove_local_replica(&shard, &address).await?;
            tracing::warn!(shard = name, "removed a replica that had not joined; add it again");
        }
        Ok(())
    }

    /// Stops a server that is not in the catalog, if this process runs it, and saves its data.
    async fn remove_local_replica(
        &self,
        shard: &Shard,
        address: &ServerAddress,
    ) -> Result<(), OperationError> {
        let Some(local) = self.local.get().filter(|local| local.runs(address)) else {
            return Ok(());
        };
        let label = format!("{}-{}", shard.name, place(address));
        let clock = RetentionClock::of(&self.control.catalog());
        // Equal GTIDs do not prove that the primary's files are intact.
        let keep_in = local.saved_data().create(&label, clock)?;
        local.remove_replica(address, Some(&keep_in)).await
    }

    /// Joins a server that the cluster has started, with its primary's global variables.
    async fn join_local_replica(
        &self,
        shard: &Shard,
        address: &ServerAddress,
    ) -> Result<(), OperationError> {
        self.adopt_settings(shard, address).await?;
        self.join_replica(&shard.name, address).await
    }

    /// Gives a local server its primary's global variables, and fails if results could still differ.
    async fn adopt_settings(
        &self,
        shard: &Shard,
        address: &ServerAddress,
    ) -> Result<(), OperationError> {
        let mut primary = self.control.server(&shard.name, &shard.primary).await?;
        let mut replica = self.control.server(&shard.name, address).await?;
        new_settings::adopt(&mut replica, &mut primary).await?;
        new_settings::refuse_other_variables(&mut replica, &mut primary).await
    }

    /// Joins a replica. A concurrent primary change drops all connections and is reported as such.
    async fn join_replica(
        &self,
        name: &str,
        address: &ServerAddress,
    ) -> Result<(), OperationError> {
        let shard = named(&self.control.catalog(), name)?.clone();
        let Err(error) = self.join_behind(&shard, address).await else { return Ok(()) };
        Premise::new(&shard, None).confirm(&self.control.meta).await?;
        Err(error)
    }

    /// Syncs a server with the primary, makes commits wait for it, and adds it to the catalog.
    async fn join_behind(
        &self,
        shard: &Shard,
        address: &ServerAddress,
    ) -> Result<(), OperationError> {
        let (mut primary, mut replica) = (self.member(&shard.primary), self.member(address));
        if let Some(problem) = GroupRecord::of(&self.control.catalog(), shard).problem() {
            return Err(OperationError::precondition("refused", problem).hint(PROMOTE_FIRST));
        }
        if shard.replicas.is_empty() {
            self.control
                .server(&shard.name, &shard.primary)
                .await?
                .refuse_binlog_filter(&self.control.catalog())
                .await?;
            self.control.propose(joining_replica::mark(&self.control.catalog(), shard.id)).await?;
        }
        let new = status_with_retry(&mut replica).await?;
        for other in shard.replicas.iter().chain([&shard.primary]).filter(|it| *it != address) {
            if self.member(other).look().await.status().is_some_and(|it| it.writer == new.writer) {
                let message = format!("{} has the server id of {}", place(address), place(other));
                return Err(OperationError::precondition("diverged", message)
                    .hint("give it a new server id"));
            }
        }
        // A server that replaces a former primary would skip the events with its `server_id`.
        let reuses_id = primary.status().await?.history.has_more_of(new.writer, &new.history);
        if new.history.is_empty() {
            // Both a copy and a replay of the binary log would overwrite its tables.
            if replica.is_busy(USER_TABLES).await? {
                let message = format!("{} has tables, but no GTIDs of the primary", place(address));
                return Err(OperationError::precondition("diverged", message)
                    .hint("use an empty server, or a copy of the primary with its GTID state"));
            }
            self.control
                .propose_latest(|catalog| differing_replicas::forget(catalog, &place(address)))
                .await?;
            let is_local = self.local.get().is_some_and(|it| it.runs(address));
            let mut source = self.control.server(&shard.name, &shard.primary).await?;
            let prefers_replay = is_local && !can_copy(&mut source).await?;
            if reuses_id
                || shardline_model::replay::is_forbidden(&self.control.catalog())
                || (!prefers_replay && needs_copy(&mut primary, &mut replica).await?)
                || !primary.can_seed_from_log().await?
            {
                let target = self.claim(shard, address).await?;
                provision(shard, target, &self.control.meta).await?;
            }
        } else if reuses_id {
            let message = format!(
                "{} lacks transactions that have its own server id, and would skip them",
                place(address)
            );
            return Err(OperationError::precondition("diverged", message)
                .hint("give it a new server id, or use an empty server"));
        }
        let (has, all) =
            (status_with_retry(&mut replica).await?.history, primary.status().await?.history);
        if let Some(missing) = has.missing_in(&all) {
            let message =
                format!("{} has transactions the primary lacks: {missing}", place(address));
            return Err(OperationError::precondition("diverged", message)
                .hint("use an empty server or a copy of the primary"));
        }
        // If other replicas could be promoted, an unregistered one must not acknowledge commits.
        let is_first = shard.replicas.is_empty();
        self.claim(shard, address).await?.follow(&shard.primary, is_first).await?;
        let deadline = Instant::now() + CATCH_UP_MAX;
        loop {
            let all = primary.status().await?.history;
            let status = status_with_retry(&mut replica).await?;
            let replication = status.replication.as_ref();
            if let Some(error) =
                replication.filter(|one| one.broken).and_then(|one| one.error.clone())
            {
                return Err(OperationError::failed("replica", error));
            }
            if status.history.with(&replica.passed_transactions().await?).contains(&all) {
                break;
            }
            if Instant::now() >= deadline {
                return Err(OperationError::timed_out("replica", "the replica did not catch up"));
            }
            tokio::time::sleep(PAUSE).await;
        }
        // A clone restarts the server, and only now does it have the named time zones.
        if self.local.get().is_some_and(|it| it.runs(address)) {
            self.adopt_settings(shard, address).await?;
        }
        if is_first {
            self.claim(shard, &shard.primary).await?.lead().await?;
        }
        let mut to = shard.replicas.clone();
        to.push(address.clone());
        let from = shard.replicas.clone();
        self.control.propose(Change::SetReplicas { shard: shard.id, from, to }).await?;
        if let Some(unmark) = joining_replica::unmark(&self.control.catalog(), shard.id) {
            // The replica is added, and the mark has no effect while a shard has one.
            let _ = self.control.propose(unmark).await;
        }
        Ok(())
    }

    /// Removes a replica. Removing the last one disables semi-synchronous replication.
    ///
    /// # Errors
    /// The replica does not exist, or it may hold the only copy of an acknowledged write.
    pub async fn remove_replica(
        &self,
        name: &str,
        request: &RemoveReplicaRequest,
    ) -> Result<ShardView, OperationError> {
        let _alone = self.membership.start_alone(()).map_err(|_| {
            OperationError::precondition("busy", "another server is being added or removed")
        })?;
        let shard = named(&self.control.catalog(), name)?.clone();
        let address = self.replica_to_remove(&shard, &request.replica)?;
        let mut replica = self.member(&address);
        self.check_removal(&shard, &mut replica, request).await?;
        let from = shard.replicas.clone();
        let to: Vec<_> = from.iter().filter(|one| **one != address).cloned().collect();
        let after = Shard { replicas: to.clone(), ..Shard::clone(&shard) };
        let change = Change::SetReplicas { shard: shard.id, from, to };
        if request.dry_run {
            self.control
                .catalog()
                .check(&change)
                .map_err(|it| OperationError::rejected(&(&it).into()))?;
            return self.shard(name).await;
        }
        let accepts_loss = request.force && self.member(&shard.primary).status().await.is_err();
        let before = GroupRecord::of(&self.control.catalog(), &shard);
        self.control.propose(change).await?;
        if let Some(local) = self.local.get() {
            local.set_replica_in_catalog(&address, false).await?;
        }
        if after.replicas.is_empty() {
            self.claim(&after, &shard.primary).await?.lead_alone().await?;
        } else if accepts_loss {
            self.supervisor()?.accept_removal_loss(&after, &before).await?;
        }
        // An unreachable replica is left as it is.
        let stopped = async {
            let mut claim =
                Claim::new(replica, &Premise::outside(shard.id, &address), &self.control.meta)
                    .await?;
            Ok::<_, SupervisorError>(claim.stop_replicating().await?)
        };
        if let Err(error) = stopped.await {
            tracing::warn!(%error, "cannot stop replication on the removed replica");
        }
        self.remove_local_replica(&shard, &address).await?;
        self.shard(name).await
    }

    /// Checks that a replica may be removed.
    async fn check_removal(
        &self,
        shard: &Shard,
        replica: &mut Member,
        request: &RemoveReplicaRequest,
    ) -> Result<(), OperationError> {
        let record = GroupRecord::of(&self.control.catalog(), shard);
        let status = replica.status().await;
        let primary = self.member(&shard.primary).status().await;
        let is_in_doubt = primary.as_ref().is_ok_and(|primary| !record.may_serve(primary));
        // The last replica may have what a fenced primary has lost.
        if (is_in_doubt && !request.force) || (record.is_fenced() && shard.replicas.len() == 1) {
            let problem = record.problem().unwrap_or_else(|| "the primary has restarted".into());
            return Err(OperationError::precondition("refused", problem).hint(PROMOTE_FIRST));
        }
        match (status, primary) {
            (Ok(_), Ok(_)) if self.member(&shard.primary).may_lack_undo_data().await? => {
                let problem = "a distributed transaction is unresolved, and its compensation may need this replica's binary log";
                let refusal = OperationError::precondition("refused", problem)
                    .hint("resolve it first (shardline txn list), or use --force");
                if request.force { Ok(()) } else { Err(refusal) }
            }
            (Ok(_), Ok(_)) => Ok(()),
            (_, Err(error)) if shard.replicas.len() == 1 => {
                Err(OperationError::precondition("unreachable", error.to_string())
                    .hint(PROMOTE_FIRST))
            }
            _ if request.force => Ok(()),
            (_, Err(error)) | (Err(error), _) => {
                Err(OperationError::precondition("unreachable", error.to_string()).hint(
                    "the replica and the primary must both be reachable, because the replica may \
                     hold the only copy of acknowledged writes; use --force if it is lost",
                ))
            }
        }
    }

    fn replica_to_remove(
        &self,
        shard: &Shard,
        wanted: &str,
    ) -> Result<ServerAddress, OperationError> {
        let address = shard.replicas.iter().find(|one| is_called(one, wanted)).cloned();
        let address = address.ok_or_else(|| {
            OperationError::not_found("replica", wanted)
                .hint(format!("run `shardline shard show {}` to list its replicas", shard.name))
        })?;
        let first = self.local.get().is_some_and(|local| local.is_first(&address));
        if first {
            let message = format!("{wanted} is the original server of shard {}", shard.name);
            return Err(OperationError::precondition("first_server", message).hint(
                "switch over to it and remove another replica; if it does not start, move its data \
                 directory away and restart the cluster",
            ));
        }
        Ok(address)
    }

    pub(crate) fn supervisor(&self) -> Result<&Arc<Supervisor>, OperationError> {
        let supervisor = self.supervisor.get();
        supervisor.ok_or_else(|| {
            OperationError::precondition("no_supervisor", "this process runs no supervisor")
        })
    }

    async fn claim(&self, shard: &Shard, server: &ServerAddress) -> Result<Claim, SupervisorError> {
        Claim::new(self.member(server), &Premise::new(shard, None), &self.control.meta).await
    }

    fn member(&self, address: &ServerAddress) -> Member {
        Member::new(address.clone(), self.control.account.clone())
    }
}

/// Reads a server's status, retrying briefly in case the server is restarting.
async fn status_with_retry(member: &mut Member) -> Result<ServerStatus, MemberError> {
    let deadline = Instant::now() + ANSWER_MAX;
    loop {
        match member.status().await {
            Err(error) if Instant::now() < deadline => {
                tracing::debug!(%error, "retrying the new replica's status query");
                tokio::time::sleep(PAUSE).await;
            }
            told => return told,
        }
    }
}

/// Returns a shard's replica addresses and a description of any handover in progress.
pub(super) fn places(catalog: &Catalog, shard: &Shard) -> (Vec<String>, Option<String>) {
    let replicas = shard.replicas.iter().map(place).collect();
    let handover = catalog.handovers.get(&shard.id);
    (replicas, handover.map(|one| format!("{} since epoch {}", one.kind, one.since.0)))
}
