//! The support bundle: the cluster's state in one document, without secrets or row data.

use crate::{
    Operations,
    statistics::{
        live::{DigestOrder, StatementVisibility},
        slow::SlowFilter,
    },
};
use serde::Serialize;
use serde_json::{Value, json};
use shardline_admin::error::OperationError;
use shardline_config::export::Extent;
use std::time::Duration;

/// The time that the bundle's charts cover.
const SPAN: Duration = Duration::from_secs(3_600);
/// Maximum number of digests and of slow statements.
const STATEMENTS_MAX: usize = 200;
/// Fields with messages, in which a server may quote row data.
const MESSAGES: [&str; 7] =
    ["last_error", "problem", "error", "evidence", "waits_for", "failure", "note"];
/// Fields with the addresses of clients.
const CLIENT_ADDRESSES: &str = "host";

/// A part that cannot be collected is replaced by the reason, because a bad day has such parts.
fn part(value: Result<impl Serialize, OperationError>) -> Value {
    value.map_or_else(|error| json!({"error": error.message}), |value| json!(value))
}

fn redact(value: &mut Value, field: &str) {
    match value {
        Value::Object(fields) => fields.iter_mut().for_each(|(name, value)| redact(value, name)),
        Value::Array(items) => items.iter_mut().for_each(|item| redact(item, field)),
        Value::String(text) if field == CLIENT_ADDRESSES => "?".clone_into(text),
        Value::String(text) if MESSAGES.contains(&field) => {
            // A stuck transaction lists its rows after a semicolon.
            if field == "waits_for" || field == "evidence" {
                text.truncate(text.find(';').unwrap_or(text.len()));
            }
            if let (Some(first), Some(last)) = (text.find('\''), text.rfind('\'')) {
                text.replace_range(first..if first < last { last + 1 } else { text.len() }, "'?'");
            }
        }
        Value::String(_) | Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

impl Operations {
    /// Collects the support bundle. Statements have placeholders for their values.
    pub async fn support_bundle(&self) -> Value {
        let (statistics, filter) =
            (&self.statistics, SlowFilter { limit: STATEMENTS_MAX, ..SlowFilter::default() });
        let (cluster, servers, proxies, nodes, jobs) = tokio::join!(
            self.cluster(),
            self.server_views(),
            self.proxies(),
            self.meta_nodes(),
            self.rebalancing.jobs()
        );
        let (digests, slow, sessions, waits, rules, rates, load) = tokio::join!(
            statistics.digests(DigestOrder::Time, STATEMENTS_MAX, None, true),
            statistics.find_slow(&filter, StatementVisibility::Texts),
            statistics.session_rows(true),
            statistics.lock_waits(true),
            self.statement_rules(),
            statistics.series(SPAN),
            self.load_history(SPAN, None)
        );
        let mut bundle = json!({
            "apiVersion": "shardline/v1",
            "kind": "SupportBundle",
            "unix_s": shardline_base::unix_s(),
            "cluster": cluster,
            "config": part(self.configuring.config(Extent::Complete)),
            "servers": servers,
            "proxies": part(proxies),
            "meta_nodes": part(nodes),
            "jobs": jobs,
            "alarms": self.monitoring.alarms(true, Default::default()),
            "journal": self.topology.supervisor_notes(None),
            "inspection": part(self.monitoring.report("latest")),
            "sessions": part(sessions),
            "transactions": part(statistics.transaction_rows()),
            "lock_waits": part(waits),
            "digests": part(digests),
            "slow": part(slow),
            "statement_rules": part(rules),
            "rates": part(rates),
            "load": part(load),
        });
        redact(&mut bundle, "");
        bundle
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_lose_their_values_and_sessions_their_addresses() {
        let mut bundle = json!([{"last_error": "Duplicate entry 'ann' for key 'name'", "host": "10.0.0.1:5", "text": "a = '?'"}]);
        redact(&mut bundle, "");
        assert_eq!(
            bundle,
            json!([{"last_error": "Duplicate entry '?'", "host": "?", "text": "a = '?'"}])
        );
    }
}
