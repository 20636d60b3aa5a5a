//! Endpoints for the cluster binlog.

use super::Empty;
use crate::{
    call::{Call, Reply},
    endpoint::{AccessRule, Endpoint},
};
use shardline_admin::error::OperationError;
use shardline_model::access::Scope;
use shardline_operations::cdc::{BinlogRequest, BinlogView};
use std::sync::Arc;

const READ: AccessRule = AccessRule::Any(&[Scope::Read]);
const CHANGE: AccessRule = AccessRule::Any(&[Scope::Change]);

pub(super) fn table() -> Vec<Endpoint> {
    vec![
        Endpoint::get::<BinlogView, _>("getBinlog", "/binlog", READ, status)
            .cli("cdc status")
            .does("Show the cluster binlog's position, lag and retention"),
        Endpoint::post::<BinlogRequest, BinlogView, _>(
            "enableBinlog",
            "/binlog:enable",
            CHANGE,
            enable,
        )
        .cli("cdc enable")
        .does("Enable the cluster binlog, or change its settings"),
        Endpoint::post::<Empty, BinlogView, _>("disableBinlog", "/binlog:disable", CHANGE, disable)
            .cli("cdc disable")
            .does("Disable the cluster binlog and delete it"),
    ]
}

async fn status(call: Arc<Call>) -> Result<Reply, OperationError> {
    Reply::of(&call.operations().control.binlog_view().await)
}

async fn enable(call: Arc<Call>) -> Result<Reply, OperationError> {
    Reply::of(&call.operations().control.enable_binlog(&call.body()?).await?)
}

async fn disable(call: Arc<Call>) -> Result<Reply, OperationError> {
    let Empty {} = call.body()?;
    Reply::of(&call.operations().control.disable_binlog().await?)
}
