//! Endpoints to export, plan and apply `cluster.yaml`, and to read its version history.

use crate::{
    call::{Call, Reply},
    endpoint::{AccessRule, Endpoint},
};
use schemars::Schema;
use serde_json::Value;
use shardline_admin::error::{OperationError, Problem};
use shardline_config::ClusterFile;
use shardline_config::export::Extent;
use shardline_model::access::Scope;
use shardline_operations::{
    configuring::{
        apply::{ApplyRequest, ApplyView},
        file::{ConfigPlan, ConfigRequest, ConfigView},
        versions::ConfigVersion,
    },
    view::Listing,
};
use std::sync::Arc;

const READ: AccessRule = AccessRule::Any(&[Scope::Read]);
const CHANGE: AccessRule = AccessRule::Any(&[Scope::Change]);

pub(super) fn table() -> Vec<Endpoint> {
    vec![
        Endpoint::get::<ConfigView, _>("getConfig", "/config", READ, show)
            .query(&[crate::endpoint::QueryParameter {
                name: "secrets",
                kind: "string",
                text: "true includes password hashes and receiver URLs (scope access)",
            }])
            .cli("export")
            .does(
                "Export the configuration as cluster.yaml, with any drift since the last version",
            ),
        // A plan reveals whether a password matches an account's, so it needs the change scope.
        Endpoint::post::<ConfigRequest, ConfigPlan, _>("planConfig", "/config:plan", CHANGE, plan)
            .cli("plan")
            .does("Preview the steps and cost of applying a cluster.yaml or an earlier version")
            .unaudited(),
        Endpoint::post::<ApplyRequest, ApplyView, _>("applyConfig", "/config:apply", CHANGE, apply)
            .cli("apply")
            .does("Apply a cluster.yaml, or revert to an earlier version")
            .keyed(),
        Endpoint::get::<Value, _>("getConfigSchema", "/config/schema", READ, schema)
            .cli("config schema")
            .does("Get the JSON Schema of cluster.yaml, for editors"),
        Endpoint::get::<Listing<ConfigVersion>, _>(
            "listConfigVersions",
            "/config/history",
            READ,
            history,
        )
        .cli("config history")
        .does("List configuration versions, newest first"),
        Endpoint::get::<ConfigVersion, _>(
            "getConfigVersion",
            "/config/history/{id}",
            READ,
            version,
        )
        .cli("config show")
        .does("Show a configuration version with its YAML"),
    ]
}

/// The JSON Schema of `cluster.yaml`.
pub fn schema_of_file() -> Schema {
    schemars::schema_for!(ClusterFile)
}

async fn show(call: Arc<Call>) -> Result<Reply, OperationError> {
    let extent = match call.query("secrets") {
        None | Some("false") => Extent::Complete,
        Some("true") if call.may(Scope::Access) => Extent::WithSecrets,
        Some("true") => {
            let message = "exporting secrets requires the access scope";
            return Err(OperationError::new(Problem::Forbidden, "forbidden", message));
        }
        Some(_) => return Err(OperationError::usage("secrets must be true or false")),
    };
    Reply::of(&call.operations().configuring.config(extent)?)
}

async fn plan(call: Arc<Call>) -> Result<Reply, OperationError> {
    let request: ConfigRequest = call.body()?;
    Reply::of(&call.operations().configuring.plan_config(&request).await?)
}

async fn apply(call: Arc<Call>) -> Result<Reply, OperationError> {
    let request: ApplyRequest = call.body()?;
    let made = call
        .operations()
        .configuring
        .apply_config(&request, &call.identity.user, &call.identity.scopes)
        .await?;
    if let Some(version) = made.version {
        call.audit_target(&format!("version {version}"));
    }
    Reply::of(&made)
}

async fn schema(_: Arc<Call>) -> Result<Reply, OperationError> {
    Reply::of(&schema_of_file())
}

async fn history(call: Arc<Call>) -> Result<Reply, OperationError> {
    Reply::of(&Listing::of("ConfigVersionList", call.operations().configuring.config_versions()))
}

async fn version(call: Arc<Call>) -> Result<Reply, OperationError> {
    Reply::of(&call.operations().configuring.config_version(call.number("id")?)?)
}
