//! Endpoints for the staged upgrade.

use super::Empty;
use crate::{
    call::{Call, Reply},
    endpoint::{AccessRule, Endpoint},
};
use shardline_admin::error::OperationError;
use shardline_model::access::Scope;
use shardline_operations::control::staged_upgrade::{StartUpgradeRequest, UpgradeView};
use std::sync::Arc;

const READ: AccessRule = AccessRule::Any(&[Scope::Read]);
const CHANGE: AccessRule = AccessRule::Any(&[Scope::Change]);

pub(super) fn table() -> Vec<Endpoint> {
    vec![
        Endpoint::get::<UpgradeView, _>("getUpgrade", "/upgrade", READ, status)
            .cli("upgrade status")
            .does("Show the staged upgrade and its progress"),
        Endpoint::post::<StartUpgradeRequest, UpgradeView, _>(
            "startUpgrade",
            "/upgrade:start",
            CHANGE,
            start,
        )
        .cli("upgrade start")
        .does("Start the staged upgrade"),
        Endpoint::post::<Empty, UpgradeView, _>("cancelUpgrade", "/upgrade:cancel", CHANGE, cancel)
            .cli("upgrade cancel")
            .does("Cancel the staged upgrade"),
    ]
}

async fn status(call: Arc<Call>) -> Result<Reply, OperationError> {
    Reply::of(&call.operations().control.staged_upgrade())
}

async fn start(call: Arc<Call>) -> Result<Reply, OperationError> {
    let StartUpgradeRequest { build } = call.body()?;
    Reply::of(&call.operations().control.start_upgrade(&build).await?)
}

async fn cancel(call: Arc<Call>) -> Result<Reply, OperationError> {
    let Empty {} = call.body()?;
    Reply::of(&call.operations().control.cancel_upgrade().await?)
}
