//! Endpoints for replicas, switchover, the failover policy and the supervisor's journal.

use crate::{
    call::{Call, Reply},
    endpoint::{AccessRule, Endpoint},
};
use shardline_admin::error::OperationError;
use shardline_failover::SwitchoverResult;
use shardline_model::access::Scope;
use shardline_operations::{
    ShardView,
    topology::replicas::{
        AddReplicaRequest, FailoverRequest, JournalEntryView, RemoveReplicaRequest,
        SwitchoverRequest,
    },
    view::Listing,
};
use std::sync::Arc;

const READ: AccessRule = AccessRule::Any(&[Scope::Read]);
const CHANGE: AccessRule = AccessRule::Any(&[Scope::Change]);

pub(super) fn table() -> Vec<Endpoint> {
    vec![
        Endpoint::post::<SwitchoverRequest, SwitchoverResult, _>(
            "switchShardOver",
            "/shards/{name}:switchover",
            CHANGE,
            switch_over,
        )
        .cli("shard switchover")
        .does("Promote a shard's replica to primary"),
        Endpoint::post::<AddReplicaRequest, ShardView, _>(
            "addReplica",
            "/shards/{name}:add-replica",
            CHANGE,
            add,
        )
        .cli("shard add-replica")
        .does("Add a replica to a shard")
        .keyed(),
        Endpoint::post::<RemoveReplicaRequest, ShardView, _>(
            "removeReplica",
            "/shards/{name}:remove-replica",
            CHANGE,
            remove,
        )
        .cli("shard remove-replica")
        .does("Remove a replica from a shard"),
        Endpoint::get::<Listing<JournalEntryView>, _>(
            "listNotes",
            "/supervisor/journal",
            READ,
            journal,
        )
        .cli("shard journal")
        .does("List the supervisor's observations, decisions and actions"),
        Endpoint::get::<FailoverRequest, _>("getFailover", "/supervisor", READ, failover)
            .cli("shard failover")
            .does("Show the failover policy"),
        Endpoint::post::<FailoverRequest, FailoverRequest, _>(
            "setFailover",
            "/supervisor:failover",
            CHANGE,
            set_failover,
        )
        .cli("shard failover")
        .does("Set the failover policy"),
    ]
}

async fn noted_before(call: &Call) -> Result<String, OperationError> {
    let name = call.part("name")?;
    call.audit_before(&call.operations().topology.shard(name).await?);
    Ok(name.to_owned())
}

async fn switch_over(call: Arc<Call>) -> Result<Reply, OperationError> {
    let request: SwitchoverRequest = call.body()?;
    let name = noted_before(&call).await?;
    Reply::of(&call.operations().topology.switch_over(&name, &request).await?)
}

async fn add(call: Arc<Call>) -> Result<Reply, OperationError> {
    let request: AddReplicaRequest = call.body()?;
    let name = noted_before(&call).await?;
    Reply::of(&call.operations().topology.add_replica(&name, &request).await?)
}

async fn remove(call: Arc<Call>) -> Result<Reply, OperationError> {
    let request: RemoveReplicaRequest = call.body()?;
    let name = noted_before(&call).await?;
    Reply::of(&call.operations().topology.remove_replica(&name, &request).await?)
}

async fn journal(call: Arc<Call>) -> Result<Reply, OperationError> {
    Reply::of(&Listing::of("NoteList", call.operations().topology.supervisor_notes(None)))
}

async fn failover(call: Arc<Call>) -> Result<Reply, OperationError> {
    Reply::of(&call.operations().topology.failover())
}

async fn set_failover(call: Arc<Call>) -> Result<Reply, OperationError> {
    let request: FailoverRequest = call.body()?;
    call.audit_before(&call.operations().topology.failover());
    Reply::of(&call.operations().topology.set_failover(&request).await?)
}
