//! Endpoints to list, add, drain and remove shards.

use super::Empty;
use crate::{
    call::{Call, Reply},
    endpoint::{AccessRule, Endpoint},
};
use shardline_admin::error::OperationError;
use shardline_model::access::Scope;
use shardline_operations::{
    ShardView, StartRequest, StartResult, topology::joining::AddRequest, view::Listing,
};
use std::sync::Arc;

const READ: AccessRule = AccessRule::Any(&[Scope::Read]);
const CHANGE: AccessRule = AccessRule::Any(&[Scope::Change]);

pub(super) fn table() -> Vec<Endpoint> {
    vec![
        Endpoint::get::<Listing<ShardView>, _>("listShards", "/shards", READ, list)
            .cli("shard list")
            .does("List shards and the data they own"),
        Endpoint::post::<AddRequest, ShardView, _>("addShard", "/shards:add", CHANGE, add)
            .cli("shard add")
            .does("Add a shard and copy the schema to its server")
            .keyed(),
        Endpoint::get::<ShardView, _>("getShard", "/shards/{name}", READ, show)
            .cli("shard show")
            .does("Show a shard"),
        Endpoint::post::<StartRequest, StartResult, _>(
            "drainShard",
            "/shards/{name}:drain",
            CHANGE,
            drain,
        )
        .cli("shard drain")
        .does("Move all data off a shard")
        .starts_job(),
        Endpoint::post::<Empty, ShardView, _>(
            "undrainShard",
            "/shards/{name}:undrain",
            CHANGE,
            undrain,
        )
        .cli("shard drain")
        .does("Allow new data on a draining shard again"),
        Endpoint::post::<Empty, ShardView, _>(
            "removeShard",
            "/shards/{name}:remove",
            CHANGE,
            remove,
        )
        .cli("shard remove")
        .does("Remove an empty shard"),
        Endpoint::get::<ShardView, _>(
            "checkShardRemoval",
            "/shards/{name}/removal",
            READ,
            check_removal,
        )
        .cli("shard remove")
        .does("Check that a shard can be removed"),
    ]
}

async fn list(call: Arc<Call>) -> Result<Reply, OperationError> {
    Reply::of(&Listing::of("ShardList", call.operations().topology.shards().await))
}

async fn show(call: Arc<Call>) -> Result<Reply, OperationError> {
    Reply::of(&call.operations().topology.shard(call.part("name")?).await?)
}

async fn add(call: Arc<Call>) -> Result<Reply, OperationError> {
    let request: AddRequest = call.body()?;
    call.audit_target(&request.name);
    Reply::of(&call.operations().topology.add_shard(&request).await?)
}

async fn noted_before(call: &Call) -> Result<String, OperationError> {
    let name = call.part("name")?;
    call.audit_before(&call.operations().topology.shard(name).await?);
    Ok(name.to_owned())
}

async fn drain(call: Arc<Call>) -> Result<Reply, OperationError> {
    let request: StartRequest = call.body()?;
    let name = noted_before(&call).await?;
    Reply::accepted(&call.operations().topology.drain_shard(&name, request).await?)
}

async fn undrain(call: Arc<Call>) -> Result<Reply, OperationError> {
    let Empty {} = call.body()?;
    let name = noted_before(&call).await?;
    Reply::of(&call.operations().topology.undrain_shard(&name).await?)
}

async fn remove(call: Arc<Call>) -> Result<Reply, OperationError> {
    let Empty {} = call.body()?;
    let name = noted_before(&call).await?;
    Reply::of(&call.operations().topology.remove_shard(&name).await?)
}

async fn check_removal(call: Arc<Call>) -> Result<Reply, OperationError> {
    Reply::of(&call.operations().topology.check_shard_removal(call.part("name")?).await?)
}
