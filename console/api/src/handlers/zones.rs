//! Zones.

use super::Empty;
use crate::{
    call::{Call, Reply},
    endpoint::{Endpoint, Rule},
};
use shardline_admin::error::OperationError;
use shardline_model::access::Scope;
use shardline_operations::{
    view::Listing,
    zones::{ZoneMembers, ZoneSwitched, ZoneView},
};
use std::sync::Arc;

const READ: Rule = Rule::Any(&[Scope::Read]);
const CHANGE: Rule = Rule::Any(&[Scope::Change]);

/// The operations.
pub(super) fn table() -> Vec<Endpoint> {
    vec![
        Endpoint::get::<Listing<ZoneView>, _>("listZones", "/zones", READ, list)
            .cli("zone list")
            .does("All zones, with the servers, proxies and metadata nodes there"),
        Endpoint::post::<ZoneMembers, Listing<ZoneView>, _>(
            "assignZone",
            "/zones/{name}:assign",
            CHANGE,
            assign,
        )
        .cli("zone assign")
        .does("Says that machines or processes are in a zone"),
        Endpoint::post::<ZoneMembers, Listing<ZoneView>, _>(
            "releaseZone",
            "/zones:release",
            CHANGE,
            release,
        )
        .cli("zone release")
        .does("Says that machines or processes are in no zone"),
        Endpoint::post::<Empty, ZoneSwitched, _>(
            "switchZoneOver",
            "/zones/{name}:switchover",
            CHANGE,
            switch_over,
        )
        .cli("zone switchover")
        .does("Makes replicas of a zone the primaries of their shards"),
    ]
}

fn listing(zones: Vec<ZoneView>) -> Result<Reply, OperationError> {
    Reply::of(&Listing::of("ZoneList", zones))
}

async fn list(call: Arc<Call>) -> Result<Reply, OperationError> {
    listing(call.operations().zones().await?)
}

async fn assign(call: Arc<Call>) -> Result<Reply, OperationError> {
    let request: ZoneMembers = call.body()?;
    let name = call.part("name")?;
    call.note_before(&call.operations().zones().await?);
    listing(call.operations().assign_zone(name, &request.members).await?)
}

async fn release(call: Arc<Call>) -> Result<Reply, OperationError> {
    let request: ZoneMembers = call.body()?;
    call.note_before(&call.operations().zones().await?);
    listing(call.operations().release_zone(&request.members).await?)
}

async fn switch_over(call: Arc<Call>) -> Result<Reply, OperationError> {
    let name = call.part("name")?;
    call.note_before(&call.operations().zones().await?);
    Reply::of(&call.operations().switch_zone_over(name).await?)
}
