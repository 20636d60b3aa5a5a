//! Endpoints for the recycle bin.

use super::Empty;
use crate::{
    call::{Call, Reply},
    endpoint::{AccessRule, Endpoint},
};
use shardline_admin::error::OperationError;
use shardline_model::access::Scope;
use shardline_operations::recycle_bin::{
    RecycleBinView, RecyclePolicyRequest, UndropRequest, Undropped,
};
use std::sync::Arc;

const READ: AccessRule = AccessRule::Any(&[Scope::Read]);
const CHANGE: AccessRule = AccessRule::Any(&[Scope::Change]);

pub(super) fn table() -> Vec<Endpoint> {
    vec![
        Endpoint::get::<RecycleBinView, _>("getRecycleBin", "/recycle-bin", READ, list)
            .cli("table recycled")
            .does("List the dropped and truncated tables that can be restored"),
        Endpoint::post::<RecyclePolicyRequest, RecycleBinView, _>(
            "setRecyclePolicy",
            "/recycle-bin:configure",
            CHANGE,
            configure,
        )
        .cli("table retention")
        .does("Set how long the recycle bin keeps tables"),
        Endpoint::post::<UndropRequest, Undropped, _>(
            "undropTable",
            "/recycle-bin/{id}:undrop",
            CHANGE,
            undrop,
        )
        .cli("table undrop")
        .does("Restore a dropped or truncated table"),
        Endpoint::post::<Empty, Empty, _>("purgeTable", "/recycle-bin/{id}:purge", CHANGE, purge)
            .cli("table purge")
            .does("Delete a table from the recycle bin"),
    ]
}

fn id(call: &Call) -> Result<u64, OperationError> {
    let id = call.part("id")?;
    id.parse().map_err(|_| OperationError::not_found("recycled table", id))
}

async fn list(call: Arc<Call>) -> Result<Reply, OperationError> {
    Reply::of(&call.operations().recycle_bin().await)
}

async fn configure(call: Arc<Call>) -> Result<Reply, OperationError> {
    call.operations().set_recycle_policy(call.body()?).await?;
    list(call).await
}

async fn undrop(call: Arc<Call>) -> Result<Reply, OperationError> {
    Reply::of(&call.operations().undrop(id(&call)?, call.body()?).await?)
}

async fn purge(call: Arc<Call>) -> Result<Reply, OperationError> {
    call.operations().purge(id(&call)?).await?;
    Reply::of(&Empty {})
}
