//! All API endpoints, grouped by topic.

pub mod access;
pub(crate) mod advice;
pub mod alarms;
mod approvals;
pub mod audit;
mod backups;
mod cdc;
mod cluster;
pub mod configuration;
mod diagnosis;
mod events;
mod imports;
mod inspections;
mod jobs;
pub mod live;
mod policies;
mod recycle_bin;
mod replicas;
pub mod session;
mod shards;
mod sql_access;
mod upgrade;
mod zones;

use crate::endpoint::Endpoint;

/// Returns all endpoints. If two paths match a request, the first one wins.
pub fn all() -> Vec<Endpoint> {
    [
        session::table(),
        cluster::table(),
        upgrade::table(),
        shards::table(),
        replicas::table(),
        zones::table(),
        jobs::table(),
        backups::table(),
        diagnosis::table(),
        live::table(),
        policies::table(),
        sql_access::table(),
        recycle_bin::table(),
        cdc::table(),
        imports::table(),
        events::table(),
        inspections::table(),
        alarms::table(),
        access::table(),
        approvals::table(),
        audit::table(),
        configuration::table(),
        advice::table(),
    ]
    .concat()
}

/// An empty request or response body.
#[derive(
    Clone,
    Copy,
    Debug,
    Default,
    PartialEq,
    Eq,
    serde::Serialize,
    serde::Deserialize,
    schemars::JsonSchema,
)]
#[serde(default, deny_unknown_fields)]
pub struct Empty {}
