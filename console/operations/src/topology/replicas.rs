//! Replicas of shards: they come and go, one of them becomes the primary, and what the supervisor has
//! seen and done.

use super::Topology;
use crate::{ShardView, view::named};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use shardline_admin::{error::OperationError, server::place};
use shardline_failover::{
    Supervisor, SupervisorError, Switched,
    claim::{Claim, Premise},
    look::Status,
    member::{Member, MemberError},
    provision::provision,
    switchover::is_called,
};
use shardline_model::{
    catalog::{Catalog, ServerAddress, Shard},
    change::Change,
    supervision::FailoverPolicy,
};
use std::{
    sync::Arc,
    time::{Duration, Instant},
};

/// How long a new replica may take to have everything.
const CATCH_UP_MAX: Duration = Duration::from_secs(6 * 3_600);
/// How long a new replica may be away.
const ANSWER_MAX: Duration = Duration::from_secs(5);
const PAUSE: Duration = Duration::from_millis(50);

/// A replica that is to be added.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct AddReplicaRequest {
    /// Its server is started on this machine, beside the primary.
    pub local: bool,
    /// `host:port` of a server that runs already: an empty one, or a copy of the primary.
    pub server: Option<String>,
}

/// A replica that is to be taken away.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct RemoveReplicaRequest {
    /// `host:port`, its port, or its name on this machine (`s1-r1`).
    pub replica: String,
    /// Although it or the primary does not answer.
    pub force: bool,
}

/// Which replica is to be the primary.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct SwitchoverRequest {
    /// As for [`RemoveReplicaRequest::replica`]; one that has everything when absent.
    pub to: Option<String>,
}

/// What is done by itself when a primary is dead.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct FailoverRequest {
    /// `auto`, `suggest` or `off`.
    pub policy: String,
}

/// A line of the supervisor's journal.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct NoteView {
    /// Its number.
    pub number: u64,
    /// When, in seconds since 1970.
    pub unix_s: u64,
    /// The shard.
    pub shard: String,
    /// `seen`, `decided`, `done` or `refused`.
    pub kind: String,
    /// What.
    pub text: String,
}

impl Topology {
    /// The journal, the oldest first; of one shard when it is named.
    pub fn supervisor_notes(&self, shard: Option<&str>) -> Vec<NoteView> {
        let catalog = self.control.catalog();
        let name = |id| catalog.shards.get(&id).map_or_else(String::new, |one| one.name.clone());
        let notes = catalog.supervision.journal.iter().map(|note| NoteView {
            number: note.number,
            unix_s: note.at_unix_s,
            shard: name(note.shard),
            kind: note.kind.to_string(),
            text: note.text.clone(),
        });
        notes.filter(|note| shard.is_none_or(|shard| note.shard == shard)).collect()
    }

    /// What is done by itself from now on.
    ///
    /// # Errors
    /// There is no such policy.
    pub async fn set_failover(
        &self,
        request: &FailoverRequest,
    ) -> Result<FailoverRequest, OperationError> {
        let policy: FailoverPolicy = request.policy.parse().map_err(OperationError::usage)?;
        self.control.propose(Change::SetFailoverPolicy(policy)).await?;
        Ok(FailoverRequest { policy: policy.name().to_owned() })
    }

    /// What is done by itself now.
    pub fn failover(&self) -> FailoverRequest {
        FailoverRequest { policy: self.control.catalog().supervision.policy.name().to_owned() }
    }

    /// Makes a replica of a shard its primary.
    ///
    /// # Errors
    /// None of them can be; the primary is as it was.
    pub async fn switch_over(
        &self,
        name: &str,
        request: &SwitchoverRequest,
    ) -> Result<Switched, OperationError> {
        let supervisor = self.supervisor()?;
        let id = named(&self.control.catalog(), name)?.id;
        Ok(supervisor.switchover(id, request.to.as_deref()).await?)
    }

    /// Adds a replica to a shard, which goes on meanwhile.
    ///
    /// # Errors
    /// It cannot have what the primary has, or is not reached.
    pub async fn add_replica(
        &self,
        name: &str,
        request: &AddReplicaRequest,
    ) -> Result<ShardView, OperationError> {
        let _alone = self.membership.start_alone(()).map_err(|_| {
            OperationError::precondition("busy", "another server is being added or removed here")
        })?;
        let shard = named(&self.control.catalog(), name)?.clone();
        match (request.local, &request.server) {
            (true, None) => {
                let local = self.local.get().ok_or_else(|| {
                    OperationError::precondition("not_local", "this process runs no servers")
                })?;
                let address = local.add_replica(&shard.name).await?;
                if let Err(error) = self.join_replica(name, &address).await {
                    local.remove_replica(&address).await?;
                    return Err(error);
                }
                local.set_replica_sown(&address, true).await?;
            }
            (false, Some(text)) => {
                let address = super::joining::address(text)?;
                self.refuse_known_server(&self.control.catalog(), &address)?;
                self.member(&address).status().await?;
                self.join_replica(name, &address).await?;
            }
            (true, Some(_)) | (false, None) => {
                let message = "either local, or the address of a server that runs";
                return Err(OperationError::usage(message));
            }
        }
        self.shard(name).await
    }

    /// A primary that is replaced meanwhile ends all connections: that is told as what it is.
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

    /// A server gets what the primary has; then the primary waits for it, and the catalog has it.
    async fn join_behind(
        &self,
        shard: &Shard,
        address: &ServerAddress,
    ) -> Result<(), OperationError> {
        let (mut primary, mut replica) = (self.member(&shard.primary), self.member(address));
        if steady(&mut replica).await?.history.is_empty() && !primary.has_whole_log().await? {
            provision(&shard.primary, self.claim(shard, address).await?).await?;
        }
        let (has, all) = (steady(&mut replica).await?.history, primary.status().await?.history);
        if let Some(missing) = has.missing_in(&all) {
            let message = format!("{} has {missing}, which the primary lacks", place(address));
            return Err(OperationError::precondition("diverged", message)
                .hint("empty the server, or make it a copy of the primary"));
        }
        // Where others could take over, one that the catalog does not know must not alone have anything.
        let is_first = shard.replicas.is_empty();
        self.claim(shard, address).await?.follow(&shard.primary, is_first).await?;
        let deadline = Instant::now() + CATCH_UP_MAX;
        loop {
            let all = primary.status().await?.history;
            let status = steady(&mut replica).await?;
            let replication = status.replication.as_ref();
            if let Some(error) =
                replication.filter(|one| one.broken).and_then(|one| one.error.clone())
            {
                return Err(OperationError::failed("replica", error));
            }
            if status.history.contains(&all) {
                break;
            }
            if Instant::now() >= deadline {
                return Err(OperationError::timed_out("replica", "it does not catch up"));
            }
            tokio::time::sleep(PAUSE).await;
        }
        if is_first {
            self.claim(shard, &shard.primary).await?.lead().await?;
        }
        let mut to = shard.replicas.clone();
        to.push(address.clone());
        let from = shard.replicas.clone();
        self.control.propose(Change::SetReplicas { shard: shard.id, from, to }).await.map(|_| ())
    }

    /// Takes a replica away from a shard. The last one takes the waiting of commits with it.
    ///
    /// # Errors
    /// It is not there, or it may alone have acknowledged something.
    pub async fn remove_replica(
        &self,
        name: &str,
        request: &RemoveReplicaRequest,
    ) -> Result<ShardView, OperationError> {
        let _alone = self.membership.start_alone(()).map_err(|_| {
            OperationError::precondition("busy", "another server is being added or removed here")
        })?;
        let shard = named(&self.control.catalog(), name)?.clone();
        let address = self.replica_to_remove(&shard, &request.replica)?;
        let (mut primary, mut replica) = (self.member(&shard.primary), self.member(&address));
        if !request.force {
            let known = async {
                primary.status().await?;
                replica.status().await
            };
            known.await.map_err(|error| {
                OperationError::precondition("unreachable", error.to_string()).hint(
                    "a replica that does not answer may alone have acknowledged writes, and one is \
                     not taken away while the primary does not answer; force it when it is lost",
                )
            })?;
        }
        let from = shard.replicas.clone();
        let to: Vec<_> = from.iter().filter(|one| **one != address).cloned().collect();
        let after = Shard { replicas: to.clone(), ..Shard::clone(&shard) };
        self.control.propose(Change::SetReplicas { shard: shard.id, from, to }).await?;
        if after.replicas.is_empty() {
            self.claim(&after, &shard.primary).await?.stop_waiting().await?;
        }
        // What does not answer is left as it is.
        let stopped = async {
            let mut claim =
                Claim::new(replica, &Premise::outside(shard.id, &address), &self.control.meta)
                    .await?;
            Ok::<_, SupervisorError>(claim.stop_replicating().await?)
        };
        if let Err(error) = stopped.await {
            tracing::warn!(%error, "a replica that was taken away does not obey");
        }
        if let Some(local) = self.local.get() {
            local.remove_replica(&address).await?;
        }
        self.shard(name).await
    }

    fn replica_to_remove(
        &self,
        shard: &Shard,
        wanted: &str,
    ) -> Result<ServerAddress, OperationError> {
        let address = shard.replicas.iter().find(|one| is_called(one, wanted)).cloned();
        let address = address.ok_or_else(|| {
            OperationError::not_found("replica", wanted)
                .hint(format!("shardline shard show {} lists them", shard.name))
        })?;
        let first = self.local.get().is_some_and(|local| local.is_first(&address));
        if first {
            let message = format!("{wanted} is the server that shard {} was made with", shard.name);
            return Err(OperationError::precondition("first_server", message)
                .hint("make it the primary again, and take another one away"));
        }
        Ok(address)
    }

    fn supervisor(&self) -> Result<&Arc<Supervisor>, OperationError> {
        let supervisor = self.supervisor.get();
        supervisor.ok_or_else(|| {
            OperationError::precondition("no_supervisor", "this process watches over no servers")
        })
    }

    async fn claim(&self, shard: &Shard, server: &ServerAddress) -> Result<Claim, SupervisorError> {
        Claim::new(self.member(server), &Premise::new(shard, None), &self.control.meta).await
    }

    fn member(&self, address: &ServerAddress) -> Member {
        Member::new(address.clone(), self.control.account.clone())
    }
}

/// The state of a server that answered before: one that is just started again does soon.
async fn steady(member: &mut Member) -> Result<Status, MemberError> {
    let deadline = Instant::now() + ANSWER_MAX;
    loop {
        match member.status().await {
            Err(error) if Instant::now() < deadline => {
                tracing::debug!(%error, "a new replica is asked again");
                tokio::time::sleep(PAUSE).await;
            }
            told => return told,
        }
    }
}

/// What the catalog says of a shard's replicas: their places.
pub(super) fn places(catalog: &Catalog, shard: &Shard) -> (Vec<String>, Option<String>) {
    let replicas = shard.replicas.iter().map(place).collect();
    let handover = catalog.handovers.get(&shard.id);
    (replicas, handover.map(|one| format!("{} since epoch {}", one.kind, one.since.0)))
}
