//! Endpoints for imports. A step returns at once; the import shows it as pending until it is done.

use super::Empty;
use crate::{
    call::{Call, Reply},
    endpoint::{AccessRule, Endpoint},
};
use schemars::JsonSchema;
use serde::Deserialize;
use shardline_admin::error::OperationError;
use shardline_model::access::Scope;
use shardline_operations::{
    imports::{CheckReport, ImportRequest, ImportVerb, ImportView, OldServer},
    view::Listing,
};
use std::sync::Arc;

const READ: AccessRule = AccessRule::Any(&[Scope::Read]);
const CHANGE: AccessRule = AccessRule::Any(&[Scope::Change]);

/// Options of a verification.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
struct ImportVerifyRequest {
    /// Make the rows that differ equal to those of the serving side.
    repair: bool,
}

/// Options of a cutover.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
struct ImportCutoverRequest {
    /// What to do about the old server.
    old_server: OldServer,
    /// Go on although rows differ, or views or routines are left out.
    force: bool,
}

/// Options of a rollback.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
struct ImportRollbackRequest {
    /// Go on although rows differ, or views or routines are left out.
    force: bool,
}

/// Options of a cancellation.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
struct ImportCancelRequest {
    /// Drop the copy although the source is unreachable or lacks some of its tables.
    force: bool,
}

/// A limit for an import.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
struct ImportThrottleRequest {
    /// The maximum rate of copying and verifying, in MB per second; 0 for none.
    max_mbps: u32,
}

pub(super) fn table() -> Vec<Endpoint> {
    vec![
        Endpoint::get::<Listing<ImportView>, _>("listImports", "/imports", READ, list)
            .cli("import status")
            .does("List the imports"),
        // It makes the proxy connect to any address, so reading rights are not enough.
        Endpoint::post::<ImportRequest, CheckReport, _>(
            "checkImport",
            "/imports:check",
            CHANGE,
            check,
        )
        .cli("import check")
        .does("List what would stop an import, and change nothing")
        .alone(),
        Endpoint::post::<ImportRequest, ImportView, _>(
            "startImport",
            "/imports:start",
            CHANGE,
            start,
        )
        .cli("import start")
        .does("Start importing databases from a running server")
        .keyed(),
        Endpoint::get::<ImportView, _>("getImport", "/imports/{id}", READ, get)
            .cli("import watch")
            .does("Show an import, with its verification and its rehearsal"),
        Endpoint::post::<ImportVerifyRequest, ImportView, _>(
            "verifyImport",
            "/imports/{id}:verify",
            CHANGE,
            verify,
        )
        .cli("import verify")
        .does("Compare all rows of both sides"),
        Endpoint::post::<ImportCutoverRequest, ImportView, _>(
            "cutOverImport",
            "/imports/{id}:cutover",
            CHANGE,
            cutover,
        )
        .cli("import cutover")
        .does("Make the cluster serve the databases"),
        Endpoint::post::<ImportRollbackRequest, ImportView, _>(
            "rollBackImport",
            "/imports/{id}:rollback",
            CHANGE,
            rollback,
        )
        .cli("import rollback")
        .does("Make the old server serve the databases again"),
        Endpoint::post::<Empty, ImportView, _>(
            "finishImport",
            "/imports/{id}:finish",
            CHANGE,
            finish,
        )
        .cli("import finish")
        .does("End an import after its cutover"),
        Endpoint::post::<ImportCancelRequest, ImportView, _>(
            "cancelImport",
            "/imports/{id}:cancel",
            CHANGE,
            cancel,
        )
        .cli("import cancel")
        .does("End an import before its cutover, and drop the copy"),
        Endpoint::post::<ImportThrottleRequest, ImportView, _>(
            "throttleImport",
            "/imports/{id}:throttle",
            CHANGE,
            throttle,
        )
        .cli("import throttle")
        .does("Limit the rate of an import"),
    ]
}

fn id(call: &Call) -> Result<u32, OperationError> {
    let id = call.part("id")?;
    id.parse().map_err(|_| OperationError::not_found("import", id))
}

async fn list(call: Arc<Call>) -> Result<Reply, OperationError> {
    Reply::of(&Listing::of("ImportList", call.operations().imports.list()))
}

async fn get(call: Arc<Call>) -> Result<Reply, OperationError> {
    Reply::of(&call.operations().imports.get(id(&call)?)?)
}

async fn check(call: Arc<Call>) -> Result<Reply, OperationError> {
    Reply::of(&call.operations().imports.check(&call.body()?).await?)
}

async fn start(call: Arc<Call>) -> Result<Reply, OperationError> {
    Reply::of(&call.operations().imports.start(&call.body()?).await?)
}

async fn step(call: &Call, verb: ImportVerb) -> Result<Reply, OperationError> {
    Reply::of(&call.operations().imports.request(id(call)?, verb).await?)
}

async fn verify(call: Arc<Call>) -> Result<Reply, OperationError> {
    let ImportVerifyRequest { repair } = call.body()?;
    step(&call, ImportVerb::Verify { repair }).await
}

async fn cutover(call: Arc<Call>) -> Result<Reply, OperationError> {
    let ImportCutoverRequest { old_server, force } = call.body()?;
    step(&call, ImportVerb::Cutover { old_server, force }).await
}

async fn rollback(call: Arc<Call>) -> Result<Reply, OperationError> {
    let ImportRollbackRequest { force } = call.body()?;
    step(&call, ImportVerb::Rollback { force }).await
}

async fn finish(call: Arc<Call>) -> Result<Reply, OperationError> {
    let Empty {} = call.body()?;
    step(&call, ImportVerb::Finish).await
}

async fn cancel(call: Arc<Call>) -> Result<Reply, OperationError> {
    let ImportCancelRequest { force } = call.body()?;
    if !force {
        call.operations().imports.check_cancel(id(&call)?).await?;
    }
    step(&call, ImportVerb::Cancel).await
}

async fn throttle(call: Arc<Call>) -> Result<Reply, OperationError> {
    let ImportThrottleRequest { max_mbps } = call.body()?;
    Reply::of(&call.operations().imports.throttle(id(&call)?, Some(max_mbps)).await?)
}
