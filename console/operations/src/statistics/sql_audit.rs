//! The SQL audit of all proxies: its state, searches and the verification of its hash chains. Each
//! proxy answers for its own files.

use super::Statistics;
use crate::view::Listing;
use data_encoding::HEXLOWER;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::{Value, json};
use shardline_admin::error::{OperationError, Problem};
use shardline_audit::{AuditSearch, AuditStatus, AuditVerdict, SearchResult};
use shardline_base::chain;
use shardline_policy::{Policy, SqlAuditPolicy};
use std::{cmp::Reverse, time::Duration};

const STATUS: &str = "audit-status";
const SEARCH: &str = "audit-search";
const VERIFY: &str = "audit-verify";

/// The state of one proxy's SQL audit.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SqlAuditStatus {
    /// The proxy's id.
    pub proxy: u32,
    /// The directory of its files; null if it has none.
    pub directory: Option<String>,
    /// Entries written since the proxy started.
    pub written: u64,
    /// Entries dropped since the proxy started.
    pub lost: u64,
    /// Why entries cannot be written now.
    pub problem: Option<String>,
}

/// The result of verifying one proxy's audit files.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SqlAuditVerdict {
    /// The proxy's id; null for a directory that was verified directly.
    pub proxy: Option<u32>,
    /// Number of intact entries.
    pub entries: u64,
    /// Hash of the last intact entry. Keep a copy outside the cluster for later comparison.
    pub head: String,
    /// File and line of the first entry that is changed or out of place; null if all are intact.
    pub broken_at: Option<String>,
}

impl SqlAuditVerdict {
    /// Converts the verdict on the files of `proxy`.
    pub fn new(
        proxy: Option<u32>,
        AuditVerdict { entries, head, broken_at }: AuditVerdict,
    ) -> Self {
        Self { proxy, entries, head, broken_at }
    }
}

impl Statistics {
    /// Answers a question about this proxy's audit in JSON; `None` if `what` is no such question.
    /// `request` is JSON in hexadecimal.
    pub(crate) async fn answer_audit_peer(
        &self,
        what: &str,
        request: &str,
    ) -> Option<Result<String, OperationError>> {
        let what = [STATUS, SEARCH, VERIFY].into_iter().find(|known| *known == what)?;
        let (audit, request) =
            (self.inside.get()?.audit(), HEXLOWER.decode(request.as_bytes()).ok()?);
        let answer = tokio::task::spawn_blocking(move || match what {
            STATUS => Ok(json!(audit.status())),
            SEARCH => audit.search(&serde_json::from_slice(&request)?).map(|it| json!(it)),
            _ => audit.verify().map(|it| json!(it)),
        });
        let answer = answer.await.unwrap_or_else(|error| Err(std::io::Error::other(error)));
        let failed = |error| {
            OperationError::failed("sql_audit", format!("cannot read the SQL audit: {error}"))
        };
        Some(answer.map(|value| value.to_string()).map_err(failed))
    }

    async fn ask_audits<T: DeserializeOwned>(
        &self,
        what: &str,
        request: Value,
        timeout_s: u64,
    ) -> Result<Listing<(u32, T)>, OperationError> {
        let (proxy, request) = (self.inside()?, HEXLOWER.encode(request.to_string().as_bytes()));
        let question = format!("CALL shardline.seen('{what}', '{request}')");
        let others = proxy.ask_others(&question, Duration::from_secs(timeout_s));
        let (here, others) = tokio::join!(self.answer_audit_peer(what, &request), others);
        let others = others.map_err(|error| {
            OperationError::new(Problem::Unavailable, "metadata", chain(&error))
        })?;
        let here =
            (proxy.proxy().map_or(0, |id| id.0), here.transpose().map_err(|error| error.message));
        let first = |rows: Vec<Vec<Option<String>>>| rows.into_iter().flatten().flatten().next();
        let mut all = Listing::of("", Vec::new());
        for (id, answer) in
            others.into_iter().map(|it| (it.proxy.0, it.rows.map(first))).chain([here])
        {
            match answer.and_then(|text| {
                serde_json::from_str(&text.unwrap_or_default()).map_err(|it| it.to_string())
            }) {
                Ok(value) => all.items.push((id, value)),
                Err(reason) => {
                    all.missing.push(format!("the SQL audit of proxy {id} is missing: {reason}"))
                }
            }
        }
        all.items.sort_by_key(|(id, _)| *id);
        Ok(all)
    }

    /// Returns the state of each proxy's audit.
    ///
    /// # Errors
    /// The metadata service is unreachable.
    pub async fn audit_status(&self) -> Result<Listing<SqlAuditStatus>, OperationError> {
        let all = self.ask_audits(STATUS, Value::Null, 3).await?;
        let view = |(proxy, AuditStatus { directory, written, lost, problem })| SqlAuditStatus {
            proxy,
            directory,
            written,
            lost,
            problem,
        };
        Ok(Listing {
            missing: all.missing,
            ..Listing::of("SqlAuditStatusList", all.items.into_iter().map(view).collect())
        })
    }

    /// Returns each proxy that cannot write its audit, with the reason.
    pub(crate) async fn audit_problems(&self) -> Vec<(String, String)> {
        if !SqlAuditPolicy::of(&self.control.catalog()).is_on() {
            return Vec::new();
        }
        let all = self.audit_status().await.map(|all| all.items).unwrap_or_default();
        all.into_iter()
            .filter_map(|it| Some((format!("proxy {}", it.proxy), it.problem?)))
            .collect()
    }

    /// Searches the audit files of all proxies, newest entry first. Without `values`, the entries
    /// have no literal values.
    ///
    /// # Errors
    /// The metadata service is unreachable.
    pub async fn search_audit(
        &self,
        search: &AuditSearch,
        values: bool,
    ) -> Result<Listing<Value>, OperationError> {
        let Listing { items, mut missing, .. } =
            self.ask_audits::<SearchResult>(SEARCH, json!(search), 20).await?;
        let mut entries = Vec::new();
        for (proxy, found) in items {
            missing.extend(found.is_incomplete.then(|| {
                format!("older files of proxy {proxy} were not searched; narrow the time range")
            }));
            for mut entry in found.entries {
                let Some(fields) = entry.as_object_mut() else { continue };
                fields.insert("proxy".to_owned(), proxy.into());
                fields.retain(|name, _| values || name != "sql_with_values");
                entries.push(entry);
            }
        }
        entries.sort_by_key(|entry| Reverse(entry["unix_ms"].as_u64()));
        entries.truncate(search.limit);
        Ok(Listing { missing, ..Listing::of("SqlAuditList", entries) })
    }

    /// Verifies the hash chain of each proxy's audit files.
    ///
    /// # Errors
    /// The metadata service is unreachable.
    pub async fn verify_audit(&self) -> Result<Listing<SqlAuditVerdict>, OperationError> {
        let all = self.ask_audits(VERIFY, Value::Null, 600).await?;
        let items = all
            .items
            .into_iter()
            .map(|(proxy, it)| SqlAuditVerdict::new(Some(proxy), it))
            .collect();
        Ok(Listing { missing: all.missing, ..Listing::of("SqlAuditVerdictList", items) })
    }
}
