//! Endpoints for SQL accounts and the SQL audit.

use super::Empty;
use crate::{
    call::{Call, Reply},
    endpoint::{AccessRule, Endpoint, QueryParameter},
};
use serde_json::Value;
use shardline_admin::error::OperationError;
use shardline_audit::AuditSearch;
use shardline_model::access::Scope;
use shardline_operations::{
    accounts::{AccountRequest, AccountView, DropAccountRequest},
    statistics::sql_audit::{SqlAuditStatus, SqlAuditVerdict},
    view::Listing,
};
use std::sync::Arc;

const READ: AccessRule = AccessRule::Any(&[Scope::Read]);
const ACCESS: AccessRule = AccessRule::Any(&[Scope::Access]);
const AUDIT: AccessRule = AccessRule::Any(&[Scope::Audit]);
/// Maximum number of audit entries per response.
const ENTRIES_MAX: u64 = 5_000;

const SEARCH: &[QueryParameter] = &[
    QueryParameter { name: "limit", kind: "integer", text: "Maximum entries (default 100)" },
    QueryParameter { name: "since", kind: "integer", text: "Earliest time, in Unix seconds" },
    QueryParameter { name: "until", kind: "integer", text: "Latest time, in Unix seconds" },
    QueryParameter { name: "user", kind: "string", text: "Filter by SQL user name" },
    QueryParameter { name: "table", kind: "string", text: "Filter by TABLE or DATABASE.TABLE" },
    QueryParameter {
        name: "event",
        kind: "string",
        text: "login, failed_login, or a class: read, write, ddl, dcl or other",
    },
    QueryParameter {
        name: "search",
        kind: "string",
        text: "Text in the statement or the client's address",
    },
];

pub(super) fn table() -> Vec<Endpoint> {
    vec![
        Endpoint::get::<Listing<AccountView>, _>("listAccounts", "/accounts", READ, accounts)
            .cli("account list")
            .does("List the SQL accounts with their privileges and limits"),
        Endpoint::post::<AccountRequest, AccountView, _>(
            "setAccount",
            "/accounts/{user}:set",
            ACCESS,
            set_account,
        )
        .cli("account set")
        .does("Create or change an SQL account"),
        Endpoint::post::<DropAccountRequest, Empty, _>(
            "dropAccount",
            "/accounts/{user}:drop",
            ACCESS,
            drop_account,
        )
        .cli("account drop")
        .does("Drop an SQL account"),
        Endpoint::get::<Listing<Value>, _>("searchSqlAudit", "/sql-audit", AUDIT, search)
            .query(SEARCH)
            .cli("sql-audit list")
            .does("Search the SQL audit of all proxies, newest entry first"),
        Endpoint::get::<Listing<SqlAuditStatus>, _>(
            "getSqlAuditStatus",
            "/sql-audit/status",
            READ,
            status,
        )
        .cli("sql-audit status")
        .does("Show whether each proxy can write its SQL audit"),
        Endpoint::get::<Listing<SqlAuditVerdict>, _>(
            "verifySqlAudit",
            "/sql-audit:verify",
            AUDIT,
            verify,
        )
        .cli("sql-audit verify")
        .does("Verify the hash chain of each proxy's SQL audit"),
    ]
}

async fn accounts(call: Arc<Call>) -> Result<Reply, OperationError> {
    Reply::of(&Listing::of("AccountList", call.operations().accounts()))
}

async fn set_account(call: Arc<Call>) -> Result<Reply, OperationError> {
    Reply::of(&call.operations().set_account(call.part("user")?, call.body()?).await?)
}

async fn drop_account(call: Arc<Call>) -> Result<Reply, OperationError> {
    let DropAccountRequest { host } = call.body()?;
    call.audit_before(&call.operations().drop_account(call.part("user")?, host.as_deref()).await?);
    Reply::of(&Empty {})
}

async fn search(call: Arc<Call>) -> Result<Reply, OperationError> {
    let text = |name| call.query(name).map(str::to_owned);
    let search = AuditSearch {
        user: text("user"),
        table: text("table"),
        event: text("event"),
        text: text("search"),
        since_unix_s: call.optional_number("since")?,
        until_unix_s: call.optional_number("until")?,
        limit: call.query_number("limit", 100, ENTRIES_MAX)? as usize,
    };
    Reply::of(&call.operations().statistics.search_audit(&search, call.may(Scope::Values)).await?)
}

async fn status(call: Arc<Call>) -> Result<Reply, OperationError> {
    Reply::of(&call.operations().statistics.audit_status().await?)
}

async fn verify(call: Arc<Call>) -> Result<Reply, OperationError> {
    Reply::of(&call.operations().statistics.verify_audit().await?)
}
