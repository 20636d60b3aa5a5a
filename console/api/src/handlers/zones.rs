//! Endpoints for zones.

use super::Empty;
use crate::{
    call::{Call, Reply},
    endpoint::{AccessRule, Endpoint},
};
use shardline_admin::error::OperationError;
use shardline_model::access::Scope;
use shardline_operations::{
    view::Listing,
    zones::{ZoneMembers, ZoneSwitched, ZoneView},
};
use std::sync::Arc;

const READ: AccessRule = AccessRule::Any(&[Scope::Read]);
const CHANGE: AccessRule = AccessRule::Any(&[Scope::Change]);

pub(super) fn table() -> Vec<Endpoint> {
    vec![
        Endpoint::get::<Listing<ZoneView>, _>("listZones", "/zones", READ, list)
            .cli("zone list")
            .does("List zones with their servers, proxies and metadata nodes"),
        Endpoint::post::<ZoneMembers, Listing<ZoneView>, _>(
            "assignZone",
            "/zones/{name}:assign",
            CHANGE,
            assign,
        )
        .cli("zone assign")
        .does("Assign hosts or processes to a zone"),
        Endpoint::post::<ZoneMembers, Listing<ZoneView>, _>(
            "releaseZone",
            "/zones:release",
            CHANGE,
            release,
        )
        .cli("zone release")
        .does("Remove hosts or processes from their zone"),
        Endpoint::post::<Empty, ZoneSwitched, _>(
            "switchZoneOver",
            "/zones/{name}:switchover",
            CHANGE,
            switch_over,
        )
        .cli("zone switchover")
        .does("Promote the replicas in a zone to primaries"),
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
    call.audit_before(&call.operations().zones().await?);
    listing(call.operations().assign_zone(name, &request.members).await?)
}

async fn release(call: Arc<Call>) -> Result<Reply, OperationError> {
    let request: ZoneMembers = call.body()?;
    call.audit_before(&call.operations().zones().await?);
    listing(call.operations().release_zone(&request.members).await?)
}

async fn switch_over(call: Arc<Call>) -> Result<Reply, OperationError> {
    let name = call.part("name")?;
    call.audit_before(&call.operations().zones().await?);
    Reply::of(&call.operations().switch_zone_over(name).await?)
}
