//! Endpoints for finding the cause of an incident: slow statements, digests, load and lock waits.

use crate::{
    call::{Call, Reply},
    endpoint::{AccessRule, Endpoint, QueryParameter},
};
use shardline_admin::error::OperationError;
use shardline_model::access::Scope;
use shardline_operations::{
    monitoring::server_history::LoadHistory,
    statistics::{
        diagnosis::{Diagnosis, digest_key},
        live::{SlowView, TransactionRow},
        lock_waits::{LockWaitView, ResolveRequest},
        slow::{CsvFile, SlowFilter},
        structure::StructureView,
    },
    view::Listing,
};
use std::{sync::Arc, time::Duration};

const READ: AccessRule = AccessRule::Any(&[Scope::Read]);
const CHANGE: AccessRule = AccessRule::Any(&[Scope::Change]);
const STATEMENTS: AccessRule = AccessRule::Any(&[Scope::Statements]);
/// Maximum number of slow statements per response.
const SLOW_MAX: u64 = 10_000;

const SLOW: &[QueryParameter] = &[
    QueryParameter { name: "limit", kind: "integer", text: "Maximum rows (default 100)" },
    QueryParameter { name: "since", kind: "integer", text: "Earliest end, in Unix seconds" },
    QueryParameter { name: "until", kind: "integer", text: "Latest end, in Unix seconds" },
    QueryParameter { name: "min_ms", kind: "integer", text: "Minimum latency, in milliseconds" },
    QueryParameter { name: "search", kind: "string", text: "Text in the statement" },
    QueryParameter { name: "user", kind: "string", text: "Filter by SQL user name" },
    QueryParameter { name: "database", kind: "string", text: "Filter by database" },
    QueryParameter { name: "shard", kind: "string", text: "Filter by shard" },
    QueryParameter { name: "digest", kind: "string", text: "Filter by digest id" },
];
const LOAD: &[QueryParameter] = &[
    QueryParameter {
        name: "minutes",
        kind: "integer",
        text: "Time span, at most one week (default 60)",
    },
    QueryParameter { name: "shard", kind: "string", text: "Filter by shard" },
];

pub(super) fn table() -> Vec<Endpoint> {
    vec![
        Endpoint::get::<Listing<SlowView>, _>("listSlow", "/sql/slow", READ, slow)
            .query(SLOW)
            .cli("sql-stats slow")
            .does("List slow statements, newest first"),
        Endpoint::get::<CsvFile, _>("exportSlow", "/sql/slow:export", READ, export_slow)
            .query(SLOW)
            .cli("sql-stats slow")
            .does("Export slow statements as CSV"),
        Endpoint::get::<Diagnosis, _>(
            "diagnoseDigest",
            "/sql/digests/{id}/diagnosis",
            READ,
            diagnose,
        )
        .cli("sql-stats diagnose")
        .does("Show a digest's last hour, its plan and advice"),
        Endpoint::get::<LoadHistory, _>("getLoadHistory", "/metrics/servers", READ, load)
            .query(LOAD)
            .cli("cluster load")
            .does("Get the load of shards and servers over time"),
        Endpoint::get::<Listing<LockWaitView>, _>("listLockWaits", "/lock-waits", READ, lock_waits)
            .cli("txn waits")
            .does("List who blocks whom, on all shards"),
        Endpoint::post::<ResolveRequest, Listing<TransactionRow>, _>(
            "resolveTransaction",
            "/transactions/{xid}:resolve",
            CHANGE,
            resolve,
        )
        .cli("txn resolve")
        .does("Resolve the stuck branches of a transaction"),
        Endpoint::get::<StructureView, _>(
            "getTableStructure",
            "/databases/{db}/tables/{table}/structure",
            READ,
            structure,
        )
        .cli("table describe")
        .does("List a table's columns and indexes"),
        Endpoint::get::<serde_json::Value, _>(
            "getSupportBundle",
            "/support-bundle",
            STATEMENTS,
            bundle,
        )
        .cli("diagnose")
        .does("Collect a support bundle without secrets or row data"),
    ]
}

async fn find_slow(call: &Call) -> Result<Listing<SlowView>, OperationError> {
    let text = |name| call.query(name).map(str::to_owned);
    let filter = SlowFilter {
        since_unix_s: call.optional_number("since")?,
        until_unix_s: call.optional_number("until")?,
        min_ms: call.optional_number("min_ms")?,
        search: text("search"),
        user: text("user"),
        database: text("database"),
        shard: text("shard"),
        digest: call.query("digest").map(digest_key).transpose()?,
        limit: call.query_number("limit", 100, SLOW_MAX)? as usize,
    };
    call.operations().statistics.find_slow(&filter, call.statement_visibility()).await
}

async fn slow(call: Arc<Call>) -> Result<Reply, OperationError> {
    Reply::of(&find_slow(&call).await?)
}

async fn export_slow(call: Arc<Call>) -> Result<Reply, OperationError> {
    Reply::of(&CsvFile::of_slow(find_slow(&call).await?))
}

async fn diagnose(call: Arc<Call>) -> Result<Reply, OperationError> {
    Reply::of(
        &call
            .operations()
            .statistics
            .diagnose(call.part("id")?, call.statement_visibility())
            .await?,
    )
}

async fn load(call: Arc<Call>) -> Result<Reply, OperationError> {
    let span = Duration::from_secs(call.query_number("minutes", 60, 7 * 24 * 60)? * 60);
    Reply::of(&call.operations().load_history(span, call.query("shard")).await?)
}

async fn lock_waits(call: Arc<Call>) -> Result<Reply, OperationError> {
    Reply::of(&call.operations().statistics.lock_waits(call.may(Scope::Statements)).await?)
}

async fn resolve(call: Arc<Call>) -> Result<Reply, OperationError> {
    let rows =
        call.operations().statistics.resolve_transaction(call.part("xid")?, &call.body()?).await?;
    Reply::of(&Listing::of("ResolvedBranchList", rows))
}

async fn structure(call: Arc<Call>) -> Result<Reply, OperationError> {
    Reply::of(&call.operations().statistics.structure(call.part("db")?, call.part("table")?).await?)
}

async fn bundle(call: Arc<Call>) -> Result<Reply, OperationError> {
    Reply::of(&Box::pin(call.operations().support_bundle()).await)
}
