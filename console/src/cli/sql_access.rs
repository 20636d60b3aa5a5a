//! The `shardline account` and `shardline sql-audit` commands.

use super::{
    access::{percent_encode, print_output},
    confirm,
    diagnosis::{query, warn},
    live::{cut, maybe, rows},
    shard::client,
    sql_access_arguments::{
        AccountVerb, DropAccountArguments, SearchArguments, SqlAuditVerb, VerifyArguments,
    },
};
use serde_json::Value;
use shardline_admin::{
    exit::{ExitReason, Failure},
    time::format_utc,
};
use shardline_api::handlers::Empty;
use shardline_operations::{
    accounts::{AccountRequest, AccountView, DropAccountRequest},
    statistics::sql_audit::{SqlAuditStatus, SqlAuditVerdict},
    view::Listing,
};
use std::path::Path;

const ACCOUNTS: &str = "/api/v1/accounts";

fn read_password(path: &Path) -> Result<String, Failure> {
    let text = if path == Path::new("-") {
        std::io::read_to_string(std::io::stdin())
    } else {
        std::fs::read_to_string(path)
    };
    let text = text.map_err(|error| {
        Failure::new(ExitReason::Usage, format!("cannot read {}: {error}", path.display()))
    })?;
    Ok(shardline_config::environment::password_in(&text).to_owned())
}

pub(super) async fn account(verb: &AccountVerb) -> Result<(), Failure> {
    match verb {
        AccountVerb::List(api) => {
            let all: Listing<AccountView> = client(api)?.get(ACCOUNTS).await?;
            print_output(&all, api.output, || accounts(&all.items))
        }
        AccountVerb::Set(set) => {
            let request = AccountRequest {
                host: set.host.clone(),
                password: set.password_file.as_deref().map(read_password).transpose()?,
                privileges: Some(set.grant.clone()).filter(|lines| !lines.is_empty()),
                locked: set.locked,
                connections_max: set.connections_max,
                statement_ms_max: set.statement_ms_max,
                rows_max: set.rows_max,
            };
            let path = format!("{ACCOUNTS}/{}:set", percent_encode(&set.user));
            let account: AccountView = client(&set.api)?.post(&path, &request).await?;
            print_output(&account, set.api.output, || accounts(std::slice::from_ref(&account)))
        }
        AccountVerb::Drop(DropAccountArguments { user, host, consent, api }) => {
            let name = format!("{user}@{}", host.as_deref().unwrap_or("%"));
            if consent.dry_run {
                println!("would drop the account {name}");
                return Ok(());
            }
            confirm::ask(&format!("drop the account {name}"), user, *consent)?;
            let path = format!("{ACCOUNTS}/{}:drop", percent_encode(user));
            let done: Empty =
                client(api)?.post(&path, &DropAccountRequest { host: host.clone() }).await?;
            print_output(&done, api.output, || format!("✓ dropped the account {name}"))
        }
    }
}

fn accounts(all: &[AccountView]) -> String {
    let limit = |limit: u64| maybe(Some(limit).filter(|limit| *limit > 0));
    let row = |it: &AccountView| {
        let [connections, time, rows] =
            [it.connections_max.into(), it.statement_ms_max, it.rows_max].map(limit);
        vec![
            it.user.clone(),
            it.host.clone(),
            it.state.clone(),
            connections,
            time,
            rows,
            it.privileges.join("\n"),
        ]
    };
    rows(
        &["USER", "HOST", "STATE", "CONNECTIONS", "STATEMENT MS", "ROWS", "PRIVILEGES"],
        all.iter().map(row),
    )
}

pub(super) async fn audit(verb: &SqlAuditVerb) -> Result<(), Failure> {
    match verb {
        SqlAuditVerb::List(SearchArguments {
            limit,
            range,
            account,
            table,
            event,
            search,
            api,
        }) => {
            let query = query(
                *limit,
                range,
                &[("user", account), ("table", table), ("event", event), ("search", search)],
            );
            let all: Listing<Value> =
                client(api)?.get(&format!("/api/v1/sql-audit{query}")).await?;
            warn(&all.missing);
            let row = |entry: &Value| {
                // Clients choose user names and statements, which must not control the terminal.
                let text = |names: &[&str]| {
                    cut(names.iter().find_map(|name| entry[name].as_str()))
                        .replace(char::is_control, " ")
                };
                vec![
                    format_utc(entry["unix_ms"].as_u64().unwrap_or_default() / 1_000),
                    text(&["class", "event"]),
                    text(&["user"]),
                    text(&["host"]),
                    maybe(entry["error"].as_u64()),
                    maybe(entry["rows"].as_u64()),
                    text(&["sql_with_values", "sql"]),
                ]
            };
            print_output(&all, api.output, || {
                rows(
                    &["TIME", "EVENT", "USER", "ADDRESS", "ERROR", "ROWS", "STATEMENT"],
                    all.items.iter().map(row),
                )
            })
        }
        SqlAuditVerb::Status(api) => {
            let all: Listing<SqlAuditStatus> = client(api)?.get("/api/v1/sql-audit/status").await?;
            warn(&all.missing);
            let row = |it: &SqlAuditStatus| {
                vec![
                    it.proxy.to_string(),
                    maybe(it.directory.as_ref()),
                    it.written.to_string(),
                    it.lost.to_string(),
                    maybe(it.problem.as_ref()),
                ]
            };
            print_output(&all, api.output, || {
                rows(
                    &["PROXY", "DIRECTORY", "WRITTEN", "LOST", "PROBLEM"],
                    all.items.iter().map(row),
                )
            })
        }
        SqlAuditVerb::Verify(arguments) => verify(arguments).await,
    }
}

async fn verify(VerifyArguments { files, api }: &VerifyArguments) -> Result<(), Failure> {
    let all = match files {
        None => client(api)?.get("/api/v1/sql-audit:verify").await?,
        Some(path) => {
            let wrong = |why: String| {
                Failure::new(ExitReason::Usage, format!("cannot verify {}: {why}", path.display()))
            };
            let verdict = shardline_audit::verify_directory(path)
                .map_err(|error| wrong(error.to_string()))?;
            if verdict.entries == 0 && verdict.broken_at.is_none() {
                return Err(wrong("it contains no SQL audit files".to_owned()));
            }
            Listing::of("SqlAuditVerdictList", vec![SqlAuditVerdict::new(None, verdict)])
        }
    };
    let line = |it: &SqlAuditVerdict| {
        let proxy = it.proxy.map(|id| format!("proxy {id}: ")).unwrap_or_default();
        match &it.broken_at {
            None => format!(
                "✓ {proxy}{} entries are intact; the latest hash is {}",
                it.entries, it.head
            ),
            Some(place) => format!(
                "✗ {proxy}the entry at {place} was modified, or entries before it are missing"
            ),
        }
    };
    print_output(&all, api.output, || Vec::from_iter(all.items.iter().map(line)).join("\n"))?;
    match (all.items.iter().any(|it| it.broken_at.is_some()), all.missing.first()) {
        (true, _) => Err(Failure::new(ExitReason::Findings, "SQL audit verification failed")),
        (false, Some(reason)) => Err(Failure::new(ExitReason::Unavailable, reason)),
        (false, None) => Ok(()),
    }
}
