//! Endpoints for live activity: sessions, transactions and statement statistics.

use crate::{
    call::{Call, Reply},
    endpoint::{AccessRule, Endpoint, QueryParameter},
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use shardline_admin::error::OperationError;
use shardline_model::access::Scope;
use shardline_operations::{
    statistics::live::{
        DigestListing, DigestOrder, DigestView, PlanView, SeriesView, SessionRow, TransactionRow,
    },
    view::Listing,
};
use std::{sync::Arc, time::Duration};

const READ: AccessRule = AccessRule::Any(&[Scope::Read]);
const OPERATE: AccessRule = AccessRule::Any(&[Scope::Operate]);
const STATEMENTS: AccessRule = AccessRule::Any(&[Scope::Statements]);

/// A request to kill a session or its statement.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct KillRequest {
    /// Kill only the running statement and keep the session, like `KILL QUERY`.
    pub query_only: bool,
}

/// The result of a kill request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename = "Killed")]
pub struct KillResult {
    /// Session id.
    pub id: u64,
}

/// A request to explain a statement.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ExplainRequest {
    /// Default database for the statement.
    pub database: Option<String>,
    /// SQL text.
    pub sql: String,
    /// Also return each shard's `EXPLAIN` output.
    pub servers: bool,
}

pub(super) fn table() -> Vec<Endpoint> {
    const MINUTES: &[QueryParameter] = &[QueryParameter {
        name: "minutes",
        kind: "integer",
        text: "Time span, at most one week (default 60)",
    }];
    const TOP: &[QueryParameter] = &[
        QueryParameter { name: "order", kind: "string", text: "time, calls, errors or p99" },
        QueryParameter { name: "limit", kind: "integer", text: "Maximum rows (default 50)" },
        QueryParameter { name: "database", kind: "string", text: "Filter by database" },
    ];
    vec![
        Endpoint::get::<Listing<SessionRow>, _>("listSessions", "/sessions", READ, sessions)
            .cli("session list")
            .does("List the sessions of all proxies"),
        Endpoint::post::<KillRequest, KillResult, _>(
            "killSession",
            "/sessions/{id}:kill",
            OPERATE,
            kill,
        )
        .cli("session kill")
        .does("Kill a session or its running statement"),
        Endpoint::get::<Listing<TransactionRow>, _>(
            "listTransactions",
            "/transactions",
            READ,
            transactions,
        )
        .cli("txn list")
        .does("List unfinished distributed transactions"),
        Endpoint::post::<ExplainRequest, PlanView, _>(
            "explainStatement",
            "/sql:explain",
            STATEMENTS,
            explain,
        )
        .cli("explain")
        .does("Show a statement's plan without running it")
        .unaudited(),
        Endpoint::get::<SeriesView, _>("getSeries", "/metrics/series", READ, series)
            .query(MINUTES)
            .cli("cluster rates")
            .does("Get statement rate, error rate and latency over time"),
        Endpoint::get::<DigestListing, _>("listDigests", "/sql/digests", READ, digests)
            .query(TOP)
            .cli("sql-stats top")
            .does("List statement statistics by digest"),
        Endpoint::get::<DigestView, _>("getDigest", "/sql/digests/{id}", READ, digest)
            .cli("sql-stats show")
            .does("Show the statistics of one digest"),
    ]
}

async fn sessions(call: Arc<Call>) -> Result<Reply, OperationError> {
    Reply::of(&call.operations().statistics.session_rows(call.may(Scope::Statements)).await?)
}

async fn kill(call: Arc<Call>) -> Result<Reply, OperationError> {
    let (id, request): (_, KillRequest) = (call.number("id")?, call.body()?);
    call.operations().statistics.kill_session(id, request.query_only).await?;
    Reply::of(&KillResult { id })
}

async fn transactions(call: Arc<Call>) -> Result<Reply, OperationError> {
    Reply::of(&Listing::of("TransactionList", call.operations().statistics.transaction_rows()?))
}

async fn explain(call: Arc<Call>) -> Result<Reply, OperationError> {
    let request: ExplainRequest = call.body()?;
    let ExplainRequest { database, sql, servers } = request;
    Reply::of(&call.operations().statistics.explain(database.as_deref(), &sql, servers).await?)
}

async fn series(call: Arc<Call>) -> Result<Reply, OperationError> {
    let minutes = call.query_number("minutes", 60, 7 * 24 * 60)?;
    Reply::of(&call.operations().statistics.series(Duration::from_secs(minutes * 60)).await?)
}

async fn digests(call: Arc<Call>) -> Result<Reply, OperationError> {
    let order = call.query("order").unwrap_or("time");
    let order = DigestOrder::of(order)
        .ok_or_else(|| OperationError::usage("order must be time, calls, errors or p99"))?;
    let limit = call.query_number("limit", 50, 10_000)? as usize;
    let texts = call.may(Scope::Statements);
    Reply::of(
        &call.operations().statistics.digests(order, limit, call.query("database"), texts).await?,
    )
}

async fn digest(call: Arc<Call>) -> Result<Reply, OperationError> {
    Reply::of(
        &call.operations().statistics.digest(call.part("id")?, call.may(Scope::Statements)).await?,
    )
}
